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

/// Limit for the findings that one decision about an incident changes.
const CHANGED_MAX: usize = 1_000;

/// Returns an incident from the replicated state. It may be a candidate, which has only one finding
/// so far.
pub(crate) fn get(api: &Api, id: AlertId) -> Option<Arc<Incident>> {
    let mut incident = None;
    api.view
        .read(&mut |state| incident = state.incident(id).cloned());
    incident
}

/// Returns the incident whose ID is given in the path of a request.
pub(crate) fn by_id(api: &Api, id: &str) -> Result<Arc<Incident>, ApiError> {
    let parsed = id.parse::<AlertId>().map_err(|error| {
        ApiError::parameter("id", error, "`tiercelctl incidents list` shows the IDs")
    })?;
    get(api, parsed).ok_or_else(|| not_found(id))
}

pub(crate) fn not_found(id: &str) -> ApiError {
    ApiError::NotFound {
        message: format!("no incident {id}"),
        hint: "an incident needs two findings, and is kept for 30 days; \
               GET /api/v1/alerts/ID shows its first alert",
    }
}

/// Narrows a filter to the alerts of an incident.
pub(crate) fn with_id(mut filter: Filter, id: AlertId) -> Filter {
    let condition = SearchCondition::parse(&format!("incident = \"{id}\""));
    filter
        .conditions
        .push(condition.expect("an ID needs no escapes"));
    filter
}

/// Returns the search for the alerts of an incident that match the filter.
pub(crate) fn alerts_of(incident: &Incident, filter: Filter) -> Query {
    Query {
        filter: with_id(filter, incident.id),
        since: Some(incident.first_at),
        until: Some(incident.ends_at()),
        ..Query::default()
    }
}

/// Returns the incidents with an alert that matches the query, the most urgent first. The counts
/// and times of each incident include only its matching alerts. Also returns whether the search was
/// complete.
pub(crate) async fn within(
    api: &Api,
    query: &Query,
) -> Result<(Vec<Arc<Incident>>, bool), ApiError> {
    let mut incidents = Vec::new();
    api.view
        .read(&mut |state| incidents.extend(state.incidents().cloned()));

    // Without any restriction, the counts in the state are right, and the history is not read.
    let mut complete = true;
    let is_narrowed = !query.filter.conditions.is_empty()
        || query.after.is_some()
        || query.since.is_some()
        || query.until.is_some();
    if is_narrowed && !incidents.is_empty() {
        let (counted, is_all_counted) = search::run(api, query.clone(), |history, query| {
            history.incidents(query)
        })
        .await?;
        complete = is_all_counted;
        incidents = incidents
            .iter()
            .filter_map(|incident| narrow(incident, counted.get(&incident.id)?))
            .map(Arc::new)
            .collect();
    }

    // Incidents are sorted by priority (the most severe is the smallest), then by the number of
    // tactics, then by their latest alert.
    incidents.sort_by_cached_key(|incident| {
        (
            incident.priority,
            Reverse(incident.tactics.names().count()),
            Reverse(incident.last_at),
            incident.id,
        )
    });
    Ok((incidents, complete))
}

/// Returns a copy of an incident as if it had only the alerts in `counts`. Returns `None` if none
/// of its findings has such an alert.
pub(crate) fn narrow(incident: &Incident, counts: &IncidentCounts) -> Option<Incident> {
    let mut incident = incident.clone();

    // `counts.findings` has, for each finding, the most severe priority of its counted alerts.
    incident.findings.retain_mut(|finding| {
        let Some(priority) = counts.findings.get(&finding.fingerprint) else {
            return false;
        };
        finding.priority = *priority;
        true
    });

    // A large incident lists only some of its findings. It still has unlisted ones only if `counts`
    // has more findings than are now listed.
    incident.has_more_findings &= counts.findings.len() > incident.findings.len();

    // The smallest priority is the most severe one.
    incident.priority = incident
        .findings
        .iter()
        .map(|finding| finding.priority)
        .min()?;

    // A place is a pair of host and pod. The counts have no pods, so the pods stay empty.
    let occurrences = &counts.occurrences;
    incident.places = occurrences
        .hostnames
        .iter()
        .map(|name| (name.as_str().into(), Text::default()))
        .collect();
    [incident.first_at, incident.last_at] = occurrences.times?;
    incident.alerts = occurrences.alerts;
    incident.tactics = counts.tactics;
    Some(incident)
}

/// Returns the findings of an incident that have an alert that matches the filter, the most severe
/// first.
pub(crate) async fn fingerprints(
    api: &Api,
    incident: &Incident,
    filter: Filter,
) -> Result<Vec<Fingerprint>, ApiError> {
    let mut findings: Vec<(Priority, Fingerprint)> = incident
        .findings
        .iter()
        .map(|finding| (finding.priority, finding.fingerprint))
        .collect();

    let is_narrowed = !filter.conditions.is_empty();
    if is_narrowed || incident.has_more_findings {
        let now = api.view.now();
        let query = alerts_of(incident, filter);
        let (counted, _) = search::run(api, query, move |history, query| {
            history.findings(query, now)
        })
        .await?;

        if is_narrowed {
            findings.retain(|(_, fingerprint)| counted.contains_key(fingerprint));
        }

        // A large incident lists only some of its findings. The history has the others.
        if incident.has_more_findings {
            for (fingerprint, counts) in counted {
                let is_listed = incident
                    .findings
                    .iter()
                    .any(|listed| listed.fingerprint == fingerprint);

                // Only findings of priority notice or more severe belong to an incident. More
                // severe priorities are smaller.
                if !is_listed && counts.priority <= Priority::Notice {
                    findings.push((counts.priority, fingerprint));
                }
            }
        }
    }

    // One decision changes at most `CHANGED_MAX` findings, so the least severe are left out.
    findings.sort_unstable();
    findings.truncate(CHANGED_MAX);
    Ok(findings
        .into_iter()
        .map(|(_, fingerprint)| fingerprint)
        .collect())
}

/// Converts an incident for a response. Its owner is the user who made the latest decision about
/// one of its findings.
pub(crate) fn describe(state: &State, incident: &Incident, now: UnixMillis) -> rest::Incident {
    let mut findings = Vec::new();
    let mut decisions: Vec<&Decision> = Vec::new();
    for listed in &incident.findings {
        let Some(finding) = state.tracked_finding(listed.fingerprint) else {
            continue;
        };
        findings.push(rest::IncidentFinding {
            fingerprint: listed.fingerprint.to_string(),
            rule: finding.rule.to_string(),
            priority: to_rest::priority(listed.priority),
            status: state.status_of(finding, now).map(to_rest::finding_status),
        });
        decisions.extend(finding.decision.as_ref());
    }

    let latest_decision = decisions
        .into_iter()
        .max_by_key(|decision| decision.since());
    let hostnames: BTreeSet<String> = incident
        .places
        .iter()
        .map(|(hostname, _)| hostname.to_string())
        .collect();

    rest::Incident {
        id: incident.id.to_string(),
        name: incident.name.to_string(),
        priority: to_rest::priority(incident.priority),
        status: to_rest::finding_status(state.status_of_incident(&incident.findings, now)),
        owner: latest_decision
            .map(Decision::owner)
            .map(ToString::to_string),
        first_seen: rfc3339(incident.first_at),
        last_seen: rfc3339(incident.last_at),
        alerts: incident.alerts,
        tactics: incident.tactics.names().map(str::to_owned).collect(),
        hostnames: hostnames.into_iter().collect(),
        findings,
        has_more_findings: incident.has_more_findings,
    }
}
