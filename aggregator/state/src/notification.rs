//! Notifications as they are sent to receivers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Fingerprint, IncidentGroupKey, Priority, Text};
use tiercel_proto::AlertId;
use tiercel_proto::{Generation, Lane, Sequence};
use uuid::Uuid;

use super::{
    DIRECT_SPOOL, DecodeAlertError, Incident, IncidentEvent, IncidentStatus, MessageKey, Sender,
    StoredAlert, UnixMillis, internal_alert,
};

/// The rule that a [minimal notification](Notification::minimal) shows.
const REJECTED_RULE: &str = "Tiercel internal: notification rejected";

/// Number of a notification, assigned in the order of creation and never reused.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct NotificationId(pub u64);

impl fmt::Display for NotificationId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// A notification to one receiver. It is identical for all attempts and members, except where a
/// field says otherwise.
#[derive(Debug, Clone, PartialEq)]
pub struct Notification {
    /// ID within this cluster.
    pub id: NotificationId,
    /// Globally unique ID, for receivers that detect duplicates; derived from the cluster ID and
    /// `id`.
    pub key: Uuid,
    /// The message that the notification posts, continues or updates.
    pub message: MessageKey,
    pub receiver: Text,
    pub created_at: UnixMillis,
    /// Number of the attempt, from 1. Differs between attempts.
    pub attempt: u32,
    /// An earlier attempt with an unknown result may have been delivered. Differs between attempts.
    pub possible_duplicate: bool,
    /// Why the notification is sent.
    pub event: NotificationEvent,
    /// The earlier message that this notification edits, as the receiver identified it.
    pub reference: Option<Text>,
    /// The earlier message that this notification replies to, with further findings or a decision.
    pub thread: Option<Text>,
    /// Signs links with which people acknowledge or silence the incident.
    pub link_key: Option<LinkKey>,
    /// Set for receivers that get incidents. Differs between attempts.
    pub incident: Option<IncidentThread>,
    /// What to do, from the description of the rule. The state does not set it.
    pub advice: Option<Text>,
    pub content: Content,
}

/// The thread about an incident group that a notification belongs to.
#[derive(Debug, Clone, PartialEq)]
pub struct IncidentThread {
    pub incident_group: IncidentGroupKey,
    /// The incident of the most severe finding in the notification, as it is now.
    pub incident: Arc<Incident>,
    /// The number of incidents that the findings in the notification belong to.
    pub incidents: usize,
    /// Whether the notification is a reply, which adds findings to the thread.
    pub is_reply: bool,
    /// For a reply: the finding of the first message, if that message has only one.
    pub first: Option<Finding>,
}

/// Why a notification is sent. All events except `Alert` update an earlier message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationEvent {
    /// There are new alerts.
    #[default]
    Alert,
    /// An incident of the message is open again, or the number of its alerts has changed.
    Open,
    /// No incident of the message is open, and this person has acknowledged the last one.
    Acknowledged { by: Text, note: Text },
    /// All incidents of the message are resolved, the last one by this person.
    Resolved { by: Text, note: Text },
    /// No incident of the message is in the queue any more, and one has left it without a decision.
    Expired,
}

impl NotificationEvent {
    /// Returns the event that reports the status of an incident.
    pub(crate) fn of(incident: &Incident) -> Self {
        let (by, note) = match incident.last_status_change().map(|entry| &entry.event) {
            Some(IncidentEvent::Decided { author, note, .. }) => (author.clone(), note.clone()),
            Some(IncidentEvent::Recovered) => {
                ("Tiercel".into(), "the component is healthy again".into())
            }
            Some(
                IncidentEvent::Notified { .. }
                | IncidentEvent::Reopened { .. }
                | IncidentEvent::Expired
                | IncidentEvent::Responded { .. },
            )
            | None => Default::default(),
        };

        match incident.status {
            IncidentStatus::Open => Self::Open,
            IncidentStatus::Acknowledged => Self::Acknowledged { by, note },
            IncidentStatus::Expired => Self::Expired,
            IncidentStatus::Resolved => Self::Resolved { by, note },
        }
    }

    /// Returns the status that a message shows after this event.
    pub fn status(&self) -> IncidentStatus {
        match self {
            Self::Alert | Self::Open => IncidentStatus::Open,
            Self::Acknowledged { .. } => IncidentStatus::Acknowledged,
            Self::Expired => IncidentStatus::Expired,
            Self::Resolved { .. } => IncidentStatus::Resolved,
        }
    }
}

/// Secret of the cluster that signs links in notifications.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkKey(pub [u8; 32]);

impl fmt::Debug for LinkKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LinkKey")
    }
}

