//! The HTTP client for agent outputs and aggregator receivers. Handles TLS, proxies, redirects,
//! credentials and retry classification.
//!
//! Start with [`HttpOptions`], the user-facing configuration. [`HttpOptions::client`] validates it
//! and builds an [`HttpClient`] for one server. The client never retries; a [`RequestError`]
//! indicates whether a retry could succeed and whether the request may have arrived. [`TlsOptions`]
//! provides the same TLS settings for other protocols. [`summarize_error`] describes a failure in
//! any protocol without quoting the server.
//!
//! The only workspace crates that this crate may depend on are `tiercel-disk` and `tiercel-tls`.

mod client;
mod options;
mod proxy;
mod summary;
#[cfg(test)]
mod tests;
mod tls;

pub use client::{HttpClient, RequestError, read_text};
pub use options::{BasicAuth, HttpOptions, OptionError, SecretFileError, TlsOptions, read_secret};
pub use proxy::{Proxies, is_confidential};
pub use reqwest::{Method, RequestBuilder, Response, StatusCode, Url, header};
pub use summary::{SummarizedError, summarize_error};
pub use tls::describe as describe_tls_error;
