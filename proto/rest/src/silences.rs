//! Silences, which have the format of Alertmanager.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Finding, Histogram};
use crate::string_enum::string_enum;

/// A silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Silence {
    /// ID.
    pub id: String,
    /// State.
    pub status: SilenceStatus,
    /// An alert must match all of them.
    pub matchers: Vec<Matcher>,
    /// Start.
    pub starts_at: String,
    /// End.
    pub ends_at: String,
    /// Last change.
    pub updated_at: String,
    /// Author of the last change.
    pub created_by: String,
    /// Reason.
    pub comment: String,
    /// Number of silenced alerts.
    pub alerts: u64,
    /// Alertmanager does not have this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recurrence: Option<Recurrence>,
}

/// Limits a silence to periods, the first of which begins at its start. Between them, it is `pending`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Recurrence {
    /// From the start of one period to that of the next, such as `1day`.
    pub every: String,
    /// Length of a period, such as `2h`.
    pub duration: String,
}

/// State of a silence.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SilenceStatus {
    /// `pending`, `active` or `expired`.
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
    /// Field.
    pub name: String,
    /// Value; with the operator if it is one that Alertmanager does not have, such as `<`.
    pub value: String,
    /// Whether the value is a regular expression.
    pub is_regex: bool,
    /// Whether the field must match the value, not differ from it.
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
    /// Default: now, by the clock of the cluster.
    pub starts_at: Option<String>,
    /// End.
    pub ends_at: String,
    /// Reason.
    pub comment: String,
    /// Limits it to periods, of which the first begins with the silence.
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

/// Alerts of the history that matchers match.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preview {
    /// Number of alerts.
    pub alerts: u64,
    /// Number of alerts that triggered a notification.
    pub notified: u64,
    /// Number of alerts that triggered a notification to each receiver.
    pub receivers: BTreeMap<String, u64>,
    /// Alerts over time.
    pub histogram: Histogram,
    /// Number of rules.
    pub rules: usize,
    /// Rules with the most alerts.
    pub top_rules: Vec<TopRule>,
    /// Number of resources.
    pub resources: usize,
    /// Resources with the most alerts.
    pub top_resources: Vec<TopResource>,
    /// Number of open findings that the silence would hide.
    pub open_findings: usize,
    /// Those with the highest priority.
    pub top_findings: Vec<Finding>,
    /// Whether the whole period was searched.
    pub complete: bool,
    /// Whether the matchers select some alerts, not nearly all.
    pub selective: bool,
    /// Probable mistakes in the matchers.
    pub warnings: Vec<String>,
}

/// Number of alerts of a rule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TopRule {
    /// Rule.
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
