//! Keys that the state computes from alerts. All are hashes of 128 bits, and each kind has its own
//! type so that they cannot be confused. The keys of an alert itself are in [`tiercel_alert`]:
//! `OriginKey`, `IncidentGroupKey`, `Fingerprint` and `SpreadKey`.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

/// Identifies a group of findings for one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupKey(pub u128);

/// Identifies a message at a receiver, with its replies and updates. Pagers get it as the key of
/// their incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MessageKey(pub u128);

impl std::str::FromStr for MessageKey {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

impl fmt::Display for MessageKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

/// Identifies an inhibition rule together with the values of its `equal` labels. A source alert
/// inhibits the target alerts that have the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InhibitionKey(pub u128);

/// Returns the hash of `seed` and the texts in their order.
pub(crate) fn hash_texts<'a>(seed: u128, texts: impl IntoIterator<Item = &'a str>) -> u128 {
    let mut hasher = Sha1::new_with_prefix(seed.to_be_bytes());
    for text in texts {
        hasher.update((text.len() as u64).to_be_bytes());
        hasher.update(text);
    }

    let digest = hasher.finalize();
    u128::from_be_bytes(*digest.first_chunk().expect("the hash has 20 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys are stored, and pagers know them. The expected key is the beginning of the SHA-1 of the
    /// seed in 16 bytes and of each text after its length in 8 bytes, computed by another program.
    #[test]
    fn keys_are_the_same_in_every_release() {
        let key = MessageKey(hash_texts(7, ["a", ""]));
        assert_eq!(key.to_string(), "06b9ec673c247765f6ea2d404fe68ce8");
    }
}
