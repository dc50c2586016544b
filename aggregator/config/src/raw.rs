//! `aggregator.yaml` as written. The descriptions appear in editors:
//! `deploy/config/aggregator.schema.json` is made from them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Value, json};
use tiercel_config::{ByteSize, Located, Section, TimeSpan};
use tiercel_http_client::HttpOptions;

/// The sections of `aggregator.yaml` that belong to one member.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawConfig {
    #[serde(default)]
    pub(super) member: RawLocalMember,
    /// Directory for all persistent data. Default: /var/lib/tiercel/aggregator.
    pub(super) data_dir: Option<PathBuf>,
    #[serde(default)]
    pub(super) listen: RawListen,
    #[serde(default)]
    pub(super) http_input: RawHttpInput,
    pub(super) tls: RawTls,
    pub(super) agent_ca: Option<RawAgentCa>,
    #[serde(default)]
    pub(super) cluster: RawCluster,
    #[serde(default)]
    pub(super) history: RawHistory,
    pub(super) backup: Option<RawBackup>,
    #[serde(default)]
    pub(super) api: RawApi,
    /// Texts that `tiercelctl cluster doctor` and the web UI show as warnings. The chart lists
    /// values without effect here.
    #[serde(default)]
    pub(super) notes: Vec<String>,
}

/// The sections of `aggregator.yaml` that all members share. Changes take effect without a restart.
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
    /// Times in which routes are muted or active, as in Alertmanager.
    #[serde(default)]
    pub(super) time_intervals: Vec<RawTimeInterval>,
    /// Lists for the conditions of routes: `shells: [sh, bash]` for `proc.name in (shells)`.
    #[serde(default)]
    pub(super) lists: BTreeMap<String, Vec<String>>,
    /// Rules by which an active alert mutes other alerts, as in Alertmanager.
    #[serde(default)]
    pub(super) inhibit_rules: Vec<RawInhibitRule>,
    /// URL of the web UI as users open it, such as https://tiercel.example.org, for links in
    /// notifications. Default: no links.
    pub(super) external_url: Option<Located<String>>,
    /// Receivers of notifications.
    #[serde(default)]
    #[schemars(schema_with = "receivers")]
    pub(super) receivers: Vec<Section>,
    pub(super) watchdog: Option<RawWatchdog>,
}

fn receivers(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "array", "items": tiercel_notify::schema(generator)})
}

/// This member.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLocalMember {
    /// Never reuse the ID of another member. A member that joins a cluster receives its ID from the
    /// cluster.
    pub(super) id: Option<Located<u64>>,
    /// Default: the name in the certificate.
    pub(super) name: Option<String>,
}

/// Listeners, as `host:port`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawListen {
    /// Agents: gRPC, mutual TLS. Default: 127.0.0.1:5050.
    pub(super) ingest: Option<Located<String>>,
    /// Other members: gRPC, mutual TLS. Default: 127.0.0.1:5051.
    pub(super) raft: Option<Located<String>>,
    /// `http_output` of Falco, input of falcosidekick, and /metrics: plain HTTP, or TLS with
    /// `http_input.tls`. Default: 127.0.0.1:2801.
    pub(super) http_input: Option<Located<String>>,
    /// REST API and web UI: TLS. Default: 127.0.0.1:2802.
    pub(super) api: Option<Located<String>>,
    /// The same in plain HTTP, for a proxy that ends TLS. With `api.proxy.addresses`, only for
    /// these. Default: none.
    pub(super) api_http: Option<Located<String>>,
}

