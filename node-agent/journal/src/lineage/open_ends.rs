//! Collects the reasons why a lineage may be incomplete.

use std::collections::{BTreeMap, BTreeSet};

use tiercel_proto::journal::truncate_with_ellipsis;
use tiercel_proto::v1::open_end::Kind;
use tiercel_proto::v1::{JournalEntry, OpenEnd, journal_entry};

/// Limits for each kind, which leave most of a response for the processes.
const LISTED_MAX: usize = 16;
const DESCRIPTION_BYTES_MAX: usize = 300;

#[derive(Debug, Clone, Default)]
pub(super) struct OpenEnds {
    descriptions: BTreeMap<Kind, BTreeSet<String>>,
    /// The latest gap for each reason. A gap matters only if it ended after the lineage began.
    gaps: BTreeMap<String, u64>,
}

impl OpenEnds {
    pub(super) fn add_pending(&mut self, description: String) {
        self.add(Kind::PendingJob, description);
    }

    pub(super) fn add_unfollowed(&mut self, description: String) {
        self.add(Kind::UnfollowedHandoff, description);
    }

    pub(super) fn add_missing(&mut self, reason: &str) {
        self.add(
            Kind::MissingData,
            format!("Processes may be missing: {reason}"),
        );
    }

    pub(super) fn add_overflow(&mut self, items: &str) {
        self.add_unfollowed(format!(
            "This incident has too many {items} to follow them all"
        ));
    }

    pub(super) fn add_gap(&mut self, entry: &JournalEntry) {
        if entry.kind() == journal_entry::Kind::Gap {
            if self.gaps.len() >= LISTED_MAX {
                self.gaps.pop_first();
            }
            let latest = self.gaps.entry(entry.gap_reason().to_owned()).or_default();
            *latest = entry.time_unix_micros.max(*latest);
        }
    }

    fn add(&mut self, kind: Kind, mut description: String) {
        truncate_with_ellipsis(&mut description, DESCRIPTION_BYTES_MAX);
        let listed = self.descriptions.entry(kind).or_default();
        if listed.len() >= LISTED_MAX && !listed.contains(&description) {
            description = "There are more open ends of this kind than can be listed".to_owned();
        }
        listed.insert(description);
    }

    pub(super) fn into_list(mut self, began_micros: u64) -> Vec<OpenEnd> {
        for (reason, time) in std::mem::take(&mut self.gaps) {
            if time > began_micros {
                self.add_missing(&reason);
            }
        }

        let mut list = Vec::new();
        for (kind, descriptions) in self.descriptions {
            list.extend(descriptions.into_iter().map(|description| OpenEnd {
                kind: kind.into(),
                description,
            }));
        }
        list
    }
}
