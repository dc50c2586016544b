//! The bounded queue between the Raft state machine and the history writer.
//!
//! As long as the writer makes progress, a full queue applies backpressure: the state machine
//! waits, and unapplied entries remain in the Raft log. A failed disk must not halt the cluster,
//! though, so a full queue drops alerts if the writer has stalled. The resulting gap in the history
//! is backfilled from other members.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tiercel_state::ArchiveCursor;

use crate::record::Row;

/// The memory limit for queued alerts. The writer's current batch can use the same amount on top of
/// this.
pub(crate) const QUEUED_BYTES_MAX: usize = 32 << 20;

/// When the queue reaches this size, the writer skips its batching delay and the leader holds back
/// noncritical alerts.
pub(crate) const CONGESTED_BYTES: usize = QUEUED_BYTES_MAX / 2;

/// If the writer makes no progress for this long, its disk is assumed to have failed.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a search waits for queued alerts to be written. The wait only times out if the disk is
/// slow, in which case a slightly stale result is better than none.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Queue {
    /// Uses the standard library's mutex because `parking_lot` may hand the lock directly to a
    /// notified thread. If that thread were the writer and it was starved of CPU time, it would
    /// block the state machine and searches.
    state: Mutex<QueueState>,
    changed: Condvar,
    progress_at: Arc<parking_lot::Mutex<Instant>>,
}

#[derive(Debug, Default)]
struct QueueState {
    rows: Vec<Row>,
    bytes: usize,
    /// The last position that the state machine applied.
    latest: ArchiveCursor,
    /// The last position that is visible to searches.
    searchable: ArchiveCursor,
    /// The latest position that a search has waited for.
    awaited: ArchiveCursor,
    /// Requests from the state machine to the writer.
    requested: Requests,
    completed: Requests,
    /// The last write error. Cleared by a successful write.
    write_error: Option<String>,
    is_closed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Requests {
    /// The number of times alerts were skipped, leaving a gap for the writer to record.
    skips: u64,
    /// The number of flush requests.
    flushes: u64,
}

/// A batch of work for the writer.
#[derive(Debug)]
pub(crate) struct Work {
    pub(crate) rows: Vec<Row>,
    pub(crate) latest: ArchiveCursor,
    pub(crate) must_flush: bool,
    pub(crate) is_last: bool,
    requests: Requests,
}

impl Queue {
    /// Creates a queue that starts after `latest`.
    pub(crate) fn new(
        latest: ArchiveCursor,
        progress_at: Arc<parking_lot::Mutex<Instant>>,
    ) -> Self {
        Self {
            state: Mutex::new(QueueState {
                latest,
                searchable: latest,
                ..QueueState::default()
            }),
            changed: Condvar::new(),
            progress_at,
        }
    }

    /// Queues a log entry's alerts, skipping any that the history already has (after a restart, for
    /// example).
    pub(crate) fn push(&self, rows: impl Iterator<Item = Row>) {
        let mut state = self.lock();
        let is_dropping = state.is_closed || self.overflows(&state);
        let was_empty = state.rows.is_empty();
        let latest = state.latest;

        for row in rows.filter(|row| row.cursor > latest) {
            state.latest = row.cursor;
            if is_dropping {
                state.requested.skips += 1;
            } else {
                state.bytes += size_of::<Row>() + row.size();
                state.rows.push(row);
            }
        }

        if was_empty || state.bytes >= CONGESTED_BYTES {
            self.changed.notify_all();
        }
    }

    /// Advances to `latest`. Any alerts up to that position that weren't pushed become a gap.
    pub(crate) fn skip_to(&self, latest: ArchiveCursor) {
        let mut state = self.lock();
        if latest > state.latest {
            state.latest = latest;
            state.requested.skips += 1;
            self.changed.notify_all();
        }
    }

    /// Returns the latest position if the writer is stalled or has a gap to record. In that case,
    /// alerts up to this position may not become searchable soon.
    pub(crate) fn unavailable_through(&self) -> Option<ArchiveCursor> {
        let state = self.lock();
        (state.requested.skips > state.completed.skips || self.is_stalled(&state))
            .then_some(state.latest)
    }

