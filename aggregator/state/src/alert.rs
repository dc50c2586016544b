//! An alert as stored in the log and the state: the fields that decisions need, and the original
//! message.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Fingerprint, Priority, Scope, SpreadKey, Tactics, Text, Timestamp};
use tiercel_proto::{AlertId, ConvertError, v1};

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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
}

impl SenderKind {
    /// Returns the name used in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Agent => "agent",
            Self::HttpInput => "http_input",
            Self::Cluster => "cluster",
        }
    }
}

/// An alert that the leader parsed and routed before it was proposed.
///
/// The leader computes fingerprint and routes and writes them to the log. So all replicas reach the
/// same state, even with different configurations or matcher versions.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAlert {
    pub rule: Text,
    pub priority: Priority,
    /// Name of the node where the event happened.
    pub hostname: Text,
    /// Who delivered the alert to the cluster.
    pub sender: Sender,
    /// Where it happened: a Kubernetes workload, a container image on a host, or a host.
    pub resource: Text,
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
    /// The processes of the alert as an encoded [`v1::AlertProcesses`]. Only the history stores
    /// them: in the state this is empty.
    pub processes: Bytes,
    /// The labels that assign the alert to an incident; `None` if the alert has no scope. The state
    /// removes them when it accepts the alert.
    pub incident: Option<Arc<IncidentLabels>>,
}

/// The properties of an alert that decide which incident it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentLabels {
    pub scope: Scope,
    pub tactics: Tactics,
    /// The receivers of the alert that get one thread for an incident.
    pub receivers: Vec<Text>,
}

/// A receiver of an alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub receiver: Text,
    /// Group of the finding; `None` if the finding is sent in a notification of its own.
    pub group: Option<Arc<Grouping>>,
    /// Whether a member without quorum has already notified this receiver.
    pub already_notified: bool,
}

impl Target {
    /// A receiver that gets a notification for each finding.
    pub fn alone(receiver: impl Into<Text>) -> Self {
        Self {
            receiver: receiver.into(),
            group: None,
            already_notified: false,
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

/// A finding in a pending notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingFinding {
    pub(super) alert_id: AlertId,
    pub(super) received_at: UnixMillis,
    /// Earlier alerts of the finding that this receiver was not notified about.
    pub(super) suppressed: u64,
    pub(super) alert: StoredAlert,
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

/// A finding that a group lists without keeping its alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OtherFinding {
    pub(super) spread_key: SpreadKey,
    pub(super) rule: Text,
    pub(super) priority: Priority,
    pub(super) hostname: Text,
    pub(super) resource: Text,
}

impl PendingFinding {
    /// Merges a later alert of the same finding. The later alert is kept unless it has a lower
    /// priority, and the alert that is not kept counts as suppressed.
    pub(super) fn renew(&mut self, later: Self) {
        let suppressed = self.suppressed + 1 + later.suppressed;
        if later.alert.priority <= self.alert.priority {
            *self = later;
        }
        self.suppressed = suppressed;
    }
}

impl StoredAlert {
    /// Returns the sender whose rate limits the alert is charged to. An alert of the cluster itself
    /// is charged to the node that it is about.
    pub(super) fn originator(&self) -> Sender {
        match self.sender.kind {
            SenderKind::Agent | SenderKind::HttpInput => self.sender.clone(),
            SenderKind::Cluster => Sender {
                kind: SenderKind::Cluster,
                name: self.hostname.clone(),
            },
        }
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