/// HTTP input for Falco and other senders. Custom fields and tags are added to the alerts of agents
/// and of the cluster too.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttpInput {
    /// Output fields that are added to each alert, such as `cluster: production`. Default: none.
    #[serde(default)]
    pub(super) custom_fields: BTreeMap<String, String>,
    /// Tags that are added to each alert. Default: none.
    #[serde(default)]
    pub(super) custom_tags: Vec<String>,
    /// Output fields whose values are templates in the syntax of Jinja, such as
    /// `team: '{{ output_fields["k8s.ns.labels.team"] or "none" }}'`. Their variables are the keys
    /// of the alert. Default: none.
    #[serde(default)]
    pub(super) templated_fields: BTreeMap<String, Located<String>>,
    /// Replaces `[` in the names of output fields, while `]` is removed: `_` turns `proc.aname[2]`
    /// into `proc.aname_2`. Default: names are not changed.
    pub(super) bracket_replacer: Option<String>,
    /// File with a token of at least 16 characters that senders must present: as bearer token, or
    /// as password in `http_output.url` of Falco (`http://falco:TOKEN@host:2801`). Default: no
    /// token.
    pub(super) token_file: Option<PathBuf>,
    pub(super) tls: Option<RawHttpInputTls>,
    #[serde(default)]
    pub(super) redaction: tiercel_config::Redaction,
}

/// Certificate of the HTTP input. Default: plain HTTP.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttpInputTls {
    /// Certificate, PEM. It may be that of this member.
    pub(super) cert_file: PathBuf,
    /// Private key, PEM.
    pub(super) key_file: PathBuf,
    /// CA that issues the certificates of senders, PEM. Default: senders need no certificate.
    pub(super) client_ca_file: Option<PathBuf>,
}

/// Certificate of this member, from `tiercel-certs issue aggregator NAME`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    /// CA certificate, PEM.
    pub(super) ca_file: PathBuf,
    /// Certificate, PEM.
    pub(super) cert_file: PathBuf,
    /// Private key, PEM.
    pub(super) key_file: PathBuf,
    /// Private key of a CA in `ca_file`, PEM. With it, this member renews its own certificate. Default:
    /// only `tiercel-certs renew` does.
    pub(super) ca_key_file: Option<PathBuf>,
}

/// CA with which this member issues certificates to agents that join, and renews them.
/// `tiercel-certs init` creates it. Default: only `tiercel-certs` issues certificates.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAgentCa {
    /// Certificate, PEM.
    pub(super) cert_file: PathBuf,
    /// Private key, PEM.
    pub(super) key_file: PathBuf,
    /// File with a join token of at least 16 characters to preload, for automated installs. It
    /// admits any number of hosts until it is replaced, or revoked with `tiercelctl agents token
    /// revoke preloaded`. Default: none.
    pub(super) token_file: Option<PathBuf>,
    /// How long after its expiration a certificate is still renewed, unless its agent was revoked or
    /// removed. At most 365d. Default: 90d.
    pub(super) renewal_grace: Option<Located<TimeSpan>>,
    pub(super) kubernetes: Option<RawKubernetes>,
}

/// Lets the nodes of a Kubernetes cluster join with the service account tokens of their pods, whose
/// audience is `tiercel`. A pod can join only under the name of its node.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawKubernetes {
    /// The service account of the agents, as NAMESPACE/NAME.
    pub(super) service_account: Located<String>,
    /// URL of the API server. Default: https://kubernetes.default.svc.
    pub(super) url: Option<String>,
    /// CA certificate of the API server, PEM. Default: that of this pod's service account.
    pub(super) ca_file: Option<PathBuf>,
    /// File with a token that may create TokenReviews and get nodes. Default: that of this pod's
    /// service account.
    pub(super) token_file: Option<PathBuf>,
}

/// Members and timeouts of the cluster.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCluster {
    /// Form the cluster when all `members` are new and reachable. Without it, a new member only joins
    /// a cluster. Default: false.
    #[serde(default)]
    pub(super) bootstrap: bool,
    pub(super) join: Option<RawJoin>,
    /// The same list on every member. Default: this member alone.
    #[serde(default)]
    pub(super) members: Vec<Located<RawMember>>,
    /// Default: 250ms.
    pub(super) heartbeat_interval: Option<Located<TimeSpan>>,
    #[serde(default)]
    pub(super) election_timeout: RawElectionTimeout,
    /// How often the members compare checksums of their states. Default: 5m.
    pub(super) checksum_interval: Option<Located<TimeSpan>>,
}

