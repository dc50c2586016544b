//! Measures the cost of the active rules in alerts, CPU time and dropped events.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use tiercel_alert::{Alert, Text};

use crate::watches::WATCH_RULE;

/// The cost of the rules over one period.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    /// The length of the period.
    pub(crate) elapsed: Duration,
    /// Alerts by rule.
    pub(crate) alerts: BTreeMap<Text, u64>,
    /// CPU time used by the agent.
    pub(crate) cpu: Duration,
    pub(crate) dropped: u64,
}

/// Measures [`Usage`] since the start of the current period.
#[derive(Debug)]
pub(crate) struct UsageMeter {
    started_at: Instant,
    cpu_at_start: Duration,
    dropped_at_start: u64,
    alerts: BTreeMap<Text, u64>,
}

impl UsageMeter {
    /// Starts a period, given the total number of events dropped since agent startup.
    pub(crate) fn start(dropped_at_start: u64) -> Self {
        let cpu_at_start = ClockId::CLOCK_PROCESS_CPUTIME_ID
            .now()
            .map(Duration::from)
            .unwrap_or_default();
        Self {
            started_at: Instant::now(),
            cpu_at_start,
            dropped_at_start,
            alerts: BTreeMap::new(),
        }
    }

    /// Counts alerts by rule, ignoring internal alerts and watches, which must not roll back a bundle.
    pub(crate) fn count(&mut self, alerts: &[Alert]) {
        let is_from_rule =
            |alert: &&Alert| &*alert.source != "internal" && &*alert.rule != WATCH_RULE;
        for alert in alerts.iter().filter(is_from_rule) {
            *self.alerts.entry(alert.rule.clone()).or_default() += 1;
        }
    }

    /// Ends the period and starts the next one.
    pub(crate) fn take(&mut self, dropped_total: u64) -> Usage {
        let previous = std::mem::replace(self, Self::start(dropped_total));
        Usage {
            elapsed: self.started_at.duration_since(previous.started_at),
            alerts: previous.alerts,
            cpu: self.cpu_at_start.saturating_sub(previous.cpu_at_start),
            dropped: dropped_total.saturating_sub(previous.dropped_at_start),
        }
    }
}
