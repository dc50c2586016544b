//! `/api/v1/queue`: the incidents and findings that need a decision, whatever their age.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use axum::extract::State;
use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_alert::{Fingerprint, Priority, Tactics};
use tiercel_history::HistoryAlert;
use tiercel_rest as rest;
use tiercel_state::FindingStatus::{self, Acknowledged, Open, Resolved};
use tiercel_state::{Incident, UnixMillis, rfc3339};
use tokio::task::spawn_blocking;

use crate::auth::Principal;
use crate::resources::findings::{self, Entry, Latest};
use crate::resources::search::STOPPING;
use crate::resources::{alerts, incidents, to_rest};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Limit for the rows of a section. A user decides about these rows before reading more.
const ROWS_MAX: usize = 50;
/// Limit for the items of a row. After a decision about these items, the row shows the next ones.
const ITEMS_MAX: usize = 500;

/// An incident, or a finding that is not part of an incident in the queue.
struct Item<'a> {
    incident: Option<&'a Incident>,
    /// The findings of the incident, or the single finding. The list is never empty.
    findings: Vec<&'a Entry>,
    status: FindingStatus,
    priority: Priority,
    last_at: UnixMillis,
}

impl<'a> Item<'a> {
    fn first_finding(&self) -> &'a Entry {
        self.findings[0]
    }

    fn first_at(&self) -> UnixMillis {
        match self.incident {
            Some(incident) => incident.first_at,
            None => self.first_finding().finding.first_at,
        }
    }

    fn alerts(&self) -> u64 {
        match self.incident {
            Some(incident) => incident.alerts,
            None => self.first_finding().finding.alerts,
        }
    }
}

/// Items with the same activity on different resources, the latest first. A row is never empty.
type Row<'a> = Vec<Item<'a>>;

/// Returns the queue. With search parameters, it has only the items with a matching alert.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Queue>, ApiError> {
    consistency.wait(&api).await?;
    let now = api.view.now();
    let query = query::parse(pairs, &["consistency"], now, principal.scope()?)?;

    let (incidents, are_incidents_complete) = incidents::within(&api, &query).await?;
    let mut waiting: Vec<(Arc<Incident>, FindingStatus)> = Vec::new();
    api.view.read(&mut |state| {
        for incident in &incidents {
            let status = state.status_of_incident(&incident.findings, now);
            if matches!(status, Open | Acknowledged) {
                waiting.push((Arc::clone(incident), status));
            }
        }
    });

    // The queue has the open and acknowledged findings. It also needs the findings of the waiting
    // incidents, whatever their own status is.
    let in_incidents: FxHashSet<Fingerprint> = waiting
        .iter()
        .flat_map(|(incident, _)| &incident.findings)
        .map(|finding| finding.fingerprint)
        .collect();
    let mut entries = findings::select(&api, |fingerprint, status| {
        matches!(status, Some(Open | Acknowledged)) || in_incidents.contains(&fingerprint)
    });
    let (latest, are_findings_complete) =
        findings::count_within(&api, &query, &mut entries).await?;

    let complete = are_incidents_complete && are_findings_complete;
    let queue = spawn_blocking(move || {
        // An item is an incident or a single finding. Items with the same activity share a row.
        let rows = rows(items(&waiting, &entries, &in_incidents));
        describe_queue(&api, rows, &latest, complete)
    });
    Ok(Json(queue.await.map_err(|_| STOPPING)?))
}

