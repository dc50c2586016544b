//! `/api/v1/queue`: what needs a decision, whatever its age.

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
use crate::resources::findings::{self, Entry};
use crate::resources::search::STOPPING;
use crate::resources::to_rest;
use crate::resources::{alerts, incidents};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Limit for the rows of a section. Nobody reads more before deciding about these.
const ROWS_MAX: usize = 50;
/// Limit for the items of a row. After a decision about these, the row has the next ones.
const ITEMS_MAX: usize = 500;

/// An incident, or a finding that is part of none.
struct Item<'a> {
    incident: Option<&'a Incident>,
    findings: Vec<&'a Entry>,
    status: FindingStatus,
    priority: Priority,
    last_at: UnixMillis,
}

/// Items with the same activity, the latest first.
type Row<'a> = Vec<Item<'a>>;

/// Returns the queue. Parameters of a search select what has a matching alert.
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
    let mut waiting = Vec::new();
    api.view.read(&mut |state| {
        let statuses = incidents
            .iter()
            .map(|it| (Arc::clone(it), state.status_of_incident(&it.findings, now)));
        waiting.extend(statuses.filter(|(_, status)| *status <= Acknowledged));
    });
    let members: FxHashSet<Fingerprint> = waiting
        .iter()
        .flat_map(|(it, _)| &it.findings)
        .map(|it| it.fingerprint)
        .collect();
    let mut entries = findings::select(&api, |key, status| {
        matches!(status, Some(Open | Acknowledged)) || members.contains(&key)
    });
    let (latest, are_findings_complete) =
        findings::count_within(&api, &query, &mut entries).await?;
    let queue = spawn_blocking(move || {
        let mut sections: [Vec<Row<'_>>; 3] = Default::default();
        for row in rows(items(&waiting, &entries, &members)) {
            sections[if row[0].status == Acknowledged {
                2
            } else {
                usize::from(row[0].incident.is_none())
            }]
            .push(row);
        }
        let shown = sections
            .iter()
            .flat_map(|rows| rows.iter().take(ROWS_MAX))
            .filter(|row| has_example(row));
        let alerts = findings::read_latest(&api, shown.map(|row| row[0].findings[0]), &latest);
        let undelivered = findings::undelivered(&api);
        let [incidents, findings, acknowledged] = sections.map(|rows| rest::QueueSection {
            rows: rows
                .iter()
                .take(ROWS_MAX)
                .map(|row| describe(row, &alerts, &undelivered))
                .collect(),
            total: rows.len(),
            items: rows.iter().map(Vec::len).sum(),
        });
        rest::Queue {
            incidents,
            findings,
            acknowledged,
            complete: are_incidents_complete && are_findings_complete,
        }
    });
    Ok(Json(queue.await.map_err(|_| STOPPING)?))
}

fn items<'a>(
    incidents: &'a [(Arc<Incident>, FindingStatus)],
    entries: &'a [Entry],
    members: &FxHashSet<Fingerprint>,
) -> Vec<Item<'a>> {
    let by_fingerprint: FxHashMap<Fingerprint, &Entry> =
        entries.iter().map(|entry| (entry.0, entry)).collect();
    let incidents = incidents.iter().map(|(incident, status)| Item {
        incident: Some(incident),
        findings: incident
            .findings
            .iter()
            .filter_map(|it| by_fingerprint.get(&it.fingerprint).copied())
            .collect(),
        status: *status,
        priority: incident.priority,
        last_at: incident.last_at,
    });
    let others = entries
        .iter()
        .filter(|entry| !members.contains(&entry.0))
        .filter_map(|entry @ (_, finding, status)| {
            Some(Item {
                incident: None,
                findings: vec![entry],
                status: (*status)?,
                priority: finding.priority,
                last_at: finding.last_at,
            })
        });
    incidents
        .filter(|item| !item.findings.is_empty())
        .chain(others)
        .collect()
}

