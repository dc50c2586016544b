//! The unvalidated formats of `aggregator.yaml` and the shared configuration. The doc comments are
//! user-facing: editors show them via the generated schemas in `deploy/config`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_config::{ByteSize, Located, Section, TimeSpan};
use tiercel_http_client::HttpOptions;

use crate::directories::RawDirectories;

/// Per-machine settings for `tiercel-aggregator`.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(title = "aggregator.yaml")]
#[serde(deny_unknown_fields)]
pub(super) struct RawConfig {
    #[serde(default)]
    pub(super) member: RawLocalMember,
    /// Directory for all persistent data. Default: /var/lib/tiercel/aggregator.
    pub(super) data_dir: Option<PathBuf>,
    #[serde(default)]
    pub(super) directories: RawDirectories,
    #[serde(default)]
    pub(super) listen: RawListen,
    pub(super) tls: RawTls,
    pub(super) http_input_tls: Option<RawHttpInputTls>,
    pub(super) agent_ca: Option<RawAgentCa>,
    #[serde(default)]
    pub(super) cluster: RawCluster,
    #[serde(default)]
    pub(super) api: RawApi,
    /// How much memory this member plans to use, which determines its queue sizes and how many
    /// agents it accepts. A lower cgroup limit takes precedence. Default: the cgroup limit, or 1GiB
    /// if there is none.
    pub(super) memory_limit: Option<Located<ByteSize>>,
    /// Messages to show as warnings in `tiercelctl cluster doctor` and the web UI. The Helm chart
    /// uses this to list values that have no effect.
    #[serde(default)]
    pub(super) notes: Vec<String>,
}

/// The settings that all members share. Changes take effect without a restart.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSharedConfig {
    #[serde(default)]
    pub(super) dedup: RawDedup,
    #[serde(default)]
    pub(super) rate_limit: RawRateLimit,
    #[serde(default)]
    pub(super) agents: RawAgents,
    pub(super) route: Located<RawRoute>,
    /// Time intervals for muting or activating routes, as in Alertmanager.
    #[serde(default)]
    pub(super) time_intervals: Vec<RawTimeInterval>,
    /// Named lists for use in route conditions. For example, `shells: [sh, bash]` enables
    /// `proc.name in (shells)`.
    #[serde(default)]
    pub(super) lists: BTreeMap<String, Vec<String>>,
    /// Rules that mute alerts while another alert is active, as in Alertmanager.
    #[serde(default)]
    pub(super) inhibit_rules: Vec<RawInhibitRule>,
    /// The web UI's externally reachable URL, such as https://tiercel.example.org. Used for links
    /// in notifications. Default: no links.
    pub(super) external_url: Option<Located<String>>,
    /// Notification receivers.
    #[serde(default)]
    #[schemars(schema_with = "receivers")]
    pub(super) receivers: Vec<Section>,
    pub(super) watchdog: Option<RawWatchdog>,
    #[serde(default)]
    pub(super) history: RawHistory,
    pub(super) backup: Option<RawBackup>,
    pub(super) oidc: Option<RawOidc>,
    #[serde(default)]
    pub(super) http_input: RawHttpInput,
}

/// The part of a shared configuration document that isn't stored.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBaseVersion {
    /// The version that this document is based on, as printed by `tiercelctl config show`.
    /// `tiercelctl config apply` fails if it's no longer current. Ignored in `cluster.config_file`.
    pub(super) version: Option<u64>,
}

fn receivers(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "array", "items": tiercel_notify::schema(generator)})
}

/// This member's identity.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLocalMember {
    /// Unique member ID. Never reuse another member's ID. A member that joins an existing cluster
    /// is assigned an ID automatically.
    pub(super) id: Option<Located<u64>>,
    /// Member name. Default: the name in the certificate.
    pub(super) name: Option<String>,
}

