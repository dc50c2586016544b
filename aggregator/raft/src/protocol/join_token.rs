//! Join token: the one-time secret that admits a new member.

use std::fmt;
use std::str::FromStr;

use crate::protocol::types::NodeId;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Prefix of every join token, by which people and secret scanners can identify it.
const PREFIX: &str = "tiercel-join-";

/// One-time secret that admits one new member.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The ID that the new member will have.
    pub node: NodeId,
    secret: [u8; 16],
    /// Addresses of members that can admit the new member.
    pub(crate) through: Vec<String>,
}

impl JoinToken {
    pub(crate) fn new(through: Vec<String>) -> Self {
        Self {
            node: 0,
            secret: *Uuid::new_v4().as_bytes(),
            through,
        }
    }

    /// Returns the SHA-256 of the secret. The cluster stores only this digest.
    pub fn digest(&self) -> [u8; 32] {
        let digest = digest::digest(&digest::SHA256, &self.secret);
        digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("JoinToken")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = postcard::to_stdvec(self).map_err(|_| fmt::Error)?;
        write!(formatter, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// The text is not a valid join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid join token: expected {PREFIX}... as printed by `tiercelctl cluster add`")]
pub struct JoinTokenError;

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(JoinTokenError)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(encoded)
            .map_err(|_| JoinTokenError)?;
        postcard::from_bytes(&bytes).map_err(|_| JoinTokenError)
    }
}

/// Request of a new node to join the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) node: NodeId,
    pub(crate) token: [u8; 32],
    pub(crate) disk: Uuid,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_one_word_and_is_not_shown_by_accident() {
        let token = JoinToken {
            node: 4,
            ..JoinToken::new(vec!["one:5051".to_owned()])
        };
        let text = token.to_string();
        assert!(
            text.starts_with("tiercel-join-") && !text.contains(char::is_whitespace),
            "{text}"
        );
        assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
        assert_eq!(format!("{token:?}"), "JoinToken { node: 4, .. }");
        assert_eq!(
            "tiercel-join-nonsense!".parse::<JoinToken>(),
            Err(JoinTokenError)
        );
    }
}
