//! Journal quotas. Entries within quota are retained longer than excess entries.

use bytes::Bytes;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tiercel_alert::{Timestamp, TokenBucket};
use tiercel_proto::v1::JournalEntry;

use super::entry::{JOURNAL_ORIGIN, decode_origin};

/// The per-origin quota: an initial burst, plus one entry every six seconds. At this rate, a
/// constantly busy origin fills 5% of a default-size journal in a week.
const BURST: f64 = 3_000.0;
const TOKENS_PER_SECOND: f64 = 1.0 / 6.0;

/// The per-user quota, as a multiple of the per-origin quota. It covers all of a non-root user's
/// origins together, because a user can create any number of origins, such as cron jobs. A pod's exec
/// sessions count as one user.
const USER_QUOTA_FACTOR: f64 = 4.0;

/// An entry costs one token, plus one for every `BYTES_PER_TOKEN` of its encoded size.
const BYTES_PER_TOKEN: usize = 512;

/// The maximum number of entries in each map in [`Quotas`]. A full map is cleared, which resets its
/// quotas.
const TRACKED_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub(super) struct Quotas {
    /// Each origin's quota, and its user if a user quota also applies.
    origins: FxHashMap<Bytes, (TokenBucket, Option<String>)>,
    users: FxHashMap<String, TokenBucket>,
}

impl Quotas {
    /// Charges an entry to its quotas. Returns whether it's within quota.
    pub(super) fn take(&mut self, entry: &JournalEntry) -> bool {
        if entry.origin == *JOURNAL_ORIGIN {
            return true;
        }
        if self.origins.len() >= TRACKED_MAX {
            self.origins.clear();
        }
        if self.users.len() >= TRACKED_MAX {
            self.users.clear();
        }

        let (origin_quota, user) = self.origins.entry(entry.origin.clone()).or_insert_with(|| {
            let mut fields = decode_origin(entry).fields;
            let user = fields.remove("origin.user").or_else(|| {
                let pod = fields.get("origin.kind").and(fields.get("k8s.pod.name"))?;
                Some(format!("{}/{pod}", fields.get("k8s.ns.name")?))
            });
            (
                TokenBucket::new(TOKENS_PER_SECOND, BURST),
                user.filter(|user| user != "root"),
            )
        });
        if !charge(entry, origin_quota) {
            return false;
        }

        user.as_ref().is_none_or(|user| {
            let new_bucket = || {
                TokenBucket::new(
                    USER_QUOTA_FACTOR * TOKENS_PER_SECOND,
                    USER_QUOTA_FACTOR * BURST,
                )
            };
            charge(
                entry,
                self.users.entry(user.clone()).or_insert_with(new_bucket),
            )
        })
    }
}

fn charge(entry: &JournalEntry, quota: &mut TokenBucket) -> bool {
    let time = Timestamp(entry.time_unix_micros.saturating_mul(1_000));
    (0..=entry.encoded_len() / BYTES_PER_TOKEN).all(|_| quota.take(time))
}
