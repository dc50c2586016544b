//! Flow control between agents and members.

/// A window is split into several batches only if each one gets at least this many bytes.
const PIPELINED_BATCH_BYTES_MIN: usize = 64 << 10;

/// How many bytes of unacked alerts an agent may have in flight on one lane.
///
/// An idle lane has the [initial window](Self::INITIAL), and each ack sets a new one. A backlog
/// therefore waits on the agent's disk until the member has room for it. HTTP/2 flow control can't
/// do this job: it lets every connection send at least 64 KiB, and a blocked stream would also
/// block the agent's heartbeats and critical alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendWindow(u32);

impl SendWindow {
    /// The smallest window, which all of a member's agents can use at the same time.
    pub const INITIAL: Self = Self(2 << 10);

    /// The largest window. Its batches are large enough to amortize the cluster's fsync over many
    /// alerts, but well below the gRPC message size limit.
    pub const MAX: Self = Self(2 << 20);

    /// The maximum number of unacked batches per lane. Four is enough to hide quorum latency.
    pub const BATCHES_MAX: usize = 4;

    /// Returns the valid window that is closest to `bytes`.
    pub fn new(bytes: usize) -> Self {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        Self(bytes.clamp(Self::INITIAL.0, Self::MAX.0))
    }

    pub fn bytes(self) -> u32 {
        self.0
    }

    /// Returns how many batches may be in flight.
    pub fn batches(self) -> usize {
        (self.0 as usize / PIPELINED_BATCH_BYTES_MIN).clamp(1, Self::BATCHES_MAX)
    }

    /// Returns the size at which a batch is full. The last alert may exceed it, so that an alert of
    /// any size can be sent.
    pub fn batch_bytes(self) -> usize {
        self.0 as usize / self.batches()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_windows_are_pipelined() {
        let batches = [0, 100 << 10, 200 << 10, usize::MAX]
            .map(SendWindow::new)
            .map(|window| (window.batches(), window.batch_bytes() >> 10));

        assert_eq!(batches, [(1, 2), (1, 100), (3, 66), (4, 512)]);
    }
}
