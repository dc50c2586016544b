//! Rule bundles.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::string_enum::string_enum;

/// The stored rule bundles.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundles {
    /// The bundles, newest first.
    pub bundles: Vec<RuleBundle>,
}

/// A rule bundle and its rollout status.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundle {
    /// The bundle version, starting at 1. All pools share the same version sequence.
    pub version: u64,
    /// Matchers that select the nodes in the bundle's pool. An empty selector matches all nodes.
    pub selector: String,
    /// Matchers for the canary nodes, which get the bundle first. Empty if there are none.
    pub canary: String,
    /// The rollout state.
    pub state: RolloutState,
    /// Why the bundle was rolled back, or what the rollout is waiting for.
    pub message: String,
    /// When the bundle was pushed.
    pub at: String,
    /// Who pushed the bundle.
    pub author: String,
    /// The author's comment.
    pub comment: String,
    /// Number of agents that use the bundle.
    pub agents: usize,
    /// The first 10 agents that should be using the bundle but aren't, as a map from agent name to
    /// reason.
    pub failures: BTreeMap<String, String>,
}

string_enum! {
    /// The rollout state of a rule bundle. In `canary`, only canary nodes get the bundle. In
    /// `verifying`, all nodes in the pool get the bundle, but its canary period hasn't ended.
    pub enum RolloutState {
        Canary = "canary",
        Verifying = "verifying",
        Active = "active",
        Superseded = "superseded",
        RolledBack = "rolled_back",
    }
}

/// The differences between a rule bundle and the previous bundle for the same pool.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundleDiff {
    /// Version of the bundle.
    pub version: u64,
    /// Version of the pool's previous bundle, if it is still stored.
    pub previous: Option<u64>,
    /// The rule file changes, in unified diff format.
    pub diff: String,
}

/// Adds a rule bundle. Its version must be the next in the sequence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRuleBundle {
    /// The Base64-encoded `content` field of `SignedBundle` in bundle.proto.
    pub content: String,
    /// The Base64-encoded `signature` field of `SignedBundle` in bundle.proto.
    pub signature: String,
    /// Comment, such as a commit ID.
    #[serde(default)]
    pub comment: String,
    /// Only validate the bundle, without adding it.
    #[serde(default)]
    pub dry_run: bool,
    /// Add the bundle even if it removes rules that agents in the pool are currently running.
    #[serde(default)]
    pub remove_rules: bool,
}

/// Result of adding a rule bundle.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundleAdded {
    /// Version of the new bundle, or of the existing bundle if nothing changed.
    pub version: u64,
    /// Whether the bundle is identical to the pool's latest bundle, in which case nothing was
    /// added.
    pub unchanged: bool,
    /// Number of enabled rules.
    pub rules: usize,
    /// Number of rule examples, all of which passed.
    pub examples: usize,
    /// The changes to the pool's rules, in unified diff format.
    pub diff: String,
    /// Warnings about the rules in the bundle.
    pub warnings: Vec<String>,
}

/// Rolls back a rule bundle.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Rollback {
    /// Also roll back all other bundles for the same pool.
    pub pool: bool,
}
