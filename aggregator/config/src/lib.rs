//! Aggregator configuration: `aggregator.yaml` and environment variables.
//!
//! The file has two parts. Member-specific sections, such as listeners and certificates, are read
//! at startup into a [`Config`]. Shared sections, such as routes and receivers, become a
//! [`SharedConfig`], which the cluster replicates and can change at any time. [`CurrentConfig`]
//! holds the active version. A file may omit the shared sections unless it bootstraps the cluster.
//!
//! Start with [`Config::parse`].
//!
//! # Modules
//!
//! - `raw` defines the file format, and `validate` checks it and applies defaults.
//! - `shared` provides the active shared configuration to the rest of the aggregator.
//! - [`sync`] submits file changes to the cluster and activates each new version.
//! - `last_valid` lets a member start with an invalid file.
//! - `shared_cache` saves the active version to disk for `tiercel-aggregator check`.
//! - `directories` confines and watches the files that the shared configuration names.
//! - `secrets` keeps receiver secrets out of the Raft log by storing them as files, which members
//!   copy from each other.

mod directories;
mod last_valid;
mod raw;
mod secrets;
mod shared;
mod shared_cache;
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
use tiercel_raft::{Member, MemberId};
use tiercel_state::Access;
use tiercel_tls::{ClientRole, TlsFiles};
use tracing::warn;

use self::raw::{RawConfig, RawSharedConfig};

pub use directories::{Directories, WatchedFiles};
pub use secrets::SecretFiles;
pub use shared::{ConfigStatus, CurrentConfig, SharedConfig, Watchdog};
pub use shared_cache::SharedCheck;

/// The default configuration file.
pub const DEFAULT_PATH: &str = "/etc/tiercel/aggregator.yaml";

/// The default `data_dir`.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/tiercel/aggregator";

/// Prefix for environment variables that override settings.
const ENV_PREFIX: &str = "TIERCEL_AGGREGATOR__";

/// The validated configuration, with defaults applied.
#[derive(Debug, Clone)]
pub struct Config {
    /// This member's ID, or `None` to let the cluster assign one.
    pub member_id: Option<MemberId>,
    /// This member's name, or `None` to use the name in its certificate.
    pub member_name: Option<String>,
    /// Directory for all persistent data.
    pub data_dir: PathBuf,
    /// The paths that the shared configuration may use.
    pub directories: Arc<Directories>,
    /// Listen addresses.
    pub listen: Listen,
    /// TLS settings for the HTTP input, or `None` for plain HTTP.
    pub http_input_tls: Option<HttpInputTls>,
    /// Output fields added to every alert.
    pub custom_fields: BTreeMap<String, String>,
    /// Tags added to every alert.
    pub custom_tags: Vec<String>,
    /// Output fields rendered from a template for each alert.
    pub templated_fields: Vec<(Text, Arc<AlertTemplate>)>,
    /// Replacement for brackets in output field names.
    pub bracket_replacer: Option<String>,
    pub http_input_token_file: Option<PathBuf>,
    /// Redacts secrets in HTTP input alerts. `None` if redaction is disabled.
    pub http_input_redactor: Option<tiercel_alert::Redactor>,
    pub tls: TlsFiles,
    /// Private key for a CA in `tls.ca`, which this member uses to renew its own certificate.
    pub ca_key_file: Option<PathBuf>,
    /// The CA that issues agent certificates, if this member has one.
    pub agent_ca: Option<AgentCaSettings>,
    /// Cluster membership and timeouts.
    pub cluster: Cluster,
    /// Alert retention limits.
    pub retention: Retention,
    /// The ClickHouse search backend, or `None` to search this member's local history.
    pub clickhouse: Option<ClickHouseOptions>,
    /// The backup schedule, if backups are enabled.
    pub backups: Option<BackupSchedule>,
    /// REST API authentication.
    pub api: ApiSettings,
    /// In bytes.
    pub memory_limit: Option<u64>,
    /// Warnings for the operator, supplied by whatever generated the file, such as the Helm chart.
    pub notes: Vec<String>,
    /// The full contents of the file.
    pub text: String,
    /// The sections that all members share.
    pub shared: Arc<SharedConfig>,
    /// Hashes of the member-specific values, used to detect which keys have changed since startup.
    pub key_hashes: KeyHashes,
    /// Warnings about values that are valid but probably unintended.
    pub warnings: Vec<ConfigWarning>,
    /// Errors in the file, if the member [started despite them](Self::load_for_startup).
    pub file_errors: Vec<String>,
}

/// The `agent_ca` section, except for `token_file`, which is stored in [`ApiSettings`].
#[derive(Debug, Clone)]
pub struct AgentCaSettings {
    pub files: KeyPairFiles,
    /// How long after its expiry a certificate can still be renewed.
    pub renewal_grace: Duration,
    pub kubernetes: Option<KubernetesSettings>,
}

/// The Kubernetes cluster whose nodes may join.
#[derive(Debug, Clone)]
pub struct KubernetesSettings {
    /// The Kubernetes username of the agents' service account.
    pub agent_user: String,
    pub api_server: HttpOptions,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpInputTls {
    pub cert_file: PathBuf,
    /// The private key for `cert_file`.
    pub key_file: PathBuf,
    /// CA for verifying senders, or `None` if client certificates aren't required.
    pub client_ca_file: Option<PathBuf>,
}

/// REST API authentication methods other than client certificates and cluster user accounts.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApiSettings {
    /// Bearer tokens.
    pub tokens: Vec<ApiToken>,
    /// File containing a join token for agents, which this member registers with the cluster at
    /// startup.
    pub agent_token_file: Option<PathBuf>,
    /// The initial admin's name, or `None` for the default.
    pub admin_name: Option<String>,
    /// File containing the initial admin's password, or `None` to use a one-time link.
    pub admin_password_file: Option<PathBuf>,
    /// Reverse proxies.
    pub proxy: ApiProxy,
    /// OpenID Connect provider.
    pub oidc: Option<OidcSettings>,
}

