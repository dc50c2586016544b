//! Notifications as they are sent to receivers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Fingerprint, IncidentGroupKey, InternalRule, Priority, Text};
use tiercel_proto::AlertId;
use tiercel_proto::{Generation, Lane, Sequence};
use uuid::Uuid;

use super::{
    Classification, DIRECT_SPOOL, DecodeAlertError, Incident, IncidentEvent, IncidentStatus,
    MessageKey, Sender, StoredAlert, UnixMillis, internal_alert,
};

/// A notification ID. IDs are assigned sequentially and never reused.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct NotificationId(pub u64);

impl fmt::Display for NotificationId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// A notification to one receiver. It is identical across attempts and members, except where noted.
#[derive(Debug, Clone, PartialEq)]
pub struct Notification {
    /// ID within this cluster.
    pub id: NotificationId,
    /// Globally unique ID, for receivers that detect duplicates; derived from the cluster ID and
    /// `id`.
    pub key: Uuid,
    /// The message that the notification posts, replies to or updates.
    pub message: MessageKey,
    pub receiver: Text,
    pub created_at: UnixMillis,
    /// The 1-based attempt number. Differs between attempts.
    pub attempt: u32,
    /// Whether an earlier attempt with an unknown result may have been delivered. Differs between
    /// attempts.
    pub possible_duplicate: bool,
    /// Why the notification is sent.
    pub event: NotificationEvent,
    /// The receiver's ID for the earlier message that this notification edits.
    pub reference: Option<Text>,
    /// The earlier message that this notification replies to. A reply carries additional findings
    /// or a decision.
    pub thread: Option<Text>,
    /// The key used to sign the links that acknowledge or silence the incident.
    pub link_key: Option<LinkKey>,
    /// The incident thread, for human-facing receivers. Differs between attempts.
    pub incident: Option<IncidentThread>,
    /// The recommended action from the rule's description. The state leaves this unset, and the
    /// dispatcher fills it in.
    pub advice: Option<Text>,
    pub content: Content,
}

/// The incident group thread that a notification belongs to.
#[derive(Debug, Clone, PartialEq)]
pub struct IncidentThread {
    pub incident_group: IncidentGroupKey,
    /// The current state of the incident that contains the notification's most severe finding.
    pub incident: Arc<Incident>,
    /// Number of incidents that the notification's findings belong to.
    pub incident_count: usize,
    /// Whether the notification is a reply, which adds findings to the thread.
    pub is_reply: bool,
    /// For a reply, the finding in the thread's first message, if that message has exactly one.
    pub first_finding: Option<Finding>,
    /// The priority of the thread's first message, if that message is still tracked.
    pub priority: Option<Priority>,
}

/// Why a notification is sent. All events except `Alert` and `Changed` update an earlier message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationEvent {
    /// There are new alerts.
    #[default]
    Alert,
    /// One of the message's incidents was reopened, or the message's alert count changed.
    Open,
    /// None of the message's incidents is open, and `by` acknowledged the last one.
    Acknowledged { by: Text, note: Text },
    /// All of the message's incidents are resolved, and `by` resolved the last one.
    Resolved {
        by: Text,
        note: Text,
        classification: Option<Classification>,
    },
    /// All of the message's incidents are closed, and at least one expired without being resolved.
    Expired,
    /// An incident's status, assignee or classification changed. Only subscribers get this event.
    Changed(Box<IncidentChange>),
}

/// An incident's triage state right after a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentChange {
    pub status: IncidentStatus,
    pub assignee: Option<Text>,
    pub classification: Option<Classification>,
    /// `None` if the change was automatic.
    pub by: Option<Text>,
    pub note: Text,
}

impl NotificationEvent {
    /// Returns the event that reports an incident's status.
    pub(crate) fn for_incident(incident: &Incident) -> Self {
        let (by, note) = match incident.last_status_change().map(|entry| &entry.event) {
            Some(IncidentEvent::Decided { author, note, .. }) => (author.clone(), note.clone()),
            Some(IncidentEvent::Recovered) => {
                ("Tiercel".into(), "the component is healthy again".into())
            }
            Some(
                IncidentEvent::Notified { .. }
                | IncidentEvent::Reopened { .. }
                | IncidentEvent::Expired
                | IncidentEvent::Attributed(_)
                | IncidentEvent::Responded { .. },
            )
            | None => Default::default(),
        };

        match incident.status {
            IncidentStatus::Open => Self::Open,
            IncidentStatus::Acknowledged => Self::Acknowledged { by, note },
            IncidentStatus::Expired => Self::Expired,
            IncidentStatus::Resolved => Self::Resolved {
                by,
                note,
                classification: incident.classification,
            },
        }
    }

