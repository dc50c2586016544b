//! Cluster time, which is used to timestamp commands.
//!
//! No single wall clock is trusted. Each member tracks an *agreed time*, which it advances using
//! its monotonic clock and corrects against the wall clocks of a majority of voters. Cluster time
//! follows the agreed time, but is never earlier than *log time*, the last command's timestamp. If
//! the majority's clocks jump, the member waits a few minutes before following them, because log
//! time can't go backward.

use std::time::{Duration, Instant, SystemTime};

use tiercel_state::UnixMillis;

use crate::quorum::majority;

/// The local wall clock is used as is while it stays this close to the agreed time.
const WALL_ERROR_MS_MAX: u64 = 1_000;

/// The largest correction that is applied immediately. Anything larger is treated as a jump.
pub(crate) const STEP_MS_MAX: u64 = 60_000;

/// How long a jump must persist before cluster time follows it.
const JUMP_WAIT: Duration = Duration::from_mins(5);

/// While log time is ahead of the agreed time, cluster time runs slow, losing one second every
/// `SLEW_DIVISOR` seconds until the agreed time catches up.
pub(crate) const SLEW_DIVISOR: u32 = 10;

/// A timestamp that advances with the monotonic clock.
#[derive(Debug, Clone, Copy)]
struct AnchoredTime {
    time: UnixMillis,
    since: Instant,
}

impl AnchoredTime {
    fn at(self, instant: Instant) -> UnixMillis {
        self.time
            .plus(instant.saturating_duration_since(self.since))
    }

    fn slewed_at(self, instant: Instant) -> UnixMillis {
        let elapsed = instant.saturating_duration_since(self.since);
        self.time.plus(elapsed - elapsed / SLEW_DIVISOR)
    }
}

#[derive(Debug)]
pub(crate) struct Clock {
    /// The time confirmed by a majority. `None` until this process first compares clocks with a
    /// majority of the voters.
    agreed: Option<AnchoredTime>,
    /// The majority's time, if it has jumped away from `agreed`.
    jump: Option<AnchoredTime>,
    /// The latest timestamp adopted from the log.
    log: AnchoredTime,
}

/// A jump in the majority's clocks that cluster time hasn't followed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PendingJump {
    /// The majority's current time.
    pub(crate) to: UnixMillis,
    pub(crate) applies_in: Duration,
}

impl Clock {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            agreed: None,
            jump: None,
            log: AnchoredTime {
                time: UnixMillis::default(),
                since: started_at,
            },
        }
    }

    /// Returns the current cluster time, for stamping a command or comparing with timestamps in the
    /// state. Never earlier than `log`, the last command's timestamp.
    pub(crate) fn now(&mut self, wall: UnixMillis, log: UnixMillis, at: Instant) -> UnixMillis {
        if log > self.log.slewed_at(at) {
            self.log = AnchoredTime {
                time: log,
                since: at,
            };
        }
        let log_time = self.log.slewed_at(at);

        match self.agreed.map(|agreed| agreed.at(at)) {
            Some(agreed) if agreed.0.abs_diff(wall.0) <= WALL_ERROR_MS_MAX => wall.max(log_time),
            Some(agreed) => agreed.max(log_time),
            // A new cluster has no other time source.
            None if log == UnixMillis::default() => wall,
            None => log_time,
        }
    }

    /// Corrects the agreed time using the wall clock `readings` of the voters that responded to a
    /// probe. `now` is the result of [`Self::now`].
    pub(crate) fn observe(
        &mut self,
        readings: &[UnixMillis],
        voter_count: usize,
        now: UnixMillis,
        at: Instant,
    ) {
        let Some(time) = majority_time(readings, voter_count, now) else {
            return;
        };
        let observed = AnchoredTime { time, since: at };
        let is_near = |other: UnixMillis| other.0.abs_diff(time.0) <= STEP_MS_MAX;

        // Adopt the observed time immediately if any of these is true:
        // - It is close to the agreed time.
        // - There is no agreed time yet. A newly started process can't distinguish a jump from an
        //   outage.
        // - It is close to `now`, meaning that another leader or an operator already advanced the
        //   log.
        let adopt_immediately =
            self.agreed.is_none_or(|agreed| is_near(agreed.at(at))) || is_near(now);
        let jump = self
            .jump
            .filter(|jump| is_near(jump.at(at)))
            .unwrap_or(observed);

        if adopt_immediately || at.saturating_duration_since(jump.since) >= JUMP_WAIT {
            self.agreed = Some(observed);
            self.jump = None;
        } else {
            self.jump = Some(jump);
        }
    }

    /// Returns the majority's wall clock time, even if cluster time hasn't followed it yet.
    pub(crate) fn wall_time(&self, at: Instant) -> Option<UnixMillis> {
        Some(self.jump.or(self.agreed)?.at(at))
    }

    pub(crate) fn pending_jump(&self, at: Instant) -> Option<PendingJump> {
        self.jump.map(|jump| PendingJump {
            to: jump.at(at),
            applies_in: JUMP_WAIT.saturating_sub(at.saturating_duration_since(jump.since)),
        })
    }
}