/// Joins an existing cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawJoin {
    /// File with the join token from `tiercelctl cluster add`. It is not needed after the member has
    /// joined.
    pub(super) token_file: PathBuf,
}

/// A member of a new cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawMember {
    /// Its `member.id`.
    pub(super) id: u64,
    /// `host:port` for other members.
    pub(super) raft: Located<String>,
    /// `host:port` for agents.
    pub(super) ingest: Located<String>,
}

/// A follower without contact to the leader starts an election after a random time in this range.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawElectionTimeout {
    /// At least three heartbeat intervals. Default: 2s.
    pub(super) min: Option<Located<TimeSpan>>,
    /// Default: 3s.
    pub(super) max: Option<Located<TimeSpan>>,
}

/// Deduplication of findings.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawDedup {
    /// Alerts of the same finding within this time are counted, but not sent again. At most 1d.
    /// Default: 5m.
    pub(super) window: Option<Located<TimeSpan>>,
}

/// Limit for the notifications of each rule. Alerts above it are sent as a summary.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRateLimit {
    /// Notifications per minute in the long run. Default: 60.
    pub(super) per_minute: Option<Located<u32>>,
    /// Notifications at once. Default: 60.
    pub(super) burst: Option<Located<u32>>,
    /// Time between summaries, at most 1d. Default: 1m.
    pub(super) summary_interval: Option<Located<TimeSpan>>,
}

/// Monitoring of agents.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAgents {
    /// An agent without a heartbeat for this time raises an alert. At least 45s. Default: 60s.
    pub(super) offline_after: Option<Located<TimeSpan>>,
    /// Names in certificates that several nodes share. Agents with these certificates may report
    /// any host name; for other agents, `hostname` is the name in the certificate. Default: none.
    #[serde(default)]
    pub(super) honor_hostnames: Vec<String>,
}

/// A route, as in Alertmanager. Children inherit the receiver and the settings of groups.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRoute {
    /// All must match, such as `priority <= warning`. Not allowed on the top route.
    #[serde(default)]
    pub(super) matchers: Vec<Located<String>>,
    /// A condition in the language of rules, such as
    /// `k8s.ns.name = prod and proc.name in (shells)`. It tests the output fields of the alert. Not
    /// allowed on the top route.
    pub(super) condition: Option<Located<String>>,
    /// Names of `time_intervals`. Outside of them, the route notifies nobody. Default: always
    /// active.
    #[serde(default)]
    pub(super) active_time_intervals: Vec<Located<String>>,
    /// Names of `time_intervals` in which the route notifies nobody. Default: never muted.
    #[serde(default)]
    pub(super) mute_time_intervals: Vec<Located<String>>,
    /// Name of a receiver. Required on the top route.
    pub(super) receiver: Option<Located<String>>,
    /// Labels by which findings are grouped into one notification; `...` sends each finding alone,
    /// which is the default.
    pub(super) group_by: Option<Vec<Located<String>>>,
    /// Time from the first finding of a group to its first notification, at most 1d. Default: 0s.
    pub(super) group_wait: Option<Located<TimeSpan>>,
    /// Minimum time between notifications of a group, at most 1d. Default: 5m.
    pub(super) group_interval: Option<Located<TimeSpan>>,
    /// Time until a group may contain the same finding again, at most 1d. Default: 4h.
    pub(super) repeat_interval: Option<Located<TimeSpan>>,
    /// Whether the findings of an incident group are one thread, instead of a message each. Default: true
    /// for chats, mail and pagers, false for receivers that programs read.
    pub(super) incidents: Option<bool>,
    /// Test the next routes too if this one matches. Default: false.
    #[serde(default)]
    pub(super) r#continue: bool,
    /// Tested in order. An alert that none of them matches belongs to this route.
    #[serde(default)]
    pub(super) routes: Vec<Located<RawRoute>>,
}

