//! Limits delivery attempts per receiver. A healthy receiver gets several concurrent attempts, and
//! a failing one gets a single attempt after each backoff.

use std::time::{Duration, Instant};

use rand::{Rng, RngExt as _};

/// The concurrency limit for a healthy receiver.
pub(super) const CONCURRENT_ATTEMPTS_MAX: usize = 8;

/// Consecutive failures that open the circuit breaker.
const FAILURES_TO_OPEN: u32 = 3;

/// Minimum backoff after a failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff after a failure. Short enough that, within a minute of recovering, a receiver
/// gets its notifications and shows as healthy on all members.
const BACKOFF_MAX: Duration = Duration::from_secs(45);
/// Maximum delay that a receiver can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Tracks a receiver's recent failures.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    consecutive_failures: u32,
    /// Backoffs since the last success.
    backoffs: u32,
    backoff_until: Option<Instant>,
}

impl CircuitBreaker {
    /// Returns the number of concurrent attempts that are allowed now.
    pub(super) fn concurrent_attempts_max(&self, now: Instant) -> usize {
        match self.backoff_until {
            Some(until) if now < until => 0,
            Some(_) | None if self.consecutive_failures >= FAILURES_TO_OPEN => 1,
            Some(_) | None => CONCURRENT_ATTEMPTS_MAX,
        }
    }

    /// Returns the time left in the current backoff, if any.
    pub(super) fn remaining_backoff(&self, now: Instant) -> Option<Duration> {
        self.backoff_until
            .map(|until| until.saturating_duration_since(now))
            .filter(|remaining| !remaining.is_zero())
    }

    /// Cancels the current backoff when a user requests a retry. The next failure starts a longer
    /// backoff.
    pub(super) fn cancel_backoff(&mut self) {
        self.backoff_until = None;
    }

    pub(super) fn record_success(&mut self) {
        *self = Self::default();
    }

    /// Records a failure. `retry_after` is the delay that the receiver requested, if any.
    pub(super) fn record_failure(
        &mut self,
        retry_after: Option<Duration>,
        now: Instant,
        random: &mut impl Rng,
    ) {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);

        // Failures during a backoff don't extend it. Those attempts were already in flight and
        // failed for the same reason.
        let mut backoff = None;
        if self.consecutive_failures >= FAILURES_TO_OPEN && self.remaining_backoff(now).is_none() {
            self.backoffs = self.backoffs.saturating_add(1);
            backoff = Some(backoff_delay(self.backoffs, random));
        }

        if let Some(wait) = retry_after.max(backoff) {
            self.backoff_until = self
                .backoff_until
                .max(Some(now + wait.min(RETRY_AFTER_MAX)));
        }
    }

    /// Whether the receiver is considered to be unavailable.
    pub(super) fn is_open(&self) -> bool {
        self.consecutive_failures >= FAILURES_TO_OPEN
    }
}

/// Returns the delay before attempt `attempts + 1`. The delay is jittered to spread out retries,
/// and its upper bound triples with each attempt.
pub(super) fn backoff_delay(attempts: u32, random: &mut impl Rng) -> Duration {
    let upper_bound = BACKOFF_MIN
        .saturating_mul(3_u32.saturating_pow(attempts.min(10)))
        .min(BACKOFF_MAX);
    random.random_range(BACKOFF_MIN..=upper_bound)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn open_breaker_allows_one_attempt_per_backoff() {
        let mut random = StdRng::seed_from_u64(1);
        let mut circuit_breaker = CircuitBreaker::default();
        let now = Instant::now();
        for _ in 0..FAILURES_TO_OPEN - 1 {
            circuit_breaker.record_failure(None, now, &mut random);
            assert_eq!(
                circuit_breaker.concurrent_attempts_max(now),
                CONCURRENT_ATTEMPTS_MAX
            );
        }
        circuit_breaker.record_failure(None, now, &mut random);
        assert_eq!(circuit_breaker.concurrent_attempts_max(now), 0);
        let backoff = circuit_breaker.remaining_backoff(now).unwrap();
        assert!((BACKOFF_MIN..=BACKOFF_MAX).contains(&backoff));
        assert_eq!(circuit_breaker.concurrent_attempts_max(now + backoff), 1);
        circuit_breaker.cancel_backoff();
        assert_eq!(circuit_breaker.concurrent_attempts_max(now), 1);
        circuit_breaker.record_success();
        assert_eq!(
            circuit_breaker.concurrent_attempts_max(now),
            CONCURRENT_ATTEMPTS_MAX
        );
    }

    #[test]
    fn concurrent_failures_increase_backoff_only_once() {
        let random = &mut StdRng::seed_from_u64(1);
        let now = Instant::now();
        for _ in 0..50 {
            let mut circuit_breaker = CircuitBreaker::default();
            (0..CONCURRENT_ATTEMPTS_MAX)
                .for_each(|_| circuit_breaker.record_failure(None, now, random));
            let first = circuit_breaker.remaining_backoff(now).unwrap();
            assert!(first <= 3 * BACKOFF_MIN, "{first:?}");
            circuit_breaker.record_failure(None, now + first, random);
            let second = circuit_breaker.remaining_backoff(now + first).unwrap();
            assert!(second <= 9 * BACKOFF_MIN, "{second:?}");
        }
    }

    #[test]
    fn honors_retry_after_up_to_the_limit() {
        let mut random = StdRng::seed_from_u64(1);
        let mut circuit_breaker = CircuitBreaker::default();
        let now = Instant::now();
        circuit_breaker.record_failure(Some(Duration::from_secs(7)), now, &mut random);
        assert_eq!(
            circuit_breaker.remaining_backoff(now),
            Some(Duration::from_secs(7))
        );
        circuit_breaker.record_failure(Some(Duration::from_secs(86_400)), now, &mut random);
        assert_eq!(
            circuit_breaker.remaining_backoff(now),
            Some(RETRY_AFTER_MAX)
        );
    }

    #[test]
    fn delays_stay_within_bounds() {
        let mut random = StdRng::seed_from_u64(1);
        for attempts in 0..40 {
            for _ in 0..50 {
                let delay = backoff_delay(attempts, &mut random);
                assert!((BACKOFF_MIN..=BACKOFF_MAX).contains(&delay));
                assert!(attempts > 0 || delay == BACKOFF_MIN);
            }
        }
    }
}
