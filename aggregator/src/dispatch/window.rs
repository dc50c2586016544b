//! An adaptive window that limits how many notifications a worker claims (reserves in the Raft log)
//! ahead of sending them.

use super::circuit_breaker::CONCURRENT_ATTEMPTS_MAX;

/// Maximum number of claims per worker. If this member fails, there is no way to know which of the
/// claimed notifications were delivered.
const CLAIMS_MAX: usize = 256;

/// The number of notifications that a worker may claim ahead of time.
///
/// Each batch of claims costs a log entry, so a batch should cover as many notifications as the
/// receiver processes while one entry is committed. The window doubles if the receiver nearly ran
/// out of work during the commit, and halves if claimed notifications piled up.
#[derive(Debug)]
pub(super) struct Window(usize);

impl Default for Window {
    fn default() -> Self {
        Self(CONCURRENT_ATTEMPTS_MAX)
    }
}

impl Window {
    /// Returns the number of notifications that can be claimed at a time.
    pub(super) fn claims_max(&self) -> usize {
        self.0
    }

    /// Resizes the window. Called after a batch of claims has filled it. `outstanding` is the
    /// number of earlier claims that haven't completed.
    pub(super) fn adjust(&mut self, outstanding: usize) {
        if outstanding < CONCURRENT_ATTEMPTS_MAX {
            self.0 = (self.0 * 2).min(CLAIMS_MAX);
        } else if outstanding > self.0 / 4 {
            self.0 = (self.0 / 2).max(CONCURRENT_ATTEMPTS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a worker that claims whenever half its window is free, and returns the final
    /// window size.
    fn settle(sent_per_commit: usize) -> usize {
        let mut window = Window::default();
        let mut claimed = 0_usize;
        for _ in 0..100 {
            let requested = window.claims_max().saturating_sub(claimed);
            let outstanding = claimed.saturating_sub(sent_per_commit);
            window.adjust(outstanding);
            claimed = (outstanding + requested).min(window.claims_max() / 2);
        }
        window.claims_max()
    }

    #[test]
    fn window_tracks_receiver_throughput() {
        assert!(
            settle(0) <= 2 * CONCURRENT_ATTEMPTS_MAX,
            "a slow receiver should get a small window"
        );
        assert!((40..=80).contains(&settle(20)), "{}", settle(20));
        assert_eq!(settle(10_000), CLAIMS_MAX);
    }
}
