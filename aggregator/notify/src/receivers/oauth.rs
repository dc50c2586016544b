//! OAuth 2.0 access tokens (RFC 6749) for non-HTTP receivers.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use oauth2::basic::{BasicClient, BasicTokenResponse};
use oauth2::{
    AuthType, ClientId, ClientSecret, HttpRequest, HttpResponse, RefreshToken, RequestTokenError,
    Scope, TokenResponse as _, TokenUrl,
};
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_http_client::{
    HttpOptions, OptionError, SummarizedError, read_secret, summarize_error,
};

use super::cloud::{Environment, TokenCache};

/// Tokens are refreshed this long before they expire.
const REFRESH_MARGIN: Duration = Duration::from_mins(2);

/// OAuth 2.0 client configuration. Option names follow Prometheus.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OAuthOptions {
    /// Token endpoint URL.
    token_url: String,
    /// Client ID.
    client_id: String,
    /// File that contains the client secret.
    client_secret_file: PathBuf,
    /// Scopes to request. Default: none.
    #[serde(default)]
    scopes: Vec<String>,
    /// File that contains a user's refresh token, which Gmail requires. Default: use the client
    /// credentials grant.
    refresh_token_file: Option<PathBuf>,
    /// PEM file with the identity provider's CA certificate. Default: the system CAs.
    ca_file: Option<PathBuf>,
}

#[derive(Debug)]
pub(super) struct OAuthTokenSource {
    options: OAuthOptions,
    environment: Environment,
    cached: TokenCache,
}

impl OAuthOptions {
    /// Validates the options and creates the token source. Fails if a configured file is
    /// unreadable. The files are reread for each token request.
    pub(super) fn source(self) -> Result<OAuthTokenSource, OptionError> {
        let http = HttpOptions {
            url: Some(self.token_url.clone()),
            ca_file: self.ca_file.clone(),
            ..Default::default()
        };

        http.url()
            .map_err(|error| OptionError::new("oauth2.token_url", error.reason))?;
        http.client(&[])
            .map_err(|error| OptionError::new("oauth2.ca_file", error.reason))?;
        read_secret(&self.client_secret_file)
            .map_err(|error| OptionError::new("oauth2.client_secret_file", error))?;
        if let Some(path) = &self.refresh_token_file {
            read_secret(path)
                .map_err(|error| OptionError::new("oauth2.refresh_token_file", error))?;
        }

        Ok(OAuthTokenSource {
            options: self,
            environment: Environment::for_receiver(&http),
            cached: TokenCache::default(),
        })
    }
}

impl OAuthTokenSource {
    pub(super) async fn get(&self) -> anyhow::Result<String> {
        self.cached
            .get(self.load())
            .await
            .context("failed to get an access token")
    }

    /// Requests a token and returns it with its cache TTL.
    async fn load(&self) -> anyhow::Result<(String, Duration)> {
        // Some providers expect the client secret in a header, others in the body.
        let response = match self.request(AuthType::BasicAuth).await {
            Ok(response) => response,
            Err(header_error) => self
                .request(AuthType::RequestBody)
                .await
                .map_err(|body_error| combine_errors(&header_error, body_error))?,
        };

        let ttl = response
            .expires_in()
            .unwrap_or_default()
            .min(Duration::from_hours(1))
            .saturating_sub(REFRESH_MARGIN);
        Ok((response.access_token().secret().clone(), ttl))
    }

    /// Requests an access token using the refresh token if there is one, or the client credentials
    /// otherwise.
    async fn request(&self, auth_type: AuthType) -> anyhow::Result<BasicTokenResponse> {
        let OAuthOptions {
            token_url,
            client_id,
            client_secret_file,
            scopes,
            refresh_token_file,
            ..
        } = &self.options;
        let client = BasicClient::new(ClientId::new(client_id.clone()))
            .set_client_secret(ClientSecret::new(read_secret(client_secret_file)?))
            .set_token_uri(TokenUrl::new(token_url.clone())?)
            .set_auth_type(auth_type);
        let scopes = scopes.iter().cloned().map(Scope::new).collect::<Vec<_>>();

        // Route the library's request through our HTTP client.
        let environment = self.environment.clone();
        let send = move |request: HttpRequest| {
            let environment = environment.clone();
            async move {
                let response = environment
                    .send(request.map(Into::into))
                    .await
                    .map_err(|error| SummarizedError {
                        summary: summarize_error(&error),
                        message: format!("{error:#}"),
                    });
                response.map(|text| HttpResponse::new(text.into_bytes()))
            }
        };

        let refresh_token = refresh_token_file.as_deref().map(read_secret).transpose()?;
        let response = match refresh_token {
            Some(token) => {
                client
                    .exchange_refresh_token(&RefreshToken::new(token))
                    .add_scopes(scopes)
                    .request_async(&send)
                    .await
            }
            None => {
                client
                    .exchange_client_credentials()
                    .add_scopes(scopes)
                    .request_async(&send)
                    .await
            }
        };

        response.map_err(|error| match error {
            RequestTokenError::Request(error) => anyhow!(error),
            // Omit the details because they could contain a token.
            RequestTokenError::Parse(..)
            | RequestTokenError::ServerResponse(_)
            | RequestTokenError::Other(_) => {
                anyhow!("no token in response")
            }
        })
    }
}

/// Merges the errors from the two token requests: one with the client secret in a header, and one
/// with it in the body.
fn combine_errors(header_error: &anyhow::Error, body_error: anyhow::Error) -> anyhow::Error {
    let header_message = format!("{header_error:#}");
    if header_message == format!("{body_error:#}") {
        body_error
    } else {
        body_error.context(format!("{header_message}; with the secret in the body"))
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use axum::response::IntoResponse as _;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn summary_omits_echoed_token_request() {
        let url = testing::serve(0, |_, body| {
            (StatusCode::UNAUTHORIZED, body.to_owned()).into_response()
        });
        let directory = tempfile::tempdir().unwrap();
        let secret_file = directory.path().join("client-secret");
        std::fs::write(&secret_file, "hidden/value").unwrap();
        let options = serde_json::json!({
            "token_url": url,
            "client_id": "tiercel",
            "client_secret_file": secret_file,
        });
        let options: OAuthOptions = serde_json::from_value(options).unwrap();

        let error = options.source().unwrap().get().await.unwrap_err();

        assert!(format!("{error:#}").contains("client_secret=hidden%2Fvalue"));
        let summary = summarize_error(&error);
        assert!(
            summary.starts_with("failed to get an access token: http://127.0.0.1:")
                && summary.ends_with(" returned 401 Unauthorized"),
            "{summary}"
        );
    }
}
