//! The unvalidated contents of `agent.yaml`. The doc comments are used to generate
//! `deploy/config/agent.schema.json`, so users see them in their editors.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_config::{ByteSize, Located, Redaction, Section, TimeSpan};
use tiercel_http_client::HttpOptions;

use super::{DropAction, Format};

/// Configuration for `tiercel-agent`.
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
    /// Hostname to report in alerts. Default: the machine's hostname.
    pub(super) name: Option<Located<String>>,
    /// Name of this node's Kubernetes cluster, which must match the join token or certificate. The
    /// node name becomes `NAME@CLUSTER`. Default: none.
    pub(super) cluster: Option<Located<String>>,
    /// Labels used to select this node's rule bundle. The `hostname` label is set to the node name.
    pub(super) labels: BTreeMap<String, String>,
    /// Add this node's Kubernetes labels to `labels`. Uses the connection settings in
    /// `containers.kubernetes_api`, even if that section isn't enabled. Default: false.
    pub(super) kubernetes_labels: bool,
}

/// The rules to evaluate against events.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawRules {
    /// Rule files or directories. Default: none.
    pub(super) files: Vec<PathBuf>,
    /// Skip entries in `files` that don't exist, as Falco does, and report the rules as degraded.
    /// Default: false.
    pub(super) skip_missing: bool,
    /// Load the built-in rules in addition to `files` and `pull`. If there are no other rules, the
    /// built-in rules are loaded regardless. Default: true.
    pub(super) builtin: Option<bool>,
    pub(super) pull: Option<Located<RawPull>>,
    /// Enable or disable rules after all files are loaded. The last matching entry wins.
    pub(super) overrides: Vec<Located<RawRuleOverride>>,
    /// Extra text and fields to add to rule outputs.
    pub(super) append_output: Vec<RawAddition>,
    /// Whether an event triggers only the first matching rule or all matching rules. Default:
    /// first.
    pub(super) matching: Option<RawMatching>,
    /// Minimum priority of the rules to load. Default: debug.
    #[schemars(extend("examples" = ["critical", "error", "warning", "notice", "informational", "debug"]))]
    pub(super) minimum_priority: Option<Located<String>>,
    pub(super) sigma: RawSigma,
    /// Memory limit for partially matched event sequences, shared by all correlation rules.
    /// Default: 8MiB.
    pub(super) correlation_memory: Option<Located<ByteSize>>,
    /// Reload the rules when a file changes. Default: true.
    pub(super) watch: Option<bool>,
    /// Number of rule evaluation threads. 0 means one per core, up to 4. Default: 0.
    pub(super) threads: u8,
    /// Public keys from `tiercelctl rules keygen`. The agent accepts rule bundles signed with any
    /// of these keys. A bundle replaces `files` and `builtin`.
    pub(super) public_keys: Vec<Located<String>>,
}

/// Sigma rules. These are loaded before `rules.files`, which can override them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSigma {
    /// Sigma rule files or directories. Directories are searched recursively.
    pub(super) files: Vec<PathBuf>,
    /// Minimum level of the Sigma rules to load. Also applies to Sigma rules from outside this
    /// section, such as those in rule bundles. Default: medium.
    #[schemars(extend("examples" = ["informational", "low", "medium", "high", "critical"]))]
    pub(super) minimum_level: Option<Located<String>>,
}

/// Rules to pull from OCI registries, as with falcoctl. These are loaded before `rules.files`.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawPull {
    /// Artifacts to pull, such as `falco-rules:5`, `HOST/NAME:TAG` or `HOST/NAME@DIGEST`. The
    /// built-in rules remain active until the first artifact is downloaded, even with
    /// `builtin: false`. Required; set to `[]` to disable pulling.
    pub(super) artifacts: Option<Vec<Located<String>>>,
    /// Files to load from the artifacts, in order. Default: all.
    pub(super) files: Vec<String>,
    /// Pull on every startup, even if the node has a cached copy. Default: true.
    pub(super) on_startup: Option<bool>,
    /// How often to check for updates. 0s disables the checks. Default: 0s.
    pub(super) interval: Option<TimeSpan>,
    /// Registry mirror to use instead of `ghcr.io`, such as `harbor.example.org/ghcr`.
    pub(super) mirror: Option<Located<String>>,
    /// Registry credentials file, either in Docker's `config.json` format or as
    /// `HOST,USER,PASSWORD`. Default: the FALCOCTL_REGISTRY_AUTH_BASIC environment variable.
    pub(super) credentials_file: Option<PathBuf>,
    /// PEM file of CA certificates to trust instead of the system roots.
    pub(super) ca_file: Option<PathBuf>,
    /// Use HTTP without TLS. Default: false.
    pub(super) plain_http: bool,
}

