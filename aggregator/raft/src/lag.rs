//! Measures how far this member is behind the cluster, in time.
//!
//! A member was up to date at a given moment if it has applied every entry that the leader had
//! then, and its storage has worked since. Its *lag* is the time since the last such moment. Only
//! progress lowers the lag, so it grows whatever the member is stuck on.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// A member is behind once its lag exceeds this, which is longer than an election takes.
pub const LAG_MAX: Duration = Duration::from_secs(10);

/// A member stays behind until its lag drops to this, so that a slow member doesn't flap.
const RECOVERED_LAG_MAX: Duration = Duration::from_secs(5);

/// A member is stuck if it has entries to apply, but applies none for this long.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// Dropping old checkpoints only overstates the lag of a member that is far behind anyway.
const CHECKPOINTS_MAX: usize = 256;

/// How long ago a member was last known to be up to date.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lag {
    /// The member has just started and hasn't caught up yet.
    #[default]
    Unknown,
    UpToDate(Duration),
    /// If the member has never caught up, this is the time since it started.
    Behind(Duration),
}

impl Lag {
    pub fn is_up_to_date(self) -> bool {
        matches!(self, Self::UpToDate(_))
    }

    pub(crate) fn is_behind(self) -> bool {
        matches!(self, Self::Behind(_))
    }

    /// Returns the lag in milliseconds, if it is known.
    pub fn as_millis(self) -> Option<u64> {
        match self {
            Self::Unknown => None,
            Self::UpToDate(lag) | Self::Behind(lag) => u64::try_from(lag.as_millis()).ok(),
        }
    }
}

/// Where the leader's log ended when this member asked.
#[derive(Debug, Clone, Copy)]
struct Checkpoint {
    index: u64,
    requested_at: Instant,
}

#[derive(Debug)]
pub(crate) struct LagTracker {
    started_at: Instant,
    /// The checkpoints that this member hasn't applied yet, oldest first.
    pending: VecDeque<Checkpoint>,
    /// When the newest applied checkpoint was requested.
    caught_up_at: Option<Instant>,
    /// The applied index, and since when it has been short of a checkpoint without advancing.
    waiting: Option<(Option<u64>, Instant)>,
    log_written_at: Instant,
    is_behind: bool,
}

