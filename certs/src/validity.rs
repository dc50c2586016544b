//! Validity of a certificate.

use std::time::{Duration, SystemTime};

/// Certificates are backdated by this time, so that a peer with a slow clock accepts a new one.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

const DAY: Duration = Duration::from_secs(86_400);

/// Validity period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Start.
    pub not_before: SystemTime,
    /// End.
    pub not_after: SystemTime,
}

impl Validity {
    /// Returns a period of `days` from now.
    pub fn days(now: SystemTime, days: u32) -> Self {
        Self {
            not_before: now - CLOCK_SKEW,
            not_after: now + DAY * days,
        }
    }

    /// Returns a period of `days` that is valid by each of two clocks, one of which may be wrong.
    pub fn days_by_both(one: SystemTime, other: SystemTime, days: u32) -> Self {
        Self {
            not_before: Self::days(one.min(other), days).not_before,
            not_after: Self::days(one.max(other), days).not_after,
        }
    }

    /// Returns a period that ended `days_ago`, for tests.
    pub fn ended(now: SystemTime, days_ago: u32) -> Self {
        Self {
            not_before: now - DAY * (days_ago + 1),
            not_after: now - DAY * days_ago,
        }
    }
}
