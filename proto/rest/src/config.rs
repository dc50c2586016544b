//! The configuration that all members share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A version of the shared configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigVersion {
    /// The version number, starting at 1.
    pub version: u64,
    /// When the version was applied.
    pub at: String,
    /// Who applied the version: a user, or the member whose `aggregator.yaml` was changed.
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

/// The shared sections of `aggregator.yaml`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Config {
    /// The version number.
    pub version: u64,
    /// The shared sections, as the original YAML text.
    pub text: String,
    /// Whether any member has shared sections in its `aggregator.yaml`. Changes made through the
    /// API leave these files out of date.
    pub from_files: bool,
    /// The version that the responding member is using to route alerts.
    pub active_version: u64,
}

/// Stores a receiver secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The secret, such as a webhook URL. Must not be empty.
    pub secret: crate::Secret,
}

/// The location of a stored secret. Each member copies the secret file once the shared
/// configuration references it. A secret may be deleted after an hour if it isn't referenced by any
/// stored version of the configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StoredSecret {
    /// The path to use in a configuration key such as `url_file`.
    pub file: String,
}

/// Applies a configuration to the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewConfig {
    /// The contents of `aggregator.yaml`, or just its shared sections. Other sections are ignored.
    pub text: String,
    /// The filename to show in error messages.
    #[serde(default)]
    pub file: String,
    /// Only validate the configuration, without applying it.
    #[serde(default)]
    pub dry_run: bool,
    /// The version that the edit is based on. The request fails with 409 if this is not the current
    /// version. If omitted, the configuration is replaced unconditionally.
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
    /// The shared sections of the submitted configuration.
    pub text: String,
    /// Warnings about values that are valid but probably unintended.
    pub warnings: Vec<String>,
}
