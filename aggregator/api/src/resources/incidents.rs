//! Incidents as a user may see them.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tiercel_alert::{IncidentGroupKey, Origin, Priority, Tactics};
use tiercel_detection::search::SearchCondition;
use tiercel_history::{Filter, IncidentCounts, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{Classification, Incident, IncidentRule, IncidentStatus, UnixMillis, rfc3339};

use super::{search, to_rest};
use crate::auth::Principal;
use crate::{Api, ApiError};

/// Limit for the incidents that one request decides about.
pub(crate) const DECIDED_MAX: usize = 1_000;

/// The incidents that a search has found.
pub(crate) struct Found {
    pub(crate) incidents: Vec<Arc<Incident>>,
    /// Whether the search has read all alerts that it needed.
    pub(crate) is_complete: bool,
}

/// Sorts incidents and groups as the queue does, the most urgent first: by priority, then by the
/// number of tactics, then by the latest alert. The number of alerts is ignored, because noise has
/// the most alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Urgency {
    /// The most severe priority is the smallest.
    priority: Priority,
    tactics: Reverse<usize>,
    last_at: Reverse<UnixMillis>,
}

impl Urgency {
    pub(crate) fn new(priority: Priority, tactics: Tactics, last_at: UnixMillis) -> Self {
        Self {
            priority,
            tactics: Reverse(tactics.names().count()),
            last_at: Reverse(last_at),
        }
    }

    pub(crate) fn of(incident: &Incident) -> Self {
        Self::new(incident.priority, incident.tactics, incident.last_at)
    }
}

pub(crate) fn sort_by_urgency(incidents: &mut [Arc<Incident>]) {
    incidents.sort_by_cached_key(|incident| (Urgency::of(incident), incident.id));
}

/// Returns an incident from the replicated state, even if it is not listed.
pub(crate) fn get(api: &Api, id: AlertId) -> Option<Arc<Incident>> {
    let mut incident = None;
    api.view
        .read(&mut |state| incident = state.incident(id).cloned());
    incident
}

/// Returns the incident whose ID is given in the path of a request.
pub(crate) fn by_id(api: &Api, id: &str) -> Result<Arc<Incident>, ApiError> {
    let id = parse_id(id)?;
    get(api, id).ok_or_else(|| not_found(id))
}

/// Returns the incidents whose IDs are given in the body of a request, in that order and as they
/// were at one moment. Fails if one of them does not exist.
pub(crate) fn by_ids<'a>(
    api: &Api,
    ids: impl Iterator<Item = &'a str>,
) -> Result<Vec<Arc<Incident>>, ApiError> {
    let ids = ids.map(parse_id).collect::<Result<Vec<_>, _>>()?;
    if !(1..=DECIDED_MAX).contains(&ids.len()) {
        let reason = format!("{} are given", ids.len());
        return Err(ApiError::parameter(
            "incidents",
            reason,
            format!("1 to {DECIDED_MAX}"),
        ));
    }
    if BTreeSet::from_iter(&ids).len() < ids.len() {
        return Err(ApiError::parameter(
            "incidents",
            "an ID is given twice",
            "each ID once",
        ));
    }

    let mut found = Vec::new();
    api.view.read(&mut |state| {
        let incidents = ids.iter().map(|id| state.incident(*id).cloned().ok_or(*id));
        found = incidents.collect();
    });
    found
        .into_iter()
        .map(|incident| incident.map_err(not_found))
        .collect()
}

fn parse_id(text: &str) -> Result<AlertId, ApiError> {
    text.parse().map_err(|error| {
        ApiError::parameter("id", error, "`tiercelctl incidents list` shows the IDs")
    })
}

pub(crate) fn not_found(id: AlertId) -> ApiError {
    ApiError::NotFound {
        message: format!("no incident {id}"),
        hint: "`tiercelctl incidents list` shows the IDs; an incident is kept for 90 days after \
               its resolution, and one without a warning only until it ends",
    }
}

/// Returns the listed incidents of the replicated state that `is_wanted` accepts.
pub(crate) fn select(api: &Api, is_wanted: impl Fn(&Incident) -> bool) -> Vec<Arc<Incident>> {
    let mut incidents = Vec::new();
    api.view.read(&mut |state| {
        let wanted = state.incidents().filter(|incident| is_wanted(incident));
        incidents.extend(wanted.cloned());
    });
    incidents
}