    /// Returns the writer's next batch. Waits for `batch_delay` to let alerts accumulate, then for
    /// up to `timeout` if the queue is still empty. Urgent work interrupts either wait.
    pub(crate) fn take(&self, batch_delay: Duration, timeout: Duration) -> Work {
        let is_urgent = |state: &QueueState| {
            state.is_closed
                || state.requested != state.completed
                || state.awaited > state.searchable
                || state.bytes >= CONGESTED_BYTES
        };
        let mut state = self.lock();
        state = self.wait(state, batch_delay, is_urgent);
        state = self.wait(state, timeout, |state| {
            is_urgent(state) || !state.rows.is_empty()
        });

        *self.progress_at.lock() = Instant::now();
        state.bytes = 0;
        let latest = state.latest;
        let requests = state.requested;
        let is_last = state.is_closed;
        let must_flush = is_last || requests.flushes > state.completed.flushes;
        Work {
            rows: std::mem::take(&mut state.rows),
            latest,
            must_flush,
            is_last,
            requests,
        }
    }

    /// Marks `work` as complete and wakes any waiting threads.
    pub(crate) fn finish(&self, work: &Work) {
        let flushes = if work.is_last {
            u64::MAX
        } else {
            work.requests.flushes
        };
        let mut state = self.lock();
        state.searchable = work.latest;
        state.completed = Requests {
            flushes,
            ..work.requests
        };
        self.changed.notify_all();
    }

    /// Waits up to [`SEARCH_WAIT_MAX`] until the alerts queued so far are searchable. Doesn't wait for
    /// a congested or stalled writer, so that a flood can't slow down every search.
    pub(crate) fn wait_until_searchable(&self) {
        let mut state = self.lock();
        let target = state.latest;
        if state.searchable >= target || state.bytes >= CONGESTED_BYTES || self.is_stalled(&state) {
            return;
        }

        state.awaited = target;
        self.changed.notify_all();
        drop(self.wait(state, SEARCH_WAIT_MAX, |state| state.searchable >= target));
    }

    /// Blocks until all previously queued alerts are on disk. Returns `false` if the writer has
    /// stalled or a write failed during shutdown.
    pub(crate) fn flush(&self) -> bool {
        let mut state = self.lock();
        state.requested.flushes += 1;
        let target = state.requested.flushes;
        self.changed.notify_all();
        loop {
            state = self.wait(state, Duration::from_secs(1), |state| {
                state.completed.flushes >= target
            });
            let is_done = state.completed.flushes >= target;
            if is_done || self.is_stalled(&state) {
                // During shutdown, the writer marks work as complete even if the write failed.
                let has_failed = state.is_closed && state.write_error.is_some();
                return is_done && !has_failed;
            }
        }
    }

    /// Whether new alerts are being dropped.
    pub(crate) fn is_overflowing(&self) -> bool {
        self.overflows(&self.lock())
    }

    /// Whether the queue has at least this many bytes, and the writer is not stalled.
    pub(crate) fn exceeds(&self, bytes: usize) -> bool {
        let state = self.lock();
        state.bytes >= bytes && !self.is_stalled(&state)
    }

    pub(crate) fn latest(&self) -> ArchiveCursor {
        self.lock().latest
    }

    /// Records the error from the last write (`None` on success). Returns whether it differs from
    /// the previous value.
    pub(crate) fn set_write_error(&self, error: Option<String>) -> bool {
        std::mem::replace(&mut self.lock().write_error, error.clone()) != error
    }

    /// Returns the number of queued alerts and the current write error, if any.
    pub(crate) fn status(&self) -> (usize, Option<String>) {
        let state = self.lock();
        (state.rows.len(), state.write_error.clone())
    }

    /// Closes the queue. Queued alerts are still written, and later ones are dropped.
    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    fn overflows(&self, state: &QueueState) -> bool {
        state.bytes >= QUEUED_BYTES_MAX && self.is_stalled(state)
    }

    fn is_stalled(&self, state: &QueueState) -> bool {
        state.write_error.is_some() || self.progress_at.lock().elapsed() > STALL_TIMEOUT
    }

    /// Blocks until `is_ready` returns `true` or `timeout` elapses.
    fn wait<'a>(
        &self,
        state: MutexGuard<'a, QueueState>,
        timeout: Duration,
        is_ready: impl Fn(&QueueState) -> bool,
    ) -> MutexGuard<'a, QueueState> {
        let must_wait = |state: &mut QueueState| !timeout.is_zero() && !is_ready(state);
        let result = self.changed.wait_timeout_while(state, timeout, must_wait);
        result.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
