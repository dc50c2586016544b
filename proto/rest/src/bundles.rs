//! Rule bundles.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// The stored rule bundles.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundles {
    /// The bundles, the latest first.
    pub bundles: Vec<RuleBundle>,
}

/// A rule bundle and the progress of its rollout.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundle {
    /// Version of the bundle, starting at 1. All pools share one sequence of versions.
    pub version: u64,
    /// Matchers for the nodes in the pool of the bundle. Empty for all nodes.
    pub selector: String,
    /// Matchers for the canary nodes, which get the bundle first. Empty if there are none.
    pub canary: String,
    /// Progress of the rollout.
    pub state: RolloutState,
    /// Why the bundle was rolled back, or what its rollout waits for.
    pub message: String,
    /// When the bundle was pushed.
    pub at: String,
    /// Who pushed the bundle.
    pub author: String,
    /// Comment of the author.
    pub comment: String,
    /// Number of agents that use the bundle.
    pub agents: usize,
    /// The first 10 agents that should use the bundle but do not, each with the reason.
    pub failures: BTreeMap<String, String>,
}

string_enum! {
    /// Progress of a rule bundle. In `canary`, only the canary nodes get the bundle. In `verifying`,
    /// all nodes of its pool get it and still check its limits.
    pub enum RolloutState {
        Canary = "canary",
        Verifying = "verifying",
        Active = "active",
        Superseded = "superseded",
        RolledBack = "rolled_back",
    }
}

/// The content of a rule bundle, compared with the previous bundle of its pool.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundleDiff {
    /// Version of the bundle.
    pub version: u64,
    /// Version of the previous bundle of the pool, if that bundle is still stored.
    pub previous: Option<u64>,
    /// The changes of the rule files, as printed by `diff -u`.
    pub diff: String,
}

/// Adds a rule bundle. Its version must follow the latest one.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRuleBundle {
    /// `content` of `SignedBundle` in bundle.proto, in Base64.
    pub content: String,
    /// `signature` of `SignedBundle` in bundle.proto, in Base64.
    pub signature: String,
    /// Comment, such as a commit ID.
    #[serde(default)]
    pub comment: String,
    /// Only validate the bundle, without adding it.
    #[serde(default)]
    pub dry_run: bool,
    /// Add the bundle even if it lacks rules that agents of its pool run now.
    #[serde(default)]
    pub remove_rules: bool,
}

/// Result of adding a rule bundle.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundleAdded {
    /// Version of the new bundle. If nothing has changed, the version of the existing bundle.
    pub version: u64,
    /// Whether the bundle equals the latest bundle of its pool, so that nothing was added.
    pub unchanged: bool,
    /// Number of enabled rules.
    pub rules: usize,
    /// Number of examples in the rules. All of them have passed.
    pub examples: usize,
    /// What the bundle changes for its pool, as printed by `diff -u`.
    pub diff: String,
    /// Warnings about the rules in the bundle.
    pub warnings: Vec<String>,
}

/// Rolls back a rule bundle.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Rollback {
    /// Also roll back all other bundles of the same pool.
    pub pool: bool,
}
