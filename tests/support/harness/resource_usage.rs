//! CPU time and memory of processes.

use std::fs;

use anyhow::Context;

/// Returns the CPU time of all threads of a process, in nanoseconds.
///
/// # Errors
/// Fails if the process does not exist.
pub fn processor_ns(pid: u32) -> anyhow::Result<f64> {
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

/// Returns the resident memory of a process.
///
/// # Errors
/// Fails if the process does not exist.
pub fn resident_mib(pid: u32) -> anyhow::Result<f64> {
    status_mib(pid, "VmRSS:")
}

/// Returns the highest resident memory of a process so far.
///
/// # Errors
/// Fails if the process does not exist.
pub fn peak_resident_mib(pid: u32) -> anyhow::Result<f64> {
    status_mib(pid, "VmHWM:")
}

fn status_mib(pid: u32, key: &str) -> anyhow::Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))
        .context("failed to read the status of a process")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(key))
        .context("the process has no memory")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024.0)
}
