//! Alertmanager-compatible silences.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::incidents::Incident;
use crate::search::Histogram;
use crate::string_enum::string_enum;

/// The end time of a silence that lasts until it's removed. Alertmanager clients require an end time.
pub const NO_END: &str = "9999-01-01T00:00:00.000Z";

/// A silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Silence {
    /// ID of the silence.
    pub id: String,
    /// Whether the silence is pending, active or expired.
    pub status: SilenceStatus,
    /// The matchers. An alert is silenced if it matches all of them.
    pub matchers: Vec<Matcher>,
    /// A one-sentence description of the matchers. Not part of the Alertmanager API.
    pub description: String,
    /// When the silence starts.
    pub starts_at: String,
    /// When the silence ends. A time in the year 9999 means that it lasts until it's removed.
    pub ends_at: String,
    /// When the silence was last changed.
    pub updated_at: String,
    /// Author of the last change.
    pub created_by: String,
    /// Reason for the silence.
    pub comment: String,
    /// Number of silenced alerts.
    pub alerts: u64,
    /// Set if the silence is only active during recurring periods. Not part of the Alertmanager
    /// API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recurrence: Option<Recurrence>,
}

/// Limits a silence to recurring periods. The first period begins when the silence starts. Between
/// periods, the silence is `pending`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Recurrence {
    /// Time from the start of one period to the start of the next, such as `1day`.
    pub every: String,
    /// Length of a period, such as `2h`.
    pub duration: String,
}

/// State of a silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SilenceStatus {
    /// Whether the silence is pending, active or expired.
    pub state: SilenceState,
}

string_enum! {
    /// The state of a silence. A `pending` silence hasn't started yet or is between recurring
    /// periods.
    pub enum SilenceState {
        Pending = "pending",
        Active = "active",
        Expired = "expired",
    }
}

/// A silence matcher.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Matcher {
    /// Name of the field.
    pub name: String,
    /// The value to compare against. Operators that Alertmanager doesn't support, such as `<`, are
    /// prefixed to the value.
    pub value: String,
    /// Whether the value is a regular expression.
    pub is_regex: bool,
    /// Whether the field must match the value. If `false`, the match is negated.
    pub is_equal: bool,
    /// The matcher in text form, such as `proc.name =~ "python.*"`.
    pub text: String,
}

/// A new silence.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewSilence {
    /// The matchers in text form.
    pub matchers: Vec<String>,
    /// When the silence starts. Defaults to the current cluster time.
    pub starts_at: Option<String>,
    /// When the silence ends. A time in the year 9999 means that it lasts until it's removed.
    pub ends_at: String,
    /// Reason for the silence.
    pub comment: String,
    /// Limits the silence to recurring periods. The first period begins when the silence starts.
    pub recurrence: Option<Recurrence>,
}

/// The result of creating a silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SilenceAdded {
    /// ID of the silence.
    #[serde(rename = "silenceID")]
    pub silence_id: String,
    /// Warnings about likely errors in the matchers. Not part of the Alertmanager API.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A preview of a silence: the alerts in the history that it would have matched.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preview {
    /// Number of matching alerts.
    pub alerts: u64,
    /// Number of matching alerts that triggered a notification.
    pub notified: u64,
    /// Number of matching alerts that triggered a notification, by receiver.
    pub receivers: BTreeMap<String, u64>,
    /// Number of matching alerts over time.
    pub histogram: Histogram,
    /// Number of rules with matching alerts.
    pub rules: usize,
    /// Rules with the most alerts.
    pub top_rules: Vec<TopRule>,
    /// Number of resources with matching alerts.
    pub resources: usize,
    /// Resources with the most alerts.
    pub top_resources: Vec<TopResource>,
    /// Number of open incidents with a matching alert. Creating the silence doesn't remove them
    /// from the queue.
    pub open_incidents: usize,
    /// The ten most urgent open incidents with a matching alert.
    pub top_incidents: Vec<Incident>,
    /// Whether the whole time range was searched.
    pub complete: bool,
    /// Whether the matchers are selective. `false` if they would match nearly all alerts.
    pub selective: bool,
    /// Warnings about likely errors in the matchers.
    pub warnings: Vec<String>,
}

/// The alert count for a rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TopRule {
    /// Name of the rule.
    pub rule: String,
    /// Number of alerts.
    pub alerts: u64,
}

/// The alert count for a resource.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TopResource {
    /// A Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// Number of alerts.
    pub alerts: u64,
}
