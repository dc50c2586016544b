//! The history writer, which appends accepted alerts, writes segments and applies retention.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_proto::error::Chain;

use crate::HistoryError;
use crate::queue::Work;
use crate::store::Store;
use crate::trim::TrimStats;

/// The number of rows (alerts) to append per lock acquisition. Searches block on the same lock.
const ROWS_PER_LOCK: usize = 256;

/// How often an idle writer applies retention.
const IDLE_WAIT: Duration = Duration::from_secs(1);

/// The delay between batches, which avoids a wakeup for every Raft log entry. A search cuts the
/// delay short.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// The delay before retrying a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The minimum interval between eviction log messages.
const EVICTION_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Moves alerts from the queue to the history. Normally runs on a dedicated thread.
#[derive(Debug)]
pub struct Writer {
    pub(crate) store: Arc<Store>,
    pub(crate) eviction_logged_at: Option<Instant>,
}

impl Writer {
    /// Writes queued alerts until the queue is closed.
    pub(crate) fn run(mut self) {
        loop {
            let work = self.store.queue.take(BATCH_DELAY, IDLE_WAIT);
            self.process(&work);
            if work.is_last {
                return;
            }
        }
    }

    /// Drains the queue without waiting for more alerts. If `must_flush` is set, also flushes
    /// everything to disk.
    pub fn catch_up(&mut self, must_flush: bool) {
        let mut work = self.store.queue.take(Duration::ZERO, Duration::ZERO);
        work.must_flush |= must_flush;
        self.process(&work);
    }

    fn process(&mut self, work: &Work) {
        for rows in work.rows.chunks(ROWS_PER_LOCK) {
            let skipped = self.store.append(rows);
            self.store.stats.lock().dropped_alerts += skipped;
            self.write(false);
        }
        let skipped = self.store.skip_to(work.latest);
        self.store.stats.lock().dropped_alerts += skipped;

        // Remove idle series from the alert counters. If alerts never expire, neither do the
        // series.
        if self.store.segments.retention().age_max != Duration::MAX {
            self.store.series.lock().remove_idle(self.store.time());
        }

        self.write(work.must_flush);
        self.store.update_totals();
        self.store.queue.finish(work);
    }

    /// Writes recent alerts to disk if needed, and applies retention. A failed write is retried
    /// until it succeeds. Retries stop when the queue is closed so that a broken disk can't block
    /// shutdown.
    fn write(&mut self, must_flush: bool) {
        loop {
            let now = self.store.time();
            *self.store.segments.progress_at.lock() = Instant::now();
            let write_result = self.store.write(must_flush, now);
            let must_retry = write_result.is_err() && !self.store.queue.is_closed();

            let trim_result = self.store.trim(now).map(|stats| self.log_eviction(stats));
            self.record_result(write_result.and(trim_result));

            if !must_retry {
                return;
            }
            self.store.update_totals();
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Records the result of a write. Repeated errors are counted, but only logged once.
    fn record_result(&self, result: Result<(), HistoryError>) {
        let error = result.err().map(|error| Chain(&error).to_string());
        self.store.stats.lock().write_errors += u64::from(error.is_some());
        let has_changed = self.store.queue.set_write_error(error.clone());
        if has_changed && let Some(error) = error {
            tracing::error!(error, "failed to write history, retrying");
        }
    }

    fn log_eviction(&mut self, stats: TrimStats) {
        let Some(sender) = stats.top_sender else {
            return;
        };
        if self
            .eviction_logged_at
            .is_none_or(|logged_at| logged_at.elapsed() >= EVICTION_LOG_INTERVAL)
        {
            let evicted = self.store.stats.lock().evicted_alerts;
            tracing::info!(
                kind = sender.kind.name(),
                top_sender = &*sender.name,
                evicted,
                "history is full; evicted the oldest alerts from the top senders"
            );
            self.eviction_logged_at = Some(Instant::now());
        }
    }
}
