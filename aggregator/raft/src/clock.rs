//! The cluster's time, with which commands are stamped.
//!
//! No single wall clock decides it. Each member runs the time on its monotonic clock, and corrects it
//! by the wall clocks of a majority of the voters. If even those jump, the member waits a few minutes
//! before it follows them, because the time of the log cannot go back.

use std::time::{Duration, Instant, SystemTime};

use tiercel_state::UnixMillis;

use crate::quorum::majority;

/// The wall clock of this machine is used as it is while it is this close to the agreed time.
const WALL_ERROR_MS_MAX: u64 = 1_000;

/// The largest correction of the cluster's time that is applied at once. A larger correction counts
/// as a jump.
pub(crate) const STEP_MS_MAX: u64 = 60_000;

/// How long the clocks must stay at their new time before a jump is followed.
const JUMP_WAIT: Duration = Duration::from_mins(5);

/// While the time of the log is ahead of the agreed time, the cluster's time runs more slowly,
/// until the agreed time has caught up. It loses one second in every `SLEW_PARTS` seconds.
pub(crate) const SLEW_PARTS: u32 = 10;

/// A time that keeps running on the monotonic clock.
#[derive(Debug, Clone, Copy)]
struct Running {
    time: UnixMillis,
    since: Instant,
}

impl Running {
    fn at(self, instant: Instant) -> UnixMillis {
        self.time
            .plus(instant.saturating_duration_since(self.since))
    }

    fn slowed_at(self, instant: Instant) -> UnixMillis {
        let elapsed = instant.saturating_duration_since(self.since);
        self.time.plus(elapsed - elapsed / SLEW_PARTS)
    }
}

#[derive(Debug)]
pub(crate) struct Clock {
    /// The time that a majority has confirmed; `None` until this process has reached a majority.
    agreed: Option<Running>,
    /// The time of the majority since it has jumped away from `agreed`.
    jump: Option<Running>,
    /// The last time that was adopted from the log.
    log: Running,
}

/// A jump of the majority's clocks that the cluster has not followed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PendingJump {
    /// The time of the majority.
    pub(crate) to: UnixMillis,
    pub(crate) followed_in: Duration,
}

impl Clock {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            agreed: None,
            jump: None,
            log: Running {
                time: UnixMillis::default(),
                since: started_at,
            },
        }
    }

    /// Returns the time for a command that is proposed now, or for comparison with times in the
    /// state. It is never before `log`, the time of the last command.
    pub(crate) fn now(&mut self, wall: UnixMillis, log: UnixMillis, at: Instant) -> UnixMillis {
        if log > self.log.slowed_at(at) {
            self.log = Running {
                time: log,
                since: at,
            };
        }
        let continued = self.log.slowed_at(at);

        match self.agreed.map(|agreed| agreed.at(at)) {
            Some(agreed) if agreed.0.abs_diff(wall.0) <= WALL_ERROR_MS_MAX => wall.max(continued),
            Some(agreed) => agreed.max(continued),
            // A new cluster has no other time.
            None if log == UnixMillis::default() => wall,
            None => continued,
        }
    }

    /// Corrects the time by the wall clocks of the voters that have responded. `now` is the result of
    /// [`Self::now`].
    pub(crate) fn observe(
        &mut self,
        readings: &[UnixMillis],
        voters: usize,
        now: UnixMillis,
        at: Instant,
    ) {
        let Some(time) = time_of_majority(readings, voters, now) else {
            return;
        };
        let observed = Running { time, since: at };
        let is_near = |other: UnixMillis| other.0.abs_diff(time.0) <= STEP_MS_MAX;

        // The observed time is adopted at once if it is near the agreed time. It is also adopted if
        // there is no agreed time yet, because a process that has just started cannot tell a jump
        // from an outage. And it is adopted if it is near `now`: then another leader or an operator
        // has already advanced the log to that time.
        let is_step = self.agreed.is_none_or(|agreed| is_near(agreed.at(at))) || is_near(now);
        let jump = self
            .jump
            .filter(|jump| is_near(jump.at(at)))
            .unwrap_or(observed);

        if is_step || at.saturating_duration_since(jump.since) >= JUMP_WAIT {
            self.agreed = Some(observed);
            self.jump = None;
        } else {
            self.jump = Some(jump);
        }
    }

    /// Returns what the wall clocks of a majority show, even if the cluster has not followed them.
    pub(crate) fn wall_time(&self, at: Instant) -> Option<UnixMillis> {
        Some(self.jump.or(self.agreed)?.at(at))
    }

    pub(crate) fn pending_jump(&self, at: Instant) -> Option<PendingJump> {
        self.jump.map(|jump| PendingJump {
            to: jump.at(at),
            followed_in: JUMP_WAIT.saturating_sub(at.saturating_duration_since(jump.since)),
        })
    }
}

