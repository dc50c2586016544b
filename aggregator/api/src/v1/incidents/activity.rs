//! Loads an incident's activity (the journal entries that agents sent for the incident) and reports
//! any gaps in it.
//!
//! The history stores activity as messages in the same format as alerts. Each message contains a
//! batch of journal entries from one host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiercel_alert::{Alert, Text};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_history::{Backend, Filter, HistoryError, Query};
use tiercel_investigation::activity::{analyze, describe_reported_gaps, sort_and_deduplicate};
use tiercel_investigation::{IncidentAlert, JournalRecord};
use tiercel_proto::journal::{self, ENTRIES_FIELD};
use tiercel_proto::v1::JournalEntry;
use tiercel_rest as rest;
use tiercel_state::{Incident, SenderKind, UnixMillis, rfc3339};

use crate::auth::Principal;
use crate::blocking::run_blocking;
use crate::resources::activity::{describe_downtime, scope_error};
use crate::resources::{incidents, search};
use crate::{Api, ApiError};

/// Per-request read limits, roughly what an agent sends in a busy hour. They are split evenly among
/// an incident's hosts so that one host can't crowd out the others.
const MESSAGES_MAX: usize = 4_000;
const ENTRIES_MAX: usize = 20_000;
const BYTES_MAX: usize = 8 << 20;

const PAGE_SIZE: usize = 100;

/// The journal entries stored for an incident.
#[derive(Debug, Default)]
struct StoredActivity {
    /// Sorted by time and deduplicated.
    entries: Vec<JournalRecord>,
    /// For each host that exceeded the read limits, the arrival time of the first message that was
    /// left out.
    truncated_at: BTreeMap<Text, UnixMillis>,
    /// Whether this member's history has a gap in the incident's time range.
    has_history_gap: bool,
    /// How many of the messages that the cluster accepted for the incident weren't found.
    missing_messages: u64,
    /// Whether the attempt to find the missing messages in the database failed.
    is_database_unavailable: bool,
}

/// Returns the incident activity that the user is allowed to see.
pub(super) async fn read(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    alerts: Vec<IncidentAlert>,
) -> Result<rest::Activity, ApiError> {
    let (stored, gaps) = match scope_error(principal.scope()?.as_ref()) {
        Some(reason) => {
            let gap = format!("Commands that triggered no alert are hidden because {reason}.");
            (StoredActivity::default(), vec![gap])
        }
        None => read_stored(api, principal, incident, &alerts).await?,
    };

    let origin = incident.origin.clone();
    run_blocking(move || analyze(&origin, stored.entries, &alerts, gaps)).await
}

/// Returns the incident's stored entries that the user is allowed to see.
pub(super) async fn entries(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
) -> Result<Vec<JournalRecord>, ApiError> {
    let (stored, _) = read_stored(api, principal, incident, &[]).await?;
    Ok(stored.entries)
}

/// Returns an incident's stored entries and an explanation of each possible gap.
async fn read_stored(
    api: &Api,
    principal: &Principal,
    incident: &Incident,
    alerts: &[IncidentAlert],
) -> Result<(StoredActivity, Vec<String>), ApiError> {
    let filter = principal.filter()?;
    let mut stored = read_from(api, api.history.activity(), incident, &filter).await?;

    // A database keeps activity longer than the local history does.
    if stored.missing_messages > 0
        && let Some(database) = api.backend().activity()
    {
        match read_from(api, database, incident, &filter).await {
            Ok(archived) if archived.missing_messages < stored.missing_messages => {
                stored = archived
            }
            Ok(_) => {}
            // The error has already been logged.
            Err(_) => stored.is_database_unavailable = true,
        }
    }

    let gaps = describe_gaps(api, incident, alerts, &stored);
    Ok((stored, gaps))
}

async fn read_from(
    api: &Api,
    backend: Arc<dyn Backend>,
    incident: &Incident,
    filter: &Filter,
) -> Result<StoredActivity, ApiError> {
    // Count the messages without the user's scope, which may have narrowed the incident.
    let original = incidents::get(api, incident.id);
    let unscoped = activity_query(original.as_deref().unwrap_or(incident), Filter::default());
    let accepted = incident.activity_messages;

    let query = activity_query(incident, filter.clone());
    let partitions = host_conditions(incident);
    search::run_with_backend(api, backend, query, move |history, query| {
        let (counts, _) = history.incidents(&unscoped)?;
        let stored = counts
            .values()
            .map(|counts| counts.occurrences.alerts)
            .sum();
        Ok(StoredActivity {
            missing_messages: accepted.saturating_sub(stored),
            ..StoredActivity::read(history, query, &partitions)?
        })
    })
    .await
}

pub(super) fn activity_query(incident: &Incident, filter: Filter) -> Query {
    Query {
        filter: incidents::with_ids(filter, [incident.id]),
        since: Some(incident.first_at),
        until: Some(incident.ends_at.plus_ms(1)),
        is_oldest_first: true,
        limit: PAGE_SIZE,
        ..Query::default()
    }
}

