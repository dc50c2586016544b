//! The `memory` component, which compares actual usage with the budget.

use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::gauge;
use tiercel_health::Check;
use tiercel_raft::Cluster;
use tiercel_state::{AgentState, State};
use tokio_util::sync::CancellationToken;

use super::{Budget, MIB};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a warning outlasts its cause, so that usage near a threshold doesn't make it flap.
const WARNING_DURATION: Duration = Duration::from_mins(1);

const USED_PERCENT_MAX: usize = 90;

/// Less than 100, because a few connections have no stream and aren't counted as agents.
const AGENTS_PERCENT_MAX: usize = 98;

const ADVICE: &str = "raise `memory_limit` or the container's memory limit";

/// Monitors memory usage until `stop` is canceled. Must be called inside a tokio runtime.
pub(crate) fn start(cluster: Cluster, budget: Budget, stop: CancellationToken) {
    gauge!(
        description: "Memory limit of this member, from memory_limit or its cgroup.",
        "tiercel_aggregator_memory_limit_bytes",
    )
    .set(budget.limit_bytes as f64);
    let used = gauge!(
        description: "Resident memory of this member, excluding file-backed pages.",
        "tiercel_aggregator_memory_used_bytes",
    );
    cluster.components().add(Check::Memory);

    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let used_bytes = read_used_bytes();
            used.set(used_bytes.unwrap_or_default() as f64);

            let agents = cluster.connected_agents().load(Ordering::Relaxed);
            let fleet = cluster.read(count_connected_agents);
            let members = cluster.status().members.len();
            let reason = warning(&budget, used_bytes, agents)
                .or_else(|| failover_warning(&budget, fleet, members));
            if let Some(reason) = reason {
                cluster
                    .components()
                    .warn(Check::Memory, &reason, WARNING_DURATION);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }));
}

/// Returns the resident memory that the kernel can't reclaim. Sandboxes such as gVisor report only
/// the total.
fn read_used_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let (_, rest) = status
        .split_once("RssAnon:")
        .or_else(|| status.split_once("VmRSS:"))?;
    let kib: usize = rest.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

fn warning(budget: &Budget, used_bytes: Option<usize>, agents: u64) -> Option<String> {
    let Some(used_bytes) = used_bytes else {
        return Some("failed to read memory usage from /proc/self/status".to_owned());
    };
    let limit_mib = budget.limit_bytes / MIB;
    let agents_max = budget.agents_max;

    if used_bytes > budget.limit_bytes / 100 * USED_PERCENT_MAX {
        let used_mib = used_bytes / MIB;
        Some(format!(
            "usage reached {used_mib} MiB of {limit_mib} MiB; {ADVICE}"
        ))
    } else if agents > (agents_max * AGENTS_PERCENT_MAX / 100) as u64 {
        Some(format!(
            "{agents} agents are connected, and {limit_mib} MiB allows {agents_max}; {ADVICE}"
        ))
    } else {
        None
    }
}

fn count_connected_agents(state: &State) -> usize {
    let agents = state.agents().iter();
    agents
        .filter(|(_, agent)| agent.state == AgentState::Connected)
        .count()
}

/// Warns if this member couldn't take its share of the fleet after another member fails.
fn failover_warning(budget: &Budget, fleet: usize, members: usize) -> Option<String> {
    let survivors = members.saturating_sub(1).max(1);
    let share = fleet.div_ceil(survivors);
    let limit_mib = budget.limit_bytes / MIB;
    let agents_max = budget.agents_max;

    (members > 1 && share > agents_max).then(|| {
        format!(
            "losing a member would leave {share} agents for this one, but {limit_mib} MiB allows \
             {agents_max}; {ADVICE}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_before_a_limit_is_reached() {
        let budget = Budget::default();
        let check = |used_mib, agents| warning(&budget, Some(used_mib * MIB), agents);

        assert_eq!(check(900, 5_000), None);
        assert!(check(930, 0).unwrap().contains("930 MiB of 1024 MiB"));
        let almost_full = budget.agents_max as u64 - 1;
        assert!(
            check(500, almost_full)
                .unwrap()
                .contains("agents are connected")
        );
    }

    #[test]
    fn warns_if_the_survivors_could_not_take_the_fleet() {
        let check = |fleet, members| failover_warning(&Budget::default(), fleet, members);

        assert!(check(12_000, 3).unwrap().contains("6000 agents"));
        for (fleet, members) in [(10_000, 3), (12_000, 5), (5_000, 1), (0, 0)] {
            assert_eq!(check(fleet, members), None);
        }
    }

    #[test]
    fn usage_includes_the_heap() {
        let allocation = std::hint::black_box(vec![1_u8; 32 * MIB]);
        assert!(read_used_bytes().unwrap() > allocation.len());
    }
}