/// A named time interval.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTimeInterval {
    /// Name, for `active_time_intervals` and `mute_time_intervals` of routes.
    pub(super) name: Located<String>,
    /// The interval contains a time that is in any of them.
    pub(super) time_intervals: Vec<RawPeriod>,
}

/// A recurring period. A time must match all keys, and one item of each.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawPeriod {
    /// Times of the day. Default: the whole day.
    #[serde(default)]
    pub(super) times: Vec<RawTimes>,
    /// Such as `monday:friday` or `sunday`. Default: all.
    #[serde(default)]
    pub(super) weekdays: Vec<Located<String>>,
    /// Such as `1:5`, or `-3:-1` for the last three days. Default: all.
    #[serde(default)]
    pub(super) days_of_month: Vec<Located<String>>,
    /// Such as `may:august`, `5:8` or `december`. Default: all.
    #[serde(default)]
    pub(super) months: Vec<Located<String>>,
    /// Such as `2026:2028`. Default: all.
    #[serde(default)]
    pub(super) years: Vec<Located<String>>,
    /// Time zone, such as Europe/Berlin, or `Local` for that of the member. Default: UTC.
    pub(super) location: Option<Located<String>>,
}

/// A part of a day.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTimes {
    /// First minute, such as 09:00.
    pub(super) start_time: Located<String>,
    /// End, at most 24:00.
    pub(super) end_time: Located<String>,
}

/// Mutes alerts while another one is active, as in Alertmanager.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawInhibitRule {
    /// Alerts that mute others.
    #[schemars(length(min = 1))]
    pub(super) source_matchers: Located<Vec<Located<String>>>,
    /// Alerts that are muted.
    #[schemars(length(min = 1))]
    pub(super) target_matchers: Located<Vec<Located<String>>>,
    /// Labels that must have equal values in both.
    #[serde(default)]
    pub(super) equal: Vec<Located<String>>,
    /// Whether a label that neither alert has counts as equal, as in Alertmanager. Default: false.
    #[serde(default)]
    pub(super) equal_if_missing: bool,
    /// How long a source is active after its last alert, at most 1d. Default: 5m.
    pub(super) resolve_timeout: Option<Located<TimeSpan>>,
}

/// Limits for stored alerts. The oldest are deleted, above `retention_size` those of the nodes with
/// most alerts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHistory {
    /// Default: 30d.
    pub(super) retention_time: Option<Located<TimeSpan>>,
    /// Size of all files of the history on each member. Default: 1GiB.
    pub(super) retention_size: Option<ByteSize>,
    /// Where alerts are searched. Default: embedded.
    #[schemars(with = "Option<RawBackend>")]
    pub(super) backend: Option<Located<RawBackend>>,
    /// The table that a receiver of the kind `clickhouse` fills.
    #[serde(default)]
    #[schemars(schema_with = "clickhouse")]
    pub(super) clickhouse: Option<Section>,
}

/// Where alerts are searched.
#[derive(Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum RawBackend {
    /// In the history of each member.
    Embedded,
    /// In ClickHouse.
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
            json!({"type": "string", "description": "Default: falco."}),
        );
    }
    schema
}

/// Backups of the cluster state, written by one member. Default: none.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBackup {
    /// At least 1m. Default: 24h.
    pub(super) interval: Option<Located<TimeSpan>>,
    /// On another disk than `data_dir`, if possible one that all members share.
    pub(super) directory: PathBuf,
    /// Number of backups, such as 14, or their maximum age, such as 30d. Default: 14.
    #[schemars(extend("type" = ["string", "integer"]))]
    pub(super) keep: Option<Located<String>>,
    /// Also keep a copy of the alert history, in `history` below `directory`. Each backup adds the
    /// new alerts. Default: false.
    #[serde(default)]
    pub(super) include_history: bool,
}

