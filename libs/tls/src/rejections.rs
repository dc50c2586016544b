//! Counts rejected peers by reason, with rate-limited logging.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The maximum number of log lines per reason per [`LOG_INTERVAL`]: enough to identify the hosts in
/// a broken deployment, but not enough to fill a disk.
const LOG_LINES_MAX: u64 = 20;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Shared counters for the connections and requests that a process's listeners have rejected.
#[derive(Debug, Clone, Default)]
pub struct Rejections(Arc<Mutex<BTreeMap<&'static str, ReasonStats>>>);

#[derive(Debug, Clone, Copy)]
struct ReasonStats {
    total: u64,
    interval_start: Instant,
    /// The number of lines logged since `interval_start`.
    logged: u64,
    /// The number of rejections omitted from the log since the last line.
    omitted: u64,
}

impl Rejections {
    /// Returns the number of rejected peers by reason.
    pub fn totals(&self) -> BTreeMap<&'static str, u64> {
        let rejections = self.0.lock();
        rejections
            .iter()
            .map(|(reason, stats)| (*reason, stats.total))
            .collect()
    }

    /// Counts and logs a rejection. `kind` is the value for the `reason` metric label.
    pub fn report(&self, peer: SocketAddr, kind: &'static str, error: &dyn Display) {
        if let Some(omitted) = self.count(kind, Instant::now()) {
            let omitted = (omitted > 0).then_some(omitted);
            tracing::warn!(%peer, kind, %error, omitted, "rejected connection");
        }
    }

    /// Counts a rejection. If it should be logged, returns the number of rejections omitted since
    /// the last log line. Otherwise, returns `None`.
    fn count(&self, reason: &'static str, now: Instant) -> Option<u64> {
        let mut rejections = self.0.lock();
        let new = ReasonStats {
            total: 0,
            interval_start: now,
            logged: 0,
            omitted: 0,
        };
        let stats = rejections.entry(reason).or_insert(new);

        if now.duration_since(stats.interval_start) >= LOG_INTERVAL {
            stats.interval_start = now;
            stats.logged = 0;
        }

        stats.total += 1;
        if stats.logged >= LOG_LINES_MAX {
            stats.omitted += 1;
            return None;
        }
        stats.logged += 1;
        Some(std::mem::take(&mut stats.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limits_logging_per_reason() {
        let rejections = Rejections::default();
        let now = Instant::now();
        let logged = (0..500)
            .filter_map(|_| rejections.count("silent", now))
            .count();
        assert_eq!(logged, 20);
        assert_eq!(rejections.count("expired", now), Some(0));
        assert_eq!(rejections.count("silent", now + LOG_INTERVAL), Some(480));
        assert_eq!(rejections.count("silent", now + LOG_INTERVAL), Some(0));
        assert_eq!(
            rejections.totals(),
            BTreeMap::from([("expired", 1), ("silent", 502)])
        );
    }
}
