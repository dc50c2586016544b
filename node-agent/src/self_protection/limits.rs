//! Tracks the agent's resource limits and usage. If the kernel kills the agent, the next run uses
//! them to explain why.

use std::fs;
use std::path::Path;

use nix::time::ClockId;
use procfs::process::Process;
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};

/// The agent's threads can use this much CPU time between two snapshots. If a killed run's last
/// snapshot was within this margin of the CPU limit, the run probably hit the limit.
const CPU_MARGIN_SECONDS: u64 = 8;

/// cgroup v1 reports "no memory limit" as a number near 2^63, so anything this large means
/// unlimited.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// A snapshot of resource limits and usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LimitsSnapshot {
    cpu_seconds: u64,
    cpu_seconds_max: Option<u64>,
    memory_bytes_max: Option<u64>,
    /// Host-wide OOM kill count. The per-cgroup counter won't work, because the agent's cgroup is
    /// gone after a restart.
    oom_kills: u64,
}

impl LimitsSnapshot {
    /// Reads the current values.
    pub(super) fn read() -> Option<Self> {
        let counters = fs::read_to_string("/proc/vmstat").ok()?;
        let oom_kills = counters
            .lines()
            .find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())?;
        let cgroups = Process::myself().ok()?.cgroups().ok()?.0;

        let memory = Self {
            memory_bytes_max: cgroups.iter().filter_map(memory_limit).min(),
            oom_kills,
            ..Self::default()
        };
        memory.with_current_cpu()
    }

    /// Rereads only the CPU values, which is much cheaper than [`Self::read`].
    pub(super) fn with_current_cpu(self) -> Option<Self> {
        let cpu_time = ClockId::CLOCK_PROCESS_CPUTIME_ID.now().ok()?;
        Some(Self {
            cpu_seconds: u64::try_from(cpu_time.tv_sec()).ok()?,
            cpu_seconds_max: getrlimit(Resource::Cpu).current,
            ..self
        })
    }

    /// Describes the limit that probably killed an earlier run, and how to raise that limit. `self`
    /// is the earlier run's last snapshot.
    pub(super) fn probable_cause(&self, current: &Self) -> Option<String> {
        if let Some(limit) = self.cpu_seconds_max
            && self.cpu_seconds + CPU_MARGIN_SECONDS >= limit
        {
            return Some(format!(
                "its CPU time limit of {limit}s; remove `LimitCPU` or `ulimit -t`"
            ));
        }

        (current.oom_kills > self.oom_kills).then(|| match self.memory_bytes_max {
            Some(bytes) => format!(
                "the OOM killer, with a memory limit of {} MiB; increase `MemoryMax` or `resources.limits.memory`",
                bytes >> 20
            ),
            None => "the OOM killer; check the host's memory and the agent container's memory limit".to_owned(),
        })
    }
}

/// Returns the lowest memory limit across a cgroup and its ancestors.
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
    fn blames_only_limits_that_were_reached() {
        // The killed run's last snapshot, well under its CPU limit.
        let last = LimitsSnapshot {
            cpu_seconds: 5,
            cpu_seconds_max: Some(60),
            memory_bytes_max: Some(64 << 20),
            oom_kills: 2,
        };
        let after_oom = LimitsSnapshot {
            oom_kills: 3,
            ..LimitsSnapshot::default()
        };
        assert_eq!(last.probable_cause(&last), None);

        // A new OOM kill is blamed on the memory limit, or on host memory if there is no limit.
        assert!(
            last.probable_cause(&after_oom)
                .unwrap()
                .contains("OOM killer, with a memory limit of 64 MiB")
        );
        assert!(
            LimitsSnapshot {
                memory_bytes_max: None,
                ..last
            }
            .probable_cause(&after_oom)
            .unwrap()
            .contains("host's memory")
        );

        // A run that had nearly used up its CPU time probably hit that limit.
        assert!(
            LimitsSnapshot {
                cpu_seconds: 59,
                ..last
            }
            .probable_cause(&last)
            .unwrap()
            .contains("CPU time limit of 60s")
        );
    }
}
