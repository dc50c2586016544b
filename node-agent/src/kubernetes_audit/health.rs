//! Detects an input that has gone silent, or whose records are mostly invalid.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tiercel_agent_host::health::{Check, components};
use tiercel_health::LOSS_WARNING_DURATION;
use tracing::warn;

const RECENT_RECORDS_MAX: usize = 1000;

/// Keeps a few stray lines on a new input from raising an alert.
const INVALID_RECORDS_MIN: usize = 10;

#[derive(Debug)]
pub(super) struct InputHealth {
    pub(super) name: &'static str,
    idle_timeout: Option<Duration>,
    idle_since: Instant,
    /// Whether each recent record was valid. Ignored records don't count.
    recent: VecDeque<bool>,
}

impl InputHealth {
    pub(super) fn new(name: &'static str, idle_timeout: Option<Duration>, now: Instant) -> Self {
        Self {
            name,
            idle_timeout,
            idle_since: now,
            recent: VecDeque::new(),
        }
    }

    pub(super) fn record_event(&mut self, now: Instant) {
        self.idle_since = now;
        self.record(true);
    }

    pub(super) fn record_invalid(&mut self) {
        self.record(false);
    }

    fn record(&mut self, is_valid: bool) {
        self.recent.push_front(is_valid);
        self.recent.truncate(RECENT_RECORDS_MAX);
    }

    pub(super) fn problem(&self, now: Instant) -> Option<String> {
        let name = self.name;
        let total = self.recent.len();
        let invalid = self.recent.iter().filter(|is_valid| !**is_valid).count();
        if invalid >= INVALID_RECORDS_MIN && invalid > total / 2 {
            return Some(format!(
                "{invalid} of the last {total} records from the audit {name} were invalid; check \
                 the sender's format"
            ));
        }

        let timeout = self.idle_timeout?;
        (now.saturating_duration_since(self.idle_since) > timeout).then(|| {
            format!(
                "no events from the audit {name} for more than {}; check the log shipper or API \
                 server",
                humantime::format_duration(timeout)
            )
        })
    }
}

/// Reports that an unknown number of events may have been missed.
pub(super) fn report_loss(reason: &str) {
    warn!("{reason}");
    components().warn(Check::KubernetesAudit, reason, LOSS_WARNING_DURATION);
}
