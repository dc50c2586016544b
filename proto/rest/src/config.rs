//! The configuration that all members share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The shared configuration's top-level settings. All others belong in `aggregator.yaml`.
pub const SHARED_CONFIG_KEYS: [&str; 14] = [
    "agents",
    "backup",
    "dedup",
    "external_url",
    "history",
    "http_input",
    "inhibit_rules",
    "lists",
    "oidc",
    "rate_limit",
    "receivers",
    "route",
    "time_intervals",
    "watchdog",
];

/// How to change a configuration that a file owns.
pub const FILE_OWNER_HINT: &str = "edit that file on each member (with Helm, set `aggregator.config`), or run `tiercelctl config \
     owner api`";

/// A version of the shared configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigVersion {
    /// The version number, starting at 1.
    pub version: u64,
    /// When the version was applied.
    pub at: String,
    /// Who applied the version: a user, or the member whose copy of the owning file changed.
    pub author: String,
    /// The keys that changed since the previous version.
    pub changes: String,
    /// A digest of the content that ignores formatting and comments.
    pub digest: String,
    /// Whether the content is still stored, which allows the version to be reapplied.
    pub stored: bool,
}

/// The version history of the shared configuration, newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigVersions {
    /// The versions.
    pub versions: Vec<ConfigVersion>,
}

/// Selects a version of the shared configuration.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigQuery {
    /// The version number. Defaults to the current version.
    pub version: Option<u64>,
}

/// The shared configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Config {
    /// The version number.
    pub version: u64,
    /// The YAML text, without a `version` key.
    pub text: String,
    /// The file that owns this version, or null if the API owns it.
    pub owner_file: Option<String>,
    /// The version that the responding member is using to route alerts.
    pub active_version: u64,
    /// The directory in which each stored secret is a file with the secret's name.
    pub secrets_directory: String,
}

/// Stores a secret for use in the shared configuration, or rotates the secret with this name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The secret's name, which can contain letters, digits, `-` and `_`.
    pub name: String,
    /// The secret, such as a webhook URL. Must not be empty.
    pub secret: crate::Secret,
}

/// The location of a stored secret, which is the same on every member. A secret is deleted after a
/// week if it isn't referenced by any stored version of the configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StoredSecret {
    /// The path to use in a configuration key such as `url_file`.
    pub file: String,
    /// False if the secret already had this value.
    pub changed: bool,
}

/// Applies a configuration to the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewConfig {
    /// The complete shared configuration, as YAML. A `version` key works like `base_version`.
    pub text: String,
    /// The filename to show in error messages.
    #[serde(default)]
    pub file: String,
    /// Only validate the configuration, without applying it.
    #[serde(default)]
    pub dry_run: bool,
    /// The version that the edit is based on. The request fails with 409 if this is not the current
    /// version. Required if the change has `removals`.
    #[serde(default)]
    pub base_version: Option<u64>,
}

/// The only source that can change the shared configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConfigOwner {
    /// The REST API and `tiercelctl`.
    Api,
    /// The file that `cluster.config_file` names.
    File,
}

/// Sets the shared configuration's owner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewConfigOwner {
    /// The new owner. With `file`, the responding member's copy replaces the configuration.
    pub owner: ConfigOwner,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// The version to replace. The request fails with 409 if this is not the current version.
    /// Required if the change has `removals`.
    #[serde(default)]
    pub base_version: Option<u64>,
}

/// Result of applying a configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigChange {
    /// The current version number.
    pub version: u64,
    /// The keys that changed. Empty if the configuration is identical to the current one.
    pub changes: Vec<String>,
    /// What the change takes away, such as a receiver, backups or part of the retention period.
    pub removals: Vec<String>,
    /// Whether a person should see the changes and confirm the `removals`, because the request named
    /// no base version or a remaining receiver would stop getting alerts. A dry run also tests the
    /// new routes on the last day's alerts.
    pub needs_review: bool,
    /// The submitted configuration, without a `version` key.
    pub text: String,
    /// Warnings about values that are valid but probably unintended.
    pub warnings: Vec<String>,
}
