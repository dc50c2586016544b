//! Configuration of the aggregator: `aggregator.yaml` and environment variables.
//!
//! The file has two parts. The sections of one node, such as listeners and certificates, are read
//! at the start and become a [`Config`]. The sections that all members share, such as routes and
//! receivers, become a [`SharedConfig`]. The cluster replicates them, and they can change at any
//! time; [`CurrentConfig`] holds the version in use. A file may omit all shared sections, unless it
//! founds the cluster.
//!
//! Start with [`Config::parse`]. `raw.rs` describes the file as it is written, `validate.rs` checks
//! it and applies the defaults, and [`sync`] keeps the file and the cluster in step.

mod in_use;
mod last_valid;
mod raw;
mod secrets;
mod shared;
pub mod sync;
#[cfg(test)]
mod tests;
mod time_intervals;
mod validate;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ipnet::IpNet;
use tiercel_alert::Text;
use tiercel_certs::KeyPairFiles;
use tiercel_config::{ConfigErrors, ConfigWarning, Document, KeyHashes, environment};
use tiercel_history::{ClickHouseOptions, Retention};
use tiercel_http_client::HttpOptions;
use tiercel_notify::AlertTemplate;
use tiercel_raft::{Member, NodeId};
use tiercel_state::Access;
use tiercel_tls::{ClientRole, TlsFiles};
use tracing::warn;

use self::raw::{RawConfig, RawSharedConfig};

pub use in_use::SharedCheck;
pub use secrets::SecretFiles;
pub use shared::{ConfigStatus, CurrentConfig, SharedConfig, Watchdog};

/// The configuration file that is read if no other one is given.
pub const DEFAULT_PATH: &str = "/etc/tiercel/aggregator.yaml";

/// The default of `data_dir`.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/tiercel/aggregator";

/// What the names of environment variables with settings begin with.
const VARIABLE_PREFIX: &str = "TIERCEL_AGGREGATOR__";

/// The validated configuration, with defaults.
#[derive(Debug, Clone)]
pub struct Config {
    /// ID of this node; `None` if the cluster assigns it.
    pub node_id: Option<NodeId>,
    /// Name of this node; `None` for the name in its certificate.
    pub node_name: Option<String>,
    /// Directory for all persistent data.
    pub data_dir: PathBuf,
    /// Listeners.
    pub listen: Listen,
    /// Certificate of the HTTP input; `None` for plain HTTP.
    pub http_input_tls: Option<HttpInputTls>,
    /// Output fields that are added to each alert.
    pub custom_fields: BTreeMap<String, String>,
    /// Tags that are added to each alert.
    pub custom_tags: Vec<String>,
    /// Output fields that are made from each alert.
    pub templated_fields: Vec<(Text, Arc<AlertTemplate>)>,
    /// Replaces brackets in the names of output fields.
    pub bracket_replacer: Option<String>,
    pub http_input_token_file: Option<PathBuf>,
    /// Masks the secrets in the alerts of the HTTP input; `None` if redaction is disabled.
    pub http_input_redactor: Option<tiercel_alert::Redactor>,
    pub tls: TlsFiles,
    /// Key of a CA in `tls.ca`, with which this node renews its own certificate.
    pub ca_key_file: Option<PathBuf>,
    /// CA that issues certificates to agents, if this node has one.
    pub agent_ca: Option<AgentCaSettings>,
    /// Members and timeouts of the cluster.
    pub cluster: Cluster,
    /// Limits for stored alerts.
    pub retention: Retention,
    /// Where alerts are searched; `None` for the history of this node.
    pub clickhouse: Option<ClickHouseOptions>,
    /// Backups, if any are written.
    pub backups: Option<Schedule>,
    /// Ways to authenticate to the REST API.
    pub api: ApiSettings,
    /// Warnings for operators from the author of the file, such as the Helm chart.
    pub notes: Vec<String>,
    /// The whole file.
    pub text: String,
    /// The sections that all members share.
    pub shared: Arc<SharedConfig>,
    /// Hashes of the values in this node's own sections, to find out which keys have changed since
    /// the start.
    pub keys: KeyHashes,
    /// Values that are valid, but probably mistakes.
    pub warnings: Vec<ConfigWarning>,
    /// The errors in the file, if the node [starts in spite of them](Self::load_for_start).
    pub file_errors: Vec<String>,
}

/// The section `agent_ca`, without its token.
#[derive(Debug, Clone)]
pub struct AgentCaSettings {
    pub files: KeyPairFiles,
    /// How long after its expiration a certificate is still renewed.
    pub renewal_grace: Duration,
    pub kubernetes: Option<KubernetesSettings>,
}

/// The Kubernetes cluster whose nodes may join.
#[derive(Debug, Clone)]
pub struct KubernetesSettings {
    /// The name by which Kubernetes knows the service account of the agents.
    pub agent_user: String,
    pub api_server: HttpOptions,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpInputTls {
    pub cert_file: PathBuf,
    /// Private key.
    pub key_file: PathBuf,
    /// CA of the senders; `None` if they need no certificate.
    pub client_ca_file: Option<PathBuf>,
}

/// Ways to authenticate to the REST API, besides client certificates and the users of the cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApiSettings {
    /// Bearer tokens.
    pub tokens: Vec<ApiToken>,
    /// File with the agent token to preload.
    pub agent_token_file: Option<PathBuf>,
    /// Name of the first user; `None` for the default.
    pub admin_name: Option<String>,
    /// File with the password of the first user; `None` for a one-time link.
    pub admin_password_file: Option<PathBuf>,
    /// Reverse proxies.
    pub proxy: ApiProxy,
    /// OpenID Connect provider.
    pub oidc: Option<OidcSettings>,
}

