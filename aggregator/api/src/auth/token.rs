//! Bearer tokens and join tokens that are loaded from files.

use std::path::{Path, PathBuf};

use ring::{hmac, rand};
use tiercel_aggregator_config::ApiToken;
use tiercel_tls::ClientRole;

/// Minimum token length. Token authentication isn't rate-limited, so shorter tokens could be
/// brute-forced.
const TOKEN_BYTES_MIN: usize = 16;

/// An error loading a token file.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("failed to read token file {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "invalid token file {}: the token is {length} bytes long, expected at least \
         {TOKEN_BYTES_MIN}; generate one with: openssl rand -hex 32",
        path.display()
    )]
    TooShort { path: PathBuf, length: usize },
    /// Agents would parse the text after the colon as a CA certificate.
    #[error("invalid token file {}: a join token must not contain `:`", path.display())]
    Colon { path: PathBuf },
}

/// Reads an agent join token from `agent_ca.token_file`.
pub(super) fn read_join_token_file(path: &Path) -> Result<String, TokenError> {
    let token = read_token_file(path)?;
    if token.contains(':') {
        return Err(TokenError::Colon {
            path: path.to_owned(),
        });
    }
    Ok(token)
}

/// Reads a token, trims surrounding whitespace and checks the length.
fn read_token_file(path: &Path) -> Result<String, TokenError> {
    let text = std::fs::read_to_string(path).map_err(|source| TokenError::Read {
        path: path.to_owned(),
        source,
    })?;

    let text = text.trim();
    if text.len() < TOKEN_BYTES_MIN {
        return Err(TokenError::TooShort {
            path: path.to_owned(),
            length: text.len(),
        });
    }
    Ok(text.to_owned())
}

/// A bearer token that can be compared but not read.
#[derive(Debug, Clone)]
pub struct Token {
    /// The name recorded in the audit log.
    pub(super) name: String,
    pub(super) role: ClientRole,
    /// Randomly generated in each process, so comparison timing reveals nothing about the token.
    key: hmac::Key,
    tag: hmac::Tag,
}

impl Token {
    /// Reads a token from its file, ignoring leading and trailing whitespace.
    pub fn read(token: &ApiToken) -> Result<Self, TokenError> {
        let text = read_token_file(&token.token_file)?;
        Ok(Self::new(&token.name, token.role, &text))
    }

    pub(crate) fn new(name: &str, role: ClientRole, token: &str) -> Self {
        let random = rand::SystemRandom::new();
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &random)
            .expect("the system RNG should be available");
        let tag = hmac::sign(&key, token.as_bytes());
        Self {
            name: name.to_owned(),
            role,
            key,
            tag,
        }
    }

    /// Returns whether `presented` is equal to this token.
    pub fn matches(&self, presented: &str) -> bool {
        hmac::verify(&self.key, presented.as_bytes(), self.tag.as_ref()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_with_a_colon_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "0123456789:abcdef0123").unwrap();
        let error = read_join_token_file(file.path()).unwrap_err();
        assert!(matches!(error, TokenError::Colon { .. }), "{error}");
    }

    #[test]
    fn requires_exact_match() {
        let token = Token::new("ci", ClientRole::Viewer, "0123456789abcdef");
        assert!(token.matches("0123456789abcdef"));
        assert!(!token.matches("0123456789abcde"));
        assert!(!token.matches("0123456789abcdefg"));
        assert!(!token.matches(""));
    }

    #[test]
    fn short_token_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let token_file = directory.path().join("token");
        std::fs::write(&token_file, "  secret\n").unwrap();
        let token = ApiToken {
            name: "ci".to_owned(),
            role: ClientRole::Viewer,
            token_file,
        };
        let error = Token::read(&token).unwrap_err().to_string();
        assert!(
            error.contains("6 bytes")
                && error.contains("openssl rand")
                && !error.contains("secret"),
            "{error}"
        );
    }
}
