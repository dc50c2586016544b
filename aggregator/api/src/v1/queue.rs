//! `/api/v1/queue`: the incidents that need a decision, whatever their age.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use axum::extract::State;
use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, IncidentGroupKey, OriginKind, Priority, Tactics};
use tiercel_history::Filter;
use tiercel_proto::AlertId;
use tiercel_proto::error::Chain;
use tiercel_rest as rest;
use tiercel_state::{Contributor, Incident, IncidentStatus, Sender, UnixMillis, rfc3339};
use tokio::task::spawn_blocking;

use crate::auth::Principal;
use crate::resources::fair_share::shorten;
use crate::resources::incidents::{self, Found, Urgency};
use crate::resources::search::STOPPING;
use crate::resources::{alerts, to_rest};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// The default number of groups of each status. A user decides about these before reading more.
const GROUPS_DEFAULT: usize = 50;
/// Limit for the incidents that all groups together list. It is enough for the same activity on 500
/// nodes beside 100 other groups, and keeps the response small after a flood.
const INCIDENTS_MAX: usize = 600;
/// Each group may list this many incidents, even if the groups together then exceed their limit.
const GROUP_INCIDENTS_MIN: usize = 5;

/// Limits for what a group names. The page of an incident has the rest.
const RULES_MAX: usize = 12;
const ADDITIONAL_RULES_MAX: usize = 3;
const ASSIGNEES_MAX: usize = 5;
/// Limit for the texts that senders choose. A row has no room for longer ones.
const TEXT_BYTES_MAX: usize = 160;

/// Limit for the senders whose omitted groups are counted in the response.
const OMITTED_SENDERS_MAX: usize = 5;

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct QueueQuery {
    /// Maximum number of open groups, and of acknowledged groups. Default: 50.
    #[schemars(with = "Option<u32>", range(min = 1, max = 1000))]
    limit: Option<String>,
}

/// Incidents with the same group key and status. A group is never empty.
struct Group<'a> {
    incidents: Vec<&'a Incident>,
    priority: Priority,
    tactics: Tactics,
    last_at: UnixMillis,
}

/// One rule in all incidents of a group.
struct GroupRule<'a> {
    name: &'a str,
    priority: Priority,
    incidents: usize,
}

/// Returns the queue. With search parameters, it has only the incidents with a matching alert.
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

    let is_waiting =
        |incident: &Incident| incident.needs_decision() && !incident.status.is_closed();
    let found = incidents::find(&api, &principal, &query, is_waiting).await?;

    let visible = principal.filter()?;
    let queue = spawn_blocking(move || describe_queue(&api, &found, groups_max, &visible));
    Ok(Json(queue.await.map_err(|_| STOPPING)?))
}

