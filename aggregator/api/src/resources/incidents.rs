//! Incidents as a user may see them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{Fingerprint, Priority, Text};
use tiercel_detection::search::SearchCondition;
use tiercel_history::{Filter, IncidentCounts, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{Decision, Incident, State, UnixMillis, rfc3339};

use super::search;
use crate::resources::to_rest;
use crate::{Api, ApiError};

/// Limit for the findings that one decision changes, as for those that a request names.
const CHANGED_MAX: usize = 1_000;

pub(crate) fn record(api: &Api, id: AlertId) -> Option<Arc<Incident>> {
    let mut record = None;
    api.view
        .read(&mut |state| record = state.incident(id).cloned());
    record
}

/// Narrows a filter to the alerts of an incident.
pub(crate) fn with_id(mut filter: Filter, id: AlertId) -> Filter {
    filter.conditions.push(
        SearchCondition::parse(&format!("incident = \"{id}\"")).expect("an ID needs no escapes"),
    );
    filter
}

/// Returns the search for those of its alerts that match the filter.
pub(crate) fn alerts_of(record: &Incident, filter: Filter) -> Query {
    Query {
        filter: with_id(filter, record.id),
        since: Some(record.first_at),
        until: Some(record.ends_at()),
        ..Query::default()
    }
}

/// Returns the incidents with an alert that matches, in the order of the queue and as if they had
/// only such alerts. Also returns whether all alerts were searched.
pub(crate) async fn within(
    api: &Api,
    query: &Query,
) -> Result<(Vec<Arc<Incident>>, bool), ApiError> {
    let (mut incidents, mut complete) = (Vec::new(), true);
    api.view
        .read(&mut |state| incidents.extend(state.incidents().cloned()));
    let is_narrowed = !query.filter.conditions.is_empty()
        || query.after.is_some()
        || query.since.or(query.until).is_some();
    if is_narrowed && !incidents.is_empty() {
        let counted;
        (counted, complete) = search::run(api, query.clone(), |history, query| {
            history.incidents(query)
        })
        .await?;
        incidents = incidents
            .iter()
            .filter_map(|it| narrow(it, counted.get(&it.id)?).map(Arc::new))
            .collect();
    }
    incidents.sort_by_cached_key(|it| {
        (
            it.priority,
            Reverse(it.tactics.names().count()),
            Reverse(it.last_at),
            it.id,
        )
    });
    Ok((incidents, complete))
}

/// Returns a record as if it had only the counted alerts; `None` if none of them counts.
pub(crate) fn narrow(record: &Incident, counts: &IncidentCounts) -> Option<Incident> {
    let mut record = record.clone();
    record.findings.retain_mut(|it| {
        counts
            .findings
            .get(&it.fingerprint)
            .map(|priority| it.priority = *priority)
            .is_some()
    });
    record.has_more_findings &= counts.findings.len() > record.findings.len();
    record.priority = record
        .findings
        .iter()
        .map(|finding| finding.priority)
        .min()?;
    record.places = counts
        .occurrences
        .hostnames
        .iter()
        .map(|name| (name.as_str().into(), Text::default()))
        .collect();
    [record.first_at, record.last_at] = counts.occurrences.times?;
    (record.alerts, record.tactics) = (counts.occurrences.alerts, counts.tactics);
    Some(record)
}

/// Returns those of its findings that the filter permits, the most severe first.
pub(crate) async fn fingerprints(
    api: &Api,
    record: &Incident,
    filter: Filter,
) -> Result<Vec<Fingerprint>, ApiError> {
    let mut findings = Vec::from_iter(
        record
            .findings
            .iter()
            .map(|it| (it.priority, it.fingerprint)),
    );
    let is_narrowed = !filter.conditions.is_empty();
    if is_narrowed || record.has_more_findings {
        let now = api.view.now();
        let (counted, _) = search::run(api, alerts_of(record, filter), move |it, query| {
            it.findings(query, now)
        })
        .await?;
        findings.retain(|(_, fingerprint)| !is_narrowed || counted.contains_key(fingerprint));
        let further = counted.iter().filter(|(key, it)| {
            record.has_more_findings
                && it.priority <= Priority::Notice
                && record
                    .findings
                    .iter()
                    .all(|known| known.fingerprint != **key)
        });
        findings.extend(further.map(|(fingerprint, it)| (it.priority, *fingerprint)));
    }
    findings.sort_unstable();
    Ok(findings
        .into_iter()
        .take(CHANGED_MAX)
        .map(|(_, fingerprint)| fingerprint)
        .collect())
}

pub(crate) fn describe(state: &State, record: &Incident, now: UnixMillis) -> rest::Incident {
    let tracked = || {
        record
            .findings
            .iter()
            .filter_map(|it| Some((it, state.tracked_finding(it.fingerprint)?)))
    };
    let findings = tracked().map(|(it, finding)| rest::IncidentFinding {
        fingerprint: it.fingerprint.to_string(),
        rule: finding.rule.to_string(),
        priority: to_rest::priority(it.priority),
        status: state.status_of(finding, now).map(to_rest::finding_status),
    });
    let decision = tracked()
        .filter_map(|(_, finding)| finding.decision.as_ref())
        .max_by_key(|it| it.since());
    let hostnames: BTreeSet<String> = record
        .places
        .iter()
        .map(|(hostname, _)| hostname.to_string())
        .collect();
    rest::Incident {
        id: record.id.to_string(),
        name: record.name.to_string(),
        priority: to_rest::priority(record.priority),
        status: to_rest::finding_status(state.status_of_incident(&record.findings, now)),
        owner: decision.map(Decision::owner).map(ToString::to_string),
        first_seen: rfc3339(record.first_at),
        last_seen: rfc3339(record.last_at),
        alerts: record.alerts,
        tactics: record.tactics.names().map(str::to_owned).collect(),
        hostnames: hostnames.into_iter().collect(),
        findings: findings.collect(),
        has_more_findings: record.has_more_findings,
    }
}
