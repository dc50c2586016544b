//! The bounded queue between the state machine and the history writer.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::record::HistoryRecord;

/// Limit for queued records: about 64 MiB at 2 KiB each, or several seconds of the highest alert rate that we measured.
const QUEUED_RECORDS_MAX: usize = 32_768;

/// How long the state machine waits for a full queue; far below an election timeout.
const PUSH_WAIT_MAX: Duration = Duration::from_millis(50);

/// A writer that takes nothing from a congested queue for this long has a failed disk, which must not stop the cluster.
pub(super) const STALL_MAX: Duration = Duration::from_secs(3);

/// Batches in log order. `push` waits briefly and then drops the batch; `take` waits for a batch.
#[derive(Debug)]
pub(super) struct Queue {
    state: Mutex<QueueState>,
    /// Signalled when a batch was added, taken or written, or the queue was closed.
    changed: Condvar,
    /// Signalled when the writer must not pause.
    hurry: Condvar,
    records_max: usize,
}

#[derive(Debug, Default)]
struct QueueState {
    batches: VecDeque<Vec<HistoryRecord>>,
    queued_records: usize,
    /// Alerts that are missing in the history, including those that never reached the queue.
    dropped_records: u64,
    /// Number of the next alert; `None` before the first one.
    next_number: Option<u64>,
    /// Batches accepted and batches written since the start; equal when the queue is idle.
    accepted_batches: u64,
    written_batches: u64,
    taken_batches: u64,
    /// Number of batches that a caller of `wait_until_written` needs.
    awaited_batches: u64,
    /// Whether the last batch was dropped.
    is_dropping: bool,
    /// When the queue became half full, or the writer last took records from such a queue.
    congested_at: Option<Instant>,
    closed: bool,
}

impl Queue {
    /// Creates the queue for the alerts after `last_number`.
    pub(super) fn new(last_number: Option<u64>) -> Self {
        let queue = Self::with_bound(QUEUED_RECORDS_MAX);
        queue.lock().next_number = last_number.map(|number| number + 1);
        queue
    }

    pub(super) fn with_bound(records_max: usize) -> Self {
        Self { state: Mutex::default(), changed: Condvar::new(), hurry: Condvar::new(), records_max }
    }

    /// Adds a batch. If there is no room within [`PUSH_WAIT_MAX`], the batch is dropped and counted. Later batches are
    /// then dropped without waiting until there is room again.
    pub(super) fn push(&self, batch: Vec<HistoryRecord>) {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return };
        let first = first.record.number;
        let next = last.record.number + 1;
        let full = |state: &mut QueueState| {
            // A batch above the limit is accepted when the queue is empty, otherwise it would always be dropped.
            !state.closed && state.queued_records > 0 && state.queued_records + batch.len() > self.records_max
        };
        let state = self.lock();
        let timeout = if state.is_dropping { Duration::ZERO } else { PUSH_WAIT_MAX };
        let (mut state, waited) =
            self.changed.wait_timeout_while(state, timeout, full).unwrap_or_else(|poisoned| poisoned.into_inner());
        // The node got a snapshot instead of the log entries, or stopped before it wrote their alerts.
        state.dropped_records += state.next_number.map_or(0, |expected| first.saturating_sub(expected));
        state.next_number = Some(next);
        state.is_dropping = waited.timed_out();
        if state.closed || state.is_dropping {
            state.dropped_records += batch.len() as u64;
            return;
        }
        state.queued_records += batch.len();
        if self.is_half_full(&state) {
            state.congested_at.get_or_insert_with(Instant::now);
            self.hurry.notify_all();
        }
        state.accepted_batches += 1;
        state.batches.push_back(batch);
        drop(state);
        self.changed.notify_all();
    }

    /// Takes all queued batches, up to about `records_max` records, and waits up to `timeout` for the first one.
    /// Returns `None` when the queue is closed and empty.
    pub(super) fn take(&self, records_max: usize, timeout: Duration) -> Option<Vec<HistoryRecord>> {
        let idle = |state: &mut QueueState| state.batches.is_empty() && !state.closed;
        let (mut state, _) = self
            .changed
            .wait_timeout_while(self.lock(), timeout, idle)
            .unwrap_or_else(|poisoned| poisoned.into_inner());
        if state.batches.is_empty() && state.closed {
            return None;
        }
        let mut taken = Vec::new();
        while taken.len() < records_max
            && let Some(batch) = state.batches.pop_front()
        {
            state.queued_records -= batch.len();
            state.taken_batches += 1;
            taken.extend(batch);
        }
        state.congested_at = self.is_half_full(&state).then(Instant::now);
        drop(state);
        self.changed.notify_all();
        Some(taken)
    }

    /// Pauses the writer so that more batches share the next write. Returns after `interval`, or earlier when a caller
    /// waits or the queue fills up.
    pub(super) fn rest(&self, interval: Duration) {
        let may_rest = |state: &mut QueueState| {
            !state.closed && state.awaited_batches <= state.written_batches && !self.is_half_full(state)
        };
        drop(self.hurry.wait_timeout_while(self.lock(), interval, may_rest));
    }

    /// Returns whether the queue is half full although the writer works.
    pub(super) fn is_congested(&self, now: Instant) -> bool {
        self.lock().congested_at.is_some_and(|since| now < since + STALL_MAX)
    }

    fn is_half_full(&self, state: &QueueState) -> bool {
        state.queued_records > self.records_max / 2
    }

    /// Marks all taken batches as written.
    pub(super) fn confirm_written(&self) {
        let mut state = self.lock();
        state.written_batches = state.taken_batches;
        drop(state);
        self.changed.notify_all();
    }

    /// Waits until all batches accepted before the call are written. Returns false after `timeout`.
    pub(super) fn wait_until_written(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut state = self.lock();
        let goal = state.accepted_batches;
        state.awaited_batches = goal;
        self.hurry.notify_all();
        let (state, waited) = self
            .changed
            .wait_timeout_while(state, deadline.saturating_duration_since(Instant::now()), |state| {
                state.written_batches < goal
            })
            .unwrap_or_else(|poisoned| poisoned.into_inner());
        drop(state);
        !waited.timed_out()
    }

    /// Closes the queue: queued batches can still be taken, new ones are dropped.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_all();
        self.hurry.notify_all();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().closed
    }

    pub(super) fn queued_records(&self) -> usize {
        self.lock().queued_records
    }

    pub(super) fn dropped_records(&self) -> u64 {
        self.lock().dropped_records
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        // Every statement leaves the state consistent, so a panic cannot have damaged it.
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