/// An OpenID Connect provider.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OidcSettings {
    /// Name shown on the login page.
    pub name: String,
    pub issuer_url: String,
    /// The provider's CA, or `None` to use the system trust store.
    pub ca_file: Option<PathBuf>,
    pub client_id: String,
    /// File containing the client secret, or `None` for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// Requested scopes.
    pub scopes: Vec<String>,
    /// Claim that contains the user's display name.
    pub user_claim: Option<String>,
    /// Claim that contains the user's groups.
    pub groups_claim: String,
    /// Maps groups to permissions. The first entry that matches any of the user's groups wins.
    pub roles: Vec<OidcRole>,
}

/// The permissions granted to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcRole {
    /// The group, or `None` to match all users.
    pub group: Option<String>,
    /// The role and scope to grant.
    pub access: Access,
}

/// Reverse proxies whose headers are trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApiProxy {
    /// Proxy addresses or networks.
    pub addresses: Vec<IpNet>,
    /// Header that contains the username authenticated by the proxy.
    pub user_header: Option<String>,
}

/// A bearer token for the REST API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiToken {
    /// Name of the user or integration, as shown in the audit log.
    pub name: String,
    /// The role that the token grants.
    pub role: ClientRole,
    pub token_file: PathBuf,
}

/// The `backup` section: when and where backups are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSchedule {
    /// Time between backups.
    pub interval: Duration,
    /// Directory that backups are written to.
    pub directory: PathBuf,
    /// Which old backups to keep.
    pub keep: BackupRetention,
    pub include_history: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupRetention {
    /// Keeps this many of the newest backups.
    Newest(usize),
    /// Keeps backups up to this age. The newest backup is always kept.
    MaxAge(Duration),
}

/// Listen addresses, as `host:port`. With port 0, the OS picks a port, which is then logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    pub ingest: String,
    /// Address for connections from other members.
    pub raft: String,
    /// Address for Falco's HTTP output and for metrics.
    pub http_input: String,
    /// Address for the REST API and web UI.
    pub api: String,
    /// Plain HTTP address for the REST API and web UI, for use behind a TLS-terminating proxy.
    pub api_http: Option<String>,
}

/// Cluster membership and timeouts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Whether a new member may bootstrap the cluster.
    pub bootstrap: bool,
    /// File containing the token for joining an existing cluster.
    pub join_token_file: Option<PathBuf>,
    /// A new cluster's initial members. If the map is empty, this member forms a single-member
    /// cluster and advertises its listen addresses.
    pub members: BTreeMap<MemberId, Member>,
    /// Time between leader heartbeats.
    pub heartbeat_interval: Duration,
    /// Minimum time without leader contact before a member starts an election.
    pub election_timeout_min: Duration,
    /// Maximum time without leader contact before a member starts an election.
    pub election_timeout_max: Duration,
    /// Time between state checksum comparisons.
    pub checksum_interval: Duration,
}

impl Config {
    /// Reads the file and the environment.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("failed to read configuration {}", path.display()))?;
        Ok(Self::parse(path, &text, environment())?)
    }

    /// Parses `text` with environment overrides such as `TIERCEL_AGGREGATOR__LISTEN__API`. Reports
    /// every error, not just the first.
    pub fn parse(
        path: &Path,
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        let mut document =
            Document::parse(&path.display().to_string(), text, ENV_PREFIX, variables);

        let root = document.root();
        let sections = if has_shared_sections(&document) {
            let raw = document.read_both(&root);
            raw.map(|(local, shared)| {
                let directories = validate::directories(&local, &document);
                (
                    local,
                    validate::validate_shared(shared, &directories, &mut document),
                )
            })
        } else {
            let local = document.read_part::<RawConfig, RawSharedConfig>(&root);
            if local.as_ref().is_some_and(|local| local.cluster.bootstrap) {
                let message =
                    "missing key `route`, which is required when `cluster.bootstrap` is set";
                document.error(&root, message);
            }
            local.map(|local| (local, SharedConfig::absent()))
        };

        let config = sections.map(|(local, shared)| Config {
            text: text.to_owned(),
            ..validate::validate(local, shared, &mut document)
        });
        document.finish(config)
    }

    /// Logs the configuration's warnings and notes.
    pub fn log_warnings(&self) {
        for warning in &self.warnings {
            warn!(warning = warning.line, "configuration warning");
        }
        for note in &self.notes {
            warn!(note, "configuration note");
        }
    }
}

fn has_shared_sections(document: &Document) -> bool {
    !document.part::<RawSharedConfig>().values.is_empty()
}

/// Parses only the shared sections. An error in one receiver, such as a file that is missing on
/// this member, leaves the rest of the configuration usable.
pub fn read_shared(
    file: &str,
    text: &str,
    directories: &Directories,
) -> (Option<SharedConfig>, ConfigErrors, Vec<ConfigWarning>) {
    let mut document = Document::parse(file, text, "", []);
    let raw = document.read_part::<RawSharedConfig, RawConfig>(&document.root());
    let config = raw.map(|raw| validate::validate_shared(raw, directories, &mut document));
    let warnings = document.warnings();
    (config, document.into_errors(), warnings)
}
