//! Agent configuration, from `agent.yaml` and environment variables.

mod drop_policy;
mod outputs;
mod raw;
mod response;
mod rules;
mod source;
mod validate;
mod values;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_agent_capture::Scope;
use tiercel_agent_enrich::containers::{ApiServer, ContainerOptions};
use tiercel_agent_journal::JournalConfig;
use tiercel_agent_uplink::JoinConfig;
pub use tiercel_alert::JsonKeys;
use tiercel_config::{ConfigErrors, Document, KeyHashes, environment};
use tiercel_detection::{LoadOptions, TimeFormat};
use tiercel_http_client::header::CONTENT_TYPE;
use tiercel_http_client::{HttpClient, HttpOptions, OptionError};
use tiercel_oci::Reference;
use tiercel_proto::bundle::{Labels, PublicKey};

pub use drop_policy::{DropAction, DropPolicy};
pub use response::ResponseSection;
pub use source::{AgentFile, ConfigSource};
pub use tiercel_tls::TlsFiles;
pub use validate::is_host_and_port;

/// The default configuration file.
pub const DEFAULT_PATH: &str = "/etc/tiercel/agent.yaml";

/// The default directory for indicator lists. Unlike other indicator paths, it doesn't have to
/// exist.
pub const DEFAULT_INDICATORS: &str = "/etc/tiercel/indicators.d";

/// The validated configuration, with defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// The hostname reported in alerts.
    pub node_name: String,
    /// Rule sources and load options.
    pub rules: RulesConfig,
    /// Rule bundle settings, if the agent accepts bundles from the cluster.
    pub bundles: Option<BundlesConfig>,
    /// Number of rule evaluation threads. `None` means one per core, up to a limit.
    pub threads: Option<NonZeroUsize>,
    pub capture: CaptureConfig,
    pub dns: DnsConfig,
    /// How long to delay an alert while the process's executable and script are hashed. Zero
    /// disables hashes in alerts.
    pub hash_timeout: Duration,
    /// Indicator list files and directories.
    pub indicator_files: Vec<PathBuf>,
    /// Kubernetes audit event sources.
    pub kubernetes_audit: KubernetesAuditConfig,
    /// Container metadata settings.
    pub containers: ContainerOptions,
    /// Connection to the aggregators, if there are any.
    pub uplink: Option<UplinkConfig>,
    /// Process activity journal settings, or `None` if disabled. See [`Self::active_journal`].
    pub journal: Option<JournalConfig>,
    /// The actions that the agent may take in response to an alert.
    pub response: ResponseSection,
    /// The responder's state directory. This is set even if `response` is disabled, so that actions
    /// from a previous run can be listed and undone.
    pub response_directory: PathBuf,
    /// Local outputs.
    pub outputs: OutputsConfig,
    /// Masks secrets in alerts. `None` if redaction is disabled.
    pub redactor: Option<tiercel_alert::Redactor>,
    /// Tamper detection settings.
    pub self_protection: SelfProtectionConfig,
    /// The web server's listen address, if it's enabled.
    pub webserver_listen: Option<SocketAddr>,
    pub webserver: WebserverOptions,
    /// Metrics snapshot settings, if snapshots are enabled.
    pub snapshots: Option<SnapshotConfig>,
    /// Format of the timestamp that prefixes each alert.
    pub time_format: TimeFormat,
    /// How long to run before exiting automatically.
    pub time_limit: Option<Duration>,
    /// Hashes of the raw settings, used to detect which keys changed since startup.
    pub key_hashes: KeyHashes,
}

/// Web server settings that are only available in `falco.yaml`.
#[derive(Debug, Clone, PartialEq)]
pub struct WebserverOptions {
    pub health_path: String,
    pub serves_metrics: bool,
    /// A PEM file containing the TLS certificate and key.
    pub certificate: Option<PathBuf>,
    /// Number of worker threads. One is enough for probes and scrapes.
    pub workers: usize,
}

impl Default for WebserverOptions {
    fn default() -> Self {
        Self {
            health_path: "/healthz".to_owned(),
            serves_metrics: true,
            certificate: None,
            workers: 1,
        }
    }
}

