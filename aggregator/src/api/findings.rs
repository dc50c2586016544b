//! `/api/v1/findings`: all alerts with the same fingerprint as one row, with their status.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use actix_web::web;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_proto::AlertId;
use tiercel_proto::error::Chain;
use tiercel_rest as rest;

use super::acknowledgements::idle_timeout_ms;
use super::alerts::alert_json;
use super::auth::Sender;
use super::endpoint::Text;
use super::search::{self, STOPPING};
use super::silences::{apply_user_action, bounded_text};
use super::status::Consistency;
use super::stream::Position;
use super::{Api, ApiError, processes, query};
use crate::history::{Filter, HistoryAlert, Query};
use tiercel_notify::{fingerprint_text, rfc3339};
use tiercel_triage::{
    Author, Classification, Decision, FindingStatus, NewStatus, Silence, TrackedFinding, UnixMillis, UserAction,
};

/// Limit for the findings that one request changes.
const CHANGED_MAX: usize = 1_000;

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct ListQuery {
    /// `open`, `acknowledged`, `silenced` or `resolved`.
    status: Option<String>,
    /// `priority` (default), `last_seen`, `first_seen` or `alerts`.
    sort: Option<String>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Order of the list, the most important first.
#[derive(Debug, Clone, Copy)]
pub(super) enum Order {
    Priority,
    LastSeen,
    FirstSeen,
    Alerts,
}

/// A finding with its fingerprint and status.
pub(super) type Entry = (u128, Arc<TrackedFinding>, Option<FindingStatus>);

/// Lists findings. Parameters of a search select those with a matching alert.
pub(super) async fn list(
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
        query::parse(pairs.into_inner(), &["status", "sort", "cursor", "consistency"], now, principal.scope()?)?;
    let Filter { conditions, matchers, .. } = &query.filter;
    let is_search = !conditions.is_empty() || !matchers.is_empty();
    let (matching, complete) = if is_search {
        let (found, complete) = search::run(&api, query.clone(), |history, query| history.fingerprints(query)).await?;
        (Some(found), complete)
    } else {
        (None, true)
    };
    let visible = principal.filter()?;
    let page = web::block(move || {
        let head = Position::current(&api);
        let mut findings = select(&api, &query, status, matching.as_ref(), now);
        sort_by(&mut findings, order);
        let total = findings.len();
        let end = total.min(skipped.saturating_add(query.limit));
        let page = &findings[skipped.min(end)..end];
        let ids: Vec<AlertId> = page.iter().map(|(_, finding, _)| finding.latest).collect();
        let mut latest = Vec::new();
        if let Err(error) = api.find_alerts(&ids, &visible, &mut latest) {
            tracing::warn!(error = %Chain(&error), "failed to read the latest alerts of findings");
        }
        let findings: Vec<String> = page.iter().map(|entry| with_latest(&latest, entry, now)).collect();
        let next_cursor = (end < total).then(|| end.to_string());
        let document = rest::Findings { findings: Vec::new(), total, next_cursor, head: head.to_string(), complete };
        splice(&document, "findings", &format!("[{}]", findings.join(",")))
    });
    Ok(Text::new(page.await.map_err(|_| STOPPING)?))
}

/// Acknowledges, resolves or reopens findings.
pub(super) async fn set_status(
    api: web::Data<Api>,
    principal: Sender,
    posted: web::Json<rest::NewStatus>,
) -> Result<web::Json<rest::Empty>, ApiError> {
    let rest::NewStatus { fingerprints, status, classification, note, idle_timeout } = posted.into_inner();
    if fingerprints.len() > CHANGED_MAX {
        return Err(ApiError::parameter("fingerprints", "too many", format!("at most {CHANGED_MAX}")));
    }
    let fingerprints = fingerprints.iter().map(|text| parse_fingerprint(text)).collect::<Result<Vec<_>, _>>()?;
    if !principal.access.scope.is_empty() {
        let query = Query { filter: principal.filter()?, ..Query::default() };
        let (visible, _) = search::run(&api, query, |history, query| history.fingerprints(query)).await?;
        if let Some(other) = fingerprints.iter().find(|fingerprint| !visible.contains(fingerprint)) {
            let message = format!("no finding {}", fingerprint_text(*other));
            return Err(ApiError::NotFound { message, hint: "list your findings with GET /api/v1/findings" });
        }
    }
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

/// Marks the findings that a new silence matches, so that they are not open until their next alert.
pub(super) async fn silence(api: &web::Data<Api>, author: &Author, silence: &Silence) {
    if let Err(error) = try_silence(api, author, silence).await {
        let silence = silence.id;
        tracing::warn!(%error, %silence, "failed to mark findings as silenced, they are open until their next alert");
    }
}

async fn try_silence(api: &web::Data<Api>, author: &Author, silence: &Silence) -> Result<(), ApiError> {
    let filter = Filter { matchers: silence.matchers.iter().cloned().collect(), ..Filter::default() };
    let query = Query { filter, ..Query::default() };
    let (mut found, _) =
        search::run_in(api, api.history.backend(), query, |history, query| history.fingerprints(query)).await?;
    api.view.read(&mut |state| found.retain(|fingerprint| state.tracked_finding(*fingerprint).is_some()));
    let mut fingerprints: Vec<u128> = found.into_iter().collect();
    fingerprints.sort_unstable();
    if fingerprints.is_empty() {
        return Ok(());
    }
    let action = UserAction::SilenceFindings { silence: silence.id, fingerprints };
    Ok(api.view.apply_user_action(author.clone(), action).await??)
}

/// Returns a finding without its latest alert.
pub(super) fn describe((fingerprint, finding, status): &Entry, now: UnixMillis) -> rest::Finding {
    let texts = |texts: &[tiercel_detection::event::Text]| texts.iter().map(ToString::to_string).collect();
    let (decided, classification) = match &finding.decision {
        Some(Decision::Acknowledged(it)) => (Some((&it.owner, &it.note, it.since)), None),
        Some(Decision::Resolved(it)) => (Some((&it.owner, &it.note, it.since)), Some(it.classification)),
        None => (None, None),
    };
    rest::Finding {
        fingerprint: fingerprint_text(*fingerprint),
        rule: finding.rule.to_string(),
        priority: finding.priority.name().to_owned(),
        resource: finding.resource.to_string(),
        hostnames: texts(&finding.hostnames),
        first_seen: rfc3339(finding.first_at),
        last_seen: rfc3339(finding.last_at),
        alerts: finding.alerts,
        trend: finding.trend(now).into(),
        notified: texts(&finding.notified),
        status: status.map(|status| status.name().to_owned()),
        owner: decided.map(|(owner, ..)| owner.to_string()),
        note: decided.map(|(_, note, _)| note.to_string()).unwrap_or_default(),
        status_since: decided.map(|(.., since)| rfc3339(since)),
        classification: classification.map(|it| it.name().to_owned()),
        silence: finding.silence.filter(|_| *status == Some(FindingStatus::Silenced)).map(|id| id.to_string()),
        process_tree: None,
        latest_id: finding.latest.to_string(),
        latest: None,
    }
}

/// Parses a fingerprint.
pub(super) fn parse_fingerprint(text: &str) -> Result<u128, ApiError> {
    let hint = "32 hexadecimal digits, as in GET /api/v1/findings";
    u128::from_str_radix(text, 16)
        .map_err(|_| ApiError::parameter("fingerprint", format!("`{text}` is not a fingerprint"), hint))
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

pub(super) fn sort_by(findings: &mut [Entry], order: Order) {
    match order {
        Order::Priority => findings.sort_by_cached_key(|(key, it, _)| (it.priority, Reverse(it.last_at), *key)),
        Order::LastSeen => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.last_at), *key)),
        Order::FirstSeen => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.first_at), *key)),
        Order::Alerts => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.alerts), *key)),
    }
}

/// Returns a finding as JSON with its latest alert, if that is among the given ones.
fn with_latest(latest: &[HistoryAlert], entry: &Entry, now: UnixMillis) -> String {
    let latest = latest.iter().find(|alert| alert.alert_id == entry.1.latest);
    let process_tree = latest.and_then(processes::tree_id);
    let latest = latest.map_or_else(|| "null".to_owned(), alert_json);
    splice(&rest::Finding { process_tree, ..describe(entry, now) }, "latest", &latest)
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
