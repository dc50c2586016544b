//! Compares the alerts that honest agents produced with the alerts that the cluster stored. Alerts
//! are identified by timestamp, because a machine that is reverted to a VM snapshot can reuse alert
//! IDs.

use std::collections::BTreeMap;

use tiercel_alert::Timestamp;

#[derive(Default)]
pub(super) struct Ledger {
    /// Keyed by timestamp in nanoseconds.
    alerts: BTreeMap<u64, TrackedAlert>,
}

#[derive(Default)]
struct TrackedAlert {
    /// How many times the alert may be stored again under a new ID. Incremented when a memory
    /// snapshot restores the alert as unacked, or when a member can't confirm that the alert is
    /// stored because its history has a gap.
    duplicates_max: usize,
    /// Whether a revert removed the alert from its spool before it was acked.
    is_destroyed: bool,
}

impl Ledger {
    /// Returns the number of alerts that were produced.
    pub(super) fn len(&self) -> u64 {
        self.alerts.len() as u64
    }

    pub(super) fn record_produced(&mut self, time: Timestamp) {
        self.alerts.insert(time.0, TrackedAlert::default());
    }

    /// Allows each of these unacked alerts to be stored one more time.
    pub(super) fn allow_duplicates(&mut self, times: impl Iterator<Item = Timestamp>) {
        times.for_each(|time| self.entry(time).duplicates_max += 1);
    }

    /// Records that a revert removed these unacked alerts from a spool.
    pub(super) fn record_destroyed(&mut self, times: impl Iterator<Item = Timestamp>) {
        times.for_each(|time| self.entry(time).is_destroyed = true);
    }

    /// Describes each alert that was lost or stored too many times. `stored` is the cluster's alert
    /// count per timestamp.
    pub(super) fn find_violations(&self, stored: &BTreeMap<u64, usize>) -> Vec<String> {
        let mut violations = Vec::new();
        for (time, entry) in &self.alerts {
            let count = stored.get(time).copied().unwrap_or(0);
            if count == 0 && !entry.is_destroyed {
                violations.push(format!("alert with timestamp {time} was lost"));
            }
            if count > 1 + entry.duplicates_max {
                violations.push(format!(
                    "alert with timestamp {time} was stored {count} times"
                ));
            }
        }

        let unknown = stored.keys().filter(|time| !self.alerts.contains_key(time));
        violations.extend(
            unknown.map(|time| format!("no agent produced an alert with timestamp {time}")),
        );
        violations
    }

    fn entry(&mut self, time: Timestamp) -> &mut TrackedAlert {
        self.alerts.get_mut(&time.0).unwrap()
    }
}
