//! What the handlers of activity share: scopes, times, and the reasons why an agent has no answer.

use tiercel_detection::search::SearchCondition;
use tiercel_proto::v1::agent_response;
use tiercel_state::{AgentState, UnixMillis, rfc3339};

use crate::Api;

/// The fields that have the same values in the activity of an origin as in its alerts. A scope may
/// test only these fields. `origin.address` is not among them, because the journal lacks that field
/// for processes that run in tmux.
const FIELDS: [&str; 6] = [
    "hostname",
    "k8s.ns.name",
    "k8s.pod.name",
    "origin.kind",
    "origin.name",
    "origin.user",
];

/// The latest time that can be written as in RFC 3339 with room to spare: the year 3000.
const TIME_MAX: UnixMillis = UnixMillis(32_503_680_000_000);

/// Returns why a user with this scope may see no activity, if that is so.
///
/// A scope is a condition for alerts, and activity lacks most of their fields. A scope such as
/// `not user.name = root` would therefore hold for all activity, and is refused.
pub(crate) fn refusal_of(scope: Option<&SearchCondition>) -> Option<String> {
    let mut fields = scope?.fields().iter();
    let unknown = fields.find(|field| !FIELDS.contains(&field.name()))?;
    Some(format!(
        "your scope tests `{}`, which activity does not have",
        unknown.name()
    ))
}

/// Formats a time that an agent has reported, which may be any number.
pub(crate) fn time_text(unix_micros: u64) -> String {
    rfc3339(TIME_MAX.min(UnixMillis(unix_micros / 1_000)))
}

/// Says why an agent has not given the expected kind of answer.
pub(crate) fn reason_for(api: &Api, agent: &str, answer: Option<agent_response::Kind>) -> String {
    match answer {
        Some(agent_response::Kind::Error(reason)) => reason,
        Some(
            agent_response::Kind::JournalMatches(_)
            | agent_response::Kind::RunningProcesses(_)
            | agent_response::Kind::ResponseResult(_)
            | agent_response::Kind::Suspension(_),
        ) => "its answer does not fit the request".to_owned(),
        None => absence_of(api, agent, TIME_MAX)
            .unwrap_or_else(|| "it is not connected to a member that responds".to_owned()),
    }
}

/// Returns a text that says since when the agent is not connected. Returns `None` if the agent is
/// unknown or connected, or if its last heartbeat is not earlier than `before`.
pub(crate) fn absence_of(api: &Api, agent: &str, before: UnixMillis) -> Option<String> {
    let mut listed = None;
    api.view.read(&mut |state| {
        let agent = state.agents().get(agent);
        listed = agent.map(|agent| (agent.state, agent.last_heartbeat_at));
    });

    let (state, since) = listed?;
    let state = (state != AgentState::Connected && since < before).then_some(state.name())?;
    Some(format!("its agent is {state} since {}", rfc3339(since)))
}
