//! HTTPS client for the REST API.

mod session;
#[cfg(test)]
mod tests;

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use reqwest::header::SET_COOKIE;
use reqwest::{RequestBuilder, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use tiercel_http_client::Proxies;
use tiercel_rest::{ErrorResponse, Login, Secret};
use tiercel_tls::{ClientTls, Credentials, HandshakeError, Role, TlsFiles};

pub(crate) use session::session_file;

/// Timeout of a request; the node limits searches to less than a second.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of a change, which may have to wait for an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of a backup download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Timeout of connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Node to connect to, and credentials.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// API address of any member of the cluster.
    #[arg(
        long,
        global = true,
        env = "TIERCEL_SERVER",
        default_value = "https://127.0.0.1:2802",
        value_name = "URL"
    )]
    pub(crate) server: String,

    /// CA certificate of the cluster (PEM).
    #[arg(long, global = true, env = "TIERCEL_CA", value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// Client certificate with role client (PEM).
    #[arg(long, global = true, env = "TIERCEL_CERT", value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// Private key of the client certificate (PEM).
    #[arg(long, global = true, env = "TIERCEL_KEY", value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// File with a bearer token, used instead of a client certificate.
    #[arg(long, global = true, env = "TIERCEL_TOKEN_FILE", value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    server: Url,
    proxies: Proxies,
    token: Option<String>,
    credentials: Option<Credentials>,
}

/// Reason why a request failed. Polling commands continue after `Unreachable`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// The node is unreachable or did not respond in time.
    #[error("{0:#}")]
    Unreachable(anyhow::Error),
    /// The node rejected the request, or one side rejected the certificate of the other.
    #[error("{0:#}")]
    Rejected(anyhow::Error),
}

impl Client {
    /// Reads the certificates, the token or the session of `tiercelctl login`. Connects at the first request.
    pub(crate) fn new(connection: &Connection) -> anyhow::Result<Self> {
        let mut connection = connection.clone();
        let has_credentials = connection.cert.is_some()
            || connection.key.is_some()
            || connection.token_file.is_some();
        if let Some(ca) = connection.ca.as_deref().filter(|_| !has_credentials) {
            let session = session_file(ca).filter(|path| path.exists());
            connection.token_file = Some(session.context(
                "no credentials: run `tiercelctl login`, or set --cert and --key (TIERCEL_CERT, TIERCEL_KEY), or --token-file",
            )?);
        }
        Self::anonymous(&connection)
    }

    /// Like [`Self::new`], but the connection needs no credentials.
    pub(crate) fn anonymous(connection: &Connection) -> anyhow::Result<Self> {
        let mut server: Url = connection.server.parse().with_context(|| {
            format!(
                "invalid server `{}`: expected https://host:port",
                connection.server
            )
        })?;
        if server.scheme() != "https" || server.host_str().is_none() {
            bail!(
                "invalid server `{}`: expected https://host:port, plaintext is not supported",
                connection.server
            );
        }
        // A proxy can serve the API below a path.
        server.set_path(&format!("{}/", server.path().trim_end_matches('/')));
        let (tls, credentials) = tls(connection)?;
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .timeout(TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("tiercelctl/", env!("CARGO_PKG_VERSION")));
        let (builder, proxies) = Proxies::configure(builder, &server, None);
        let http = builder.build().context("failed to create HTTPS client")?;
        let token = connection
            .token_file
            .as_deref()
            .map(read_token)
            .transpose()?;
        Ok(Self {
            http,
            server,
            proxies,
            token,
            credentials,
        })
    }

