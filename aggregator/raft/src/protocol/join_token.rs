//! Join tokens and join requests.

use std::fmt;
use std::str::FromStr;

use crate::protocol::types::MemberId;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Makes join tokens recognizable to people, redaction and secret scanners.
const PREFIX: &str = "tiercel-join-";

/// One-time secret that admits one new member.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The ID that the new member will have.
    pub member_id: MemberId,
    secret: [u8; 16],
    /// Addresses of members that can admit the new member.
    pub(crate) addresses: Vec<String>,
}

impl JoinToken {
    pub(crate) fn new(addresses: Vec<String>) -> Self {
        Self {
            member_id: 0,
            secret: *Uuid::new_v4().as_bytes(),
            addresses,
        }
    }

    /// Returns the SHA-256 hash of the secret. The cluster stores only this hash.
    pub fn secret_hash(&self) -> [u8; 32] {
        let digest = digest::digest(&digest::SHA256, &self.secret);
        digest
            .as_ref()
            .try_into()
            .expect("a SHA-256 digest is 32 bytes")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("JoinToken")
            .field("member_id", &self.member_id)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = postcard::to_stdvec(self).map_err(|_| fmt::Error)?;
        write!(formatter, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// An error parsing a join token.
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

/// A new member's request to join the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) member_id: MemberId,
    pub(crate) token_hash: [u8; 32],
    pub(crate) disk_id: Uuid,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_and_is_redacted_in_debug_output() {
        let token = JoinToken {
            member_id: 4,
            ..JoinToken::new(vec!["one:5051".to_owned()])
        };
        let text = token.to_string();
        assert!(
            text.starts_with("tiercel-join-") && !text.contains(char::is_whitespace),
            "{text}"
        );
        assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
        assert_eq!(format!("{token:?}"), "JoinToken { member_id: 4, .. }");
        assert_eq!(
            "tiercel-join-nonsense!".parse::<JoinToken>(),
            Err(JoinTokenError)
        );
    }
}
