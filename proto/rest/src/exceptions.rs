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

/// An exception from a rule. It has an effect when it is signed, or in a rule file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Exception {
    /// ID of the exception.
    pub id: String,
    /// How far the exception has come.
    pub state: ExceptionState,
    /// Name of the rule that the exception applies to.
    pub rule: String,
    /// A condition for the alerts that the exception excludes.
    pub condition: String,
    /// The hosts to which the exception is limited. Empty for all hosts.
    pub hosts: Vec<String>,
    /// When the exception ends. Absent if it does not.
    pub expires_at: Option<String>,
    /// Number of connected agents that the exception is for.
    pub nodes: usize,
    /// Number of these agents that have confirmed that they apply the exception.
    pub nodes_in_force: usize,
    /// The exception as an item of a rule file. Absent if it expires.
    pub text: Option<String>,
    /// Why the exception was proposed.
    pub reason: String,
    /// Who proposed the exception.
    pub author: String,
    /// When the exception was proposed.
    pub proposed_at: String,
    /// Who accepted the exception. Absent while it is only proposed.
    pub accepted_by: Option<String>,
}

string_enum! {
    /// How far an exception has come. The cluster sends only signed exceptions to the agents.
    pub enum ExceptionState {
        Proposed = "proposed",
        Accepted = "accepted",
        Signed = "signed",
        Expired = "expired",
    }
}

/// The signature of an exception, from `tiercelctl rules exceptions sign`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExceptionSignature {
    /// The signed message, in Base64.
    pub content: String,
    /// The Ed25519 signature, in Base64.
    pub signature: String,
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
    /// Comparisons that replace those of the same fields, or are added to them.
    #[serde(default)]
    #[schemars(length(max = 20))]
    pub edits: Vec<ExceptionField>,
    /// The hosts to which the exception is limited. By default it is for all hosts.
    #[serde(default)]
    #[schemars(length(max = 100))]
    pub hosts: Vec<String>,
    /// When the exception ends, in RFC 3339. By default it does not.
    #[serde(default)]
    pub expires_at: Option<String>,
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
    /// The hosts of the findings. Empty if there are more than an exception can name.
    pub seen_on: Vec<String>,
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
pub struct ExceptionField {
    /// Name of the field.
    pub name: String,
    /// How the field is compared with the values.
    pub operator: ExceptionOperator,
    /// The values that the field is compared with. With `=` there can be several, of which the field
    /// must have one.
    pub values: Vec<String>,
    /// Whether the exception must test this field, so that `without` cannot leave it out.
    #[serde(default)]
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
