//! HTTPS client for the REST API.

mod session;
#[cfg(test)]
mod tests;

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use reqwest::header::SET_COOKIE;
use reqwest::redirect::Policy;
use reqwest::{ClientBuilder, RequestBuilder, Response, StatusCode, Url};
use rustls_pki_types::DnsName;
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use tiercel_config::pluralize;
use tiercel_http_client::{Proxies, TlsOptions};
use tiercel_rest::{ErrorResponse, Login, Secret, Status};
use tiercel_tls::{ClientTls, Credentials, HandshakeError, Role, TlsFiles};

pub(crate) use session::session_file;

/// The default request timeout. It also suits alert searches, because the server returns a partial
/// page when a search is slow.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for requests that change state, which may have to wait for an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for backup downloads.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const SESSION_COOKIE_PREFIX: &str = "__Host-tiercel-session=";

const SERVER_DEFAULT: &str = "https://127.0.0.1:2802";

/// Where `tiercel-aggregator init` and `join --server` store the admin credentials that the root
/// user can use on a member.
const MEMBER_ADMIN_DIRECTORY: &str = "/etc/tiercel/admin";
const MEMBER_CA: &str = "/etc/tiercel/certs/ca.pem";

/// The server address and credentials.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// API address of any cluster member, or the URL of a reverse proxy.
    #[arg(
        long,
        global = true,
        env = "TIERCEL_SERVER",
        default_value = SERVER_DEFAULT,
        value_name = "URL"
    )]
    pub(crate) server: String,

    /// CA certificate of the cluster or the reverse proxy (PEM) [default: the system trust store].
    #[arg(long, global = true, env = "TIERCEL_CA", value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// Certificate with the `client` role (PEM).
    #[arg(long, global = true, env = "TIERCEL_CERT", value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// Private key for --cert (PEM).
    #[arg(long, global = true, env = "TIERCEL_KEY", value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// File containing a bearer token to use instead of a client certificate.
    #[arg(long, global = true, env = "TIERCEL_TOKEN_FILE", value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

impl Connection {
    /// On a cluster member, fills in the CA and admin certificate from local files, so that the
    /// root user needs no configuration. Does nothing if the user specified a CA or any
    /// credentials, or has logged in through a proxy, to avoid acting as admin by accident.
    pub(crate) fn with_member_defaults(self) -> Self {
        let directory = Path::new(MEMBER_ADMIN_DIRECTORY);
        let has_explicit_files = [&self.ca, &self.cert, &self.key, &self.token_file]
            .iter()
            .any(|file| file.is_some());
        if has_explicit_files || !directory.join("client.key").exists() {
            return self;
        }
        if self.server != SERVER_DEFAULT && session_file(&self).is_some_and(|file| file.exists()) {
            return self;
        }

        Self {
            server: self.server,
            ca: Some(MEMBER_CA.into()),
            cert: Some(directory.join("client.pem")),
            key: Some(directory.join("client.key")),
            token_file: None,
        }
    }
}

/// Sends requests to one cluster member and turns failures into actionable errors.
#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    server: Url,
    /// Whether the server is the member on this host, and was set up by `init` or `join`.
    is_local_member: bool,
    proxies: Proxies,
    token: Option<String>,
    credentials: Option<Credentials>,
}

/// A failed request. Commands that poll keep going after a `Transient` error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// A retry may succeed: the server is unreachable, timed out or returned a server error.
    #[error("{0:#}")]
    Transient(anyhow::Error),
    /// A retry won't help, for example because the server rejected the request or the client
    /// certificate.
    #[error("{0:#}")]
    Rejected(anyhow::Error),
}

impl Client {
    /// Loads the certificates, token or saved login session. Doesn't connect until the first
    /// request.
    pub(crate) fn new(connection: &Connection) -> anyhow::Result<Self> {
        let mut connection = connection.clone();
        let has_credentials = connection.cert.is_some()
            || connection.key.is_some()
            || connection.token_file.is_some();
        if !has_credentials {
            let session = session_file(&connection).filter(|path| path.exists());
            connection.token_file = Some(session.context(
                "no credentials: run `tiercelctl login`, or set --cert and --key (TIERCEL_CERT, \
                 TIERCEL_KEY), or --token-file, or run as root on a member",
            )?);
        }
        Self::anonymous(&connection)
    }

