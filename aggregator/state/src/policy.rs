//! Settings embedded in commands so that all members make the same decisions.

use serde::{Deserialize, Serialize};

/// Limits that decide which alerts trigger a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// How long after a finding's first alert its later alerts count as duplicates.
    pub dedup_window_ms: u64,
    /// Sustained notifications per minute for each rule.
    pub rule_rate_per_minute: u32,
    /// Notification burst size for each rule.
    pub rule_burst: u32,
    /// How long rate-limited alerts are collected before their summary is sent.
    pub summary_interval_ms: u64,
}

/// The rule name used for a rate-limit summary that covers several rules.
pub(super) const OTHER_RULES: &str = "other rules";

/// Returns whether the rate-limit summary for `summary_rule` can include alerts from `rule`.
pub(super) fn summary_covers(summary_rule: &str, rule: &str) -> bool {
    summary_rule == rule || summary_rule == OTHER_RULES
}
