//! Helpers for the handlers that serve process activity from agents' journals: scope checks,
//! timestamps and agent error messages.

use tiercel_alert::Alert;
use tiercel_detection::search::SearchCondition;
use tiercel_proto::v1::{self, Relation, agent_response};
use tiercel_rest::{self as rest, LineageRelation};
use tiercel_state::{AgentState, UnixMillis, rfc3339};

use crate::Api;

/// The fields that have the same values in an origin's activity as in its alerts. A scope can be
/// applied to activity only if it uses no other fields. `origin.address` is excluded because the
/// journal doesn't record it for processes running in tmux.
const SCOPE_FIELDS: [&str; 7] = [
    "hostname",
    "k8s.cluster.name",
    "k8s.ns.name",
    "k8s.pod.name",
    "origin.kind",
    "origin.name",
    "origin.user",
];

/// The upper limit for timestamps from agents. This is the year 3000, well within the range that
/// RFC 3339 can represent.
const TIME_MAX: UnixMillis = UnixMillis(32_503_680_000_000);

/// Returns an error message if the scope can't be applied to activity.
///
/// Scopes are conditions on alerts, and most alert fields don't exist in activity. A scope such as
/// `not user.name = root` would match all activity, so it is rejected.
pub(crate) fn scope_error(scope: Option<&SearchCondition>) -> Option<String> {
    let mut fields = scope?.fields().iter();
    let unsupported = fields.find(|field| !SCOPE_FIELDS.contains(&field.name()))?;
    Some(format!(
        "your scope uses `{}`, which cannot be used to filter journal entries",
        unsupported.name()
    ))
}

/// Returns whether a scope covers either all of a host's activity or none of it.
pub(crate) fn selects_whole_hosts(scope: &SearchCondition) -> bool {
    let mut fields = scope.fields().iter();
    fields.all(|field| matches!(field.name(), "hostname" | "k8s.cluster.name"))
}

/// Formats an untrusted timestamp from an agent, clamping it to a valid range.
pub(crate) fn format_time(unix_micros: u64) -> String {
    rfc3339(TIME_MAX.min(UnixMillis(unix_micros / 1_000)))
}

pub(crate) fn describe_relation(relation: Relation) -> LineageRelation {
    match relation {
        Relation::Unrelated => LineageRelation::Unrelated,
        Relation::Runtime => LineageRelation::Runtime,
        Relation::Probe => LineageRelation::Probe,
        Relation::Server => LineageRelation::Server,
        Relation::SessionStartup => LineageRelation::SessionStartup,
        Relation::Descendant => LineageRelation::Descendant,
        Relation::Handoff => LineageRelation::Handoff,
    }
}

pub(crate) fn describe_container(container: &v1::Container) -> rest::Container {
    let v1::Container {
        id,
        name,
        pod_namespace: namespace,
        pod_name: pod,
        image,
        image_digest,
    } = container.clone();
    rest::Container {
        name: if name.is_empty() { id } else { name },
        namespace,
        pod,
        image,
        image_digest,
    }
}

/// Returns the container that an alert's process ran in.
pub(crate) fn alert_container(alert: &Alert) -> Option<rest::Container> {
    let text = |name| alert.text(name).unwrap_or_default();
    let name = alert.first_text(&["container.name", "container.id"]);
    let is_container = alert
        .first_text(&["container.id", "container.name"])
        .is_some_and(|id| id != "host");
    let (namespace, pod) = alert.pod().unwrap_or_default();

    (is_container || !pod.is_empty()).then(|| rest::Container {
        name: name.unwrap_or_default().to_owned(),
        namespace: namespace.to_owned(),
        pod: pod.to_owned(),
        image: match (
            text("container.image.repository"),
            text("container.image.tag"),
        ) {
            ("", _) => text("container.image").to_owned(),
            (repository, "") => repository.to_owned(),
            (repository, tag) => format!("{repository}:{tag}"),
        },
        image_digest: text("container.image.digest").to_owned(),
    })
}

/// Explains why an agent didn't return the expected type of response.
pub(crate) fn failure_reason(
    api: &Api,
    agent: &str,
    response: Option<agent_response::Kind>,
) -> String {
    match response {
        Some(agent_response::Kind::Error(reason)) => reason,
        Some(
            agent_response::Kind::JournalMatches(_)
            | agent_response::Kind::JournalExcerpt(_)
            | agent_response::Kind::FlaggedEntry(_)
            | agent_response::Kind::RunningProcesses(_)
            | agent_response::Kind::ResponseResult(_)
            | agent_response::Kind::Suspension(_)
            | agent_response::Kind::WatchesVersion(_),
        ) => "it sent an unexpected response".to_owned(),
        None => describe_downtime(api, agent, TIME_MAX)
            .unwrap_or_else(|| "it is not connected to a reachable member".to_owned()),
    }
}

/// Describes when the agent disconnected. Returns `None` if the agent is unknown or connected, or
/// if its last heartbeat was at or after `before`.
pub(crate) fn describe_downtime(api: &Api, agent: &str, before: UnixMillis) -> Option<String> {
    let mut status = None;
    api.view.read(&mut |state| {
        let agent = state.agents().get(agent);
        status = agent.map(|agent| (agent.state, agent.last_heartbeat_at));
    });

    let (state, since) = status?;
    let state = (state != AgentState::Connected && since < before).then_some(state.name())?;
    Some(format!(
        "its agent has been {state} since {}",
        rfc3339(since)
    ))
}
