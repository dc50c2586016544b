//! Asks the agents what is left of an attack.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use futures::future::join_all;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Priority;
use tiercel_detection::search::SearchCondition;
use tiercel_investigation::assessment::{Answer, Viewer, combine};
use tiercel_investigation::attack::{Attack, Site};
use tiercel_investigation::describe::format_time;
use tiercel_investigation::links::NodesByAddress;
use tiercel_proto::AlertId;
use tiercel_proto::response::{Action, Target};
use tiercel_proto::v1::{self, OriginFields, agent_request, agent_response};
use tiercel_rest as rest;
use tiercel_state::{Incident, IncidentStatus, rfc3339};

use super::activity;
use super::report::Report;
use crate::auth::Principal;
use crate::resources::activity::{failure_reason, scope_error, selects_whole_hosts};
use crate::resources::incidents;
use crate::server::extract::{Json, Path};
use crate::{Api, ApiError};

/// Agent request timeout. An agent that isn't connected fails at once.
const TIMEOUT: Duration = Duration::from_secs(6);

/// Each of a group's incidents takes a few history searches.
const INCIDENTS_MAX: usize = 32;

/// How many logins in a row are followed from one node to the next.
const HOPS_MAX: usize = 4;

/// Incidents that the user considers part of the attack, although they aren't in its group.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct Selection {
    /// Comma-separated IDs of other incidents to include.
    with: Option<String>,
}

/// An attack, and what its agents say about it.
pub(super) struct Survey {
    pub(super) attack: Attack,
    /// One for each of the attack's sites.
    pub(super) answers: Vec<Answer>,
    scope: Scope,
}

impl Survey {
    pub(super) async fn take(
        api: &Api,
        principal: &Principal,
        report: &Report,
        selection: &Selection,
    ) -> Result<Self, ApiError> {
        let mut attack = read_attack(api, principal, report, selection).await?;
        let scope = Scope(principal.scope()?);
        if let Some(reason) = scope_error(scope.0.as_ref()) {
            let answers = vec![Err(reason); attack.sites.len()];
            return Ok(Self {
                attack,
                answers,
                scope,
            });
        }

        let mut answers: Vec<Answer> = Vec::new();
        for _ in 0..=HOPS_MAX {
            let first = answers.len();
            let sites = attack.sites[first..].iter();
            answers.extend(
                join_all(sites.map(|site| ask(api, &site.agent, site.roots.clone()))).await,
            );
            api.view.read(&mut |state| {
                let nodes = NodesByAddress::from_state(state);
                for (index, answer) in answers.iter().enumerate().skip(first) {
                    let connections = answer
                        .as_ref()
                        .map_or(&[][..], |answer| &answer.connections);
                    attack.follow(index, connections, answers.len(), &nodes, |agent| {
                        scope.sees_node(agent)
                    });
                }
            });
            if answers.len() == attack.sites.len() {
                break;
            }
        }
        answers.resize(
            attack.sites.len(),
            Err("it is too many logins away".to_owned()),
        );

        // An attacker who stops the agent can't take back what it has already sent.
        let mut stored = BTreeMap::new();
        for (site, answer) in attack.sites.iter_mut().zip(&answers) {
            if answer.is_ok() {
                continue;
            }
            if let Entry::Vacant(entry) = stored.entry(site.incident)
                && let Some(incident) = incidents::get(api, site.incident)
            {
                entry.insert(activity::entries(api, principal, &incident).await?);
            }
            site.recall(stored.get(&site.incident).map_or(&[], Vec::as_slice));
        }
        Ok(Self {
            attack,
            answers,
            scope,
        })
    }

    /// Returns the sites whose agents found the attack, with their answers.
    pub(super) fn reached(&self) -> impl Iterator<Item = (&Site, &v1::Assessment)> {
        let sites = self.attack.sites.iter().zip(&self.answers);
        sites
            .filter_map(|(site, answer)| Some((site, answer.as_ref().ok()?)))
            .filter(|(site, answer)| !site.is_login() || !answer.found_logins.is_empty())
    }

