//! Keys that the state derives from alerts. All are 128-bit hashes, wrapped in newtypes so that
//! they can't be mixed up. An alert's own keys (`OriginKey`, `IncidentGroupKey`, `Fingerprint` and
//! `SpreadKey`) are in [`tiercel_alert`].

use std::fmt;

use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

/// Identifies a group of findings for one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupKey(pub u128);

/// Identifies a message sent to a receiver, along with its replies and updates. Paging services use
/// it as their incident key.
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

/// Hashes `seed` followed by each string in order.
pub(crate) fn hash_strings<'a>(seed: u128, strings: impl IntoIterator<Item = &'a str>) -> u128 {
    let mut hasher = Sha1::new_with_prefix(seed.to_be_bytes());
    for string in strings {
        hasher.update((string.len() as u64).to_be_bytes());
        hasher.update(string);
    }

    let digest = hasher.finalize();
    u128::from_be_bytes(*digest.first_chunk().expect("a SHA-1 digest is 20 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys are persisted and shared with paging services. The expected value was computed
    /// independently, as the truncated SHA-1 of the 16-byte seed followed by each string with an
    /// 8-byte length prefix.
    #[test]
    fn keys_are_stable_across_releases() {
        let key = MessageKey(hash_strings(7, ["a", ""]));
        assert_eq!(key.to_string(), "06b9ec673c247765f6ea2d404fe68ce8");
    }
}
