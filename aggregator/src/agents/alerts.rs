//! Alerts that the cluster raises about agents.

use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};
use tiercel_state::{
    Agent, AgentChange, AgentState, COMPONENT_STATE_FIELD, Sender, StoredAlert, UnixMillis,
    internal_alert, rfc3339,
};

use crate::ingest::Parser;

/// A change in a known agent's status that raises an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// The agent exited or is hung, although its node may be running.
    Offline,
    /// The entire node stopped responding, as if it were powered off.
    Unreachable,
    /// The agent enrolled, but never sent a heartbeat.
    NeverConnected,
    /// The agent didn't restart after a clean shutdown, although its node should be running.
    NotRestarted,
    /// The agent isn't expected back, because its node powered off or it was revoked.
    Stopped,
    Online,
    /// Kubernetes removed the node.
    NodeRemoved,
}

impl Event {
    /// Returns the event for a change, if any.
    pub(super) fn from_change(
        previous: &Agent,
        change: &AgentChange,
        has_vanished: bool,
    ) -> Option<Self> {
        match change {
            AgentChange::Missed { .. } if !previous.should_be_running() => Some(Self::Stopped),
            AgentChange::Missed {
                previous_state: AgentState::Stopped,
            } => Some(Self::NotRestarted),
            // `Unreachable` is only for hosts outside Kubernetes. An intentionally removed
            // Kubernetes node is reported as `NodeRemoved`, so a Kubernetes node that just vanishes
            // gets the more severe `Offline`.
            AgentChange::Missed { .. } if has_vanished && !previous.report.is_kubernetes_node => {
                Some(Self::Unreachable)
            }
            AgentChange::Missed { .. } => Some(Self::Offline),
            AgentChange::Heartbeat(_) => previous.is_reported_down.then_some(Self::Online),
            AgentChange::NodeRemoved => Some(Self::NodeRemoved),
            AgentChange::Stopped(_) | AgentChange::Rejected(_) => None,
        }
    }
}

/// Creates and routes alerts about changes in an agent's status.
#[derive(Debug)]
pub(super) struct AgentAlerts {
    parser: Parser,
}

impl AgentAlerts {
    pub(super) fn new(parser: Parser) -> Self {
        Self { parser }
    }

    /// Returns the alert for an event.
    pub(super) fn alert_for(
        &self,
        name: &Text,
        previous: &Agent,
        event: Event,
        last_heartbeat_at: UnixMillis,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        // When an agent comes back online, report its last heartbeat before the outage.
        let heartbeat_time = rfc3339(if previous.is_reported_down {
            previous.last_heartbeat_at
        } else {
            last_heartbeat_at
        });

        let (rule, priority, message) = match event {
            Event::Offline => (
                InternalRule::AgentOffline,
                Priority::Critical,
                format!(
                    "Agent {name} is offline and did not shut down cleanly. Its last heartbeat \
                     was at {heartbeat_time}. Check the node and its network."
                ),
            ),
            Event::Unreachable => (
                InternalRule::NodeUnreachable,
                Priority::Warning,
                format!(
                    "Node {name} has not responded since {heartbeat_time}. It is powered off or \
                     disconnected. If it was decommissioned, run `tiercelctl agents remove \
                     {name}`."
                ),
            ),
            Event::NeverConnected => (
                InternalRule::AgentNeverConnected,
                Priority::Warning,
                format!(
                    "Agent {name} enrolled at {heartbeat_time} but has not connected. Check that \
                     it is running and can reach the aggregators' ingest port."
                ),
            ),
            Event::NotRestarted => (
                InternalRule::AgentNotRestarted,
                Priority::Warning,
                format!(
                    "Node {name} has not been monitored since its agent shut down at \
                     {heartbeat_time}. Check the agent's log. If the node was decommissioned, run \
                     `tiercelctl agents remove {name}`."
                ),
            ),
            Event::Stopped => (
                InternalRule::AgentStopped,
                Priority::Notice,
                format!(
                    "Agent {name} stopped at {heartbeat_time} because its node powered off or its \
                     certificate was revoked."
                ),
            ),
            Event::Online => (
                InternalRule::AgentOnline,
                Priority::Notice,
                format!(
                    "Agent {name} is back online. Its previous heartbeat was at {heartbeat_time}."
                ),
            ),
            Event::NodeRemoved => (
                InternalRule::NodeRemoved,
                Priority::Notice,
                format!(
                    "Kubernetes removed node {name}. Its last heartbeat was at {heartbeat_time}."
                ),
            ),
        };

        let is_ok = matches!(event, Event::Online | Event::NodeRemoved);
        let fields = vec![
            text_field("agent.boot_id", &previous.report.boot_id),
            text_field("agent.last_heartbeat_at", &heartbeat_time),
            text_field("agent.name", name),
            text_field("agent.version", &previous.report.version),
            text_field(COMPONENT_STATE_FIELD, if is_ok { "ok" } else { "failed" }),
        ];
        self.to_stored(name, fields, internal_alert(rule, priority, &message, now))
    }

    /// Returns the alert for an agent whose certificate was rejected.
    pub(super) fn rejection_alert(
        &self,
        name: &Text,
        reason: &str,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        let rule = InternalRule::AgentRejected;
        let message = format!("Agent {name} cannot deliver its alerts: {reason}.");
        let fields = vec![
            text_field("agent.name", name),
            text_field(COMPONENT_STATE_FIELD, "failed"),
        ];
        self.to_stored(
            name,
            fields,
            internal_alert(rule, Priority::Error, &message, now),
        )
    }

    /// Converts an agent alert to its stored form. All alerts for an agent share one origin, so the
    /// incident resolves when the agent comes back online.
    fn to_stored(
        &self,
        name: &Text,
        mut fields: Vec<(Text, FieldValue)>,
        alert: Alert,
    ) -> Option<StoredAlert> {
        fields.push(text_field("origin.name", "agent"));
        let alert = Alert {
            hostname: name.clone(),
            fields,
            ..alert
        };

        match self.parser.parse_alert(&alert, Sender::cluster()) {
            Ok(stored) => Some(stored),
            Err(error) => {
                tracing::error!(%error, agent = &**name, rule = &*alert.rule, "failed to create agent status alert");
                None
            }
        }
    }
}

fn text_field(key: &str, value: &str) -> (Text, FieldValue) {
    (key.into(), FieldValue::Text(value.into()))
}
