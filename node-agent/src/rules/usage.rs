//! Measures what the active rules cause: alerts, CPU time and dropped events.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use tiercel_alert::{Alert, Text};

/// What the rules have caused in a period.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    /// The length of the period.
    pub(crate) elapsed: Duration,
    /// Alerts by rule.
    pub(crate) alerts: BTreeMap<Text, u64>,
    /// CPU time of the agent.
    pub(crate) cpu: Duration,
    pub(crate) dropped: u64,
}

/// The counters at the start of the current period, and the alerts since.
#[derive(Debug)]
pub(crate) struct UsageMeter {
    at: Instant,
    cpu: Duration,
    dropped: u64,
    alerts: BTreeMap<Text, u64>,
}

impl UsageMeter {
    /// Starts a period. `dropped` counts from the start of the agent.
    pub(crate) fn start(dropped: u64) -> Self {
        let cpu = ClockId::CLOCK_PROCESS_CPUTIME_ID
            .now()
            .map(Duration::from)
            .unwrap_or_default();
        Self {
            at: Instant::now(),
            cpu,
            dropped,
            alerts: BTreeMap::new(),
        }
    }

    /// Counts the alerts of rules.
    pub(crate) fn count(&mut self, alerts: &[Alert]) {
        for alert in alerts.iter().filter(|alert| &*alert.source != "internal") {
            *self.alerts.entry(alert.rule.clone()).or_default() += 1;
        }
    }

    /// Ends the period and starts the next one.
    pub(crate) fn take(&mut self, dropped: u64) -> Usage {
        let start = std::mem::replace(self, Self::start(dropped));
        Usage {
            elapsed: self.at.duration_since(start.at),
            alerts: start.alerts,
            cpu: self.cpu.saturating_sub(start.cpu),
            dropped: dropped.saturating_sub(start.dropped),
        }
    }
}
