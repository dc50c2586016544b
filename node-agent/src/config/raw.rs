//! `agent.yaml` as written. The descriptions appear in editors: `deploy/config/agent.schema.json`
//! is made from them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_config::{ByteSize, Located, Redaction, Section, TimeSpan};
use tiercel_http_client::HttpOptions;

use super::{DropAction, Format};

/// Configuration of `tiercel-agent`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(title = "agent.yaml")]
pub(super) struct RawConfig {
    pub(super) node: RawNode,
    pub(super) rules: RawRules,
    pub(super) capture: RawCapture,
    pub(super) dns: RawDns,
    pub(super) hashes: RawHashes,
    pub(super) indicators: RawIndicators,
    pub(super) kubernetes_audit: RawKubernetesAudit,
    pub(super) containers: RawContainers,
    pub(super) uplink: RawUplink,
    pub(super) journal: RawJournal,
    #[schemars(with = "Option<super::response::RawResponse>")]
    pub(super) response: Option<Section>,
    pub(super) outputs: RawOutputs,
    pub(super) redaction: Redaction,
    pub(super) self_protection: RawSelfProtection,
    pub(super) webserver: RawWebserver,
}

/// The machine that the agent runs on.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawNode {
    /// Host name in alerts. Default: the host name of the machine.
    pub(super) name: Option<Located<String>>,
    /// Labels that select the rule bundle of this node. The label `hostname` is its name.
    pub(super) labels: BTreeMap<String, String>,
    /// Add the labels of the node in Kubernetes. The connection is that of
    /// `containers.kubernetes_api`, which need not be enabled. Default: false.
    pub(super) kubernetes_labels: bool,
}

/// Rules that events are tested against.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawRules {
    /// Rule files, or directories of them. Default: none.
    pub(super) files: Vec<PathBuf>,
    /// Run without those of `files` that do not exist, as Falco does, and report them as degraded.
    /// Default: false.
    pub(super) skip_missing: bool,
    /// Load the built-in rules beside `files` and `pull`. Without other rules, they are loaded
    /// regardless. Default: true.
    pub(super) builtin: Option<bool>,
    pub(super) pull: Option<Located<RawPull>>,
    /// Enables and disables rules after all files are loaded. The last entry that selects a rule
    /// counts.
    pub(super) overrides: Vec<Located<RawRuleOverride>>,
    /// Additions to the outputs of rules.
    pub(super) append_output: Vec<RawAddition>,
    /// How many rules may match one event. Default: first.
    pub(super) matching: Option<RawMatching>,
    /// Rules with a lower priority are not loaded. Default: debug.
    #[schemars(extend("examples" = ["critical", "error", "warning", "notice", "informational", "debug"]))]
    pub(super) minimum_priority: Option<Located<String>>,
    pub(super) sigma: RawSigma,
    /// Limit for the partial matches of all correlations. Default: 8MiB.
    pub(super) correlation_memory: Option<Located<ByteSize>>,
    /// Reload the rules when a file changes. Default: true.
    pub(super) watch: Option<bool>,
    /// Threads that evaluate rules. Default: 0, one for each core, at most 4.
    pub(super) threads: u8,
    /// Accept rule bundles that are signed with one of these keys from `tiercelctl rules keygen`. A
    /// bundle replaces `files` and `builtin`.
    pub(super) public_keys: Vec<Located<String>>,
}

/// Rules in the format of Sigma. They are loaded before `rules.files`, which can override them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSigma {
    /// Sigma files, or directories that are read recursively.
    pub(super) files: Vec<PathBuf>,
    /// Sigma rules with a lower level are not loaded, also from other files and bundles. Default:
    /// medium.
    #[schemars(extend("examples" = ["informational", "low", "medium", "high", "critical"]))]
    pub(super) minimum_level: Option<Located<String>>,
}

