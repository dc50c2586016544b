//! Time for log entries: it is never earlier than the time of the log, and it always advances.

use std::time::{Instant, SystemTime};

use tiercel_state::UnixMillis;

/// A clock that keeps advancing from the time of the log while the local wall clock is behind that
/// time. This happens if an earlier leader had a clock that was ahead, or if the local clock was
/// set back.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The last time that was adopted from the log.
    seen: UnixMillis,
    /// When this node adopted it.
    seen_at: Instant,
}

impl Clock {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            seen: UnixMillis::default(),
            seen_at: started_at,
        }
    }

    /// Returns the time for a command that is proposed now, or for comparison with times in the
    /// state.
    pub(crate) fn now(&mut self, wall: UnixMillis, log: UnixMillis, at: Instant) -> UnixMillis {
        let continued = self.seen.plus(at.saturating_duration_since(self.seen_at));
        if log > continued {
            self.seen = log;
            self.seen_at = at;
        }
        wall.max(continued).max(log)
    }
}

/// Returns the wall clock time of this machine. Commands in the log have the time of the leader
/// instead.
pub fn wall_clock() -> UnixMillis {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn time_advances_while_the_wall_clock_is_an_hour_behind_the_log() {
        let start = Instant::now();
        let mut clock = Clock::new(start);
        let log = UnixMillis(10 * HOUR_MS);
        let wall = UnixMillis(9 * HOUR_MS);
        assert_eq!(clock.now(wall, log, start), log);
        let later = start + Duration::from_secs(5);
        // No command was proposed in the meantime, so the time of the log is unchanged.
        assert_eq!(
            clock.now(wall.plus_ms(5_000), log, later),
            log.plus_ms(5_000)
        );
        let much_later = start + Duration::from_secs(3_600);
        assert_eq!(
            clock.now(wall.plus_ms(HOUR_MS), log.plus_ms(5_000), much_later),
            log.plus_ms(HOUR_MS)
        );
    }

    #[test]
    fn wall_clock_counts_when_it_is_ahead() {
        let start = Instant::now();
        let mut clock = Clock::new(start);
        assert_eq!(
            clock.now(UnixMillis(HOUR_MS), UnixMillis(7), start),
            UnixMillis(HOUR_MS)
        );
        // The wall clock was set back, so the clock continues from the time of the log.
        assert_eq!(
            clock.now(UnixMillis(0), UnixMillis(HOUR_MS), start),
            UnixMillis(HOUR_MS)
        );
        let later = start + Duration::from_secs(1);
        assert_eq!(
            clock.now(UnixMillis(1_000), UnixMillis(HOUR_MS), later),
            UnixMillis(HOUR_MS + 1_000)
        );
    }
}
