//! Dead letters: failed notifications, kept so that they can be resent or discarded.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::outbox::OutboxEntry;
use crate::{FailureReason, NotificationId, Sender, UnixMillis};

/// Limit for dead letters. Beyond it, the sender whose letters take the most room loses its oldest.
pub(crate) const LETTERS_MAX: usize = 1_000;
/// Limit for the alerts in them, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// Dead letters by notification ID, and so by age.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DeadLetters {
    by_id: BTreeMap<NotificationId, DeadLetter>,
    /// Number and size of the letters that count toward the limits.
    evictable_len: usize,
    evictable_bytes: usize,
}

/// A failed notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeadLetter {
    pub(crate) row: OutboxEntry,
    pub(crate) reason: FailureReason,
    pub(crate) error: Text,
    pub(crate) at: UnixMillis,
}

impl DeadLetter {
    /// A restore dead-letters the whole outbox, which has larger limits of its own. Those letters
    /// stay until an operator resends or discards them.
    fn is_evictable(&self) -> bool {
        self.reason != FailureReason::Restored
    }
}

impl DeadLetters {
    /// Adds a dead letter and returns how many others were evicted for it.
    pub(crate) fn keep(&mut self, id: NotificationId, letter: DeadLetter) -> u64 {
        if letter.is_evictable() {
            self.evictable_len += 1;
            self.evictable_bytes += letter.row.digest.bytes();
        }
        self.by_id.insert(id, letter);

        let mut evicted = 0;
        while self.evictable_len > LETTERS_MAX
            || (self.evictable_bytes > BYTES_MAX && self.evictable_len > 1)
        {
            let Some(id) = self.oldest_of_largest_sender() else {
                break;
            };
            self.take(id);
            evicted += 1;
        }
        evicted
    }

    fn oldest_of_largest_sender(&self) -> Option<NotificationId> {
        let mut by_sender: BTreeMap<&Sender, (usize, NotificationId)> = BTreeMap::new();
        for (id, letter) in self.iter().filter(|(_, letter)| letter.is_evictable()) {
            let (bytes, _) = by_sender.entry(&letter.row.owner).or_insert((0, id));
            *bytes += letter.row.digest.bytes();
        }

        let largest = by_sender.into_values();
        let (_, oldest) = largest.max_by_key(|(bytes, oldest)| (*bytes, Reverse(*oldest)))?;
        Some(oldest)
    }

    /// Removes and returns a dead letter.
    pub(crate) fn take(&mut self, id: NotificationId) -> Option<OutboxEntry> {
        let letter = self.by_id.remove(&id)?;
        if letter.is_evictable() {
            self.evictable_len -= 1;
            self.evictable_bytes -= letter.row.digest.bytes();
        }
        Some(letter.row)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NotificationId, &DeadLetter)> {
        self.by_id.iter().map(|(id, letter)| (*id, letter))
    }
}
