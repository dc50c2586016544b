//! Tracks which critical alerts are past their ack timeout. The caller supplies the current time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tiercel_proto::Sequence;

/// Sampling keeps memory use independent of the alert count, at the cost of detecting an overdue
/// alert up to one sampling interval late.
const SAMPLES_PER_TIMEOUT: u32 = 60;

/// Finds overdue alerts by periodically sampling the spool's next sequence number. Once a sample is
/// older than the timeout, every alert with a lower sequence number is overdue.
#[derive(Debug)]
pub(super) struct DeadlineTracker {
    timeout: Duration,
    /// The next sequence number at each sample time, oldest first.
    samples: VecDeque<(Instant, Sequence)>,
    overdue_before: Option<Sequence>,
}

impl DeadlineTracker {
    /// Creates a tracker with the given per-alert timeout. For alerts from earlier runs, the
    /// timeout starts at `now`, which gives the agent a chance to connect after a long downtime.
    pub(super) fn new(timeout: Duration, now: Instant) -> Self {
        Self {
            timeout,
            samples: VecDeque::from([(now, Sequence::FIRST)]),
            overdue_before: None,
        }
    }

    /// Returns the sequence number below which all alerts, including those from earlier runs, are
    /// overdue, or `None` if nothing is overdue yet. `next` is the next alert's sequence number.
    pub(super) fn overdue_before(&mut self, next: Sequence, now: Instant) -> Option<Sequence> {
        while let Some((sampled_at, before)) = self.samples.front().copied()
            && now >= sampled_at + self.timeout
        {
            self.overdue_before = Some(before);
            self.samples.pop_front();
        }

        let interval = self.timeout / SAMPLES_PER_TIMEOUT;
        if self
            .samples
            .back()
            .is_none_or(|(last, _)| now >= *last + interval)
        {
            self.samples.push_back((now, next));
        }
        self.overdue_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Polls a tracker twice a second, as the worker does, and returns the time and value of each
    /// change in the result. `next` maps a time in milliseconds to the next sequence number.
    fn changes(next: impl Fn(u64) -> u64, until_ms: u64) -> Vec<(u64, u64)> {
        let start = Instant::now();
        let mut tracker = DeadlineTracker::new(TIMEOUT, start);
        let mut changes: Vec<(u64, u64)> = Vec::new();
        for ms in (0..until_ms).step_by(500) {
            let overdue =
                tracker.overdue_before(Sequence(next(ms)), start + Duration::from_millis(ms));
            assert!(
                tracker.samples.len() <= 62,
                "{} samples at {ms} ms",
                tracker.samples.len()
            );
            if let Some(Sequence(before)) = overdue
                && changes.last().is_none_or(|(_, last)| *last != before)
            {
                changes.push((ms, before));
            }
        }
        changes
    }

    #[test]
    fn alert_is_overdue_within_one_sample_of_timeout() {
        // Two alerts arrive at 10.2s, and a third at 80s.
        let next = |ms| 1 + 2 * u64::from(ms >= 10_200) + u64::from(ms >= 80_000);
        assert_eq!(
            changes(next, 200_000),
            [(60_000, 1), (71_000, 3), (140_000, 4)]
        );
    }

    #[test]
    fn alert_storm_keeps_samples_bounded_and_never_expires_early() {
        let expected: Vec<_> = (60..300)
            .map(|second| (second * 1000, 1 + (second - 60) * 1000))
            .collect();
        assert_eq!(changes(|ms| 1 + ms, 300_000), expected);
    }
}
