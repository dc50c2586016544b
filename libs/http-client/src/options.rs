//! The options of every HTTP output and receiver, named as in Prometheus' `http_config`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{RequestBuilder, Url};
use schemars::JsonSchema;
use serde::Deserialize;

/// Time limit of a request when `timeout` is not set.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The largest `timeout`. While a request waits, nothing else is sent to the same server.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Headers that describe the connection and the body.
const RESERVED_HEADERS: [&str; 3] = ["content-length", "host", "transfer-encoding"];

/// Where requests go, and how. There is no option that disables the verification of certificates:
/// `ca_file` accepts the certificate of the server itself.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HttpOptions {
    /// URL, `http` or `https`.
    pub url: Option<String>,
    /// File that contains the URL, if the URL is a secret.
    pub url_file: Option<PathBuf>,
    /// PEM file with the CA certificates to trust instead of the system's. It may also contain the
    /// certificate of the server itself, for example a self-signed one.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate. It is read again for each connection.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// URL of the HTTP proxy. Default: the environment variables `HTTPS_PROXY`, `HTTP_PROXY`,
    /// `ALL_PROXY` and `NO_PROXY`. Loopback addresses are always requested directly.
    pub proxy_url: Option<String>,
    /// Additional request headers.
    pub headers: BTreeMap<String, String>,
    /// User name and password.
    pub basic_auth: Option<BasicAuth>,
    /// File that contains the bearer token. It is read again for each request.
    pub bearer_token_file: Option<PathBuf>,
    /// Time limit of a request, such as `5s` (default), at most `60s`.
    pub timeout: Option<String>,
}

/// TLS options of receivers that do not use HTTP, named and used as in [`HttpOptions`].
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TlsOptions {
    /// PEM file with the CA certificates to trust instead of the system's. It may also contain the
    /// certificate of the server itself, for example a self-signed one.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate. It is read again for each connection.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    pub key_file: Option<PathBuf>,
}

/// Credentials of HTTP basic authentication.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BasicAuth {
    /// User name.
    pub username: String,
    /// File that contains the password. It is read again for each request.
    pub password_file: PathBuf,
}

/// An option that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct OptionError {
    /// The key, such as `ca_file` or `basic_auth.password_file`.
    pub key: &'static str,
    /// What is wrong, or what is expected.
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
            (None, Some(path)) => Ok(request.bearer_auth(read_value("bearer_token_file", path)?)),
            (Some(basic), None) => {
                let password = read_value("basic_auth.password_file", &basic.password_file)?;
                Ok(request.basic_auth(&basic.username, Some(password)))
            }
            (Some(_), Some(_)) => Err(OptionError::new(
                "bearer_token_file",
                "`basic_auth` is set too",
            )),
        }
    }

    /// Returns the URL, which is either in the options or in a file.
    pub fn url(&self) -> Result<Url, OptionError> {
        match (&self.url, &self.url_file) {
            (Some(text), None) => parse_url("url", text),
            (None, Some(path)) => parse_url("url_file", &read_value("url_file", path)?),
            (None, None) => Err(OptionError::new("url", "`url` or `url_file` is required")),
            (Some(_), Some(_)) => Err(OptionError::new("url_file", "`url` is set too")),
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
            let most = humantime::format_duration(TIMEOUT_MAX);
            OptionError::new(
                "timeout",
                format!("expected a time such as 5s, at most {most}, found `{text}`"),
            )
        })
    }

    /// Checks the configured headers, which must not be among `own_headers` of the caller.
    pub(crate) fn headers(&self, own_headers: &[&str]) -> Result<HeaderMap, OptionError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            if RESERVED_HEADERS
                .iter()
                .chain(own_headers)
                .any(|reserved| reserved.eq_ignore_ascii_case(name))
            {
                return Err(OptionError::new(
                    "headers",
                    format!("`{name}` is set by tiercel itself"),
                ));
            }

            let (Ok(parsed_name), Ok(mut parsed_value)) =
                (HeaderName::try_from(name), HeaderValue::try_from(value))
            else {
                return Err(OptionError::new(
                    "headers",
                    format!("`{name}` or its value is not a valid header"),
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

/// Why a secret file is unusable. The error never contains the secret.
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
    let text = fs::read_to_string(path).map_err(|error| SecretFileError::Read {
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

fn read_value(key: &'static str, path: &Path) -> Result<String, OptionError> {
    read_secret(path).map_err(|reason| OptionError::new(key, reason))
}
