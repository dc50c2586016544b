//! The authenticated client and options shared by all Google Cloud receivers.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use reqsign_core::SigningCredential as _;
use reqsign_core::crypto::CryptoProvider as _;
use reqsign_google::{
    FileCredentialProvider, ServiceAccount, ServiceAccountTokenCredentialProvider, Token,
    VmMetadataCredentialProvider,
};
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{HttpClient, HttpOptions, Method, OptionError, Url};
use tokio::sync::Mutex;

use crate::DeliveryError;
use crate::receivers::batches::into_retryable;
use crate::receivers::cloud::{Environment, Ring};

/// The metadata server, which issues tokens to VMs and pods
/// (https://cloud.google.com/compute/docs/metadata/overview). Requests to this address bypass DNS
/// and proxies.
pub(super) const METADATA_HOST: &str = "169.254.169.254";

#[derive(Debug, Default, Deserialize, JsonSchema)]
pub(super) struct GoogleOptions {
    /// Service account key file or Workload Identity Federation credential configuration. Default:
    /// the `GOOGLE_APPLICATION_CREDENTIALS` environment variable, or the service account attached
    /// to the VM or pod.
    pub(super) credentials_file: Option<PathBuf>,
}

/// Sends requests to one service.
#[derive(Debug)]
pub(super) struct GoogleClient {
    http: HttpClient,
    url: Url,
    tokens: TokenSource,
}

#[derive(Debug)]
pub(super) struct TokenSource {
    pub(super) environment: Environment,
    pub(super) credentials_file: Option<PathBuf>,
    cached: Mutex<Option<Token>>,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum CredentialsFile {
    ServiceAccount {
        #[serde(flatten)]
        account: ServiceAccount,
        token_uri: String,
    },
    ExternalAccount {
        service_account_impersonation_url: Option<String>,
    },
}

impl GoogleOptions {
    /// Builds a client for the service at `default_url`, unless `http` sets a URL.
    pub(super) fn client(
        self,
        default_url: &str,
        mut http: HttpOptions,
    ) -> Result<GoogleClient, OptionError> {
        if http.url_file.is_none() {
            http.url.get_or_insert_with(|| default_url.to_owned());
        }

        let tokens = TokenSource::new(Environment::for_receiver(&http), self.credentials_file);
        let tokens = tokens.map_err(|error| OptionError {
            key: "credentials_file",
            reason: format!("{error:#}"),
        })?;

        Ok(GoogleClient {
            http: http.client(&["authorization"])?,
            url: http.url()?,
            tokens,
        })
    }
}

impl GoogleClient {
    /// Sends a POST request. `path` must be percent-encoded and start with a slash.
    pub(super) async fn post(
        &self,
        path: &str,
        content_type: &str,
        body: impl Into<Vec<u8>>,
    ) -> Result<(), DeliveryError> {
        let not_sent = |error| DeliveryError::retryable(false, error);
        let url = self
            .url
            .join(path)
            .map_err(|error| not_sent(anyhow::Error::new(error)))?;
        let mut request = self
            .http
            .request(Method::POST, url)
            .header("content-type", content_type)
            .body(body.into());

        // Only send the token over HTTPS. Plain HTTP is for emulators, which don't need a token.
        if self.url.scheme() == "https" {
            request = request.bearer_auth(self.tokens.get().await.map_err(not_sent)?);
        }

        self.http
            .send(request)
            .await
            .map(drop)
            .map_err(into_retryable)
    }
}

impl TokenSource {
    /// Fails if the credentials file is invalid. The file is reread for each token.
    pub(super) fn new(
        environment: Environment,
        credentials_file: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let credentials_file = credentials_file.or_else(|| {
            environment
                .variable("GOOGLE_APPLICATION_CREDENTIALS")
                .map(PathBuf::from)
        });
        if let Some(path) = &credentials_file {
            CredentialsFile::read(path)?;
        }

        Ok(Self {
            environment,
            credentials_file,
            cached: Mutex::default(),
        })
    }

    /// Returns an access token, cached until two minutes before it expires.
    pub(super) async fn get(&self) -> anyhow::Result<String> {
        let mut cached = self.cached.lock().await;
        if let Some(token) = cached.as_ref().filter(|token| token.is_valid()) {
            return Ok(token.access_token().to_owned());
        }
        let token = self.load().await.context("failed to get an access token")?;
        Ok(cached.insert(token).access_token().to_owned())
    }

    /// Requests an access token using the credentials file, or from the metadata server if there is
    /// no file.
    async fn load(&self) -> anyhow::Result<Token> {
        let environment = &self.environment;
        let credential = match &self.credentials_file {
            None => {
                let host = environment
                    .variable("GCE_METADATA_HOST")
                    .unwrap_or(METADATA_HOST);
                environment
                    .without_proxy_url()
                    .load(VmMetadataCredentialProvider::new().with_endpoint(host))
                    .await
            }
            Some(path) => match CredentialsFile::read(path)? {
                CredentialsFile::ServiceAccount { account, token_uri } => {
                    let provider = ServiceAccountTokenCredentialProvider::new(account);
                    environment.load(provider.with_token_uri(token_uri)?).await
                }
                CredentialsFile::ExternalAccount { .. } => {
                    environment
                        .load(FileCredentialProvider::new(path.to_string_lossy()))
                        .await
                }
            },
        };

        credential?.token().cloned().context("no token in response")
    }
}

impl CredentialsFile {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.display();
        let text =
            tiercel_disk::read_to_string(path).with_context(|| format!("failed to read {name}"))?;
        // The parser's error is discarded, because it could quote the private key.
        let file = serde_json::from_str(&text).ok();
        let file = file.with_context(|| {
            format!("{name}: expected JSON of type service_account or external_account")
        })?;

        // Sign an empty message to catch an invalid private key early.
        if let Self::ServiceAccount { account, .. } = &file {
            let signature =
                Ring::default().rsa_pkcs1v15_sha256_sign(account.private_key().as_bytes(), b"");
            signature.with_context(|| name.to_string())?;
        }
        Ok(file)
    }
}
