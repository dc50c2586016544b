//! Findings as the API shows, sorts and changes them.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tiercel_alert::Fingerprint;
use tiercel_history::{Cursor, Filter, FindingCounts, HistoryAlert, Query};
use tiercel_proto::error::Chain;
use tiercel_rest as rest;
use tiercel_state::{
    Author, Classification, Decision, FindingStatus, NewStatus, Silence, TrackedFinding,
    UnixMillis, UserAction, rfc3339,
};

use super::search;
use crate::resources::to_rest;
use crate::server::body::bounded_text;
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
pub(crate) type Entry = (Fingerprint, Arc<TrackedFinding>, Option<FindingStatus>);

/// Marks the findings that a new silence matches, so that they are not open until their next alert.
pub(crate) async fn silence(api: &Arc<Api>, author: &Author, silence: &Silence) {
    if let Err(error) = try_silence(api, author, silence).await {
        let silence = silence.id;
        tracing::warn!(%error, %silence, "failed to mark findings as silenced, they are open until their next alert");
    }
}

async fn try_silence(api: &Arc<Api>, author: &Author, silence: &Silence) -> Result<(), ApiError> {
    let filter = Filter {
        conditions: query::conditions(silence.matchers.iter())?,
        ..Filter::default()
    };
    let query = Query {
        filter,
        ..Query::default()
    };
    let (mut found, _) = search::run_in(api, api.history.backend(), query, |history, query| {
        history.fingerprints(query)
    })
    .await?;
    api.view.read(&mut |state| {
        found.retain(|fingerprint| state.tracked_finding(*fingerprint).is_some())
    });
    let mut fingerprints: Vec<Fingerprint> = found.into_iter().collect();
    fingerprints.sort_unstable();
    if fingerprints.is_empty() {
        return Ok(());
    }
    let action = UserAction::SilenceFindings {
        silence: silence.id,
        fingerprints,
    };
    Ok(api.view.apply_user_action(author.clone(), action).await??)
}

/// Positions of the latest alerts of findings.
pub(crate) type Latest = HashMap<Fingerprint, Cursor>;

/// Replaces the numbers, times and hosts of findings by those of their alerts within a search, and
/// removes findings without such an alert. Returns the latest alerts of those that have changed,
/// and whether all alerts were counted.
pub(crate) async fn count_within(
    api: &Api,
    query: &Query,
    findings: &mut Vec<Entry>,
) -> Result<(Latest, bool), ApiError> {
    let is_in_range = |at| {
        query.since.is_none_or(|since| at >= since) && query.until.is_none_or(|until| at < until)
    };
    let has_condition = !query.filter.conditions.is_empty() || query.after.is_some();
    let is_whole = |finding: &TrackedFinding| {
        !has_condition && is_in_range(finding.first_at) && is_in_range(finding.last_at)
    };
    findings.retain(|(_, it, _)| {
        query.since.is_none_or(|since| it.last_at >= since)
            && query.until.is_none_or(|until| it.first_at < until)
    });
    let mut latest = Latest::new();
    if findings.iter().all(|(_, finding, _)| is_whole(finding)) {
        return Ok((latest, true));
    }
    let now = api.view.now();
    let (mut counted, complete) =
        search::run(api, query.clone(), move |it, query| it.findings(query, now)).await?;
    findings.retain_mut(|(fingerprint, finding, _)| {
        let counted = counted.remove(fingerprint).filter(|_| !is_whole(finding));
        let Some(FindingCounts { counts, newest, .. }) = counted else {
            return is_whole(finding);
        };
        *finding = Arc::new(finding.with_counts(counts));
        latest.insert(*fingerprint, newest);
        true
    });
    Ok((latest, complete))
}

/// Returns the findings whose status is wanted.
pub(crate) fn select(
    api: &Api,
    is_wanted: impl Fn(Fingerprint, Option<FindingStatus>) -> bool,
) -> Vec<Entry> {
    let (now, mut found) = (api.view.now(), Vec::new());
    api.view.read(&mut |state| {
        let entries = state
            .tracked_findings()
            .map(|(key, finding)| (key, finding, state.status_of(finding, now)));
        let wanted = entries.filter(|(key, _, status)| is_wanted(*key, *status));
        found.extend(wanted.map(|(key, finding, status)| (key, Arc::clone(finding), status)));
    });
    found
}

