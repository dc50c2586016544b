//! `/api/v1/queue`: the incidents that need a decision, whatever their age.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use axum::extract::State;
use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::{Alert, OriginKind, Priority, RowKey, Tactics};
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

/// The default number of rows of each status. A user decides about these before reading more.
const ROWS_DEFAULT: usize = 50;
/// Limit for the incidents that all rows together list. It is enough for the same activity on 500
/// nodes beside 100 other rows, and keeps the response small after a flood.
const INCIDENTS_MAX: usize = 600;
/// Each row may list this many incidents, even if the rows together then exceed their limit.
const ROW_INCIDENTS_MIN: usize = 5;

/// Limits for what a row names. The page of an incident has the rest.
const RULES_MAX: usize = 12;
const FURTHER_RULES_MAX: usize = 3;
const ASSIGNEES_MAX: usize = 5;
/// Limit for the texts that senders choose. A row has no room for longer ones.
const TEXT_BYTES_MAX: usize = 160;

/// Limit for the senders whose omitted rows are counted in the response.
const OMITTED_SENDERS_MAX: usize = 5;

/// Parameters in addition to those of a search.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct QueueQuery {
    /// Maximum number of open rows, and of acknowledged rows. Default: 50.
    #[schemars(with = "Option<u32>", range(min = 1, max = 1000))]
    limit: Option<String>,
}

/// Incidents with the same row key and status. A row is never empty.
struct Row<'a> {
    incidents: Vec<&'a Incident>,
    priority: Priority,
    tactics: Tactics,
    last_at: UnixMillis,
}

/// One rule in all incidents of a row.
struct RowRule<'a> {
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
    let rows_max = query::parse_limit_or(parameters.limit.as_deref(), ROWS_DEFAULT)?;

    let is_waiting =
        |incident: &Incident| incident.needs_decision() && !incident.status.is_closed();
    let found = incidents::find(&api, &principal, &query, is_waiting).await?;

    let visible = principal.filter()?;
    let queue = spawn_blocking(move || describe_queue(&api, &found, rows_max, &visible));
    Ok(Json(queue.await.map_err(|_| STOPPING)?))
}

/// Arranges the incidents in rows, and reads an example for each row from the alerts that match
/// `visible`. This function blocks.
fn describe_queue(api: &Api, found: &Found, rows_max: usize, visible: &Filter) -> rest::Queue {
    let open = rows(&found.incidents, IncidentStatus::Open);
    let acknowledged = rows(&found.incidents, IncidentStatus::Acknowledged);
    let open_counts = count(&open);
    let acknowledged_counts = count(&acknowledged);

    let mut shown = Vec::new();
    let mut omitted = Vec::new();
    for rows in [&open, &acknowledged] {
        let shortened = shorten(rows.iter().collect(), rows_max, |row: &&Row<'_>| {
            row.contributors()
        });
        shown.extend(shortened.kept);
        omitted.extend(shortened.omitted);
    }

    let activities = read_activities(api, &shown, visible);
    let undelivered = incidents::undelivered(api);
    let incidents_max = incidents_per_row(&shown);
    let rows = shown.iter().map(|row| rest::QueueRow {
        activity: activities.get(&row.example()).cloned().unwrap_or_default(),
        undelivered: row.undelivered(&undelivered),
        ..row.describe(incidents_max)
    });

    rest::Queue {
        rows: rows.collect(),
        open: open_counts,
        acknowledged: acknowledged_counts,
        omitted: count_by_sender(&omitted),
        complete: found.is_complete,
    }
}

/// Returns the rows of the incidents with this status, the most urgent first.
fn rows(incidents: &[Arc<Incident>], status: IncidentStatus) -> Vec<Row<'_>> {
    let mut by_key: FxHashMap<RowKey, Vec<&Incident>> = FxHashMap::default();
    for incident in incidents
        .iter()
        .filter(|incident| incident.status == status)
    {
        by_key.entry(incident.row).or_default().push(incident);
    }

    let mut rows: Vec<Row<'_>> = by_key.into_values().map(Row::new).collect();
    rows.sort_by_cached_key(|row| {
        let urgency = Urgency::new(row.priority, row.tactics, row.last_at);
        (urgency, row.first().id)
    });
    rows
}

