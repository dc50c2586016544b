//! Incident lookup, scope filtering, parameter parsing and conversion to REST types.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tiercel_alert::{IncidentGroupKey, Origin, Priority};
use tiercel_detection::search::SearchCondition;
use tiercel_history::{Filter, IncidentCounts, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{Classification, Incident, IncidentRule, IncidentStatus, UnixMillis, rfc3339};

use super::{search, to_rest};
use crate::auth::Principal;
use crate::{Api, ApiError};

/// Maximum number of incidents that one request can triage.
pub(crate) const TRIAGE_BATCH_MAX: usize = 1_000;

/// The result of an incident search.
pub(crate) struct SearchResult {
    pub(crate) incidents: Vec<Arc<Incident>>,
    /// Whether the search was able to read all relevant alerts.
    pub(crate) is_complete: bool,
}

/// The queue's sort key for incidents and incident groups, most urgent first: by priority, then
/// number of tactics, then number of rules, then most recent alert. Alert count is ignored, because
/// it would favor noise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Urgency {
    /// More severe priorities sort first.
    priority: Priority,
    tactics: Reverse<usize>,
    rules: Reverse<usize>,
    last_at: Reverse<UnixMillis>,
}

impl Urgency {
    pub(crate) fn from_incident(incident: &Incident) -> Self {
        Self {
            priority: incident.priority,
            tactics: Reverse(incident.tactics.names().count()),
            rules: Reverse(incident.rules.len()),
            last_at: Reverse(incident.last_at),
        }
    }
}

pub(crate) fn sort_by_urgency(incidents: &mut [Arc<Incident>]) {
    incidents.sort_by_cached_key(|incident| (Urgency::from_incident(incident), incident.id));
}

/// Returns an incident from the replicated state, even if it is hidden from incident lists (see
/// [`Incident::is_listed`]).
pub(crate) fn get(api: &Api, id: AlertId) -> Option<Arc<Incident>> {
    let mut incident = None;
    api.view
        .read(&mut |state| incident = state.incident(id).cloned());
    incident
}

/// Looks up an incident by the ID in the request path.
pub(crate) fn by_id(api: &Api, id: &str) -> Result<Arc<Incident>, ApiError> {
    let id = parse_id(id)?;
    get(api, id).ok_or_else(|| not_found(id))
}

