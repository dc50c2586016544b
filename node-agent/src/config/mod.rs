//! Configuration of the agent: `agent.yaml` and environment variables.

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

/// Read if no other file is given.
pub const DEFAULT_PATH: &str = "/etc/tiercel/agent.yaml";

/// Where lists of indicators are read from by default. Unlike other paths, this one need not exist.
pub const DEFAULT_INDICATORS: &str = "/etc/tiercel/indicators.d";

/// The validated configuration, with defaults.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Host name in alerts.
    pub node_name: String,
    /// Rules that events are tested against.
    pub rules: RulesConfig,
    /// Rules from the cluster, if the agent accepts them.
    pub bundles: Option<BundlesConfig>,
    /// Threads that evaluate rules; `None` for one per core, with a limit.
    pub threads: Option<NonZeroUsize>,
    pub capture: CaptureConfig,
    pub dns: DnsConfig,
    /// How long an alert waits for the hashes of its executable and script; zero for no hashes.
    pub hash_timeout: Duration,
    /// Files with lists of indicators, and directories of them.
    pub indicator_files: Vec<PathBuf>,
    /// Audit events of a Kubernetes API server.
    pub kubernetes_audit: KubernetesAuditConfig,
    /// Container metadata.
    pub containers: ContainerOptions,
    /// Connection to the aggregators, if there are any.
    pub uplink: Option<UplinkConfig>,
    /// The record of what processes did, unless it is disabled. See [`Self::active_journal`].
    pub journal: Option<JournalConfig>,
    /// What the agent may do about an alert.
    pub response: ResponseSection,
    /// The directory of the responder. It is set even if response is off, so that the actions of an
    /// earlier responder can be listed and undone.
    pub response_directory: PathBuf,
    /// Local outputs.
    pub outputs: OutputsConfig,
    /// Masks the secrets in alerts; `None` if redaction is disabled.
    pub redactor: Option<tiercel_alert::Redactor>,
    /// Detection of access to the agent.
    pub self_protection: SelfProtectionConfig,
    /// Address of the web server, if there is one.
    pub webserver_listen: Option<SocketAddr>,
    pub webserver: WebserverOptions,
    /// Snapshots of the metrics, if they are enabled.
    pub snapshots: Option<SnapshotConfig>,
    /// Format of the time at the start of an alert.
    pub time_format: TimeFormat,
    /// The agent stops by itself after this time.
    pub time_limit: Option<Duration>,
    /// Hashes of the keys as written, to find out which keys have changed since the start.
    pub keys: KeyHashes,
}

/// The settings of the web server that only `falco.yaml` has.
#[derive(Debug, Clone, PartialEq)]
pub struct WebserverOptions {
    pub health_path: String,
    pub serves_metrics: bool,
    /// A PEM file with the certificate and the key, for TLS.
    pub certificate: Option<PathBuf>,
    /// Threads; one is enough for probes and scrapes.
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

/// Periodic snapshots of the metrics: the section `metrics` in `falco.yaml`.
#[derive(Debug, Clone, PartialEq)]
pub struct SnapshotConfig {
    pub interval: Duration,
    /// Whether each snapshot is an alert.
    pub as_alert: bool,
    /// The file to which each snapshot is appended as a line of JSON.
    pub file: Option<PathBuf>,
    /// Prefixes of the keys that are left out of a snapshot.
    pub omitted: Vec<&'static str>,
    /// Whether keys with the value 0 are included.
    pub with_zeros: bool,
    /// Whether memory is in megabytes instead of kilobytes.
    pub in_megabytes: bool,
}

/// Rules that events are tested against.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RulesConfig {
    /// Rule files, and directories of them.
    pub files: Vec<PathBuf>,
    /// Sigma files, and directories that have them at any depth.
    pub sigma_files: Vec<PathBuf>,
    /// Whether the agent runs without those entries of `files` that do not exist.
    pub skip_missing: bool,
    /// Whether the built-in rules are loaded before `files`. If there are no other rules, the
    /// built-in rules are loaded regardless.
    pub builtin: bool,
    pub pull: Option<PullConfig>,
    /// Which rules are enabled, and what is added to their outputs.
    pub options: LoadOptions,
    /// Reload when a file changes.
    pub watch: bool,
    /// Configuration files that are watched in addition to the rule files. If there are any, each
    /// change of a watched file reloads the settings of the rules too.
    pub settings_files: Vec<PathBuf>,
    /// Whether the built-in rules include those for Kubernetes audit events.
    pub with_audit: bool,
}

