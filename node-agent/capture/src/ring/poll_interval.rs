//! Adapts the ring buffer poll interval to the load.

use std::time::Duration;

/// The interval under load. It determines event latency.
const BUSY: Duration = Duration::from_millis(1);
/// The interval on an idle host, for readers that don't wait for wakeups.
const IDLE: Duration = Duration::from_millis(10);

/// The time between ring buffer reads. It doubles after each empty read, up to [`IDLE`], and resets
/// when an event arrives.
#[derive(Debug)]
pub(crate) struct PollInterval(Duration);

impl Default for PollInterval {
    fn default() -> Self {
        Self(BUSY)
    }
}

impl PollInterval {
    /// Updates the interval after a read.
    pub(crate) fn update(&mut self, event_count: usize) {
        self.0 = if event_count > 0 {
            BUSY
        } else {
            (self.0 * 2).min(IDLE)
        };
    }

    pub(crate) fn get(&self) -> Duration {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backs_off_while_idle_and_resets_on_event() {
        let mut interval = PollInterval::default();
        let mut idle = Vec::new();
        for _ in 0..5 {
            interval.update(0);
            idle.push(interval.get().as_millis());
        }
        assert_eq!(idle, [2, 4, 8, 10, 10]);
        interval.update(1);
        assert_eq!(interval.get(), BUSY);
    }
}