impl LagTracker {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            started_at,
            pending: VecDeque::new(),
            caught_up_at: None,
            waiting: None,
            log_written_at: started_at,
            is_behind: false,
        }
    }

    pub(crate) fn record_checkpoint(&mut self, index: u64, requested_at: Instant) {
        if self.pending.len() == CHECKPOINTS_MAX {
            self.pending.pop_front();
        }
        self.pending.push_back(Checkpoint {
            index,
            requested_at,
        });
    }

    pub(crate) fn record_log_write(&mut self, now: Instant) {
        self.log_written_at = now;
    }

    /// Whether the member had stopped applying entries as of the last [`Self::measure`].
    pub(crate) fn is_stuck(&self, now: Instant) -> bool {
        self.waiting
            .is_some_and(|(_, since)| now >= since + STUCK_AFTER)
    }

    /// Returns the lag. `history_lag` is the time since the history writer last made progress.
    pub(crate) fn measure(
        &mut self,
        applied_index: Option<u64>,
        history_lag: Duration,
        now: Instant,
    ) -> Lag {
        // Indexes aren't sorted, because a new leader's log can be shorter than the old one's.
        let is_applied = |checkpoint: &Checkpoint| Some(checkpoint.index) <= applied_index;
        if let Some(newest) = self.pending.iter().rposition(is_applied) {
            self.caught_up_at = Some(self.pending[newest].requested_at);
            self.pending.drain(..=newest);
        }

        self.waiting = match self.waiting {
            _ if self.pending.is_empty() => None,
            Some((index, since)) if index == applied_index => Some((index, since)),
            Some(_) | None => Some((applied_index, now)),
        };

        let apply_lag = now.saturating_duration_since(self.caught_up_at.unwrap_or(self.started_at));
        let disk_lag = now.saturating_duration_since(self.log_written_at);
        let lag = apply_lag.max(disk_lag).max(history_lag);

        self.is_behind = lag > LAG_MAX || (self.is_behind && lag > RECOVERED_LAG_MAX);
        if self.is_behind {
            Lag::Behind(lag)
        } else if self.caught_up_at.is_some() {
            Lag::UpToDate(lag)
        } else {
            Lag::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// Simulates one second on a member with working storage. `leader_index` is `None` if the
    /// leader is unreachable.
    fn step(tracker: &mut LagTracker, second: u64, leader_index: Option<u64>, applied: u64) -> Lag {
        let now = tracker.started_at + seconds(second);
        tracker.record_log_write(now);
        if let Some(index) = leader_index {
            tracker.record_checkpoint(index, now);
        }
        tracker.measure(Some(applied), Duration::ZERO, now)
    }

    #[test]
    fn restarted_member_is_not_up_to_date_until_it_catches_up() {
        let tracker = &mut LagTracker::new(Instant::now());
        assert_eq!(step(tracker, 0, None, 5), Lag::Unknown);
        assert_eq!(step(tracker, 1, Some(9), 5), Lag::Unknown);
        assert_eq!(step(tracker, 11, Some(9), 8), Lag::Behind(seconds(11)));
        assert_eq!(step(tracker, 12, Some(9), 9), Lag::UpToDate(seconds(0)));
    }

    #[test]
    fn one_unapplied_entry_or_an_unreachable_leader_makes_a_member_fall_behind() {
        for leader_index in [Some(6), None] {
            let tracker = &mut LagTracker::new(Instant::now());
            step(tracker, 0, Some(5), 5);
            assert!(step(tracker, 10, leader_index, 5).is_up_to_date());
            assert_eq!(step(tracker, 11, leader_index, 5), Lag::Behind(seconds(11)));
        }
    }

    #[test]
    fn hung_log_or_history_counts_in_an_idle_cluster() {
        let tracker = &mut LagTracker::new(Instant::now());
        let now = tracker.started_at + seconds(11);
        tracker.record_checkpoint(5, now);
        assert!(tracker.measure(Some(5), seconds(0), now).is_behind());

        tracker.record_log_write(now);
        assert!(tracker.measure(Some(5), seconds(0), now).is_up_to_date());
        assert!(tracker.measure(Some(5), seconds(11), now).is_behind());
    }

    #[test]
    fn slow_member_does_not_flap() {
        let tracker = &mut LagTracker::new(Instant::now());
        let mut trail = |second: u64, delay| {
            let applied = second.saturating_sub(delay) * 50_000;
            step(tracker, second, Some(second * 50_000), applied)
        };

        assert!((0..100).all(|second| trail(second, 10).is_up_to_date()));
        assert!((100..200).all(|second| trail(second, 11 - second % 2).is_behind()));
        assert!(trail(200, 5).is_up_to_date());
    }

    #[test]
    fn idle_or_slow_member_is_not_stuck() {
        let tracker = &mut LagTracker::new(Instant::now());
        let mut is_stuck = |second, leader_index, applied| {
            step(tracker, second, Some(leader_index), applied);
            tracker.is_stuck(tracker.started_at + seconds(second))
        };

        assert!(!(0..100).any(|second| is_stuck(second, 5, 5)));
        assert!(!(100..=200).any(|second| is_stuck(second, 1_000, second / 10)));
        assert!(!is_stuck(219, 1_000, 20));
        assert!(is_stuck(220, 1_000, 20));
        assert!(!is_stuck(221, 1_000, 21));
    }

    #[test]
    fn truncated_checkpoint_does_not_block_later_ones() {
        let tracker = &mut LagTracker::new(Instant::now());
        step(tracker, 0, Some(9), 5);
        assert_eq!(step(tracker, 3, Some(6), 6), Lag::UpToDate(seconds(0)));
    }
}
