//! Keys that the state computes from alerts. All are hashes of 128 bits, and each kind has its own
//! type so that they cannot be confused. The keys of an alert itself are in [`tiercel_alert`]:
//! `Fingerprint`, `SpreadKey` and `ScopeKey`.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

/// Identifies a group of findings for one receiver, or one message about such a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupKey(pub u128);

impl fmt::Display for GroupKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

/// Identifies an inhibition rule together with the values of its `equal` labels. A source alert
/// inhibits the target alerts that have the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InhibitionKey(pub u128);

/// Returns the hash of the texts in their order.
pub(crate) fn hash_texts<'a>(texts: impl IntoIterator<Item = &'a str>) -> u128 {
    hash(0, |hasher| {
        for text in texts {
            hasher.update(text.len().to_be_bytes());
            hasher.update(text);
        }
    })
}

/// Returns the UUID of version 5 for the name that `write` writes.
///
/// `Uuid::new_v5` has the same result, but it does not use the instructions that processors have
/// for SHA-1, and each alert needs five hashes.
pub(crate) fn hash(namespace: u128, write: impl FnOnce(&mut Sha1)) -> u128 {
    let mut hasher = Sha1::new_with_prefix(namespace.to_be_bytes());
    write(&mut hasher);
    let bytes = *hasher
        .finalize()
        .first_chunk()
        .expect("the hash has 20 bytes");
    uuid::Builder::from_sha1_bytes(bytes).into_uuid().as_u128()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_those_that_earlier_releases_have_stored() {
        let namespace = uuid::Uuid::from_u128(7 << 100);
        let expected = uuid::Uuid::new_v5(&namespace, b"pager").as_u128();
        assert_eq!(
            hash(namespace.as_u128(), |hasher| hasher.update("pager")),
            expected
        );
        assert_eq!(
            hash_texts(["a", ""]),
            uuid::Uuid::new_v5(&uuid::Uuid::nil(), b"\0\0\0\0\0\0\0\x01a\0\0\0\0\0\0\0\0")
                .as_u128()
        );
    }
}
