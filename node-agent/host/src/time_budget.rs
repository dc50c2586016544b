//! Limits the fraction of time spent on a given kind of work.

use std::time::{Duration, Instant};

/// A time budget, tracked as a debt that is paid off in real time.
///
/// The caller charges a multiple of each operation's duration and rejects work while the debt is
/// too large. A multiplier of 10 limits the work to 10% of wall-clock time in the long run.
#[derive(Debug, Default, Clone, Copy)]
pub struct TimeBudget {
    /// When the debt will reach zero.
    paid_off_at: Option<Instant>,
}

impl TimeBudget {
    pub(crate) const FULL: Self = Self { paid_off_at: None };

    pub fn debt(self, now: Instant) -> Duration {
        self.paid_off_at
            .unwrap_or(now)
            .saturating_duration_since(now)
    }

    pub fn charge(&mut self, amount: Duration, now: Instant) {
        self.paid_off_at = Some(now + self.debt(now) + amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debt_decays_but_idle_time_earns_no_credit() {
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let mut budget = TimeBudget::FULL;

        budget.charge(seconds(5), start);
        budget.charge(seconds(5), start + seconds(1));
        assert_eq!(budget.debt(start + seconds(2)), seconds(8));
        assert_eq!(budget.debt(start + seconds(99)), Duration::ZERO);

        budget.charge(seconds(3), start + seconds(100));
        assert_eq!(budget.debt(start + seconds(100)), seconds(3));
    }
}
