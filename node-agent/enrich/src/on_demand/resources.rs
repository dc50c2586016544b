//! Process resource usage: threads, memory, page faults and CPU time.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use procfs::process::{LimitValue, Limits, Stat, Status};
use procfs::{FromBufRead, FromRead};
use tiercel_agent_host::clock::boot_ns;
use tiercel_detection::event::Resources;

/// Reads the resource usage; `None` if the process has exited.
pub(super) fn read(directory: &Path, thread_id: i64) -> Option<Resources> {
    let status = Status::from_read(File::open(directory.join("status")).ok()?).ok()?;
    let limits = File::open(directory.join("limits")).ok()?;
    let limits = Limits::from_buf_read(BufReader::new(limits)).ok()?;
    let thread = stat(&directory.join("task").join(thread_id.to_string()))?;

    let memory = [status.vmsize, status.vmrss, status.vmswap];
    Some(Resources {
        threads: status.threads,
        memory_kib: status.vmsize.map(|_| memory.map(Option::unwrap_or_default)),
        page_faults: [thread.majflt, thread.minflt],
        cpu_percent: cpu_percent(&thread),
        fd_limit: match limits.max_open_files.soft_limit {
            LimitValue::Unlimited => i64::MAX,
            LimitValue::Value(limit) => i64::try_from(limit).unwrap_or(i64::MAX),
        },
    })
}

/// Reads the `stat` file in a process's or thread's `/proc` directory.
pub(super) fn stat(directory: &Path) -> Option<Stat> {
    Stat::from_read(File::open(directory.join("stat")).ok()?).ok()
}

/// Returns a thread's user and system CPU usage, averaged over its lifetime.
fn cpu_percent(thread: &Stat) -> [f64; 2] {
    #[expect(
        clippy::cast_precision_loss,
        reason = "a percentage needs no more than 52 bits"
    )]
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
    let age = std::time::Duration::from_nanos(boot_ns()).as_secs_f64() - seconds(thread.starttime);
    [thread.utime, thread.stime].map(|ticks| {
        if age > 0.0 {
            seconds(ticks) * 100.0 / age
        } else {
            0.0
        }
    })
}
