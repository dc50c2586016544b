//! Measures process CPU time and memory use.

use std::fs;

use anyhow::Context;

/// Returns a process's CPU time in nanoseconds, summed over its current threads.
///
/// # Errors
/// Fails if the process does not exist.
pub fn cpu_time_ns(pid: u32) -> anyhow::Result<f64> {
    let mut total = 0.0;
    for thread in fs::read_dir(format!("/proc/{pid}/task")).context("failed to list threads")? {
        // The first value is the CPU time in nanoseconds. A thread may exit during the loop.
        let Ok(text) = fs::read_to_string(thread?.path().join("schedstat")) else {
            continue;
        };
        total += text
            .split(' ')
            .next()
            .context("schedstat is empty")?
            .parse::<f64>()?;
    }
    Ok(total)
}

/// Returns a process's resident set size.
///
/// # Errors
/// Fails if the process does not exist.
pub fn resident_mib(pid: u32) -> anyhow::Result<f64> {
    status_mib(pid, "VmRSS:")
}

/// Returns a process's peak resident set size.
///
/// # Errors
/// Fails if the process does not exist.
pub fn peak_resident_mib(pid: u32) -> anyhow::Result<f64> {
    status_mib(pid, "VmHWM:")
}

fn status_mib(pid: u32, key: &str) -> anyhow::Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))
        .context("failed to read the process status")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(key))
        .context("the process status has no memory statistics")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024.0)
}