    /// Like [`Self::new`], but doesn't require credentials or load the saved session. Used for
    /// logging in.
    pub(crate) fn anonymous(connection: &Connection) -> anyhow::Result<Self> {
        let mut server: Url = connection.server.parse().with_context(|| {
            format!(
                "invalid server `{}`: expected https://host:port",
                connection.server
            )
        })?;
        if server.scheme() != "https" || server.host_str().is_none() {
            bail!(
                "invalid server `{}`: expected https://host:port; plaintext is not supported",
                connection.server
            );
        }

        // A reverse proxy may serve the API under a path prefix.
        server.set_path(&format!("{}/", server.path().trim_end_matches('/')));

        let credentials = load_credentials(connection)?;
        let builder = builder_with_tls(connection, credentials.as_ref())?
            // Following a redirect could send a password to another site, or over plain HTTP.
            .redirect(Policy::none())
            .timeout(TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .user_agent(concat!("tiercelctl/", env!("CARGO_PKG_VERSION")));

        // With no explicit proxy URL, the proxy environment variables apply.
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
            is_local_member: connection.server == SERVER_DEFAULT
                && connection.ca.as_deref() == Some(Path::new(MEMBER_CA)),
            proxies,
            token,
            credentials,
        })
    }

    /// Sends a GET request and returns the JSON response.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<T, RequestError> {
        self.json(self.http.get(self.url(path, parameters)?)).await
    }

    /// Sends a POST request with a JSON body and returns the JSON response.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        let request = self.http.post(self.url(path, &[])?).json(body);
        self.json(request.timeout(CHANGE_TIMEOUT)).await
    }

    /// Sends a PATCH request with a JSON body and returns the JSON response.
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
            RequestError::Rejected(anyhow!("{} did not return a session cookie", self.server))
        })
    }

    /// Returns the bearer token, if there is one.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns the URL that users open in a browser, with a trailing slash.
    pub(crate) async fn web_ui_url(&self) -> anyhow::Result<String> {
        if self.is_local_member {
            let status: Status = self.get("/api/v1/status", &[]).await?;
            if let Some(url) = status.external_url {
                return Ok(format!("{}/", url.trim_end_matches('/')));
            }
        }
        Ok(self.public_url().await?.into())
    }

    /// Returns the server URL for use on other hosts, with a trailing slash.
    async fn public_url(&self) -> anyhow::Result<Url> {
        let mut url = self.server.clone();
        if self.is_local_member {
            let status: Status = self.get("/api/v1/status", &[]).await?;
            let local = status
                .members
                .iter()
                .find(|member| member.id == status.member.id);
            if let Some((host, _)) = local.and_then(|member| member.ingest.rsplit_once(':')) {
                url.set_host(Some(host))?;
            }
        }
        Ok(url)
    }

    /// Returns the server's `host:port` for a command that the user will run on another host.
    /// Prints a reminder to replace the host if it is a loopback address or may be a proxy.
    pub(crate) async fn join_address(&self) -> anyhow::Result<String> {
        let url = self.public_url().await?;
        let host = shell_safe_host(&url)?;

        if matches!(host, "localhost" | "[::1]") || host.starts_with("127.") {
            crate::output::message(&format!("replace {host} with this aggregator's hostname"));
        } else if self.credentials.is_none() {
            crate::output::message(&format!(
                "if {host} is a proxy that terminates TLS, set --server to a member's API address \
                 instead"
            ));
        }
        let port = url.port_or_known_default().unwrap_or_default();
        Ok(format!("{host}:{port}"))
    }

    /// Returns [`Self::join_address`], which may be a load balancer, and every member's API address.
    pub(crate) async fn join_addresses(&self) -> anyhow::Result<Vec<String>> {
        let first = self.join_address().await?;
        let status: Status = self.get("/api/v1/status", &[]).await?;
        let ingest = status.members.iter().map(|member| member.ingest.as_str());
        with_member_addresses(first, ingest)
    }

    /// Sends a DELETE request and returns the JSON response.
    pub(crate) async fn delete<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<T, RequestError> {
        let request = self.http.delete(self.url(path, parameters)?);
        self.json(request.timeout(CHANGE_TIMEOUT)).await
    }

    /// Sends a GET request and returns the response for streaming.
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
        let result = response
            .json()
            .await
            .with_context(|| format!("failed to read response from {}", self.server));
        result.map_err(RequestError::Transient)
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<Response, RequestError> {
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = request.send().await.map_err(|error| self.explain(&error))?;
        if !response.status().is_success() {
            return Err(error_from_response(response).await);
        }
        Ok(response)
    }

    /// Converts a transport error into an actionable message.
    fn explain(&self, error: &reqwest::Error) -> RequestError {
        let server = self.proxies.describe_route(&self.server);
        if error.is_timeout() {
            return RequestError::Transient(anyhow!("request to {server} timed out"));
        }
        let Some(cause) = io_cause(error) else {
            let cause = root_cause(error);
            return RequestError::Transient(anyhow!("request to {server} failed: {cause}"));
        };
        if cause.kind() != io::ErrorKind::ConnectionRefused {
            return self.explain_handshake(&HandshakeError::from_io(cause));
        }

        let hint = if self.proxies.is_proxied(&self.server) {
            "check the proxy, or add the host to NO_PROXY"
        } else {
            "check that the aggregator is running and that this address matches listen.api"
        };
        RequestError::Transient(anyhow!(
            "failed to connect to {server}: connection refused; {hint}"
        ))
    }

    /// Converts a TLS handshake error into an actionable message. An unknown CA, a wrong hostname
    /// or identity, and a rejection by the server are `Rejected`, because retrying wouldn't help.
    /// All other errors are `Transient`.
    fn explain_handshake(&self, error: &HandshakeError) -> RequestError {
        let prefix = format!(
            "failed to connect to {}",
            self.proxies.describe_route(&self.server)
        );
        let is_rejected_by_server = matches!(error, HandshakeError::ByPeer(_));

        // Verifying the client certificate locally gives a more precise reason than the server
        // does. `None` skips the address check, which applies only to servers.
        if is_rejected_by_server
            && let Some(credentials) = &self.credentials
            && let Err(reason) = credentials.verify(None)
        {
            return RequestError::Rejected(anyhow!("{prefix}: {reason}"));
        }
        if matches!(
            error,
            HandshakeError::OtherProtocol | HandshakeError::Closed
        ) {
            let hint = "check that this address matches listen.api";
            return RequestError::Transient(anyhow!("{prefix}: {error}; {hint}"));
        }

        let hint = if *error == HandshakeError::UnknownAuthority {
            "set --ca to this cluster's ca.pem (in /etc/tiercel/certs on any member), or to the \
             reverse proxy's CA"
        } else if matches!(error, HandshakeError::NoIdentity(_)) {
            "if this is a reverse proxy, use a token or password instead of --cert"
        } else if matches!(error, HandshakeError::WrongName(_)) {
            "use a hostname listed in the server's certificate"
        } else if is_rejected_by_server {
            "--cert must be a valid client certificate issued by this cluster's CA"
        } else {
            return RequestError::Transient(anyhow!("{prefix}: {error}"));
        };
        RequestError::Rejected(anyhow!("{prefix}: {error}; {hint}"))
    }
}

