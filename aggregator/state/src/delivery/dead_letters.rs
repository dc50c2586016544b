//! Dead letters: failed notifications, kept so that they can be resent or discarded.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::attempt::FailureReason;
use super::outbox::OutboxEntry;
use crate::alert::Sender;
use crate::notification::NotificationId;
use crate::time::UnixMillis;

/// Maximum number of dead letters. Past this limit, the sender using the most space loses its
/// oldest dead letter.
pub(crate) const DEAD_LETTERS_MAX: usize = 1_000;
/// Maximum total size of the alerts in dead letters.
pub(crate) const BYTES_MAX: usize = 16 << 20;

/// Dead letters ordered by notification ID, oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DeadLetters {
    by_id: BTreeMap<NotificationId, DeadLetter>,
    /// Number and size of the dead letters that count toward the limits.
    evictable_len: usize,
    evictable_bytes: usize,
}

/// A failed notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeadLetter {
    pub(crate) entry: OutboxEntry,
    pub(crate) reason: FailureReason,
    pub(crate) error: Text,
    pub(crate) at: UnixMillis,
}

impl DeadLetter {
    /// Dead letters created by a restore are exempt from the limits, because a restore dead-letters
    /// the whole outbox, which may exceed them. These dead letters are kept until an operator
    /// resends or discards them.
    fn is_evictable(&self) -> bool {
        self.reason != FailureReason::Restored
    }
}

impl DeadLetters {
    /// Adds a dead letter and returns how many were evicted to make room.
    pub(crate) fn insert(&mut self, id: NotificationId, letter: DeadLetter) -> u64 {
        if letter.is_evictable() {
            self.evictable_len += 1;
            self.evictable_bytes += letter.entry.digest.bytes();
        }
        self.by_id.insert(id, letter);

        let mut evicted = 0;
        while self.evictable_len > DEAD_LETTERS_MAX
            || (self.evictable_bytes > BYTES_MAX && self.evictable_len > 1)
        {
            let Some(id) = self.eviction_candidate() else {
                break;
            };
            self.take(id);
            evicted += 1;
        }
        evicted
    }

    fn eviction_candidate(&self) -> Option<NotificationId> {
        let mut by_sender: BTreeMap<&Sender, (usize, NotificationId)> = BTreeMap::new();
        for (id, letter) in self.iter().filter(|(_, letter)| letter.is_evictable()) {
            let (bytes, _) = by_sender.entry(&letter.entry.owner).or_insert((0, id));
            *bytes += letter.entry.digest.bytes();
        }

        let usage = by_sender.into_values();
        let (_, oldest) = usage.max_by_key(|(bytes, oldest)| (*bytes, Reverse(*oldest)))?;
        Some(oldest)
    }

    /// Removes and returns a dead letter.
    pub(crate) fn take(&mut self, id: NotificationId) -> Option<OutboxEntry> {
        let letter = self.by_id.remove(&id)?;
        if letter.is_evictable() {
            self.evictable_len -= 1;
            self.evictable_bytes -= letter.entry.digest.bytes();
        }
        Some(letter.entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NotificationId, &DeadLetter)> {
        self.by_id.iter().map(|(id, letter)| (*id, letter))
    }
}
