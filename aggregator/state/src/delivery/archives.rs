//! Tracks each archive's progress through the accepted alerts.
//!
//! The state stores a cursor per archive rather than a queue, because the leader reads the alerts
//! from its history.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Fingerprint, Text};
use tiercel_proto::AlertId;

use crate::alert::Sender;
use crate::effect::{AlertOutcome, ArchiveCursor};
use crate::time::UnixMillis;

/// The maximum number of archives, including any that are no longer configured. At the limit, the
/// one that's furthest behind is evicted.
const ARCHIVES_MAX: usize = 256;

/// The maximum number of dead letters per archive. The oldest are evicted first, but
/// [`ArchiveProgress::rejected`] still counts them.
const DEAD_LETTERS_MAX: usize = 1_000;

/// An accepted alert as sent to archives.
#[derive(Debug, Clone, PartialEq)]
pub struct ArchiveAlert {
    /// The alert ID, which archives can use for deduplication.
    pub alert_id: AlertId,
    /// When the cluster accepted the alert.
    pub received_at: UnixMillis,
    /// The index of the Raft log entry that contains the alert.
    pub log_index: u64,
    /// The alert's offset within that entry.
    pub log_offset: u32,
    pub fingerprint: Fingerprint,
    /// The ID of the alert's incident, which may not have been opened for triage yet.
    pub incident: Option<AlertId>,
    /// The finding's alert count in its deduplication window, including this alert.
    pub seen: u64,
    pub outcome: AlertOutcome,
    /// Who delivered the alert to the cluster.
    pub sender: Sender,
    /// The alert, with its processes.
    pub alert: Arc<Alert>,
}

/// One archive's progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveProgress {
    /// The last alert that was processed.
    pub cursor: ArchiveCursor,
    /// Alerts that the archive has stored.
    pub archived: u64,
    pub rejected: u64,
    /// Alerts removed from the history before they were archived.
    pub missed: u64,
    /// See [`ArchivedBatch::removed_through`].
    pub removed_through: u64,
}

/// The result of sending one batch of alerts to an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedBatch {
    /// The name of the archive receiver.
    pub receiver: Text,
    /// The cursor from which the batch was read; `None` for the first batch.
    pub after: Option<ArchiveCursor>,
    /// The last alert in the batch.
    pub through: ArchiveCursor,
    /// Alerts that the archive has stored.
    pub archived: u64,
    /// Alerts that the archive rejected.
    pub rejected: Vec<AlertId>,
    /// The number of the newest alert that retention had removed when the archive was added. Alerts
    /// up to this one don't count as missed. Only read from the first batch.
    pub removed_through: u64,
}

/// The archives by name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Archives {
    progress: BTreeMap<Text, ArchiveProgress>,
    /// Each archive's rejected alerts that haven't been resent or discarded, oldest first.
    dead_letters: BTreeMap<Text, Vec<AlertId>>,
}

impl Archives {
    /// Returns an archive's progress, or `None` before its first batch.
    pub fn get(&self, receiver: &str) -> Option<&ArchiveProgress> {
        self.progress.get(receiver)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Text, &ArchiveProgress)> {
        self.progress.iter()
    }

    /// Advances an archive's cursor and returns the number of dead letters evicted. Ignores a batch
    /// that was read from a stale cursor, since another leader already sent those alerts.
    pub(crate) fn advance(&mut self, batch: ArchivedBatch) -> u64 {
        // The batch covers `(after, through]`. For a new archive, `after` is `None`, which sorts
        // before any cursor.
        let before = self.progress.get(&batch.receiver).copied();
        let starts_at_cursor = before.map(|progress| progress.cursor) == batch.after;
        let moves_forward = batch.after < Some(batch.through);
        if !starts_at_cursor || !moves_forward {
            return 0;
        }

        let mut evicted = 0;
        if before.is_none() && self.progress.len() >= ARCHIVES_MAX {
            let furthest_behind = self
                .progress
                .iter()
                .min_by_key(|(_, progress)| progress.cursor);
            if let Some(name) = furthest_behind.map(|(name, _)| name.clone()) {
                self.progress.remove(&name);
                evicted += self.dead_letters.remove(&name).map_or(0, |ids| ids.len());
            }
        }

        let initial = ArchiveProgress {
            cursor: batch.through,
            removed_through: batch.removed_through,
            ..ArchiveProgress::default()
        };
        let rejected = batch.rejected.len() as u64;
        let progress = self
            .progress
            .entry(batch.receiver.clone())
            .or_insert(initial);
        progress.missed += progress.missed_until(batch.through, batch.archived + rejected);
        progress.cursor = batch.through;
        progress.archived += batch.archived;
        progress.rejected += rejected;

        if rejected > 0 {
            let dead_letters = self.dead_letters.entry(batch.receiver).or_default();
            dead_letters.extend(batch.rejected);
            let excess = dead_letters.len().saturating_sub(DEAD_LETTERS_MAX);
            dead_letters.drain(..excess);
            evicted += excess;
        }
        evicted as u64
    }