/// Returns the listed incidents that `is_wanted` accepts and that have an alert that matches the
/// query, as the user may see them. The query must include the scope of the user.
pub(crate) async fn find(
    api: &Api,
    principal: &Principal,
    query: &Query,
    is_wanted: impl Fn(&Incident) -> bool,
) -> Result<Found, ApiError> {
    let is_selected = |incident: &Incident| {
        let is_in_period = query.since.is_none_or(|since| incident.last_at >= since)
            && query.until.is_none_or(|until| incident.first_at < until);
        is_in_period && is_wanted(incident)
    };
    let mut incidents = select(api, is_selected);

    // Without a condition the history is not read, so that an incident outlasts its alerts.
    let mut is_complete = true;
    let scope_conditions = principal.filter()?.conditions.len();
    let has_condition = query.filter.conditions.len() > scope_conditions || query.after.is_some();
    if has_condition && !incidents.is_empty() {
        let period = period_of(&incidents, query.filter.clone());
        let query = Query {
            since: query.since.max(period.since),
            ..query.clone()
        };
        let (matching, is_all_counted) =
            search::run(api, query, |history, query| history.incidents(query)).await?;

        is_complete = is_all_counted;
        incidents.retain(|incident| matching.contains_key(&incident.id));
    }

    // The visible part of an incident can have another priority and other times than the whole.
    let mut found = restrict(api, principal, incidents).await?;
    found.is_complete &= is_complete;
    found
        .incidents
        .retain(|incident| incident.is_listed() && is_selected(incident));
    Ok(found)
}

/// Reduces each incident to the alerts in the scope of the user, and leaves out the incidents
/// without such an alert.
pub(crate) async fn restrict(
    api: &Api,
    principal: &Principal,
    incidents: Vec<Arc<Incident>>,
) -> Result<Found, ApiError> {
    if principal.access.scope.is_empty() || incidents.is_empty() {
        return Ok(Found {
            incidents,
            is_complete: true,
        });
    }

    let query = period_of(&incidents, principal.filter()?);
    let (counted, is_complete) =
        search::run(api, query, |history, query| history.incidents(query)).await?;

    let visible = incidents
        .iter()
        .filter_map(|incident| narrow(incident, counted.get(&incident.id)?));
    Ok(Found {
        incidents: visible.map(Arc::new).collect(),
        is_complete,
    })
}

/// Returns a copy of an incident as if it had only the alerts in `counts`.
pub(crate) fn narrow(whole: &Incident, counts: &IncidentCounts) -> Option<Incident> {
    let mut rules: Vec<_> = counts.rules.iter().collect();
    rules.sort_by_key(|(_, counted)| counted.oldest);
    let rules = rules.into_iter().map(|(name, counted)| {
        // An overflow incident does not list all of its rules.
        let listed = whole.rules.iter().find(|rule| *rule.name == **name);
        IncidentRule {
            name: name.as_str().into(),
            priority: counted.priority,
            findings: counted.findings.len() as u64,
            alerts: counted.alerts,
            first_alert: listed.map_or(whole.id, |rule| rule.first_alert),
            sender: listed.map_or(&whole.sender, |rule| &rule.sender).clone(),
        }
    });

    let occurrences = &counts.occurrences;
    let mut incident = whole.clone();
    incident.rules = rules.collect();
    incident.priority = incident
        .rules
        .iter()
        .map(|rule| rule.priority)
        .reduce(Priority::most_severe)?;
    incident
        .places
        .retain(|place| occurrences.hostnames.contains(&*place.hostname));
    [incident.first_at, incident.last_at] = occurrences.times?;
    incident.alerts = occurrences.alerts;
    incident.tactics = counts.tactics;
    Some(incident)
}

/// Returns the search for the alerts that match the filter, from the first to the last alert of
/// these incidents.
fn period_of(incidents: &[Arc<Incident>], filter: Filter) -> Query {
    let last_at = incidents.iter().map(|incident| incident.last_at).max();
    Query {
        filter,
        since: incidents.iter().map(|incident| incident.first_at).min(),
        until: last_at.map(|last_at| last_at.plus_ms(1)),
        ..Query::default()
    }
}

