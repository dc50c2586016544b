//! Collects the reasons why an assessment may be incomplete.

use std::collections::BTreeMap;

use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

const LISTED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// When each reason last applied.
    reasons: BTreeMap<String, u64>,
}

impl Gaps {
    pub(super) fn add(&mut self, reason: &str) {
        self.insert(reason, u64::MAX);
    }

    pub(super) fn add_overflow(&mut self, items: &str) {
        self.add(&format!("there are too many {items} to follow them all"));
    }

    pub(super) fn add_entry(&mut self, entry: &JournalEntry) {
        if entry.kind() == Kind::Gap {
            self.insert(entry.gap_reason(), entry.time_unix_micros);
        }
    }

    fn insert(&mut self, reason: &str, time_micros: u64) {
        let latest = self.reasons.entry(reason.to_owned()).or_default();
        *latest = time_micros.max(*latest);

        if self.reasons.len() > LISTED_MAX
            && let Some((oldest, _)) = self.reasons.iter().min_by_key(|(_, time)| **time)
        {
            self.reasons.remove(&oldest.clone());
        }
    }

    /// A gap matters only if it ended after the attack began.
    pub(super) fn after(&self, began_micros: u64) -> Vec<String> {
        let relevant = self
            .reasons
            .iter()
            .filter(|(_, time)| **time > began_micros);
        relevant.map(|(reason, _)| reason.clone()).collect()
    }
}
