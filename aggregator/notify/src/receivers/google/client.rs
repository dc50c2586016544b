//! Requests with an access token, and the options of all services.

use std::path::{Path, PathBuf};
use std::{env, fmt, fs};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tiercel_http_client::{HttpClient, HttpOptions, Method, OptionError, RequestBuilder, Url, read_text};
use tokio::sync::Mutex;

use crate::DeliveryError;
use crate::receivers::batches::retryable;

/// Tokens are replaced when they are valid for less than this time.
const REFRESH_BEFORE: SignedDuration = SignedDuration::from_mins(5);

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// Server of the tokens of virtual machines and pods (https://cloud.google.com/compute/docs/metadata/overview).
const METADATA_TOKEN_URL: &str = "http://169.254.169.254/computeMetadata/v1/instance/service-accounts/default/token";

#[derive(Debug, Default, Deserialize, JsonSchema)]
pub(super) struct GoogleOptions {
    /// Key file of a service account. Default: the environment variable `GOOGLE_APPLICATION_CREDENTIALS`, or the service
    /// account of the virtual machine or pod.
    pub(super) credentials_file: Option<PathBuf>,
}

/// Sends requests to one service.
#[derive(Debug)]
pub(super) struct GoogleClient {
    http: HttpClient,
    url: Url,
    tokens: TokenSource,
}

/// Where access tokens come from.
pub(super) struct TokenSource {
    pub(super) key_file: Option<PathBuf>,
    /// TLS and proxy for the token server.
    pub(super) http: HttpOptions,
    pub(super) cached: Mutex<Option<(String, Timestamp)>>,
}

/// The part of a key file that we use.
#[derive(Deserialize)]
struct ServiceAccount {
    client_email: String,
    private_key: String,
    private_key_id: String,
    token_uri: String,
}

#[derive(Deserialize)]
struct Token {
    access_token: String,
    expires_in: u32,
}

impl GoogleOptions {
    /// Builds the client of a service. `url` in the options replaces the URL of Google.
    pub(super) fn client(self, url: &str, mut http: HttpOptions) -> Result<GoogleClient, OptionError> {
        if http.url_file.is_none() {
            http.url.get_or_insert_with(|| url.to_owned());
        }
        let variable = || env::var_os("GOOGLE_APPLICATION_CREDENTIALS").map(PathBuf::from);
        let key_file = self.credentials_file.or_else(variable);
        if let Some(path) = &key_file {
            let read = ServiceAccount::read(path);
            read.map_err(|error| OptionError { key: "credentials_file", reason: format!("{error:#}") })?;
        }
        let client = http.client(&["authorization"])?;
        let url = http.url()?;
        let ca_file = http.ca_file;
        let proxy_url = http.proxy_url;
        let http = HttpOptions { ca_file, proxy_url, ..HttpOptions::default() };
        let tokens = TokenSource { key_file, http, cached: None.into() };
        Ok(GoogleClient { http: client, url, tokens })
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
        let url = self.url.join(path).map_err(|error| not_sent(anyhow::Error::new(error)))?;
        let mut request = self.http.request(Method::POST, url).header("content-type", content_type).body(body.into());
        // Emulators have neither TLS nor accounts.
        if self.url.scheme() == "https" {
            request = request.bearer_auth(self.tokens.get().await.map_err(not_sent)?);
        }
        self.http.send(request).await.map(drop).map_err(retryable)
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TokenSource").field("key_file", &self.key_file).finish_non_exhaustive()
    }
}

impl TokenSource {
    /// Returns a valid access token.
    pub(super) async fn get(&self) -> anyhow::Result<String> {
        let mut cached = self.cached.lock().await;
        let now = Timestamp::now();
        if let Some((token, expires_at)) = &*cached
            && expires_at.duration_since(now) > REFRESH_BEFORE
        {
            return Ok(token.clone());
        }
        let token = self.request(now).await.context("failed to get an access token")?;
        *cached = Some((token.access_token.clone(), now + SignedDuration::from_secs(token.expires_in.into())));
        Ok(token.access_token)
    }

    async fn request(&self, now: Timestamp) -> anyhow::Result<Token> {
        let account = self.key_file.as_deref().map(ServiceAccount::read).transpose()?;
        let url = account.as_ref().map_or(METADATA_TOKEN_URL, |account| &account.token_uri);
        let client = HttpOptions { url: Some(url.to_owned()), ..self.http.clone() }.client(&[])?;
        let request: RequestBuilder = match &account {
            Some(account) => {
                let assertion = account.assertion(now)?;
                let body =
                    format!("grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion={assertion}");
                client.post().header("content-type", "application/x-www-form-urlencoded").body(body)
            }
            None => client.request(Method::GET, url.parse()?).header("metadata-flavor", "Google"),
        };
        Ok(serde_json::from_str(&read_text(client.send(request).await?).await?)?)
    }
}

impl ServiceAccount {
    fn read(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))?;
        // The error of the parser could quote the key.
        let account: Self = serde_json::from_str(&text)
            .map_err(|_| anyhow::anyhow!("{}: expected the JSON key file of a service account", path.display()))?;
        account.key().with_context(|| path.display().to_string())?;
        Ok(account)
    }

    fn key(&self) -> anyhow::Result<RsaKeyPair> {
        let base64: String = self.private_key.lines().filter(|line| !line.starts_with("-----")).collect();
        let key = STANDARD.decode(base64).ok().and_then(|key| RsaKeyPair::from_pkcs8(&key).ok());
        key.context("private_key is not an RSA key")
    }

    /// Signs the request for a token (RFC 7523).
    fn assertion(&self, now: Timestamp) -> anyhow::Result<String> {
        let header = json!({"alg": "RS256", "typ": "JWT", "kid": self.private_key_id});
        let issued_at = now.as_second();
        let expires_at = now.as_second() + 3600;
        let claims = json!({
            "iss": self.client_email, "scope": SCOPE, "aud": self.token_uri, "iat": issued_at, "exp": expires_at,
        });
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let text = format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()));
        let key = self.key()?;
        let mut signature = vec![0; key.public().modulus_len()];
        let signed = key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature);
        signed.map_err(|_| anyhow::anyhow!("failed to sign with private_key"))?;
        Ok(format!("{text}.{}", encode(&signature)))
    }
}
