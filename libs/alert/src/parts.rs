//! The input of the hashes that identify findings, origins and incident groups.

use sha1::{Digest as _, Sha1};

/// Version of the calculation. It is the seed of the hash, so that fingerprints of different
/// versions do not collide.
const FINGERPRINT_VERSION: u64 = 1;

/// The input of a hash. Each part has a length, so that different lists of parts never have the
/// same bytes.
pub(super) struct Parts {
    pub(super) bytes: Vec<u8>,
}

impl Default for Parts {
    /// Reserves enough for most alerts, because growing in steps takes longer than the hash.
    fn default() -> Self {
        Self {
            bytes: Vec::with_capacity(1_024),
        }
    }
}

impl Parts {
    pub(super) fn push(&mut self, text: &str) {
        self.bytes.push(1);
        self.bytes.extend((text.len() as u64).to_le_bytes());
        self.bytes.extend(text.as_bytes());
    }

    /// Returns a cryptographic hash, which is slower than `hash`. A sender cannot construct other
    /// parts that have the same hash as given parts. Otherwise an intruder could name a job so that
    /// its alerts join the incident of somebody else.
    pub(super) fn secure_hash(&self) -> u128 {
        let digest = Sha1::digest(&self.bytes);
        u128::from_be_bytes(*digest.first_chunk().expect("the hash has 20 bytes"))
    }

    pub(super) fn hash(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128_with_seed(&self.bytes, FINGERPRINT_VERSION)
    }
}