    pub(super) fn describe(&self, api: &Api) -> rest::Assessment {
        let mut hosts: Vec<rest::HostResponse> = Vec::new();
        for (site, answer) in self.reached() {
            if !hosts.iter().any(|host| host.hostname == *site.agent) {
                let mut host = describe_capabilities(api, &site.agent, answer.response.clone());
                host.targets.retain(|target| {
                    !site.is_login() || target.kind == rest::ResponseTarget::Lineage
                });
                hosts.push(host);
            }
        }
        rest::Assessment {
            checked_at: rfc3339(api.view.now()),
            hosts,
            ..combine(&self.attack, &self.answers, &self.scope)
        }
    }

    /// Where the user sees only part of a node, spares the processes that they can't see.
    pub(super) fn restrict(
        &self,
        api: &Api,
        mut choices: Vec<rest::PreviewedProcess>,
    ) -> Vec<rest::PreviewedProcess> {
        let visible = self.describe(api);
        let is_allowed = |hostname: &str, id: &str| {
            let mut processes = visible.tracked.iter().chain(&visible.others);
            self.scope.sees_node(hostname)
                || processes.any(|process| process.hostname == hostname && process.id == id)
        };
        choices.retain(|choice| !choice.checked || is_allowed(&choice.hostname, &choice.id));

        let all = combine(&self.attack, &self.answers, &Scope(None)).others;
        let hidden = all
            .into_iter()
            .filter(|process| !is_allowed(&process.hostname, &process.id));
        choices.extend(hidden.map(|process| rest::PreviewedProcess {
            hostname: process.hostname,
            id: process.id,
            checked: false,
        }));
        choices
    }
}

/// Returns the incident's sites, followed by those of the selection and of its group's other
/// unresolved incidents.
pub(super) async fn read_attack(
    api: &Api,
    principal: &Principal,
    report: &Report,
    selection: &Selection,
) -> Result<Attack, ApiError> {
    let selected = Vec::from_iter(
        selection
            .with
            .iter()
            .flat_map(|ids| ids.split(','))
            .flat_map(str::parse::<AlertId>),
    );
    let incident = &report.incident;
    let is_unresolved = |incident: &Incident| {
        matches!(
            incident.status,
            IncidentStatus::Open | IncidentStatus::Acknowledged
        )
    };
    let group = incidents::select(api, |other| {
        let is_in_group = (other.incident_group == incident.incident_group
            || started_alike(incident, other))
            && is_unresolved(incident)
            && is_unresolved(other);
        other.id != incident.id && (is_in_group || selected.contains(&other.id))
    });
    let mut group = incidents::restrict_to_scope(api, principal, group)
        .await?
        .incidents;
    incidents::sort_by_urgency(&mut group);

    let mut attack = Attack::default();
    add_report(api, &mut attack, report).await?;
    if group.len() >= INCIDENTS_MAX && !attack.sites.is_empty() {
        attack.add_gap(format!(
            "Only {INCIDENTS_MAX} of the incidents were checked."
        ));
    }
    for other in group.iter().take(INCIDENTS_MAX - 1) {
        let report = Report::read(api, principal, &other.id.to_string()).await?;
        add_report(api, &mut attack, &report).await?;
    }
    Ok(attack)
}

/// Returns whether two incidents differ only by host and by which of their alerts arrived first. An
/// alert that waits for a file's hash can be overtaken, which splits a group.
fn started_alike(left: &Incident, right: &Incident) -> bool {
    let has_first_rule = |incident: &Incident, of: &Incident| {
        let first = of
            .rules
            .iter()
            .find(|rule| rule.priority.is_at_least(Priority::Warning));
        first.is_some_and(|first| incident.rules.iter().any(|rule| rule.name == first.name))
    };
    let (a, b) = (&left.origin, &right.origin);
    (a.kind, &a.cluster, &a.user, &a.address, &a.name)
        == (b.kind, &b.cluster, &b.user, &b.address, &b.name)
        && has_first_rule(left, right)
        && has_first_rule(right, left)
}

