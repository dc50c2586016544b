//! `/api/v1/queue`: incidents awaiting triage, regardless of age.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use axum::extract::State;
use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, IncidentGroupKey, OriginKind, Priority};
use tiercel_history::Filter;
use tiercel_proto::AlertId;
use tiercel_proto::error::Chain;
use tiercel_rest as rest;
use tiercel_state::{Contributor, Incident, IncidentStatus, Sender, UnixMillis, rfc3339};

use crate::auth::Principal;
use crate::blocking::run_blocking;
use crate::resources::fair_share::truncate;
use crate::resources::incidents::{self, SearchResult, Urgency};
use crate::resources::{alerts, to_rest};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Default number of groups per status.
const GROUPS_DEFAULT: usize = 50;
/// Maximum number of incidents listed across all groups. This is enough for a group that spans 500
/// nodes plus 100 single-incident groups, but keeps the response small after an alert flood.
const INCIDENTS_MAX: usize = 600;
/// Every group can list at least this many incidents, even if the total exceeds [`INCIDENTS_MAX`].
const GROUP_INCIDENTS_MIN: usize = 5;

/// Limits on the rules and assignees listed for a group. The incident page shows the rest.
const ADDITIONAL_RULES_MAX: usize = 3;
const ASSIGNEES_MAX: usize = 5;
/// A group's sentence is based on the first alerts of this many rules.
const SUMMARIZED_RULES_MAX: usize = 6;
/// Sender-controlled strings are truncated to this length to fit in a table row.
const TEXT_BYTES_MAX: usize = 160;

/// Maximum number of senders in the summary of omitted groups.
const OMITTED_SENDERS_MAX: usize = 5;

/// Parameters accepted in addition to the common search parameters.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct QueueQuery {
    /// Maximum number of groups per status (open and acknowledged). Default: 50.
    #[schemars(with = "Option<u32>", range(min = 1, max = 1000))]
    limit: Option<String>,
}

/// An incident group: the incidents with the same group key and status. A group is never empty.
struct Group<'a> {
    incidents: Vec<&'a Incident>,
    priority: Priority,
    last_at: UnixMillis,
}

/// Returns the queue. Search parameters restrict it to incidents with a matching alert.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<QueueQuery>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::Queue>, ApiError> {
    consistency.wait(&api).await?;

    let query = query::parse(
        pairs,
        &["limit", "consistency"],
        api.view.now(),
        principal.scope()?,
    )?;
    let groups_max = query::parse_limit_or(parameters.limit.as_deref(), GROUPS_DEFAULT)?;

    let needs_triage =
        |incident: &Incident| incident.needs_decision() && !incident.status.is_closed();
    let found = incidents::find(&api, &principal, &query, needs_triage).await?;

    let scope_filter = principal.filter()?;
    let queue = run_blocking(move || describe_queue(&api, &found, groups_max, &scope_filter));
    Ok(Json(queue.await?))
}

/// Groups the incidents and, for each group, summarizes the alerts that match `scope_filter`.
/// Performs blocking I/O.
fn describe_queue(
    api: &Api,
    found: &SearchResult,
    groups_max: usize,
    scope_filter: &Filter,
) -> rest::Queue {
    let open = groups(&found.incidents, IncidentStatus::Open);
    let acknowledged = groups(&found.incidents, IncidentStatus::Acknowledged);
    let open_counts = count(&open);
    let acknowledged_counts = count(&acknowledged);

    let mut shown = Vec::new();
    let mut omitted = Vec::new();
    for groups in [&open, &acknowledged] {
        let truncated = truncate(groups.iter().collect(), groups_max, |group: &&Group<'_>| {
            group.contributors()
        });
        shown.extend(truncated.kept);
        omitted.extend(truncated.omitted);
    }

    let examples = read_examples(api, &shown, scope_filter);
    let undelivered = incidents::undelivered_receivers(api);
    let incidents_max = incidents_per_group(&shown);
    let groups = shown.iter().map(|group| rest::IncidentGroup {
        summary: group.summarize(&examples),
        undelivered: group.undelivered_receivers(&undelivered),
        ..group.describe(incidents_max)
    });

    rest::Queue {
        groups: groups.collect(),
        open: open_counts,
        acknowledged: acknowledged_counts,
        omitted: count_by_sender(&omitted),
        complete: found.is_complete,
    }
}