/// Reads the latest alerts of findings, as far as the history has them. Call it where blocking is
/// permitted.
pub(crate) fn read_latest<'a>(
    api: &Api,
    findings: impl Iterator<Item = &'a Entry>,
    latest: &Latest,
) -> HashMap<Fingerprint, HistoryAlert> {
    let (mut ids, mut positions, mut found) = (Vec::new(), Vec::new(), Vec::new());
    for (fingerprint, finding, _) in findings {
        match latest.get(fingerprint) {
            Some(position) => positions.push(*position),
            None => ids.push(finding.latest),
        }
    }
    let result = api
        .find_alerts(&ids, &Filter::default(), &mut found)
        .and_then(|()| api.backend.alerts_at(&positions));
    match result {
        Ok(alerts) => found.extend(alerts),
        Err(error) => {
            tracing::warn!(error = %Chain(&error), "failed to read the latest alerts of findings")
        }
    }
    found
        .into_iter()
        .map(|alert| (alert.fingerprint, alert))
        .collect()
}

/// Returns for each finding the receivers that still lack a notification about it.
pub(crate) fn undelivered(api: &Api) -> HashMap<Fingerprint, BTreeSet<String>> {
    let mut found: HashMap<Fingerprint, BTreeSet<String>> = HashMap::new();
    api.view.read(&mut |state| {
        state.undelivered().for_each(|(key, receiver)| {
            found.entry(key).or_default().extend([receiver.to_string()])
        });
    });
    found
}

pub(crate) fn parse_status(text: &str) -> Result<FindingStatus, ApiError> {
    let status = FindingStatus::ALL
        .into_iter()
        .find(|status| status.name() == text);
    let hint = "open, acknowledged, silenced or resolved";
    status.ok_or_else(|| ApiError::parameter("status", format!("`{text}` is unknown"), hint))
}

/// Parses the status that a person sets.
pub(crate) fn new_status(
    status: &rest::TargetStatus,
    classification: Option<rest::Classification>,
    note: String,
    idle_timeout_ms: u64,
) -> Result<NewStatus, ApiError> {
    let note = bounded_text("note", note)?.into();
    match parse_status(status.as_str())? {
        FindingStatus::Open => Ok(NewStatus::Open),
        FindingStatus::Acknowledged => Ok(NewStatus::Acknowledged {
            note,
            idle_timeout_ms,
        }),
        FindingStatus::Resolved => {
            let name = classification.unwrap_or_default();
            let classification = Classification::ALL
                .into_iter()
                .find(|known| known.name() == name.as_str());
            let hint = "true_positive, benign or false_positive";
            let classification = classification.ok_or_else(|| {
                ApiError::parameter("classification", format!("`{name}` is unknown"), hint)
            })?;
            Ok(NewStatus::Resolved {
                classification,
                note,
            })
        }
        FindingStatus::Silenced => Err(ApiError::parameter(
            "status",
            "cannot be set to silenced",
            "create a silence",
        )),
    }
}

/// Fails if the status would end the notifications about alerts that the filter of a user hides:
/// the finding of a workload can have alerts on any host.
pub(crate) async fn check_reach(
    api: &Api,
    filter: Filter,
    fingerprints: &[Fingerprint],
    status: &NewStatus,
) -> Result<(), ApiError> {
    let is_expected = matches!(status, NewStatus::Resolved { classification, .. } if *classification != Classification::TruePositive);
    if !is_expected || filter.conditions.is_empty() {
        return Ok(());
    }
    let now = api.view.now();
    let counted = search::run(
        api,
        Query {
            filter,
            ..Query::default()
        },
        move |history, query| {
            Ok([
                history.findings(
                    &Query {
                        filter: Filter::default(),
                        ..query.clone()
                    },
                    now,
                )?,
                history.findings(query, now)?,
            ])
        },
    );
    let [(all, _), (visible, _)] = counted.await?;
    let alerts = |counts: &HashMap<Fingerprint, FindingCounts>, fingerprint| {
        counts.get(fingerprint).map(|it| it.alerts)
    };
    let Some(shared) = fingerprints
        .iter()
        .find(|it| alerts(&visible, it) < alerts(&all, it))
    else {
        return Ok(());
    };
    let message = format!("finding {} also has alerts outside of your scope", shared);
    Err(ApiError::Rejected {
        message,
        hint: "a user who sees all of them can resolve it as expected".to_owned(),
    })
}

