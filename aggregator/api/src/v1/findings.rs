//! `/api/v1/findings`: the alerts in the history that have the same fingerprint, as one row.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, Fingerprint};
use tiercel_detection::search::SearchCondition;
use tiercel_history::{Backend, FindingCounts, HistoryAlert, HistoryError, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{AlertOutcome, Incident, IncidentStatus, StoredAlert, UnixMillis, rfc3339};

use crate::auth::Principal;
use crate::resources::alerts::{alert_json, tree_id};
use crate::resources::position::Position;
use crate::resources::{incidents, search, to_rest};
use crate::server::consistency::Consistency;
use crate::server::endpoint::Text;
use crate::server::extract::UrlQuery;
use crate::server::query;
use crate::{Api, ApiError};

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only the alerts of incidents with this status: `open`, `acknowledged`, `resolved` or
    /// `expired`. Separate several by commas.
    status: Option<String>,
    /// Order, descending. Default: `priority`.
    #[schemars(extend("enum" = ["priority", "last_seen", "first_seen", "alerts"]))]
    sort: Option<String>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Order of the list, the most important first.
#[derive(Debug, Clone, Copy)]
enum Order {
    Priority,
    LastSeen,
    FirstSeen,
    Alerts,
}

/// One page of the findings that a search has counted.
struct Page {
    findings: Vec<Finding>,
    /// The number of findings on all pages.
    total: usize,
    is_complete: bool,
}

struct Finding {
    fingerprint: Fingerprint,
    counts: FindingCounts,
    /// The latest matching alert.
    latest: HistoryAlert,
}

/// Lists the findings that have a matching alert. Only the matching alerts are counted.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Text<rest::Findings>, ApiError> {
    consistency.wait(&api).await?;

    let statuses = incidents::parse_statuses(parameters.status.as_deref())?;
    let order = parse_order(parameters.sort.as_deref().unwrap_or_default())?;
    let skipped = query::parse_offset(parameters.cursor.as_deref())?;
    let now = api.view.now();
    let mut query = query::parse_page(
        pairs,
        &["status", "sort", "cursor", "consistency"],
        now,
        principal.scope()?,
    )?;
    query
        .filter
        .conditions
        .extend(statuses.as_deref().map(status_condition));
    let end = skipped.saturating_add(query.limit);

    // A client continues the stream at `head`. It is read before the findings, so that the client
    // misses no change.
    let head = Position::current(&api);
    let page = search::run(&api, query, move |history, query| {
        Page::read(history, query, order, skipped, now)
    })
    .await?;

    let undelivered = incidents::undelivered(&api);
    let texts: Vec<String> = page
        .findings
        .iter()
        .map(|finding| finding.to_json(&api, &undelivered))
        .collect();

    // The findings are already JSON, so they are inserted into the text of the document.
    let document = rest::Findings {
        findings: Vec::new(),
        total: page.total,
        next_cursor: (end < page.total).then(|| end.to_string()),
        head: head.to_string(),
        complete: page.is_complete,
    };
    let findings = format!("[{}]", texts.join(","));
    Ok(Text::new(splice(&document, "findings", &findings)))
}

fn status_condition(statuses: &[IncidentStatus]) -> SearchCondition {
    let names: BTreeSet<&str> = statuses.iter().map(|status| status.name()).collect();
    let condition = format!("status in ({})", Vec::from_iter(names).join(","));
    SearchCondition::parse(&condition).expect("the name of a status is a word")
}

impl Page {
    /// Counts all findings of the query, and reads the latest alerts of those on the page.
    fn read(
        history: &dyn Backend,
        query: &Query,
        order: Order,
        skipped: usize,
        now: UnixMillis,
    ) -> Result<Self, HistoryError> {
        let (counted, is_complete) = history.findings(query, now)?;
        let total = counted.len();

        let mut counted = Vec::from_iter(counted);
        sort(&mut counted, order);
        let counted: Vec<_> = counted
            .into_iter()
            .skip(skipped)
            .take(query.limit)
            .collect();

        let positions: Vec<_> = counted.iter().map(|(_, counts)| counts.newest).collect();
        let mut latest: HashMap<Fingerprint, HistoryAlert> = history
            .alerts_at(&positions)?
            .into_iter()
            .map(|alert| (alert.fingerprint, alert))
            .collect();

        // A finding whose latest alert has left the history meanwhile has no alerts any more.
        let findings = counted.into_iter().filter_map(|(fingerprint, counts)| {
            Some(Finding {
                fingerprint,
                counts,
                latest: latest.remove(&fingerprint)?,
            })
        });
        Ok(Self {
            findings: findings.collect(),
            total,
            is_complete,
        })
    }
}

