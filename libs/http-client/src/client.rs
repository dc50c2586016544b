//! Sends requests and says what their results mean.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use reqwest::header::{HeaderMap, LOCATION, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url};
use rustls::Error as TlsError;
use tiercel_tls::HandshakeError;

use crate::options::{HttpOptions, OptionError, parse_url};
use crate::proxy::Proxies;
use crate::tls;

/// The most redirects in a row that are followed. One may lead from `http` to `https`, and another
/// to a new path.
const REDIRECTS_MAX: usize = 3;

/// Largest accepted `Retry-After`: a wrong value must not stop deliveries for a day.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// Limit for the body of a response. The results of a batch of 10,000 alerts need some megabytes.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Limits for the body of an error response: what is read, and what the error contains.
const ERROR_BODY_BYTES_MAX: usize = 4096;
const ERROR_BODY_CHARS_MAX: usize = 200;

/// Sends requests to one server.
pub struct HttpClient {
    client: Client,
    url: Url,
    timeout: Duration,
    proxies: Proxies,
    options: HttpOptions,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// Status of the response, if there was one.
    pub status: Option<StatusCode>,
    /// Whether the same request may succeed later.
    pub retryable: bool,
    /// How long the server asked to wait.
    pub retry_after: Option<Duration>,
    /// Whether the server may have processed the request all the same.
    pub may_have_arrived: bool,
    /// Whether a server was reached, but the TLS handshake failed.
    pub is_tls_error: bool,
    /// Description for people. It ends with the start of the response's body, if there was one.
    pub message: String,
}

impl HttpOptions {
    /// Builds the client and checks every option; opens no connection. `own_headers` are those that
    /// the caller sets itself and that `headers` must not contain.
    pub fn client(&self, own_headers: &[&str]) -> Result<HttpClient, OptionError> {
        let url = self.url()?;
        let timeout = self.timeout()?;
        let mut tls = tls::config(self, url.scheme() == "https")?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];

        let builder = Client::builder()
            .tls_backend_preconfigured(tls)
            .timeout(timeout)
            // Connecting times out before the whole request does. A connect timeout proves that
            // nothing was delivered, which a request timeout does not.
            .connect_timeout(timeout / 2)
            .user_agent(concat!("tiercel/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect())
            .default_headers(self.headers(own_headers)?);

        let proxy_url = self
            .proxy_url
            .as_ref()
            .map(|text| parse_url("proxy_url", text))
            .transpose()?;
        let (builder, proxies) = Proxies::configure(builder, &url, proxy_url);
        let client = builder.build().expect("all options were checked");

        // Build a request without sending it, to check the files with credentials now.
        let request = self.authorize(client.post(url.clone()))?.build();
        request.map_err(|_| {
            OptionError::new("bearer_token_file", "expected one token and nothing else")
        })?;

        Ok(HttpClient {
            client,
            url,
            timeout,
            proxies,
            options: self.clone(),
        })
    }
}

impl HttpClient {
    /// Scheme, host and port of the URL. The rest may contain secrets.
    pub fn target(&self) -> String {
        origin(&self.url)
    }

    /// Adds parameters to the configured URL. Parameters that the URL already has keep their
    /// values.
    pub fn add_query(&mut self, parameters: &BTreeMap<String, String>) {
        let known: Vec<String> = self
            .url
            .query_pairs()
            .map(|(name, _)| name.into_owned())
            .collect();
        let missing = parameters.iter().filter(|(name, _)| !known.contains(name));
        for (name, value) in missing {
            self.url.query_pairs_mut().append_pair(name, value);
        }
    }

    /// Time limit of a request.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Starts a POST to the configured URL.
    pub fn post(&self) -> RequestBuilder {
        self.client.post(self.url.clone())
    }

    /// Returns the URL of a path below the configured URL.
    pub fn url_below(&self, path: &str) -> Url {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{path}", url.path().trim_end_matches('/')));
        url
    }

    /// Returns a URL relative to the configured one, as for a link in a document. The server is
    /// always the same.
    pub fn url_relative(&self, reference: &str) -> Option<Url> {
        self.url
            .join(reference)
            .ok()
            .filter(|url| url.origin() == self.url.origin())
    }

    /// Starts a POST to another URL of the same server.
    pub fn post_to(&self, url: Url) -> RequestBuilder {
        self.client.post(url)
    }

    /// Starts a GET of another URL of the same server.
    pub fn get(&self, url: Url) -> RequestBuilder {
        self.request(Method::GET, url)
    }

    /// Starts a request to another URL of the same server.
    pub fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.client.request(method, url)
    }

