//! What people decide about incidents, and the log in which each incident records it.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;
use tiercel_proto::response::Record;

use crate::{Sender, UnixMillis};

/// The status of an incident. The order is from the one that needs the most attention to the one
/// that needs none.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum IncidentStatus {
    Open,
    /// Somebody is working on the incident, so its known findings notify nobody.
    Acknowledged,
    /// The incident had to leave the state without a decision, because its sender needed the room.
    Expired,
    /// A person has closed the incident, or its component is healthy again.
    Resolved,
}

impl IncidentStatus {
    pub const ALL: [Self; 4] = [
        Self::Open,
        Self::Acknowledged,
        Self::Expired,
        Self::Resolved,
    ];

    /// Returns the name used in the REST API and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether the incident has left the queue.
    pub fn is_closed(self) -> bool {
        matches!(self, Self::Expired | Self::Resolved)
    }
}

/// The verdict of an analyst on a resolved incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Classification {
    /// An attack.
    TruePositive,
    /// The rule is right, but the activity is permitted.
    Benign,
    /// The rule is wrong.
    FalsePositive,
}

impl Classification {
    pub const ALL: [Self; 3] = [Self::TruePositive, Self::Benign, Self::FalsePositive];

    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// What a person does with an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The author takes responsibility, and becomes the assignee. A closed incident is left as it
    /// is. An incident with findings that the author has not seen is open again at once.
    Acknowledge,
    /// Closes the incident, or changes the verdict on a closed one. The next alert of the origin
    /// begins a new incident. The whole action is rejected if one of its incidents has findings that
    /// the author has not seen.
    Resolve(Classification),
    /// Takes back the acknowledgement or the resolution.
    Reopen,
    /// Sets or removes the assignee, and leaves the status as it is.
    Assign(Option<Text>),
    /// Only adds the note of the action to the log.
    Comment,
}

/// An incident as the author of a decision has seen it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenIncident {
    pub id: AlertId,
    /// The [revision](crate::Incident::revision) that the author has seen. With `None`, the author
    /// decides about whatever the incident contains by now.
    pub revision: Option<u64>,
}

/// An entry in the log of an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub at: UnixMillis,
    pub event: IncidentEvent,
}

/// What has happened to an incident, apart from its alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentEvent {
    /// The first notification about the incident has reached this receiver.
    Notified {
        receiver: Text,
    },
    Decided {
        author: Text,
        decision: Decision,
        note: Text,
    },
    /// The acknowledged incident is open again, because of findings that its assignee has not seen.
    /// `rule` is the rule of the new finding. It is `None` if the findings arrived before the
    /// acknowledgement, but after the revision that the assignee had seen.
    Reopened {
        rule: Option<Text>,
    },
    /// The component is healthy again, which has resolved the incident.
    Recovered,
    Expired,
    /// A node has decided about a response. The whole record is only what the node's agent reports.
    Responded {
        agent: Sender,
        record: Box<Record>,
    },
}
