//! Search conditions, histograms and facets.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Priority;
use crate::string_enum::string_enum;

/// Query parameters that select alerts. An alert must match all of them.
#[derive(Debug, JsonSchema)]
pub struct SearchQuery {
    /// A condition in rule syntax, such as `proc.name = cat and priority <= warning`.
    pub condition: Option<String>,
    /// The rule name. Case-insensitive, with `*` as a wildcard.
    pub rule: Option<String>,
    /// Only include alerts with this priority or higher.
    pub priority: Option<MinimumPriority>,
    /// The hostname, with `*` as a wildcard.
    pub hostname: Option<String>,
    /// The event source, such as `syscall`, with `*` as a wildcard.
    pub source: Option<String>,
    /// Fingerprint of a finding.
    #[schemars(pattern("^[0-9a-fA-F]{32}$"))]
    pub fingerprint: Option<String>,
    /// Start of the time range, as an RFC 3339 timestamp or a relative duration such as `15m` or
    /// `7days`.
    pub since: Option<String>,
    /// End of the time range, as an RFC 3339 timestamp or a relative duration.
    pub until: Option<String>,
    /// Text to search for anywhere in the alert.
    pub text: Option<String>,
    /// Matchers in the syntax used by routes and silences, such as `proc.name = cat`.
    #[schemars(length(max = 32))]
    pub r#match: Option<Vec<String>>,
    /// The `head` value from an earlier response. Only newer results are returned.
    pub after: Option<String>,
}

/// The values accepted by a priority query parameter, from highest to lowest.
#[derive(Debug, JsonSchema)]
#[schemars(extend("enum" = ["emergency", "alert", "critical", "error", "warning", "notice", "informational", "debug"]))]
pub struct MinimumPriority(pub String);

/// Query parameters that select one page of results.
#[derive(Debug, JsonSchema)]
pub struct PageQuery {
    /// Maximum number of results. Default: 100.
    #[schemars(range(min = 1, max = 1000))]
    pub limit: Option<u32>,
    /// The `next_cursor` value from the previous page.
    pub cursor: Option<String>,
}

/// The fields that conditions can use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Fields {
    /// Alert properties, followed by event fields sorted by name.
    pub fields: Vec<Field>,
}

/// A field that conditions can use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Field {
    /// Name of the field.
    pub name: String,
    /// The field's value type.
    #[serde(rename = "type")]
    pub kind: FieldType,
    /// Whether the field holds a list of values.
    pub list: bool,
    /// Whether the field takes an argument in brackets.
    pub argument: FieldArgument,
    /// A description of the field.
    pub description: String,
}

string_enum! {
    /// The value type of a field.
    pub enum FieldType {
        Text = "text",
        Number = "number",
        Boolean = "boolean",
        Address = "address",
        Bytes = "bytes",
        Priority = "priority",
    }
}

string_enum! {
    /// Whether a field takes an argument in brackets, as in `proc.aname[2]`.
    pub enum FieldArgument {
        None = "none",
        Optional = "optional",
        Required = "required",
    }
}

/// A condition to check.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    /// The condition.
    pub condition: String,
}

/// Result of checking a condition.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConditionCheck {
    /// The errors in the condition. Empty if the condition is valid.
    pub errors: Vec<ConditionError>,
}

/// An error in a condition. Offsets are in UTF-16 code units, as used by editors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConditionError {
    /// Start offset of the invalid span.
    pub from: usize,
    /// End offset of the invalid span.
    pub to: usize,
    /// The error code.
    pub code: ConditionErrorCode,
    /// Description of the error.
    pub message: String,
    /// How to fix the error. May be empty.
    pub hint: String,
    /// Suggested replacements for the invalid span.
    pub suggestions: Vec<String>,
}

string_enum! {
    /// The type of a condition error.
    pub enum ConditionErrorCode {
        Syntax = "syntax",
        UnknownField = "unknown_field",
        InvalidValue = "invalid_value",
    }
}

/// Number of alerts over time, counted in equal intervals called steps.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Histogram {
    /// Start of the first step.
    pub from: String,
    /// Length of a step in milliseconds.
    pub step_ms: u64,
    /// Alert counts per step, by priority. Priorities with no alerts are omitted.
    pub alerts: BTreeMap<String, Vec<u64>>,
    /// The typical alert count per step, calculated as the median for the same hour over the
    /// previous 14 days. Only present if requested and if the history covers at least one day.
    pub baseline: Option<Vec<f64>>,
    /// Whether all matching alerts were counted.
    pub complete: bool,
    /// Why some alerts were not counted.
    pub reason: Option<String>,
}

/// Alert counts by field value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Facets {
    /// Number of matching alerts.
    pub alerts: u64,
    /// One facet for each requested field.
    pub facets: Vec<Facet>,
    /// Whether all matching alerts were counted.
    pub complete: bool,
    /// Why some alerts were not counted.
    pub reason: Option<String>,
}

/// Values of a field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Facet {
    /// Name of the field.
    pub field: String,
    /// Number of distinct values.
    pub distinct: u64,
    /// The most frequent values.
    pub values: Vec<FacetValue>,
}

/// A value of a field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FacetValue {
    /// The value as a string.
    pub value: String,
    /// Number of alerts with this value.
    pub alerts: u64,
    /// The highest priority among the alerts with this value.
    pub priority: Priority,
    /// Alert counts for this value, broken down by the field given in the `by` parameter.
    pub by: BTreeMap<String, u64>,
}
