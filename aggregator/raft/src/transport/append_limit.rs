//! Limits the entries of an append to the number that the peer can process in time.
//!
//! openraft cancels an append after one heartbeat interval and then sends the same entries again.
//! Without this limit, replication to a peer with a slow connection or disk would never make
//! progress.

/// Maximum number of entries in one append. Their size is limited separately.
pub(crate) const APPEND_ENTRIES_MAX: u64 = 64;

/// Consecutive timeouts after which the limit is halved. A single timeout may have another cause
/// than the number of entries.
const TIMED_OUT_MAX: u32 = 2;

/// Limit for the appends to one peer, which are sent one at a time.
#[derive(Debug)]
pub(crate) struct AppendLimit {
    entries_max: u64,
    /// Number of entries in the append that has no response yet.
    under_way: u64,
    /// Number of consecutive appends that timed out.
    timed_out: u32,
}

impl AppendLimit {
    pub(crate) fn new() -> Self {
        Self {
            entries_max: APPEND_ENTRIES_MAX,
            under_way: 0,
            timed_out: 0,
        }
    }

    /// Starts an append of this many entries. If they exceed the limit, the error contains the
    /// number of entries to send instead.
    pub(crate) fn begin(&mut self, entries: u64) -> Result<(), u64> {
        // If the previous append is still under way, it has timed out.
        self.timed_out += u32::from(self.under_way > 0);
        if self.timed_out >= TIMED_OUT_MAX {
            self.entries_max = (self.under_way / 2).max(1);
            self.timed_out = 0;
        }

        self.under_way = 0;
        if entries > self.entries_max {
            return Err(self.entries_max);
        }
        self.under_way = entries;
        Ok(())
    }

    /// Records a successful append, and doubles the limit if the append had reached it.
    pub(crate) fn succeed(&mut self) {
        if self.under_way == self.entries_max {
            self.entries_max = (self.entries_max * 2).min(APPEND_ENTRIES_MAX);
        }
        self.under_way = 0;
        self.timed_out = 0;
    }

    /// Records an append that failed for another reason than a timeout. The limit stays the same.
    pub(crate) fn fail(&mut self) {
        self.under_way = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_that_is_too_slow_gets_less_until_it_can_take_it_and_more_again_later() {
        let mut append_limit = AppendLimit::new();
        assert_eq!(
            [append_limit.begin(64), append_limit.begin(64)],
            [Ok(()); 2],
            "once is no sign"
        );
        assert_eq!(append_limit.begin(64), Err(32), "neither was ever answered");
        assert_eq!(
            [
                append_limit.begin(32),
                append_limit.begin(32),
                append_limit.begin(32)
            ],
            [Ok(()), Ok(()), Err(16)]
        );
        assert_eq!(append_limit.begin(16), Ok(()));
        append_limit.succeed();
        assert_eq!(append_limit.begin(64), Err(32));
        assert_eq!(append_limit.begin(32), Ok(()));
        append_limit.succeed();
        assert_eq!(append_limit.begin(64), Ok(()));
    }

    #[test]
    fn one_entry_is_always_tried_and_rejections_are_no_sign_of_slowness() {
        let mut append_limit = AppendLimit::new();
        for _ in 0..100 {
            assert_eq!(append_limit.begin(1), Ok(()));
        }
        let mut append_limit = AppendLimit::new();
        for _ in 0..3 {
            assert_eq!(append_limit.begin(64), Ok(()));
            append_limit.fail();
        }
    }
}
