//! Exceptions from rules that analysts propose.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::incidents::Incident;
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
    /// ID of the exception.
    pub id: String,
    /// Name of the rule that the exception applies to.
    pub rule: String,
    /// A condition for the events that the exception excludes.
    pub condition: String,
    /// The exception as an item of a rule file.
    pub text: String,
    /// Why the exception was proposed.
    pub reason: String,
    /// Who proposed the exception.
    pub author: String,
    /// When the exception was proposed.
    pub proposed_at: String,
    /// Who accepted the exception. Absent while it is only proposed.
    pub accepted_by: Option<String>,
}

/// An exception for findings of one rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewException {
    /// Fingerprints of the findings that the exception should exclude.
    #[schemars(length(min = 1, max = 200))]
    pub fingerprints: Vec<String>,
    /// Fields to leave out, to widen the exception. By default it tests all fields that the alerts
    /// of the findings have in common.
    #[serde(default)]
    pub without: Vec<String>,
    /// Why the exception is needed. A proposal requires a reason, but a preview does not.
    #[serde(default)]
    pub reason: String,
}

/// An exception, tested against the history.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExceptionPreview {
    /// Name of the rule that the exception applies to.
    pub rule: String,
    /// The fields that all alerts of the findings have in common. The narrowest exception tests all
    /// of them.
    pub fields: Vec<ExceptionField>,
    /// A search condition for the alerts that the exception would have prevented.
    pub condition: String,
    /// Number of alerts that the exception would have prevented.
    pub alerts: u64,
    /// Number of findings that the prevented alerts belong to.
    pub findings: usize,
    /// The ten most urgent incidents with a prevented alert that are not resolved as expected.
    pub conflicts: Vec<Incident>,
    /// Why the exception cannot be proposed. Absent if it can.
    pub rejection: Option<String>,
}

/// One comparison in the condition of an exception.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExceptionField {
    /// Name of the field.
    pub name: String,
    /// How the field is compared with the value.
    pub operator: ExceptionOperator,
    /// The value that the field is compared with.
    pub value: String,
    /// Whether the exception must test this field, so that `without` cannot leave it out.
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
