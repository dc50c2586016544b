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

/// The first encoded byte.
const FORMAT: u8 = 1;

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
        let bytes = postcard::to_vec(&(FORMAT, self)).map_err(|_| fmt::Error)?;
        write!(formatter, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// An error parsing a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    #[error("invalid join token: expected {PREFIX}... as printed by `tiercelctl cluster add`")]
    Invalid,
    #[error("invalid join token: unknown format; install the same release as the other members")]
    UnknownFormat,
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let encoded = text
            .trim()
            .strip_prefix(PREFIX)
            .ok_or(JoinTokenError::Invalid)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(encoded)
            .map_err(|_| JoinTokenError::Invalid)?;
        let payload = bytes
            .strip_prefix(&[FORMAT])
            .ok_or(JoinTokenError::UnknownFormat)?;
        postcard::from_bytes(payload).map_err(|_| JoinTokenError::Invalid)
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
    use std::fs;
    use std::path::Path;

    use tiercel_golden::Output;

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
            Err(JoinTokenError::Invalid)
        );

        let newer = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([FORMAT + 1]));
        assert_eq!(
            newer.parse::<JoinToken>(),
            Err(JoinTokenError::UnknownFormat)
        );
    }

    #[test]
    fn reads_golden_member_join_token() {
        let token = JoinToken {
            member_id: 4,
            secret: [7; 16],
            addresses: vec!["one:5051".to_owned()],
        };
        let write = |directory: &Path| {
            fs::write(directory.join("token"), token.to_string()).unwrap();
        };

        tiercel_golden::check(
            "member-join-token",
            Output::Deterministic,
            write,
            |directory| {
                let text = fs::read_to_string(directory.join("token")).unwrap();
                assert_eq!(text.parse(), Ok(token.clone()));
            },
        );
    }
}
