//! Deduplication: which findings were notified recently, and to which receivers. Further alerts
//! within the window are only counted.

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Priority, Text};
use tiercel_proto::AlertId;

use super::receiver_sets::{ReceiverSet, ReceiverSets};
use crate::collections::persistent_map::PersistentMap;
use crate::{StoredAlert, Target, UnixMillis};

/// Limit for findings in memory, at about 150 bytes each: enough for 3,000 new findings per second
/// over five minutes. Beyond it the finding whose window ends first is evicted.
const FINDINGS_MAX: usize = 1_000_000;

/// Findings with a deduplication window.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "Windows", into = "Windows")]
pub(crate) struct Findings {
    by_fingerprint: PersistentMap<Fingerprint, Window>,
    receiver_sets: ReceiverSets,
    /// Index by `kept_until`, for expiry.
    by_end: PersistentMap<(UnixMillis, Fingerprint), ()>,
}

/// Serialised form of [`Findings`]; the index is rebuilt from it.
#[derive(Debug, Serialize, Deserialize)]
struct Windows {
    by_fingerprint: PersistentMap<Fingerprint, Window>,
    receiver_sets: ReceiverSets,
}

/// The deduplication window of a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    pub(crate) first_alert: AlertId,
    /// Receivers that were notified, or will be.
    notified: ReceiverSet,
    /// Priority of the latest notification. An alert with a higher one triggers a notification to
    /// all receivers.
    priority: Priority,
    /// Alerts after the first one.
    pub(crate) duplicates: u64,
    /// End of the window: the next alert after it triggers a notification.
    pub(crate) ends_at: UnixMillis,
    /// The window is kept until this time, so that the next notification can report its duplicates.
    pub(crate) kept_until: UnixMillis,
}

/// Position of an alert within the window of its finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Occurrence {
    /// The alert opens a window; `suppressed` alerts of the previous window were only counted.
    First { suppressed: u64 },
    /// The alert falls into the window that the alert `of` has opened. `new_receivers` have not
    /// been notified yet, or only about alerts with lower priorities.
    Duplicate {
        of: AlertId,
        seen: u64,
        new_receivers: Vec<Target>,
    },
}

impl Window {
    /// Counts a further alert in the window, and marks its receivers as notified.
    fn count_duplicate(&mut self, alert: &StoredAlert, sets: &mut ReceiverSets) -> Occurrence {
        self.duplicates += 1;

        let mut new_receivers = sets.missing(self.notified, &alert.targets);
        if !new_receivers.is_empty() {
            self.notified = sets.with(self.notified, &new_receivers);
        }

        // A more severe alert is sent to all of its receivers again.
        if alert.priority < self.priority {
            new_receivers = alert.targets.to_vec();
        }
        if !new_receivers.is_empty() {
            self.priority = alert.priority;
        }

        Occurrence::Duplicate {
            of: self.first_alert,
            seen: self.duplicates + 1,
            new_receivers,
        }
    }
}

impl Findings {
    /// Counts an alert and marks its receivers as notified. Also returns how many other findings
    /// were evicted.
    pub(crate) fn count(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        now: UnixMillis,
        window_ms: u64,
    ) -> (Occurrence, u64) {
        let fingerprint = alert.fingerprint;
        if let Some(window) = self.by_fingerprint.get_mut(fingerprint)
            && now < window.ends_at
        {
            return (window.count_duplicate(alert, &mut self.receiver_sets), 0);
        }

        // The alert opens a new window, which replaces a window that has ended.
        let suppressed = self
            .remove(fingerprint)
            .map_or(0, |window| window.duplicates);
        let evicted = self.make_room();
        let ends_at = now.plus_ms(window_ms);

        // The window is kept after its end, so that the next notification can report its
        // duplicates.
        let kept_until = ends_at.plus_ms(window_ms);
        let window = Window {
            first_alert: id,
            notified: self.receiver_sets.of(&alert.targets),
            priority: alert.priority,
            duplicates: 0,
            ends_at,
            kept_until,
        };
        self.by_fingerprint.insert(fingerprint, window);
        self.by_end.insert((kept_until, fingerprint), ());

        (Occurrence::First { suppressed }, evicted)
    }