/// Returns the search for the alerts of these incidents that match the filter. The length of a
/// condition is limited, so there must not be more than 100 incidents.
pub(crate) fn alerts_of(incidents: &[Arc<Incident>], filter: Filter) -> Query {
    let ids = incidents.iter().map(|incident| incident.id);
    period_of(incidents, with_ids(filter, ids))
}

/// Narrows a filter to the alerts of these incidents.
pub(crate) fn with_ids(mut filter: Filter, ids: impl IntoIterator<Item = AlertId>) -> Filter {
    let ids: Vec<String> = ids.into_iter().map(|id| format!("\"{id}\"")).collect();
    let condition = SearchCondition::parse(&format!("incident in ({})", ids.join(",")));
    filter
        .conditions
        .push(condition.expect("an ID needs no escapes"));
    filter
}

/// Returns for each incident the receivers that still lack a notification about it.
pub(crate) fn undelivered(api: &Api) -> HashMap<AlertId, BTreeSet<String>> {
    let mut found: HashMap<AlertId, BTreeSet<String>> = HashMap::new();
    api.view.read(&mut |state| {
        for (incident, receiver) in state.undelivered() {
            let receivers = found.entry(incident).or_default();
            receivers.insert(receiver.to_string());
        }
    });
    found
}

/// Parses the parameter `status`: names that are separated by commas. Without any, all statuses are
/// selected and the result is `None`.
pub(crate) fn parse_statuses(text: Option<&str>) -> Result<Option<Vec<IncidentStatus>>, ApiError> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };

    let mut statuses = Vec::new();
    for name in text.split(',') {
        let status = IncidentStatus::ALL
            .into_iter()
            .find(|status| status.name() == name);
        let hint = "open, acknowledged, resolved or expired; separate several by commas";
        let unknown = || ApiError::parameter("status", format!("`{name}` is unknown"), hint);
        statuses.push(status.ok_or_else(unknown)?);
    }
    Ok(Some(statuses))
}

pub(crate) fn parse_classification(name: &str) -> Result<Classification, ApiError> {
    let classification = Classification::ALL
        .into_iter()
        .find(|known| known.name() == name);
    let hint = "true_positive, benign or false_positive";
    classification
        .ok_or_else(|| ApiError::parameter("classification", format!("`{name}` is unknown"), hint))
}

pub(crate) fn parse_group(text: &str) -> Result<IncidentGroupKey, ApiError> {
    let key = u128::from_str_radix(text, 16).map_err(|_| {
        let hint = "`tiercelctl incidents queue` shows the keys";
        ApiError::parameter(
            "group",
            format!("`{text}` is not an incident group key"),
            hint,
        )
    })?;
    Ok(IncidentGroupKey(key))
}

pub(crate) fn format_group(group: IncidentGroupKey) -> String {
    format!("{:032x}", group.0)
}

pub(crate) fn describe(incident: &Incident) -> rest::Incident {
    let hostnames: BTreeSet<String> = incident
        .places
        .iter()
        .map(|place| place.hostname.to_string())
        .collect();
    let rules = incident.rules.iter().map(|rule| rest::IncidentRule {
        name: rule.name.to_string(),
        priority: to_rest::priority(rule.priority),
        findings: rule.findings,
        alerts: rule.alerts,
    });

    rest::Incident {
        id: incident.id.to_string(),
        revision: incident.revision,
        name: incident.origin.to_string(),
        origin: describe_origin(&incident.origin),
        group: format_group(incident.incident_group),
        priority: to_rest::priority(incident.priority),
        status: to_rest::incident_status(incident.status),
        status_since: incident.last_status_change().map(|entry| rfc3339(entry.at)),
        assignee: incident.assignee.as_deref().map(str::to_owned),
        classification: incident.classification.map(to_rest::classification),
        first_seen: rfc3339(incident.first_at),
        last_seen: rfc3339(incident.last_at),
        alerts: incident.alerts,
        findings: incident.findings_len(),
        tactics: incident.tactics.names().map(str::to_owned).collect(),
        hostnames: hostnames.into_iter().collect(),
        rules: rules.collect(),
    }
}

fn describe_origin(origin: &Origin) -> rest::Origin {
    rest::Origin {
        kind: to_rest::origin_kind(origin.kind),
        host: origin.host.to_string(),
        user: origin.user.to_string(),
        address: origin.address.to_string(),
        name: origin.name.to_string(),
        description: origin.describe(),
    }
}
