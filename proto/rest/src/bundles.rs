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
    /// Number, starting at 1. All pools share one sequence.
    pub version: u64,
    /// Matchers for the nodes of its pool; empty for all nodes.
    pub selector: String,
    /// Matchers for its canary nodes; empty if it has none.
    pub canary: String,
    /// `canary`, `trial`, `active`, `replaced` or `withdrawn`.
    pub state: RolloutState,
    /// Why it was withdrawn, or what its rollout waits for.
    pub remark: String,
    /// When it was pushed.
    pub at: String,
    /// Who pushed it.
    pub author: String,
    /// Comment of the author.
    pub comment: String,
    /// Number of agents that use it.
    pub agents: usize,
    /// Agents that should use it but do not, with the reason: the first 10.
    pub failures: BTreeMap<String, String>,
}

string_enum! {
    /// Progress of a rule bundle. In `canary`, only the canary nodes get the bundle. In `trial`,
    /// all nodes of its pool get it and still check its limits.
    pub enum RolloutState {
        Canary = "canary",
        Trial = "trial",
        Active = "active",
        Replaced = "replaced",
        Withdrawn = "withdrawn",
    }
}

/// The content of a rule bundle, compared with another one.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundleDiff {
    /// Version of the bundle.
    pub version: u64,
    /// Version that its pool had before, if that is still stored.
    pub previous: Option<u64>,
    /// The changes of its files, as printed by `diff -u`.
    pub diff: String,
}

/// Adds a rule bundle. Its version must follow the latest one.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRuleBundle {
    /// `content` of `SignedBundle` in bundle.proto, in Base64.
    pub content: String,
    /// Its `signature`, in Base64.
    pub signature: String,
    /// Comment, such as a commit ID.
    #[serde(default)]
    pub comment: String,
    /// Only validate it.
    #[serde(default)]
    pub dry_run: bool,
}

/// Result of adding a rule bundle.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleBundleAdded {
    /// Its version, or that of the equal bundle.
    pub version: u64,
    /// Whether it equals the latest bundle of its pool, so that nothing was added.
    pub unchanged: bool,
    /// Number of enabled rules.
    pub rules: usize,
    /// Number of examples, all of which have passed.
    pub examples: usize,
    /// The changes for its pool, as printed by `diff -u`.
    pub diff: String,
    /// Warnings about its rules.
    pub warnings: Vec<String>,
}

/// Withdraws a rule bundle.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Rollback {
    /// Also withdraw all other bundles of its pool.
    pub pool: bool,
}