/// Leaves out the findings of a group that somebody has resolved: a decision about the group must
/// not replace that.
pub(crate) fn unresolved(api: &Api, mut fingerprints: Vec<Fingerprint>) -> Vec<Fingerprint> {
    let is_resolved =
        |finding: &Arc<TrackedFinding>| matches!(finding.decision, Some(Decision::Resolved(_)));
    api.view.read(&mut |state| {
        fingerprints.retain(|it| !state.tracked_finding(*it).is_some_and(is_resolved))
    });
    fingerprints
}

/// Returns a finding without its latest alert.
pub(crate) fn describe((fingerprint, finding, status): &Entry, now: UnixMillis) -> rest::Finding {
    let texts = |texts: &[tiercel_alert::Text]| texts.iter().map(ToString::to_string).collect();
    let (decided, classification) = match &finding.decision {
        Some(Decision::Acknowledged(it)) => (Some((&it.owner, &it.note, it.since)), None),
        Some(Decision::Resolved(it)) => (
            Some((&it.owner, &it.note, it.since)),
            Some(it.classification),
        ),
        None => (None, None),
    };
    rest::Finding {
        fingerprint: fingerprint.to_string(),
        rule: finding.rule.to_string(),
        priority: to_rest::priority(finding.priority),
        resource: finding.resource.to_string(),
        hostnames: texts(&finding.hostnames),
        first_seen: rfc3339(finding.first_at),
        last_seen: rfc3339(finding.last_at),
        alerts: finding.alerts,
        trend: finding.trend(now).into(),
        notified: texts(&finding.notified),
        undelivered: Vec::new(),
        status: status.map(to_rest::finding_status),
        owner: decided.map(|(owner, ..)| owner.to_string()),
        note: decided
            .map(|(_, note, _)| note.to_string())
            .unwrap_or_default(),
        status_since: decided.map(|(.., since)| rfc3339(since)),
        acknowledged_until: finding.acknowledgement(now).map(|it| rfc3339(it.ends_at())),
        suppressed_alerts: finding.acknowledgement(now).map(|it| it.alerts),
        classification: classification.map(to_rest::classification),
        silence: finding
            .silence
            .filter(|_| *status == Some(FindingStatus::Silenced))
            .map(|id| id.to_string()),
        process_tree: None,
        latest_id: finding.latest.to_string(),
        latest: None,
    }
}

pub(crate) fn parse_fingerprint(text: &str) -> Result<Fingerprint, ApiError> {
    let hint = "32 hexadecimal digits, as in GET /api/v1/findings";
    text.parse().map_err(|_| {
        ApiError::parameter(
            "fingerprint",
            format!("`{text}` is not a fingerprint"),
            hint,
        )
    })
}

pub(crate) fn sort_by(findings: &mut [Entry], order: Order) {
    match order {
        Order::Priority => {
            findings.sort_by_cached_key(|(key, it, _)| (it.priority, Reverse(it.last_at), *key))
        }
        Order::LastSeen => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.last_at), *key)),
        Order::FirstSeen => {
            findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.first_at), *key))
        }
        Order::Alerts => findings.sort_by_cached_key(|(key, it, _)| (Reverse(it.alerts), *key)),
    }
}

/// Default time without alerts after which an acknowledgement expires.
const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3_600);

/// Limit for that time. A finding is removed after it, so such an acknowledgement lasts until
/// somebody changes it.
pub(crate) const UNTIL_RESOLVED_MS: u64 = 30 * 24 * 3_600_000;

/// Parses the time without alerts after which an acknowledgement expires.
pub(crate) fn idle_timeout_ms(text: Option<&str>) -> Result<u64, ApiError> {
    let hint = "a time such as 30m or 1day, at most 30 days";
    let idle_timeout = query::parse_duration(
        "idle_timeout",
        text,
        IDLE_TIMEOUT_DEFAULT,
        Duration::from_millis(UNTIL_RESOLVED_MS),
        hint,
    )?;
    Ok(u64::try_from(idle_timeout.as_millis()).unwrap_or(u64::MAX))
}