/// Combines items with the same activity, and sorts by priority, number of tactics and the latest
/// alert. The number of alerts says nothing: noise has the most.
fn rows(mut items: Vec<Item<'_>>) -> Vec<Row<'_>> {
    items.sort_by_key(|item| (Reverse(item.last_at), item.findings[0].0));
    let mut rows: FxHashMap<_, Row<'_>> = FxHashMap::default();
    for item in items {
        let keys = item
            .findings
            .iter()
            .map(|(_, finding, _)| finding.spread_key);
        rows.entry((
            item.status,
            item.incident.is_some(),
            keys.collect::<BTreeSet<_>>(),
        ))
        .or_default()
        .push(item);
    }
    let mut rows: Vec<Row<'_>> = rows.into_values().collect();
    rows.sort_by_cached_key(|row| {
        (
            priority(row),
            Reverse(tactics(row).names().count()),
            Reverse(row[0].last_at),
            row[0].findings[0].0,
        )
    });
    rows
}

/// The name of a single incident says enough.
fn has_example(row: &Row<'_>) -> bool {
    row.len() > 1 || row[0].incident.is_none()
}

fn priority(row: &Row<'_>) -> Priority {
    row.iter()
        .map(|item| item.priority)
        .min()
        .unwrap_or(Priority::Debug)
}

fn tactics(row: &Row<'_>) -> Tactics {
    row.iter()
        .filter_map(|item| item.incident)
        .fold(Tactics::default(), |all, it| all.union(it.tactics))
}

fn describe(
    row: &Row<'_>,
    latest: &HashMap<Fingerprint, HistoryAlert>,
    undelivered: &HashMap<Fingerprint, BTreeSet<String>>,
) -> rest::QueueRow {
    let (newest, findings) = (&row[0], || row.iter().flat_map(|item| &item.findings));
    let mut rules = Vec::from_iter(
        newest
            .findings
            .iter()
            .map(|(_, finding, _)| finding.rule.to_string()),
    );
    let mut known = HashSet::new();
    rules.retain(|rule| known.insert(rule.clone()));
    let describe_finding = |(fingerprint, finding, status): &&Entry| rest::IncidentFinding {
        fingerprint: fingerprint.to_string(),
        rule: finding.rule.to_string(),
        priority: to_rest::priority(finding.priority),
        status: status.map(to_rest::finding_status),
    };
    let describe_item = |item: &Item<'_>| {
        let (fingerprint, finding, _) = item.findings[0];
        let alert_id = latest
            .get(fingerprint)
            .map_or(finding.latest, |alert| alert.alert_id);
        let unresolved = item
            .findings
            .iter()
            .filter(|(.., status)| *status != Some(Resolved));
        rest::QueueItem {
            id: item.incident.map_or(alert_id, |it| it.id).to_string(),
            name: item
                .incident
                .map_or(&finding.resource, |it| &it.name)
                .to_string(),
            findings: unresolved.map(describe_finding).collect(),
            has_more_findings: item.incident.is_some_and(|it| it.has_more_findings),
            last_seen: rfc3339(item.last_at),
        }
    };
    let first_at = |item: &Item<'_>| {
        item.incident
            .map_or(item.findings[0].1.first_at, |it| it.first_at)
    };
    let oldest = row
        .iter()
        .min_by_key(|item| (first_at(item), item.findings[0].0))
        .unwrap_or(newest);
    let decision = findings()
        .filter_map(|(_, finding, _)| finding.decision.as_ref())
        .max_by_key(|it| it.since());
    let receivers: BTreeSet<&String> = findings()
        .filter_map(|entry| undelivered.get(&entry.0))
        .flatten()
        .collect();
    rest::QueueRow {
        key: oldest
            .incident
            .map_or_else(|| oldest.findings[0].0.to_string(), |it| it.id.to_string()),
        kind: if newest.incident.is_some() {
            rest::QueueRowKind::Incident
        } else {
            rest::QueueRowKind::Finding
        },
        priority: to_rest::priority(priority(row)),
        rules,
        tactics: tactics(row).names().map(str::to_owned).collect(),
        owner: decision
            .filter(|_| newest.status == Acknowledged)
            .map(|it| it.owner().to_string()),
        first_seen: rfc3339(first_at(oldest)),
        last_seen: rfc3339(newest.last_at),
        alerts: row
            .iter()
            .map(|item| {
                item.incident
                    .map_or(item.findings[0].1.alerts, |it| it.alerts)
            })
            .sum(),
        undelivered: receivers.into_iter().cloned().collect(),
        latest: latest
            .get(&newest.findings[0].0)
            .filter(|_| has_example(row))
            .map(alerts::describe),
        items: row.iter().take(ITEMS_MAX).map(describe_item).collect(),
        total: row.len(),
    }
}
