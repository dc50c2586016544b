//! The bounded queue between the state machine and the history writer.
//!
//! While the writer works, nothing is dropped: the state machine waits, and the log keeps the
//! entries. A writer whose disk has failed must not stop the cluster, so a full queue then drops
//! alerts. They are a gap, which other members fill.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tiercel_state::ArchiveCursor;

use crate::record::Row;

/// Limit for the memory of the queued alerts. The writer can hold as much again while it works.
pub(crate) const QUEUED_BYTES_MAX: usize = 32 << 20;

/// From this size on the writer does not pause, and a leader holds back alerts that are not
/// critical.
pub(crate) const CONGESTED_BYTES: usize = QUEUED_BYTES_MAX / 2;

/// A writer without progress for this long has a failed disk.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);

/// How long a search waits for queued alerts. The writer needs that long only if its disk is slow,
/// and a slightly stale result is then more useful than none.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Queue {
    /// Not a `parking_lot` mutex, which may hand the lock directly to a notified thread. A writer that
    /// isn't being scheduled would then block the state machine and searches.
    state: Mutex<QueueState>,
    changed: Condvar,
    progress_at: Arc<parking_lot::Mutex<Instant>>,
}

#[derive(Debug, Default)]
struct QueueState {
    rows: Vec<Row>,
    bytes: usize,
    /// The position up to which the state machine has applied alerts.
    latest: ArchiveCursor,
    /// The position up to which searches find alerts.
    searchable: ArchiveCursor,
    /// The latest position that a search has waited for.
    awaited: ArchiveCursor,
    /// What the state machine has requested of the writer.
    requested: Requests,
    /// How many of these requests the writer has handled.
    done: Requests,
    /// Why writes fail, until they succeed again.
    write_error: Option<String>,
    is_closed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Requests {
    /// How often alerts were left out, so that the writer must leave a gap.
    skips: u64,
    /// How often a flush to disk was requested.
    flushes: u64,
}

/// What the writer has to do.
#[derive(Debug)]
pub(crate) struct Work {
    pub(crate) rows: Vec<Row>,
    pub(crate) latest: ArchiveCursor,
    pub(crate) must_flush: bool,
    pub(crate) is_last: bool,
    requests: Requests,
}

impl Queue {
    /// Creates the queue for the alerts after `latest`.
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

    /// Adds the alerts of a log entry, unless the history already has them, as after a restart.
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

    /// Continues after this position. Alerts up to there that were not pushed become a gap.
    pub(crate) fn skip_to(&self, latest: ArchiveCursor) {
        let mut state = self.lock();
        if latest > state.latest {
            state.latest = latest;
            state.requested.skips += 1;
            self.changed.notify_all();
        }
    }

    /// Returns the latest position if the writer is stalled or has not yet recorded a gap. Searches
    /// then cannot expect to see the alerts up to that position soon.
    pub(crate) fn out_of_reach(&self) -> Option<ArchiveCursor> {
        let state = self.lock();
        (state.requested.skips > state.done.skips || self.is_stalled(&state))
            .then_some(state.latest)
    }

    /// Returns the next work for the writer. First waits for `pause` to collect a larger batch, and
    /// then up to `timeout` if the queue is still empty. Urgent work ends both waits.
    pub(crate) fn take(&self, pause: Duration, timeout: Duration) -> Work {
        let is_urgent = |state: &QueueState| {
            state.is_closed
                || state.requested != state.done
                || state.awaited > state.searchable
                || state.bytes >= CONGESTED_BYTES
        };
        let mut state = self.lock();
        state = self.wait(state, pause, is_urgent);
        state = self.wait(state, timeout, |state| {
            is_urgent(state) || !state.rows.is_empty()
        });

        *self.progress_at.lock() = Instant::now();
        state.bytes = 0;
        let latest = state.latest;
        let requests = state.requested;
        let is_last = state.is_closed;
        let must_flush = is_last || requests.flushes > state.done.flushes;
        Work {
            rows: std::mem::take(&mut state.rows),
            latest,
            must_flush,
            is_last,
            requests,
        }
    }

    /// Reports that the writer has done this work, and wakes the threads that wait for it.
    pub(crate) fn finish(&self, work: &Work) {
        let flushes = if work.is_last {
            u64::MAX
        } else {
            work.requests.flushes
        };
        let mut state = self.lock();
        state.searchable = work.latest;
        state.done = Requests {
            flushes,
            ..work.requests
        };
        self.changed.notify_all();
    }

    /// Waits up to [`SEARCH_WAIT_MAX`] until the alerts queued so far are searchable. Doesn't wait for
    /// a congested or stalled writer, so that a flood can't slow down every search.
    pub(crate) fn wait_until_searchable(&self) {
        let mut state = self.lock();
        let goal = state.latest;
        if state.searchable >= goal || state.bytes >= CONGESTED_BYTES || self.is_stalled(&state) {
            return;
        }

        state.awaited = goal;
        self.changed.notify_all();
        drop(self.wait(state, SEARCH_WAIT_MAX, |state| state.searchable >= goal));
    }

    /// Waits until all alerts that were added before are on disk. Returns false if the writer has
    /// stalled.
    pub(crate) fn flush(&self) -> bool {
        let mut state = self.lock();
        state.requested.flushes += 1;
        let goal = state.requested.flushes;
        self.changed.notify_all();
        loop {
            state = self.wait(state, Duration::from_secs(1), |state| {
                state.done.flushes >= goal
            });
            let is_done = state.done.flushes >= goal;
            if is_done || self.is_stalled(&state) {
                // When the node stops, the writer also reports failed writes as done.
                let has_failed = state.is_closed && state.write_error.is_some();
                return is_done && !has_failed;
            }
        }
    }

    /// Whether further alerts are dropped.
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

    /// Sets the result of the last write, and returns whether it has changed.
    pub(crate) fn set_write_error(&self, error: Option<String>) -> bool {
        std::mem::replace(&mut self.lock().write_error, error.clone()) != error
    }

    /// Returns the number of queued alerts, and why writes fail.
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
        state.write_error.is_some() || self.progress_at.lock().elapsed() > STALL_MAX
    }

    /// Waits until `is_over` returns true, or for at most `timeout`.
    fn wait<'a>(
        &self,
        state: MutexGuard<'a, QueueState>,
        timeout: Duration,
        is_over: impl Fn(&QueueState) -> bool,
    ) -> MutexGuard<'a, QueueState> {
        let must_wait = |state: &mut QueueState| !timeout.is_zero() && !is_over(state);
        let result = self.changed.wait_timeout_while(state, timeout, must_wait);
        result.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