/// Arranges the incidents in groups, and reads an example for each group from the alerts that match
/// `visible`. This function blocks.
fn describe_queue(api: &Api, found: &Found, groups_max: usize, visible: &Filter) -> rest::Queue {
    let open = groups(&found.incidents, IncidentStatus::Open);
    let acknowledged = groups(&found.incidents, IncidentStatus::Acknowledged);
    let open_counts = count(&open);
    let acknowledged_counts = count(&acknowledged);

    let mut shown = Vec::new();
    let mut omitted = Vec::new();
    for groups in [&open, &acknowledged] {
        let shortened = shorten(groups.iter().collect(), groups_max, |group: &&Group<'_>| {
            group.contributors()
        });
        shown.extend(shortened.kept);
        omitted.extend(shortened.omitted);
    }

    let activities = read_activities(api, &shown, visible);
    let undelivered = incidents::undelivered(api);
    let incidents_max = incidents_per_group(&shown);
    let groups = shown.iter().map(|group| rest::IncidentGroup {
        activity: activities
            .get(&group.example())
            .cloned()
            .unwrap_or_default(),
        undelivered: group.undelivered(&undelivered),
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

/// Returns the groups of the incidents with this status, the most urgent first.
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
        let urgency = Urgency::new(group.priority, group.tactics, group.last_at);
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

/// Returns the senders with the most of these groups. A group counts for the sender of its first
/// incident.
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

/// Returns how many incidents each group may list. What small groups do not need goes to large ones.
fn incidents_per_group(groups: &[&Group<'_>]) -> usize {
    let listed = |per_group: usize| -> usize {
        let lengths = groups
            .iter()
            .map(|group| group.incidents.len().min(per_group));
        lengths.sum()
    };
    (GROUP_INCIDENTS_MIN..=INCIDENTS_MAX)
        .take_while(|per_group| listed(*per_group) <= INCIDENTS_MAX)
        .last()
        .unwrap_or(GROUP_INCIDENTS_MIN)
}

/// Returns a short description of the action in each group's example alert, by the ID of that alert.
/// The queue must work without the history, so an error is only logged. This function blocks.
fn read_activities(api: &Api, groups: &[&Group<'_>], visible: &Filter) -> HashMap<AlertId, String> {
    let ids: Vec<AlertId> = groups.iter().map(|group| group.example()).collect();
    let mut examples = Vec::new();
    if let Err(error) = api.find_alerts(&ids, visible, &mut examples) {
        tracing::warn!(error = %Chain(&error), "failed to read the examples of the queue");
    }

    examples
        .iter()
        .filter_map(|stored| {
            let alert = Alert::from_falco_json(&stored.alert_json).ok()?;
            Some((stored.alert_id, short(&alert.activity())))
        })
        .collect()
}

impl<'a> Group<'a> {
    fn new(mut incidents: Vec<&'a Incident>) -> Self {
        // An incident with more rules than the others of its group may be an attack among routine
        // activity, so it comes first.
        incidents.sort_by_key(|incident| {
            let rules = Reverse(incident.rules.len());
            (
                incident.priority,
                rules,
                Reverse(incident.last_at),
                incident.id,
            )
        });

        let mut tactics = Tactics::default();
        let mut last_at = UnixMillis::default();
        for incident in &incidents {
            tactics = tactics.union(incident.tactics);
            last_at = last_at.max(incident.last_at);
        }

        Self {
            priority: incidents[0].priority,
            incidents,
            tactics,
            last_at,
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

    /// Returns the alert that stands for the group: the first one of the first rule that needs a
    /// decision.
    fn example(&self) -> AlertId {
        let incident = self.first();
        let rule = incident
            .rules
            .iter()
            .find(|rule| rule.priority.is_at_least(Priority::Warning));
        rule.map_or(incident.id, |rule| rule.first_alert)
    }

    fn undelivered(&self, by_incident: &HashMap<AlertId, BTreeSet<String>>) -> Vec<String> {
        let receivers: BTreeSet<&String> = self
            .incidents
            .iter()
            .filter_map(|incident| by_incident.get(&incident.id))
            .flatten()
            .collect();
        receivers.into_iter().cloned().collect()
    }

    /// Converts the group for the response, without its activity and its undelivered notifications.
    fn describe(&self, incidents_max: usize) -> rest::IncidentGroup {
        let all = || self.incidents.iter().copied();
        let assignees: BTreeSet<&str> = all()
            .filter_map(|incident| incident.assignee.as_deref())
            .collect();
        let first_at = all().map(|incident| incident.first_at).min();

        let rules = self.rules();
        let incidents_by_rule: FxHashMap<&str, usize> = rules
            .iter()
            .map(|rule| (rule.name, rule.incidents))
            .collect();
        let listed = shorten(all().collect(), incidents_max, |incident| {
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
            tactics: self.tactics.names().map(str::to_owned).collect(),
            rules: describe_most_severe(&rules),
            rules_total: rules.len(),
            activity: String::new(),
            assignees: assignees
                .into_iter()
                .take(ASSIGNEES_MAX)
                .map(str::to_owned)
                .collect(),
            first_seen: rfc3339(first_at.unwrap_or_default()),
            last_seen: rfc3339(self.last_at),
            alerts: all().map(|incident| incident.alerts).sum(),
            findings: all().map(Incident::findings_len).sum(),
            undelivered: Vec::new(),
            incidents: listed.collect(),
            total: self.incidents.len(),
        }
    }

    /// Returns the origin of the group, with the number of its locations if there are several.
    fn name(&self) -> String {
        let origin = &self.first().origin;
        let locations: BTreeSet<&str> = self
            .incidents
            .iter()
            .map(|incident| location(incident))
            .collect();
        let count = locations.len();
        let description = origin.describe();

        if count == 1 {
            origin.to_string()
        } else if origin.kind == OriginKind::Workload {
            format!("{count} workloads")
        } else if description.is_empty() {
            format!("{count} hosts")
        } else {
            format!("{count} hosts, {description}")
        }
    }

    /// Returns the rules of the first incident in their order, followed by those that only other
    /// incidents have.
    fn rules(&self) -> Vec<GroupRule<'a>> {
        let mut rules = Vec::new();
        let mut indexes: FxHashMap<&str, usize> = FxHashMap::default();
        for rule in self.incidents.iter().flat_map(|incident| &incident.rules) {
            let index = *indexes.entry(&rule.name).or_insert(rules.len());
            if index == rules.len() {
                rules.push(GroupRule {
                    name: &rule.name,
                    priority: rule.priority,
                    incidents: 0,
                });
            }

            let known = &mut rules[index];
            known.priority = known.priority.most_severe(rule.priority);
            known.incidents += 1;
        }
        rules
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
            location: short(location(incident)),
            priority: to_rest::priority(incident.priority),
            last_seen: rfc3339(incident.last_at),
            additional_rules: additional_rules
                .into_iter()
                .take(ADDITIONAL_RULES_MAX)
                .map(short)
                .collect(),
        }
    }
}

/// Returns the [`RULES_MAX`] most severe rules, and keeps their order.
fn describe_most_severe(rules: &[GroupRule<'_>]) -> Vec<rest::QueueRule> {
    let mut indexes: Vec<usize> = (0..rules.len()).collect();
    indexes.sort_by_key(|index| rules[*index].priority);
    indexes.truncate(RULES_MAX);
    indexes.sort_unstable();

    indexes
        .into_iter()
        .map(|index| &rules[index])
        .map(|rule| rest::QueueRule {
            name: short(rule.name),
            priority: to_rest::priority(rule.priority),
            incidents: rule.incidents,
        })
        .collect()
}

/// Returns what tells an incident apart from the others of its group.
fn location(incident: &Incident) -> &str {
    let origin = &incident.origin;
    [&origin.host, &origin.name, &origin.user]
        .into_iter()
        .find(|text| !text.is_empty())
        .map_or("", |text| text)
}

fn short(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}
