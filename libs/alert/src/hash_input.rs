//! Input for the hashes that identify findings, origins and incident groups.

use sha1::{Digest as _, Sha1};

/// The version of the fingerprinting algorithm. It seeds the hash so that fingerprints from
/// different versions don't collide.
const FINGERPRINT_VERSION: u64 = 1;

/// A sequence of strings to hash. Each string is length-prefixed, so the encoding is unambiguous.
pub(super) struct HashInput {
    pub(super) bytes: Vec<u8>,
}

impl Default for HashInput {
    /// Preallocates enough for most alerts, because reallocating costs more than hashing.
    fn default() -> Self {
        Self {
            bytes: Vec::with_capacity(1_024),
        }
    }
}

impl HashInput {
    pub(super) fn push(&mut self, text: &str) {
        self.bytes.push(1);
        self.bytes.extend((text.len() as u64).to_le_bytes());
        self.bytes.extend(text.as_bytes());
    }

    /// Returns a cryptographic hash. It is slower than `hash` but resists second-preimage attacks,
    /// so an attacker can't hide alerts in an unrelated incident by crafting a job name with the
    /// same hash.
    pub(super) fn secure_hash(&self) -> u128 {
        let digest = Sha1::digest(&self.bytes);
        u128::from_be_bytes(*digest.first_chunk().expect("a SHA-1 digest is 20 bytes"))
    }

    pub(super) fn hash(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128_with_seed(&self.bytes, FINGERPRINT_VERSION)
    }
}
