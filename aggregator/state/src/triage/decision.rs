//! Triage decisions and the per-incident log that records them.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::AlertId;
use tiercel_proto::response::Record;

use crate::alert::Sender;
use crate::time::UnixMillis;

/// An incident's status, ordered from most to least urgent.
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
    /// Someone is working on the incident, so its known findings don't trigger notifications.
    Acknowledged,
    /// The incident was closed automatically, without a decision, to free up its sender's quota.
    Expired,
    /// A user resolved the incident, or it was about a component outage and the component
    /// recovered.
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

    /// Returns whether the incident is expired or resolved.
    pub fn is_closed(self) -> bool {
        matches!(self, Self::Expired | Self::Resolved)
    }
}

/// An analyst's verdict on a resolved incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Classification {
    /// An attack.
    TruePositive,
    /// The detection is correct, but the activity is authorized.
    Benign,
    /// The detection is incorrect.
    FalsePositive,
}

impl Classification {
    pub const ALL: [Self; 3] = [Self::TruePositive, Self::Benign, Self::FalsePositive];

    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A user's triage action on an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The decision's author takes ownership and becomes the assignee. This has no effect on a
    /// closed incident. An incident with findings that the author hasn't seen reopens immediately.
    Acknowledge,
    /// Like `Acknowledge`, but keeps an existing assignee, whom a chat message or page doesn't show.
    AcknowledgeFromMessage,
    /// Closes the incident, or reclassifies a closed one. The origin's next alert opens a new
    /// incident. The decision is rejected for all selected incidents if any of them has findings
    /// that the author hasn't seen. Without a classification, it has no effect on a resolved
    /// incident.
    Resolve(Option<Classification>),
    /// Returns an acknowledged or closed incident to the open status, clearing its assignee and
    /// classification.
    Reopen,
    /// Sets or clears the assignee without changing the status.
    Assign(Option<Text>),
    /// Adds the author's note to the incident's log without changing anything else.
    Comment,
}

/// An incident as seen by the author of a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenIncident {
    pub id: AlertId,
    pub seen: Seen,
}

/// How much of an incident the author of a decision saw.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seen {
    /// Every finding up to this [revision](crate::Incident::revision).
    Through(u64),
    /// Only some of the findings, as in a message that doesn't list them all.
    Partly,
    /// The author chose to decide on the incident in whatever state it is.
    Unchecked,
}

/// An entry in an incident's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub at: UnixMillis,
    pub event: IncidentEvent,
}

/// An event in an incident's lifecycle, other than an alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentEvent {
    /// The first notification about the incident was delivered to this receiver.
    Notified {
        receiver: Text,
    },
    Decided {
        author: Text,
        decision: Decision,
        note: Text,
    },
    /// An acknowledged incident was reopened by findings that its assignee hasn't seen. `rule` is
    /// the new finding's rule. It is `None` if the findings arrived before the acknowledgment but
    /// after the revision that the assignee saw. The end of a containment also reopens an incident,
    /// with the `Containment ended` rule.
    Reopened {
        rule: Option<Text>,
    },
    /// The incident was about a component outage, and was resolved because the component recovered.
    Recovered,
    Expired,
    /// A node handled a response action. The record is self-reported by the node's agent.
    Responded {
        agent: Sender,
        record: Box<Record>,
    },
    Attributed(Attribution),
}

/// A sender's report of an API request that matches an incident's exec session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attribution {
    /// `None` stands for all the users that the incident has no room for.
    pub user: Option<Text>,
    pub reporter: Sender,
}