/// Periodic metrics snapshots, configured by the `metrics` section of `falco.yaml`.
#[derive(Debug, Clone, PartialEq)]
pub struct SnapshotConfig {
    pub interval: Duration,
    /// Whether to emit each snapshot as an alert.
    pub as_alert: bool,
    /// A file to append snapshots to, one JSON object per line.
    pub file: Option<PathBuf>,
    /// Key prefixes to omit from snapshots.
    pub omitted_prefixes: Vec<&'static str>,
    /// Whether to include keys whose value is 0.
    pub include_zeros: bool,
    /// Whether to report memory in megabytes instead of kilobytes.
    pub memory_in_megabytes: bool,
}

/// Rule sources and load options.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RulesConfig {
    /// Rule files and directories.
    pub files: Vec<PathBuf>,
    /// Sigma rule files, and directories to search recursively.
    pub sigma_files: Vec<PathBuf>,
    /// Whether to skip entries in `files` that don't exist.
    pub skip_missing: bool,
    /// Whether the built-in rules are loaded before `files`. If there are no other rules, the
    /// built-in rules are loaded regardless.
    pub builtin: bool,
    pub pull: Option<PullConfig>,
    /// Which rules are enabled, and what is added to their outputs.
    pub options: LoadOptions,
    /// Whether to reload the rules when a file changes.
    pub watch: bool,
    /// Configuration files to watch in addition to the rule files. If non-empty, a change to any
    /// watched file also reloads the rule settings.
    pub settings_files: Vec<PathBuf>,
    /// Whether to include the built-in Kubernetes audit rules.
    pub with_audit_rules: bool,
}

/// Settings for pulling rules from OCI registries. See `RawPull` for field descriptions.
#[derive(Debug, Clone, PartialEq)]
pub struct PullConfig {
    /// The artifacts to pull; never empty.
    pub artifacts: Vec<Reference>,
    pub files: Vec<String>,
    pub on_startup: bool,
    pub interval: Option<Duration>,
    pub credentials_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub plain_http: bool,
}

/// Settings for rule bundles from the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct BundlesConfig {
    /// Trusted signing keys. A bundle is accepted only if it's signed by one of them.
    pub public_keys: Vec<PublicKey>,
    /// The node's labels, including `hostname`.
    pub labels: Labels,
    /// The Kubernetes API server to fetch additional node labels from.
    pub kubernetes_api: Option<ApiServer>,
    /// Where the bundle is saved.
    pub directory: PathBuf,
}

/// Sources of Kubernetes audit events.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KubernetesAuditConfig {
    /// Listener for the API server's audit webhook.
    pub webhook: Option<WebhookConfig>,
    /// The API server's audit log file.
    pub file: Option<PathBuf>,
    /// Whether to also evaluate the events that are already in the file at startup.
    pub read_from_start: bool,
    /// Where to save the file's read position, if anywhere.
    pub state_directory: Option<PathBuf>,
    /// How long an input may go without events before it's reported as degraded.
    pub idle_timeout: Option<Duration>,
}

impl KubernetesAuditConfig {
    /// Returns whether any source of audit events is configured.
    pub fn is_enabled(&self) -> bool {
        self.webhook.is_some() || self.file.is_some()
    }
}

/// Listener for the API server's audit webhook.
#[derive(Debug, Clone, PartialEq)]
pub struct WebhookConfig {
    /// Address and port.
    pub listen: SocketAddr,
    /// URL path.
    pub path: String,
    /// `None` for plain HTTP.
    pub tls: Option<WebhookTls>,
    /// If set, clients must send the token in this file.
    pub bearer_token_file: Option<PathBuf>,
}

impl WebhookConfig {
    /// Returns whether other hosts can post events without credentials.
    pub fn is_open_to_network(&self) -> bool {
        !self.listen.ip().is_loopback()
            && self.bearer_token_file.is_none()
            && self.tls.as_ref().is_none_or(|tls| tls.client_ca.is_none())
    }
}