/// Listen addresses, as `host:port`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawListen {
    /// Address for agent connections (gRPC with mutual TLS). Default: 127.0.0.1:5050.
    pub(super) ingest: Option<Located<String>>,
    /// Address for connections from other members (gRPC with mutual TLS). Default: 127.0.0.1:5051.
    pub(super) raft: Option<Located<String>>,
    /// Address for Falco's `http_output`, falcosidekick-compatible input and /metrics. Uses plain
    /// HTTP unless `http_input_tls` is set. Default: 127.0.0.1:2801.
    pub(super) http_input: Option<Located<String>>,
    /// Address for the REST API and web UI (TLS). Default: 127.0.0.1:2802.
    pub(super) api: Option<Located<String>>,
    /// Plain HTTP address for the REST API and web UI, for use behind a TLS-terminating proxy. If
    /// `api.proxy.addresses` is set, only those addresses can use it. Default: none.
    pub(super) api_http: Option<Located<String>>,
    /// Plain HTTP address that serves only /metrics, usually on port 2804. The metrics need no
    /// login, and show which rules have matched on which hosts. Default: none.
    pub(super) metrics: Option<Located<String>>,
}

/// HTTP input for Falco and other senders. Custom fields and tags also apply to alerts from agents
/// and from the cluster itself.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttpInput {
    /// Output fields to add to every alert, such as `cluster: production`. Default: none.
    #[serde(default)]
    pub(super) custom_fields: BTreeMap<String, String>,
    /// Tags to add to every alert. Default: none.
    #[serde(default)]
    pub(super) custom_tags: Vec<String>,
    /// Output fields rendered from Jinja templates, such as `team: '{{
    /// output_fields["k8s.ns.labels.team"] or "none" }}'`. The alert's keys are available as
    /// variables. Default: none.
    #[serde(default)]
    pub(super) templated_fields: BTreeMap<String, Located<String>>,
    /// Replacement for `[` in output field names. The closing `]` is removed, so `_` turns
    /// `proc.aname[2]` into `proc.aname_2`. Default: names are not changed.
    pub(super) bracket_replacer: Option<String>,
    /// File containing a token of at least 16 characters. Senders must present it as a bearer token
    /// or as the password in Falco's `http_output.url` (`http://falco:TOKEN@host:2801`). Default:
    /// no token.
    pub(super) token_file: Option<Located<PathBuf>>,
    /// Whether to accept alerts from anyone who can reach the port, including every local user. Has
    /// no effect if `token_file` or `http_input_tls.client_ca_file` is set. Without one of these
    /// three keys, all alerts are rejected. Default: false.
    #[serde(default)]
    pub(super) allow_unauthenticated: bool,
    #[serde(default)]
    pub(super) redaction: tiercel_config::Redaction,
}

/// TLS settings for the HTTP input. Default: plain HTTP.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttpInputTls {
    /// PEM-encoded certificate. You can reuse this member's certificate.
    pub(super) cert_file: PathBuf,
    /// PEM-encoded private key.
    pub(super) key_file: PathBuf,
    /// PEM-encoded CA certificate for verifying senders. Default: client certificates are not
    /// required.
    pub(super) client_ca_file: Option<PathBuf>,
}

/// This member's certificate, as created by `tiercel-certs issue aggregator NAME`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    /// PEM-encoded CA certificate.
    pub(super) ca_file: PathBuf,
    /// PEM-encoded certificate.
    pub(super) cert_file: PathBuf,
    /// PEM-encoded private key.
    pub(super) key_file: PathBuf,
    /// PEM-encoded private key for a CA in `ca_file`. If set, this member renews its own
    /// certificate. Default: manual renewal with `tiercel-certs renew`.
    pub(super) ca_key_file: Option<PathBuf>,
}