/// An OpenID Connect provider.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OidcSettings {
    /// Name for the login page.
    pub name: String,
    pub issuer_url: String,
    /// CA of the provider; `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    pub client_id: String,
    /// Secret of this client; `None` for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// Requested scopes.
    pub scopes: Vec<String>,
    /// Claim with the name that is shown.
    pub user_claim: Option<String>,
    /// Claim with the groups of the user.
    pub groups_claim: String,
    /// The permissions of groups. A user gets those of the first entry for any of their groups.
    pub roles: Vec<OidcRole>,
}

/// Permissions of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcRole {
    /// The group; `None` for all users.
    pub group: Option<String>,
    /// Permissions.
    pub access: Access,
}

/// Reverse proxies whose headers are trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApiProxy {
    /// The addresses or networks of the proxies.
    pub addresses: Vec<IpNet>,
    /// Header with the user that a proxy has authenticated.
    pub user_header: Option<String>,
}

/// A bearer token for the REST API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiToken {
    /// Name of the person or program, as shown in the audit log.
    pub name: String,
    /// Determines the permissions.
    pub role: ClientRole,
    pub token_file: PathBuf,
}

/// When and where backups are written: the section `backup`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// `interval`: time between backups.
    pub interval: Duration,
    /// `directory`: where backups are written.
    pub directory: PathBuf,
    /// `keep`: how many old backups are kept.
    pub keep: BackupRetention,
    pub include_history: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupRetention {
    /// Keeps this many of the newest backups.
    Newest(usize),
    /// Keeps backups up to this age, and always the newest one.
    For(Duration),
}

/// `host:port` of each listener. With port 0, the system chooses the port, and the log contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    pub ingest: String,
    /// The listener for the other members.
    pub raft: String,
    /// Falco's HTTP output, and metrics.
    pub http_input: String,
    /// REST API and web UI.
    pub api: String,
    /// REST API and web UI without TLS, for a proxy that terminates TLS.
    pub api_http: Option<String>,
}

/// Members and timeouts of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Whether a new node may form the cluster.
    pub bootstrap: bool,
    /// File with the join token of a node that joins an existing cluster.
    pub join_token_file: Option<PathBuf>,
    /// Members of a new cluster; empty for this node alone, at the addresses of its listeners.
    pub members: BTreeMap<NodeId, Member>,
    /// Time between heartbeats of the leader.
    pub heartbeat_interval: Duration,
    /// Shortest time without contact to the leader after which a node becomes a candidate.
    pub election_timeout_min: Duration,
    /// Longest time without contact to the leader after which a node becomes a candidate.
    pub election_timeout_max: Duration,
    /// Time between comparisons of state checksums.
    pub checksum_interval: Duration,
}

impl Config {
    /// Reads the file and the environment.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("failed to read configuration {}", path.display()))?;
        Ok(Self::parse(path, &text, environment())?)
    }

    /// Reads a text and environment variables (`TIERCEL_AGGREGATOR__LISTEN__API`) and reports all
    /// errors at once.
    pub fn parse(
        path: &Path,
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        let mut document = Document::parse(
            &path.display().to_string(),
            text,
            VARIABLE_PREFIX,
            variables,
        );

        let root = document.root();
        let sections = if has_shared_sections(&document) {
            let raw = document.read_both(&root);
            raw.map(|(own, shared)| (own, validate::validate_shared(shared, &mut document)))
        } else {
            let own = document.read_part::<RawConfig, RawSharedConfig>(&root);
            if own.as_ref().is_some_and(|own| own.cluster.bootstrap) {
                let message = "missing key `route`, which a member with `cluster.bootstrap` needs";
                document.error(&root, message);
            }
            own.map(|own| (own, SharedConfig::absent()))
        };

        let config = sections.map(|(own, shared)| Config {
            text: text.to_owned(),
            ..validate::validate(own, shared, &mut document)
        });
        document.finish(config)
    }

    /// Logs values that are probably mistakes.
    pub fn log_warnings(&self) {
        for warning in &self.warnings {
            warn!(warning = warning.line, "configuration has a warning");
        }
        for note in &self.notes {
            warn!(note, "configuration has a note");
        }
    }
}

fn has_shared_sections(document: &Document) -> bool {
    !document.part::<RawSharedConfig>().values.is_empty()
}

/// Reads the sections that all members share, and ignores all others. An error in one receiver,
/// such as a file that this node lacks, leaves the rest of the configuration usable.
pub fn read_shared(
    file: &str,
    text: &str,
) -> (Option<SharedConfig>, ConfigErrors, Vec<ConfigWarning>) {
    let mut document = Document::parse(file, text, "", []);
    let raw = document.read_part::<RawSharedConfig, RawConfig>(&document.root());
    let config = raw.map(|raw| validate::validate_shared(raw, &mut document));
    let warnings = document.warnings();
    (config, document.into_errors(), warnings)
}