/// An `enable` or `disable` entry, as in the `rules` section of falco.yaml.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawRuleOverride {
    pub(super) enable: Option<RawSelector>,
    pub(super) disable: Option<RawSelector>,
}

/// Selects rules by `rule` or `tag`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSelector {
    /// Rule name. `*` is a wildcard.
    pub(super) rule: Option<String>,
    /// Rule tag.
    pub(super) tag: Option<String>,
}

/// Extra text and fields to add to rule outputs.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawAddition {
    /// Apply only to this rule.
    pub(super) rule: Option<String>,
    /// Apply only to rules with this source.
    pub(super) source: Option<String>,
    /// Apply only to rules with all of these tags.
    pub(super) tags: Vec<String>,
    /// Text to append to the output, such as `cwd=%proc.cwd`.
    pub(super) text: String,
    /// Additional output fields, such as `proc.cwd`.
    pub(super) fields: Vec<String>,
    /// Additional output fields with a custom name and format, such as
    /// `location: "%k8s.ns.name/%k8s.pod.name"`.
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

/// Event capture settings.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawCapture {
    /// The event source. Default: kernel.
    pub(super) source: Option<Located<RawSource>>,
    /// Capture file for `source: recording`.
    pub(super) recording: Option<Located<PathBuf>>,
    /// Size of the ring buffer for file events. Must be a power of two. The buffers for less
    /// frequent events are half this size. Default: 4MiB on machines with up to 4 CPUs, otherwise
    /// 8MiB.
    pub(super) ring_buffer_size: Option<Located<ByteSize>>,
    /// Maximum events per second per cgroup while their ring buffer is nearly full. 0 means
    /// unlimited. Default: 10000.
    pub(super) cgroup_rate_limit: Option<u32>,
    /// Filter events in the kernel if no rule can match them. Default: true.
    pub(super) kernel_filtering: Option<bool>,
    pub(super) event_drops: RawEventDrops,
    pub(super) scope: RawScope,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum RawSource {
    /// The agent's BPF programs.
    Kernel,
    /// A capture file, for testing.
    Recording,
    /// No system call capture, for an agent that only receives audit events.
    None,
}

/// How to handle dropped events. Equivalent to Falco's `syscall_event_drops`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawEventDrops {
    /// `ignore`, or any of `log`, `alert` and `exit`. Default: log and alert.
    pub(super) actions: Option<Vec<Located<DropAction>>>,
    /// Fraction of dropped events, from 0 to 1, above which the actions are triggered. Default: 0.
    pub(super) threshold: Option<Located<f64>>,
    /// Sustained rate limit, in actions per second. Default: 0.1.
    pub(super) rate: Option<Located<f64>>,
    /// Maximum number of actions in a burst. Default: 1.
    pub(super) max_burst: Option<Located<f64>>,
}

/// Restricts capture to a cgroup or process tree. Default: the whole machine.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawScope {
    /// Capture only the processes in this cgroup directory and its descendants.
    pub(super) cgroup: Option<Located<PathBuf>>,
    /// Capture only the process with this PID and its descendants.
    pub(super) process_tree: Option<Located<u32>>,
}

/// DNS capture, and name resolution for fields such as `fd.sip.name`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawDns {
    /// Capture DNS packets from all processes. Default: true.
    pub(super) capture: Option<bool>,
    /// Additional DNS servers whose responses are trusted for mapping addresses to names. Each
    /// entry is an IP address or a network. The servers in the host's or container's resolv.conf
    /// are already trusted. Default: none.
    pub(super) resolvers: Vec<Located<String>>,
    /// Actively resolve the names that rules compare with `fd.sip.name`, as Falco does. These
    /// queries are visible to the domain's owner. Default: false.
    pub(super) resolve_names_in_rules: bool,
}

/// SHA-256 hashing of executables and scripts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHashes {
    /// How long alerts with warning priority or higher wait for `proc.exe.sha256` and
    /// `proc.script.sha256`, up to 10s. 0s disables hashes in alerts. Default: 500ms.
    pub(super) alert_timeout: Option<Located<TimeSpan>>,
}

