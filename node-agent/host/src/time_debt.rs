//! Limits the share of the time that some kind of work takes.

use std::time::{Duration, Instant};

/// A budget of time, kept as a debt that shrinks by one second with each passing second.
///
/// The owner adds a multiple of the duration of each piece of work, and refuses work while the debt
/// is too large. With the multiple 10, the work takes at most a tenth of the time in the long run.
#[derive(Debug, Default, Clone, Copy)]
pub struct TimeDebt {
    /// The time at which the debt will be zero.
    paid_at: Option<Instant>,
}

impl TimeDebt {
    pub(crate) const NONE: Self = Self { paid_at: None };

    pub fn amount(self, now: Instant) -> Duration {
        self.paid_at.unwrap_or(now).saturating_duration_since(now)
    }

    pub fn add(&mut self, amount: Duration, now: Instant) {
        self.paid_at = Some(now + self.amount(now) + amount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debt_adds_up_and_is_paid_but_idle_time_is_not_saved() {
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let mut debt = TimeDebt::NONE;

        debt.add(seconds(5), start);
        debt.add(seconds(5), start + seconds(1));
        assert_eq!(debt.amount(start + seconds(2)), seconds(8));
        assert_eq!(debt.amount(start + seconds(99)), Duration::ZERO);

        debt.add(seconds(3), start + seconds(100));
        assert_eq!(debt.amount(start + seconds(100)), seconds(3));
    }
}
