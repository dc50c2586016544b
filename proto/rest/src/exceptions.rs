//! Exceptions from rules that analysts propose.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Finding;
use crate::string_enum::string_enum;

/// Proposed and accepted exceptions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Exceptions {
    /// The exceptions, oldest first.
    pub exceptions: Vec<Exception>,
}

/// An exception from a rule. It has an effect only when it is part of the rule files of the agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Exception {
    /// ID.
    pub id: String,
    /// Rule.
    pub rule: String,
    /// The events that it excludes.
    pub condition: String,
    /// The same as an item of a rule file.
    pub text: String,
    /// Why it was proposed.
    pub reason: String,
    /// Who proposed it.
    pub author: String,
    /// When.
    pub proposed_at: String,
    /// Who accepted it.
    pub accepted_by: Option<String>,
}

/// An exception for findings of one rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewException {
    /// The findings.
    #[schemars(length(min = 1, max = 200))]
    pub fingerprints: Vec<String>,
    /// Fields of the narrowest exception that are left out.
    #[serde(default)]
    pub without: Vec<String>,
    /// Required for a proposal.
    #[serde(default)]
    pub reason: String,
}

/// An exception, tested against the history.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExceptionPreview {
    /// Rule.
    pub rule: String,
    /// Those of the narrowest exception: what all alerts of the findings have in common.
    pub fields: Vec<ExceptionField>,
    /// The search for the alerts that it would remove.
    pub condition: String,
    /// Their number.
    pub alerts: u64,
    /// Number of their findings.
    pub findings: usize,
    /// The first ten of these findings that are open, acknowledged or an attack.
    pub conflicts: Vec<Finding>,
    /// Why it cannot be proposed.
    pub rejection: Option<String>,
}

/// A test of an exception.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExceptionField {
    /// Field.
    pub name: String,
    /// `=`, `startswith` or `endswith`.
    pub operator: ExceptionOperator,
    /// Value.
    pub value: String,
    /// Whether it cannot be left out.
    pub required: bool,
}

string_enum! {
    /// How an exception compares a field with its value.
    pub enum ExceptionOperator {
        Equals = "=",
        StartsWith = "startswith",
        EndsWith = "endswith",
    }
}
