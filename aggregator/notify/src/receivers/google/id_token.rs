//! Service account ID tokens (https://google.aip.dev/auth/4116), which `reqsign` doesn't support.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::Request;
use reqsign_core::crypto::CryptoProvider as _;
use reqsign_google::ServiceAccount;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_http_client::{HttpOptions, OptionError};
use tiercel_state::UnixMillis;

use super::client::{CredentialsFile, METADATA_HOST, TokenSource};
use crate::message::percent_encode;
use crate::receivers::cloud::{Environment, Ring, TokenCache};

/// How long to cache a token. A new token is valid for an hour, but the metadata server may return
/// one with only a few minutes left.
const CACHE_TTL: Duration = Duration::from_mins(3);

#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct IdTokenOptions {
    /// Token audience. Default: the receiver's URL without its query string.
    audience: Option<String>,
    /// Google credentials file, as for the `gcp_storage` receiver. With Workload Identity
    /// Federation, the file must specify a service account to impersonate.
    credentials_file: Option<PathBuf>,
}

#[derive(Debug)]
pub(crate) struct IdTokenSource {
    access_tokens: TokenSource,
    audience: String,
    cached: TokenCache,
}

impl IdTokenOptions {
    pub(crate) fn source(self, http: &HttpOptions) -> Result<IdTokenSource, OptionError> {
        let option_error = |reason| OptionError {
            key: "google_id_token",
            reason,
        };
        let has_header = http
            .headers
            .keys()
            .any(|name| name.eq_ignore_ascii_case("authorization"));
        if has_header || http.basic_auth.is_some() || http.bearer_token_file.is_some() {
            return Err(option_error(
                "cannot be used with other credentials".to_owned(),
            ));
        }

        let mut url = http.url()?;
        url.set_query(None);
        let audience = self
            .audience
            .unwrap_or_else(|| url.as_str().trim_end_matches('/').to_owned());

        let access_tokens =
            TokenSource::new(Environment::for_receiver(http), self.credentials_file);
        Ok(IdTokenSource::new(
            access_tokens.map_err(|error| option_error(format!("{error:#}")))?,
            audience,
        ))
    }
}

impl IdTokenSource {
    pub(super) fn new(access_tokens: TokenSource, audience: String) -> Self {
        Self {
            access_tokens,
            audience,
            cached: TokenCache::default(),
        }
    }

    pub(crate) async fn get(&self) -> anyhow::Result<String> {
        self.cached
            .get(async { Ok((self.load().await?, CACHE_TTL)) })
            .await
            .context("failed to get an ID token")
    }

    /// Requests an ID token using the credentials file, or from the metadata server if there is no
    /// file.
    async fn load(&self) -> anyhow::Result<String> {
        let Some(path) = &self.access_tokens.credentials_file else {
            return self.load_from_metadata().await;
        };

        match CredentialsFile::read(path)? {
            CredentialsFile::ServiceAccount { account, token_uri } => {
                self.load_with_key(&account, token_uri).await
            }
            CredentialsFile::ExternalAccount {
                service_account_impersonation_url: url,
            } => {
                let url =
                    url.context("the credential configuration does not specify a service account")?;
                self.load_by_impersonation(&url).await
            }
        }
    }

    async fn load_from_metadata(&self) -> anyhow::Result<String> {
        let environment = &self.access_tokens.environment;
        let host = environment
            .variable("GCE_METADATA_HOST")
            .unwrap_or(METADATA_HOST);
        let path = "computeMetadata/v1/instance/service-accounts/default/identity";
        let audience = percent_encode(&self.audience);

        let request = Request::get(format!("http://{host}/{path}?audience={audience}"))
            .header("metadata-flavor", "Google")
            .body("".into())?;
        environment.without_proxy_url().send(request).await
    }

    async fn load_with_key(
        &self,
        account: &ServiceAccount,
        token_uri: String,
    ) -> anyhow::Result<String> {
        let grant = percent_encode("urn:ietf:params:oauth:grant-type:jwt-bearer");
        let assertion = self.assertion(account, &token_uri)?;
        let form = format!("grant_type={grant}&assertion={assertion}");

        let request = Request::post(token_uri)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(form.into())?;
        self.request_token(request, "id_token").await
    }

    async fn load_by_impersonation(&self, url: &str) -> anyhow::Result<String> {
        let access_token = self.federated_token().await?;
        let body = json!({"audience": self.audience, "includeEmail": true}).to_string();

        let request = Request::post(url.replace(":generateAccessToken", ":generateIdToken"))
            .header("authorization", format!("Bearer {access_token}"))
            .header("content-type", "application/json")
            .body(body.into())?;
        self.request_token(request, "token").await
    }

    /// Sends a request and returns the token from the JSON response.
    async fn request_token(
        &self,
        request: Request<Bytes>,
        token_field: &str,
    ) -> anyhow::Result<String> {
        let response = self.access_tokens.environment.send(request).await?;
        let response: Value = serde_json::from_str(&response).unwrap_or_default();
        response[token_field]
            .as_str()
            .map(str::to_owned)
            .context("no token in response")
    }

    /// Returns the workload's own access token, without impersonation. The service account's access
    /// token isn't used because that account might not have permission to request ID tokens for
    /// itself.
    async fn federated_token(&self) -> anyhow::Result<String> {
        let TokenSource {
            environment,
            credentials_file,
            ..
        } = &self.access_tokens;
        let file = tiercel_disk::read(
            credentials_file
                .as_ref()
                .expect("external accounts always come from a file"),
        )?;
        let mut file: serde_json::Map<String, Value> = serde_json::from_slice(&file)?;
        file.remove("service_account_impersonation_url");

        let provider = reqsign_google::StaticCredentialProvider::new(Value::from(file).to_string());
        let credential = environment.load(provider).await?;
        let token = credential.token().context("no access token in response")?;
        Ok(token.access_token().to_owned())
    }

    /// Returns the signed JWT that a service account exchanges for an ID token (RFC 7523).
    fn assertion(&self, account: &ServiceAccount, token_uri: &str) -> anyhow::Result<String> {
        let now = UnixMillis::from(SystemTime::now()).0 / 1000;
        let claims = json!({
            "iss": account.client_email(),
            "aud": token_uri,
            "target_audience": self.audience,
            "iat": now,
            "exp": now + 3600,
        });

        let parts = [json!({"alg": "RS256", "typ": "JWT"}), claims];
        let signing_input = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = Ring::default()
            .rsa_pkcs1v15_sha256_sign(account.private_key().as_bytes(), signing_input.as_bytes())?;
        Ok(format!(
            "{signing_input}.{}",
            URL_SAFE_NO_PAD.encode(signature)
        ))
    }
}
