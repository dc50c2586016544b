//! Error summaries for readers who must not see secrets.
//!
//! Another system can echo any part of a request in its response, including the credentials. The
//! echo may be encoded or truncated, so searching for the secret is unreliable. A summary is
//! instead built only from the types that can't contain another system's words.

use std::error::Error;
use std::io;

use crate::{OptionError, RequestError, SecretFileError};

/// An error that provides its own summary.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SummarizedError {
    /// Our own words and status codes. Must not quote another system.
    pub summary: String,
    /// The full message, which may quote another system.
    pub message: String,
}

impl SummarizedError {
    /// Creates an error whose entire message is in our own words.
    pub fn in_own_words(message: String) -> Self {
        Self {
            summary: message.clone(),
            message,
        }
    }
}

/// Describes an error without quoting another system. Use this for any text that viewers can read,
/// and log the full error.
pub fn summarize_error(error: &anyhow::Error) -> String {
    // A string literal can't contain anything that was received at run time.
    let literal = error.downcast_ref::<&'static str>();
    let cause = error.chain().find_map(own_words);

    match (literal, cause) {
        (Some(literal), Some(cause)) => format!("{literal}: {cause}"),
        (Some(literal), None) => (*literal).to_owned(),
        (None, Some(cause)) => cause,
        (None, None) => "the request failed".to_owned(),
    }
}

fn own_words(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref::<RequestError>() {
        return Some(error.summary.clone());
    }
    if let Some(error) = error.downcast_ref::<SummarizedError>() {
        return Some(error.summary.clone());
    }

    // An I/O error without a payload is just an error code.
    let is_error_code = error
        .downcast_ref::<io::Error>()
        .is_some_and(|error| error.get_ref().is_none());
    let is_local = is_error_code || error.is::<OptionError>() || error.is::<SecretFileError>();
    is_local.then(|| error.to_string())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn summary_contains_only_our_own_words() {
        let echo = "hidden".to_owned();
        let rejection = SummarizedError {
            summary: "login rejected: 535".to_owned(),
            message: format!("login rejected: 535 {echo}"),
        };
        let timeout = io::Error::from(io::ErrorKind::TimedOut);

        let cases = [
            (anyhow!("AUTH failed: {echo}"), "the request failed"),
            (io::Error::other(echo.clone()).into(), "the request failed"),
            (anyhow!(echo.clone()).context("no token"), "no token"),
            (anyhow!(timeout).context("no token"), "no token: timed out"),
            (anyhow!(rejection).context(echo), "login rejected: 535"),
        ];
        for (error, expected) in cases {
            assert_eq!(summarize_error(&error), expected);
        }
    }
}