/// Returns the query parameters that have a value.
pub(crate) fn query<'a>(parameters: &[(&'a str, Option<&str>)]) -> Vec<(&'a str, String)> {
    parameters
        .iter()
        .filter_map(|&(name, value)| Some((name, value?.to_owned())))
        .collect()
}

/// Percent-encodes a name as one path segment. Rule and receiver names can contain `/`, `?`, `#`
/// and `%`.
pub(crate) fn encode_segment(name: &str) -> PercentEncode<'_> {
    utf8_percent_encode(name, NON_ALPHANUMERIC)
}

/// Loads the client certificate and key, if they are configured.
fn load_credentials(connection: &Connection) -> anyhow::Result<Option<Credentials>> {
    let (certificate, key) = match (&connection.cert, &connection.key) {
        (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
        (None, None) => return Ok(None),
        (Some(_), None) => bail!("--cert requires --key"),
        (None, Some(_)) => bail!("--key requires --cert"),
    };
    let ca = connection.ca.clone().context(
        "--cert requires a CA certificate: set --ca or TIERCEL_CA to the cluster's ca.pem (in \
         /etc/tiercel/certs on any member)",
    )?;

    let files = TlsFiles {
        ca,
        certificate,
        key,
    };
    let credentials = Credentials::load(files, Role::Client)?;
    warn_if_expiring(&credentials);
    Ok(Some(credentials))
}

/// A client certificate works only with a member. Tokens and passwords also work through a proxy
/// that terminates TLS, so in that case the server is verified like any other HTTPS server.
fn builder_with_tls(
    connection: &Connection,
    credentials: Option<&Credentials>,
) -> anyhow::Result<ClientBuilder> {
    let config = if let Some(credentials) = credentials {
        ClientTls::new(credentials).web_config()
    } else {
        let options = TlsOptions {
            ca_file: connection.ca.clone(),
            ..TlsOptions::default()
        };
        let config = options.client_config();
        config.map_err(|error| anyhow!("{}; check --ca", error.reason))?
    };
    Ok(reqwest::Client::builder().tls_backend_preconfigured(config))
}

/// Prints a warning if the client certificate expires within 30 days.
fn warn_if_expiring(credentials: &Credentials) {
    const WARN_BEFORE_DAYS: u64 = 30;

    let remaining = credentials
        .not_after()
        .duration_since(std::time::SystemTime::now());
    if let Ok(remaining) = remaining
        && let days @ ..WARN_BEFORE_DAYS = remaining.as_secs() / (24 * 3_600)
    {
        crate::output::message(&format!(
            "warning: the client certificate expires in {}; renew it with `tiercel-certs renew`",
            pluralize(days, "day")
        ));
    }
}

fn read_token(path: &Path) -> anyhow::Result<String> {
    let text = tiercel_disk::read_to_string(path)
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

/// Returns the session cookie's value from a login response. A proxy may add its own cookies.
fn session_cookie(response: &Response) -> Option<Secret> {
    let mut headers = response.headers().get_all(SET_COOKIE).iter();
    let cookie =
        headers.find_map(|header| header.to_str().ok()?.strip_prefix(SESSION_COOKIE_PREFIX))?;
    Some(Secret(cookie.split(';').next()?.to_owned()))
}

/// Converts an error response. Server errors other than 501 are `Transient`, because a retry may
/// succeed.
async fn error_from_response(response: Response) -> RequestError {
    let status = response.status();
    let document: Value = response.json().await.unwrap_or_default();
    let error = match (ErrorResponse::deserialize(&document), document.as_str()) {
        (Ok(ErrorResponse { error }), _) => anyhow!("{}\nhint: {}", error.message, error.hint),
        // The Alertmanager-compatible API returns a plain string.
        (Err(_), Some(text)) => anyhow!("{text}"),
        (Err(_), None) => anyhow!("request failed with HTTP status {status}"),
    };

    if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
        RequestError::Transient(error)
    } else {
        RequestError::Rejected(error)
    }
}

/// Returns the underlying socket or TLS error.
fn io_cause(error: &reqwest::Error) -> Option<&io::Error> {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(io_error) = error.downcast_ref::<io::Error>() {
            return Some(innermost(io_error));
        }
        cause = error.source();
    }
    None
}

