//! Counts written and failed alerts per output. Consecutive failures are logged only once.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::Counter;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::metrics::{counter, counter_with};
use tracing::{info, warn};

/// The counter for each reason is initialized to zero, so that the first failure shows up as an
/// increase.
const FAILURE_REASONS: [&str; 3] = ["queue_full", "write_failed", "delivery_failed"];

/// Name and description of a metric.
#[derive(Debug, Clone, Copy)]
struct Metric {
    name: &'static str,
    description: &'static str,
}

/// Counters shared by a set of outputs.
#[derive(Debug, Clone)]
pub(super) struct OutputCounters {
    written: Metric,
    failed: Metric,
    /// Falco's counter for queue overflows.
    falco_dropped: Counter,
    completed: Arc<AtomicU64>,
}

impl OutputCounters {
    /// Returns the counters for the regular outputs, which receive every alert.
    pub(super) fn for_regular_outputs() -> Self {
        Self {
            written: Metric {
                name: "tiercel_agent_output_alerts_written_total",
                description: "Alerts written to local outputs.",
            },
            failed: Metric {
                name: "tiercel_agent_output_alerts_failed_total",
                description: "Alerts not written to local outputs, by reason.",
            },
            falco_dropped: counter(
                "falcosecurity_falco_outputs_queue_num_drops_total",
                "Alerts dropped because a local output's queue was full.",
            ),
            completed: Arc::default(),
        }
    }

    pub(super) fn for_fallback() -> Self {
        Self {
            written: Metric {
                name: "tiercel_agent_fallback_alerts_total",
                description: "Critical alerts written to the fallback output because they were not acked in time.",
            },
            failed: Metric {
                name: "tiercel_agent_fallback_alerts_failed_total",
                description: "Critical alerts not written to the fallback output, by reason.",
            },
            falco_dropped: Counter::noop(),
            completed: Arc::default(),
        }
    }

    /// Returns the total number of written and failed alerts across all outputs.
    pub(super) fn completed(&self) -> u64 {
        self.completed.load(Ordering::Acquire)
    }

    /// Counts alerts that failed before they were queued.
    pub(super) fn count_failed(&self, reason: &'static str, alerts: u64) {
        counter_with(
            self.failed.name,
            self.failed.description,
            &[("reason", reason)],
        )
        .increment(alerts);
    }

    fn failure_counter(&self, output: &'static str, reason: &'static str) -> Counter {
        counter_with(
            self.failed.name,
            self.failed.description,
            &[("reason", reason), ("output", output)],
        )
    }
}

/// Per-output statistics.
#[derive(Clone)]
pub(super) struct OutputStats {
    counters: OutputCounters,
    output: &'static str,
    /// The file, socket or server to name in log messages.
    target: String,
    is_failing: bool,
    written: Counter,
}

impl OutputStats {
    pub(super) fn new(
        counters: &OutputCounters,
        output: &'static str,
        target: impl Into<String>,
    ) -> Self {
        let Metric { name, description } = counters.written;
        for reason in FAILURE_REASONS {
            counters.failure_counter(output, reason).increment(0);
        }
        Self {
            counters: counters.clone(),
            output,
            target: target.into(),
            is_failing: false,
            written: counter_with(name, description, &[("output", output)]),
        }
    }

    /// Returns the output's metric label.
    pub(super) fn output(&self) -> &'static str {
        self.output
    }

    pub(super) fn record_success(&mut self) {
        self.written.increment(1);
        self.counters.completed.fetch_add(1, Ordering::Release);
        self.mark_recovered();
    }

    /// Reports a recovery if the output was failing.
    pub(super) fn mark_recovered(&mut self) {
        if std::mem::take(&mut self.is_failing) {
            info!(
                output = self.output,
                target = self.target,
                "output recovered"
            );
            report_problem(Check::Output.of(self.output), None);
        }
    }

    /// Counts an alert as failed and logs the failure.
    pub(super) fn record_failure(&mut self, reason: &'static str, error: &dyn Display) {
        self.count_failed(reason);
        self.log_failure(error);
    }

    /// Logs a failure and reports it as a health problem, unless the output is already failing.
    /// Doesn't count the alert as failed, because it may still be retried.
    pub(super) fn log_failure(&mut self, error: &dyn Display) {
        self.log_failure_with_summary(error, error);
    }

    /// Like [`Self::log_failure`], but the health problem shows only `summary`.
    pub(super) fn log_failure_with_summary(&mut self, error: &dyn Display, summary: &dyn Display) {
        if !std::mem::replace(&mut self.is_failing, true) {
            warn!(%error, output = self.output, target = self.target, "failed to write alerts");
            report_problem(
                Check::Output.of(self.output),
                Some(format!("failed to write alerts: {summary}")),
            );
        }
    }

    /// Counts an alert as failed without logging the failure.
    pub(super) fn count_failed(&self, reason: &'static str) {
        self.counters
            .failure_counter(self.output, reason)
            .increment(1);
        self.counters
            .falco_dropped
            .increment(u64::from(reason == "queue_full"));
        self.counters.completed.fetch_add(1, Ordering::Release);
    }
}