    /// Iterates over dead letters as archive names and alert IDs. The alerts themselves are in the
    /// history.
    pub fn dead_letters(&self) -> impl Iterator<Item = (&Text, AlertId)> {
        self.dead_letters
            .iter()
            .flat_map(|(archive, alerts)| alerts.iter().map(move |id| (archive, *id)))
    }

    pub(crate) fn remove_dead_letters(&mut self, receiver: &str, alerts: &[AlertId]) {
        if let Some(dead_letters) = self.dead_letters.get_mut(receiver) {
            dead_letters.retain(|id| !alerts.contains(id));
        }
    }

    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        for progress in self.progress.values_mut() {
            progress.cursor.received_at = progress.cursor.received_at.min(now);
        }
    }
}

impl ArchiveProgress {
    /// Returns how many alerts a batch of `processed` alerts skips if it ends at `through`. Alerts
    /// are numbered consecutively, so the cursors reveal this.
    pub fn missed_until(&self, through: ArchiveCursor, processed: u64) -> u64 {
        let after = self.cursor.number.max(self.removed_through);
        through.number.saturating_sub(after + processed)
    }

    /// Returns the number of accepted alerts that haven't been archived yet.
    pub fn lag(&self, accepted: u64) -> u64 {
        accepted.saturating_sub(self.cursor.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(number: u64) -> ArchiveCursor {
        ArchiveCursor {
            received_at: UnixMillis(number),
            log_index: number,
            offset: 0,
            number,
        }
    }

    fn batch(after: Option<u64>, through: u64, archived: u64) -> ArchivedBatch {
        let (after, through) = (after.map(cursor), cursor(through));
        ArchivedBatch {
            receiver: "audit".into(),
            after,
            through,
            archived,
            rejected: Vec::new(),
            removed_through: 0,
        }
    }

    #[test]
    fn each_alert_is_archived_or_missed_once() {
        let mut archives = Archives::default();
        archives.advance(batch(None, 10, 4));
        archives.advance(batch(Some(10), 20, 10));
        // The old leader commits a batch that the new leader has already resent.
        archives.advance(batch(Some(10), 15, 5));
        archives.advance(batch(None, 30, 20));
        // Alerts 21 to 27 were removed from the history.
        archives.advance(batch(Some(20), 30, 3));
        let progress = archives.get("audit").unwrap();
        assert_eq!(
            (progress.archived, progress.missed, progress.cursor),
            (17, 7, cursor(30))
        );
        assert_eq!(progress.lag(42), 12);
    }

    #[test]
    fn alerts_removed_before_the_archive_was_added_are_not_missed() {
        let mut archives = Archives::default();
        archives.advance(ArchivedBatch {
            removed_through: 100,
            ..batch(None, 1, 0)
        });
        archives.advance(batch(Some(1), 90, 3));
        archives.advance(batch(Some(90), 110, 8));
        assert_eq!(archives.get("audit").unwrap().missed, 2);
    }

    #[test]
    fn evicts_archive_with_most_lag() {
        let mut archives = Archives::default();
        for number in 1..=300 {
            archives.advance(ArchivedBatch {
                receiver: format!("{number}").into(),
                ..batch(None, number, 1)
            });
        }
        assert_eq!(archives.iter().count(), ARCHIVES_MAX);
        assert!(archives.get("1").is_none() && archives.get("300").is_some());
    }
}
