//! `/api/v1/findings`: stored alerts, grouped by fingerprint.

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
use crate::server::endpoint::RawJson;
use crate::server::extract::UrlQuery;
use crate::server::query;
use crate::{Api, ApiError};

/// Parameters accepted in addition to the common search parameters.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only alerts whose incident has one of these comma-separated statuses: `open`,
    /// `acknowledged`, `resolved` or `expired`.
    status: Option<String>,
    /// Field to sort by, in descending order. Default: `priority`.
    #[schemars(extend("enum" = ["priority", "last_seen", "first_seen", "alerts"]))]
    sort: Option<String>,
    /// The `next_cursor` value from the previous page.
    cursor: Option<String>,
}

/// The field to sort by, in descending order.
#[derive(Debug, Clone, Copy)]
enum SortField {
    Priority,
    LastSeen,
    FirstSeen,
    Alerts,
}

/// One page of findings.
struct Page {
    findings: Vec<Finding>,
    /// The number of findings across all pages.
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
) -> Result<RawJson<rest::Findings>, ApiError> {
    consistency.wait(&api).await?;

    let statuses = incidents::parse_statuses(parameters.status.as_deref())?;
    let sort_field = parse_sort_field(parameters.sort.as_deref().unwrap_or_default())?;
    let offset = query::parse_offset(parameters.cursor.as_deref())?;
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
    let end = offset.saturating_add(query.limit);

    // Clients pass `head` to `/api/v1/stream` to follow later changes. Read it before the findings
    // so that a client can't miss a change made between the two reads.
    let head = Position::current(&api);
    let page = search::run(&api, query, move |history, query| {
        Page::read(history, query, sort_field, offset, now)
    })
    .await?;

    let undelivered = incidents::undelivered_receivers(&api);
    let items: Vec<String> = page
        .findings
        .iter()
        .map(|finding| finding.to_json(&api, &undelivered))
        .collect();

    // The findings are already serialized, so splice them into the JSON.
    let document = rest::Findings {
        findings: Vec::new(),
        total: page.total,
        next_cursor: (end < page.total).then(|| end.to_string()),
        head: head.to_string(),
        complete: page.is_complete,
    };
    let findings = format!("[{}]", items.join(","));
    Ok(RawJson::new(splice(&document, "findings", &findings)))
}

fn status_condition(statuses: &[IncidentStatus]) -> SearchCondition {
    let names: BTreeSet<&str> = statuses.iter().map(|status| status.name()).collect();
    let condition = format!("status in ({})", Vec::from_iter(names).join(","));
    SearchCondition::parse(&condition).expect("status names should be valid in a condition")
}

impl Page {
    /// Aggregates all matching findings and loads the latest alert for each one on the requested
    /// page.
    fn read(
        history: &dyn Backend,
        query: &Query,
        sort_field: SortField,
        offset: usize,
        now: UnixMillis,
    ) -> Result<Self, HistoryError> {
        let (summaries, is_complete) = history.findings(query, now)?;
        let is_complete = is_complete && history.describe_removed(query).is_none();
        let total = summaries.len();

        let mut summaries = Vec::from_iter(summaries);
        sort(&mut summaries, sort_field);
        let summaries: Vec<_> = summaries
            .into_iter()
            .skip(offset)
            .take(query.limit)
            .collect();

        let positions: Vec<_> = summaries.iter().map(|(_, counts)| counts.newest).collect();
        let mut latest: HashMap<Fingerprint, HistoryAlert> = history
            .alerts_at(&positions)?
            .into_iter()
            .map(|alert| (alert.fingerprint, alert))
            .collect();

        // Skip a finding whose latest alert was deleted in the meantime, since its older alerts are
        // gone too.
        let findings = summaries.into_iter().filter_map(|(fingerprint, counts)| {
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

fn sort(findings: &mut [(Fingerprint, FindingCounts)], sort_field: SortField) {
    findings.sort_unstable_by_key(|(_, counts)| Reverse(counts.newest));

    // These sorts are stable, so ties remain ordered newest first.
    match sort_field {
        SortField::LastSeen => {}
        SortField::Priority => findings.sort_by_key(|(_, counts)| counts.priority),
        SortField::FirstSeen => findings.sort_by_key(|(_, counts)| Reverse(counts.oldest)),
        SortField::Alerts => findings.sort_by_key(|(_, counts)| Reverse(counts.alerts)),
    }
}

impl Finding {
    /// Serializes the finding, splicing in its latest alert verbatim. `undelivered` maps each
    /// incident to the receivers with undelivered notifications.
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

/// Recomputes an alert's resource, which the history doesn't store.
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

/// Serializes `document` with `key` set to `raw_json`.
fn splice(document: &impl serde::Serialize, key: &str, raw_json: &str) -> String {
    let mut document = serde_json::to_value(document).expect("document keys should be strings");
    document
        .as_object_mut()
        .expect("document should be a JSON object")
        .remove(key);

    let text = document.to_string();
    let prefix = text
        .strip_suffix('}')
        .expect("document should be a JSON object");
    format!("{prefix},\"{key}\":{raw_json}}}")
}

fn parse_sort_field(text: &str) -> Result<SortField, ApiError> {
    Ok(match text {
        "" | "priority" => SortField::Priority,
        "last_seen" => SortField::LastSeen,
        "first_seen" => SortField::FirstSeen,
        "alerts" => SortField::Alerts,
        _ => {
            let hint = "expected priority, last_seen, first_seen or alerts";
            return Err(ApiError::invalid_parameter(
                "sort",
                format!("unknown value `{text}`"),
                hint,
            ));
        }
    })
}
