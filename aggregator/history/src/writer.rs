//! Adds accepted alerts to the history, writes segments and applies the retention.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_proto::error::Chain;

use crate::HistoryError;
use crate::queue::Work;
use crate::store::Store;
use crate::trim::Removed;

/// Number of alerts that are added under one lock. Searches wait for that lock.
const STEP_ROWS: usize = 256;

/// How often an idle writer applies the retention.
const IDLE_WAIT: Duration = Duration::from_secs(1);

/// Pause between two rounds, which saves a wake-up for each log entry. A search cuts it short.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// Delay after a failed write.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// Minimum time between two log messages about evicted alerts.
const EVICTION_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Moves alerts from the queue to the history. It normally runs in a thread of its own.
#[derive(Debug)]
pub struct Writer {
    pub(crate) store: Arc<Store>,
    /// Time of the last log message about evicted alerts.
    pub(crate) logged_at: Option<Instant>,
}

impl Writer {
    /// Writes queued alerts until the queue is closed.
    pub(crate) fn run(mut self) {
        loop {
            let work = self.store.queue.take(ROUND_PAUSE, IDLE_WAIT);
            self.run_round(&work);
            if work.is_last {
                return;
            }
        }
    }

    /// Processes the queue without waiting for more alerts. With `must_flush`, all alerts are on
    /// disk afterwards.
    pub fn catch_up(&mut self, must_flush: bool) {
        let mut work = self.store.queue.take(Duration::ZERO, Duration::ZERO);
        work.must_flush |= must_flush;
        self.run_round(&work);
    }

    fn run_round(&mut self, work: &Work) {
        for rows in work.rows.chunks(STEP_ROWS) {
            let skipped = self.store.append(rows);
            self.store.stats.lock().dropped_records += skipped;
            self.write(false);
        }
        let skipped = self.store.skip_to(work.latest);
        self.store.stats.lock().dropped_records += skipped;

        // With unlimited retention, series do not expire either.
        if self.store.segments.retention.age_max != Duration::MAX {
            self.store.series.lock().remove_idle(self.store.time());
        }

        self.write(work.must_flush);
        self.store.update_totals();
        self.store.queue.finish(work);
    }

    /// Writes the recent alerts if that is due, and applies the retention. A failed write is
    /// retried until it succeeds or the queue is closed: a broken disk must not block the shutdown.
    fn write(&mut self, must_flush: bool) {
        loop {
            let now = self.store.time();
            *self.store.segments.progress_at.lock() = Instant::now();
            let written = self.store.write(must_flush, now);
            let must_retry = written.is_err() && !self.store.queue.is_closed();

            let trimmed = self
                .store
                .trim(now)
                .map(|removed| self.log_eviction(removed));
            self.report(written.and(trimmed));

            if !must_retry {
                return;
            }
            self.store.update_totals();
            std::thread::sleep(RETRY_WAIT);
        }
    }

    /// Counts a failed write, and logs its error unless that is the same as before.
    fn report(&self, result: Result<(), HistoryError>) {
        let error = result.err().map(|error| Chain(&error).to_string());
        self.store.stats.lock().write_errors += u64::from(error.is_some());
        let has_changed = self.store.queue.set_write_error(error.clone());
        if has_changed && let Some(error) = error {
            tracing::error!(error, "failed to write history, retrying");
        }
    }

    fn log_eviction(&mut self, removed: Removed) {
        let Some(sender) = removed.top_sender else {
            return;
        };
        if self
            .logged_at
            .is_none_or(|logged_at| logged_at.elapsed() >= EVICTION_LOG_INTERVAL)
        {
            let evicted = self.store.stats.lock().evicted_records;
            tracing::info!(
                kind = sender.kind.name(),
                top_sender = &*sender.name,
                evicted,
                "history is full, evicted the oldest alerts of its largest senders"
            );
            self.logged_at = Some(Instant::now());
        }
    }
}
