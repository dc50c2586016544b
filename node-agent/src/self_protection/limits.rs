//! The resource limits of the agent, to explain after a restart why the kernel has killed it.

use std::fs;
use std::path::Path;

use procfs::process::{LimitValue, Process};
use serde::{Deserialize, Serialize};

/// A run that was this close to its CPU limit at its last heartbeat has probably reached the limit:
/// its threads can use this much CPU time between two heartbeats.
const CPU_MARGIN_SECONDS: u64 = 8;

/// cgroup v1 shows the absence of a memory limit as a number near 2^63, so values from this one
/// upwards mean unlimited.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// Limits and usage at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Limits {
    cpu_seconds: u64,
    cpu_seconds_max: Option<u64>,
    memory_bytes_max: Option<u64>,
    /// Number of processes on the whole host that the OOM killer has killed. The counter of the
    /// agent's cgroup cannot be used, because that cgroup is gone after a restart.
    oom_kills: u64,
}

impl Limits {
    /// Reads the current values.
    pub(super) fn read() -> Option<Self> {
        let agent = Process::myself().ok()?;
        let stat = agent.stat().ok()?;
        let cpu_seconds_max = match agent.limits().ok()?.max_cpu_time.soft_limit {
            LimitValue::Value(seconds) => Some(seconds),
            LimitValue::Unlimited => None,
        };

        let counters = fs::read_to_string("/proc/vmstat").ok()?;
        let oom_kills = counters
            .lines()
            .find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())?;
        let cgroups = agent.cgroups().ok()?.0;

        Some(Self {
            cpu_seconds: (stat.utime + stat.stime) / procfs::ticks_per_second(),
            cpu_seconds_max,
            memory_bytes_max: cgroups.iter().filter_map(memory_limit).min(),
            oom_kills,
        })
    }

    /// Describes which limit has probably ended an earlier run, and how to raise it. `self` has the
    /// last values of that run, and `now` the current values.
    pub(super) fn exceeded(&self, now: &Self) -> Option<String> {
        if let Some(limit) = self.cpu_seconds_max
            && self.cpu_seconds + CPU_MARGIN_SECONDS >= limit
        {
            return Some(format!(
                "its CPU time limit of {limit} s; remove `LimitCPU` or `ulimit -t`"
            ));
        }

        (now.oom_kills > self.oom_kills).then(|| match self.memory_bytes_max {
            Some(bytes) => format!(
                "the OOM killer, with a memory limit of {} MiB; increase `MemoryMax` or `resources.limits.memory`",
                bytes >> 20
            ),
            None => "the OOM killer; check the memory of the host and the limit of the agent's container".to_owned(),
        })
    }
}

/// Returns the lowest memory limit of a cgroup and its parents.
fn memory_limit(cgroup: &procfs::ProcessCGroup) -> Option<u64> {
    let (root, file) = match cgroup.controllers.concat().as_str() {
        "" if cgroup.hierarchy == 0 => ("/sys/fs/cgroup", "memory.max"),
        "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };

    Path::new(&cgroup.pathname)
        .ancestors()
        .filter_map(|path| read_number(&format!("{root}{}/{file}", path.display())))
        .filter(|bytes| *bytes < UNLIMITED_BYTES_MIN)
        .min()
}

fn read_number(path: &str) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limit_that_was_reached_is_named() {
        // `last` is what the killed run has recorded. The argument of `exceeded` is the state now.
        // `exceeded` describes the limit that has probably killed the run, and is `None` if the run
        // was far from its CPU limit and the count of OOM kills has not grown.
        let last = Limits {
            cpu_seconds: 5,
            cpu_seconds_max: Some(60),
            memory_bytes_max: Some(64 << 20),
            oom_kills: 2,
        };
        let after_oom = Limits {
            oom_kills: 3,
            ..Limits::default()
        };
        assert_eq!(last.exceeded(&last), None);

        // A new OOM kill is explained by the memory limit, or without a limit by the host's memory.
        assert!(
            last.exceeded(&after_oom)
                .unwrap()
                .contains("OOM killer, with a memory limit of 64 MiB")
        );
        assert!(
            Limits {
                memory_bytes_max: None,
                ..last
            }
            .exceeded(&after_oom)
            .unwrap()
            .contains("memory of the host")
        );

        // A run that has used almost all of its CPU time has probably reached that limit.
        assert!(
            Limits {
                cpu_seconds: 59,
                ..last
            }
            .exceeded(&last)
            .unwrap()
            .contains("CPU time limit of 60 s")
        );
    }
}
