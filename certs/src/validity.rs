//! Certificate validity periods.

use std::time::{Duration, SystemTime};

/// Certificates are backdated by this much so that peers with slow clocks accept them right away.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

const DAY: Duration = Duration::from_secs(86_400);

/// Validity period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period.
    pub not_before: SystemTime,
    /// End of the period.
    pub not_after: SystemTime,
}

impl Validity {
    /// Returns a period that ends `days` days after `now`.
    pub fn days(now: SystemTime, days: u32) -> Self {
        Self {
            not_before: now - CLOCK_SKEW,
            not_after: now + DAY * days,
        }
    }

    /// Returns a period that covers the next `days` days according to two clocks, in case one of
    /// them is wrong. `first` and `second` are the current time on each clock.
    pub fn days_on_both_clocks(first: SystemTime, second: SystemTime, days: u32) -> Self {
        Self {
            not_before: Self::days(first.min(second), days).not_before,
            not_after: Self::days(first.max(second), days).not_after,
        }
    }

    /// Returns a period that ended `days_ago` days ago, for tests.
    pub fn expired(now: SystemTime, days_ago: u32) -> Self {
        Self {
            not_before: now - DAY * (days_ago + 1),
            not_after: now - DAY * days_ago,
        }
    }
}
