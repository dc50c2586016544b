//! The member's memory budget, which divides `memory_limit` among the subsystems.
//!
//! The [fixed parts](FIXED_PARTS) are the same on every machine. The rest goes to the alerts that
//! are on their way into the log, and to agent connections. `monitor.rs` compares actual usage with
//! the limit, because sizes are estimates and short-lived work such as a search has no part of its
//! own.

mod cgroup;
mod monitor;

use nix::sys::sysinfo::sysinfo;
use tracing::{info, warn};

pub(crate) use self::monitor::start;

const MIB: usize = 1 << 20;

/// The limit for a member that has neither `memory_limit` nor a cgroup limit.
const DEFAULT_LIMIT_BYTES: usize = 1024 * MIB;

/// An allowance for an idle process, and for the tables that grow with agents, users and settings
/// instead of with alerts.
const BASELINE_BYTES: usize = 40 * MIB;

/// The parts that don't depend on the limit. Replicated tables must be the same on all members, and
/// the other parts are sized by the largest message that they have to hold.
const FIXED_PARTS: [usize; 7] = [
    BASELINE_BYTES,
    tiercel_state::ALERT_TABLES_BYTES_MAX,
    tiercel_raft::MEMORY_BYTES_MAX,
    tiercel_history::MEMORY_BYTES_MAX,
    tiercel_api::LIMITS.buffered_bytes_max,
    HTTP_INPUT_BUFFERED_BYTES_MAX,
    METRICS_BUFFERED_BYTES_MAX,
];

/// The limit for the HTTP input's partially received requests: five of the maximum size.
pub(crate) const HTTP_INPUT_BUFFERED_BYTES_MAX: usize = 40 * MIB;

/// The limit for the metrics listener's unread responses.
pub(crate) const METRICS_BUFFERED_BYTES_MAX: usize = 8 * MIB;

/// The cost of a connected agent: its TLS and HTTP/2 state, and its session.
const AGENT_BYTES: usize = 64 << 10;

/// Each buffer for incoming alerts must hold a few of the largest requests. Beyond the maximum, a
/// buffer would only add latency.
const BUFFER_BYTES_MIN: usize = 16 * MIB;
const BUFFER_BYTES_MAX: usize = 64 * MIB;

/// The number of agents that a member accepts even if the limit is too low for the fixed parts. A
/// small fleet is unlikely to fill them.
const AGENTS_MIN: usize = 1_000;

/// The limits that depend on `memory_limit`.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    limit_bytes: usize,
    /// For messages that are being received from agents or sent to them.
    pub(crate) transit_bytes: usize,
    /// For HTTP input alerts that are waiting for the batcher.
    pub(crate) http_input_bytes: usize,
    /// For alerts that are waiting in the batcher.
    pub(crate) queue_bytes: usize,
    /// The maximum number of agent connections.
    pub(crate) agents_max: usize,
}

impl Budget {
    /// Returns the budget for the lowest of `memory_limit`, the cgroup limit and the machine's RAM.
    pub(crate) fn for_this_process(memory_limit: Option<u64>) -> Self {
        let ram = sysinfo().ok().map(|system| system.ram_total());
        let budget = Self::new(choose_limit(memory_limit, cgroup::memory_limit(), ram));

        let limit_mib = budget.limit_bytes / MIB;
        info!(
            limit_mib,
            agents_max = budget.agents_max,
            "set memory budget"
        );
        if budget.total_bytes() > budget.limit_bytes {
            let needed_mib = budget.total_bytes().div_ceil(MIB);
            warn!(
                limit_mib,
                needed_mib, "memory limit is too low to withstand an alert flood"
            );
        }
        budget
    }

    fn new(limit_bytes: usize) -> Self {
        let available = limit_bytes.saturating_sub(FIXED_PARTS.iter().sum());
        let buffer =
            |percent: usize| (available / 100 * percent).clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);

        let transit_bytes = buffer(4);
        let http_input_bytes = buffer(4);
        let queue_bytes = buffer(9);
        let for_agents = available.saturating_sub(transit_bytes + http_input_bytes + queue_bytes);

        Self {
            limit_bytes,
            transit_bytes,
            http_input_bytes,
            queue_bytes,
            agents_max: (for_agents / AGENT_BYTES).max(AGENTS_MIN),
        }
    }

    /// Returns the memory usage with every part at its limit.
    fn total_bytes(&self) -> usize {
        FIXED_PARTS.iter().sum::<usize>()
            + self.transit_bytes
            + self.http_input_bytes
            + self.queue_bytes
            + self.agents_max * AGENT_BYTES
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(DEFAULT_LIMIT_BYTES)
    }
}

/// RAM only caps the limit, because the member may share its machine.
fn choose_limit(configured: Option<u64>, cgroup: Option<u64>, ram: Option<u64>) -> usize {
    let requested = configured.into_iter().chain(cgroup).min();
    let bytes = requested
        .unwrap_or(DEFAULT_LIMIT_BYTES as u64)
        .min(ram.unwrap_or(u64::MAX));
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_applies() {
        assert_eq!(choose_limit(None, None, Some(1 << 40)), DEFAULT_LIMIT_BYTES);
        assert_eq!(choose_limit(None, Some(2 << 30), None), 2 << 30);
        assert_eq!(choose_limit(None, None, Some(5)), 5);
        assert_eq!(choose_limit(Some(9), None, Some(5)), 5);
        assert_eq!(choose_limit(Some(9), Some(3), Some(5)), 3);
    }

    #[test]
    fn parts_fit_in_any_limit_from_768_mib() {
        for mib in 768..=16_384 {
            let budget = Budget::new(mib * MIB);
            assert!(budget.total_bytes() <= mib * MIB, "{budget:?}");
        }
    }

    #[test]
    fn limits_allow_the_documented_number_of_agents() {
        assert_eq!(Budget::new(128 * MIB).agents_max, 1_000);
        // Leave room for stale connections and certificate renewals.
        assert!(Budget::default().agents_max >= 5_400);
        assert!(Budget::new(2048 * MIB).agents_max >= 10_400);
    }
}