/// TLS settings for the audit webhook.
#[derive(Debug, Clone, PartialEq)]
pub struct WebhookTls {
    /// Server certificate.
    pub certificate: PathBuf,
    /// Private key.
    pub key: PathBuf,
    /// If set, clients must present a certificate issued by this CA.
    pub client_ca: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CaptureConfig {
    /// The event source.
    pub source: CaptureSource,
    /// Maximum events per second per cgroup while their ring buffer is nearly full. 0 means
    /// unlimited.
    pub cgroup_rate_limit: u32,
    /// Whether events that no rule can match are filtered in the kernel.
    pub kernel_filtering: bool,
    /// How to handle dropped events.
    pub event_drops: DropPolicy,
    /// Which processes to capture.
    pub scope: Scope,
}

/// DNS capture and name resolution settings. See `RawDns` for field descriptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsConfig {
    pub capture: bool,
    pub resolvers: Vec<ipnet::IpNet>,
    pub resolve_names_in_rules: bool,
}

/// The source of syscall events.
#[derive(Debug, Clone, PartialEq)]
pub enum CaptureSource {
    /// The BPF programs.
    Kernel {
        /// Size of the largest of the three ring buffers, in bytes. The other two are each half
        /// this size.
        ring_buffer_size: u32,
    },
    /// A file written by `tiercel-agent record`.
    Recording(PathBuf),
    /// No syscall capture or BPF programs. Equivalent to `nodriver` in `falco.yaml`.
    Disabled,
}

/// Settings for detecting tampering with the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelfProtectionConfig {
    /// Whether a BPF program inspects every syscall exit. This is the only way to detect debuggers,
    /// access to the agent's memory and file descriptors, and attempts to look up its BPF programs.
    pub syscalls: bool,
    /// Whether to block tampering with BPF LSM instead of just reporting it.
    pub enforce: bool,
}

/// Connection to the aggregators.
#[derive(Debug, Clone, PartialEq)]
pub struct UplinkConfig {
    /// `host:port` of each aggregator; never empty.
    pub aggregators: Vec<String>,
    /// The name to verify in aggregator certificates. `None` uses the host from the address.
    pub server_name: Option<String>,
    /// The agent's certificate and the cluster CA.
    pub tls: TlsFiles,
    pub join: Option<JoinConfig>,
    /// The on-disk queue of unacked alerts.
    pub spool: SpoolConfig,
    /// Output for critical alerts that are not acked in time.
    pub fallback: Option<FallbackConfig>,
}

/// Settings for the on-disk queue of unacked alerts.
#[derive(Debug, Clone, PartialEq)]
pub struct SpoolConfig {
    /// The spool directory.
    pub directory: PathBuf,
    /// Size limit in bytes. When it's exceeded, the oldest alerts are evicted, starting with the
    /// lowest priority.
    pub max_size: u64,
}

/// Output for critical alerts that are not acked in time.
#[derive(Debug, Clone, PartialEq)]
pub struct FallbackConfig {
    /// Time to wait for the ack.
    pub after: Duration,
    /// The fallback destination, with exactly one output enabled.
    pub output: OutputsConfig,
}

/// Local outputs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OutputsConfig {
    /// Standard output.
    pub stdout: Option<Format>,
    pub file: Option<FileOutput>,
    /// The local syslog.
    pub syslog: Option<SyslogOutput>,
    pub program: Option<ProgramOutput>,
    /// An HTTP server that receives each alert.
    pub http: Option<HttpOutput>,
    /// Listeners for Falco's gRPC API.
    pub grpc: Vec<GrpcOutput>,
    /// Which optional keys to include in JSON output.
    pub json_keys: JsonKeys,
}

/// A file that alerts are appended to.
#[derive(Debug, Clone, PartialEq)]
pub struct FileOutput {
    pub path: PathBuf,
    /// Format of each line.
    pub format: Format,
}

/// The local syslog.
#[derive(Debug, Clone, PartialEq)]
pub struct SyslogOutput {
    pub socket: PathBuf,
    /// Format of each message.
    pub format: Format,
}

/// A program that reads alerts from its standard input.
#[derive(Debug, Clone, PartialEq)]
pub struct ProgramOutput {
    /// Shell command.
    pub command: String,
    /// Whether to start the command once for all alerts instead of once per alert.
    pub keep_alive: bool,
    /// How long the command has to exit, or to read one line if `keep_alive` is set, before it's
    /// killed.
    pub timeout: Duration,
    /// Format of each line.
    pub format: Format,
}