/// Notification at intervals. An external service alarms you when it stops. Default: none.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawWatchdog {
    /// Name of a receiver.
    pub(super) receiver: Located<String>,
    /// At least 1s. Default: 1m.
    pub(super) interval: Option<Located<TimeSpan>>,
}

/// REST API.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawApi {
    /// Bearer tokens, as an alternative to client certificates and to the tokens of users.
    #[serde(default)]
    pub(super) tokens: Vec<RawToken>,
    /// Name of the first user. Default: admin.
    pub(super) admin_name: Option<String>,
    /// File with the password of the first user. Used only while the cluster has no users. A
    /// password with less than 12 characters must be changed at the first login. Default: the log
    /// contains a one-time link to set the password.
    pub(super) admin_password_file: Option<PathBuf>,
    #[serde(default)]
    pub(super) proxy: RawApiProxy,
    pub(super) oidc: Option<RawOidc>,
}

/// Login with an OpenID Connect provider. Requires `external_url`; the redirect URI is
/// `<external_url>/api/v1/login/oidc/callback`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawOidc {
    /// Name for the login page. Default: single sign-on.
    pub(super) name: Option<String>,
    /// Issuer, exactly as the provider writes it, such as https://sso.example.org/realms/main.
    pub(super) issuer_url: Located<String>,
    /// PEM file with the CA certificates to trust instead of the system's.
    pub(super) ca_file: Option<PathBuf>,
    /// Client ID that the provider has assigned.
    pub(super) client_id: String,
    /// File with the client secret. Default: a public client, which has none.
    pub(super) client_secret_file: Option<PathBuf>,
    /// Scopes. Default: openid, profile, email.
    pub(super) scopes: Option<Vec<String>>,
    /// Claim with the name that is shown. Default: the first of preferred_username, email and sub
    /// that is sent.
    pub(super) user_claim: Option<String>,
    /// Claim with the groups of the user. Default: groups.
    pub(super) groups_claim: Option<String>,
    /// Permissions. The first entry for a group of the user counts; without one, the user cannot
    /// log in.
    pub(super) roles: Vec<RawOidcRole>,
}

/// Permissions of a group.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawOidcRole {
    /// Group. Default: all users.
    pub(super) group: Option<String>,
    /// Permissions. Default: viewer.
    #[serde(default)]
    pub(super) role: RawClientRole,
    /// Condition that all visible alerts match, such as k8s.ns.name = shop. Default: all alerts.
    pub(super) scope: Option<Located<String>>,
}

/// Reverse proxies before the API.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawApiProxy {
    /// Addresses or networks of the proxies, such as 10.0.0.7 or 10.1.0.0/16. Their header
    /// `X-Forwarded-For` contains the address for the limit of failed logins.
    #[serde(default)]
    pub(super) addresses: Vec<Located<String>>,
    /// Header with the name of the user that a proxy has authenticated, such as X-Forwarded-User.
    /// The proxy must remove it from the requests of its clients. The user must exist:
    /// `tiercelctl user add`.
    pub(super) user_header: Option<Located<String>>,
}

/// A bearer token.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawToken {
    /// Name of the person or program, as shown in the audit log.
    pub(super) name: Located<String>,
    /// Permissions. Default: viewer.
    #[serde(default)]
    pub(super) role: RawClientRole,
    /// File with the token: at least 16 characters.
    pub(super) token_file: PathBuf,
}

/// Permissions of a client.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum RawClientRole {
    /// Reads.
    #[default]
    Viewer,
    /// Also silences and acknowledges alerts, and resends notifications.
    Analyst,
    /// Also kills, pauses and isolates what the nodes permit.
    Responder,
    /// Also changes the cluster.
    Admin,
}
