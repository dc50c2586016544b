//! Reads an agent's event counters.

use std::time::Duration;

use anyhow::Context;

use super::agent::Agent;
use super::http::metric_sum;
use super::wait::wait_for;

/// How long to wait for the counters to become consistent. The agent's capture and detection stages
/// update their counters independently, once per second.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the counters must remain unchanged. Longer than their update interval.
const QUIET_PERIOD: Duration = Duration::from_millis(1500);

/// Event counts since the agent started. The agent counts events by priority class: critical,
/// normal or bulk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventCounts {
    /// Captured critical and normal events. These are combined because forks and exits can be in
    /// either class, depending on how full the ring buffers are.
    pub captured_non_bulk: u64,
    /// Captured bulk events.
    pub captured_bulk: u64,
    /// Events received by the detection stage.
    pub received: u64,
    /// Dropped critical events.
    pub dropped_critical: u64,
    /// Dropped normal, bulk and malformed events.
    pub dropped_other: u64,
    /// Events dropped by the per-cgroup rate limit.
    pub rate_limited: u64,
}

impl EventCounts {
    fn read(agent: &Agent) -> anyhow::Result<Self> {
        let metrics = agent.metrics()?;
        let class_sum =
            |metric, class| metric_sum(&metrics, &format!("{metric}{{class=\"{class}\"}}"));
        let captured = |class| class_sum("tiercel_agent_events_captured_total", class);
        let dropped = |class| class_sum("tiercel_agent_events_dropped_total", class);

        Ok(Self {
            captured_non_bulk: captured("critical") + captured("normal"),
            captured_bulk: captured("bulk"),
            received: metric_sum(&metrics, "tiercel_agent_events_received_total"),
            dropped_critical: dropped("critical"),
            dropped_other: dropped("normal") + dropped("bulk") + dropped("malformed"),
            rate_limited: dropped("rate_limited"),
        })
    }

    /// Waits until the counters stop changing and every captured event is counted as received or
    /// dropped, then returns the counts.
    ///
    /// # Errors
    /// Fails on timeout; the message contains the last values read.
    pub fn wait_until_settled(agent: &Agent) -> anyhow::Result<Self> {
        let mut last = None;
        let settled = wait_for(
            "every captured event to be counted as received or dropped",
            SETTLE_TIMEOUT,
            || {
                let before = last.replace(Self::read(agent).ok()?);
                std::thread::sleep(QUIET_PERIOD);
                last.filter(|last| {
                    before == Some(*last) && last.captured() == last.received + last.dropped()
                })
            },
        );
        settled.with_context(|| format!("{last:?}"))
    }

    pub fn captured(&self) -> u64 {
        self.captured_non_bulk + self.captured_bulk
    }

    /// Returns the total number of events that did not reach detection.
    pub fn dropped(&self) -> u64 {
        self.dropped_critical + self.dropped_other + self.rate_limited
    }

    /// Returns the increase since `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            captured_non_bulk: self.captured_non_bulk - earlier.captured_non_bulk,
            captured_bulk: self.captured_bulk - earlier.captured_bulk,
            received: self.received - earlier.received,
            dropped_critical: self.dropped_critical - earlier.dropped_critical,
            dropped_other: self.dropped_other - earlier.dropped_other,
            rate_limited: self.rate_limited - earlier.rate_limited,
        }
    }
}
