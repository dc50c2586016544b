//! An alert as stored in the log and the state: the fields that decisions need, and the original
//! message.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tiercel_alert::{
    Alert, Fingerprint, IncidentGroupKey, Origin, Priority, SpreadKey, Tactics, Text, Timestamp,
};
use tiercel_proto::response::Record;
use tiercel_proto::{ConvertError, v1};

use crate::{GroupKey, InhibitionKey, UnixMillis, rfc3339};

/// Who delivered an alert to the cluster. The cluster determines this itself, because the fields of
/// an alert can claim anything.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sender {
    /// The way on which the alert arrived.
    pub kind: SenderKind,
    /// Name in the certificate of an agent, address of a client of the HTTP input, or empty.
    pub name: Text,
}

/// The way on which an alert arrived.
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
    /// The HTTP input, which needs no authentication.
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

    /// Returns the sender whose shares and rate limits an alert about this host counts against. An
    /// alert of the cluster itself counts against the node that it is about.
    pub(crate) fn originator(&self, hostname: &Text) -> Self {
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

/// An alert that the leader parsed and routed before it was proposed.
///
/// The leader computes fingerprint and routes and writes them to the log. So all replicas reach the
/// same state, even with different configurations or matcher versions.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAlert {
    /// When the event happened by the clock of its node, in nanoseconds since 1970.
    pub time_nanos: u64,
    pub rule: Text,
    pub priority: Priority,
    /// Name of the node where the event happened.
    pub hostname: Text,
    /// Who delivered the alert to the cluster.
    pub sender: Sender,
    /// Where it happened: a Kubernetes workload, a container image on a host, or a host.
    pub resource: Text,
    /// The name of the pod; empty outside of Kubernetes.
    pub pod: Text,
    /// Who or what is behind the alert, which decides its incident.
    pub origin: Origin,
    /// The incident group for an incident that begins with this alert.
    pub incident_group: IncidentGroupKey,
    pub tactics: Tactics,
    /// Whether the cluster reports with the alert that a component is healthy again.
    pub is_recovery: bool,
    /// Identity of the finding.
    pub fingerprint: Fingerprint,
    /// Identity of the finding without its resource: the same act on another resource has the same
    /// key.
    pub spread_key: SpreadKey,
    /// Receivers selected by the route tree, in its order, each once.
    pub targets: Arc<[Target]>,
    /// Time interval that mutes the selected routes, if the alert has no receiver for this reason.
    pub muted_by: Option<Text>,
    /// Inhibition rules that match the alert.
    pub inhibitions: Arc<[Inhibition]>,
    /// The alert as an encoded Protobuf message, without its processes.
    pub body: Bytes,
    /// The processes of the alert as an encoded [`v1::AlertProcesses`]. Only the history stores them.
    pub processes: Bytes,
    /// The response record that an agent attached. Such an alert is logged instead of triaged.
    pub response: Option<Box<Record>>,
}

/// A receiver of an alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub receiver: Text,
    pub audience: Audience,
    /// The group of the finding, if its route has `group_by`.
    pub group: Option<Arc<Grouping>>,
}

/// Who reads the notifications of a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience {
    /// People get one thread for each incident group.
    People,
    /// Programs get each finding.
    Programs,
}

impl Target {
    /// A receiver that gets a notification for each finding.
    pub fn alone(receiver: impl Into<Text>) -> Self {
        Self {
            receiver: receiver.into(),
            audience: Audience::Programs,
            group: None,
        }
    }
}

/// A group of findings, and its timers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grouping {
    /// Hash of receiver, route and label values.
    pub key: GroupKey,
    /// Labels shared by all findings of the group, for display.
    pub labels: Vec<(Text, Text)>,
    /// `group_wait`: delay between the first finding and the first notification.
    pub wait_ms: u64,
    /// `group_interval`: minimum time between notifications.
    pub interval_ms: u64,
    /// `repeat_interval`: time until a finding may be sent again.
    pub repeat_interval_ms: u64,
}

/// The result of one inhibition rule for an alert. The leader computes it, as it does for routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inhibition {
    /// Hash of the rule and the values of its `equal` labels.
    pub key: InhibitionKey,
    /// How long the alert inhibits targets, if it is a source.
    pub source_for_ms: Option<u64>,
    /// Whether the alert is suppressed while a source is active.
    pub is_target: bool,
}

impl StoredAlert {
    /// Derives the identity of an alert, which has no receivers yet. `body` is the encoded alert
    /// without its processes.
    pub fn new(alert: &Alert, sender: Sender, body: Bytes) -> Self {
        // For the HTTP input, the sender's name is only an address, possibly that of a proxy. So
        // this name identifies the alert only if the alert has no host name.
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
            tactics: Tactics::of(alert.tactics()),
            is_recovery,
            fingerprint: identity.fingerprint,
            spread_key: identity.spread_key,
            targets: Arc::default(),
            muted_by: None,
            inhibitions: Arc::default(),
            body,
            processes: Bytes::new(),
            response: None,
        }
    }

    /// Returns the sender whose shares and rate limits the alert counts against.
    pub(crate) fn originator(&self) -> Sender {
        self.sender.originator(&self.hostname)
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

/// Why a stored alert cannot be decoded. This is a bug: it was parsed before it was proposed.
#[derive(Debug, thiserror::Error)]
pub enum DecodeAlertError {
    /// The bytes are no Protobuf message.
    #[error("failed to decode stored alert")]
    Message(#[from] prost::DecodeError),
    /// The message is no valid alert.
    #[error("failed to read stored alert")]
    Alert(#[from] ConvertError),
}

/// The output field in which an alert of the cluster says how its component is. With the value `ok`,
/// the alert resolves the incident of the component that its field `origin.name` names.
pub const COMPONENT_STATE_FIELD: &str = "component.state";

/// Creates an alert of the cluster about itself, without host name and fields.
pub fn internal_alert(rule: &str, priority: Priority, message: &str, now: UnixMillis) -> Alert {
    Alert {
        time: Timestamp(now.0.saturating_mul(1_000_000)),
        rule: rule.into(),
        priority,
        source: "internal".into(),
        hostname: "".into(),
        output: format!("{}: {} {rule}. {message}", rfc3339(now), priority.name()).into(),
        fields: Vec::new(),
        tags: [].into(),
        processes: Vec::new(),
    }
}