/// The CA that this member uses to enroll agents and renew their certificates, as created by
/// `tiercel-certs init`. Default: only `tiercel-certs` issues certificates.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAgentCa {
    /// PEM-encoded certificate.
    pub(super) cert_file: PathBuf,
    /// PEM-encoded private key.
    pub(super) key_file: PathBuf,
    /// File containing a join token of at least 16 characters, which is registered at startup for
    /// automated installs. The token can enroll any number of hosts until you replace it or revoke
    /// it with `tiercelctl agents token revoke preloaded`. Default: none.
    pub(super) token_file: Option<PathBuf>,
    /// How long after its expiry a certificate can still be renewed, unless its agent was revoked
    /// or removed. At most 365d. Default: 90d.
    pub(super) renewal_grace: Option<Located<TimeSpan>>,
    pub(super) kubernetes: Option<RawKubernetes>,
}

/// Lets Kubernetes nodes enroll using a pod service account token with the `tiercel` audience. A
/// pod can only enroll under its own node's name.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawKubernetes {
    /// Name of this Kubernetes cluster, which must match its agents' `node.cluster`. Default: none.
    pub(super) cluster: Option<Located<String>>,
    /// The agents' service account, as NAMESPACE/NAME.
    pub(super) service_account: Located<String>,
    /// The service account of an agent that only evaluates audit logs, as NAMESPACE/NAME. Its pod
    /// enrolls as NAME on any node. Requires permission to get that account. Default: none.
    pub(super) audit_service_account: Option<Located<String>>,
    /// API server URL. Default: https://kubernetes.default.svc.
    pub(super) url: Option<String>,
    /// PEM-encoded CA certificate for the API server. Default: this pod's service account CA.
    pub(super) ca_file: Option<PathBuf>,
    /// File containing a token with permission to create TokenReviews, and to get and list nodes.
    /// Default: this pod's service account token.
    pub(super) token_file: Option<PathBuf>,
}

/// Cluster membership and timeouts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCluster {
    /// Whether to bootstrap a cluster when all `members` are new and reachable. If false, a new
    /// member can only join a cluster. Default: false.
    #[serde(default)]
    pub(super) bootstrap: bool,
    pub(super) join: Option<RawJoin>,
    /// File containing the shared configuration. If set when the cluster is bootstrapped, this file
    /// owns the configuration. Otherwise, it's ignored until you run `tiercelctl config owner
    /// file`. Default: none.
    pub(super) config_file: Option<PathBuf>,
    /// The cluster's initial members. Must be identical on every member. Default: only this member.
    #[serde(default)]
    pub(super) members: Vec<Located<RawMember>>,
    /// Time between leader heartbeats. Default: 250ms.
    pub(super) heartbeat_interval: Option<Located<TimeSpan>>,
    #[serde(default)]
    pub(super) election_timeout: RawElectionTimeout,
    /// How often members compare state checksums. Default: 5m.
    pub(super) checksum_interval: Option<Located<TimeSpan>>,
}

/// Settings for joining an existing cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawJoin {
    /// File containing the join token from `tiercelctl cluster add`. No longer needed once the
    /// member has joined.
    pub(super) token_file: PathBuf,
}

/// An initial member of a new cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawMember {
    /// The member's `member.id`.
    pub(super) id: u64,
    /// The `host:port` that other members connect to.
    pub(super) raft: Located<String>,
    /// The `host:port` that agents connect to.
    pub(super) ingest: Located<String>,
}

/// A follower that loses contact with the leader starts an election after a random timeout in this
/// range.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawElectionTimeout {
    /// Minimum timeout. Must be at least three heartbeat intervals. Default: 2s.
    pub(super) min: Option<Located<TimeSpan>>,
    /// Maximum timeout. Default: 3s.
    pub(super) max: Option<Located<TimeSpan>>,
}

/// Alert deduplication.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawDedup {
    /// Repeat alerts for the same finding within this window are counted but not sent. At most 1d.
    /// Default: 5m.
    pub(super) window: Option<Located<TimeSpan>>,
}

