//! Findings as the API shows, sorts and changes them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use actix_web::web;
use tiercel_alert::Fingerprint;
use tiercel_history::{Filter, Query};
use tiercel_rest as rest;
use tiercel_state::{Author, Decision, FindingStatus, Silence, TrackedFinding, UnixMillis, UserAction, rfc3339};

use super::search;
use crate::server::query;
use crate::{Api, ApiError};

/// Order of the list, the most important first.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Order {
    Priority,
    LastSeen,
    FirstSeen,
    Alerts,
}

/// A finding with its fingerprint and status.
pub(crate) type Entry = (u128, Arc<TrackedFinding>, Option<FindingStatus>);

/// Marks the findings that a new silence matches, so that they are not open until their next alert.
pub(crate) async fn silence(api: &web::Data<Api>, author: &Author, silence: &Silence) {
    if let Err(error) = try_silence(api, author, silence).await {
        let silence = silence.id;
        tracing::warn!(%error, %silence, "failed to mark findings as silenced, they are open until their next alert");
    }
}

async fn try_silence(api: &web::Data<Api>, author: &Author, silence: &Silence) -> Result<(), ApiError> {
    let filter = Filter { conditions: query::conditions(silence.matchers.iter())?, ..Filter::default() };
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

/// Replaces the numbers, times and hosts of findings by those of the alerts in a scope, if there is one. Returns whether all
/// alerts were counted.
pub(crate) async fn count_within(api: &Api, scope: Filter, findings: &mut Vec<Entry>) -> Result<bool, ApiError> {
    if scope.conditions.is_empty() {
        return Ok(true);
    }
    let wanted = findings.iter().map(|(fingerprint, ..)| *fingerprint).collect();
    let now = api.view.now();
    let query = Query { filter: scope, ..Query::default() };
    let (mut counts, complete) = search::run(api, query, move |it, query| it.findings(query, &wanted, now)).await?;
    findings.retain_mut(|(fingerprint, finding, _)| {
        counts.remove(fingerprint).map(|counts| *finding = Arc::new(finding.with_counts(counts))).is_some()
    });
    Ok(complete)
}

/// Leaves out the findings of a group that somebody has resolved: a decision about the group must not replace that.
pub(crate) fn unresolved(api: &Api, mut fingerprints: Vec<u128>) -> Vec<u128> {
    let is_resolved = |finding: &Arc<TrackedFinding>| matches!(finding.decision, Some(Decision::Resolved(_)));
    api.view.read(&mut |state| fingerprints.retain(|it| !state.tracked_finding(*it).is_some_and(is_resolved)));
    fingerprints
}

/// Returns a finding without its latest alert.
pub(crate) fn describe((fingerprint, finding, status): &Entry, now: UnixMillis) -> rest::Finding {
    let texts = |texts: &[tiercel_alert::Text]| texts.iter().map(ToString::to_string).collect();
    let (decided, classification) = match &finding.decision {
        Some(Decision::Acknowledged(it)) => (Some((&it.owner, &it.note, it.since)), None),
        Some(Decision::Resolved(it)) => (Some((&it.owner, &it.note, it.since)), Some(it.classification)),
        None => (None, None),
    };
    rest::Finding {
        fingerprint: Fingerprint(*fingerprint).to_string(),
        rule: finding.rule.to_string(),
        priority: finding.priority.name().to_owned(),
        resource: finding.resource.to_string(),
        hostnames: texts(&finding.hostnames),
        first_seen: rfc3339(finding.first_at),
        last_seen: rfc3339(finding.last_at),
        alerts: finding.alerts,
        trend: finding.trend(now).into(),
        notified: texts(&finding.notified),
        undelivered: Vec::new(),
        status: status.map(|status| status.name().to_owned()),
        owner: decided.map(|(owner, ..)| owner.to_string()),
        note: decided.map(|(_, note, _)| note.to_string()).unwrap_or_default(),
        status_since: decided.map(|(.., since)| rfc3339(since)),
        acknowledged_until: finding.acknowledgement(now).map(|it| rfc3339(it.ends_at())),
        suppressed_alerts: finding.acknowledgement(now).map(|it| it.alerts),
        classification: classification.map(|it| it.name().to_owned()),
        silence: finding.silence.filter(|_| *status == Some(FindingStatus::Silenced)).map(|id| id.to_string()),
        process_tree: None,
        latest_id: finding.latest.to_string(),
        latest: None,
    }
}

pub(crate) fn parse_fingerprint(text: &str) -> Result<u128, ApiError> {
    let hint = "32 hexadecimal digits, as in GET /api/v1/findings";
    u128::from_str_radix(text, 16)
        .map_err(|_| ApiError::parameter("fingerprint", format!("`{text}` is not a fingerprint"), hint))
}

pub(crate) fn sort_by(findings: &mut [Entry], order: Order) {
    match order {
        Order::Priority => findings.sort_by_cached_key(|(key, it, _)| (it.priority, Reverse(it.last_at), *key)),
        Order::LastSeen => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.last_at), *key)),
        Order::FirstSeen => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.first_at), *key)),
        Order::Alerts => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.alerts), *key)),
    }
}

/// Default time without alerts after which an acknowledgement expires.
const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3_600);

/// Limit for that time.
const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Parses the time without alerts after which an acknowledgement expires.
pub(crate) fn idle_timeout_ms(text: Option<&str>) -> Result<u64, ApiError> {
    let hint = "a time such as 30m or 1day, at most 30 days";
    let idle_timeout = query::parse_duration("idle_timeout", text, IDLE_TIMEOUT_DEFAULT, IDLE_TIMEOUT_MAX, hint)?;
    Ok(u64::try_from(idle_timeout.as_millis()).unwrap_or(u64::MAX))
}