/// Rules from OCI registries. `RawPull` describes the fields.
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

/// Rules from the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct BundlesConfig {
    /// The trusted keys. A bundle is accepted only if one of these keys has signed it.
    pub public_keys: Vec<PublicKey>,
    /// Labels of the node, including `hostname`.
    pub labels: Labels,
    /// The API server from which further labels of the node are read.
    pub kubernetes_api: Option<ApiServer>,
    /// Where the bundle is saved.
    pub directory: PathBuf,
}

/// Sources of Kubernetes audit events.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KubernetesAuditConfig {
    /// Listener for the audit webhook of the API server.
    pub webhook: Option<WebhookConfig>,
    /// Audit log file of the API server.
    pub file: Option<PathBuf>,
    /// Whether the events that are in the file at the start are evaluated too.
    pub reads_old_events: bool,
}

impl KubernetesAuditConfig {
    /// Returns whether any source of audit events is configured.
    pub fn is_on(&self) -> bool {
        self.webhook.is_some() || self.file.is_some()
    }
}

/// Listener for the audit webhook of an API server.
#[derive(Debug, Clone, PartialEq)]
pub struct WebhookConfig {
    /// Address and port.
    pub listen: SocketAddr,
    /// URL path.
    pub path: String,
    /// `None` for plain HTTP.
    pub tls: Option<WebhookTls>,
}

/// Certificate of the audit webhook.
#[derive(Debug, Clone, PartialEq)]
pub struct WebhookTls {
    /// Server certificate.
    pub certificate: PathBuf,
    /// Private key.
    pub key: PathBuf,
    /// If set, clients need a certificate of this CA.
    pub client_ca: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CaptureConfig {
    /// Where events come from.
    pub source: CaptureSource,
    /// File events per second and cgroup while the ring buffer is nearly full; 0 for no limit.
    pub cgroup_rate_limit: u32,
    /// Whether events that no rule can match are filtered in the kernel.
    pub kernel_filtering: bool,
    /// Reaction to dropped events.
    pub event_drops: DropPolicy,
    /// The part of the machine to capture.
    pub scope: Scope,
}

/// Capture of DNS, and the names of addresses. `RawDns` describes the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsConfig {
    pub capture: bool,
    pub resolvers: Vec<ipnet::IpNet>,
    pub resolve_names_in_rules: bool,
}

/// Where events come from.
#[derive(Debug, Clone, PartialEq)]
pub enum CaptureSource {
    /// The BPF programs.
    Kernel {
        /// Bytes of the largest ring buffer; the two others have half of it each.
        ring_buffer_size: u32,
    },
    /// A file written by `tiercel-agent record`.
    Recording(PathBuf),
    /// No system calls, and no BPF programs: `nodriver` in `falco.yaml`.
    Nothing,
}

/// Detection of access to the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelfProtectionConfig {
    /// Whether a BPF program checks the end of each system call: the only way to detect debuggers,
    /// access to the memory and file descriptors of the agent, and queries for its BPF programs.
    pub syscalls: bool,
    /// Whether accesses are denied with BPF LSM, and not only reported.
    pub enforce: bool,
}

/// Connection to the aggregators.
#[derive(Debug, Clone, PartialEq)]
pub struct UplinkConfig {
    /// `host:port` of each aggregator; never empty.
    pub aggregators: Vec<String>,
    /// Name in the certificates of the aggregators; `None` for the host in the address.
    pub server_name: Option<String>,
    /// Certificate of this agent and CA of the cluster.
    pub tls: TlsFiles,
    pub join: Option<JoinConfig>,
    /// Alerts on disk until they are acked.
    pub spool: SpoolConfig,
    /// Output for critical alerts that are not acked in time.
    pub fallback: Option<FallbackConfig>,
}