/// Returns conditions that partition an incident's activity by host. `None` matches all activity.
fn host_conditions(incident: &Incident) -> Vec<Option<SearchCondition>> {
    let names = Vec::from_iter(
        incident
            .contributors
            .iter()
            .map(|contributor| quote(&contributor.sender.name)),
    );
    if names.len() <= 1 {
        return vec![None];
    }

    // Add a catch-all partition, because with `agents.honor_hostnames` the hostname can differ from
    // the agent name.
    let others = format!("not hostname in ({})", names.join(","));
    let conditions = names
        .iter()
        .map(|name| format!("hostname = {name}"))
        .chain([others]);
    conditions
        .map(|text| SearchCondition::parse(&text).ok())
        .collect()
}

impl StoredActivity {
    fn read(
        history: &dyn Backend,
        query: &Query,
        partitions: &[Option<SearchCondition>],
    ) -> Result<Self, HistoryError> {
        let mut stored = Self::default();
        for condition in partitions {
            let mut query = query.clone();
            query.filter.conditions.extend(condition.clone());
            stored.read_partition(history, query, partitions.len())?;
        }

        sort_and_deduplicate(&mut stored.entries);
        Ok(stored)
    }

    /// Appends matching entries until a message, entry or byte limit is reached. Each limit is
    /// divided by `partition_count`.
    fn read_partition(
        &mut self,
        history: &dyn Backend,
        mut query: Query,
        partition_count: usize,
    ) -> Result<(), HistoryError> {
        let entries_max = self.entries.len() + ENTRIES_MAX / partition_count;
        let mut messages = 0;
        let mut bytes = 0;

        loop {
            let page = history.query(&query)?;
            self.has_history_gap |= page.missing.is_some();
            for message in &page.alerts {
                let (hostname, entries) = parse_message(&message.alert_json);
                let is_full = messages >= MESSAGES_MAX / partition_count
                    || bytes >= BYTES_MAX / partition_count
                    || self.entries.len() >= entries_max;
                if is_full {
                    self.truncated_at
                        .insert(hostname, message.cursor.received_at);
                    return Ok(());
                }

                messages += 1;
                bytes += entries.iter().map(text_bytes).sum::<usize>();
                let to_record = |entry| JournalRecord {
                    hostname: hostname.clone(),
                    entry,
                };
                self.entries.extend(entries.into_iter().map(to_record));
            }

            query.after = page.next_cursor;
            if query.after.is_none() || query.canceled.load(Ordering::Relaxed) {
                return Ok(());
            }
        }
    }
}

fn text_bytes(entry: &JournalEntry) -> usize {
    let container = entry.container.iter().flat_map(|container| {
        [
            &container.id,
            &container.name,
            &container.pod_namespace,
            &container.pod_name,
            &container.image,
            &container.image_digest,
        ]
    });
    let others = container.chain([&entry.user]).map(String::as_str);
    others.chain(entry.searchable_fields()).map(str::len).sum()
}

/// Parses a stored message into its hostname and entries.
pub(super) fn parse_message(json: &str) -> (Text, Vec<JournalEntry>) {
    let Ok(message) = Alert::from_falco_json(json) else {
        return Default::default();
    };
    let entries = journal::unpack(message.text(ENTRIES_FIELD).unwrap_or_default());
    (message.hostname, entries)
}

/// Explains why some of the incident's activity may be missing, with one description per possible
/// gap.
fn describe_gaps(
    api: &Api,
    incident: &Incident,
    alerts: &[IncidentAlert],
    stored: &StoredActivity,
) -> Vec<String> {
    let mut gaps = Vec::new();
    if alerts
        .iter()
        .any(|alert| alert.sender.kind == SenderKind::HttpInput)
    {
        gaps.push(
            "No additional activity is available for Falco alerts because only the Tiercel agent \
             keeps a journal."
                .to_owned(),
        );
    }

    let hosts_with_activity =
        BTreeSet::from_iter(stored.entries.iter().map(|record| &record.hostname));

    let process_alerts = alerts.iter().filter(|alert| alert.has_journaled_process());
    let agents =
        BTreeMap::from_iter(process_alerts.map(|item| (&item.alert.hostname, &item.sender.name)));
    for (host, agent) in agents {
        if let Some(downtime) = describe_downtime(api, agent, incident.ends_at) {
            gaps.push(format!("Later activity on {host} is unknown: {downtime}."));
        }
        if !hosts_with_activity.contains(host) {
            gaps.push(describe_no_activity(host, incident));
        }
    }

    gaps.extend(describe_reported_gaps(&stored.entries));
    if stored.has_history_gap {
        gaps.push("This member is missing some activity from this period.".to_owned());
    }
    if stored.is_database_unavailable {
        let gap = "Some activity couldn't be read from ClickHouse. See this member's log.";
        gaps.push(gap.to_owned());
    } else if stored.missing_messages > 0 {
        let gap = "Some of this incident's activity was lost or deleted by the retention policy.";
        gaps.push(gap.to_owned());
    }
    for (host, time) in &stored.truncated_at {
        let time = rfc3339(*time);
        gaps.push(format!(
            "Activity received from {host} since {time} is omitted because there is too much to \
             show."
        ));
    }
    gaps
}

fn describe_no_activity(host: &str, incident: &Incident) -> String {
    if !incident.needs_decision() {
        return format!(
            "{host} only sends additional activity after an alert with warning priority or higher."
        );
    }
    format!(
        "Only commands that triggered an alert are available for {host}. Either its journal is \
         disabled, or its activity hasn't arrived or is no longer stored."
    )
}