    /// Sends a request once, with the configured credentials. Every status other than 2xx is an
    /// error.
    ///
    /// Redirects are followed if the request stays the same (307 and 308) and stays on the host, so
    /// that neither alerts nor credentials go to a server that is not configured. [`Response::url`]
    /// is the final URL. `Authorization` is not sent again if scheme or port change.
    pub async fn send(&self, request: RequestBuilder) -> Result<Response, RequestError> {
        let response = self
            .options
            .authorize(request)?
            .send()
            .await
            .map_err(|error| self.no_response(&error))?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(self.error_response(response).await)
        }
    }

    /// Describes a request that got no response.
    fn no_response(&self, error: &reqwest::Error) -> RequestError {
        let cause = root_cause(error);
        let tls_error = cause.downcast_ref::<TlsError>();
        // In TLS 1.3 the client may send its request before the server rejects the client
        // certificate.
        let is_rejected = matches!(tls_error, Some(TlsError::AlertReceived(_)));

        let tls_error = tls_error.map(|error| tls::describe(&HandshakeError::of_tls(error)));
        let is_tls_error = tls_error.is_some();
        let cause = tls_error.unwrap_or_else(|| cause.to_string());
        let route = self.proxies.route(error.url().unwrap_or(&self.url));

        RequestError {
            status: None,
            retryable: true,
            retry_after: None,
            may_have_arrived: !(error.is_connect() || error.is_builder() || is_rejected),
            is_tls_error,
            message: format!("failed to send request to {route}: {cause}"),
        }
    }

    /// Describes a response with a status other than 2xx.
    async fn error_response(&self, response: Response) -> RequestError {
        let status = response.status();
        let (retryable, may_have_arrived) = classify(status);
        let retry_after = retry_after(response.headers(), SystemTime::now());

        let mut message = format!("{} returned {status}", self.proxies.route(response.url()));
        let detail = match redirect_target(&response) {
            Some(url) => format!(
                "redirect to {}; set the URL to the new address",
                origin(&url)
            ),
            None => read_start(response).await,
        };
        if !detail.is_empty() {
            message = format!("{message}: {detail}");
        }

        RequestError {
            status: Some(status),
            retryable,
            retry_after,
            may_have_arrived,
            is_tls_error: false,
            message,
        }
    }
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("HttpClient")
            .field("target", &self.target())
            .finish_non_exhaustive()
    }
}

impl From<OptionError> for RequestError {
    /// Converts the error for a file with credentials that has become unreadable since the start.
    fn from(error: OptionError) -> Self {
        let message = error.to_string();
        Self {
            status: None,
            retryable: true,
            retry_after: None,
            may_have_arrived: false,
            is_tls_error: false,
            message,
        }
    }
}

/// Reads the body of a response. A body above a generous limit is an error, so that no server can
/// exhaust the memory.
pub async fn read_text(mut response: Response) -> Result<String, RequestError> {
    let failed = |message: String| RequestError {
        is_tls_error: false,
        status: None,
        retryable: true,
        retry_after: None,
        may_have_arrived: true,
        message: format!("failed to read response: {message}"),
    };

    let mut body = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| failed(root_cause(&error).to_string()))?
    {
        if body.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(failed(format!("it is larger than {BODY_BYTES_MAX} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Follows only redirects that repeat the same request on the same host, and never from HTTPS to
/// HTTP.
fn redirect() -> Policy {
    Policy::custom(|attempt| {
        let is_same_request = matches!(attempt.status().as_u16(), 307 | 308);
        let is_same_host = attempt.previous().last().is_some_and(|from| {
            let next = attempt.url();
            next.host_str() == from.host_str()
                && (next.scheme() == "https" || from.scheme() == "http")
        });
        if is_same_request && is_same_host && attempt.previous().len() <= REDIRECTS_MAX {
            attempt.follow()
        } else {
            attempt.stop()
        }
    })
}

fn redirect_target(response: &Response) -> Option<Url> {
    let location = response
        .headers()
        .get(LOCATION)
        .filter(|_| response.status().is_redirection())?;
    response.url().join(location.to_str().ok()?).ok()
}

fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Whether the request may succeed later, and whether the server may have processed it all the
/// same.
fn classify(status: StatusCode) -> (bool, bool) {
    match status.as_u16() {
        // Not processed: the server is busy, or the URL or the credentials are wrong until an
        // operator corrects them.
        401 | 403 | 404 | 405 | 407 | 408 | 425 | 429 | 503 => (true, false),
        // A gateway may have lost the response, and some servers redirect after they have processed
        // a request.
        300..=399 | 500..=599 => (true, true),
        _ => (false, false),
    }
}

/// Reads `Retry-After`: a number of seconds or an HTTP date (RFC 9110, section 10.2.3).
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let pause = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text)
            .ok()?
            .duration_since(now)
            .unwrap_or_default(),
    };
    Some(pause.min(RETRY_AFTER_MAX))
}

/// Reads the start of an error body, in which most services say what is wrong.
async fn read_start(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < ERROR_BODY_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk[..chunk.len().min(ERROR_BODY_BYTES_MAX - body.len())]);
    }
    let text = String::from_utf8_lossy(&body);
    text.trim()
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .take(ERROR_BODY_CHARS_MAX)
        .collect()
}

/// Returns the innermost error. The layers of the client above it add nothing but the URL.
fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    // `source` of an I/O error skips the error that it wraps.
    let wrapped = error
        .downcast_ref::<io::Error>()
        .and_then(io::Error::get_ref);
    match wrapped
        .map(|inner| inner as &(dyn Error + 'static))
        .or_else(|| error.source())
    {
        Some(cause) => root_cause(cause),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_says_whether_the_same_request_may_succeed_later() {
        let statuses = [
            (
                (true, false),
                &[401, 403, 404, 405, 407, 408, 425, 429, 503][..],
            ),
            ((true, true), &[301, 302, 303, 307, 308, 500, 502, 504]),
            ((false, false), &[400, 410, 413, 415, 422]),
        ];
        for (expected, statuses) in statuses {
            for status in statuses {
                assert_eq!(
                    classify(StatusCode::from_u16(*status).unwrap()),
                    expected,
                    "{status}"
                );
            }
        }
    }

    #[test]
    fn retry_after_is_read_in_both_forms_and_limited() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let after = |text: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            retry_after(&headers, now).map(|pause| pause.as_secs())
        };
        assert_eq!(after("7"), Some(7));
        assert_eq!(after("999999999"), Some(3600));
        assert_eq!(after("Tue, 14 Nov 2023 22:13:50 GMT"), Some(30));
        assert_eq!(after("Tue, 14 Nov 2023 22:00:00 GMT"), Some(0));
        assert_eq!(after("soon"), None);
    }
}
