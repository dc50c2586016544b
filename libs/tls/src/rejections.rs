//! Counts rejected peers by reason, and logs a limited number of them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Limit for log lines per reason and [`LOG_INTERVAL`]. It is enough to name the hosts of a faulty
/// deployment, and too low to fill a disk.
const LOG_LINES_MAX: u64 = 20;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The connections and requests that the listeners of a program have rejected. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Rejections(Arc<Mutex<BTreeMap<&'static str, Rejected>>>);

#[derive(Debug, Clone, Copy)]
struct Rejected {
    total: u64,
    interval_start: Instant,
    /// The number of lines that were logged since `interval_start`.
    logged: u64,
    /// Rejections without a line since the last line.
    omitted: u64,
}

impl Rejections {
    /// Returns the number of rejected peers by reason.
    pub fn totals(&self) -> BTreeMap<&'static str, u64> {
        let rejections = self.0.lock();
        rejections
            .iter()
            .map(|(reason, rejected)| (*reason, rejected.total))
            .collect()
    }

    /// Counts a rejection and logs it. `kind` is the value of the label `reason` in metrics.
    pub fn report(&self, peer: SocketAddr, kind: &'static str, error: &dyn Display) {
        if let Some(omitted) = self.count(kind, Instant::now()) {
            let omitted = (omitted > 0).then_some(omitted);
            tracing::warn!(%peer, kind, %error, omitted, "rejected connection");
        }
    }

    /// Counts a rejection. Returns `None` if it must not be logged, and otherwise the number of
    /// rejections that were omitted since the last log line.
    fn count(&self, reason: &'static str, now: Instant) -> Option<u64> {
        let mut rejections = self.0.lock();
        let new = Rejected {
            total: 0,
            interval_start: now,
            logged: 0,
            omitted: 0,
        };
        let rejected = rejections.entry(reason).or_insert(new);

        if now.duration_since(rejected.interval_start) >= LOG_INTERVAL {
            rejected.interval_start = now;
            rejected.logged = 0;
        }

        rejected.total += 1;
        if rejected.logged >= LOG_LINES_MAX {
            rejected.omitted += 1;
            return None;
        }
        rejected.logged += 1;
        Some(std::mem::take(&mut rejected.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_one_reason_is_counted_and_does_not_hide_others() {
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
