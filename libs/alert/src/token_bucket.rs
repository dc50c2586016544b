//! A rate limiter for alerts and notifications.

use crate::Timestamp;

const SECOND_NS: f64 = 1e9;

/// Allows `rate` actions per second on average, with bursts of up to `burst`.
#[derive(Debug)]
pub struct TokenBucket {
    rate: f64,
    burst: f64,
    tokens: f64,
    refilled_at: Timestamp,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(rate: f64, burst: f64) -> Self {
        Self {
            rate,
            burst,
            tokens: burst,
            refilled_at: Timestamp(0),
        }
    }

    /// Takes a token. Returns `false` if the bucket is empty.
    pub fn take(&mut self, now: Timestamp) -> bool {
        let seconds = now.0.saturating_sub(self.refilled_at.0) as f64 / SECOND_NS;
        self.refilled_at = now;
        self.tokens = (self.tokens + seconds * self.rate).min(self.burst);
        if self.tokens < 1.0 {
            return false;
        }
        self.tokens -= 1.0;
        true
    }
}