/// Groups the incidents with this status, most urgent first.
fn groups(incidents: &[Arc<Incident>], status: IncidentStatus) -> Vec<Group<'_>> {
    let mut by_key: FxHashMap<IncidentGroupKey, Vec<&Incident>> = FxHashMap::default();
    for incident in incidents
        .iter()
        .filter(|incident| incident.status == status)
    {
        by_key
            .entry(incident.incident_group)
            .or_default()
            .push(incident);
    }

    let mut groups: Vec<Group<'_>> = by_key.into_values().map(Group::new).collect();
    groups.sort_by_cached_key(|group| {
        // Evidence from separate incidents doesn't add up. Otherwise, an administrator who does a
        // different chore on each host would outrank an intruder.
        let incidents = group.incidents.iter().copied();
        let urgency = incidents.map(Urgency::from_incident).min();
        (urgency, group.first().id)
    });
    groups
}

fn count(groups: &[Group<'_>]) -> rest::QueueCounts {
    rest::QueueCounts {
        groups: groups.len(),
        incidents: groups.iter().map(|group| group.incidents.len()).sum(),
    }
}

/// Counts the groups per sender and returns the top [`OMITTED_SENDERS_MAX`] senders. A group is
/// attributed to the sender of its first incident.
fn count_by_sender(groups: &[&Group<'_>]) -> Vec<rest::OmittedGroups> {
    let mut counts: BTreeMap<&Sender, usize> = BTreeMap::new();
    for group in groups {
        *counts.entry(&group.first().sender).or_default() += 1;
    }

    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, groups)| Reverse(*groups));
    counts
        .into_iter()
        .take(OMITTED_SENDERS_MAX)
        .map(|(sender, groups)| rest::OmittedGroups {
            sender: alerts::sender(sender),
            groups,
        })
        .collect()
}