/// Rules from OCI registries, as with falcoctl. They are loaded before `rules.files`.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawPull {
    /// Such as `falco-rules:5`, `HOST/NAME:TAG` or `HOST/NAME@DIGEST`. Even with `builtin: false`,
    /// the built-in rules are active until there is a copy of the first one. Required; with `[]`, nothing is pulled.
    pub(super) artifacts: Option<Vec<Located<String>>>,
    /// Names of the files in them to load, in this order. Default: all.
    pub(super) files: Vec<String>,
    /// Pull at each start, and not only if the node has no copy. Default: true.
    pub(super) on_startup: Option<bool>,
    /// Time between checks for updates. Default: 0s, never.
    pub(super) interval: Option<TimeSpan>,
    /// Replaces `ghcr.io`, such as `harbor.example.org/ghcr`.
    pub(super) mirror: Option<Located<String>>,
    /// Docker's `config.json`, or `HOST,USER,PASSWORD`. Default: the variable
    /// FALCOCTL_REGISTRY_AUTH_BASIC.
    pub(super) credentials_file: Option<PathBuf>,
    /// CA certificates to trust instead of those of the system, PEM.
    pub(super) ca_file: Option<PathBuf>,
    /// Use HTTP without TLS. Default: false.
    pub(super) plain_http: bool,
}

/// `enable` or `disable`, as in `rules` of falco.yaml.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawRuleOverride {
    pub(super) enable: Option<RawSelector>,
    pub(super) disable: Option<RawSelector>,
}

/// `rule` or `tag`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSelector {
    /// Name of the rule. `*` matches any text.
    pub(super) rule: Option<String>,
    /// A tag of the rules.
    pub(super) tag: Option<String>,
}

/// An addition to the outputs of rules.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawAddition {
    /// Only for this rule.
    pub(super) rule: Option<String>,
    /// Only for rules of this source.
    pub(super) source: Option<String>,
    /// Only for rules with all of these tags.
    pub(super) tags: Vec<String>,
    /// Appended to the text, such as `cwd=%proc.cwd`.
    pub(super) text: String,
    /// Further output fields, such as `proc.cwd`.
    pub(super) fields: Vec<String>,
    /// Further output fields with a name and a format, such as
    /// `place: "%k8s.ns.name/%k8s.pod.name"`.
    pub(super) formatted_fields: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum RawMatching {
    /// Only the first rule that matches, as in Falco.
    First,
    /// Every rule that matches.
    All,
}

/// Capture of events.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawCapture {
    /// Where events come from. Default: kernel.
    pub(super) source: Option<Located<RawSource>>,
    /// Capture file for `source: recording`.
    pub(super) recording: Option<Located<PathBuf>>,
    /// Size of the ring buffer for file events, a power of two. The buffers of rarer events are
    /// half as large. Default: 4MiB on machines with up to 4 CPUs, otherwise 8MiB.
    pub(super) ring_buffer_size: Option<Located<ByteSize>>,
    /// File events per second and cgroup while the ring buffer is nearly full. 0 is no limit.
    /// Default: 10000.
    pub(super) cgroup_rate_limit: Option<u32>,
    /// Filter events in the kernel if no rule can match them. Default: true.
    pub(super) kernel_filtering: Option<bool>,
    pub(super) event_drops: RawEventDrops,
    pub(super) scope: RawScope,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum RawSource {
    /// The BPF programs of the agent.
    Kernel,
    /// A capture file, for tests.
    Recording,
    /// No system calls, for an agent that only gets audit events.
    None,
}

/// Reaction to dropped events, as `syscall_event_drops` in Falco.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawEventDrops {
    /// `ignore`, or any of `log`, `alert` and `exit`. Default: log and alert.
    pub(super) actions: Option<Vec<Located<DropAction>>>,
    /// Share of dropped events, from 0 to 1, above which the agent acts. Default: 0.
    pub(super) threshold: Option<Located<f64>>,
    /// Actions per second in the long run. Default: 0.1.
    pub(super) rate: Option<Located<f64>>,
    /// Actions at once. Default: 1.
    pub(super) max_burst: Option<Located<f64>>,
}

/// Limits the capture to a part of the machine. Default: the whole machine.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawScope {
    /// Directory of a cgroup: only its processes and those of its children.
    pub(super) cgroup: Option<Located<PathBuf>>,
    /// Process ID: only this process and its descendants.
    pub(super) process_tree: Option<Located<u32>>,
}

