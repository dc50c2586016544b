//! The limits of a bundle in its canary period: compares the usage during the canary period with the usage before it.

use std::collections::VecDeque;
use std::time::Duration;

use tiercel_proto::v1::Bundle;

use crate::rules::usage::Usage;

const MINUTE: Duration = Duration::from_secs(60);

/// During a canary period, the usage may reach this multiple of the usage before it, plus the limit of the
/// bundle. The factor allows for normal variation.
const TOLERANCE: f64 = 2.0;

/// Limit for additional dropped events in a minute. Rules that are too slow drop as many in a
/// second.
const DROPPED_MAX: f64 = 1_000.0;

/// A bundle in its canary period has used too much of something.
#[derive(Debug, thiserror::Error)]
#[error("{found:.0} {what} in {seconds:.0} s (limit: {limit:.0} per minute, before: {before:.0})")]
pub(super) struct LimitExceeded {
    what: String,
    found: f64,
    seconds: f64,
    limit: f64,
    before: f64,
}

/// The usage in the last minute.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<Usage>);

impl Window {
    /// Adds the latest period.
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

    /// Returns an error that says which limit of the bundle is exceeded, if any. The limits are per
    /// minute, but a shorter window can already exceed them.
    pub(super) fn check(&self, baseline: &Self, bundle: &Bundle) -> Result<(), LimitExceeded> {
        // Only a rule with alerts in the latest period can have newly exceeded its limit.
        if let Some(latest) = self.0.back() {
            for rule in latest.alerts.keys() {
                let what = format!("alerts of the rule '{rule}'");
                let alerts = |usage: &Usage| usage.alerts.get(rule).copied().unwrap_or(0) as f64;
                self.check_limit(baseline, &what, bundle.max_alerts.into(), &alerts)?;
            }
        }

        let cpu_seconds = MINUTE.as_secs_f64() * f64::from(bundle.max_cpu_percent) / 100.0;
        self.check_limit(baseline, "CPU seconds", cpu_seconds, &|usage| {
            usage.cpu.as_secs_f64()
        })?;
        self.check_limit(baseline, "dropped events", DROPPED_MAX, &|usage| {
            usage.dropped as f64
        })
    }

    /// Checks that the sum of `value` in this window is at most [`TOLERANCE`] times its sum per
    /// minute in the baseline, plus `additional`.
    fn check_limit(
        &self,
        baseline: &Self,
        what: &str,
        additional: f64,
        value: &dyn Fn(&Usage) -> f64,
    ) -> Result<(), LimitExceeded> {
        let baseline_sum: f64 = baseline.0.iter().map(value).sum();
        let before = baseline_sum * MINUTE.div_duration_f64(baseline.elapsed());
        let limit = before * TOLERANCE + additional;
        let found: f64 = self.0.iter().map(value).sum();
        if found <= limit {
            return Ok(());
        }

        Err(LimitExceeded {
            what: what.to_owned(),
            found,
            seconds: self.elapsed().as_secs_f64(),
            limit,
            before,
        })
    }
}
