//! Silences, which have the format of Alertmanager.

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
    /// The matchers as a sentence. Alertmanager does not have this key.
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
    /// Set if the silence is active only in recurring periods. Alertmanager does not have this key.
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
    /// State of a silence. A `pending` silence waits for its start or for its next period.
    pub enum SilenceState {
        Pending = "pending",
        Active = "active",
        Expired = "expired",
    }
}

/// Matcher of a silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Matcher {
    /// Name of the field.
    pub name: String,
    /// The value to compare with. It begins with the operator if Alertmanager does not have that
    /// operator, such as `<`.
    pub value: String,
    /// Whether the value is a regular expression.
    pub is_regex: bool,
    /// Whether the field must match the value. If `false`, the field must differ from the value.
    pub is_equal: bool,
    /// The matcher as text, such as `proc.name =~ "python.*"`.
    pub text: String,
}

/// A new silence.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewSilence {
    /// Matchers as text.
    pub matchers: Vec<String>,
    /// When the silence starts. Default: now, by the clock of the cluster.
    pub starts_at: Option<String>,
    /// When the silence ends. A time in the year 9999 means that it lasts until it's removed.
    pub ends_at: String,
    /// Reason for the silence.
    pub comment: String,
    /// Limits the silence to recurring periods. The first period begins when the silence starts.
    pub recurrence: Option<Recurrence>,
}

/// Response to a new silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SilenceAdded {
    /// ID of the silence.
    #[serde(rename = "silenceID")]
    pub silence_id: String,
    /// Probable mistakes in the matchers. Alertmanager does not have this key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The alerts in the history that a silence with these matchers would have matched.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preview {
    /// Number of matching alerts.
    pub alerts: u64,
    /// Number of alerts that triggered a notification.
    pub notified: u64,
    /// Number of alerts that triggered a notification to each receiver.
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
    /// Number of open incidents with a matching alert. A silence leaves them in the queue.
    pub open_incidents: usize,
    /// The ten most urgent of these incidents.
    pub top_incidents: Vec<Incident>,
    /// Whether the whole period was searched.
    pub complete: bool,
    /// Whether the matchers are specific. It is `false` if they would match nearly all alerts.
    pub selective: bool,
    /// Probable mistakes in the matchers.
    pub warnings: Vec<String>,
}

/// Number of alerts of a rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TopRule {
    /// Name of the rule.
    pub rule: String,
    /// Number of alerts.
    pub alerts: u64,
}

/// Number of alerts of a resource.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TopResource {
    /// A Kubernetes workload, a container on a host, or a host.
    pub resource: String,
    /// Number of alerts.
    pub alerts: u64,
}
