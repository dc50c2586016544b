//! Members, backups, health and the audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// Adds a member.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// Name in the certificate of the new member.
    pub name: String,
    /// Address for other members, `host:port`.
    pub raft: String,
    /// Address for agents, `host:port`.
    pub ingest: String,
    /// Whether the new host has no certificate yet. The token then also contains the CA, for
    /// `tiercel-aggregator join --server`.
    #[serde(default)]
    pub needs_keys: bool,
}

/// The request of a new member for the keys of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberKeysRequest {
    /// The part of the join token before the colon.
    pub token: crate::Secret,
}

/// What a new member needs to issue its own certificate, and those of agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberKeys {
    /// The name that its certificate must have.
    pub name: String,
    /// Its address for other members, `host:port`.
    pub raft: String,
    /// Its address for agents, `host:port`.
    pub ingest: String,
    /// The CA certificates that the cluster trusts, in PEM.
    pub ca_certificate: String,
    /// The private key of the CA, in PEM.
    pub ca_key: crate::Secret,
    /// The certificate of the CA for agents, in PEM.
    pub agent_ca_certificate: String,
    /// The private key of the CA for agents, in PEM.
    pub agent_ca_key: crate::Secret,
}

/// Options of a membership change.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Force {
    /// Make the change even if the cluster could lose its quorum.
    pub force: bool,
}

/// Replaces a voter.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// ID of the learner that becomes a voter.
    pub with: u64,
    /// Make the change even if the cluster could lose its quorum.
    #[serde(default)]
    pub force: bool,
}

/// New addresses of a member.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Addresses {
    /// Address for other members, `host:port`.
    pub raft: String,
    /// Address for agents, `host:port`.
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

/// Response to a change of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
// Generated clients have their own type `Response`.
#[schemars(rename = "ClusterChange")]
pub struct Response {
    /// What was done.
    pub message: String,
    /// ID of the member.
    pub member: Option<u64>,
    /// Secret with which a new member joins.
    pub token: Option<String>,
}

/// The statement of an operator that the clocks of the members are right.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TimeConfirmation {
    /// The time by the clock of the operator, in RFC 3339. It must be within a minute of those clocks.
    pub time: String,
}

/// Response to a [`TimeConfirmation`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfirmedTime {
    /// The time of the cluster afterwards, in RFC 3339.
    pub time: String,
}

/// Response to a snapshot request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Snapshot {
    /// What was done.
    pub message: String,
    /// Last log entry in the snapshot.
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
    /// Number of voters that make a quorum.
    pub quorum: usize,
    /// Conditions that will cause a failure, with the action to take.
    pub warnings: Vec<String>,
}

/// Health of a member. For a member that is unreachable, the optional fields are absent, except for
/// `error`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberHealth {
    /// ID of the member.
    pub id: u64,
    /// Whether the member has a vote.
    pub voter: bool,
    /// Whether the member responded.
    pub reachable: bool,
    /// Round-trip time in microseconds.
    pub round_trip_us: u64,
    /// Difference between the clock of the member and the clock of the member that asked it, in
    /// milliseconds.
    pub clock_skew_ms: i64,
    /// Name of the member.
    pub name: Option<String>,
    /// Release of Tiercel that the member runs.
    pub version: Option<String>,
    /// When the certificate of the member expires.
    pub certificate_expires_at: Option<String>,
    /// Index of the last log entry that the member has applied.
    pub applied_index: Option<u64>,
    /// Median duration of a log write in microseconds.
    pub log_write_p50_us: Option<u64>,
    /// 99th percentile of the duration of a log write in microseconds.
    pub log_write_p99_us: Option<u64>,
    /// Mean duration of a log write in each of the last 24 hours, in microseconds, oldest first; 0
    /// without writes.
    pub log_write_trend_us: Vec<u64>,
    /// How full the disk with the data of the member is, in percent.
    pub disk_used_percent: Option<u64>,
    /// How full the disk was at the end of each of the last 24 hours, in percent, oldest first.
    pub disk_used_trend_percent: Vec<u64>,
    /// Number of agents that are connected to the member.
    pub agents: Option<u64>,
    /// Why the member did not respond.
    pub error: Option<String>,
}

/// The last 1,000 changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditLog {
    /// The changes, the latest first.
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
    /// Verb and kind of the object, such as `expire silence`.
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
    /// How the author was identified.
    pub kind: AuthorKind,
    /// Name of the author, such as the name of the user, of the token, or in the certificate.
    pub name: String,
}

string_enum! {
    /// How the author of a request or a change was identified. `member` means that a member of the
    /// cluster acted by itself, and `link` that somebody used a link in a notification.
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