/// Unwraps nested I/O errors, which `source` skips.
fn innermost(mut error: &io::Error) -> &io::Error {
    while let Some(inner) = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<io::Error>())
    {
        error = inner;
    }
    error
}

fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Returns `first`, followed by the API address for each ingest address. Members don't advertise
/// their API port, so they are assumed to share that of `first` if it is one of them, and otherwise
/// to use the default.
fn with_member_addresses<'a>(
    first: String,
    ingest_addresses: impl Iterator<Item = &'a str>,
) -> anyhow::Result<Vec<String>> {
    let mut hosts = Vec::new();
    for address in ingest_addresses {
        let url = Url::parse(&format!("https://{address}"))
            .with_context(|| format!("invalid member address {address:?}"))?;
        hosts.push(shell_safe_host(&url)?.to_owned());
    }

    let port = match first.rsplit_once(':') {
        Some((host, port)) if hosts.iter().any(|member| member == host) => port,
        Some(_) | None => &tiercel_rest::API_PORT.to_string(),
    };
    let mut addresses = vec![first.clone()];
    for address in hosts.iter().map(|host| format!("{host}:{port}")) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Returns the URL's host for use in a command that will be run as root. URLs allow shell
/// metacharacters in a host.
fn shell_safe_host(url: &Url) -> anyhow::Result<&str> {
    let host = url.host_str().unwrap_or_default();
    if url.domain().is_some() && DnsName::try_from(host).is_err() {
        bail!("{host:?} is not a valid hostname; see `tiercelctl cluster status`");
    }
    Ok(host)
}
