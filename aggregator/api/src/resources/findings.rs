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
pub(crate) struct Entry {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) finding: Arc<TrackedFinding>,
    /// A finding with a low priority has no status until a person decides about it.
    pub(crate) status: Option<FindingStatus>,
}

/// Marks the findings that a new silence matches as silenced. Otherwise they would stay open until
/// their next alert arrives.
pub(crate) async fn silence(api: &Arc<Api>, author: &Author, silence: &Silence) {
    if let Err(error) = try_silence(api, author, silence).await {
        tracing::warn!(
            %error,
            silence = %silence.id,
            "failed to mark findings as silenced, they are open until their next alert"
        );
    }
}

/// Applies a new silence to the existing findings that have a matching alert in the history.
async fn try_silence(api: &Arc<Api>, author: &Author, silence: &Silence) -> Result<(), ApiError> {
    let filter = Filter {
        conditions: query::conditions(silence.matchers.iter())?,
        ..Filter::default()
    };
    let query = Query {
        filter,
        ..Query::default()
    };

    // Search the history of this node, even if other searches use a database. An incomplete result
    // is used as it is.
    let (mut found, _) = search::run_in(api, api.history.backend(), query, |history, query| {
        history.fingerprints(query)
    })
    .await?;

    // The history also has alerts of findings that the state has already removed.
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

/// Narrows findings to a search. Removes the findings without a matching alert, and replaces the
/// counts, times and hosts of the others by those of their matching alerts.
///
/// Returns two values: the position of the latest matching alert of each recounted finding, and
/// whether the search was complete.
pub(crate) async fn count_within(
    api: &Api,
    query: &Query,
    entries: &mut Vec<Entry>,
) -> Result<(Latest, bool), ApiError> {
    // Findings outside of the searched period are removed without reading the history.
    entries.retain(|Entry { finding, .. }| {
        query.since.is_none_or(|since| finding.last_at >= since)
            && query.until.is_none_or(|until| finding.first_at < until)
    });

    // If all alerts of a finding are known to match, its counts are already right.
    let mut latest = Latest::new();
    if entries
        .iter()
        .all(|entry| matches_entirely(query, &entry.finding))
    {
        return Ok((latest, true));
    }

    let now = api.view.now();
    let (mut counted, complete) = search::run(api, query.clone(), move |history, query| {
        history.findings(query, now)
    })
    .await?;

    entries.retain_mut(|entry| {
        if matches_entirely(query, &entry.finding) {
            return true;
        }
        let Some(FindingCounts { counts, newest, .. }) = counted.remove(&entry.fingerprint) else {
            return false;
        };
        entry.finding = Arc::new(entry.finding.with_counts(counts));
        latest.insert(entry.fingerprint, newest);
        true
    });
    Ok((latest, complete))
}

/// Returns whether it is certain without a search that all alerts of a finding match the query.
fn matches_entirely(query: &Query, finding: &TrackedFinding) -> bool {
    let has_condition = !query.filter.conditions.is_empty() || query.after.is_some();
    let is_in_period = |at: UnixMillis| {
        query.since.is_none_or(|since| at >= since) && query.until.is_none_or(|until| at < until)
    };
    !has_condition && is_in_period(finding.first_at) && is_in_period(finding.last_at)
}

/// Returns the findings of the replicated state that `is_wanted` accepts.
pub(crate) fn select(
    api: &Api,
    is_wanted: impl Fn(Fingerprint, Option<FindingStatus>) -> bool,
) -> Vec<Entry> {
    let now = api.view.now();
    let mut found = Vec::new();
    api.view.read(&mut |state| {
        for (fingerprint, finding) in state.tracked_findings() {
            let status = state.status_of(finding, now);
            if is_wanted(fingerprint, status) {
                found.push(Entry {
                    fingerprint,
                    finding: Arc::clone(finding),
                    status,
                });
            }
        }
    });
    found
}

/// Reads the latest alert of each finding, if the history has it. If a search has narrowed a
/// finding, `latest` has the position of the alert to read. This function blocks.
pub(crate) fn read_latest<'a>(
    api: &Api,
    findings: impl Iterator<Item = &'a Entry>,
    latest: &Latest,
) -> HashMap<Fingerprint, HistoryAlert> {
    let mut ids = Vec::new();
    let mut positions = Vec::new();
    for entry in findings {
        match latest.get(&entry.fingerprint) {
            Some(position) => positions.push(*position),
            None => ids.push(entry.finding.latest),
        }
    }

    // After an error, the alerts that were found so far are still returned.
    let mut found = Vec::new();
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
        for (fingerprint, receiver) in state.undelivered() {
            found
                .entry(fingerprint)
                .or_default()
                .insert(receiver.to_string());
        }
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

/// Fails if a user resolves a finding as expected (benign or false positive) but cannot see all of
/// its alerts through `filter`. Such a resolution would stop notifications about alerts outside of
/// the user's scope. The finding of a workload, for example, can have alerts on any host.
pub(crate) async fn check_reach(
    api: &Api,
    filter: Filter,
    fingerprints: &[Fingerprint],
    status: &NewStatus,
) -> Result<(), ApiError> {
    let is_expected = matches!(
        status,
        NewStatus::Resolved { classification, .. }
            if *classification != Classification::TruePositive
    );
    if !is_expected || filter.conditions.is_empty() {
        return Ok(());
    }

    let now = api.view.now();
    let query = Query {
        filter,
        ..Query::default()
    };
    let (all, visible) = search::run(api, query, move |history, query| {
        let unfiltered = Query {
            filter: Filter::default(),
            ..query.clone()
        };
        let (all, _) = history.findings(&unfiltered, now)?;
        let (visible, _) = history.findings(query, now)?;
        Ok((all, visible))
    })
    .await?;

    for fingerprint in fingerprints {
        let all_alerts = all.get(fingerprint).map(|counts| counts.alerts);
        let visible_alerts = visible.get(fingerprint).map(|counts| counts.alerts);

        // `None` stands for no alerts, and is less than any number.
        if visible_alerts < all_alerts {
            return Err(ApiError::Rejected {
                message: format!("finding {fingerprint} also has alerts outside of your scope"),
                hint: "a user who sees all of them can resolve it as expected".to_owned(),
            });
        }
    }
    Ok(())
}

/// Returns the findings that are not resolved. A decision about a group or an incident must not
/// replace the resolution of one of its findings.
pub(crate) fn unresolved(api: &Api, mut fingerprints: Vec<Fingerprint>) -> Vec<Fingerprint> {
    let is_resolved =
        |finding: &Arc<TrackedFinding>| matches!(finding.decision, Some(Decision::Resolved(_)));
    api.view.read(&mut |state| {
        fingerprints
            .retain(|fingerprint| !state.tracked_finding(*fingerprint).is_some_and(is_resolved))
    });
    fingerprints
}

/// Converts a finding for a response. Its latest alert, its process tree and its undelivered
/// notifications are left empty.
pub(crate) fn describe(entry: &Entry, now: UnixMillis) -> rest::Finding {
    let finding = &entry.finding;
    let decision = finding.decision.as_ref();
    let acknowledgement = finding.acknowledgement(now);
    let (note, classification) = match decision {
        Some(Decision::Acknowledged(acknowledged)) => (acknowledged.note.to_string(), None),
        Some(Decision::Resolved(resolved)) => {
            (resolved.note.to_string(), Some(resolved.classification))
        }
        None => (String::new(), None),
    };
    let texts = |texts: &[tiercel_alert::Text]| texts.iter().map(ToString::to_string).collect();

    rest::Finding {
        fingerprint: entry.fingerprint.to_string(),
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
        status: entry.status.map(to_rest::finding_status),
        owner: decision.map(|decision| decision.owner().to_string()),
        note,
        status_since: decision.map(|decision| rfc3339(decision.since())),
        acknowledged_until: acknowledgement.map(|active| rfc3339(active.ends_at())),
        suppressed_alerts: acknowledgement.map(|active| active.alerts),
        classification: classification.map(to_rest::classification),
        silence: finding
            .silence
            .filter(|_| entry.status == Some(FindingStatus::Silenced))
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

pub(crate) fn sort_by(entries: &mut [Entry], order: Order) {
    match order {
        Order::Priority => entries.sort_by_cached_key(|entry| {
            let finding = &entry.finding;
            (
                finding.priority,
                Reverse(finding.last_at),
                entry.fingerprint,
            )
        }),
        Order::LastSeen => {
            entries.sort_by_cached_key(|entry| (Reverse(entry.finding.last_at), entry.fingerprint))
        }
        Order::FirstSeen => {
            entries.sort_by_cached_key(|entry| (Reverse(entry.finding.first_at), entry.fingerprint))
        }
        Order::Alerts => {
            entries.sort_by_cached_key(|entry| (Reverse(entry.finding.alerts), entry.fingerprint))
        }
    }
}

/// Default time without alerts after which an acknowledgement expires.
const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3_600);

/// The longest idle timeout of an acknowledgement. A finding without alerts is removed after this
/// time, so an acknowledgement with this timeout lasts until somebody changes the status.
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
