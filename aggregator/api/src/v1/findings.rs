//! `/api/v1/findings`: all alerts with the same fingerprint as one row, with their status.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use actix_web::web;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Fingerprint;
use tiercel_history::{HistoryAlert, Query};
use tiercel_proto::AlertId;
use tiercel_proto::error::Chain;
use tiercel_rest as rest;
use tiercel_state::{Classification, FindingStatus, NewStatus, UnixMillis, UserAction};

use crate::auth::Sender;
use crate::resources::alerts::{alert_json, tree_id};
use crate::resources::audit::apply_user_action;
use crate::resources::findings::{Entry, Order, count_within, describe, idle_timeout_ms, parse_fingerprint, sort_by};
use crate::resources::position::Position;
use crate::resources::search::{self, STOPPING};
use crate::server::body::bounded_text;
use crate::server::consistency::Consistency;
use crate::server::endpoint::Text;
use crate::server::query;
use crate::{Api, ApiError};

/// Limit for the findings that one request changes.
const CHANGED_MAX: usize = 1_000;

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Only findings with this status.
    #[schemars(extend("enum" = ["open", "acknowledged", "silenced", "resolved"]))]
    status: Option<String>,
    /// Order, descending. Default: `priority`.
    #[schemars(extend("enum" = ["priority", "last_seen", "first_seen", "alerts"]))]
    sort: Option<String>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Lists findings. Parameters of a search select those with a matching alert.
pub(crate) async fn list(
    api: web::Data<Api>,
    principal: Sender,
    pairs: web::Query<Vec<(String, String)>>,
    own: web::Query<ListQuery>,
    consistency: web::Query<Consistency>,
) -> Result<Text<rest::Findings>, ApiError> {
    consistency.wait(&api).await?;
    let ListQuery { status, sort, cursor } = own.into_inner();
    let status = status.filter(|text| !text.is_empty()).map(|text| parse_status(&text)).transpose()?;
    let order = parse_order(sort.as_deref().unwrap_or_default())?;
    let skipped = parse_cursor(cursor.as_deref().unwrap_or_default())?;
    let now = api.view.now();
    let query =
        query::parse_page(pairs.into_inner(), &["status", "sort", "cursor", "consistency"], now, principal.scope()?)?;
    let (matching, complete) = if !query.filter.conditions.is_empty() {
        let (found, complete) = search::run(&api, query.clone(), |history, query| history.fingerprints(query)).await?;
        (Some(found), complete)
    } else {
        (None, true)
    };
    let visible = principal.filter()?;
    let head = Position::current(&api);
    let reader = api.clone();
    let limit = query.limit;
    let findings = web::block(move || select(&reader, &query, status, matching.as_ref(), now));
    let mut findings = findings.await.map_err(|_| STOPPING)?;
    let complete = count_within(&api, visible.clone(), &mut findings).await? && complete;
    let page = web::block(move || {
        sort_by(&mut findings, order);
        let total = findings.len();
        let end = total.min(skipped.saturating_add(limit));
        let page = &findings[skipped.min(end)..end];
        let ids: Vec<AlertId> = page.iter().map(|(_, finding, _)| finding.latest).collect();
        let mut latest = Vec::new();
        if let Err(error) = api.find_alerts(&ids, &visible, &mut latest) {
            tracing::warn!(error = %Chain(&error), "failed to read the latest alerts of findings");
        }
        let findings = page.iter().zip(undelivered(&api, page));
        let findings: Vec<String> = findings.map(|(entry, it)| with_latest(&latest, entry, it, now)).collect();
        let next_cursor = (end < total).then(|| end.to_string());
        let document = rest::Findings { findings: Vec::new(), total, next_cursor, head: head.to_string(), complete };
        splice(&document, "findings", &format!("[{}]", findings.join(",")))
    });
    Ok(Text::new(page.await.map_err(|_| STOPPING)?))
}

/// Acknowledges, resolves or reopens findings.
pub(crate) async fn set_status(
    api: web::Data<Api>,
    principal: Sender,
    posted: web::Json<rest::NewStatus>,
) -> Result<web::Json<rest::Empty>, ApiError> {
    let rest::NewStatus { fingerprints, status, classification, note, idle_timeout } = posted.into_inner();
    if fingerprints.len() > CHANGED_MAX {
        return Err(ApiError::parameter("fingerprints", "too many", format!("at most {CHANGED_MAX}")));
    }
    let fingerprints = fingerprints.iter().map(|text| parse_fingerprint(text)).collect::<Result<Vec<_>, _>>()?;
    check_findings(&api, &principal, &fingerprints).await?;
    let note = bounded_text("note", note)?.into();
    let new_status = match parse_status(&status)? {
        FindingStatus::Open => NewStatus::Open,
        FindingStatus::Acknowledged => {
            NewStatus::Acknowledged { note, idle_timeout_ms: idle_timeout_ms(idle_timeout.as_deref())? }
        }
        FindingStatus::Resolved => {
            let name = classification.unwrap_or_default();
            let classification = Classification::ALL.into_iter().find(|known| known.name() == name);
            let hint = "true_positive, benign or false_positive";
            let classification = classification
                .ok_or_else(|| ApiError::parameter("classification", format!("`{name}` is unknown"), hint))?;
            NewStatus::Resolved { classification, note }
        }
        FindingStatus::Silenced => {
            return Err(ApiError::parameter("status", "cannot be set to silenced", "create a silence"));
        }
    };
    apply_user_action(&api, &principal, UserAction::SetStatus { fingerprints, status: new_status }).await?;
    tracing::info!(status, author = %principal.author, "status of findings changed");
    Ok(web::Json(rest::Empty {}))
}

