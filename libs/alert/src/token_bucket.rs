//! A rate limit for alerts and notifications.

use crate::Timestamp;

const SECOND_NS: f64 = 1e9;

/// Allows `rate` actions per second on average, and up to `burst` in a row.
#[derive(Debug)]
pub struct TokenBucket {
    rate: f64,
    burst: f64,
    tokens: f64,
    refilled: Timestamp,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(rate: f64, burst: f64) -> Self {
        Self {
            rate,
            burst,
            tokens: burst,
            refilled: Timestamp(0),
        }
    }

    /// Takes a token if there is one.
    pub fn take(&mut self, now: Timestamp) -> bool {
        let seconds = now.0.saturating_sub(self.refilled.0) as f64 / SECOND_NS;
        self.refilled = now;
        self.tokens = (self.tokens + seconds * self.rate).min(self.burst);
        if self.tokens < 1.0 {
            return false;
        }
        self.tokens -= 1.0;
        true
    }
}
