//! The stored form of an alert: the original message plus the fields that the state machine needs.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tiercel_alert::{
    Alert, Fingerprint, IncidentGroupKey, InternalRule, Origin, Priority, RaisedBy, RepeatKey,
    SpreadKey, Tactics, Text, Timestamp,
};
use tiercel_proto::response::Record;
use tiercel_proto::{ConvertError, v1};

use crate::exec::Exec;
use crate::keys::{GroupKey, InhibitionKey};
use crate::outage::ReportedOutage;
use crate::time::{UnixMillis, rfc3339};

/// Who delivered an alert to the cluster. The cluster determines this itself, because alert fields
/// are untrusted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sender {
    /// How the alert arrived.
    #[serde(rename = "1")]
    pub kind: SenderKind,
    /// The agent's certificate name or the HTTP client's address. Empty for the cluster itself.
    #[serde(rename = "2")]
    pub name: Text,
}

/// How an alert arrived.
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
pub enum SenderKind {
    /// An agent, identified by its certificate.
    Agent,
    /// The HTTP input, which may be unauthenticated.
    HttpInput,
    /// The cluster itself.
    Cluster,
}

impl Sender {
    /// The cluster itself.
    pub fn cluster() -> Self {
        Self {
            kind: SenderKind::Cluster,
            name: Text::default(),
        }
    }

    pub(crate) fn is_agent(&self) -> bool {
        self.kind == SenderKind::Agent
    }

    /// Returns the sender whose quotas and rate limits apply to an alert about `hostname`. Internal
    /// alerts count against the node that they're about.
    pub(crate) fn quota_owner(&self, hostname: &Text) -> Self {
        match self.kind {
            SenderKind::Agent | SenderKind::HttpInput => self.clone(),
            SenderKind::Cluster => Self {
                kind: SenderKind::Cluster,
                name: hostname.clone(),
            },
        }
    }
}

impl SenderKind {
    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// An alert that the receiving member parsed and routed before proposing it.
///
/// The fingerprint and routes are written to the log, so all replicas reach the same state even if
/// their configurations or matcher versions differ.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAlert {
    /// The event time according to the node's clock, in nanoseconds since the Unix epoch.
    #[serde(rename = "1")]
    pub time_nanos: u64,
    #[serde(rename = "2")]
    pub rule: Text,
    #[serde(rename = "3")]
    pub priority: Priority,
    /// Name of the node where the event happened.
    #[serde(rename = "4")]
    pub hostname: Text,
    /// Who delivered the alert to the cluster.
    #[serde(rename = "5")]
    pub sender: Sender,
    /// Where the event happened: a Kubernetes workload, a container image on a host, or a host.
    #[serde(rename = "6")]
    pub resource: Text,
    /// The pod name. Empty outside Kubernetes.
    #[serde(rename = "7")]
    pub pod: Text,
    /// Who or what is behind the alert. Determines which incident it joins.
    #[serde(rename = "8")]
    pub origin: Origin,
    /// The incident group to use if this alert opens an incident.
    #[serde(rename = "9")]
    pub incident_group: IncidentGroupKey,
    #[serde(rename = "10")]
    pub tactics: Tactics,
    /// Whether this is an internal alert reporting that a component recovered.
    #[serde(rename = "11")]
    pub is_recovery: bool,
    /// Identifies the finding that the alert belongs to.
    #[serde(rename = "12")]
    pub fingerprint: Fingerprint,
    /// Identifies the finding regardless of resource, so the same activity has the same key
    /// everywhere.
    #[serde(rename = "13")]
    pub spread_key: SpreadKey,
    /// The receivers selected by the routing tree, in order and deduplicated.
    #[serde(rename = "14")]
    pub targets: Arc<[Target]>,
    /// The time interval that muted the matching routes, if that left the alert without receivers.
    #[serde(rename = "15")]
    pub muted_by: Option<Text>,
    /// Inhibition rules that match the alert.
    #[serde(rename = "16")]
    pub inhibitions: Arc<[Inhibition]>,
    /// The alert as an encoded Protobuf message, without its processes.
    #[serde(rename = "17")]
    pub body: Bytes,
    /// The alert's processes as an encoded [`v1::AlertProcesses`]. Only the history stores them.
    #[serde(rename = "18")]
    pub processes: Bytes,
    /// The record of a response action, such as killing a process, if the agent attached one. An
    /// alert with a record is added to the incident log instead of being triaged.
    #[serde(rename = "19")]
    pub response: Option<Box<Record>>,
    /// The exec session that raised the alert, or the exec request that it reports.
    #[serde(rename = "20")]
    pub exec: Option<Box<Exec>>,
    /// Set if this is a component alert.
    #[serde(rename = "21")]
    pub outage: Option<Box<ReportedOutage>>,
    /// Set if people need to hear of this activity only once while its incident group is unresolved.
    #[serde(rename = "22")]
    pub repeat_key: Option<RepeatKey>,
}

/// A receiver that an alert was routed to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    #[serde(rename = "1")]
    pub receiver: Text,
    #[serde(rename = "2")]
    pub audience: Audience,
    /// Whether the receiver is notified when the incident's status or assignee changes.
    #[serde(rename = "3")]
    pub wants_changes: bool,
    /// The notification group that the alert joins, if its route sets `group_by`.
    #[serde(rename = "4")]
    pub group: Option<Arc<Grouping>>,
}

/// Who reads a receiver's notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience {
    /// People get one thread per incident group.
    People,
    /// Integrations get every finding.
    Integrations,
    /// Like `People`, but through a pager that can raise the priority of an open page.
    EscalatingPager,
}

impl Audience {
    pub(crate) fn is_human(self) -> bool {
        self != Self::Integrations
    }
}

