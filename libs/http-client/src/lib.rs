//! Outgoing HTTP for the agent's outputs and the aggregator's receivers: TLS, proxies, redirects,
//! credentials, and what a response means for the next attempt.
//!
//! Start with [`HttpOptions`], the options as they are configured. [`HttpOptions::client`] checks
//! them and builds an [`HttpClient`] for one server. The client sends each request once; a
//! [`RequestError`] tells the caller whether a retry can succeed, and whether the request may have
//! arrived. [`TlsOptions`] gives the same TLS settings to protocols other than HTTP.

mod client;
mod options;
mod proxy;
#[cfg(test)]
mod tests;
mod tls;

pub use client::{HttpClient, RequestError, read_text};
pub use options::{BasicAuth, HttpOptions, OptionError, SecretFileError, TlsOptions, read_secret};
pub use proxy::{Proxies, is_confidential};
pub use reqwest::{Method, RequestBuilder, Response, StatusCode, Url, header};
pub use tls::describe as describe_tls_error;