/// Returns an item for each incident, and for each finding that is not in one of these incidents.
/// `entries` are the findings that may be shown, so an incident without any of them is left out.
/// `in_incidents` has the fingerprints of all findings of `incidents`.
fn items<'a>(
    incidents: &'a [(Arc<Incident>, FindingStatus)],
    entries: &'a [Entry],
    in_incidents: &FxHashSet<Fingerprint>,
) -> Vec<Item<'a>> {
    let by_fingerprint: FxHashMap<Fingerprint, &Entry> = entries
        .iter()
        .map(|entry| (entry.fingerprint, entry))
        .collect();
    let mut items = Vec::new();

    for (incident, status) in incidents {
        let findings: Vec<&Entry> = incident
            .findings
            .iter()
            .filter_map(|finding| by_fingerprint.get(&finding.fingerprint).copied())
            .collect();
        if !findings.is_empty() {
            items.push(Item {
                incident: Some(incident.as_ref()),
                findings,
                status: *status,
                priority: incident.priority,
                last_at: incident.last_at,
            });
        }
    }

    for entry in entries {
        if let Some(status) = entry.status
            && !in_incidents.contains(&entry.fingerprint)
        {
            items.push(Item {
                incident: None,
                findings: vec![entry],
                status,
                priority: entry.finding.priority,
                last_at: entry.finding.last_at,
            });
        }
    }
    items
}

