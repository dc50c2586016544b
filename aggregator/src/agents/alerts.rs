//! Alerts that the cluster raises about agents.

use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};
use tiercel_api::EXEMPT_LABEL;
use tiercel_state::{
    Absence, Agent, AgentChange, AgentUpdate, COMPONENT_STATE_FIELD, Sender, StoredAlert,
    UnixMillis, internal_alert, rfc3339,
};

use crate::ingest::Parser;

/// What an alert says about an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Absent(Absence),
    Online,
    /// Kubernetes removed the node.
    NodeRemoved,
}

impl Event {
    /// Returns the event for a change, if any.
    fn from_change(previous: &Agent, change: &AgentChange) -> Option<Self> {
        match change {
            AgentChange::Missed { absence, .. } => Some(Self::Absent(*absence)),
            AgentChange::StillOverdue => previous.absence.map(Self::Absent),
            AgentChange::Heartbeat(_) => previous.absence.and(Some(Self::Online)),
            AgentChange::NodeRemoved => previous.was_monitored.then_some(Self::NodeRemoved),
            AgentChange::Stopped(_) | AgentChange::Rejected(_) | AgentChange::NodeListed => None,
        }
    }

    /// Returns the rule, priority and message. `time` is when the agent was last heard from.
    fn describe(self, name: &str, agent: &Agent, time: &str) -> (InternalRule, Priority, String) {
        let removal = format!("If it was decommissioned, run `tiercelctl agents remove {name}`.");
        match self {
            Self::Absent(Absence::Offline) => (
                InternalRule::AgentOffline,
                Priority::Critical,
                format!(
                    "Agent {name} is offline and did not shut down cleanly. Its last heartbeat \
                     was at {time}. Check the node and its network."
                ),
            ),
            Self::Absent(Absence::Unreachable) => (
                InternalRule::NodeUnreachable,
                Priority::Warning,
                format!(
                    "Node {name} has not responded since {time}. It is powered off or \
                     disconnected. {removal}"
                ),
            ),
            Self::Absent(Absence::NeverConnected)
                if agent.is_kubernetes_node && !agent.was_monitored =>
            {
                (
                    InternalRule::AgentNeverConnected,
                    Priority::Warning,
                    format!(
                        "Kubernetes node {name} has had no agent since it was found at {time}. Check \
                     the agents' DaemonSet and its events. If the node needs no agent, label it \
                     `{EXEMPT_LABEL}=true`."
                    ),
                )
            }
            Self::Absent(Absence::NeverConnected) => (
                InternalRule::AgentNeverConnected,
                Priority::Warning,
                format!(
                    "Agent {name} enrolled at {time} but has not connected. Check that it is \
                     running and can reach the aggregators' ingest port."
                ),
            ),
            Self::Absent(Absence::NotRestarted) => (
                InternalRule::AgentNotRestarted,
                Priority::Warning,
                format!(
                    "Node {name} has not been monitored since its agent shut down at {time}. \
                     Check the node and the agent's log. {removal}"
                ),
            ),
            Self::Absent(Absence::Rejected) => {
                let reason = agent.report.checks.first().map(|check| &*check.reason);
                describe_rejection(name, reason.unwrap_or_default())
            }
            Self::Online => (
                InternalRule::AgentOnline,
                Priority::Notice,
                format!("Agent {name} is back online. Its previous heartbeat was at {time}."),
            ),
            Self::NodeRemoved => (
                InternalRule::NodeRemoved,
                Priority::Notice,
                format!("Kubernetes removed node {name}. Its last heartbeat was at {time}."),
            ),
        }
    }
}

fn describe_rejection(name: &str, reason: &str) -> (InternalRule, Priority, String) {
    let message = format!("Agent {name} cannot deliver its alerts: {reason}.");
    (InternalRule::AgentRejected, Priority::Error, message)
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

    /// Returns the update that makes a change to a known agent, with its alert.
    pub(super) fn update(
        &self,
        name: &Text,
        previous: &Agent,
        change: AgentChange,
        last_heartbeat_at: UnixMillis,
        now: UnixMillis,
    ) -> AgentUpdate {
        // When an agent comes back online, report its last heartbeat before the outage.
        let time = rfc3339(match previous.absence {
            Some(_) => previous.last_heartbeat_at,
            None => last_heartbeat_at,
        });

        let alert = Event::from_change(previous, &change).and_then(|event| {
            let (rule, priority, message) = event.describe(name, previous, &time);
            let is_ok = !matches!(event, Event::Absent(_));
            let fields = vec![
                text_field("agent.boot_id", &previous.report.boot_id),
                text_field("agent.last_heartbeat_at", &time),
                text_field("agent.name", name),
                text_field("agent.version", &previous.report.version),
                text_field(COMPONENT_STATE_FIELD, if is_ok { "ok" } else { "failed" }),
            ];
            self.to_stored(name, fields, internal_alert(rule, priority, &message, now))
        });
        AgentUpdate {
            agent: name.clone(),
            last_heartbeat_at,
            change,
            alert,
        }
    }

    /// Returns the alert for an agent whose certificate was rejected.
    pub(super) fn rejection_alert(
        &self,
        name: &Text,
        reason: &str,
        now: UnixMillis,
    ) -> Option<StoredAlert> {
        let (rule, priority, message) = describe_rejection(name, reason);
        let fields = vec![
            text_field("agent.name", name),
            text_field(COMPONENT_STATE_FIELD, "failed"),
        ];
        self.to_stored(name, fields, internal_alert(rule, priority, &message, now))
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
