//! Compares the alerts that honest agents have produced with those that the cluster has stored. An
//! alert is identified by its time, because a reverted machine can repeat its ID.

use std::collections::BTreeMap;

use tiercel_alert::Timestamp;

#[derive(Default)]
pub(super) struct Ledger {
    /// The alerts by their times in nanoseconds.
    alerts: BTreeMap<u64, Entry>,
}

#[derive(Default)]
struct Entry {
    /// How often the alert may be stored again under a new ID. The number grows each time that a
    /// snapshot with memory brings the alert back as unacked, and each time that a history with a
    /// gap cannot confirm that the cluster has the alert.
    copies: usize,
    /// Whether a revert has removed the alert from its spool before it had an ack.
    is_destroyed: bool,
}

impl Ledger {
    /// Returns the number of alerts that were produced.
    pub(super) fn len(&self) -> u64 {
        self.alerts.len() as u64
    }

    pub(super) fn produce(&mut self, time: Timestamp) {
        self.alerts.insert(time.0, Entry::default());
    }

    /// Records that these unacked alerts may be stored once more.
    pub(super) fn copy(&mut self, times: impl Iterator<Item = Timestamp>) {
        times.for_each(|time| self.entry(time).copies += 1);
    }

    /// Records that a revert has removed these unacked alerts from a spool.
    pub(super) fn destroy(&mut self, times: impl Iterator<Item = Timestamp>) {
        times.for_each(|time| self.entry(time).is_destroyed = true);
    }

    /// Describes each alert that is lost or stored too often. `stored` says for each time how many
    /// alerts the cluster has with it.
    pub(super) fn find_violations(&self, stored: &BTreeMap<u64, usize>) -> Vec<String> {
        let mut violations = Vec::new();
        for (time, entry) in &self.alerts {
            let count = stored.get(time).copied().unwrap_or(0);
            if count == 0 && !entry.is_destroyed {
                violations.push(format!("the alert with the time {time} is lost"));
            }
            if count > 1 + entry.copies {
                violations.push(format!(
                    "the alert with the time {time} is stored {count} times"
                ));
            }
        }

        let unknown = stored.keys().filter(|time| !self.alerts.contains_key(time));
        violations
            .extend(unknown.map(|time| format!("no agent has an alert with the time {time}")));
        violations
    }

    fn entry(&mut self, time: Timestamp) -> &mut Entry {
        self.alerts.get_mut(&time.0).unwrap()
    }
}