/// Fails unless all findings exist and are visible. The state would change the others, and report success.
async fn check_findings(api: &Api, principal: &Sender, fingerprints: &[u128]) -> Result<(), ApiError> {
    api.operations.catch_up().await?;
    let mut unknown = None;
    api.view.read(&mut |state| unknown = fingerprints.iter().find(|it| state.tracked_finding(**it).is_none()));
    if !principal.access.scope.is_empty() {
        let query = Query { filter: principal.filter()?, ..Query::default() };
        let (visible, _) = search::run(api, query, |history, query| history.fingerprints(query)).await?;
        unknown = fingerprints.iter().find(|it| !visible.contains(it)).or(unknown);
    }
    let Some(unknown) = unknown else { return Ok(()) };
    let message = format!("no finding {}", Fingerprint(*unknown));
    Err(ApiError::NotFound { message, hint: "nothing has changed; list your findings with GET /api/v1/findings" })
}

fn select(
    api: &Api,
    query: &Query,
    status: Option<FindingStatus>,
    matching: Option<&HashSet<u128>>,
    now: UnixMillis,
) -> Vec<Entry> {
    let mut found: Vec<Entry> = Vec::new();
    api.view.read(&mut |state| {
        let entries = state.tracked_findings().map(|(key, finding)| (key, finding, state.status_of(finding, now)));
        let wanted = entries.filter(|(fingerprint, finding, current)| {
            status.is_none_or(|status| *current == Some(status))
                && query.since.is_none_or(|since| finding.last_at >= since)
                && query.until.is_none_or(|until| finding.first_at < until)
                && matching.is_none_or(|matching| matching.contains(fingerprint))
        });
        found.extend(wanted.map(|(key, finding, status)| (key, Arc::clone(finding), status)));
    });
    found
}

/// Returns for each finding the receivers that still lack a notification about it.
fn undelivered(api: &Api, findings: &[Entry]) -> Vec<Vec<String>> {
    let mut found: HashMap<u128, BTreeSet<String>> = findings.iter().map(|entry| (entry.0, BTreeSet::new())).collect();
    api.view.read(&mut |state| {
        for (fingerprint, receiver) in state.undelivered() {
            found.entry(fingerprint).and_modify(|receivers| receivers.extend([receiver.to_string()]));
        }
    });
    findings.iter().map(|entry| found.remove(&entry.0).into_iter().flatten().collect()).collect()
}

/// Returns a finding as JSON with its latest alert, if that is among the given ones.
fn with_latest(latest: &[HistoryAlert], entry: &Entry, undelivered: Vec<String>, now: UnixMillis) -> String {
    let latest = latest.iter().find(|alert| alert.alert_id == entry.1.latest);
    let process_tree = latest.and_then(tree_id);
    let latest = latest.map_or_else(|| "null".to_owned(), alert_json);
    splice(&rest::Finding { process_tree, undelivered, ..describe(entry, now) }, "latest", &latest)
}

/// Serializes a document and replaces the value of its key by JSON text.
fn splice(document: &impl serde::Serialize, key: &str, value: &str) -> String {
    let mut document = serde_json::to_value(document).expect("a document has text keys");
    document.as_object_mut().expect("a document is an object").remove(key);
    let text = document.to_string();
    let without_end = text.strip_suffix('}').expect("a document is an object");
    format!("{without_end},\"{key}\":{value}}}")
}

fn parse_status(text: &str) -> Result<FindingStatus, ApiError> {
    let status = FindingStatus::ALL.into_iter().find(|status| status.name() == text);
    let hint = "open, acknowledged, silenced or resolved";
    status.ok_or_else(|| ApiError::parameter("status", format!("`{text}` is unknown"), hint))
}

fn parse_order(text: &str) -> Result<Order, ApiError> {
    Ok(match text {
        "" | "priority" => Order::Priority,
        "last_seen" => Order::LastSeen,
        "first_seen" => Order::FirstSeen,
        "alerts" => Order::Alerts,
        _ => {
            let hint = "priority, last_seen, first_seen or alerts";
            return Err(ApiError::parameter("sort", format!("`{text}` is unknown"), hint));
        }
    })
}

/// The cursor is the number of findings before the page.
fn parse_cursor(text: &str) -> Result<usize, ApiError> {
    if text.is_empty() {
        return Ok(0);
    }
    text.parse()
        .map_err(|_| ApiError::parameter("cursor", format!("`{text}` is invalid"), "next_cursor of the previous page"))
}
