//! Alerts that the cluster raises about agents.

use tiercel_alert::{Alert, FieldValue, Priority, Text};
use tiercel_state::{
    Agent, AgentChange, AgentState, COMPONENT_STATE_FIELD, Sender, StoredAlert, UnixMillis,
    internal_alert, rfc3339,
};

use crate::ingest::Parser;

/// What the cluster reports about a listed agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// The agent has ended or hangs, although its node may be running.
    Offline,
    /// The whole node has stopped responding, as one does that is switched off.
    Unreachable,
    /// The agent has not come back after a clean shutdown.
    Stopped,
    Online,
    /// Kubernetes has removed the node.
    NodeRemoved,
}

impl Event {
    /// Returns the event for a change, if there is one. `known` is the agent before the change, and
    /// `known.is_notified` means that it was reported as gone.
    pub(super) fn of(known: &Agent, change: &AgentChange, has_vanished: bool) -> Option<Self> {
        match change {
            AgentChange::Missed {
                was: AgentState::Stopped,
            } => Some(Self::Stopped),
            // A Kubernetes node that was taken away on purpose is reported as `NodeRemoved`. So one
            // that just vanishes is reported as `Offline`, which is more severe than `Unreachable`.
            AgentChange::Missed { .. } if has_vanished && !known.report.is_kubernetes_node => {
                Some(Self::Unreachable)
            }
            AgentChange::Missed { .. } => Some(Self::Offline),
            AgentChange::Heartbeat(_) => known.is_notified.then_some(Self::Online),
            AgentChange::NodeRemoved => Some(Self::NodeRemoved),
            AgentChange::Stopped | AgentChange::Rejected(_) => None,
        }
    }
}

/// Creates the alerts about agents that go offline or return, and selects their receivers.
#[derive(Debug)]
pub(super) struct AgentAlerts {
    parser: Parser,
}

impl AgentAlerts {
    pub(super) fn new(parser: Parser) -> Self {
        Self { parser }
    }

    /// Returns the alert for an event. `known` is the agent before it.
    pub(super) fn alert_for(
        &self,
        name: &Text,
        known: &Agent,
        event: Event,
        last_heartbeat_at: UnixMillis,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        // The alert about the return of an agent names the heartbeat before the gap.
        let heartbeat = rfc3339(if known.is_notified {
            known.last_heartbeat_at
        } else {
            last_heartbeat_at
        });

        let (rule, priority, message) = match event {
            Event::Offline => (
                "Tiercel internal: agent offline",
                Priority::Critical,
                format!(
                    "Agent {name} is offline: last heartbeat at {heartbeat}, no clean shutdown. Check the node and its \
                     network."
                ),
            ),
            Event::Unreachable => (
                "Tiercel internal: node unreachable",
                Priority::Warning,
                format!(
                    "Node {name} has not responded since {heartbeat}: it is switched off or cut off. If it is gone for \
                     good, run `tiercelctl agents remove {name}`."
                ),
            ),
            Event::Stopped => (
                "Tiercel internal: agent stopped",
                Priority::Notice,
                format!("Agent {name} has not restarted after its clean shutdown at {heartbeat}."),
            ),
            Event::Online => (
                "Tiercel internal: agent online",
                Priority::Notice,
                format!("Agent {name} is online again. Its previous heartbeat was at {heartbeat}."),
            ),
            Event::NodeRemoved => (
                "Tiercel internal: node removed",
                Priority::Notice,
                format!(
                    "Kubernetes has removed node {name}. Its last heartbeat was at {heartbeat}."
                ),
            ),
        };

        let is_fine = matches!(event, Event::Online | Event::NodeRemoved);
        let fields = vec![
            text("agent.boot_id", &known.report.boot_id),
            text("agent.last_heartbeat_at", &heartbeat),
            text("agent.name", name),
            text("agent.version", &known.report.version),
            text(COMPONENT_STATE_FIELD, if is_fine { "ok" } else { "failed" }),
        ];
        self.store(name, fields, internal_alert(rule, priority, &message, now))
    }

    /// Returns the alert about an agent whose certificate is rejected.
    pub(super) fn about_rejection(
        &self,
        name: &Text,
        reason: &str,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        let rule = "Tiercel internal: agent rejected";
        let message = format!("Agent {name} cannot deliver its alerts: {reason}.");
        let fields = vec![
            text("agent.name", name),
            text(COMPONENT_STATE_FIELD, "failed"),
        ];
        self.store(
            name,
            fields,
            internal_alert(rule, Priority::Error, &message, now),
        )
    }

    /// Converts an alert about an agent to its stored form. All alerts about one agent get the same
    /// origin, so that the return of the agent resolves their incident.
    fn store(
        &self,
        name: &Text,
        mut fields: Vec<(Text, FieldValue)>,
        alert: Alert,
    ) -> Option<StoredAlert> {
        fields.push(text("origin.name", "agent"));
        let alert = Alert {
            hostname: name.clone(),
            fields,
            ..alert
        };

        match self.parser.validate(&alert, Sender::cluster()) {
            Ok(stored) => Some(stored),
            Err(error) => {
                tracing::error!(%error, agent = &**name, rule = &*alert.rule, "failed to create alert about agent");
                None
            }
        }
    }
}

fn text(key: &str, value: &str) -> (Text, FieldValue) {
    (key.into(), FieldValue::Text(value.into()))
}