/// A server that receives each alert as a POST request.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpOutput {
    /// URL, TLS, proxy and credentials.
    pub options: HttpOptions,
    /// Format of the body.
    pub format: Format,
}

impl HttpOutput {
    /// Validates the options and creates a client without connecting.
    pub fn client(&self) -> Result<HttpClient, OptionError> {
        self.options.client(&[CONTENT_TYPE.as_str()])
    }
}

/// A listener for Falco's gRPC API.
#[derive(Debug, Clone, PartialEq)]
pub enum GrpcOutput {
    /// A socket for local clients, without TLS.
    Unix(PathBuf),
    /// A TCP listener that requires client certificates.
    Tcp {
        /// Address and port.
        address: SocketAddr,
        /// The server certificate and the client CA.
        tls: TlsFiles,
    },
}

impl std::fmt::Display for GrpcOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp { address, .. } => address.fmt(f),
        }
    }
}

/// Alert output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Falco-compatible text, one alert per line.
    Text,
    /// Falco-compatible JSON, one alert per line.
    Json,
}

impl Config {
    /// Returns the directory for persistent state: the spool directory or, if no aggregators are
    /// configured, the state directory provided by systemd.
    pub fn state_directory(&self) -> Option<PathBuf> {
        let spool = self
            .uplink
            .as_ref()
            .map(|uplink| uplink.spool.directory.clone());
        spool.or_else(|| std::env::var_os("STATE_DIRECTORY").map(PathBuf::from))
    }

    /// Returns the journal settings if the agent keeps a journal. The journal records live activity
    /// on this node, so it's disabled unless the agent captures from the kernel.
    pub fn active_journal(&self) -> Option<&JournalConfig> {
        let is_live = matches!(self.capture.source, CaptureSource::Kernel { .. });
        self.journal.as_ref().filter(|_| is_live)
    }

    /// Returns whether any output spawns processes.
    pub fn spawns_processes(&self) -> bool {
        let fallback = self
            .uplink
            .as_ref()
            .and_then(|uplink| uplink.fallback.as_ref());
        self.outputs.program.is_some()
            || fallback.is_some_and(|fallback| fallback.output.program.is_some())
    }

    /// Loads the configuration from `path` and the environment. If `path` is `None`, reads the
    /// default file if it exists.
    pub fn load(path: Option<&Path>) -> anyhow::Result<Self> {
        let file = path.unwrap_or(Path::new(DEFAULT_PATH));
        let text = match std::fs::read_to_string(file) {
            Err(error) if path.is_none() && error.kind() == std::io::ErrorKind::NotFound => {
                String::new()
            }
            text => {
                text.with_context(|| format!("failed to read configuration {}", file.display()))?
            }
        };
        Self::from_text(file, &text)
    }

    /// Like [`Self::load`], as if `file` contained `text`.
    pub fn from_text(file: &Path, text: &str) -> anyhow::Result<Self> {
        Ok(Self::parse(
            &file.display().to_string(),
            text,
            environment(),
            &system_hostname(),
        )?)
    }

    /// Parses YAML and environment variables (such as `TIERCEL_AGENT__WEBSERVER__LISTEN`),
    /// reporting all errors together.
    pub fn parse(
        file: &str,
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
        hostname: &str,
    ) -> Result<Self, ConfigErrors> {
        let variables = Vec::from_iter(variables);
        let parse = || Document::parse(file, text, "TIERCEL_AGENT__", variables.clone());

        let mut document = parse();
        let raw: Option<raw::RawConfig> = document.read(&document.root());
        let config = raw.map(|mut raw| {
            let section = raw.response.take();
            let mut config = validate::validate(raw, hostname, &mut document);
            if let Some(section) = section {
                (config.response, config.response_directory) = response::read(&section, parse());
            }
            config
        });
        document.finish(config)
    }
}

/// Returns this machine's hostname.
pub fn system_hostname() -> String {
    nix::unistd::gethostname().map_or_else(
        |_| "localhost".to_owned(),
        |name| name.to_string_lossy().into_owned(),
    )
}

#[cfg(test)]
mod tests;
