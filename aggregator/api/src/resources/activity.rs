//! Helpers for the handlers that serve process activity from agents' journals: scope checks and
//! agent error messages.

use tiercel_detection::search::SearchCondition;
use tiercel_investigation::describe::TIME_MAX;
use tiercel_proto::v1::agent_response;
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
            | agent_response::Kind::Assessment(_)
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
