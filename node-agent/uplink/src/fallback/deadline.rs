//! Determines which critical alerts of this run were not acked in time. Pure: time is an argument.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tiercel_proto::Sequence;

/// How many samples are taken within the time limit. Sampling makes the memory independent of the
/// number of alerts, and an alert is found to be overdue at most one sample late.
const SAMPLES: u32 = 60;

/// Finds the overdue alerts by recording, at intervals, which sequence was next at that time.
#[derive(Debug)]
pub(super) struct Deadline {
    after: Duration,
    /// Each sample is a time and the sequence that was next at that time; oldest first.
    samples: VecDeque<(Instant, Sequence)>,
    overdue: Option<Sequence>,
}

impl Deadline {
    /// Sets the time limit for each alert. For alerts of earlier runs it starts at `now`: after a
    /// long downtime, the agent must be able to connect first.
    pub(super) fn new(after: Duration, now: Instant) -> Self {
        Self {
            after,
            samples: VecDeque::from([(now, Sequence::FIRST)]),
            overdue: None,
        }
    }

    /// Returns a sequence such that all earlier alerts, including those of earlier runs, are
    /// overdue; `None` if nothing is overdue yet. `next` is the sequence that the next alert will
    /// get.
    pub(super) fn overdue(&mut self, next: Sequence, now: Instant) -> Option<Sequence> {
        while let Some((sampled_at, before)) = self.samples.front().copied()
            && now >= sampled_at + self.after
        {
            self.overdue = Some(before);
            self.samples.pop_front();
        }

        let interval = self.after / SAMPLES;
        if self
            .samples
            .back()
            .is_none_or(|(last, _)| now >= *last + interval)
        {
            self.samples.push_back((now, next));
        }
        self.overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(60);

    /// Calls the deadline twice per second, as the worker does. `next` returns the next sequence at
    /// a time in milliseconds. Returns the times at which the result changed, with the result.
    fn changes(next: impl Fn(u64) -> u64, until_ms: u64) -> Vec<(u64, u64)> {
        let start = Instant::now();
        let mut deadline = Deadline::new(AFTER, start);
        let mut changes: Vec<(u64, u64)> = Vec::new();
        for ms in (0..until_ms).step_by(500) {
            let overdue = deadline.overdue(Sequence(next(ms)), start + Duration::from_millis(ms));
            assert!(
                deadline.samples.len() <= 62,
                "{} samples at {ms} ms",
                deadline.samples.len()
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
    fn alert_is_overdue_at_most_one_sample_after_its_time_limit() {
        // Two alerts after 10.2 s, a third one after 80 s.
        let next = |ms| 1 + 2 * u64::from(ms >= 10_200) + u64::from(ms >= 80_000);
        assert_eq!(
            changes(next, 200_000),
            [(60_000, 1), (71_000, 3), (140_000, 4)]
        );
    }

    #[test]
    fn alert_storm_causes_no_early_result_and_few_samples() {
        let expected: Vec<_> = (60..300)
            .map(|second| (second * 1000, 1 + (second - 60) * 1000))
            .collect();
        assert_eq!(changes(|ms| 1 + ms, 300_000), expected);
    }
}
