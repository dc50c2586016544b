//! Adapts the polling of the ring buffers to the load.

use std::time::Duration;

/// Interval under load; it determines the latency of an event.
const BUSY: Duration = Duration::from_millis(1);
/// Interval on an idle host: 100 wake-ups per second. The first event wakes the reader at once.
const IDLE: Duration = Duration::from_millis(10);

/// Interval between two reads of the ring buffers: minimal after an event, doubled with each read
/// without events.
#[derive(Debug)]
pub(crate) struct PollInterval(Duration);

impl Default for PollInterval {
    fn default() -> Self {
        Self(BUSY)
    }
}

impl PollInterval {
    /// Updates the interval, given the number of events of the latest read.
    pub(crate) fn update(&mut self, events: usize) {
        self.0 = if events > 0 {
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
    fn interval_grows_while_idle_and_is_reset_by_an_event() {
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