/// Per-rule notification rate limit. Alerts over the limit are sent as a summary.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRateLimit {
    /// Sustained rate, in notifications per minute. Default: 60.
    pub(super) per_minute: Option<Located<u32>>,
    /// Maximum number of notifications in a burst. Default: 60.
    pub(super) burst: Option<Located<u32>>,
    /// Time between summaries. At most 1d. Default: 1m.
    pub(super) summary_interval: Option<Located<TimeSpan>>,
}

/// Agent monitoring.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAgents {
    /// How long an agent can go without sending a heartbeat before an alert is raised. At least
    /// 45s. Default: 60s.
    pub(super) offline_after: Option<Located<TimeSpan>>,
    /// Certificate names that are shared by multiple nodes. Agents with these certificates may
    /// report any hostname. For all other agents, `hostname` is the certificate name. Default:
    /// none.
    #[serde(default)]
    pub(super) honor_hostnames: Vec<String>,
}

/// A route, as in Alertmanager. Child routes inherit the receiver and grouping settings.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRoute {
    /// Matchers that an alert must satisfy, such as `priority <= warning`. Not allowed on the root
    /// route.
    #[serde(default)]
    pub(super) matchers: Vec<Located<String>>,
    /// A condition on the alert's output fields, in rule syntax, such as `k8s.ns.name = prod and
    /// proc.name in (shells)`. Not allowed on the root route.
    pub(super) condition: Option<Located<String>>,
    /// Names of the `time_intervals` during which the route is active. The route sends no
    /// notifications at other times. Default: always active.
    #[serde(default)]
    pub(super) active_time_intervals: Vec<Located<String>>,
    /// Names of the `time_intervals` during which the route is muted. Default: never muted.
    #[serde(default)]
    pub(super) mute_time_intervals: Vec<Located<String>>,
    /// Receiver name. Required on the root route.
    pub(super) receiver: Option<Located<String>>,
    /// Labels used to group findings into a single notification. The default, `...`, sends each
    /// finding separately.
    pub(super) group_by: Option<Vec<Located<String>>>,
    /// How long to wait before sending the first notification for a new group. At most 1d. Default:
    /// 0s.
    pub(super) group_wait: Option<Located<TimeSpan>>,
    /// Minimum time between notifications for a group. At most 1d. Default: 5m.
    pub(super) group_interval: Option<Located<TimeSpan>>,
    /// How long to wait before including the same finding in a group again. At most 1d. Default:
    /// 4h.
    pub(super) repeat_interval: Option<Located<TimeSpan>>,
    /// Whether to send an incident group's findings as one thread instead of separate messages.
    /// Default: true for chat, email and paging receivers; false for integrations.
    pub(super) incidents: Option<bool>,
    /// Whether to continue to subsequent sibling routes after this route matches. Default: false.
    #[serde(default)]
    pub(super) r#continue: bool,
    /// Child routes, evaluated in order. If none match, this route handles the alert.
    #[serde(default)]
    pub(super) routes: Vec<Located<RawRoute>>,
}

/// A named time interval.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTimeInterval {
    /// The name to use in a route's `active_time_intervals` or `mute_time_intervals`.
    pub(super) name: Located<String>,
    /// The periods that make up the interval. A time matches if it falls within any of them.
    pub(super) time_intervals: Vec<RawPeriod>,
}

/// A recurring period. A time must match at least one item in every specified field.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawPeriod {
    /// Time-of-day ranges. Default: all day.
    #[serde(default)]
    pub(super) times: Vec<RawTimes>,
    /// Days of the week, such as `monday:friday` or `sunday`. Default: all.
    #[serde(default)]
    pub(super) weekdays: Vec<Located<String>>,
    /// Days of the month, such as `1:5`, or `-3:-1` for the last three days. Default: all.
    #[serde(default)]
    pub(super) days_of_month: Vec<Located<String>>,
    /// Months, such as `may:august`, `5:8` or `december`. Default: all.
    #[serde(default)]
    pub(super) months: Vec<Located<String>>,
    /// Years, such as `2026:2028`. Default: all.
    #[serde(default)]
    pub(super) years: Vec<Located<String>>,
    /// Time zone, such as Europe/Berlin, or `Local` for the member's time zone. Default: UTC.
    pub(super) location: Option<Located<String>>,
}

