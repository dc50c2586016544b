//! Limits the attempts to a receiver: several at a time while it works, a single one after each
//! pause while it fails.

use std::time::{Duration, Instant};

use rand::Rng;

/// Concurrent attempts to a working receiver.
pub(super) const ATTEMPTS_MAX: usize = 8;

/// Consecutive failures that open the circuit breaker.
const FAILURES_TO_OPEN: u32 = 3;

/// Shortest pause after a failure.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// Longest pause after a failure. It is short enough that, within a minute after its repair, a
/// receiver gets its notifications and all members show it as ok.
const DELAY_MAX: Duration = Duration::from_secs(45);
/// Longest pause that a receiver can ask for.
const ASKED_MAX: Duration = Duration::from_secs(60);

/// The recent results of a receiver.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    failures: u32,
    /// Pauses since the last success.
    pauses: u32,
    paused_until: Option<Instant>,
}

impl CircuitBreaker {
    /// Returns the number of concurrent attempts that are allowed now.
    pub(super) fn attempts_max(&self, now: Instant) -> usize {
        match self.paused_until {
            Some(until) if now < until => 0,
            Some(_) | None if self.failures >= FAILURES_TO_OPEN => 1,
            Some(_) | None => ATTEMPTS_MAX,
        }
    }

    /// Returns the rest of the current pause.
    pub(super) fn pause(&self, now: Instant) -> Option<Duration> {
        self.paused_until
            .map(|until| until.saturating_duration_since(now))
            .filter(|pause| !pause.is_zero())
    }

    /// Ends the pause, because a user asked for a retry. The next failure starts a longer one.
    pub(super) fn end_pause(&mut self) {
        self.paused_until = None;
    }

    pub(super) fn succeeded(&mut self) {
        *self = Self::default();
    }

    /// Records a failure. `asked` is the pause that the receiver has requested, if any.
    pub(super) fn failed(&mut self, asked: Option<Duration>, now: Instant, random: &mut impl Rng) {
        self.failures = self.failures.saturating_add(1);

        // Only a failure outside a pause increases the backoff. An attempt that fails during a
        // pause started before that pause, and fails for the same cause.
        let mut backoff = None;
        if self.failures >= FAILURES_TO_OPEN && self.pause(now).is_none() {
            self.pauses = self.pauses.saturating_add(1);
            backoff = Some(delay(self.pauses, random));
        }

        if let Some(pause) = asked.max(backoff) {
            self.paused_until = self.paused_until.max(Some(now + pause.min(ASKED_MAX)));
        }
    }

    /// Whether the receiver is considered to be unavailable.
    pub(super) fn is_open(&self) -> bool {
        self.failures >= FAILURES_TO_OPEN
    }
}

/// Returns the delay before attempt `attempts + 1`. The delay is random, so that retries are
/// spread, and its upper bound triples with each attempt.
pub(super) fn delay(attempts: u32, random: &mut impl Rng) -> Duration {
    let longest = DELAY_MIN
        .saturating_mul(3_u32.saturating_pow(attempts.min(10)))
        .min(DELAY_MAX);
    random.random_range(DELAY_MIN..=longest)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn receiver_that_keeps_failing_is_tried_once_after_each_pause() {
        let mut random = StdRng::seed_from_u64(1);
        let mut circuit_breaker = CircuitBreaker::default();
        let now = Instant::now();
        for _ in 0..FAILURES_TO_OPEN - 1 {
            circuit_breaker.failed(None, now, &mut random);
            assert_eq!(circuit_breaker.attempts_max(now), ATTEMPTS_MAX);
        }
        circuit_breaker.failed(None, now, &mut random);
        assert_eq!(circuit_breaker.attempts_max(now), 0);
        let pause = circuit_breaker.pause(now).unwrap();
        assert!((DELAY_MIN..=DELAY_MAX).contains(&pause));
        assert_eq!(circuit_breaker.attempts_max(now + pause), 1);
        circuit_breaker.end_pause();
        assert_eq!(circuit_breaker.attempts_max(now), 1);
        circuit_breaker.succeeded();
        assert_eq!(circuit_breaker.attempts_max(now), ATTEMPTS_MAX);
    }

    #[test]
    fn attempts_that_fail_together_do_not_silence_a_receiver_for_a_minute() {
        let random = &mut StdRng::seed_from_u64(1);
        let now = Instant::now();
        for _ in 0..50 {
            let mut circuit_breaker = CircuitBreaker::default();
            (0..ATTEMPTS_MAX).for_each(|_| circuit_breaker.failed(None, now, random));
            let first = circuit_breaker.pause(now).unwrap();
            assert!(first <= 3 * DELAY_MIN, "{first:?}");
            circuit_breaker.failed(None, now + first, random);
            let second = circuit_breaker.pause(now + first).unwrap();
            assert!(second <= 9 * DELAY_MIN, "{second:?}");
        }
    }

    #[test]
    fn pause_that_the_receiver_asks_for_is_kept() {
        let mut random = StdRng::seed_from_u64(1);
        let mut circuit_breaker = CircuitBreaker::default();
        let now = Instant::now();
        circuit_breaker.failed(Some(Duration::from_secs(7)), now, &mut random);
        assert_eq!(circuit_breaker.pause(now), Some(Duration::from_secs(7)));
        circuit_breaker.failed(Some(Duration::from_secs(86_400)), now, &mut random);
        assert_eq!(circuit_breaker.pause(now), Some(ASKED_MAX));
    }

    #[test]
    fn delays_grow_and_stay_in_their_bounds() {
        let mut random = StdRng::seed_from_u64(1);
        for attempts in 0..40 {
            for _ in 0..50 {
                let delay = delay(attempts, &mut random);
                assert!((DELAY_MIN..=DELAY_MAX).contains(&delay));
                assert!(attempts > 0 || delay == DELAY_MIN);
            }
        }
    }
}