/// Looks up the incidents specified in a request body, in order and from a consistent snapshot.
/// Fails if any of them doesn't exist.
pub(crate) fn by_ids<'a>(
    api: &Api,
    ids: impl Iterator<Item = &'a str>,
) -> Result<Vec<Arc<Incident>>, ApiError> {
    let ids = ids.map(parse_id).collect::<Result<Vec<_>, _>>()?;
    if !(1..=TRIAGE_BATCH_MAX).contains(&ids.len()) {
        let reason = format!("got {} incidents", ids.len());
        return Err(ApiError::invalid_parameter(
            "incidents",
            reason,
            format!("specify 1 to {TRIAGE_BATCH_MAX} incidents"),
        ));
    }
    if BTreeSet::from_iter(&ids).len() < ids.len() {
        return Err(ApiError::invalid_parameter(
            "incidents",
            "duplicate ID",
            "list each ID only once",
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

pub(crate) fn parse_id(text: &str) -> Result<AlertId, ApiError> {
    text.parse().map_err(|error| {
        ApiError::invalid_parameter(
            "id",
            error,
            "run `tiercelctl incidents list` to find the ID",
        )
    })
}

pub(crate) fn not_found(id: AlertId) -> ApiError {
    ApiError::NotFound {
        message: format!("incident {id} not found"),
        hint: "run `tiercelctl incidents list` to find the ID; benign and false positive incidents \
             are deleted after 90 days, and incidents below warning priority when they end",
    }
}

/// Returns the incidents that satisfy `predicate`, except those hidden from incident lists.
pub(crate) fn select(api: &Api, predicate: impl Fn(&Incident) -> bool) -> Vec<Arc<Incident>> {
    let mut incidents = Vec::new();
    api.view.read(&mut |state| {
        let matching = state.incidents().filter(|incident| predicate(incident));
        incidents.extend(matching.cloned());
    });
    incidents
}

/// Like [`select`], but also requires an alert that matches `query`, and restricts the incidents to
/// the user's scope. `query` must already include the scope.
pub(crate) async fn find(
    api: &Api,
    principal: &Principal,
    query: &Query,
    predicate: impl Fn(&Incident) -> bool,
) -> Result<SearchResult, ApiError> {
    let is_selected = |incident: &Incident| {
        let is_in_period = query.since.is_none_or(|since| incident.last_at >= since)
            && query.until.is_none_or(|until| incident.first_at < until);
        is_in_period && predicate(incident)
    };
    let mut incidents = select(api, is_selected);

    // Search the history only if the query has a condition or cursor besides the user's scope, so
    // that incidents can still be found after their alerts expire.
    let mut is_complete = true;
    let scope_conditions = principal.filter()?.conditions.len();
    let has_condition = query.filter.conditions.len() > scope_conditions || query.after.is_some();
    if !has_condition && principal.access.scope.is_empty() {
        return Ok(SearchResult {
            incidents,
            is_complete,
        });
    }

    let candidates = incidents.clone();
    if has_condition && !incidents.is_empty() {
        let period = time_range_query(&incidents, query.filter.clone());
        let query = Query {
            since: query.since.max(period.since),
            ..query.clone()
        };
        let (matching, are_counts_complete) =
            search::run(api, query, |history, query| history.incidents(query)).await?;

        is_complete = are_counts_complete;
        incidents.retain(|incident| matching.contains_key(&incident.id));
    }

    // Restricting an incident to the user's scope can change its priority and time range, so filter
    // again.
    let mut found = restrict_to_scope(api, principal, incidents).await?;
    found.is_complete &= is_complete;
    found
        .incidents
        .retain(|incident| incident.is_listed() && is_selected(incident));

    // An alert that retention removed might have matched the condition or the scope.
    if found.is_complete {
        let excluded = with_excluded_alerts(candidates, &found.incidents);
        found.is_complete = are_all_alerts_stored(api, excluded).await?;
    }
    Ok(found)
}

/// Returns the candidates that are absent from `found`, or have fewer alerts there.
fn with_excluded_alerts(
    mut candidates: Vec<Arc<Incident>>,
    found: &[Arc<Incident>],
) -> Vec<Arc<Incident>> {
    let counts: HashMap<AlertId, u64> = found
        .iter()
        .map(|incident| (incident.id, incident.alerts))
        .collect();
    candidates.retain(|incident| {
        counts
            .get(&incident.id)
            .is_none_or(|alerts| *alerts < incident.alerts)
    });
    candidates
}

/// Returns whether retention has left all of the incidents' alerts in the history.
pub(crate) async fn are_all_alerts_stored(
    api: &Api,
    mut incidents: Vec<Arc<Incident>>,
) -> Result<bool, ApiError> {
    if incidents.is_empty() {
        return Ok(true);
    }

    search::run(api, Query::default(), move |history, query| {
        let Some(oldest_at) = history.oldest_at()? else {
            return Ok(false);
        };
        if incidents
            .iter()
            .any(|incident| incident.first_at < oldest_at)
        {
            return Ok(false);
        }

        let removed_through = history.removed_through();
        incidents.retain(|incident| Some(incident.first_at) <= removed_through);
        if incidents.is_empty() {
            return Ok(true);
        }

        let query = Query {
            canceled: Arc::clone(&query.canceled),
            ..time_range_query(&incidents, Filter::default())
        };
        let (stored, _) = history.incidents(&query)?;
        Ok(incidents.iter().all(|incident| {
            stored
                .get(&incident.id)
                .is_some_and(|counts| counts.occurrences.alerts >= incident.alerts)
        }))
    })
    .await
}

/// Describes the alerts that retention has removed from the query's time range, unless the query is
/// about one incident that still has all of its alerts.
pub(crate) async fn describe_removed(api: &Api, query: &Query) -> Result<Option<String>, ApiError> {
    let removed = api.backend().describe_removed(query);
    if removed.is_some()
        && let Some(incident) = query.filter.incident().and_then(|id| get(api, id))
        && are_all_alerts_stored(api, vec![incident]).await?
    {
        return Ok(None);
    }
    Ok(removed)
}

/// Restricts each incident to the alerts in the user's scope, and drops incidents with no visible
/// alerts.
pub(crate) async fn restrict_to_scope(
    api: &Api,
    principal: &Principal,
    incidents: Vec<Arc<Incident>>,
) -> Result<SearchResult, ApiError> {
    if principal.access.scope.is_empty() || incidents.is_empty() {
        return Ok(SearchResult {
            incidents,
            is_complete: true,
        });
    }

    let query = time_range_query(&incidents, principal.filter()?);
    let (counts, is_complete) =
        search::run(api, query, |history, query| history.incidents(query)).await?;

    let visible = incidents
        .iter()
        .filter_map(|incident| narrow(incident, counts.get(&incident.id)?));
    Ok(SearchResult {
        incidents: visible.map(Arc::new).collect(),
        is_complete,
    })
}

/// Returns a copy of an incident as if it had only the alerts in `counts`.
pub(crate) fn narrow(original: &Incident, counts: &IncidentCounts) -> Option<Incident> {
    let mut rules: Vec<_> = counts.rules.iter().collect();
    rules.sort_by_key(|(_, rule_counts)| rule_counts.oldest);
    let rules = rules.into_iter().map(|(name, rule_counts)| {
        // The rule may be missing from an overflow incident, which collects alerts from many
        // origins and doesn't list all of their rules.
        let original_rule = original.rules.iter().find(|rule| *rule.name == **name);
        IncidentRule {
            name: name.as_str().into(),
            priority: rule_counts.priority,
            findings: rule_counts.findings.len() as u64,
            alerts: rule_counts.alerts,
            first_alert: original_rule.map_or(original.id, |rule| rule.first_alert),
            sender: original_rule
                .map_or(&original.sender, |rule| &rule.sender)
                .clone(),
        }
    });

    let occurrences = &counts.occurrences;
    let mut incident = original.clone();
    incident.rules = rules.collect();
    incident.priority = incident
        .rules
        .iter()
        .map(|rule| rule.priority)
        .reduce(Priority::most_severe)?;
    incident
        .locations
        .retain(|location| occurrences.hostnames.contains(&*location.hostname));
    [incident.first_at, incident.last_at] = occurrences.time_range?;
    incident.alerts = occurrences.alerts;
    incident.tactics = counts.tactics;
    Some(incident)
}

/// Returns a query for `filter` over the time range that the incidents span.
fn time_range_query(incidents: &[Arc<Incident>], filter: Filter) -> Query {
    let last_at = incidents.iter().map(|incident| incident.last_at).max();
    Query {
        filter,
        since: incidents.iter().map(|incident| incident.first_at).min(),
        until: last_at.map(|last_at| last_at.plus_ms(1)),
        ..Query::default()
    }
}

/// Returns a query for the incidents' alerts that match `filter`. Pass at most 100 incidents,
/// because conditions have a length limit.
pub(crate) fn alerts_query(incidents: &[Arc<Incident>], filter: Filter) -> Query {
    let ids = incidents.iter().map(|incident| incident.id);
    time_range_query(incidents, with_ids(filter, ids))
}

/// Narrows a filter to alerts from the given incidents.
pub(crate) fn with_ids(mut filter: Filter, ids: impl IntoIterator<Item = AlertId>) -> Filter {
    let ids: Vec<String> = ids.into_iter().map(|id| format!("\"{id}\"")).collect();
    let condition = SearchCondition::parse(&format!("incident in ({})", ids.join(",")));
    filter
        .conditions
        .push(condition.expect("IDs never need escaping"));
    filter
}

/// Returns the receivers with undelivered notifications, by incident.
pub(crate) fn undelivered_receivers(api: &Api) -> HashMap<AlertId, BTreeSet<String>> {
    let mut found: HashMap<AlertId, BTreeSet<String>> = HashMap::new();
    api.view.read(&mut |state| {
        for (incident, receiver) in state.undelivered() {
            let receivers = found.entry(incident).or_default();
            receivers.insert(receiver.to_string());
        }
    });
    found
}

/// Parses the comma-separated `status` parameter. Returns `None`, meaning all statuses, if it is
/// missing or empty.
pub(crate) fn parse_statuses(text: Option<&str>) -> Result<Option<Vec<IncidentStatus>>, ApiError> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };

    let mut statuses = Vec::new();
    for name in text.split(',') {
        let status = IncidentStatus::ALL
            .into_iter()
            .find(|status| status.name() == name);
        let hint = "use a comma-separated list of open, acknowledged, resolved or expired";
        let unknown =
            || ApiError::invalid_parameter("status", format!("unknown status `{name}`"), hint);
        statuses.push(status.ok_or_else(unknown)?);
    }
    Ok(Some(statuses))
}

pub(crate) fn parse_classification(name: &str) -> Result<Classification, ApiError> {
    let classification = Classification::ALL
        .into_iter()
        .find(|candidate| candidate.name() == name);
    let hint = "use true_positive, benign or false_positive";
    classification.ok_or_else(|| {
        ApiError::invalid_parameter(
            "classification",
            format!("unknown classification `{name}`"),
            hint,
        )
    })
}

pub(crate) fn parse_group(text: &str) -> Result<IncidentGroupKey, ApiError> {
    let key = u128::from_str_radix(text, 16).map_err(|_| {
        let hint = "run `tiercelctl incidents queue` to find the key";
        ApiError::invalid_parameter(
            "group",
            format!("invalid incident group key `{text}`"),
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
        .locations
        .iter()
        .map(|location| location.hostname.to_string())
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
        findings: incident.finding_count(),
        tactics: incident.tactics.names().map(str::to_owned).collect(),
        hostnames: hostnames.into_iter().collect(),
        rules: rules.collect(),
    }
}

fn describe_origin(origin: &Origin) -> rest::Origin {
    rest::Origin {
        kind: to_rest::origin_kind(origin.kind),
        cluster: origin.cluster.to_string(),
        host: origin.host.to_string(),
        user: origin.user.to_string(),
        address: origin.address.to_string(),
        users: origin.users.iter().map(ToString::to_string).collect(),
        shared_session: origin.shared_session().is_some(),
        name: origin.name.to_string(),
        description: origin.describe(),
    }
}
