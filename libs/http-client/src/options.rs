//! Options shared by all HTTP outputs and receivers. Names follow Prometheus's `http_config`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{RequestBuilder, Url};
use schemars::JsonSchema;
use serde::Deserialize;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The maximum `timeout`. An in-flight request blocks all others to the same server.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Headers that the HTTP library sets and that the `headers` option must not override.
const RESERVED_HEADERS: [&str; 3] = ["content-length", "host", "transfer-encoding"];

/// HTTP client settings. Certificate verification can't be disabled. To trust a self-signed server
/// certificate, add it to `ca_file`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HttpOptions {
    /// The `http` or `https` URL to send requests to.
    pub url: Option<String>,
    /// File to read the URL from. Use this instead of `url` if the URL contains a secret.
    pub url_file: Option<PathBuf>,
    /// PEM file with CA certificates to use instead of the system trust store. It can also contain
    /// the server's own certificate, such as a self-signed one.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate. Reloaded for each connection.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the client certificate's private key.
    pub key_file: Option<PathBuf>,
    /// HTTP proxy URL. Default: from the `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`
    /// environment variables. Loopback addresses always bypass the proxy.
    pub proxy_url: Option<String>,
    /// Additional request headers.
    pub headers: BTreeMap<String, String>,
    /// Credentials for HTTP basic authentication.
    pub basic_auth: Option<BasicAuth>,
    /// File containing the bearer token. Reloaded for each request.
    pub bearer_token_file: Option<PathBuf>,
    /// Request timeout, up to `60s`. Default: `5s`.
    pub timeout: Option<String>,
}

/// TLS settings for non-HTTP receivers. They work the same way as in [`HttpOptions`].
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TlsOptions {
    /// PEM file with CA certificates to use instead of the system trust store. It can also contain
    /// the server's own certificate, such as a self-signed one.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate. Reloaded for each connection.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the client certificate's private key.
    pub key_file: Option<PathBuf>,
}

/// Credentials for HTTP basic authentication.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BasicAuth {
    /// Username.
    pub username: String,
    /// File containing the password. Reloaded for each request.
    pub password_file: PathBuf,
}

/// An invalid option.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct OptionError {
    /// The key, such as `ca_file` or `basic_auth.password_file`.
    pub key: &'static str,
    /// A description of the problem.
    pub reason: String,
}

impl OptionError {
    pub fn new(key: &'static str, reason: impl std::fmt::Display) -> Self {
        Self {
            key,
            reason: reason.to_string(),
        }
    }
}

impl HttpOptions {
    /// Adds the credentials to a request.
    pub(crate) fn authorize(&self, request: RequestBuilder) -> Result<RequestBuilder, OptionError> {
        match (&self.basic_auth, &self.bearer_token_file) {
            (None, None) => Ok(request),
            (None, Some(path)) => {
                Ok(request.bearer_auth(read_secret_option("bearer_token_file", path)?))
            }
            (Some(basic), None) => {
                let password =
                    read_secret_option("basic_auth.password_file", &basic.password_file)?;
                Ok(request.basic_auth(&basic.username, Some(password)))
            }
            (Some(_), Some(_)) => Err(OptionError::new(
                "bearer_token_file",
                "cannot be used with `basic_auth`",
            )),
        }
    }

    /// Returns the URL from `url` or `url_file`.
    pub fn url(&self) -> Result<Url, OptionError> {
        match (&self.url, &self.url_file) {
            (Some(text), None) => parse_url("url", text),
            (None, Some(path)) => parse_url("url_file", &read_secret_option("url_file", path)?),
            (None, None) => Err(OptionError::new("url", "`url` or `url_file` is required")),
            (Some(_), Some(_)) => Err(OptionError::new("url_file", "cannot be used with `url`")),
        }
    }

    pub(crate) fn timeout(&self) -> Result<Duration, OptionError> {
        let Some(text) = &self.timeout else {
            return Ok(TIMEOUT_DEFAULT);
        };
        let timeout = humantime::parse_duration(text)
            .ok()
            .filter(|timeout| !timeout.is_zero() && *timeout <= TIMEOUT_MAX);
        timeout.ok_or_else(|| {
            let max = humantime::format_duration(TIMEOUT_MAX);
            OptionError::new(
                "timeout",
                format!("expected a duration such as 5s, at most {max}, found `{text}`"),
            )
        })
    }

    /// Validates the configured headers, rejecting any that are reserved or in `caller_headers`.
    pub(crate) fn headers(&self, caller_headers: &[&str]) -> Result<HeaderMap, OptionError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            if RESERVED_HEADERS
                .iter()
                .chain(caller_headers)
                .any(|reserved| reserved.eq_ignore_ascii_case(name))
            {
                return Err(OptionError::new(
                    "headers",
                    format!("`{name}` is reserved and cannot be overridden"),
                ));
            }

            let (Ok(parsed_name), Ok(mut parsed_value)) =
                (HeaderName::try_from(name), HeaderValue::try_from(value))
            else {
                return Err(OptionError::new(
                    "headers",
                    format!("invalid name or value for header `{name}`"),
                ));
            };

            // The value may be a token, so the client must not log it.
            parsed_value.set_sensitive(true);
            headers.insert(parsed_name, parsed_value);
        }
        Ok(headers)
    }
}

/// Parses an HTTP or HTTPS URL. The error does not quote the text, which may contain a secret.
pub(crate) fn parse_url(key: &'static str, text: &str) -> Result<Url, OptionError> {
    let url = text
        .parse::<Url>()
        .ok()
        .filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| {
        OptionError::new(
            key,
            "expected http://host[:port]/path or https://host[:port]/path",
        )
    })
}

/// An error reading a secret file. It never includes the secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    #[error("failed to read {}: {error}", path.display())]
    Read {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("{} is empty", path.display())]
    Empty { path: PathBuf },
}

/// Reads a file with one password, key or token, and trims surrounding whitespace.
pub fn read_secret(path: &Path) -> Result<String, SecretFileError> {
    let text = tiercel_disk::read_to_string(path).map_err(|error| SecretFileError::Read {
        path: path.to_owned(),
        error,
    })?;
    match text.trim() {
        "" => Err(SecretFileError::Empty {
            path: path.to_owned(),
        }),
        value => Ok(value.to_owned()),
    }
}

fn read_secret_option(key: &'static str, path: &Path) -> Result<String, OptionError> {
    read_secret(path).map_err(|reason| OptionError::new(key, reason))
}