impl Target {
    /// Creates a target that gets a separate notification for each finding.
    pub fn ungrouped(receiver: impl Into<Text>) -> Self {
        Self {
            receiver: receiver.into(),
            audience: Audience::Integrations,
            wants_changes: false,
            group: None,
        }
    }
}

/// A group of findings that are sent together, and the route's timing settings for that group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grouping {
    /// A hash of the receiver, route and label values.
    #[serde(rename = "1")]
    pub key: GroupKey,
    /// Labels shared by all findings in the group, for display.
    #[serde(rename = "2")]
    pub labels: Vec<(Text, Text)>,
    /// `group_wait`: delay between the first finding and the first notification.
    #[serde(rename = "3")]
    pub wait_ms: u64,
    /// `group_interval`: minimum time between notifications.
    #[serde(rename = "4")]
    pub interval_ms: u64,
    /// `repeat_interval`: time until a finding may be sent again.
    #[serde(rename = "5")]
    pub repeat_interval_ms: u64,
}

/// The result of evaluating one inhibition rule for an alert. Like routes, inhibition rules are
/// evaluated by the member that receives the alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inhibition {
    /// Hash of the rule and the values of its `equal` labels.
    #[serde(rename = "1")]
    pub key: InhibitionKey,
    /// How long the alert inhibits other alerts, if it matches the rule's source matchers.
    #[serde(rename = "2")]
    pub source_for_ms: Option<u64>,
    /// Whether the alert matches the rule's target matchers, and is therefore suppressed while a
    /// source alert is active.
    #[serde(rename = "3")]
    pub is_target: bool,
}

impl StoredAlert {
    /// Creates an alert that hasn't been routed yet, and computes its resource, origin and
    /// fingerprint. `body` is the encoded alert without its processes.
    pub fn new(alert: &Alert, sender: Sender, body: Bytes) -> Self {
        // For the HTTP input, the sender name is just an address, possibly a proxy's. Use it only
        // if the alert has no hostname.
        let uses_sender_name = sender.is_agent() || alert.hostname.is_empty();
        let sender_name = if uses_sender_name { &*sender.name } else { "" };
        let identity = alert.identity(sender.kind.name(), sender_name);

        let pod = alert.own_or_target_pod().map(|(_, pod)| Text::from(pod));
        let is_recovery =
            sender.kind == SenderKind::Cluster && alert.text(COMPONENT_STATE_FIELD) == Some("ok");

        Self {
            time_nanos: alert.time.0,
            rule: alert.rule.clone(),
            priority: alert.priority,
            hostname: alert.hostname.clone(),
            sender,
            resource: identity.resource,
            pod: pod.unwrap_or_default(),
            origin: identity.origin,
            incident_group: identity.incident_group,
            tactics: Tactics::from_names(alert.tactics()),
            is_recovery,
            fingerprint: identity.fingerprint,
            spread_key: identity.spread_key,
            targets: Arc::default(),
            muted_by: None,
            inhibitions: Arc::default(),
            body,
            processes: Bytes::new(),
            response: None,
            exec: Exec::from_alert(alert).map(Box::new),
            outage: None,
            repeat_key: identity.repeat_key,
        }
    }

    /// Creates an alert that the state itself sends to receivers.
    pub(crate) fn from_cluster(alert: &Alert) -> Self {
        let body = v1::Alert::from(alert).encode_to_vec();
        Self::new(alert, Sender::cluster(), body.into())
    }

    /// Returns the sender whose quotas and rate limits apply to this alert.
    pub(crate) fn quota_owner(&self) -> Sender {
        self.sender.quota_owner(&self.hostname)
    }

    /// Decodes the original alert.
    pub fn decode(&self) -> Result<Alert, DecodeAlertError> {
        decode_alert(&self.body)
    }
}

/// Decodes an alert from its Protobuf message.
pub fn decode_alert(body: &[u8]) -> Result<Alert, DecodeAlertError> {
    Ok(Alert::try_from(v1::Alert::decode(body)?)?)
}

impl fmt::Debug for StoredAlert {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "StoredAlert({} on {}, {} bytes)",
            self.rule,
            self.hostname,
            self.body.len()
        )
    }
}

/// An error decoding a stored alert. This indicates a bug, since alerts are parsed before they're
/// proposed.
#[derive(Debug, thiserror::Error)]
pub enum DecodeAlertError {
    /// The bytes aren't a valid Protobuf message.
    #[error("failed to decode stored alert")]
    Message(#[from] prost::DecodeError),
    /// The message isn't a valid alert.
    #[error("failed to read stored alert")]
    Alert(#[from] ConvertError),
}

/// The output field that holds a component's state in an internal health alert. A value of `ok`
/// resolves the incident for the component named in `origin.name`.
pub const COMPONENT_STATE_FIELD: &str = "component.state";

pub(crate) fn can_be_silenced(sender: &Sender, rule: &str) -> bool {
    let Ok(spec) = rule.parse().map(InternalRule::spec) else {
        return true;
    };
    let genuine_sender = match spec.raised_by {
        RaisedBy::Agent => SenderKind::Agent,
        RaisedBy::Cluster => SenderKind::Cluster,
    };
    spec.can_be_silenced || sender.kind != genuine_sender
}

/// Creates an alert about the cluster itself, with no hostname or fields.
pub fn internal_alert(
    rule: InternalRule,
    priority: Priority,
    message: &str,
    now: UnixMillis,
) -> Alert {
    Alert {
        time: Timestamp(now.0.saturating_mul(1_000_000)),
        rule: rule.name().into(),
        priority,
        source: "internal".into(),
        hostname: "".into(),
        output: format!("{}: {} {rule}. {message}", rfc3339(now), priority.name()).into(),
        fields: Vec::new(),
        tags: [].into(),
        processes: Vec::new(),
    }
}
