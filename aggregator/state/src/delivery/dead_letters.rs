//! Dead letters: failed notifications, kept so that they can be resent or discarded.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use super::outbox::Row;
use crate::{FailureReason, NotificationId, UnixMillis};

/// Limit for dead letters. Beyond it the oldest one is evicted.
pub(crate) const LETTERS_MAX: usize = 1_000;
/// Limit for the alerts in them, in bytes.
const BYTES_MAX: usize = 16 << 20;

/// Dead letters by notification ID, and so by age.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct DeadLetters {
    by_id: BTreeMap<NotificationId, DeadLetter>,
    bytes: usize,
}

/// A failed notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeadLetter {
    pub(crate) row: Row,
    pub(crate) reason: FailureReason,
    pub(crate) error: Text,
    pub(crate) at: UnixMillis,
}

impl DeadLetters {
    /// Adds a dead letter and returns how many others were evicted for it.
    pub(crate) fn keep(&mut self, id: NotificationId, letter: DeadLetter) -> u64 {
        self.bytes += letter.row.content.bytes();
        self.by_id.insert(id, letter);
        let mut evicted = 0;
        while self.by_id.len() > LETTERS_MAX || (self.bytes > BYTES_MAX && self.by_id.len() > 1) {
            let Some((_, oldest)) = self.by_id.pop_first() else {
                break;
            };
            self.bytes -= oldest.row.content.bytes();
            evicted += 1;
        }
        evicted
    }

    /// Removes and returns a dead letter.
    pub(crate) fn take(&mut self, id: NotificationId) -> Option<Row> {
        let letter = self.by_id.remove(&id)?;
        self.bytes -= letter.row.content.bytes();
        Some(letter.row)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NotificationId, &DeadLetter)> {
        self.by_id.iter().map(|(id, letter)| (*id, letter))
    }
}