/// Alerts on disk until they are acked.
#[derive(Debug, Clone, PartialEq)]
pub struct SpoolConfig {
    /// The directory of the spool files.
    pub directory: PathBuf,
    /// Above this number of bytes, the oldest alerts are evicted, those with a low priority first.
    pub max_size: u64,
}

/// Output for critical alerts that are not acked in time.
#[derive(Debug, Clone, PartialEq)]
pub struct FallbackConfig {
    /// Time to wait for the ack.
    pub after: Duration,
    /// The fallback output. Exactly one of the outputs in it is enabled.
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
    /// Listeners of Falco's gRPC API.
    pub grpc: Vec<GrpcOutput>,
    /// Optional keys of JSON lines.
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
    /// Start the command once for all alerts instead of once per alert.
    pub keep_alive: bool,
    /// Time for one run or, with `keep_alive`, for reading one line, before the command is killed.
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
    /// Checks the options and creates a client, without connecting.
    pub fn client(&self) -> Result<HttpClient, OptionError> {
        self.options.client(&[CONTENT_TYPE.as_str()])
    }
}

/// Where Falco's gRPC API is served.
#[derive(Debug, Clone, PartialEq)]
pub enum GrpcOutput {
    /// A socket for local clients, without TLS.
    Unix(PathBuf),
    /// A port for clients with a certificate.
    Tcp {
        /// Address and port.
        address: SocketAddr,
        /// Our certificate, and the CA of the clients.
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

/// Format of an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Falco's text line.
    Text,
    /// Falco's JSON line.
    Json,
}

impl Config {
    /// Returns the directory for files that outlive the agent: the directory of the spool or,
    /// without an uplink, the state directory that systemd provides.
    pub fn state_directory(&self) -> Option<PathBuf> {
        let spool = self
            .uplink
            .as_ref()
            .map(|uplink| uplink.spool.directory.clone());
        spool.or_else(|| std::env::var_os("STATE_DIRECTORY").map(PathBuf::from))
    }

    /// Returns the settings of the journal if the agent keeps one. There is no journal while a
    /// capture file is replayed, because its events do not happen on this node now.
    pub fn active_journal(&self) -> Option<&JournalConfig> {
        let is_live = matches!(self.capture.source, CaptureSource::Kernel { .. });
        self.journal.as_ref().filter(|_| is_live)
    }

    /// Returns whether any output starts programs.
    pub fn starts_programs(&self) -> bool {
        let fallback = self
            .uplink
            .as_ref()
            .and_then(|uplink| uplink.fallback.as_ref());
        self.outputs.program.is_some()
            || fallback.is_some_and(|fallback| fallback.output.program.is_some())
    }

    /// Reads the file, or the default one if it exists, and the environment.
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
        Ok(Self::parse(
            &file.display().to_string(),
            &text,
            environment(),
            &host_name(),
        )?)
    }

    /// Reads a text and environment variables (`TIERCEL_AGENT__WEBSERVER__LISTEN`) and reports all
    /// errors at once.
    pub fn parse(
        file: &str,
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
        host_name: &str,
    ) -> Result<Self, ConfigErrors> {
        let variables = Vec::from_iter(variables);
        let parse = || Document::parse(file, text, "TIERCEL_AGENT__", variables.clone());

        let mut document = parse();
        let raw: Option<raw::RawConfig> = document.read(&document.root());
        let config = raw.map(|mut raw| {
            let section = raw.response.take();
            let mut config = validate::validate(raw, host_name, &mut document);
            if let Some(section) = section {
                (config.response, config.response_directory) = response::read(&section, parse());
            }
            config
        });
        document.finish(config)
    }
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    nix::unistd::gethostname().map_or_else(
        |_| "localhost".to_owned(),
        |name| name.to_string_lossy().into_owned(),
    )
}

#[cfg(test)]
mod tests;
