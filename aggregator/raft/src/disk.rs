//! The disk of the data directory: free space, and usage and duration of log writes in each of the
//! last hours.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::wall_clock;
use crate::log::{LogStore, WriteStats};
use crate::protocol::peer_info::DiskHour;
use tiercel_state::UnixMillis;
use tokio_util::sync::CancellationToken;

/// Number of stored hours.
const HOURS: usize = 24;
const HOUR_MS: u64 = 3_600_000;

/// How often the current hour is updated.
const INTERVAL: Duration = Duration::from_secs(60);

/// Space on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes available to unprivileged processes.
    pub free_bytes: u64,
    /// Size of the file system in bytes.
    pub total_bytes: u64,
}

/// The usage of the disk and the mean duration of log writes, for each of the last hours.
#[derive(Debug, Default)]
pub(crate) struct DiskTrend(Mutex<Trend>);

#[derive(Debug, Default)]
struct Trend {
    hours: VecDeque<DiskHour>,
    /// The hour that the last element of `hours` describes, counted from 1970.
    hour: u64,
    /// The statistics of writes at the start of that hour.
    before: WriteStats,
    /// The statistics of writes at the last update.
    latest: WriteStats,
}

impl DiskTrend {
    /// Returns the last hours, oldest first.
    pub(crate) fn hours(&self) -> Vec<DiskHour> {
        self.0.lock().hours.iter().copied().collect()
    }

    /// Records the trend until the node stops.
    pub(crate) async fn run(
        self: Arc<Self>,
        log: LogStore,
        data: PathBuf,
        stop: CancellationToken,
    ) {
        loop {
            self.record(wall_clock(), log.writes(), disk_space(&data));
            let pause = tokio::time::sleep(INTERVAL);
            if stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
    }

    /// Records the mean duration of writes and the used disk space for the current hour, and begins
    /// a new hour if necessary.
    fn record(&self, now: UnixMillis, writes: WriteStats, disk: Option<DiskSpace>) {
        let mut trend = self.0.lock();
        let hour = now.0 / HOUR_MS;
        if trend.hours.is_empty() || trend.hour != hour {
            if trend.hours.len() == HOURS {
                trend.hours.pop_front();
            }
            trend.hours.push_back(DiskHour::default());
            trend.hour = hour;
            trend.before = trend.latest;
        }
        trend.latest = writes;

        // The statistics are totals since the start of the process. `trend.before` has the totals
        // from before this hour, which are subtracted.
        let seconds = (writes.seconds_total - trend.before.seconds_total).max(0.0);
        let count = (writes.writes - trend.before.writes).max(1);
        let mean = Duration::from_secs_f64(seconds / count as f64);
        let write_us = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX);
        let used_percent = disk.map_or(0, |disk| {
            let free_percent = disk.free_bytes.saturating_mul(100) / disk.total_bytes.max(1);
            100 - free_percent.min(100)
        });

        if let Some(current) = trend.hours.back_mut() {
            *current = DiskHour {
                write_us,
                used_percent,
            };
        }
    }
}

pub(crate) fn disk_space(path: &Path) -> Option<DiskSpace> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(DiskSpace {
        free_bytes: found.f_bavail * found.f_frsize,
        total_bytes: found.f_blocks * found.f_frsize,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hour_has_the_mean_of_its_own_writes() {
        let trend = DiskTrend::default();
        let record = |at_ms, writes, seconds_total, free_bytes| {
            let stats = WriteStats {
                writes,
                seconds_total,
                ..WriteStats::default()
            };
            trend.record(
                UnixMillis(at_ms),
                stats,
                Some(DiskSpace {
                    free_bytes,
                    total_bytes: 200,
                }),
            );
        };

        // The arguments are the time, the running totals of writes and of their seconds, and the
        // free bytes. Hour 0 has 10 writes in 0.01 s, and hour 1 has 10 more in 0.1 s. At their
        // ends, 100 and 50 of the 200 bytes are free.
        record(0, 0, 0.0, 200);
        record(60_000, 10, 0.01, 100);
        record(HOUR_MS, 20, 0.11, 50);
        let hours = [
            DiskHour {
                write_us: 1_000,
                used_percent: 50,
            },
            DiskHour {
                write_us: 10_000,
                used_percent: 75,
            },
        ];
        assert_eq!(trend.hours(), hours);

        // After many hours without writes, only the last 24 hours are kept, and the newest has a
        // mean of 0.
        (2..40).for_each(|hour| record(hour * HOUR_MS, 20, 0.11, 50));
        assert_eq!(
            (trend.hours().len(), trend.hours()[23].write_us),
            (HOURS, 0)
        );
    }
}
