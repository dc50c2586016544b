//! Enforces a bundle's limits during its canary period, by comparing usage against a baseline
//! measured under the previous rules.

use std::collections::VecDeque;
use std::time::Duration;

use tiercel_proto::v1::Bundle;

use crate::rules::usage::Usage;

const MINUTE: Duration = Duration::from_secs(60);

/// Each limit is this multiple of the baseline, plus a fixed allowance such as the bundle's
/// `max_alerts`. The factor leaves room for normal variation.
const BASELINE_FACTOR: f64 = 2.0;

/// The allowance for dropped events per minute. By comparison, rules that are too slow cause this
/// many drops every second.
const DROP_ALLOWANCE: f64 = 1_000.0;

/// A bundle exceeded a limit during its canary period.
#[derive(Debug, thiserror::Error)]
#[error(
    "{observed:.0} {quantity} in {seconds:.0}s (limit: {limit:.0} per minute, \
     baseline: {baseline_rate:.0})"
)]
pub(super) struct LimitExceeded {
    quantity: String,
    observed: f64,
    seconds: f64,
    limit: f64,
    baseline_rate: f64,
}

/// A one-minute sliding window of usage samples.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<Usage>);

impl Window {
    /// Adds a sample and evicts expired ones.
    pub(super) fn add(&mut self, usage: Usage) {
        self.0.push_back(usage);
        while self.0.len() > 1 && self.elapsed() > MINUTE {
            self.0.pop_front();
        }
    }

    /// Returns the time that the window covers.
    pub(super) fn elapsed(&self) -> Duration {
        self.0.iter().map(|usage| usage.elapsed).sum()
    }

    /// Checks the window against the bundle's per-minute limits. A window that covers less than a
    /// minute is checked against the same limits, without scaling.
    pub(super) fn check(&self, baseline: &Self, bundle: &Bundle) -> Result<(), LimitExceeded> {
        // Only rules that fired in the latest sample can have just crossed their limit.
        if let Some(latest) = self.0.back() {
            for rule in latest.alerts.keys() {
                let quantity = format!("alerts from rule '{rule}'");
                let alerts = |usage: &Usage| usage.alerts.get(rule).copied().unwrap_or(0) as f64;
                self.check_limit(baseline, &quantity, bundle.max_alerts.into(), &alerts)?;
            }
        }

        let cpu_seconds = MINUTE.as_secs_f64() * f64::from(bundle.max_cpu_percent) / 100.0;
        self.check_limit(baseline, "CPU seconds", cpu_seconds, &|usage| {
            usage.cpu.as_secs_f64()
        })?;
        self.check_limit(baseline, "dropped events", DROP_ALLOWANCE, &|usage| {
            usage.dropped as f64
        })
    }

    /// Checks that the sum of `value` over this window is at most [`BASELINE_FACTOR`] times the
    /// baseline's per-minute rate, plus `allowance`.
    fn check_limit(
        &self,
        baseline: &Self,
        quantity: &str,
        allowance: f64,
        value: &dyn Fn(&Usage) -> f64,
    ) -> Result<(), LimitExceeded> {
        let baseline_sum: f64 = baseline.0.iter().map(value).sum();
        let baseline_rate = baseline_sum * MINUTE.div_duration_f64(baseline.elapsed());
        let limit = baseline_rate * BASELINE_FACTOR + allowance;
        let observed: f64 = self.0.iter().map(value).sum();
        if observed <= limit {
            return Ok(());
        }

        Err(LimitExceeded {
            quantity: quantity.to_owned(),
            observed,
            seconds: self.elapsed().as_secs_f64(),
            limit,
            baseline_rate,
        })
    }
}
