//! Cluster membership, time, snapshots, health and the audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::agents::Coverage;
use crate::string_enum::string_enum;

/// The default port of the REST API and the web UI.
pub const API_PORT: u16 = 2802;
/// The default port for agent connections.
pub const INGEST_PORT: u16 = 5050;
/// The default port for connections between members.
pub const RAFT_PORT: u16 = 5051;

/// What to do about a restored cluster that is on hold.
pub const ON_HOLD_HINT: &str = "if it replaces the original cluster and this isn't a rehearsal, run `tiercelctl cluster resume`";

/// A response header that explains why a downloaded backup can't restore the cluster on its own.
pub const BACKUP_WARNING_HEADER: &str = "tiercel-backup-warning";

/// Adds a member.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// The name in the new member's certificate.
    pub name: String,
    /// The address that other members connect to, as `host:port`.
    pub raft: String,
    /// The address that agents connect to, as `host:port`.
    pub ingest: String,
    /// Whether the new member still needs the cluster's keys to issue its certificate. If true, the
    /// returned join token can be exchanged for the keys once, by `tiercel-aggregator join --server`.
    #[serde(default)]
    pub needs_keys: bool,
}

/// Requests the cluster's keys for a new member.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberKeysRequest {
    /// The part of the join token before the colon.
    pub token: crate::Secret,
}

/// Everything a new member needs to issue certificates for itself and for agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberKeys {
    /// The name to use in the member's certificate.
    pub name: String,
    /// The address that other members connect to, as `host:port`.
    pub raft: String,
    /// The address that agents connect to, as `host:port`.
    pub ingest: String,
    /// The PEM-encoded CA certificates that the cluster trusts.
    pub ca_certificate: String,
    /// The PEM-encoded CA private key.
    pub ca_key: crate::Secret,
    /// The PEM-encoded agent CA certificate.
    pub agent_ca_certificate: String,
    /// The PEM-encoded agent CA private key.
    pub agent_ca_key: crate::Secret,
}

/// Options for a membership change.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MembershipOptions {
    /// Make the change even if the cluster could lose its quorum.
    pub force: bool,
}

/// Replaces a voter.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// ID of the learner to promote to voter.
    pub with: u64,
    /// Make the change even if the cluster could lose its quorum.
    #[serde(default)]
    pub force: bool,
}

/// Updates a member's addresses.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberAddresses {
    /// The address that other members connect to, as `host:port`.
    pub raft: String,
    /// The address that agents connect to, as `host:port`.
    pub ingest: String,
    /// Make the change even if the cluster could lose its quorum.
    #[serde(default)]
    pub force: bool,
}

/// Transfers leadership.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferTarget {
    /// ID of the new leader. Default: the voter with the most log entries.
    pub to: Option<u64>,
}

/// The result of a cluster change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterChange {
    /// A description of the change.
    pub message: String,
    /// ID of the affected member.
    pub member: Option<u64>,
    /// The join token for a new member. Null if the member has already joined.
    pub token: Option<String>,
}

/// An operator's confirmation that the members' clocks are correct.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TimeConfirmation {
    /// The current time on the operator's clock, in RFC 3339 format. Must be within one minute of
    /// the members' clocks.
    pub time: String,
}

/// Response to a [`TimeConfirmation`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfirmedTime {
    /// The resulting cluster time, in RFC 3339 format.
    pub time: String,
}

/// Response to a snapshot request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Snapshot {
    /// A description of the result.
    pub message: String,
    /// Index of the last log entry in the snapshot.
    pub snapshot_index: u64,
}

/// Health of all members.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HealthReport {
    /// ID of the member that queried the others.
    pub reported_by: u64,
    /// The members.
    pub members: Vec<MemberHealth>,
    /// Number of voters.
    pub voters: usize,
    /// Number of voters required for a quorum.
    pub quorum: usize,
    /// The hosts that are protected.
    pub coverage: Coverage,
    /// Problems that will lead to a failure, and how to fix them.
    pub warnings: Vec<String>,
}

/// The health of a member. If the member is unreachable, all optional fields except `error` are
/// absent.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberHealth {
    /// ID of the member.
    pub id: u64,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Whether the member responded.
    pub reachable: bool,
    /// Round-trip time in microseconds.
    pub round_trip_us: u64,
    /// Clock skew between this member and the reporting member, in milliseconds.
    pub clock_skew_ms: i64,
    /// Name of the member.
    pub name: Option<String>,
    /// The member's Tiercel version.
    pub version: Option<String>,
    /// When the member's certificate expires.
    pub certificate_expires_at: Option<String>,
    /// Index of the last log entry that the member has applied.
    pub applied_index: Option<u64>,
    /// Whether the member's storage works and it has applied all but the last few seconds of the
    /// log. False if that is unknown.
    pub up_to_date: bool,
    /// Milliseconds since the member was last known to have working storage and the entire log.
    pub lag_ms: Option<u64>,
    /// Median log write latency in microseconds.
    pub log_write_p50_us: Option<u64>,
    /// 99th percentile log write latency in microseconds.
    pub log_write_p99_us: Option<u64>,
    /// Mean log write latency in microseconds for each of the last 24 hours, oldest first. Hours
    /// with no writes are 0.
    pub log_write_trend_us: Vec<u64>,
    /// Usage of the member's data disk, as a percentage.
    pub disk_used_percent: Option<u64>,
    /// Disk usage percentage at the end of each of the last 24 hours, oldest first.
    pub disk_used_trend_percent: Vec<u64>,
    /// Number of agents connected to the member.
    pub agents: Option<u64>,
    /// Why the member did not respond.
    pub error: Option<String>,
}

/// The audit log, which holds the last 1,000 changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditLog {
    /// The changes, newest first.
    pub entries: Vec<AuditEntry>,
}

/// Who changed what, and when.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditEntry {
    /// When the change was made.
    pub at: String,
    /// Who made the change.
    pub author: Author,
    /// The verb and object type, such as `expire silence`.
    pub action: String,
    /// ID or name of the object.
    pub object: String,
    /// The object before the change; empty if it did not exist.
    pub before: String,
    /// The object after the change; empty if it no longer exists.
    pub after: String,
}

/// Author of a change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Author {
    /// How the author was authenticated.
    pub kind: AuthorKind,
    /// The author's name, such as a username, token name or certificate name.
    pub name: String,
}

string_enum! {
    /// How the author of a request or change was authenticated. `member` indicates an automatic
    /// action by a cluster member, and `link` means that someone used a link in a notification.
    pub enum AuthorKind {
        Certificate = "certificate",
        User = "user",
        Token = "token",
        Member = "member",
        Agent = "agent",
        Link = "link",
        PagerDuty = "pagerduty",
    }
}