fn sort(findings: &mut [(Fingerprint, FindingCounts)], order: Order) {
    findings.sort_unstable_by_key(|(_, counts)| Reverse(counts.newest));

    // These sorts are stable, so that the latest of equal findings stays first.
    match order {
        Order::LastSeen => {}
        Order::Priority => findings.sort_by_key(|(_, counts)| counts.priority),
        Order::FirstSeen => findings.sort_by_key(|(_, counts)| Reverse(counts.oldest)),
        Order::Alerts => findings.sort_by_key(|(_, counts)| Reverse(counts.alerts)),
    }
}

impl Finding {
    /// Returns the finding as JSON. Its latest alert is inserted as text, so that it remains as
    /// stored. `undelivered` has the receivers that lack a notification about each incident.
    fn to_json(&self, api: &Api, undelivered: &HashMap<AlertId, BTreeSet<String>>) -> String {
        let Self { counts, latest, .. } = self;
        let incident = latest.incident.and_then(|id| incidents::get(api, id));
        let silence = if let AlertOutcome::Silenced { by, .. } = &latest.outcome {
            Some(by.to_string())
        } else {
            None
        };

        let finding = rest::Finding {
            fingerprint: self.fingerprint.to_string(),
            rule: latest.rule.to_string(),
            priority: to_rest::priority(counts.priority),
            resource: resource(latest),
            hostnames: counts.hostnames.iter().cloned().collect(),
            first_seen: rfc3339(counts.oldest.received_at),
            last_seen: rfc3339(counts.newest.received_at),
            alerts: counts.alerts,
            trend: counts.trend.into(),
            incident: incident.map(|incident| describe_incident(&incident, undelivered)),
            silence,
            process_tree: tree_id(latest),
            latest: None,
        };
        splice(&finding, "latest", &alert_json(latest))
    }
}

/// Derives the resource of an alert again, because the history does not store it.
fn resource(stored: &HistoryAlert) -> String {
    let Ok(alert) = Alert::from_falco_json(&stored.alert_json) else {
        return String::new();
    };

    let routed = StoredAlert::new(&alert, stored.sender.clone(), Default::default());
    routed.resource.to_string()
}

fn describe_incident(
    incident: &Incident,
    undelivered: &HashMap<AlertId, BTreeSet<String>>,
) -> rest::FindingIncident {
    let receivers = undelivered.get(&incident.id).into_iter().flatten();
    rest::FindingIncident {
        id: incident.id.to_string(),
        name: incident.origin.to_string(),
        status: incident
            .is_listed()
            .then(|| to_rest::incident_status(incident.status)),
        assignee: incident.assignee.as_deref().map(str::to_owned),
        classification: incident.classification.map(to_rest::classification),
        undelivered: receivers.cloned().collect(),
    }
}

/// Serializes a document, with `value` as the value of `key`. `value` is already JSON text.
fn splice(document: &impl serde::Serialize, key: &str, value: &str) -> String {
    let mut document = serde_json::to_value(document).expect("a document has text keys");
    document
        .as_object_mut()
        .expect("a document is an object")
        .remove(key);

    let text = document.to_string();
    let without_end = text.strip_suffix('}').expect("a document is an object");
    format!("{without_end},\"{key}\":{value}}}")
}

fn parse_order(text: &str) -> Result<Order, ApiError> {
    Ok(match text {
        "" | "priority" => Order::Priority,
        "last_seen" => Order::LastSeen,
        "first_seen" => Order::FirstSeen,
        "alerts" => Order::Alerts,
        _ => {
            let hint = "priority, last_seen, first_seen or alerts";
            return Err(ApiError::parameter(
                "sort",
                format!("`{text}` is unknown"),
                hint,
            ));
        }
    })
}