/// A record of commands, connections, domains and file writes, stored on the node. Incidents show
/// the related entries, and you can search the journal with `tiercelctl activity search`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawJournal {
    /// Whether to keep a journal. Has no effect unless `uplink.aggregators` or `json_file` is set.
    /// Default: true.
    pub(super) enabled: Option<bool>,
    /// Directory to store the journal in. Default: `journal` under the spool directory.
    pub(super) directory: Option<PathBuf>,
    /// Maximum journal size. When it's exceeded, the oldest entries are deleted, starting with
    /// entries from very active origins, such as a busy service. Default: 128MiB.
    pub(super) max_size: Option<Located<ByteSize>>,
    /// How long to keep entries. Must be at least 1h. Default: 7d.
    pub(super) max_age: Option<Located<TimeSpan>>,
    /// Also append each entry to this file as a line of JSON, for a SIEM. The file has no size limit.
    /// Default: none.
    pub(super) json_file: Option<PathBuf>,
}

/// Lists of addresses, networks, domains and hashes for the `indicator.*` fields.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawIndicators {
    /// Indicator files or directories. Each file has one indicator per line and is reloaded when it
    /// changes. Default: /etc/tiercel/indicators.d.
    pub(super) files: Option<Vec<PathBuf>>,
}

/// Audit events from a Kubernetes API server or a log shipper, for rules with `source: k8s_audit`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawKubernetesAudit {
    /// Path to the API server's audit log.
    pub(super) file: Option<PathBuf>,
    /// Report the file or webhook as degraded after this long without an event. `0s` disables the
    /// check. Default: 15m.
    pub(super) idle_timeout: Option<TimeSpan>,
    pub(super) webhook: Option<RawAuditWebhook>,
}

/// Listener for the API server's audit webhook or a log shipper.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAuditWebhook {
    /// The `address:port` to listen on.
    pub(super) listen: Located<String>,
    /// URL path. Default: /k8s-audit, as in Falco.
    pub(super) path: Option<Located<String>>,
    /// File with the bearer token that clients must send.
    pub(super) bearer_token_file: Option<Located<PathBuf>>,
    /// Allow a non-loopback address without a token or client certificates, as Falco does.
    #[serde(default)]
    pub(super) allow_unauthenticated: bool,
    /// TLS settings. Default: plain HTTP.
    pub(super) tls: Option<RawServerTls>,
}

/// TLS settings for a listener.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawServerTls {
    /// PEM-encoded certificate.
    pub(super) cert_file: Located<PathBuf>,
    /// PEM-encoded private key.
    pub(super) key_file: Located<PathBuf>,
    /// Require client certificates issued by this CA.
    pub(super) client_ca_file: Option<Located<PathBuf>>,
}

/// Container metadata: image, name, labels, mounts and pod.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawContainers {
    /// How long a container's first events wait for its metadata, up to 10s. Default: 500ms.
    pub(super) metadata_timeout: Option<Located<TimeSpan>>,
    /// Maximum label length. Longer labels are omitted. Default: 100.
    pub(super) label_max_len: Option<usize>,
    pub(super) sockets: RawSockets,
    pub(super) kubernetes_api: RawKubernetesApi,
}

/// Container runtime sockets. Missing sockets are ignored.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSockets {
    /// Docker sockets. Default: /var/run/docker.sock.
    pub(super) docker: Option<Vec<Located<PathBuf>>>,
    /// Podman sockets. Default: /run/podman/podman.sock.
    pub(super) podman: Option<Vec<Located<PathBuf>>>,
    /// Also query the rootless sockets at /run/user/*/podman/podman.sock. Default: true.
    pub(super) podman_rootless: Option<bool>,
    /// CRI sockets. Default: the containerd, CRI-O, k3s, k0s, MicroK8s and Bottlerocket sockets.
    pub(super) cri: Option<Vec<Located<PathBuf>>>,
}

/// Pod metadata from the Kubernetes API server. To grant the agent access, apply
/// `deploy/kubernetes/pods-reader.yaml`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawKubernetesApi {
    /// Whether to fetch pod metadata from the API server. Default: false.
    pub(super) enabled: bool,
    /// API server URL. Default: <https://kubernetes.default.svc>.
    pub(super) url: Option<Located<String>>,
    /// CA certificate used to verify the API server. Default: the service account's CA certificate.
    pub(super) ca_file: Option<Located<PathBuf>>,
    /// File containing a bearer token. Default: the service account token.
    pub(super) token_file: Option<PathBuf>,
    /// Name of this node in Kubernetes. Default: `node.name`.
    pub(super) node: Option<String>,
}

