//! Adapts the number of entries per append to what the peer can process in time.
//!
//! openraft cancels an append after one heartbeat interval and resends the same entries. Without
//! this limit, replication to a peer with a slow link or disk would never make progress.

/// Maximum number of entries in one append. Their size is limited separately.
pub(crate) const APPEND_ENTRIES_MAX: u64 = 64;

/// Number of consecutive timeouts after which the limit drops to half the number of entries in the
/// last append. A single timeout may be unrelated to the number of entries.
const TIMEOUTS_MAX: u32 = 2;

/// The entry limit for one peer. Only one append is in flight at a time.
#[derive(Debug)]
pub(crate) struct AppendLimit {
    entries_max: u64,
    /// Number of entries awaiting a response.
    in_flight: u64,
    consecutive_timeouts: u32,
}

impl AppendLimit {
    pub(crate) fn new() -> Self {
        Self {
            entries_max: APPEND_ENTRIES_MAX,
            in_flight: 0,
            consecutive_timeouts: 0,
        }
    }

    /// Starts an append. If `entry_count` exceeds the limit, returns `Err` with the number of
    /// entries to send instead.
    pub(crate) fn begin(&mut self, entry_count: u64) -> Result<(), u64> {
        // If the previous append never completed, it timed out.
        self.consecutive_timeouts += u32::from(self.in_flight > 0);
        if self.consecutive_timeouts >= TIMEOUTS_MAX {
            self.entries_max = (self.in_flight / 2).max(1);
            self.consecutive_timeouts = 0;
        }

        self.in_flight = 0;
        if entry_count > self.entries_max {
            return Err(self.entries_max);
        }
        self.in_flight = entry_count;
        Ok(())
    }

    /// Records a successful append, and doubles the limit if the append had reached it.
    pub(crate) fn record_success(&mut self) {
        if self.in_flight == self.entries_max {
            self.entries_max = (self.entries_max * 2).min(APPEND_ENTRIES_MAX);
        }
        self.in_flight = 0;
        self.consecutive_timeouts = 0;
    }

    /// Records a failure other than a timeout, which leaves the limit unchanged.
    pub(crate) fn record_failure(&mut self) {
        self.in_flight = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_shrinks_on_timeouts_and_grows_on_success() {
        let mut append_limit = AppendLimit::new();
        assert_eq!(
            [append_limit.begin(64), append_limit.begin(64)],
            [Ok(()); 2],
            "one timeout should not lower the limit"
        );
        assert_eq!(append_limit.begin(64), Err(32), "both appends timed out");
        assert_eq!(
            [
                append_limit.begin(32),
                append_limit.begin(32),
                append_limit.begin(32)
            ],
            [Ok(()), Ok(()), Err(16)]
        );
        assert_eq!(append_limit.begin(16), Ok(()));
        append_limit.record_success();
        assert_eq!(append_limit.begin(64), Err(32));
        assert_eq!(append_limit.begin(32), Ok(()));
        append_limit.record_success();
        assert_eq!(append_limit.begin(64), Ok(()));
    }

    #[test]
    fn limit_never_drops_below_one_and_ignores_non_timeout_failures() {
        let mut append_limit = AppendLimit::new();
        for _ in 0..100 {
            assert_eq!(append_limit.begin(1), Ok(()));
        }
        let mut append_limit = AppendLimit::new();
        for _ in 0..3 {
            assert_eq!(append_limit.begin(64), Ok(()));
            append_limit.record_failure();
        }
    }
}
