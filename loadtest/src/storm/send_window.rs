//! The synthetic agent's sliding window of unacked alerts, and its counters.

use std::ops::Range;
use std::time::Duration;

/// The synthetic agent's counters, which `tiercel-loadtest storm` prints as JSON.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Counters {
    pub spool_id: String,
    /// Number of alerts to send.
    pub alerts: u64,
    pub acked: u64,
    /// Sent alerts, including retransmissions.
    pub sent: u64,
    pub retransmitted: u64,
    /// Number of reconnections.
    pub reconnections: u64,
    /// Number of times that an aggregator asked for a batch to be retried later.
    pub retries: u64,
    /// Longest time without progress, in milliseconds.
    pub longest_gap_ms: u64,
    /// Time from the start to the last ack, in milliseconds.
    pub elapsed_ms: u64,
}

/// Tracks which sequence numbers have been sent and acked. After a failure, everything past the
/// last ack is retransmitted (go-back-N).
#[derive(Debug, Clone)]
pub struct SendWindow {
    alerts: u64,
    window_size: u64,
    batch_size: u64,
    acked: u64,
    next: u64,
    /// The highest sequence number sent so far, used to count retransmissions.
    highest_sent: u64,
    sent: u64,
    retransmitted: u64,
    last_progress: Duration,
    longest_gap: Duration,
}

impl SendWindow {
    /// Creates a window for sequence numbers 1 through `alerts`.
    pub fn new(alerts: u64, window_size: u64, batch_size: u64) -> Self {
        Self {
            alerts,
            window_size: window_size.max(1),
            batch_size: batch_size.max(1),
            acked: 0,
            next: 1,
            highest_sent: 0,
            sent: 0,
            retransmitted: 0,
            last_progress: Duration::ZERO,
            longest_gap: Duration::ZERO,
        }
    }

    /// Returns whether all alerts are acked.
    pub fn is_done(&self) -> bool {
        self.acked >= self.alerts
    }

    /// Returns the next sequence number to send.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// Returns whether there is another alert to send and the window has room for it.
    pub fn has_room(&self) -> bool {
        self.next <= self.alerts.min(self.acked + self.window_size)
    }

    /// Returns the last acked sequence number.
    pub fn acked(&self) -> u64 {
        self.acked
    }

    /// Returns the next batch's sequence numbers, or `None` if the window is full or all alerts
    /// have been sent.
    pub fn take_batch(&mut self) -> Option<Range<u64>> {
        let end = (self.next + self.batch_size)
            .min(self.alerts + 1)
            .min(self.acked + self.window_size + 1);
        if self.next >= end {
            return None;
        }

        let range = self.next..end;
        self.sent += end - self.next;
        self.retransmitted += self
            .highest_sent
            .saturating_sub(self.next - 1)
            .min(end - self.next);
        self.highest_sent = self.highest_sent.max(end - 1);
        self.next = end;
        Some(range)
    }

    /// Handles a cumulative ack up to `sequence`. `now` is the time since the start.
    pub fn ack(&mut self, sequence: u64, now: Duration) {
        if sequence <= self.acked {
            return;
        }
        self.acked = sequence.min(self.alerts);
        self.next = self.next.max(self.acked + 1);
        self.longest_gap = self.longest_gap.max(now.saturating_sub(self.last_progress));
        self.last_progress = now;
    }

    /// Rewinds to the first unacked alert after a lost connection or a retry request.
    pub fn rewind(&mut self) {
        self.next = self.acked + 1;
    }

    pub fn counters(&self, spool_id: String, reconnections: u64, retries: u64) -> Counters {
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Counters {
            spool_id,
            alerts: self.alerts,
            acked: self.acked,
            sent: self.sent,
            retransmitted: self.retransmitted,
            reconnections,
            retries,
            longest_gap_ms: milliseconds(self.longest_gap),
            elapsed_ms: milliseconds(self.last_progress),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_limits_alerts_in_flight() {
        let mut send_window = SendWindow::new(10, 5, 3);
        assert_eq!(send_window.take_batch(), Some(1..4));
        assert_eq!(send_window.take_batch(), Some(4..6));
        assert_eq!(send_window.take_batch(), None);
        send_window.ack(3, Duration::from_millis(7));
        assert_eq!(send_window.take_batch(), Some(6..9));
        assert!(!send_window.is_done());
    }

    #[test]
    fn retransmissions_are_counted() {
        let mut send_window = SendWindow::new(6, 6, 3);
        send_window.take_batch();
        send_window.take_batch();
        send_window.ack(2, Duration::from_millis(5));
        send_window.rewind();
        assert_eq!(send_window.take_batch(), Some(3..6));
        assert_eq!(send_window.take_batch(), Some(6..7));
        send_window.ack(6, Duration::from_millis(30));
        let counters = send_window.counters(String::new(), 1, 0);
        assert_eq!(
            (counters.sent, counters.retransmitted, counters.acked),
            (10, 4, 6)
        );
        assert_eq!((counters.longest_gap_ms, counters.elapsed_ms), (25, 30));
        assert!(send_window.is_done());
    }
}