    /// Returns the status that a message shows after this event.
    pub fn status(&self) -> IncidentStatus {
        match self {
            Self::Alert | Self::Open => IncidentStatus::Open,
            Self::Acknowledged { .. } => IncidentStatus::Acknowledged,
            Self::Expired => IncidentStatus::Expired,
            Self::Changed(change) => change.status,
            Self::Resolved { .. } => IncidentStatus::Resolved,
        }
    }
}

/// The cluster secret used to sign links in notifications.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkKey(pub [u8; 32]);

impl fmt::Debug for LinkKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LinkKey")
    }
}

impl Notification {
    /// Returns the content's priority, or its thread's if that is higher. Pagers use it so that a
    /// follow-up doesn't lower the severity of an open page.
    pub fn thread_priority(&self) -> Priority {
        let priority = self.content.priority();
        self.incident
            .as_ref()
            .and_then(|thread| thread.priority)
            .map_or(priority, |earlier| earlier.most_severe(priority))
    }

    /// Creates a one-off notification for a single alert. It isn't stored and has no ID, and the
    /// caller must set its key.
    pub fn for_alert(
        alert_id: AlertId,
        alert: &StoredAlert,
        receiver: Text,
        now: UnixMillis,
    ) -> Result<Self, DecodeAlertError> {
        let finding = Finding {
            alert_id,
            incident: None,
            fingerprint: alert.fingerprint,
            resource: alert.resource.clone(),
            received_at: now,
            last_alert_at: now,
            duplicates: 0,
            suppressed_before: 0,
            sender: alert.sender.clone(),
            alert: Arc::new(alert.decode()?),
        };
        Ok(Self {
            id: NotificationId(0),
            key: Uuid::nil(),
            message: MessageKey(alert.fingerprint.0),
            receiver,
            created_at: now,
            attempt: 1,
            possible_duplicate: false,
            event: NotificationEvent::Alert,
            reference: None,
            thread: None,
            link_key: None,
            incident: None,
            advice: None,
            content: Content::Finding(finding),
        })
    }

    /// Returns the substitute to send if the receiver rejects this notification, as a web
    /// application firewall might when it sees an attack payload. The substitute has the priority,
    /// the agent name and a link to the web UI, but no sender-controlled text.
    #[must_use]
    pub fn minimal(&self) -> Self {
        let example = match &self.content {
            Content::Finding(finding) => Some(finding),
            Content::Group(group) => group
                .spreads
                .iter()
                .find_map(|spread| spread.example.as_ref()),
            Content::RateLimitSummary(_) => None,
        };
        let agent = example
            .filter(|finding| finding.sender.is_agent())
            .map(|finding| finding.sender.name.clone());

        let message = "An alert's content could not be sent here. View the alert in the web UI.";
        let priority = self.thread_priority();
        let rule = InternalRule::NotificationRejected;
        let alert = Alert {
            hostname: agent.unwrap_or_default(),
            ..internal_alert(rule, priority, message, self.created_at)
        };

        // Sequence 0 marks an alert that isn't in the history.
        let unknown_id = AlertId {
            spool: DIRECT_SPOOL,
            generation: Generation(0),
            lane: Lane::for_priority(priority),
            sequence: Sequence(0),
        };
        let finding = Finding {
            alert_id: example.map_or(unknown_id, |finding| finding.alert_id),
            incident: example.and_then(|finding| finding.incident),
            fingerprint: example.map_or(Fingerprint(self.message.0), |finding| finding.fingerprint),
            resource: alert.hostname.clone(),
            received_at: self.created_at,
            last_alert_at: self.created_at,
            duplicates: 0,
            suppressed_before: 0,
            sender: Sender::cluster(),
            alert: Arc::new(alert),
        };

        Self {
            key: self.substitute_key(),
            // Omit the action links, which would contain the sender-controlled rule name.
            link_key: None,
            incident: None,
            advice: None,
            content: Content::Finding(finding),
            ..self.clone()
        }
    }

    /// Returns the key for a reduced form of this notification. It differs from `key` so that a
    /// deduplicating receiver still accepts the full notification later.
    pub fn substitute_key(&self) -> Uuid {
        Uuid::from_u128(!self.key.as_u128())
    }

    /// Returns `created_at` or the time of the notification's latest alert, whichever is later. The
    /// alert can be newer because a pending watchdog notification is updated with each new watchdog
    /// alert.
    pub fn renewed_at(&self) -> UnixMillis {
        let latest_at = match &self.content {
            Content::Finding(finding) => finding.received_at,
            Content::RateLimitSummary(summary) => summary.until,
            Content::Group(group) => group.until,
        };
        latest_at.max(self.created_at)
    }
}

