//! Combines an incident's journal entries and alerts into commands and indicators.

use std::collections::BTreeMap;

use tiercel_alert::{Origin, Text};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, Relation};
use tiercel_rest as rest;

use crate::describe::format_time;
use crate::evidence::{IncidentAlert, JournalRecord};
use crate::{commands, indicators};

/// Returns what happened in an incident. `entries` must have been through
/// [`sort_and_deduplicate`], and `gaps` describes the activity that is already known to be missing.
pub fn analyze(
    origin: &Origin,
    mut entries: Vec<JournalRecord>,
    alerts: &[IncidentAlert],
    mut gaps: Vec<String>,
) -> rest::Activity {
    involve_alerted_processes(&mut entries, alerts);
    let (commands, omitted) = commands::build(&entries, alerts);
    if omitted > 0 {
        gaps.push(format!(
            "{omitted} commands without alerts were omitted from the middle of the list."
        ));
    }
    rest::Activity {
        indicators: indicators::find(origin, &entries, alerts),
        containers: commands::containers(&commands),
        commands,
        gaps,
    }
}

/// Counts what a process did after it alerted as part of the attack, even if it is the server.
fn involve_alerted_processes(entries: &mut [JournalRecord], alerts: &[IncidentAlert]) {
    for JournalRecord { hostname, entry } in entries {
        let is_earlier_alert = |IncidentAlert { alert, .. }: &IncidentAlert| {
            alert.processes.first().map(|process| process.pid) == Some(entry.pid)
                && alert.hostname == *hostname
                && alert.time.0 / 1_000 <= entry.time_unix_micros
        };
        let is_folded = matches!(
            entry.relation(),
            Relation::Server | Relation::SessionStartup | Relation::Runtime | Relation::Probe
        );
        if is_folded && alerts.iter().any(is_earlier_alert) {
            entry.set_relation(Relation::Descendant);
        }
    }
}

/// Sorts entries by time and removes the copies that an agent sent more than once.
pub fn sort_and_deduplicate(entries: &mut Vec<JournalRecord>) {
    // An entry is sent again when its process joins the lineage. Keep the closest relation.
    entries.sort_by_key(|record| match record.entry.relation() {
        Relation::Descendant => 0,
        Relation::Inferred => 1,
        Relation::SessionStartup => 2,
        Relation::Server => 3,
        Relation::Unrelated | Relation::Runtime | Relation::Probe => 4,
    });
    entries.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    entries.dedup_by(|a, b| sort_key(a) == sort_key(b));
}

/// Returns a key that sorts entries by time and is equal only for duplicates.
fn sort_key(record: &JournalRecord) -> (u64, &str, u32, i32, &str) {
    let JournalEntry {
        time_unix_micros,
        pid,
        kind,
        target,
        ..
    } = &record.entry;
    (*time_unix_micros, &record.hostname, *pid, *kind, target)
}

/// Describes the gaps that agents reported, with one description per host and cause.
pub fn describe_reported_gaps(entries: &[JournalRecord]) -> Vec<String> {
    /// The agent controls the reason strings, so cap the number of descriptions.
    const GAPS_PER_HOST_MAX: usize = 6;

    // Strip the digits so that reasons that differ only in their numbers count as the same cause.
    let mut by_cause: BTreeMap<(&Text, String), Vec<&JournalEntry>> = BTreeMap::new();
    for JournalRecord { hostname, entry } in entries
        .iter()
        .filter(|record| record.entry.kind() == Kind::Gap)
    {
        let cause = entry.gap_reason().replace(|c: char| c.is_ascii_digit(), "");
        by_cause.entry((hostname, cause)).or_default().push(entry);
    }

    let mut counts: BTreeMap<&Text, usize> = BTreeMap::new();
    let mut descriptions = Vec::new();
    for ((host, _), gaps) in by_cause {
        let count = counts.entry(host).or_default();
        *count += 1;
        if *count > GAPS_PER_HOST_MAX {
            continue;
        }

        let time = format_time(gaps[0].time_unix_micros);
        let suffix = match gaps.len() {
            1 => String::new(),
            times => format!(
                " This happened {times} times, most recently at {}.",
                format_time(gaps[times - 1].time_unix_micros)
            ),
        };
        let reason = gaps[0].gap_reason();
        descriptions.push(format!(
            "Activity on {host} may be missing before {time}: {reason}.{suffix}"
        ));
    }
    descriptions
}