/// Connection to the aggregators.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawUplink {
    /// `host:port` of one or more aggregators, or of a TCP load balancer in front of them.
    pub(super) aggregators: Vec<Located<String>>,
    /// Name to verify in aggregator certificates. Default: the host in the address.
    pub(super) server_name: Option<String>,
    /// TLS settings. Required if `aggregators` is set.
    pub(super) tls: Option<RawTls>,
    pub(super) join: Option<RawJoin>,
    pub(super) spool: RawSpool,
}

/// Enrolls with a token that you manage, whenever the agent has no valid certificate for its name.
/// `tiercel-agent join` doesn't need this section.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawJoin {
    /// API address of any aggregator, as `host:port`.
    pub(super) server: Located<String>,
    /// File containing an agent join token. It can be created after the agent starts, and is
    /// never deleted.
    pub(super) token_file: PathBuf,
}

/// The agent's certificate, from `tiercel-certs issue agent NAME`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    /// PEM-encoded CA certificate.
    pub(super) ca_file: Located<PathBuf>,
    /// PEM-encoded certificate.
    pub(super) cert_file: Located<PathBuf>,
    /// PEM-encoded private key.
    pub(super) key_file: Located<PathBuf>,
}

/// On-disk queue that holds alerts until an aggregator acks them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSpool {
    /// Directory to store the spool in. Default: /var/lib/tiercel/spool.
    pub(super) directory: Option<PathBuf>,
    /// Maximum spool size. When it's exceeded, the oldest alerts are evicted, starting with the
    /// lowest priority. Default: 512MiB.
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

/// The agent's standard output.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawStdout {
    /// Whether to enable this output. Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Alert format. Default: text.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// A file that alerts are appended to. It's recreated if it's moved or deleted.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawFile {
    /// Whether to enable this output. Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Path to the file. Required if enabled.
    pub(super) path: Option<String>,
    /// Alert format. Default: json.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// The local syslog. The alert priority is used as the syslog severity.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSyslog {
    /// Whether to enable this output. Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Path to the syslog socket. Default: /dev/log.
    pub(super) socket: Option<PathBuf>,
    /// Alert format. Default: text.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// A shell command that receives alerts on its standard input.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawProgram {
    /// Whether to enable this output. Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// The command to run. Required if enabled.
    pub(super) command: Option<String>,
    /// Start the command once for all alerts instead of once per alert. Default: false.
    pub(super) keep_alive: bool,
    /// Per-alert timeout after which the command is killed, up to 1m. Default: 5s.
    pub(super) timeout: Option<Located<TimeSpan>>,
    /// Alert format. Default: json.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
}

/// A server that receives each alert as a POST request.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawHttp {
    /// Whether to enable this output. Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Alert format. Default: json.
    pub(super) format: Option<Format>,
    /// Makes this the fallback output: it receives only critical alerts that the cluster hasn't
    /// acked within this time, from 1s to 24h.
    pub(super) fallback_after: Option<Located<TimeSpan>>,
    #[serde(flatten)]
    pub(super) options: HttpOptions,
}

/// Falco's gRPC API, for falco-exporter and other Falco clients.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawGrpc {
    /// Whether to enable this output. Default: false.
    pub(super) enabled: Option<Located<bool>>,
    /// Address to listen on: `unix://PATH` or `address:port`. A TCP address requires `tls`.
    /// Default: unix:///run/falco/falco.sock, as in Falco.
    pub(super) listen: Option<Located<String>>,
    /// Unix socket path for local clients, served in addition to `listen`.
    pub(super) socket: Option<PathBuf>,
    /// TLS settings. Required when listening on `address:port`, and must include `client_ca_file`.
    pub(super) tls: Option<RawServerTls>,
}

/// Detects tampering with the agent, its BPF objects and its files.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSelfProtection {
    /// Inspect system calls to detect debuggers, access to the agent's memory and file descriptors,
    /// and attempts to look up its BPF programs. Default: true.
    pub(super) syscalls: Option<bool>,
    /// Prevent other processes from signaling or debugging the agent, or from changing its BPF maps
    /// and files. The agent's service manager is exempt. Requires BPF LSM and isn't available in
    /// containers. Default: false.
    pub(super) enforce: Option<bool>,
}

/// Listener for /healthz, /readyz, /versions and /metrics.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawWebserver {
    /// The `address:port` to listen on. Default: 127.0.0.1:8765.
    pub(super) listen: Option<Located<String>>,
}
