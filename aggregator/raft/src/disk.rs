//! Data disk statistics: free space, plus the hourly trend in disk usage and log write latency.
//!
//! Health checks read the last sample, because any call to a hung file system can block.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::blocking::blocking;
use crate::clock::wall_clock;
use crate::log::{LOG_FILE, LogStore, WriteStats};
use crate::protocol::peer_info::DiskHour;
use tiercel_state::UnixMillis;
use tokio_util::sync::CancellationToken;

const TREND_HOURS: usize = 24;
const HOUR_MS: u64 = 3_600_000;

/// How often the disk is sampled.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Free and total disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes available to unprivileged processes.
    pub free_bytes: u64,
    /// Filesystem size in bytes.
    pub total_bytes: u64,
}

/// One sample of the data directory.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DiskUsage {
    pub(crate) space: Option<DiskSpace>,
    pub(crate) log_bytes: u64,
}

/// Disk usage and mean log write latency for each of the last 24 hours.
#[derive(Debug, Default)]
pub(crate) struct DiskTrend(Mutex<Trend>);

#[derive(Debug, Default)]
struct Trend {
    usage: DiskUsage,
    hours: VecDeque<DiskHour>,
    /// The hour that the last entry in `hours` covers, counted from the Unix epoch.
    current_hour: u64,
    /// Write statistics at the start of the current hour.
    baseline: WriteStats,
    /// Write statistics at the last update.
    latest: WriteStats,
}

impl DiskTrend {
    /// Returns the statistics for each hour, oldest first.
    pub(crate) fn hours(&self) -> Vec<DiskHour> {
        self.0.lock().hours.iter().copied().collect()
    }

    /// Returns the last sample.
    pub(crate) fn usage(&self) -> DiskUsage {
        self.0.lock().usage
    }

    pub(crate) async fn sample(&self, log: &LogStore, data_dir: &Path) {
        let data_dir = data_dir.to_owned();
        let measure = move || DiskUsage {
            space: disk_space(&data_dir),
            log_bytes: std::fs::metadata(data_dir.join(LOG_FILE)).map_or(0, |file| file.len()),
        };

        if let Ok(usage) = blocking(measure).await {
            self.0.lock().usage = usage;
            self.record(wall_clock(), log.write_stats(), usage.space);
        }
    }

    /// Records the trend until shutdown.
    pub(crate) async fn run(
        self: Arc<Self>,
        log: LogStore,
        data_dir: PathBuf,
        stop: CancellationToken,
    ) {
        loop {
            let delay = tokio::time::sleep(UPDATE_INTERVAL);
            if stop.run_until_cancelled(delay).await.is_none() {
                return;
            }
            self.sample(&log, &data_dir).await;
        }
    }

    /// Updates the current hour's mean write latency and disk usage, starting a new hour if needed.
    fn record(&self, now: UnixMillis, writes: WriteStats, disk: Option<DiskSpace>) {
        let mut trend = self.0.lock();
        let hour = now.0 / HOUR_MS;
        if trend.hours.is_empty() || trend.current_hour != hour {
            if trend.hours.len() == TREND_HOURS {
                trend.hours.pop_front();
            }
            trend.hours.push_back(DiskHour::default());
            trend.current_hour = hour;
            trend.baseline = trend.latest;
        }
        trend.latest = writes;

        // The statistics are cumulative, so subtract the totals from before this hour.
        let seconds = (writes.seconds_total - trend.baseline.seconds_total).max(0.0);
        let count = (writes.writes - trend.baseline.writes).max(1);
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

fn disk_space(path: &Path) -> Option<DiskSpace> {
    let stats = rustix::fs::statvfs(path).ok()?;
    Some(DiskSpace {
        free_bytes: stats.f_bavail * stats.f_frsize,
        total_bytes: stats.f_blocks * stats.f_frsize,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_mean_latency_per_hour() {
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

        // Hour 0 has 10 writes totaling 0.01s and ends with 100 of 200 bytes free. Hour 1 has 10
        // more totaling 0.1s and ends with 50 bytes free.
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

        // Only the last 24 hours are kept, and an idle hour has a mean of 0.
        (2..40).for_each(|hour| record(hour * HOUR_MS, 20, 0.11, 50));
        assert_eq!(
            (trend.hours().len(), trend.hours()[23].write_us),
            (TREND_HOURS, 0)
        );
    }
}