    /// Returns the number of duplicates in the window that `alert` has opened, or 0 if the finding
    /// has another window by now.
    pub(crate) fn duplicates_since(&self, fingerprint: Fingerprint, alert: AlertId) -> u64 {
        self.by_fingerprint
            .get(fingerprint)
            .filter(|window| window.first_alert == alert)
            .map_or(0, |window| window.duplicates)
    }

    /// When the deduplication window ends.
    pub(crate) fn window_end(&self, fingerprint: Fingerprint) -> Option<UnixMillis> {
        self.by_fingerprint
            .get(fingerprint)
            .map(|window| window.ends_at)
    }

    /// Marks the receiver as not notified, because the notification was cancelled.
    pub(crate) fn unmark_notified(&mut self, fingerprint: Fingerprint, receiver: &Text) {
        if let Some(window) = self.by_fingerprint.get_mut(fingerprint) {
            window.notified = self.receiver_sets.without(window.notified, receiver);
        }
    }

    /// Marks the selected findings as not notified, for all receivers.
    pub(crate) fn unmark_all(&mut self, is_selected: impl Fn(Fingerprint) -> bool) {
        let nobody = self.receiver_sets.of(&[]);
        let selected = self
            .by_fingerprint
            .iter()
            .map(|(fingerprint, _)| *fingerprint)
            .filter(|fingerprint| is_selected(*fingerprint));
        for fingerprint in selected.collect::<Vec<_>>() {
            if let Some(window) = self.by_fingerprint.get_mut(fingerprint) {
                window.notified = nobody;
            }
        }
    }

    /// Removes the finding: its next alert opens a new window.
    pub(crate) fn reset(&mut self, fingerprint: Fingerprint) {
        self.remove(fingerprint);
    }

    /// When the next finding can be removed.
    pub(crate) fn next_end(&self) -> Option<UnixMillis> {
        self.by_end.first().map(|(kept_until, _)| kept_until)
    }

    /// Removes the windows whose count is no longer needed. Returns the findings that had
    /// duplicates.
    pub(crate) fn expire(&mut self, now: UnixMillis) -> Vec<Fingerprint> {
        let mut repeated = Vec::new();
        while let Some((kept_until, fingerprint)) = self.by_end.first() {
            if kept_until > now {
                break;
            }
            if self
                .remove(fingerprint)
                .is_some_and(|window| window.duplicates > 0)
            {
                repeated.push(fingerprint);
            }
        }
        repeated
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Fingerprint, &Window)> {
        self.by_fingerprint.iter()
    }

    fn remove(&mut self, fingerprint: Fingerprint) -> Option<Window> {
        let window = self.by_fingerprint.remove(fingerprint)?;
        self.by_end.remove((window.kept_until, fingerprint));
        Some(window)
    }

    fn make_room(&mut self) -> u64 {
        let mut evicted = 0;
        while self.by_fingerprint.len() >= FINDINGS_MAX {
            let Some((_, fingerprint)) = self.by_end.first() else {
                break;
            };
            self.remove(fingerprint);
            evicted += 1;
        }
        evicted
    }
}

impl From<Windows> for Findings {
    fn from(stored: Windows) -> Self {
        let Windows {
            by_fingerprint,
            receiver_sets,
        } = stored;
        let mut ends: Vec<_> = by_fingerprint
            .iter()
            .map(|(key, window)| (window.kept_until, *key))
            .collect();
        ends.sort_unstable();
        Self {
            by_fingerprint,
            receiver_sets,
            by_end: ends.into_iter().map(|end| (end, ())).collect(),
        }
    }
}

impl From<Findings> for Windows {
    fn from(findings: Findings) -> Self {
        Self {
            by_fingerprint: findings.by_fingerprint,
            receiver_sets: findings.receiver_sets,
        }
    }
}
