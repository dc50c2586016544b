//! The configuration that all members share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A version of the shared configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigVersion {
    /// Number of the version, starting at 1.
    pub version: u64,
    /// When the version was applied.
    pub at: String,
    /// Who applied the version: a user, or the member whose file was changed.
    pub author: String,
    /// The keys that differ from the version before.
    pub changes: String,
    /// A digest of the content that ignores formatting and comments.
    pub digest: String,
    /// Whether the text is still stored, so that the version can be applied again.
    pub stored: bool,
}

/// The versions of the shared configuration, the latest first.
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
    /// Number of the version. Default: the current one.
    pub version: Option<u64>,
}

/// The shared sections of `aggregator.yaml`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Config {
    /// Number of the version.
    pub version: u64,
    /// The sections as written.
    pub text: String,
    /// Whether any member has shared sections in its `aggregator.yaml`. A change through the API
    /// outdates these files.
    pub from_files: bool,
    /// Number of the version by which the responding member routes alerts.
    pub active_version: u64,
}

/// Stores a secret of a receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The secret, such as the URL of a webhook. It must not be empty.
    pub secret: crate::Secret,
}

/// Where a secret is stored. Each member copies the file when the shared configuration names it.
/// A secret that no stored version names may be deleted after an hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StoredSecret {
    /// The path for a key such as `url_file`.
    pub file: String,
}

/// Applies a configuration to the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewConfig {
    /// An `aggregator.yaml`, or its shared sections. Other sections are ignored.
    pub text: String,
    /// Name of the file, for error messages.
    #[serde(default)]
    pub file: String,
    /// Only validate the configuration, without applying it.
    #[serde(default)]
    pub dry_run: bool,
    /// The version of which the text is an edit. The request fails with 409 if another version is
    /// current. Without it, the text replaces any version.
    #[serde(default)]
    pub base_version: Option<u64>,
}

/// Result of applying a configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigChange {
    /// Number of the current version.
    pub version: u64,
    /// The changed keys. Empty if the configuration equals the current one.
    pub changes: Vec<String>,
    /// The shared sections of the file.
    pub text: String,
    /// Values that are valid, but probably mistakes.
    pub warnings: Vec<String>,
}