/// Combines items with the same activity into rows. The rows are sorted by priority, then by the
/// number of tactics, then by their latest alert. The number of alerts is ignored, because noise
/// has the most alerts.
fn rows(mut items: Vec<Item<'_>>) -> Vec<Row<'_>> {
    items.sort_by_key(|item| (Reverse(item.last_at), item.first_finding().fingerprint));

    let mut rows: FxHashMap<_, Row<'_>> = FxHashMap::default();
    for item in items {
        let activity: BTreeSet<_> = item
            .findings
            .iter()
            .map(|entry| entry.finding.spread_key)
            .collect();
        let key = (item.status, item.incident.is_some(), activity);
        rows.entry(key).or_default().push(item);
    }

    let mut rows: Vec<Row<'_>> = rows.into_values().collect();
    rows.sort_by_cached_key(|row| {
        (
            priority(row),
            Reverse(tactics(row).names().count()),
            Reverse(row[0].last_at),
            row[0].first_finding().fingerprint,
        )
    });
    rows
}

/// Returns whether a row shows an alert as an example. A row with a single incident does not,
/// because the name of the incident says enough.
fn has_example(row: &Row<'_>) -> bool {
    row.len() > 1 || row[0].incident.is_none()
}

/// Returns the most severe priority in a row.
fn priority(row: &Row<'_>) -> Priority {
    row.iter()
        .map(|item| item.priority)
        .min()
        .unwrap_or(Priority::Debug)
}

fn tactics(row: &Row<'_>) -> Tactics {
    row.iter()
        .filter_map(|item| item.incident)
        .fold(Tactics::default(), |all, incident| {
            all.union(incident.tactics)
        })
}

/// Divides the rows into the sections of the queue, and reads their example alerts. This function
/// blocks.
fn describe_queue(api: &Api, rows: Vec<Row<'_>>, latest: &Latest, complete: bool) -> rest::Queue {
    let (acknowledged, open): (Vec<_>, Vec<_>) = rows
        .into_iter()
        .partition(|row| row[0].status == Acknowledged);
    let (open_incidents, open_findings): (Vec<_>, Vec<_>) =
        open.into_iter().partition(|row| row[0].incident.is_some());

    let example_findings = [&open_incidents, &open_findings, &acknowledged]
        .into_iter()
        .flat_map(|section| section.iter().take(ROWS_MAX))
        .filter(|row| has_example(row))
        .map(|row| row[0].first_finding());
    let examples = findings::read_latest(api, example_findings, latest);
    let undelivered = findings::undelivered(api);

    rest::Queue {
        incidents: describe_section(&open_incidents, &examples, &undelivered),
        findings: describe_section(&open_findings, &examples, &undelivered),
        acknowledged: describe_section(&acknowledged, &examples, &undelivered),
        complete,
    }
}

fn describe_section(
    rows: &[Row<'_>],
    examples: &HashMap<Fingerprint, HistoryAlert>,
    undelivered: &HashMap<Fingerprint, BTreeSet<String>>,
) -> rest::QueueSection {
    let shown = rows.iter().take(ROWS_MAX);
    rest::QueueSection {
        rows: shown
            .map(|row| describe_row(row, examples, undelivered))
            .collect(),
        total: rows.len(),
        items: rows.iter().map(Vec::len).sum(),
    }
}

/// Converts a row of the queue for the response. A row is a list of similar items, newest first.
/// For each finding, `examples` has one alert, and `undelivered` has the receivers that still lack
/// a notification.
fn describe_row(
    row: &Row<'_>,
    examples: &HashMap<Fingerprint, HistoryAlert>,
    undelivered: &HashMap<Fingerprint, BTreeSet<String>>,
) -> rest::QueueRow {
    let newest = &row[0];
    let oldest = row
        .iter()
        .min_by_key(|item| (item.first_at(), item.first_finding().fingerprint))
        .unwrap_or(newest);

    // The key comes from the oldest item, so that it stays the same when the row gets new items.
    let key = match oldest.incident {
        Some(incident) => incident.id.to_string(),
        None => oldest.first_finding().fingerprint.to_string(),
    };
    let kind = match newest.incident {
        Some(_) => rest::QueueRowKind::Incident,
        None => rest::QueueRowKind::Finding,
    };

    let entries = || row.iter().flat_map(|item| &item.findings);
    let latest_decision = entries()
        .filter_map(|entry| entry.finding.decision.as_ref())
        .max_by_key(|decision| decision.since());
    let receivers: BTreeSet<&String> = entries()
        .filter_map(|entry| undelivered.get(&entry.fingerprint))
        .flatten()
        .collect();
    let example = examples.get(&newest.first_finding().fingerprint);

    rest::QueueRow {
        key,
        kind,
        priority: to_rest::priority(priority(row)),
        rules: distinct_rules(newest),
        tactics: tactics(row).names().map(str::to_owned).collect(),
        // Only an acknowledged row has an owner: the user who made the latest decision.
        owner: latest_decision
            .filter(|_| newest.status == Acknowledged)
            .map(|decision| decision.owner().to_string()),
        first_seen: rfc3339(oldest.first_at()),
        last_seen: rfc3339(newest.last_at),
        alerts: row.iter().map(|item| item.alerts()).sum(),
        undelivered: receivers.into_iter().cloned().collect(),
        latest: example.filter(|_| has_example(row)).map(alerts::describe),
        items: row
            .iter()
            .take(ITEMS_MAX)
            .map(|item| describe_item(item, examples))
            .collect(),
        total: row.len(),
    }
}

/// Returns the rules of an item in the order of its findings, each rule once.
fn distinct_rules(item: &Item<'_>) -> Vec<String> {
    let mut seen = HashSet::new();
    item.findings
        .iter()
        .map(|entry| entry.finding.rule.to_string())
        .filter(|rule| seen.insert(rule.clone()))
        .collect()
}

/// Converts an item of the queue, which is an incident or a single finding, for the response. A
/// single finding gets the ID of its alert in `examples`, or else of its latest alert.
fn describe_item(
    item: &Item<'_>,
    examples: &HashMap<Fingerprint, HistoryAlert>,
) -> rest::QueueItem {
    let (id, name) = match item.incident {
        Some(incident) => (incident.id, &incident.name),
        None => {
            let entry = item.first_finding();
            let example = examples.get(&entry.fingerprint);
            let id = example.map_or(entry.finding.latest, |alert| alert.alert_id);
            (id, &entry.finding.resource)
        }
    };

    let unresolved = item
        .findings
        .iter()
        .filter(|entry| entry.status != Some(Resolved));
    let findings = unresolved.map(|entry| rest::IncidentFinding {
        fingerprint: entry.fingerprint.to_string(),
        rule: entry.finding.rule.to_string(),
        priority: to_rest::priority(entry.finding.priority),
        status: entry.status.map(to_rest::finding_status),
    });

    rest::QueueItem {
        id: id.to_string(),
        name: name.to_string(),
        findings: findings.collect(),
        has_more_findings: item
            .incident
            .is_some_and(|incident| incident.has_more_findings),
        last_seen: rfc3339(item.last_at),
    }
}
