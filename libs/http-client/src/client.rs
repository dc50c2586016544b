//! Sends requests and classifies failures.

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

/// The maximum number of redirects to follow. This is enough for, say, a redirect from `http` to
/// `https` followed by one to a new path.
const REDIRECTS_MAX: usize = 3;

/// Caps `Retry-After` so that a bogus value can't stall deliveries for a day.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// The maximum response body size. The response to a batch of 10,000 alerts can be a few megabytes.
const BODY_BYTES_MAX: usize = 16 << 20;

/// How much of an error response body is read, and how much of that is quoted in the error message.
const ERROR_BODY_BYTES_MAX: usize = 4096;
const EXCERPT_CHARS_MAX: usize = 200;

/// Sends requests to one server.
pub struct HttpClient {
    client: Client,
    url: Url,
    timeout: Duration,
    proxies: Proxies,
    options: HttpOptions,
}

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub struct RequestError {
    /// The response status, if a response was received.
    pub status: Option<StatusCode>,
    /// Whether the same request may succeed later.
    pub retryable: bool,
    /// The retry delay requested by the server.
    pub retry_after: Option<Duration>,
    /// Whether the server may have processed the request despite the error.
    pub may_have_arrived: bool,
    /// Whether a server was reached, but the TLS handshake failed.
    pub is_tls_error: bool,
    /// What failed, in our own words.
    pub summary: String,
    /// The start of the response body or the redirect target, if any. May contain secrets, because
    /// servers can echo the request.
    pub excerpt: String,
}

impl fmt::Display for RequestError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.excerpt.as_str() {
            "" => formatter.write_str(&self.summary),
            excerpt => write!(formatter, "{}: {excerpt}", self.summary),
        }
    }
}

impl HttpOptions {
    /// Validates the options and builds the client, without connecting. `caller_headers` lists the
    /// headers that the caller sets, which the `headers` option must not override.
    pub fn client(&self, caller_headers: &[&str]) -> Result<HttpClient, OptionError> {
        let url = self.url()?;
        let timeout = self.timeout()?;
        let mut tls = tls::config(self, url.scheme() == "https")?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];

        let builder = Client::builder()
            .tls_backend_preconfigured(tls)
            .timeout(timeout)
            // Make the connect timeout fire first. Unlike a request timeout, it proves that nothing
            // was delivered.
            .connect_timeout(timeout / 2)
            .user_agent(concat!("tiercel/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect_policy())
            .default_headers(self.headers(caller_headers)?);

        let proxy_url = self
            .proxy_url
            .as_ref()
            .map(|text| parse_url("proxy_url", text))
            .transpose()?;
        let (builder, proxies) = Proxies::configure(builder, &url, proxy_url);
        let client = builder.build().expect("all options were validated");

        // Build a throwaway request to validate the credential files up front.
        let request = self.authorize(client.post(url.clone()))?.build();
        request.map_err(|_| OptionError::new("bearer_token_file", "expected a single token"))?;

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
    /// Returns the URL's scheme, host and port. The rest is omitted because it may contain secrets.
    pub fn target(&self) -> String {
        origin(&self.url)
    }

    /// Adds query parameters to the configured URL, without overwriting existing ones.
    pub fn add_query(&mut self, parameters: &BTreeMap<String, String>) {
        let existing: Vec<String> = self
            .url
            .query_pairs()
            .map(|(name, _)| name.into_owned())
            .collect();
        let missing = parameters
            .iter()
            .filter(|(name, _)| !existing.contains(name));
        for (name, value) in missing {
            self.url.query_pairs_mut().append_pair(name, value);
        }
    }

    /// Returns the request timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Starts a POST to the configured URL.
    pub fn post(&self) -> RequestBuilder {
        self.client.post(self.url.clone())
    }

    /// Returns the configured URL with `path` appended.
    pub fn endpoint_url(&self, path: &str) -> Url {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{path}", url.path().trim_end_matches('/')));
        url
    }

    /// Resolves an absolute or relative URL against the configured URL, as a browser would. Returns
    /// `None` if the result is invalid or points to a different server.
    pub fn resolve_url(&self, reference: &str) -> Option<Url> {
        self.url
            .join(reference)
            .ok()
            .filter(|url| url.origin() == self.url.origin())
    }

    /// Starts a POST to another URL on the same server.
    pub fn post_to(&self, url: Url) -> RequestBuilder {
        self.client.post(url)
    }

    /// Starts a GET for another URL on the same server.
    pub fn get(&self, url: Url) -> RequestBuilder {
        self.request(Method::GET, url)
    }

    /// Starts a request to another URL on the same server.
    pub fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.client.request(method, url)
    }

    /// Sends a request with the configured credentials, without retrying. Any non-2xx status is an
    /// error.
    ///
    /// Only same-host redirects that preserve the request (307 and 308) are followed, so alerts and
    /// credentials never reach an unconfigured server. [`Response::url`] is the final URL. The
    /// `Authorization` header is dropped if the scheme or port changes.
    pub async fn send(&self, request: RequestBuilder) -> Result<Response, RequestError> {
        let response = self.send_unchecked(request).await?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(self.status_error(response).await)
        }
    }

