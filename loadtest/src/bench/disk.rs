//! Measures fsync latency, which determines ack latency.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;

const WRITES: usize = 300;

const WRITE_BYTES: usize = 4096;

/// Appends to a file and syncs after each write; returns the durations.
pub(super) fn sync_times(directory: &Path) -> anyhow::Result<Vec<Duration>> {
    let path = directory.join("fsync");
    let mut file =
        File::create(&path).with_context(|| format!("failed to create {}", path.display()))?;
    let mut times = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let started_at = Instant::now();
        file.write_all(&[1; WRITE_BYTES])
            .and_then(|()| file.sync_data())
            .context("failed to write to the disk")?;
        times.push(started_at.elapsed());
    }
    std::fs::remove_file(&path).context("failed to remove the test file")?;
    Ok(times)
}