/// DNS queries and answers, and the names of addresses in fields such as `fd.sip.name`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawDns {
    /// Capture the DNS packets of all processes. Default: true.
    pub(super) capture: Option<bool>,
    /// Addresses or networks of servers whose answers may name an address, besides the servers in
    /// the resolv.conf of the host or the container. Default: none.
    pub(super) resolvers: Vec<Located<String>>,
    /// Also resolve each name that a rule compares with `fd.sip.name`, as Falco does. The owner of
    /// a domain can see these queries. Default: false.
    pub(super) resolve_names_in_rules: bool,
}

/// The SHA-256 of executables and scripts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHashes {
    /// How long an alert from warning up may wait for `proc.exe.sha256` and `proc.script.sha256`,
    /// at most 10s. With 0s, alerts get no hashes. Default: 500ms.
    pub(super) alert_timeout: Option<Located<TimeSpan>>,
}

/// The record of commands, connections, domains and written files, which stays on the node. Incidents
/// show their part of it, and `tiercelctl activity search` searches it.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawJournal {
    /// The journal is only kept with `uplink.aggregators` or `json_file`. Default: true.
    pub(super) enabled: Option<bool>,
    /// Default: the directory `journal` in that of the spool.
    pub(super) directory: Option<PathBuf>,
    /// The oldest entries are deleted above this size, those of busy origins first. Default: 128MiB.
    pub(super) max_size: Option<Located<ByteSize>>,
    /// Entries are deleted after this time, at least 1h. Default: 7d.
    pub(super) max_age: Option<Located<TimeSpan>>,
    /// Also append each entry to this file as a line of JSON, for a SIEM. The file has no size limit.
    /// Default: none.
    pub(super) json_file: Option<PathBuf>,
}

/// Lists of addresses, networks, domains and hashes, for the fields `indicator.*`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawIndicators {
    /// Files with one indicator in each line, or directories of them. A file is read again when it
    /// changes. Default: /etc/tiercel/indicators.d.
    pub(super) files: Option<Vec<PathBuf>>,
}

/// Audit events of a Kubernetes API server, for rules with `source: k8s_audit`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawKubernetesAudit {
    /// Audit log file of the API server.
    pub(super) file: Option<PathBuf>,
    pub(super) webhook: Option<RawAuditWebhook>,
}

/// Listener for the audit webhook of the API server.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAuditWebhook {
    /// `address:port`.
    pub(super) listen: Located<String>,
    /// URL path. Default: /k8s-audit, as in Falco.
    pub(super) path: Option<Located<String>>,
    /// Default: plain HTTP.
    pub(super) tls: Option<RawServerTls>,
}

/// Certificate of a listener.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawServerTls {
    /// Certificate, PEM.
    pub(super) cert_file: Located<PathBuf>,
    /// Private key, PEM.
    pub(super) key_file: Located<PathBuf>,
    /// Accept only clients with a certificate of this CA.
    pub(super) client_ca_file: Option<Located<PathBuf>>,
}

/// Container metadata: image, name, labels, mounts and pod.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawContainers {
    /// How long the first events of a container may wait for its metadata, at most 10s. Default:
    /// 500ms.
    pub(super) metadata_timeout: Option<Located<TimeSpan>>,
    /// Longer labels are omitted. Default: 100.
    pub(super) label_max_len: Option<usize>,
    pub(super) sockets: RawSockets,
    pub(super) kubernetes_api: RawKubernetesApi,
}

/// Sockets of container runtimes. A socket that does not exist is no error.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSockets {
    /// Default: /var/run/docker.sock.
    pub(super) docker: Option<Vec<Located<PathBuf>>>,
    /// Default: /run/podman/podman.sock.
    pub(super) podman: Option<Vec<Located<PathBuf>>>,
    /// Query /run/user/*/podman/podman.sock too. Default: true.
    pub(super) podman_rootless: Option<bool>,
    /// Default: the sockets of containerd, CRI-O, k3s, k0s, MicroK8s and Bottlerocket.
    pub(super) cri: Option<Vec<Located<PathBuf>>>,
}

/// Pod metadata from the Kubernetes API server. `deploy/kubernetes/pods-reader.yaml` grants access.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawKubernetesApi {
    /// Default: false.
    pub(super) enabled: bool,
    /// Default: <https://kubernetes.default.svc>.
    pub(super) url: Option<Located<String>>,
    /// CA certificate of the API server. Default: that of the service account.
    pub(super) ca_file: Option<Located<PathBuf>>,
    /// Bearer token. Default: that of the service account.
    pub(super) token_file: Option<PathBuf>,
    /// Name of this node in Kubernetes. Default: `node.name`.
    pub(super) node: Option<String>,
}