impl Notification {
    /// Creates a notification about one alert that is not stored: it has no number, and the caller
    /// sets its key.
    pub fn about(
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
            last_at: now,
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

    /// Returns what is sent if a server refuses this notification, as a web firewall does with the
    /// text of an attack. It has the priority, the agent and the link, but no text that a sender of
    /// alerts can choose.
    #[must_use]
    pub fn minimal(&self) -> Self {
        let example = match &self.content {
            Content::Finding(finding) => Some(finding),
            Content::Group(group) => group.spreads.iter().find_map(|it| it.example.as_ref()),
            Content::RateLimitSummary(_) => None,
        };
        let agent = example
            .filter(|finding| finding.sender.is_agent())
            .map(|finding| finding.sender.name.clone());

        let message = "This receiver has rejected the text of an alert. Read it in the web UI.";
        let priority = self.content.priority();
        let alert = Alert {
            hostname: agent.unwrap_or_default(),
            ..internal_alert(REJECTED_RULE, priority, message, self.created_at)
        };

        // Sequence 0 stands for an alert that is not in the history.
        let unknown_id = AlertId {
            spool: DIRECT_SPOOL,
            generation: Generation(0),
            lane: Lane::of(priority),
            sequence: Sequence(0),
        };
        let finding = Finding {
            alert_id: example.map_or(unknown_id, |finding| finding.alert_id),
            incident: example.and_then(|finding| finding.incident),
            fingerprint: example.map_or(Fingerprint(self.message.0), |it| it.fingerprint),
            resource: alert.hostname.clone(),
            received_at: self.created_at,
            last_at: self.created_at,
            duplicates: 0,
            suppressed_before: 0,
            sender: Sender::cluster(),
            alert: Arc::new(alert),
        };

        Self {
            // The minimal form gets another key, so that a receiver that detects duplicates still
            // accepts the whole notification later.
            key: Uuid::from_u128(!self.key.as_u128()),
            // The links to act would contain the rule.
            link_key: None,
            incident: None,
            advice: None,
            content: Content::Finding(finding),
            ..self.clone()
        }
    }

    /// Returns the time of the latest alert in the notification. That can be after its creation,
    /// because a new watchdog replaces a pending one.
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
    /// Alerts of a rule above its rate limit.
    RateLimitSummary(RateLimitSummary),
    /// Related findings.
    Group(FindingGroup),
}

/// Shown instead of a rule name for groups with findings of different rules.
const SEVERAL_RULES: &str = "several rules";

impl Content {
    /// The most severe priority.
    pub fn priority(&self) -> Priority {
        match self {
            Self::Finding(finding) => finding.alert.priority,
            Self::RateLimitSummary(summary) => summary.priority,
            Self::Group(group) => group.priority,
        }
    }

    /// Name of the rule.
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
    /// Labels shared by the findings, from `group_by` of the route.
    pub labels: Vec<(Text, Text)>,
    /// The most severe priority.
    pub priority: Priority,
    /// Time of the first alert.
    pub since: UnixMillis,
    /// Time of the last alert.
    pub until: UnixMillis,
    pub spreads: Vec<FindingSpread>,
    /// The incidents of the findings.
    pub incidents: Vec<AlertId>,
    /// Number of further findings, which are not in `spreads`.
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
    /// The common rule of the findings, if there is one.
    pub fn rule(&self) -> &str {
        let mut rules = self.spreads.iter().map(|spread| &*spread.rule);
        let first = rules.next().unwrap_or(SEVERAL_RULES);
        if rules.all(|rule| rule == first) {
            first
        } else {
            SEVERAL_RULES
        }
    }

    /// Number of findings.
    pub fn findings_len(&self) -> u64 {
        self.spreads
            .iter()
            .flat_map(|spread| spread.resources.values())
            .sum::<u64>()
            + self.omitted
    }

    /// Returns the resources of all findings, as far as they are known.
    pub fn resources(&self) -> BTreeSet<&Text> {
        self.spreads
            .iter()
            .flat_map(|spread| spread.resources.keys())
            .collect()
    }
}

/// An alert and its deduplication data.
#[derive(Debug, Clone, PartialEq)]
pub struct Finding {
    pub alert_id: AlertId,
    /// The incident; `None` for what the cluster has not stored, such as the watchdog.
    pub incident: Option<AlertId>,
    pub fingerprint: Fingerprint,
    /// Where it happened.
    pub resource: Text,
    /// When the cluster received it.
    pub received_at: UnixMillis,
    /// When the cluster received the latest alert of the finding. Differs between attempts.
    pub last_at: UnixMillis,
    /// Number of duplicates since this alert. In an updated message, the number of all other alerts
    /// of the finding. Differs between attempts.
    pub duplicates: u64,
    /// Alerts of the finding that were suppressed since the previous notification.
    pub suppressed_before: u64,
    /// Who sent it.
    pub sender: Sender,
    pub alert: Arc<Alert>,
}

/// Summary of the alerts of a rule above its rate limit.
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
    /// Alerts by sender and host name.
    pub hosts: BTreeMap<(Sender, Text), HostAlerts>,
    /// Number of alerts beyond the limit for hosts.
    pub alerts_of_other_hosts: u64,
    /// IDs of the first alerts, to find them in the history.
    pub samples: Vec<AlertId>,
    /// The commands and files of the samples.
    pub examples: Vec<String>,
}

/// Alerts of one host in a summary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostAlerts {
    /// Number of alerts.
    pub alerts: u64,
    /// Whether there was a notification about the same rule and resource shortly before.
    pub is_notified: bool,
}