/// Returns the per-group incident limit. Capacity that small groups don't use goes to larger ones.
fn incidents_per_group(groups: &[&Group<'_>]) -> usize {
    let total_listed = |per_group: usize| -> usize {
        let lengths = groups
            .iter()
            .map(|group| group.incidents.len().min(per_group));
        lengths.sum()
    };
    (GROUP_INCIDENTS_MIN..=INCIDENTS_MAX)
        .take_while(|per_group| total_listed(*per_group) <= INCIDENTS_MAX)
        .last()
        .unwrap_or(GROUP_INCIDENTS_MIN)
}

/// Returns the groups' example alerts, keyed by alert ID. Errors are logged
/// and ignored because the queue must work without the history. Performs blocking I/O.
fn read_examples(
    api: &Api,
    groups: &[&Group<'_>],
    scope_filter: &Filter,
) -> HashMap<AlertId, Alert> {
    let ids: Vec<AlertId> = groups
        .iter()
        .flat_map(|group| group.example_alert_ids())
        .collect();
    let mut examples = Vec::new();
    if let Err(error) = api.find_alerts(&ids, scope_filter, &mut examples) {
        tracing::warn!(error = %Chain(&error), "failed to read example alerts for the queue");
    }

    examples
        .iter()
        .filter_map(|stored| Some((stored.alert_id, alerts::parse(stored)?)))
        .collect()
}

impl<'a> Group<'a> {
    fn new(mut incidents: Vec<&'a Incident>) -> Self {
        // Among incidents with the same priority, sort those that triggered more rules first. They
        // may be attacks hidden in routine activity.
        incidents.sort_by_key(|incident| {
            let rules = Reverse(incident.rules.len());
            (
                incident.priority,
                rules,
                Reverse(incident.last_at),
                incident.id,
            )
        });

        let last_at = incidents.iter().map(|incident| incident.last_at).max();
        Self {
            priority: incidents[0].priority,
            incidents,
            last_at: last_at.unwrap_or_default(),
        }
    }

    fn first(&self) -> &'a Incident {
        self.incidents[0]
    }

    fn contributors(&self) -> impl Iterator<Item = &Contributor> {
        self.incidents
            .iter()
            .flat_map(|incident| &incident.contributors)
    }

    /// Returns the first alert of each of the first incident's most severe rules.
    fn example_alert_ids(&self) -> impl Iterator<Item = AlertId> {
        let mut rules = Vec::from_iter(&self.first().rules);
        rules.sort_by_key(|rule| rule.priority);
        rules.truncate(SUMMARIZED_RULES_MAX);
        rules.into_iter().map(|rule| rule.first_alert)
    }

    fn summarize(&self, examples: &HashMap<AlertId, Alert>) -> String {
        let alerts = self.example_alert_ids().filter_map(|id| examples.get(&id));
        tiercel_notify::summarize(&self.first().origin, &Vec::from_iter(alerts))
    }

    fn undelivered_receivers(
        &self,
        by_incident: &HashMap<AlertId, BTreeSet<String>>,
    ) -> Vec<String> {
        let receivers: BTreeSet<&String> = self
            .incidents
            .iter()
            .filter_map(|incident| by_incident.get(&incident.id))
            .flatten()
            .collect();
        receivers.into_iter().cloned().collect()
    }

    /// Converts the group to its REST representation, leaving `summary` and `undelivered` empty.
    fn describe(&self, incidents_max: usize) -> rest::IncidentGroup {
        let all = || self.incidents.iter().copied();
        let assignees: BTreeSet<&str> = all()
            .filter_map(|incident| incident.assignee.as_deref())
            .collect();
        let first_at = all().map(|incident| incident.first_at).min();

        let most_severe = self.first().rules.iter().min_by_key(|rule| rule.priority);
        let mut incidents_by_rule: FxHashMap<&str, usize> = FxHashMap::default();
        for rule in all().flat_map(|incident| &incident.rules) {
            *incidents_by_rule.entry(&rule.name).or_default() += 1;
        }
        let listed = truncate(all().collect(), incidents_max, |incident| {
            &incident.contributors
        });
        let listed = listed
            .kept
            .into_iter()
            .map(|incident| self.describe_incident(incident, &incidents_by_rule));

        rest::IncidentGroup {
            key: incidents::format_group(self.first().incident_group),
            status: to_rest::incident_status(self.first().status),
            name: self.name(),
            priority: to_rest::priority(self.priority),
            summary: String::new(),
            rule: most_severe.map_or_else(String::new, |rule| truncate_text(&rule.name)),
            assignees: assignees
                .into_iter()
                .take(ASSIGNEES_MAX)
                .map(str::to_owned)
                .collect(),
            first_seen: rfc3339(first_at.unwrap_or_default()),
            last_seen: rfc3339(self.last_at),
            alerts: all().map(|incident| incident.alerts).sum(),
            undelivered: Vec::new(),
            incidents: listed.collect(),
            total: self.incidents.len(),
        }
    }

    /// Names the group after its origin, with a host or workload count if it spans more than one.
    fn name(&self) -> String {
        let origin = &self.first().origin;
        let has_several_sessions =
            origin.kind == OriginKind::ExecSession && self.incidents.len() > 1;
        let locations: BTreeSet<&str> = self
            .incidents
            .iter()
            .map(|incident| location(incident))
            .collect();
        let count = locations.len();
        let description = origin.describe();

        if count == 1 && !has_several_sessions {
            return origin.to_string();
        }

        let name = if has_several_sessions {
            self.name_exec_sessions()
        } else if origin.kind == OriginKind::Workload {
            format!("{count} workloads")
        } else if description.is_empty() {
            format!("{count} hosts")
        } else {
            format!("{count} hosts, {description}")
        };
        match &*origin.cluster {
            "" => name,
            cluster => format!("{cluster}, {name}"),
        }
    }

    fn name_exec_sessions(&self) -> String {
        let origins = || self.incidents.iter().map(|incident| &incident.origin);
        let users = BTreeSet::from_iter(origins().map(|origin| match &*origin.user {
            "" => "an unknown user",
            user => user,
        }));
        let users = match Vec::from_iter(users).as_slice() {
            users @ ([_] | [_, _]) => users.join(" and "),
            _ => "several users".to_owned(),
        };

        let pod = &self.first().origin.name;
        let others = if origins().all(|origin| origin.name == *pod) {
            ""
        } else {
            " and other replicas"
        };
        let count = self.incidents.len();
        format!("{count} exec sessions by {users} in {pod}{others}")
    }

    fn describe_incident(
        &self,
        incident: &Incident,
        incidents_by_rule: &FxHashMap<&str, usize>,
    ) -> rest::QueueIncident {
        let mut additional_rules: Vec<&str> = incident
            .rules
            .iter()
            .map(|rule| &*rule.name)
            .filter(|name| incidents_by_rule[name] < self.incidents.len())
            .collect();
        additional_rules.sort_by_key(|name| incidents_by_rule[name]);

        rest::QueueIncident {
            id: incident.id.to_string(),
            revision: incident.revision,
            location: truncate_text(location(incident)),
            priority: to_rest::priority(incident.priority),
            last_seen: rfc3339(incident.last_at),
            additional_rules: additional_rules
                .into_iter()
                .take(ADDITIONAL_RULES_MAX)
                .map(truncate_text)
                .collect(),
        }
    }
}

/// Returns the label that distinguishes an incident from the rest of its group.
fn location(incident: &Incident) -> &str {
    let origin = &incident.origin;
    [&origin.host, &origin.name, &origin.user]
        .into_iter()
        .find(|text| !text.is_empty())
        .map_or("", |text| text)
}

fn truncate_text(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    format!("{}…", tiercel_alert::truncate(text, TEXT_BYTES_MAX))
}
