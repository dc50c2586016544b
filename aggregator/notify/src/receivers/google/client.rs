//! Requests with an access token, and the options of all services.

use std::fs;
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
use crate::receivers::batches::retryable;
use crate::receivers::cloud::{Environment, Ring};

/// Server of the tokens of virtual machines and pods
/// (https://cloud.google.com/compute/docs/metadata/overview). Requests to this address need no DNS
/// and use no proxy.
pub(super) const METADATA_HOST: &str = "169.254.169.254";

#[derive(Debug, Default, Deserialize, JsonSchema)]
pub(super) struct GoogleOptions {
    /// Key file of a service account, or credential configuration of workload identity federation.
    /// Default: the environment variable `GOOGLE_APPLICATION_CREDENTIALS`, or the service account
    /// of the virtual machine or pod.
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
    /// Builds the client of a service. `url` in the options replaces the URL of Google.
    pub(super) fn client(
        self,
        url: &str,
        mut http: HttpOptions,
    ) -> Result<GoogleClient, OptionError> {
        if http.url_file.is_none() {
            http.url.get_or_insert_with(|| url.to_owned());
        }

        let tokens = TokenSource::new(Environment::of_receiver(&http), self.credentials_file);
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
    /// Sends a POST. `path` is percent-encoded and starts with a slash.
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

        // The token is sent only over HTTPS. Plain HTTP is for emulators, which need no token.
        if self.url.scheme() == "https" {
            request = request.bearer_auth(self.tokens.get().await.map_err(not_sent)?);
        }

        self.http.send(request).await.map(drop).map_err(retryable)
    }
}

impl TokenSource {
    /// Fails if the credentials file is invalid. The file is read again for each token.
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

    /// Keeps the access token until two minutes before it expires.
    pub(super) async fn get(&self) -> anyhow::Result<String> {
        let mut cached = self.cached.lock().await;
        if let Some(token) = cached.as_ref().filter(|token| token.is_valid()) {
            return Ok(token.access_token.clone());
        }
        let token = self.load().await.context("failed to get an access token")?;
        Ok(cached.insert(token).access_token.clone())
    }

    /// Requests an access token with the credentials file, or else from the metadata service.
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

        // The whole error reads "failed to get an access token: the response contains none".
        credential?.token.context("the response contains none")
    }
}

impl CredentialsFile {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.display();
        let text = fs::read_to_string(path).with_context(|| format!("failed to read {name}"))?;
        // The parser's error is discarded, because it could quote the private key.
        let file = serde_json::from_str(&text).ok();
        let file = file.with_context(|| {
            format!("{name}: expected JSON of type service_account or external_account")
        })?;

        // A test signature finds an invalid private key early.
        if let Self::ServiceAccount { account, .. } = &file {
            let signed =
                Ring::default().rsa_pkcs1v15_sha256_sign(account.private_key.as_bytes(), b"");
            signed.with_context(|| name.to_string())?;
        }
        Ok(file)
    }
}
