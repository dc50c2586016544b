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

const SERVER_DEFAULT: &str = "https://127.0.0.1:2802";

/// The files that `tiercel-aggregator init` and `join --server` create for root on a member.
const MEMBER_ADMIN_DIRECTORY: &str = "/etc/tiercel/admin";
const MEMBER_CA: &str = "/etc/tiercel/certs/ca.pem";

/// Node to connect to, and credentials.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// API address of any member of the cluster.
    #[arg(
        long,
        global = true,
        env = "TIERCEL_SERVER",
        default_value = SERVER_DEFAULT,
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

impl Connection {
    /// Fills in the CA, the admin certificate and the default server from the files on a member, so
    /// that root needs no settings there. If the user has named a CA or any credentials, nothing is
    /// filled in, so that the user cannot become admin by accident.
    pub(crate) fn with_defaults_of_member(self) -> Self {
        let directory = Path::new(MEMBER_ADMIN_DIRECTORY);
        let has_own_files = [&self.ca, &self.cert, &self.key, &self.token_file]
            .iter()
            .any(|file| file.is_some());
        let member_url = fs::read_to_string(directory.join("server")).ok();
        let Some(member_url) = member_url.filter(|_| !has_own_files) else {
            return self;
        };

        Self {
            server: if self.server == SERVER_DEFAULT {
                member_url.trim().to_owned()
            } else {
                self.server
            },
            ca: Some(MEMBER_CA.into()),
            cert: Some(directory.join("client.pem")),
            key: Some(directory.join("client.key")),
            token_file: None,
        }
    }
}

/// Sends requests to one member of the cluster, and turns failures into messages with a next step.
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
    /// Reads the certificates, the token or the session of `tiercelctl login`. Connects at the
    /// first request.
    pub(crate) fn new(connection: &Connection) -> anyhow::Result<Self> {
        let mut connection = connection.clone();
        let has_credentials = connection.cert.is_some()
            || connection.key.is_some()
            || connection.token_file.is_some();
        if !has_credentials && let Some(ca) = &connection.ca {
            let session = session_file(ca).filter(|path| path.exists());
            connection.token_file = Some(session.context(
                "no credentials: run `tiercelctl login`, or set --cert and --key (TIERCEL_CERT, TIERCEL_KEY), or --token-file",
            )?);
        }
        Self::anonymous(&connection)
    }

    /// Creates a client that uses the certificate and the token file of the connection, if it has
    /// them. Unlike [`Self::new`], it also works without credentials, as a login must.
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

        let (tls, credentials) = load_tls(connection)?;
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .timeout(TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("tiercelctl/", env!("CARGO_PKG_VERSION")));

        // Without the URL of a proxy, the environment variables decide which one is used.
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
        let request = self.http.post(self.url(path, &[])?).json(body);
        self.json(request.timeout(CHANGE_TIMEOUT)).await
    }

    /// Sends PATCH with a JSON body and returns the JSON response.
    pub(crate) async fn patch<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        let request = self.http.patch(self.url(path, &[])?).json(body);
        self.json(request.timeout(CHANGE_TIMEOUT)).await
    }

    /// Starts a session and returns its secret, which can be used like a token.
    pub(crate) async fn log_in(&self, login: &Login) -> Result<Secret, RequestError> {
        let request = self
            .http
            .post(self.url("/api/v1/session", &[])?)
            .json(login);
        let response = self.send(request.timeout(CHANGE_TIMEOUT)).await?;
        session_cookie(&response).ok_or_else(|| {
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

    /// Returns `host:port` of the server, for a command that the user will run on another host. If
    /// the host is `localhost` or a loopback address, also prints that the user must replace it.
    pub(crate) fn server_for_others(&self) -> String {
        let host = self.server.host_str().unwrap_or_default();
        if matches!(host, "localhost" | "[::1]") || host.starts_with("127.") {
            crate::output::message(&format!("replace {host} by the name of this aggregator"));
        }
        let port = self.server.port_or_known_default().unwrap_or_default();
        format!("{host}:{port}")
    }

    /// Sends DELETE and returns the JSON response.
    pub(crate) async fn delete<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<T, RequestError> {
        let request = self.http.delete(self.url(path, parameters)?);
        self.json(request.timeout(CHANGE_TIMEOUT)).await
    }

    /// Sends GET and returns the response as a stream.
    pub(crate) async fn download(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<Response, RequestError> {
        let request = self.http.get(self.url(path, parameters)?);
        self.send(request.timeout(DOWNLOAD_TIMEOUT)).await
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

    /// Describes a request that got no response, with the next step.
    fn explain(&self, error: &reqwest::Error) -> RequestError {
        let server = self.proxies.route(&self.server);
        if error.is_timeout() {
            return RequestError::Unreachable(anyhow!("no response from {server} in time"));
        }
        let Some(cause) = io_cause(error) else {
            let cause = last_cause(error);
            return RequestError::Unreachable(anyhow!("request to {server} failed: {cause}"));
        };
        if cause.kind() != io::ErrorKind::ConnectionRefused {
            return self.explain_handshake(&HandshakeError::of(cause));
        }

        let next_step = if self.proxies.intercept(&self.server) {
            "check the proxy, or add the host to NO_PROXY"
        } else {
            "check that the aggregator is running and listen.api is this address"
        };
        RequestError::Unreachable(anyhow!(
            "failed to connect to {server}: connection refused; {next_step}"
        ))
    }

    /// Describes a failed TLS handshake, with the next step. Errors about certificates count as
    /// rejected, because a retry would not help.
    fn explain_handshake(&self, error: &HandshakeError) -> RequestError {
        let failed = format!("failed to connect to {}", self.proxies.route(&self.server));
        let is_rejected_by_server = matches!(error, HandshakeError::ByPeer(_));

        // Our own check of the client certificate gives a more precise reason than the server.
        // `None` skips the check of the address, which only servers need.
        if is_rejected_by_server
            && let Some(credentials) = &self.credentials
            && let Err(reason) = credentials.verify(None)
        {
            return RequestError::Rejected(anyhow!("{failed}: {reason}"));
        }
        if matches!(
            error,
            HandshakeError::OtherProtocol | HandshakeError::Closed
        ) {
            let next_step = "check that listen.api is this address";
            return RequestError::Unreachable(anyhow!("{failed}: {error}; {next_step}"));
        }

        let next_step = if *error == HandshakeError::UnknownAuthority {
            "set --ca to the ca.pem of this cluster"
        } else if matches!(error, HandshakeError::WrongName(_)) {
            "use a host name for which the certificate of the server was issued"
        } else if is_rejected_by_server {
            "--cert needs a valid certificate with role client, issued by the CA of this cluster"
        } else {
            return RequestError::Unreachable(anyhow!("{failed}: {error}"));
        };
        RequestError::Rejected(anyhow!("{failed}: {error}; {next_step}"))
    }
}

/// Returns the query parameters that have a value.
pub(crate) fn query<'a>(parameters: &[(&'a str, Option<&str>)]) -> Vec<(&'a str, String)> {
    parameters
        .iter()
        .filter_map(|&(name, value)| Some((name, value?.to_owned())))
        .collect()
}

/// Encodes a name as one segment of a path. The names of rules and receivers can contain `/`, `?`,
/// `#` and `%`.
pub(crate) fn segment(name: &str) -> PercentEncode<'_> {
    utf8_percent_encode(name, NON_ALPHANUMERIC)
}