/// Content of a notification.
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    Finding(Finding),
    /// Alerts that exceeded their rule's rate limit.
    RateLimitSummary(RateLimitSummary),
    /// Related findings.
    Group(FindingGroup),
}

/// Shown instead of a rule name when a group's findings come from different rules.
const SEVERAL_RULES: &str = "several rules";

impl Content {
    /// Returns the most severe priority.
    pub fn priority(&self) -> Priority {
        match self {
            Self::Finding(finding) => finding.alert.priority,
            Self::RateLimitSummary(summary) => summary.priority,
            Self::Group(group) => group.priority,
        }
    }

    /// Returns the rule name.
    pub fn rule(&self) -> &str {
        match self {
            Self::Finding(finding) => &finding.alert.rule,
            Self::RateLimitSummary(summary) => &summary.rule,
            Self::Group(group) => group.rule(),
        }
    }
}

/// Several findings in one notification.
#[derive(Debug, Clone, PartialEq)]
pub struct FindingGroup {
    /// Labels shared by the findings, from the route's `group_by`.
    pub labels: Vec<(Text, Text)>,
    /// The most severe priority.
    pub priority: Priority,
    /// Time of the first alert.
    pub since: UnixMillis,
    /// Time of the last alert.
    pub until: UnixMillis,
    pub spreads: Vec<FindingSpread>,
    /// The incidents that the findings belong to.
    pub incidents: Vec<AlertId>,
    /// Number of findings omitted from `spreads`.
    pub omitted: u64,
}

/// Findings that differ only in their resources.
#[derive(Debug, Clone, PartialEq)]
pub struct FindingSpread {
    pub rule: Text,
    /// The most severe priority.
    pub priority: Priority,
    /// Number of findings by resource.
    pub resources: BTreeMap<Text, u64>,
    /// One of the findings; `None` if the group had no room for its alert.
    pub example: Option<Finding>,
}

impl FindingGroup {
    /// Returns the rule that all findings share, or a placeholder if they differ.
    pub fn rule(&self) -> &str {
        let mut rules = self.spreads.iter().map(|spread| &*spread.rule);
        let first = rules.next().unwrap_or(SEVERAL_RULES);
        if rules.all(|rule| rule == first) {
            first
        } else {
            SEVERAL_RULES
        }
    }

    /// Returns the number of findings.
    pub fn finding_count(&self) -> u64 {
        self.spreads
            .iter()
            .flat_map(|spread| spread.resources.values())
            .sum::<u64>()
            + self.omitted
    }

    /// Returns the resources of all findings except the omitted ones.
    pub fn resources(&self) -> BTreeSet<&Text> {
        self.spreads
            .iter()
            .flat_map(|spread| spread.resources.keys())
            .collect()
    }
}

/// A finding in a notification, represented by one of its alerts plus duplicate counts.
#[derive(Debug, Clone, PartialEq)]
pub struct Finding {
    pub alert_id: AlertId,
    /// The finding's incident. `None` if the cluster didn't store the alert, as with the watchdog.
    pub incident: Option<AlertId>,
    pub fingerprint: Fingerprint,
    /// Where the alert happened.
    pub resource: Text,
    /// When the cluster received the alert.
    pub received_at: UnixMillis,
    /// When the cluster received the finding's latest alert. Differs between attempts.
    pub last_alert_at: UnixMillis,
    /// Number of duplicates since this alert. In an updated message, this counts all of the
    /// finding's other alerts. Differs between attempts.
    pub duplicates: u64,
    /// Number of the finding's alerts suppressed since the previous notification.
    pub suppressed_before: u64,
    /// Who sent the alert.
    pub sender: Sender,
    pub alert: Arc<Alert>,
}

/// A summary of the alerts that exceeded a rule's rate limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateLimitSummary {
    pub rule: Text,
    /// The most severe priority.
    pub priority: Priority,
    /// Time of the first alert.
    pub since: UnixMillis,
    /// Time of the last alert.
    pub until: UnixMillis,
    /// Number of alerts.
    pub alerts: u64,
    /// Alert counts by sender and hostname.
    pub hosts: BTreeMap<(Sender, Text), HostAlerts>,
    /// Number of alerts from hosts that didn't fit in `hosts`.
    pub other_host_alerts: u64,
    /// IDs of the first few alerts, for looking them up in the history.
    pub samples: Vec<AlertId>,
    /// The commands and files from the sample alerts.
    pub examples: Vec<String>,
}

/// One host's alerts in a summary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostAlerts {
    /// Number of alerts.
    pub alerts: u64,
    /// Whether a notification was recently sent for the same rule and resource.
    pub has_recent_notification: bool,
}
