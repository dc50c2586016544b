//! Event counters of an agent.

use std::time::Duration;

use anyhow::Context;

use super::agent::Agent;
use super::http::metric_sum;
use super::wait::wait_for;

/// Time limit for consistent counters: capture and detection update theirs once a second,
/// independently.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

/// How long the counters must stay unchanged. This is longer than the interval of their updates.
const QUIET: Duration = Duration::from_millis(1500);

/// Counters since the start of the agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventCounts {
    /// Captured events of the classes critical and normal. They are counted together, because forks
    /// and exits can have either class, depending on how full the ring buffers are.
    pub captured_rare: u64,
    /// Captured events of class bulk.
    pub captured_bulk: u64,
    /// Events received by detection.
    pub received: u64,
    /// Dropped events of class critical.
    pub dropped_critical: u64,
    /// Dropped events of classes normal and bulk, and malformed events.
    pub dropped_other: u64,
    /// Events dropped by the rate limit of their cgroup.
    pub rate_limited: u64,
}

impl EventCounts {
    fn read(agent: &Agent) -> anyhow::Result<Self> {
        let page = agent.metrics()?;
        let of_class = |metric, class| metric_sum(&page, &format!("{metric}{{class=\"{class}\"}}"));
        let captured = |class| of_class("tiercel_agent_events_captured_total", class);
        let dropped = |class| of_class("tiercel_agent_events_dropped_total", class);

        Ok(Self {
            captured_rare: captured("critical") + captured("normal"),
            captured_bulk: captured("bulk"),
            received: metric_sum(&page, "tiercel_agent_events_received_total"),
            dropped_critical: dropped("critical"),
            dropped_other: dropped("normal") + dropped("bulk") + dropped("malformed"),
            rate_limited: dropped("rate_limited"),
        })
    }

    /// Waits until the counters are stable and consistent.
    ///
    /// # Errors
    /// Fails if they are not consistent in time; the message contains them.
    pub fn settled(agent: &Agent) -> anyhow::Result<Self> {
        let mut last = None;
        let settled = wait_for("captured = received + dropped events", SETTLE_LIMIT, || {
            let before = last.replace(Self::read(agent).ok()?);
            std::thread::sleep(QUIET);
            last.filter(|last| {
                before == Some(*last) && last.captured() == last.received + last.dropped()
            })
        });
        settled.with_context(|| format!("{last:?}"))
    }

    pub fn captured(&self) -> u64 {
        self.captured_rare + self.captured_bulk
    }

    /// Returns all events that did not reach detection.
    pub fn dropped(&self) -> u64 {
        self.dropped_critical + self.dropped_other + self.rate_limited
    }

    /// Returns the difference to earlier counters.
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            captured_rare: self.captured_rare - earlier.captured_rare,
            captured_bulk: self.captured_bulk - earlier.captured_bulk,
            received: self.received - earlier.received,
            dropped_critical: self.dropped_critical - earlier.dropped_critical,
            dropped_other: self.dropped_other - earlier.dropped_other,
            rate_limited: self.rate_limited - earlier.rate_limited,
        }
    }
}