/// Connection to the aggregators.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawUplink {
    /// `host:port` of every aggregator.
    pub(super) aggregators: Vec<Located<String>>,
    /// Name in the certificates of the aggregators. Default: the host in the address.
    pub(super) server_name: Option<String>,
    /// Required with `aggregators`.
    pub(super) tls: Option<RawTls>,
    pub(super) join: Option<RawJoin>,
    pub(super) spool: RawSpool,
}

/// Gets a certificate from the cluster whenever the agent has no valid one. Alerts wait in the
/// spool meanwhile.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawJoin {
    /// `host:port` of the API of any aggregator.
    pub(super) server: Located<String>,
    /// File with a token for agents. It may appear later than the agent.
    pub(super) token_file: PathBuf,
}

/// Certificate of this agent, from `tiercel-certs issue agent NAME`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    /// CA certificate, PEM.
    pub(super) ca_file: Located<PathBuf>,
    /// Certificate, PEM.
    pub(super) cert_file: Located<PathBuf>,
    /// Private key, PEM.
    pub(super) key_file: Located<PathBuf>,
}

/// Alerts on disk until an aggregator has acked them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSpool {
    /// Default: /var/lib/tiercel/spool.
    pub(super) directory: Option<PathBuf>,
    /// The oldest alerts are evicted above this size, those with a low priority first. Default:
    /// 512MiB.
    pub(super) max_size: Option<Located<ByteSize>>,
}

/// Local outputs. Each receives every alert, unless it sets `fallback_after`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawOutputs {
    pub(super) stdout: RawStdout,
    pub(super) file: RawFile,
    pub(super) syslog: RawSyslog,
    pub(super) program: RawProgram,
    pub(super) http: Option<Located<RawHttp>>,
    pub(super) grpc: RawGrpc,
}

/// Standard output of the agent.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawStdout {
    /// Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Default: text.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// A file that alerts are appended to. It is created again after it was moved or removed.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawFile {
    /// Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Required if enabled.
    pub(super) path: Option<String>,
    /// Default: json.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// The local syslog. The severity is the priority of the alert.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSyslog {
    /// Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Default: /dev/log.
    pub(super) socket: Option<PathBuf>,
    /// Default: text.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// A shell command that receives alerts on its standard input.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawProgram {
    /// Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Required if enabled.
    pub(super) command: Option<String>,
    /// Start the command once for all alerts instead of once per alert. Default: false.
    pub(super) keep_alive: bool,
    /// The command is killed if one alert takes longer, at most 1m. Default: 5s.
    pub(super) timeout: Option<Located<TimeSpan>>,
    /// Default: json.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// A server that receives each alert as a POST request.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHttp {
    /// Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Default: json.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
    #[serde(flatten)]
    pub(super) options: HttpOptions,
}

/// Falco's gRPC API, for falco-exporter and other clients of Falco.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawGrpc {
    /// Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// `unix://PATH`, or `address:port` with `tls`. Default: unix:///run/falco/falco.sock, as in
    /// Falco.
    pub(super) listen: Option<Located<String>>,
    /// Path of a socket for local clients, in addition to `listen`.
    pub(super) socket: Option<PathBuf>,
    /// Required for `address:port`, with `client_ca_file`.
    pub(super) tls: Option<RawServerTls>,
}

/// Detection of access to the agent, its BPF objects and its files.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSelfProtection {
    /// Check system calls for debuggers, access to the memory and file descriptors of the agent,
    /// and queries for its BPF programs. Default: true.
    pub(super) syscalls: Option<bool>,
    /// Deny signals, debuggers, and changes of the BPF maps and files of the agent, except by its
    /// service manager. Requires BPF LSM; not available in containers. Default: false.
    pub(super) enforce: Option<bool>,
}

/// Listener for /healthz, /readyz, /versions and /metrics.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawWebserver {
    /// `address:port`. Default: 127.0.0.1:8765.
    pub(super) listen: Option<Located<String>>,
}
