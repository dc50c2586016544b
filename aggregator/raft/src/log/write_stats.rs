//! Statistics of the time that the disk needs to make log entries durable. Every ack waits for it.

use std::collections::VecDeque;
use std::time::Duration;

use metrics::{Histogram, histogram};
use parking_lot::Mutex;

use crate::protocol::peer_info::FsyncTimes;

/// Upper bounds of the histogram buckets, from a fast NVMe disk to a disk so slow that elections
/// fail.
pub const WRITE_BUCKETS_SECONDS: [f64; 12] = [
    0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024,
];

/// Number of recent writes from which the quantiles are computed.
const RECENT_MAX: usize = 1024;

/// Statistics of all log writes since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct WriteStats {
    /// Number of writes.
    pub(crate) writes: u64,
    /// Total duration of the writes in seconds.
    pub(crate) seconds_total: f64,
    /// Median duration of the recent writes.
    pub(crate) p50: Duration,
    /// 99th percentile of the duration of the recent writes.
    pub(crate) p99: Duration,
}

/// Collects the statistics while the log writer runs, and keeps the durations of the recent writes.
#[derive(Debug)]
pub(crate) struct WriteRecorder {
    histogram: Histogram,
    /// Totals and recent durations for health checks, which cannot read the histogram.
    counted: Mutex<(WriteStats, VecDeque<Duration>)>,
}

impl WriteRecorder {
    pub(super) fn register() -> Self {
        Self {
            histogram: histogram!(
                description: "Duration of fsync of the Raft log. Every ack to an agent waits for it.",
                "tiercel_aggregator_raft_log_fsync_duration_seconds",
            ),
            counted: Mutex::default(),
        }
    }

    pub(super) fn count(&self, took: Duration) {
        self.histogram.record(took);

        let mut counted = self.counted.lock();
        let (stats, recent) = &mut *counted;
        stats.writes += 1;
        stats.seconds_total += took.as_secs_f64();

        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(took);
    }

    pub(crate) fn stats(&self) -> WriteStats {
        let (stats, recent) = self.counted.lock().clone();
        let mut recent = Vec::from(recent);
        recent.sort_unstable();
        WriteStats {
            p50: percentile(&recent, 50),
            p99: percentile(&recent, 99),
            ..stats
        }
    }
}

/// Returns a percentile of sorted durations, or zero if there are none.
fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let index = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(index).copied().unwrap_or_default()
}

impl From<&WriteStats> for FsyncTimes {
    fn from(stats: &WriteStats) -> Self {
        let micros =
            |time: std::time::Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Self {
            writes: stats.writes,
            p50_us: micros(stats.p50),
            p99_us: micros(stats.p99),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_last_writes() {
        let writes = WriteRecorder::register();
        assert_eq!(writes.stats().p99, Duration::ZERO);
        (0..2_000).for_each(|_| writes.count(Duration::from_secs(2)));
        (1..=1024).for_each(|number| writes.count(Duration::from_micros(number)));
        let stats = writes.stats();
        assert_eq!(
            (stats.p50, stats.p99),
            (Duration::from_micros(513), Duration::from_micros(1014))
        );
        assert_eq!(stats.writes, 3_024);
    }
}