    /// Sends GET and returns the JSON response.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<T, RequestError> {
        self.json(self.http.get(self.url(path, parameters)?)).await
    }

    /// Sends POST with a JSON body and returns the JSON response.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        self.json(
            self.http
                .post(self.url(path, &[])?)
                .json(body)
                .timeout(CHANGE_TIMEOUT),
        )
        .await
    }

    /// Sends PATCH with a JSON body and returns the JSON response.
    pub(crate) async fn patch<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        self.json(
            self.http
                .patch(self.url(path, &[])?)
                .json(body)
                .timeout(CHANGE_TIMEOUT),
        )
        .await
    }

    /// Starts a session and returns its secret, which can be used like a token.
    pub(crate) async fn log_in(&self, login: &Login) -> Result<Secret, RequestError> {
        let request = self
            .http
            .post(self.url("/api/v1/session", &[])?)
            .json(login);
        let response = self.send(request.timeout(CHANGE_TIMEOUT)).await?;
        let cookie = response
            .headers()
            .get(SET_COOKIE)
            .and_then(|cookie| cookie.to_str().ok());
        let secret = cookie.and_then(|cookie| cookie.split(';').next()?.split_once('='));
        let secret = secret.map(|(_, secret)| Secret(secret.to_owned()));
        secret.ok_or_else(|| {
            RequestError::Rejected(anyhow!("the response of {} has no session", self.server))
        })
    }

    /// Returns the bearer token, if there is one.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns the URL of the server, with a final slash.
    pub(crate) fn server(&self) -> &Url {
        &self.server
    }

    /// Sends DELETE and returns the JSON response.
    pub(crate) async fn delete<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<T, RequestError> {
        self.json(
            self.http
                .delete(self.url(path, parameters)?)
                .timeout(CHANGE_TIMEOUT),
        )
        .await
    }

    /// Sends GET and returns the response as a stream.
    pub(crate) async fn download(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<Response, RequestError> {
        self.send(
            self.http
                .get(self.url(path, parameters)?)
                .timeout(DOWNLOAD_TIMEOUT),
        )
        .await
    }

    fn url(&self, path: &str, parameters: &[(&str, String)]) -> Result<Url, RequestError> {
        let mut url = self
            .server
            .join(path.trim_start_matches('/'))
            .map_err(|error| RequestError::Rejected(error.into()))?;
        if !parameters.is_empty() {
            url.query_pairs_mut().extend_pairs(parameters);
        }
        Ok(url)
    }

    async fn json<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, RequestError> {
        let response = self.send(request).await?;
        let read = response
            .json()
            .await
            .with_context(|| format!("failed to read response of {}", self.server));
        read.map_err(RequestError::Unreachable)
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<Response, RequestError> {
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = request.send().await.map_err(|error| self.explain(&error))?;
        if !response.status().is_success() {
            return Err(rejection(response).await);
        }
        Ok(response)
    }

    /// Describes a failed request and the next step. Certificate errors are permanent, so they count as rejected.
    fn explain(&self, error: &reqwest::Error) -> RequestError {
        let server = self.proxies.route(&self.server);
        if error.is_timeout() {
            return RequestError::Unreachable(anyhow!("no response from {server} in time"));
        }
        let Some(cause) = io_cause(error) else {
            return RequestError::Unreachable(anyhow!(
                "request to {server} failed: {}",
                last_cause(error)
            ));
        };
        if cause.kind() == io::ErrorKind::ConnectionRefused && self.proxies.intercept(&self.server)
        {
            return RequestError::Unreachable(anyhow!(
                "failed to connect to {server}: connection refused; check the proxy, or add the host to NO_PROXY"
            ));
        }
        if cause.kind() == io::ErrorKind::ConnectionRefused {
            return RequestError::Unreachable(anyhow!(
                "failed to connect to {server}: connection refused; check that the aggregator is running and listen.api is this address"
            ));
        }
        let error = HandshakeError::of(cause);
        if let (HandshakeError::ByPeer(_), Some(Err(reason))) =
            (&error, self.credentials.as_ref().map(|it| it.verify(None)))
        {
            return RequestError::Rejected(anyhow!("failed to connect to {server}: {reason}"));
        }
        let next_step = if matches!(
            error,
            HandshakeError::OtherProtocol | HandshakeError::Closed
        ) {
            let reason = anyhow!(
                "failed to connect to {server}: {error}; check that listen.api is this address"
            );
            return RequestError::Unreachable(reason);
        } else if error == HandshakeError::UnknownAuthority {
            "set --ca to the ca.pem of this cluster"
        } else if matches!(error, HandshakeError::WrongName(_)) {
            "use a host name for which the certificate of the server was issued"
        } else if matches!(error, HandshakeError::ByPeer(_)) {
            "--cert needs a valid certificate with role client, issued by the CA of this cluster"
        } else {
            return RequestError::Unreachable(anyhow!("failed to connect to {server}: {error}"));
        };
        RequestError::Rejected(anyhow!(
            "failed to connect to {server}: {error}; {next_step}"
        ))
    }
}

/// Encodes a name as a part of a path. Those of rules and receivers can contain `/`, `?`, `#` and `%`.
pub(crate) fn segment(name: &str) -> PercentEncode<'_> {
    utf8_percent_encode(name, NON_ALPHANUMERIC)
}

fn tls(connection: &Connection) -> anyhow::Result<(ClientTls, Option<Credentials>)> {
    let ca = connection
        .ca
        .clone()
        .context("no CA certificate: set --ca or TIERCEL_CA to the ca.pem of the cluster")?;
    match (&connection.cert, &connection.key) {
        (Some(certificate), Some(key)) => {
            let files = TlsFiles {
                ca,
                certificate: certificate.clone(),
                key: key.clone(),
            };
            let credentials = Credentials::load(files, Role::Client)?;
            Ok((ClientTls::new(&credentials), Some(credentials)))
        }
        (None, None) => Ok((ClientTls::anonymous(&ca)?, None)),
        (Some(_), None) => bail!("--cert requires --key"),
        (None, Some(_)) => bail!("--key requires --cert"),
    }
}

fn read_token(path: &Path) -> anyhow::Result<String> {
    let text = fs::read_to_string(path)
        .with_context(|| format!("failed to read token file {}", path.display()))?;
    let token = text.trim();
    if token.is_empty() || token.contains(char::is_whitespace) {
        bail!(
            "invalid token file {}: expected a single token",
            path.display()
        );
    }
    Ok(token.to_owned())
}

/// Converts an error response.
async fn rejection(response: Response) -> RequestError {
    let status = response.status();
    let document: Value = response.json().await.unwrap_or_default();
    let error = match (ErrorResponse::deserialize(&document), document.as_str()) {
        (Ok(ErrorResponse { error }), _) => anyhow!("{}\nhint: {}", error.message, error.hint),
        // The Alertmanager-compatible API returns a plain string.
        (Err(_), Some(text)) => anyhow!("{text}"),
        (Err(_), None) => anyhow!("request failed with HTTP status {status}"),
    };
    if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
        RequestError::Unreachable(error)
    } else {
        RequestError::Rejected(error)
    }
}

/// Returns the socket or TLS error below the layers of the HTTP client.
fn io_cause(error: &reqwest::Error) -> Option<&io::Error> {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(found) = error.downcast_ref::<io::Error>() {
            return Some(innermost(found));
        }
        cause = error.source();
    }
    None
}

/// Unwraps nested IO errors, which `source` skips.
fn innermost(mut error: &io::Error) -> &io::Error {
    while let Some(inner) = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<io::Error>())
    {
        error = inner;
    }
    error
}

fn last_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
