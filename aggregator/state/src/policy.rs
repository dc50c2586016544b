//! Settings that commands contain, so that all members decide alike.

use serde::{Deserialize, Serialize};

/// Limits that decide which alerts trigger a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Deduplication window: later alerts of a finding are counted as duplicates for this long
    /// after the first one.
    pub dedup_window_ms: u64,
    /// Notifications per minute and rule in the long run.
    pub rule_rate_per_minute: u32,
    /// Notifications of a rule that may be sent in a burst.
    pub rule_burst: u32,
    /// How long rate-limited alerts are collected before their summary is sent.
    pub summary_interval_ms: u64,
}

/// The rule name of a rate-limit summary that counts the alerts of several rules.
pub(super) const OTHER_RULES: &str = "other rules";

/// Whether a rate-limit summary for the rule `summarised` can count alerts of `rule`.
pub(super) fn summarises(summarised: &str, rule: &str) -> bool {
    summarised == rule || summarised == OTHER_RULES
}
