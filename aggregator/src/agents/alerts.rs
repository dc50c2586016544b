//! Alerts that the cluster raises about agents.

use tiercel_alert::{Alert, FieldValue, Priority, Text};
use tiercel_state::{
    Agent, AgentChange, AgentState, COMPONENT_STATE_FIELD, Sender, StoredAlert, UnixMillis,
    internal_alert, rfc3339,
};

use crate::ingest::Parser;

const OFFLINE: &str = "Tiercel internal: agent offline";
const STOPPED: &str = "Tiercel internal: agent stopped";
const ONLINE: &str = "Tiercel internal: agent online";

/// Creates the alerts about agents that go offline or return, and selects their receivers.
#[derive(Debug)]
pub(super) struct AgentAlerts {
    parser: Parser,
}

impl AgentAlerts {
    pub(super) fn new(parser: Parser) -> Self {
        Self { parser }
    }

    /// Returns the alert for a change of an agent, if the change requires one. `known` is the agent
    /// before the change, and `known.is_notified` means that it was reported as gone.
    pub(super) fn alert_for(
        &self,
        name: &Text,
        known: &Agent,
        change: &AgentChange,
        last_heartbeat_at: UnixMillis,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        let previous_heartbeat = rfc3339(known.last_heartbeat_at);
        let last_heartbeat = rfc3339(last_heartbeat_at);
        let (rule, priority, message) = match change {
            AgentChange::Missed {
                was: AgentState::Stopped,
            } => (
                STOPPED,
                Priority::Notice,
                format!(
                    "Agent {name} has not restarted after its clean shutdown at {last_heartbeat}."
                ),
            ),
            AgentChange::Missed {
                was: AgentState::Connected | AgentState::Offline,
            } => {
                let message = format!(
                    "Agent {name} is offline: last heartbeat at {last_heartbeat}, no clean shutdown. Check the node and its \
                     network."
                );
                (OFFLINE, Priority::Critical, message)
            }
            AgentChange::Heartbeat(_) if known.is_notified => (
                ONLINE,
                Priority::Notice,
                format!(
                    "Agent {name} is online again. Its previous heartbeat was at {previous_heartbeat}."
                ),
            ),
            AgentChange::Heartbeat(_) | AgentChange::Stopped => return None,
        };

        let text = |key: &str, value: &str| (Text::from(key), FieldValue::Text(value.into()));

        // The alert about the return of an agent names the heartbeat before the gap.
        let reported_heartbeat = if known.is_notified {
            &previous_heartbeat
        } else {
            &last_heartbeat
        };
        let state = if rule == ONLINE { "ok" } else { "failed" };
        let fields = vec![
            text("agent.boot_id", &known.report.boot_id),
            text("agent.last_heartbeat_at", reported_heartbeat),
            text("agent.name", name),
            text("agent.version", &known.report.version),
            text(COMPONENT_STATE_FIELD, state),
            text("origin.name", "agent"),
        ];
        let alert = Alert {
            hostname: name.clone(),
            fields,
            ..internal_alert(rule, priority, &message, now)
        };

        match self.parser.validate(&alert, Sender::cluster()) {
            Ok(stored) => Some(stored),
            Err(error) => {
                tracing::error!(%error, agent = &**name, rule, "failed to create alert about agent");
                None
            }
        }
    }
}
