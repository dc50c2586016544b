//! Access tokens of OAuth 2 (RFC 6749), for servers that do not use HTTP themselves.

use std::io;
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
use tiercel_http_client::{HttpOptions, OptionError, read_secret};

use super::cloud::{Environment, TokenCache};

/// A token is replaced this long before it expires.
const MARGIN: Duration = Duration::from_mins(2);

/// A client of an identity provider, named as in Prometheus.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OAuthOptions {
    /// URL of the token endpoint.
    token_url: String,
    /// ID of the client.
    client_id: String,
    /// File with its secret.
    client_secret_file: PathBuf,
    /// Scopes to request. Default: none.
    #[serde(default)]
    scopes: Vec<String>,
    /// File with the refresh token of a user, as Gmail requires. Default: the client acts as
    /// itself.
    refresh_token_file: Option<PathBuf>,
    /// PEM file with the CA of the provider. Default: those of the system.
    ca_file: Option<PathBuf>,
}

#[derive(Debug)]
pub(super) struct OAuthTokenSource {
    options: OAuthOptions,
    environment: Environment,
    cached: TokenCache,
}

impl OAuthOptions {
    /// Checks the options and returns the source of tokens. Fails if a file cannot be read. The
    /// files are read again for each token.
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
            environment: Environment::of_receiver(&http),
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

    /// Requests a token, and returns it with the time for which it may be cached.
    async fn load(&self) -> anyhow::Result<(String, Duration)> {
        // Some providers expect the client's secret in a header, and others in the body.
        let response = match self.request(AuthType::BasicAuth).await {
            Ok(response) => response,
            Err(first) => self
                .request(AuthType::RequestBody)
                .await
                .map_err(|second| combine_errors(&first, &second))?,
        };

        let kept = response
            .expires_in()
            .unwrap_or_default()
            .min(Duration::from_hours(1))
            .saturating_sub(MARGIN);
        Ok((response.access_token().secret().clone(), kept))
    }

    /// Requests an access token with the refresh token, or else with the client credentials.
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

        // The library sends its request with our HTTP client.
        let environment = self.environment.clone();
        let send = move |request: HttpRequest| {
            let environment = environment.clone();
            async move {
                let response = environment
                    .send(request.map(Into::into))
                    .await
                    .map_err(io::Error::other);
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
            // The whole error reads "failed to get an access token: the response contains none".
            // The details are left out, because they could quote a token.
            RequestTokenError::Parse(..)
            | RequestTokenError::ServerResponse(_)
            | RequestTokenError::Other(_) => {
                anyhow!("the response contains none")
            }
        })
    }
}

/// Describes the failures of the requests with the secret in the header and in the body.
fn combine_errors(in_header: &anyhow::Error, in_body: &anyhow::Error) -> anyhow::Error {
    let first = format!("{in_header:#}");
    let second = format!("{in_body:#}");
    if first == second {
        anyhow!(first)
    } else {
        anyhow!("{first}; with the secret in the body: {second}")
    }
}
