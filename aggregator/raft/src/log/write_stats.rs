//! Fsync latency statistics for the Raft log. Every ack to an agent waits for an fsync.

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

/// Number of recent writes used to compute percentiles.
const RECENT_WRITES_MAX: usize = 1024;

/// Statistics for all log writes since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct WriteStats {
    /// Number of writes.
    pub(crate) writes: u64,
    /// Total time spent writing.
    pub(crate) seconds_total: f64,
    /// Median latency of recent writes.
    pub(crate) p50: Duration,
    /// 99th percentile latency of recent writes.
    pub(crate) p99: Duration,
}

/// Records write latencies for the log writer.
#[derive(Debug)]
pub(crate) struct WriteRecorder {
    histogram: Histogram,
    /// Totals and recent durations for health checks, which cannot read the histogram.
    samples: Mutex<(WriteStats, VecDeque<Duration>)>,
}

impl WriteRecorder {
    pub(super) fn register() -> Self {
        Self {
            histogram: histogram!(
                description: "Raft log fsync latency. Every ack to an agent waits for an fsync.",
                "tiercel_aggregator_raft_log_fsync_duration_seconds",
            ),
            samples: Mutex::default(),
        }
    }

    pub(super) fn record(&self, latency: Duration) {
        self.histogram.record(latency);

        let mut samples = self.samples.lock();
        let (stats, recent) = &mut *samples;
        stats.writes += 1;
        stats.seconds_total += latency.as_secs_f64();

        if recent.len() == RECENT_WRITES_MAX {
            recent.pop_front();
        }
        recent.push_back(latency);
    }

    pub(crate) fn stats(&self) -> WriteStats {
        let (stats, recent) = self.samples.lock().clone();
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
    fn quantiles_cover_only_recent_writes() {
        let recorder = WriteRecorder::register();
        assert_eq!(recorder.stats().p99, Duration::ZERO);
        (0..2_000).for_each(|_| recorder.record(Duration::from_secs(2)));
        (1..=1024).for_each(|number| recorder.record(Duration::from_micros(number)));
        let stats = recorder.stats();
        assert_eq!(
            (stats.p50, stats.p99),
            (Duration::from_micros(513), Duration::from_micros(1014))
        );
        assert_eq!(stats.writes, 3_024);
    }
}
