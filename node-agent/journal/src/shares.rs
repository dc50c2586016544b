//! The shares of the journal. An entry within its share is kept longer than one beyond it.

use bytes::Bytes;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tiercel_alert::{Timestamp, TokenBucket};
use tiercel_proto::v1::JournalEntry;

use super::entry::{JOURNAL_ORIGIN, decode_origin};

/// The share of an origin: this many entries in a row, and one more every six seconds. An origin that
/// is never quiet fills a twentieth of the default size with its share in a week.
const BURST: f64 = 3_000.0;
const PER_SECOND: f64 = 1.0 / 6.0;

/// A user can make any number of origins, such as cron jobs. So all origins of a user other than root
/// have this many shares together.
const SHARES_OF_USER: f64 = 4.0;

/// An entry uses one unit of a share, plus one for every `ENTRY_BYTES` of its encoded size.
const ENTRY_BYTES: usize = 512;

/// Limit for the origins, and for the users, whose use of their share is known. Beyond it, all of them
/// begin with a full share again.
const KNOWN_MAX: usize = 2_048;

#[derive(Debug, Default)]
pub(super) struct Shares {
    /// Each origin with its user, if that user has a share too.
    origins: FxHashMap<Bytes, (TokenBucket, Option<String>)>,
    users: FxHashMap<String, TokenBucket>,
}

impl Shares {
    /// Counts an entry, and returns whether it is within its share.
    pub(super) fn take(&mut self, entry: &JournalEntry) -> bool {
        if entry.origin == *JOURNAL_ORIGIN {
            return true;
        }
        if self.origins.len() >= KNOWN_MAX {
            self.origins.clear();
        }
        if self.users.len() >= KNOWN_MAX {
            self.users.clear();
        }

        let (of_origin, user) = self.origins.entry(entry.origin.clone()).or_insert_with(|| {
            let user = decode_origin(entry).fields.remove("origin.user");
            (
                TokenBucket::new(PER_SECOND, BURST),
                user.filter(|user| user != "root"),
            )
        });
        if !take_for(entry, of_origin) {
            return false;
        }

        user.as_ref().is_none_or(|user| {
            let full = || TokenBucket::new(SHARES_OF_USER * PER_SECOND, SHARES_OF_USER * BURST);
            take_for(entry, self.users.entry(user.clone()).or_insert_with(full))
        })
    }
}

fn take_for(entry: &JournalEntry, share: &mut TokenBucket) -> bool {
    let time = Timestamp(entry.time_unix_micros.saturating_mul(1_000));
    (0..=entry.encoded_len() / ENTRY_BYTES).all(|_| share.take(time))
}