/// Returns the median reading if all voters responded. With fewer readings, the true median lies in
/// a range, and this returns the point in that range closest to `now`. Returns `None` without a
/// majority.
fn majority_time(
    readings: &[UnixMillis],
    voter_count: usize,
    now: UnixMillis,
) -> Option<UnixMillis> {
    let mut sorted = readings.to_vec();
    sorted.sort_unstable();

    let needed = majority(voter_count);
    let lower_bound = *sorted.iter().rev().nth(needed - 1)?;
    let upper_bound = *sorted.get(needed - 1)?;
    Some(now.max(lower_bound).min(upper_bound))
}

/// Returns the local wall clock time. It may be wrong, so durable state must not depend on it
/// alone.
pub fn wall_clock() -> UnixMillis {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_795_430_000_000;
    const DAY_S: i64 = 86_400;

    /// A simulated leader that writes every timestamp it produces to its log.
    struct Leader {
        clock: Clock,
        log: UnixMillis,
        started_at: Instant,
        voter_count: usize,
    }

    impl Leader {
        /// Creates a leader whose last command is timestamped `log_s` seconds after the start.
        fn new(voter_count: usize, log_s: i64) -> Self {
            let started_at = Instant::now();
            Self {
                clock: Clock::new(started_at),
                log: UnixMillis((START_MS + log_s * 1_000).cast_unsigned()),
                started_at,
                voter_count,
            }
        }

        /// Simulates a probe round `true_s` seconds after the start. `errors_s` holds each wall
        /// clock's error in seconds, leader first. Returns the error in the next command's
        /// timestamp, in seconds.
        fn error_at(&mut self, true_s: u64, errors_s: &[i64]) -> i64 {
            let at = self.started_at + Duration::from_secs(true_s);
            let true_ms = START_MS + true_s.cast_signed() * 1_000;
            let readings: Vec<_> = errors_s
                .iter()
                .map(|error| UnixMillis((true_ms + error * 1_000).cast_unsigned()))
                .collect();

            let now = self.clock.now(readings[0], self.log, at);
            self.clock.observe(&readings, self.voter_count, now, at);
            self.log = self.clock.now(readings[0], self.log, at);
            (self.log.0.cast_signed() - true_ms) / 1_000
        }
    }

    #[test]
    fn one_clock_never_overrules_two() {
        for error in [40 * DAY_S, 30, -30, -40 * DAY_S] {
            let mut leader = Leader::new(3, 0);
            for true_s in [0, 5, 600, 7_200] {
                assert_eq!(leader.error_at(true_s, &[error, 0, 0]), 0);
            }
            // This holds even when the third member is down.
            assert_eq!(leader.error_at(7_205, &[error, 0]), 0);
            assert_eq!(leader.error_at(8_000, &[error, 0]), 0);
            assert_eq!(leader.error_at(9_000, &[error]), 0);
        }
    }

    #[test]
    fn follows_jump_only_if_it_persists() {
        let mut leader = Leader::new(1, 0);
        assert_eq!(leader.error_at(0, &[0]), 0);
        assert_eq!(leader.error_at(5, &[40 * DAY_S]), 0);
        assert_eq!(leader.error_at(20, &[0]), 0);

        assert_eq!(leader.error_at(100, &[40 * DAY_S]), 0);
        assert_eq!(leader.error_at(399, &[40 * DAY_S]), 0);
        assert_eq!(leader.error_at(400, &[40 * DAY_S]), 40 * DAY_S);
    }

    #[test]
    fn catches_up_after_outage_once_majority_returns() {
        let mut leader = Leader::new(3, -10 * DAY_S);
        assert_eq!(leader.error_at(0, &[0]), -10 * DAY_S);
        assert_eq!(leader.error_at(1, &[0, 40 * DAY_S]), 0);
    }

    #[test]
    fn slews_while_log_time_is_ahead() {
        let mut leader = Leader::new(1, 3_600);
        assert_eq!(leader.error_at(0, &[0]), 3_600);
        assert_eq!(leader.error_at(18_000, &[0]), 1_800);
        assert_eq!(leader.error_at(40_000, &[0]), 0);
    }
}