/// Returns the median of the clocks if all voters have responded. With fewer readings, the median
/// could be any time in a range, and the result is the one in that range that is closest to `now`.
/// Returns `None` without a majority.
fn time_of_majority(readings: &[UnixMillis], voters: usize, now: UnixMillis) -> Option<UnixMillis> {
    let mut sorted = readings.to_vec();
    sorted.sort_unstable();

    let needed = majority(voters);
    let reached_by_majority = *sorted.iter().rev().nth(needed - 1)?;
    let passed_by_no_majority = *sorted.get(needed - 1)?;
    Some(now.max(reached_by_majority).min(passed_by_no_majority))
}

/// Returns the wall clock time of this machine. It may be wrong, so nothing that lasts may depend on
/// it alone.
pub fn wall_clock() -> UnixMillis {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_795_430_000_000;
    const DAY_S: i64 = 86_400;

    /// The clock of a leader, with a log that has all times that it returns.
    struct Leader {
        clock: Clock,
        log: UnixMillis,
        started_at: Instant,
        voters: usize,
    }

    impl Leader {
        /// Starts a member whose log has a command from this many seconds after the start.
        fn new(voters: usize, log_s: i64) -> Self {
            let started_at = Instant::now();
            Self {
                clock: Clock::new(started_at),
                log: UnixMillis((START_MS + log_s * 1_000).cast_unsigned()),
                started_at,
                voters,
            }
        }

        /// Simulates a round of probes, `true_s` seconds after the start. `errors_s` says by how
        /// many seconds each wall clock is wrong, that of the leader first. Returns by how many
        /// seconds the time of the next command is wrong.
        fn error_at(&mut self, true_s: u64, errors_s: &[i64]) -> i64 {
            let at = self.started_at + Duration::from_secs(true_s);
            let true_ms = START_MS + true_s.cast_signed() * 1_000;
            let readings: Vec<_> = errors_s
                .iter()
                .map(|error| UnixMillis((true_ms + error * 1_000).cast_unsigned()))
                .collect();

            let now = self.clock.now(readings[0], self.log, at);
            self.clock.observe(&readings, self.voters, now, at);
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
            // Not even if the third member is down.
            assert_eq!(leader.error_at(7_205, &[error, 0]), 0);
            assert_eq!(leader.error_at(8_000, &[error, 0]), 0);
            assert_eq!(leader.error_at(9_000, &[error]), 0);
        }
    }

    #[test]
    fn jump_is_followed_only_when_it_has_lasted() {
        let mut leader = Leader::new(1, 0);
        assert_eq!(leader.error_at(0, &[0]), 0);
        assert_eq!(leader.error_at(5, &[40 * DAY_S]), 0);
        assert_eq!(leader.error_at(20, &[0]), 0);

        assert_eq!(leader.error_at(100, &[40 * DAY_S]), 0);
        assert_eq!(leader.error_at(399, &[40 * DAY_S]), 0);
        assert_eq!(leader.error_at(400, &[40 * DAY_S]), 40 * DAY_S);
    }

    #[test]
    fn outage_is_followed_at_once_when_a_majority_is_back() {
        let mut leader = Leader::new(3, -10 * DAY_S);
        assert_eq!(leader.error_at(0, &[0]), -10 * DAY_S);
        assert_eq!(leader.error_at(1, &[0, 40 * DAY_S]), 0);
    }

    #[test]
    fn log_that_is_ahead_advances_more_slowly_until_the_clocks_have_caught_up() {
        let mut leader = Leader::new(1, 3_600);
        assert_eq!(leader.error_at(0, &[0]), 3_600);
        assert_eq!(leader.error_at(18_000, &[0]), 1_800);
        assert_eq!(leader.error_at(40_000, &[0]), 0);
    }
}
