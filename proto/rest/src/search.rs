//! Search: conditions, and the alerts that match them over time and by value.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alerts::Priority;
use crate::string_enum::string_enum;

/// Query parameters that select alerts. An alert must match all of them.
#[derive(Debug, JsonSchema)]
pub struct SearchQuery {
    /// Condition as in rules, such as `proc.name = cat and priority <= warning`.
    pub condition: Option<String>,
    /// Name of the rule. `*` matches any text, and case is ignored.
    pub rule: Option<String>,
    /// Only alerts with this priority or a higher one.
    pub priority: Option<MinimumPriority>,
    /// Host name. `*` matches any text.
    pub hostname: Option<String>,
    /// Event source, such as `syscall`. `*` matches any text.
    pub source: Option<String>,
    /// Fingerprint of a finding.
    #[schemars(pattern("^[0-9a-fA-F]{32}$"))]
    pub fingerprint: Option<String>,
    /// Start of the time range: an RFC 3339 time, or an age such as `15m` or `7days`.
    pub since: Option<String>,
    /// End of the time range: an RFC 3339 time, or an age.
    pub until: Option<String>,
    /// Text anywhere in the alert.
    pub text: Option<String>,
    /// Matchers as in routes and silences, such as `proc.name = cat`.
    #[schemars(length(max = 32))]
    pub r#match: Option<Vec<String>>,
    /// `head` of an earlier response, to get only newer results.
    pub after: Option<String>,
}

/// A priority as a query parameter, the highest first.
#[derive(Debug, JsonSchema)]
#[schemars(extend("enum" = ["emergency", "alert", "critical", "error", "warning", "notice", "informational", "debug"]))]
pub struct MinimumPriority(pub String);

/// Query parameters that select one page of results.
#[derive(Debug, JsonSchema)]
pub struct PageQuery {
    /// Maximum number of results. Default: 100.
    #[schemars(range(min = 1, max = 1000))]
    pub limit: Option<u32>,
    /// `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// The fields that conditions can use.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Fields {
    /// The properties of alerts first, then the fields of events by name.
    pub fields: Vec<Field>,
}

/// A field that conditions can use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Field {
    /// Name of the field.
    pub name: String,
    /// Type of the values of the field.
    #[serde(rename = "type")]
    pub kind: FieldType,
    /// Whether the field has several values.
    pub list: bool,
    /// Whether the name of the field takes an argument in brackets.
    pub argument: FieldArgument,
    /// What the field contains.
    pub description: String,
}

string_enum! {
    /// Type of the values of a field.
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
    /// Whether the name of a field takes an argument in brackets, as in `proc.aname[2]`.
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

/// An error in a condition. Positions count UTF-16 code units, as editors do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConditionError {
    /// Start of the invalid part.
    pub from: usize,
    /// End of the invalid part.
    pub to: usize,
    /// Kind of the error.
    pub code: ConditionErrorCode,
    /// Description of the error.
    pub message: String,
    /// How to correct the error. Empty if there is no advice.
    pub hint: String,
    /// Names that can replace the invalid part.
    pub suggestions: Vec<String>,
}

string_enum! {
    /// Kind of an error in a condition.
    pub enum ConditionErrorCode {
        Syntax = "syntax",
        UnknownField = "unknown_field",
        InvalidValue = "invalid_value",
    }
}

/// Number of alerts over time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Histogram {
    /// Start of the first step.
    pub from: String,
    /// Length of a step in milliseconds.
    pub step_ms: u64,
    /// Alerts in each step, by priority. Priorities without alerts are missing.
    pub alerts: BTreeMap<String, Vec<u64>>,
    /// Usual number of alerts in each step: the median of the same hour on the previous 14 days.
    /// Absent unless it is requested and the history covers at least a day.
    pub baseline: Option<Vec<f64>>,
    /// Whether all matching alerts were counted.
    pub complete: bool,
    /// Why some alerts were not counted.
    pub reason: Option<String>,
}

/// Number of alerts by the values of fields.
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
    /// Number of different values.
    pub distinct: u64,
    /// The most frequent values.
    pub values: Vec<FacetValue>,
}

/// A value of a field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FacetValue {
    /// The value as text.
    pub value: String,
    /// Number of alerts with this value.
    pub alerts: u64,
    /// The highest priority among the alerts with this value.
    pub priority: Priority,
    /// The alerts with this value, counted by the values of the field that the parameter `by`
    /// names.
    pub by: BTreeMap<String, u64>,
}