fn count(rows: &[Row<'_>]) -> rest::QueueCounts {
    rest::QueueCounts {
        rows: rows.len(),
        incidents: rows.iter().map(|row| row.incidents.len()).sum(),
    }
}

/// Returns the senders with the most of these rows. A row counts for the sender of its first
/// incident.
fn count_by_sender(rows: &[&Row<'_>]) -> Vec<rest::OmittedRows> {
    let mut counts: BTreeMap<&Sender, usize> = BTreeMap::new();
    for row in rows {
        *counts.entry(&row.first().sender).or_default() += 1;
    }

    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, rows)| Reverse(*rows));
    counts
        .into_iter()
        .take(OMITTED_SENDERS_MAX)
        .map(|(sender, rows)| rest::OmittedRows {
            sender: alerts::sender(sender),
            rows,
        })
        .collect()
}

/// Returns how many incidents each row may list. What small rows do not need goes to large ones.
fn incidents_per_row(rows: &[&Row<'_>]) -> usize {
    let listed = |per_row: usize| -> usize {
        let lengths = rows.iter().map(|row| row.incidents.len().min(per_row));
        lengths.sum()
    };
    (ROW_INCIDENTS_MIN..=INCIDENTS_MAX)
        .take_while(|per_row| listed(*per_row) <= INCIDENTS_MAX)
        .last()
        .unwrap_or(ROW_INCIDENTS_MIN)
}

/// Returns a short description of the action in each row's example alert, by the ID of that alert.
/// The queue must work without the history, so an error is only logged. This function blocks.
fn read_activities(api: &Api, rows: &[&Row<'_>], visible: &Filter) -> HashMap<AlertId, String> {
    let ids: Vec<AlertId> = rows.iter().map(|row| row.example()).collect();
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

impl<'a> Row<'a> {
    fn new(mut incidents: Vec<&'a Incident>) -> Self {
        // An incident with more rules than the others of its row may be an attack among routine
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

    /// Returns the alert that stands for the row: the first one of the first rule that needs a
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

    /// Converts the row for the response, without its activity and its undelivered notifications.
    fn describe(&self, incidents_max: usize) -> rest::QueueRow {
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

        rest::QueueRow {
            key: incidents::format_row(self.first().row),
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

    /// Returns the origin of the row, with the number of its places if there are several.
    fn name(&self) -> String {
        let origin = &self.first().origin;
        let places: BTreeSet<&str> = self
            .incidents
            .iter()
            .map(|incident| place(incident))
            .collect();
        let count = places.len();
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
    fn rules(&self) -> Vec<RowRule<'a>> {
        let mut rules = Vec::new();
        let mut indexes: FxHashMap<&str, usize> = FxHashMap::default();
        for rule in self.incidents.iter().flat_map(|incident| &incident.rules) {
            let index = *indexes.entry(&rule.name).or_insert(rules.len());
            if index == rules.len() {
                rules.push(RowRule {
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
        let mut further_rules: Vec<&str> = incident
            .rules
            .iter()
            .map(|rule| &*rule.name)
            .filter(|name| incidents_by_rule[name] < self.incidents.len())
            .collect();
        further_rules.sort_by_key(|name| incidents_by_rule[name]);

        rest::QueueIncident {
            id: incident.id.to_string(),
            revision: incident.revision,
            place: short(place(incident)),
            priority: to_rest::priority(incident.priority),
            last_seen: rfc3339(incident.last_at),
            further_rules: further_rules
                .into_iter()
                .take(FURTHER_RULES_MAX)
                .map(short)
                .collect(),
        }
    }
}

/// Returns the [`RULES_MAX`] most severe rules, and keeps their order.
fn describe_most_severe(rules: &[RowRule<'_>]) -> Vec<rest::QueueRule> {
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

/// Returns what tells an incident apart from the others of its row.
fn place(incident: &Incident) -> &str {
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
