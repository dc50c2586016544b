//! How many notifications a worker claims in advance.

use super::circuit_breaker::ATTEMPTS_MAX;

/// Limit for the claims that one worker holds. If this node fails, all their results are unknown.
const CLAIMS_MAX: usize = 256;

/// The number of notifications that a worker may claim in advance.
///
/// Each claim costs a log entry, so it should cover as many notifications as the receiver processes
/// during one commit. The window doubles if the receiver ran out of work while a claim was being
/// committed, and halves if much work was left.
#[derive(Debug)]
pub(super) struct Window(usize);

impl Default for Window {
    fn default() -> Self {
        Self(ATTEMPTS_MAX)
    }
}

impl Window {
    /// Returns the number of notifications that can be claimed at a time.
    pub(super) fn claims_max(&self) -> usize {
        self.0
    }

    /// Adapts the window after a claim that filled it was granted. `left` is the number of earlier
    /// claims that are not completed yet.
    pub(super) fn granted(&mut self, left: usize) {
        if left < ATTEMPTS_MAX {
            self.0 = (self.0 * 2).min(CLAIMS_MAX);
        } else if left > self.0 / 4 {
            self.0 = (self.0 / 2).max(ATTEMPTS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a worker that claims whenever half of its window is free, and returns the final
    /// size of the window. The receiver processes `taken_meanwhile` notifications while one claim
    /// is being committed.
    fn settle(taken_meanwhile: usize) -> usize {
        let mut window = Window::default();
        let mut claimed = 0_usize;
        for _ in 0..100 {
            let asked = window.claims_max().saturating_sub(claimed);
            let left = claimed.saturating_sub(taken_meanwhile);
            window.granted(left);
            claimed = (left + asked).min(window.claims_max() / 2);
        }
        window.claims_max()
    }

    #[test]
    fn window_follows_what_the_receiver_takes_during_a_claim() {
        assert!(
            settle(0) <= 2 * ATTEMPTS_MAX,
            "little waits in front of a slow receiver"
        );
        assert!((40..=80).contains(&settle(20)), "{}", settle(20));
        assert_eq!(settle(10_000), CLAIMS_MAX);
    }
}