/// A time-of-day range.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTimes {
    /// Start time (inclusive), such as 09:00.
    pub(super) start_time: Located<String>,
    /// End time (exclusive), up to 24:00.
    pub(super) end_time: Located<String>,
}

/// Mutes target alerts while a source alert is active, as in Alertmanager.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawInhibitRule {
    /// Matchers for the alerts that mute other alerts.
    #[schemars(length(min = 1))]
    pub(super) source_matchers: Located<Vec<Located<String>>>,
    /// Matchers for the alerts to mute.
    #[schemars(length(min = 1))]
    pub(super) target_matchers: Located<Vec<Located<String>>>,
    /// Labels that must have the same value in the source and target alerts.
    #[serde(default)]
    pub(super) equal: Vec<Located<String>>,
    /// Whether a label that is missing from both alerts counts as equal, as it does in
    /// Alertmanager. Default: false.
    #[serde(default)]
    pub(super) equal_if_missing: bool,
    /// How long the target alerts stay muted after the last source alert. At most 1d. Default: 5m.
    pub(super) resolve_timeout: Option<Located<TimeSpan>>,
}

/// Alert retention. The oldest alerts are deleted first. When `retention_size` is exceeded,
/// deletion starts with the nodes that have the most alerts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHistory {
    /// How long to keep alerts. Default: 30d.
    pub(super) retention_time: Option<Located<TimeSpan>>,
    /// Maximum total size of the history files on each member. Default: 1GiB.
    pub(super) retention_size: Option<ByteSize>,
    /// The backend for alert searches. Default: embedded.
    #[schemars(with = "Option<RawBackend>")]
    pub(super) backend: Option<Located<RawBackend>>,
    /// The ClickHouse table to search, populated by a `clickhouse` receiver.
    #[serde(default)]
    #[schemars(schema_with = "clickhouse")]
    pub(super) clickhouse: Option<Section>,
}

/// The backend for alert searches.
#[derive(Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum RawBackend {
    /// Search each member's local history.
    Embedded,
    /// Search ClickHouse.
    ClickHouse,
}

fn clickhouse(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = HttpOptions::json_schema(generator);
    if let Some(properties) = schema
        .ensure_object()
        .get_mut("properties")
        .and_then(Value::as_object_mut)
    {
        properties.insert(
            "table".to_owned(),
            json!({"type": "string", "description": "Table name. Default: falco."}),
        );
    }
    schema
}

/// Backups of the cluster state, written by one member. Default: none.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBackup {
    /// Time between backups. At least 1m. Default: 24h.
    pub(super) interval: Option<Located<TimeSpan>>,
    /// Directory to write backups to. Use a different disk from `data_dir`, ideally one that all
    /// members share. Required for scheduled backups.
    pub(super) directory: Option<Located<PathBuf>>,
    /// Public keys from `age-keygen`. If set, scheduled and manual backups are encrypted to these
    /// keys, and also contain the CA keys and the secrets that this configuration references.
    #[serde(default)]
    pub(super) recipients: Vec<Located<String>>,
    /// Number of backups to keep, such as 14, or their maximum age, such as 30d. Default: 14.
    #[schemars(extend("type" = ["string", "integer"]))]
    pub(super) keep: Option<Located<String>>,
    /// Whether to also back up the alert history incrementally to a `NAME.history` directory next
    /// to each backup. Default: false.
    #[serde(default)]
    pub(super) include_history: bool,
}

/// A periodic notification to a dead man's switch, which pages you when the notifications stop.
/// Default: none.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawWatchdog {
    /// Receiver name.
    pub(super) receiver: Located<String>,
    /// Time between notifications. At least 1s. Default: 1m.
    pub(super) interval: Option<Located<TimeSpan>>,
}