/// Reads the CA certificate and, if the connection names them, the client certificate and its key.
fn load_tls(connection: &Connection) -> anyhow::Result<(ClientTls, Option<Credentials>)> {
    let ca = connection
        .ca
        .clone()
        .context("no CA certificate: set --ca or TIERCEL_CA to the ca.pem of the cluster, which is in /etc/tiercel/certs on a member. Only root on a member needs none, if it names no credentials")?;
    match (&connection.cert, &connection.key) {
        (Some(certificate), Some(key)) => {
            let files = TlsFiles {
                ca,
                certificate: certificate.clone(),
                key: key.clone(),
            };
            let credentials = Credentials::load(files, Role::Client)?;
            warn_of_expiry(&credentials);
            Ok((ClientTls::new(&credentials), Some(credentials)))
        }
        (None, None) => Ok((ClientTls::anonymous(&ca)?, None)),
        (Some(_), None) => bail!("--cert requires --key"),
        (None, Some(_)) => bail!("--key requires --cert"),
    }
}

/// Prints a warning if the client certificate expires within 30 days.
fn warn_of_expiry(credentials: &Credentials) {
    const WARN_BEFORE_DAYS: u64 = 30;

    let left = credentials
        .not_after()
        .duration_since(std::time::SystemTime::now());
    if let Ok(left) = left
        && let days @ ..WARN_BEFORE_DAYS = left.as_secs() / (24 * 3_600)
    {
        crate::output::message(&format!(
            "warning: the client certificate expires in {days} days; renew it with `tiercel-certs renew`"
        ));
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

/// Returns the value of the cookie that a login has set.
fn session_cookie(response: &Response) -> Option<Secret> {
    let header = response.headers().get(SET_COOKIE)?.to_str().ok()?;
    let (_, secret) = header.split(';').next()?.split_once('=')?;
    Some(Secret(secret.to_owned()))
}

/// Converts a response with an error status. An error of the server counts as unreachable, because
/// a retry may succeed.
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