async fn add_report(api: &Api, attack: &mut Attack, report: &Report) -> Result<(), ApiError> {
    let (alerts, is_complete) = report.alerts(api).await?;
    attack.add_incident(&report.incident, &alerts);
    if !is_complete {
        attack.add_gap("Only some of the alerts were checked.".to_owned());
    }
    Ok(())
}

/// Asks an agent which response actions it allows.
pub(crate) async fn show_response_mode(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<rest::HostResponse>, ApiError> {
    let no_attack = v1::LineageRoots {
        since_unix_micros: api.view.now().0.saturating_mul(1_000),
        ..v1::LineageRoots::default()
    };
    Ok(Json(match ask(&api, &name, no_attack).await {
        Ok(answer) => describe_capabilities(&api, &name, answer.response),
        Err(reason) => rest::HostResponse {
            hostname: name,
            error: Some(reason),
            ..rest::HostResponse::default()
        },
    }))
}

pub(super) async fn ask(api: &Api, agent: &str, roots: v1::LineageRoots) -> Answer {
    let request = agent_request::Kind::Assess(v1::Assess { roots: Some(roots) });
    let mut responses = api
        .agents
        .query(vec![agent.to_owned()], request, TIMEOUT)
        .await;
    match responses.remove(agent) {
        Some(agent_response::Kind::Assessment(assessment)) => Ok(assessment),
        response => Err(failure_reason(api, agent, response)),
    }
}

struct Scope(Option<SearchCondition>);

impl Viewer for Scope {
    fn sees_origin(&self, agent: &str, origin: &OriginFields) -> bool {
        let scope = self.0.as_ref();
        scope.is_none_or(|scope| scope.matches_alert(&origin.to_alert(agent)))
    }

    fn sees_node(&self, agent: &str) -> bool {
        self.0.as_ref().is_none_or(selects_whole_hosts)
            && self.sees_origin(agent, &OriginFields::default())
    }
}

/// Returns the API name of a protobuf enum value, or `unknown` for an unrecognized value from a
/// newer agent.
pub(super) fn enum_name<T: TryFrom<i32> + Into<&'static str>>(number: i32) -> &'static str {
    T::try_from(number).map_or("unknown", Into::into)
}

fn describe_capabilities(
    api: &Api,
    agent: &str,
    capabilities: Option<v1::ResponseCapabilities>,
) -> rest::HostResponse {
    let enabled = capabilities.is_some();
    let capabilities = capabilities.unwrap_or_default();

    let now_micros = api.view.now().0.saturating_mul(1_000);
    let active = capabilities
        .active
        .into_iter()
        .map(|active| rest::ActiveAction {
            id: active.id,
            action: enum_name::<Action>(active.action).into(),
            target: describe_target(active.target.unwrap_or_default()),
            requester: active.requester,
            expires_at: format_time(
                now_micros.saturating_add(active.remaining_seconds.saturating_mul(1_000_000)),
            ),
        });
    rest::HostResponse {
        hostname: agent.to_owned(),
        enabled,
        actions: capabilities
            .actions
            .into_iter()
            .flat_map(Action::try_from)
            .map(|action| action.name().into())
            .collect(),
        dry_run: Some(capabilities.dry_run).filter(|reason| !reason.is_empty()),
        error: Some(capabilities.error).filter(|error| !error.is_empty()),
        active: active.collect(),
        targets: capabilities
            .targets
            .into_iter()
            .map(describe_target)
            .collect(),
    }
}

fn describe_target(target: v1::NamedTarget) -> rest::NamedTarget {
    rest::NamedTarget {
        kind: enum_name::<Target>(target.kind).into(),
        process: (target.pid != 0).then(|| target.pid.to_string()),
        description: target.description,
    }
}