/// REST API.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawApi {
    /// Static bearer tokens, as an alternative to client certificates and user tokens.
    #[serde(default)]
    pub(super) tokens: Vec<RawToken>,
    /// The initial admin's username. Default: admin.
    pub(super) admin_name: Option<String>,
    /// File containing the initial admin's password. Only used while the cluster has no users. A
    /// password shorter than 12 characters must be changed on first login. Default: a one-time link
    /// for setting the password is logged.
    pub(super) admin_password_file: Option<PathBuf>,
    #[serde(default)]
    pub(super) proxy: RawApiProxy,
}

/// Single sign-on with OpenID Connect. Requires `external_url`. The redirect URI is
/// `<external_url>/api/v1/login/oidc/callback`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawOidc {
    /// Provider name shown on the login page. Default: single sign-on.
    pub(super) name: Option<String>,
    /// Issuer URL, such as https://sso.example.org/realms/main. Must match the provider's issuer
    /// exactly.
    pub(super) issuer_url: Located<String>,
    /// PEM-encoded CA certificates to use instead of the system trust store.
    pub(super) ca_file: Option<Located<PathBuf>>,
    /// Client ID assigned by the provider.
    pub(super) client_id: String,
    /// File containing the client secret. Default: no secret (public client).
    pub(super) client_secret_file: Option<Located<PathBuf>>,
    /// How to send the client secret. Default: `client_secret_basic`, unless the provider's
    /// discovery document offers only `client_secret_post`.
    pub(super) token_endpoint_auth_method: Option<OidcAuthMethod>,
    /// Scopes to request. Default: openid, profile, email.
    pub(super) scopes: Option<Vec<String>>,
    /// Claim that contains the user's display name. Default: `preferred_username`, falling back to
    /// `email` and then `sub`.
    pub(super) user_claim: Option<String>,
    /// Claim that contains the user's groups. Default: groups.
    pub(super) groups_claim: Option<String>,
    /// Maps groups to permissions. The first entry that matches any of the user's groups wins.
    /// Users with no matching entry cannot log in.
    pub(super) roles: Vec<RawOidcRole>,
}

/// The permissions granted to a group.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawOidcRole {
    /// Group name. Default: all users.
    pub(super) group: Option<String>,
    /// The role to grant. Default: viewer.
    #[serde(default)]
    pub(super) role: RawClientRole,
    /// A condition that limits which alerts are visible, such as `k8s.ns.name = shop`. Default: all
    /// alerts.
    pub(super) scope: Option<Located<String>>,
}

/// Reverse proxies in front of the API.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawApiProxy {
    /// Trusted proxy addresses or networks, such as 10.0.0.7 or 10.1.0.0/16. The client address in
    /// their `X-Forwarded-For` header is used to rate-limit failed logins.
    #[serde(default)]
    pub(super) addresses: Vec<Located<String>>,
    /// Header that contains the username authenticated by the proxy, such as X-Forwarded-User. The
    /// proxy must strip this header from client requests. The user must already exist; see
    /// `tiercelctl user add`.
    pub(super) user_header: Option<Located<String>>,
}

/// A bearer token.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawToken {
    /// Name of the user or integration, as shown in the audit log.
    pub(super) name: Located<String>,
    /// The role to grant. Default: viewer.
    #[serde(default)]
    pub(super) role: RawClientRole,
    /// File containing the token, which must be at least 16 characters long.
    pub(super) token_file: PathBuf,
}

/// How a client authenticates to an OpenID Connect provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OidcAuthMethod {
    /// Sends the client secret in the `Authorization` header.
    ClientSecretBasic,
    /// Sends the client secret in the request body.
    ClientSecretPost,
}

/// A client's role.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum RawClientRole {
    /// Read-only access.
    #[default]
    Viewer,
    /// Can also triage incidents, silence alerts and resend notifications.
    Analyst,
    /// Can also kill, pause and isolate an incident's processes on nodes that allow it.
    Responder,
    /// Can also manage the cluster.
    Admin,
}