    /// Like [`Self::send`], but returns the response whatever its status is.
    pub async fn send_unchecked(&self, request: RequestBuilder) -> Result<Response, RequestError> {
        let response = self.options.authorize(request)?.send().await;
        response.map_err(|error| self.transport_error(&error))
    }

    /// Builds the error for a request that got no response.
    fn transport_error(&self, error: &reqwest::Error) -> RequestError {
        let cause = root_cause(error);
        let tls_error = cause.downcast_ref::<TlsError>();
        // In TLS 1.3, the server's rejection of the client certificate can arrive after the request
        // was sent. It isn't reported as a connection error then, but the server still hasn't
        // processed the request.
        let is_rejected = matches!(tls_error, Some(TlsError::AlertReceived(_)));

        let tls_error = tls_error.map(|error| tls::describe(&HandshakeError::from_tls(error)));
        let is_tls_error = tls_error.is_some();
        let cause = tls_error.unwrap_or_else(|| cause.to_string());
        let route = self
            .proxies
            .describe_route(error.url().unwrap_or(&self.url));

        RequestError {
            status: None,
            retryable: true,
            retry_after: None,
            may_have_arrived: !(error.is_connect() || error.is_builder() || is_rejected),
            is_tls_error,
            summary: format!("failed to send request to {route}: {cause}"),
            excerpt: String::new(),
        }
    }

    /// Builds the error for a non-2xx response.
    async fn status_error(&self, response: Response) -> RequestError {
        let status = response.status();
        let (retryable, may_have_arrived) = classify(status);
        let retry_after = retry_after(response.headers(), SystemTime::now());

        let summary = format!(
            "{} returned {status}",
            self.proxies.describe_route(response.url())
        );
        let excerpt = match redirect_target(&response) {
            Some(url) => format!(
                "redirect to {}; set the URL to the new address",
                origin(&url)
            ),
            None => read_excerpt(response).await,
        };

        RequestError {
            status: Some(status),
            retryable,
            retry_after,
            may_have_arrived,
            is_tls_error: false,
            summary,
            excerpt,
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
    /// Handles a credential file that has become unreadable since startup.
    fn from(error: OptionError) -> Self {
        Self {
            status: None,
            retryable: true,
            retry_after: None,
            may_have_arrived: false,
            is_tls_error: false,
            summary: error.to_string(),
            excerpt: String::new(),
        }
    }
}

/// Reads a response body. Fails if the body exceeds a generous limit, so that a server can't
/// exhaust our memory.
pub async fn read_text(mut response: Response) -> Result<String, RequestError> {
    let read_error = |message: String| RequestError {
        is_tls_error: false,
        status: None,
        retryable: true,
        retry_after: None,
        may_have_arrived: true,
        summary: format!("failed to read response: {message}"),
        excerpt: String::new(),
    };

    let mut body = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| read_error(root_cause(&error).to_string()))?
    {
        if body.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(read_error(format!("body exceeds {BODY_BYTES_MAX} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Follows only redirects that repeat the same request on the same host, and never from HTTPS to
/// HTTP.
fn redirect_policy() -> Policy {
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

/// Returns `(retryable, may_have_arrived)` for an error status.
fn classify(status: StatusCode) -> (bool, bool) {
    match status.as_u16() {
        // Not processed: the server is busy, or an operator needs to fix the URL or credentials.
        401 | 403 | 404 | 405 | 407 | 408 | 425 | 429 | 503 => (true, false),
        // A gateway may have lost the response, and some servers redirect after processing a
        // request.
        300..=399 | 500..=599 => (true, true),
        _ => (false, false),
    }
}

/// Reads `Retry-After`: a number of seconds or an HTTP date (RFC 9110, section 10.2.3).
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text)
            .ok()?
            .duration_since(now)
            .unwrap_or_default(),
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

/// Reads the start of an error body, where most services explain the failure.
async fn read_excerpt(mut response: Response) -> String {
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
        .take(EXCERPT_CHARS_MAX)
        .collect()
}

/// Returns the innermost error. The outer layers add only the URL.
fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    // `io::Error::source` skips over the wrapped error.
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
    fn classifies_status_codes() {
        let cases = [
            (
                (true, false),
                &[401, 403, 404, 405, 407, 408, 425, 429, 503][..],
            ),
            ((true, true), &[301, 302, 303, 307, 308, 500, 502, 504]),
            ((false, false), &[400, 410, 413, 415, 422]),
        ];
        for (expected, statuses) in cases {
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
    fn parses_and_caps_retry_after() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let delay_secs = |text: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            retry_after(&headers, now).map(|delay| delay.as_secs())
        };
        assert_eq!(delay_secs("7"), Some(7));
        assert_eq!(delay_secs("999999999"), Some(3600));
        assert_eq!(delay_secs("Tue, 14 Nov 2023 22:13:50 GMT"), Some(30));
        assert_eq!(delay_secs("Tue, 14 Nov 2023 22:00:00 GMT"), Some(0));
        assert_eq!(delay_secs("soon"), None);
    }
}
