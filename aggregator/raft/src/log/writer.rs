//! The log writer thread. It makes all pending jobs durable with one fsync, then reports the result
//! to each caller.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use openraft::storage::LogFlushed;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tracing::{error, info};

use super::error::LogError;
use super::tables::{Tables, Transaction};
use super::tail::Tail;
use super::write_stats::WriteRecorder;
use crate::protocol::types::{LogId, TypeConfig, Vote};

/// Maximum number of jobs per transaction. openraft has only a few in flight, so this limit isn't
/// reached in practice.
const JOBS_PER_TRANSACTION_MAX: usize = 256;

/// A job for the log writer.
pub(super) enum Job {
    /// Append encoded entries. `format` is the newest format among them, and `flushed` receives the
    /// result.
    Append {
        entries: Vec<(u64, Vec<u8>)>,
        format: u32,
        flushed: LogFlushed<TypeConfig>,
    },
    /// Remove the entries from `first` onward.
    Truncate { first: u64, done: ResultSender },
    /// Remove the entries up to and including `through`.
    Purge { through: LogId, done: ResultSender },
    /// Store this member's vote.
    Vote { vote: Vote, done: ResultSender },
    /// Store the log ID of the last committed entry. Losing this value is harmless, so the write is
    /// deferred until another job needs a transaction.
    Committed(LogId),
    /// Commit a transaction, even if it is empty, to check that the disk responds.
    Probe { done: ResultSender },
    /// Stop the writer after all earlier jobs.
    Close { done: ResultSender },
}

pub(super) type ResultSender = oneshot::Sender<Result<(), LogError>>;

/// State of the writer thread.
#[derive(Debug)]
pub struct Writer {
    path: PathBuf,
    tables: Arc<Tables>,
    tail: Arc<Mutex<Tail>>,
    jobs: Receiver<Job>,
    write_recorder: Arc<WriteRecorder>,
    /// Log ID of the last committed entry, to be written with the next transaction.
    committed: Option<LogId>,
    /// Whether all writes so far have succeeded.
    is_healthy: bool,
}

/// Replies to send after a transaction.
#[derive(Default)]
struct PendingReplies {
    /// Each append's callback and the index of its last entry.
    appends: Vec<(LogFlushed<TypeConfig>, Option<u64>)>,
    result_senders: Vec<ResultSender>,
    /// Whether the jobs include [`Job::Close`].
    should_close: bool,
}

impl Writer {
    pub(super) fn new(
        path: &Path,
        tables: Arc<Tables>,
        tail: Arc<Mutex<Tail>>,
        jobs: Receiver<Job>,
        write_recorder: Arc<WriteRecorder>,
    ) -> Self {
        Self {
            path: path.to_owned(),
            tables,
            tail,
            jobs,
            write_recorder,
            committed: None,
            is_healthy: true,
        }
    }

    /// Processes jobs until [`Job::Close`] arrives or the `LogStore` is dropped.
    pub(super) fn run(mut self) {
        while let Ok(first) = self.jobs.recv() {
            if self.process_batch(first) {
                break;
            }
        }
        info!("log writer stopped");
    }

    /// Processes all pending jobs without waiting for new ones.
    pub fn catch_up(&mut self) {
        while let Ok(first) = self.jobs.try_recv() {
            self.process_batch(first);
        }
    }

    /// Processes `first` and the jobs queued after it. Returns whether one of them was
    /// [`Job::Close`].
    fn process_batch(&mut self, first: Job) -> bool {
        let jobs =
            std::iter::once(first).chain(self.jobs.try_iter().take(JOBS_PER_TRANSACTION_MAX - 1));
        let jobs = jobs.collect::<Vec<_>>();
        let (pending, result) = self.write(jobs);
        self.is_healthy &= result.is_ok();
        let should_close = pending.should_close;
        self.reply(pending, result);
        should_close
    }

    /// Writes the jobs in one transaction. Returns the pending replies and their shared result.
    fn write(&mut self, jobs: Vec<Job>) -> (PendingReplies, Result<(), LogError>) {
        let mut transaction = None;
        let mut pending = PendingReplies::default();

        // Reject all writes after a failure. The kernel may drop dirty pages when an fsync fails,
        // so a later successful fsync proves nothing.
        let mut result = if self.is_healthy {
            Ok(())
        } else {
            Err(LogError::Stopped)
        };

        // The latency statistics cover only writes that Raft waits for.
        let is_background = |job: &Job| matches!(job, Job::Probe { .. } | Job::Committed(_));
        let is_measured = !jobs.iter().all(is_background);

        for job in jobs {
            if result.is_ok() {
                result = self.add_to_transaction(&job, &mut transaction);
            }
            pending.add(job);
        }
        if result.is_ok() {
            let recorder = is_measured.then_some(&*self.write_recorder);
            result = commit_transaction(transaction, &mut self.committed, recorder);
        }
        (pending, result.map_err(|error| self.report_failure(&error)))
    }

    fn report_failure(&self, error: &LogError) -> LogError {
        let message = error.describe_write(&self.path);
        error!("{message}");
        LogError::Failed(message)
    }

    /// Adds a job to the transaction, which is started lazily.
    fn add_to_transaction(
        &mut self,
        job: &Job,
        transaction: &mut Option<Transaction>,
    ) -> Result<(), LogError> {
        if let Job::Committed(log_id) = job {
            self.committed = Some(*log_id);
            return Ok(());
        }

        let transaction = match transaction {
            Some(transaction) => transaction,
            None => transaction.insert(self.tables.begin()?),
        };
        match job {
            Job::Append {
                entries, format, ..
            } => transaction.append(entries, *format),
            Job::Truncate { first, .. } => transaction.remove_from(*first),
            Job::Purge { through, .. } => transaction.purge(through),
            Job::Vote { vote, .. } => transaction.set_vote(vote),
            Job::Committed(_) | Job::Probe { .. } | Job::Close { .. } => Ok(()),
        }
    }

    fn reply(&self, pending: PendingReplies, result: Result<(), LogError>) {
        let durable_through = pending.appends.iter().filter_map(|(_, last)| *last).max();
        if let (Ok(()), Some(through)) = (&result, durable_through) {
            self.tail.lock().set_durable(through);
        }

        for (flushed, _) in pending.appends {
            let result = result
                .as_ref()
                .copied()
                .map_err(|error| std::io::Error::other(error.to_string()));
            flushed.log_io_completed(result);
        }
        for sender in pending.result_senders {
            let result = result
                .as_ref()
                .copied()
                .map_err(|error| LogError::Failed(error.to_string()));
            // Sending fails only if the caller has stopped waiting.
            drop(sender.send(result));
        }
    }
}

impl PendingReplies {
    fn add(&mut self, job: Job) {
        match job {
            Job::Append {
                entries, flushed, ..
            } => {
                self.appends
                    .push((flushed, entries.last().map(|(index, _)| *index)));
            }
            Job::Truncate { done, .. }
            | Job::Purge { done, .. }
            | Job::Vote { done, .. }
            | Job::Probe { done } => self.result_senders.push(done),
            Job::Close { done } => {
                self.result_senders.push(done);
                self.should_close = true;
            }
            Job::Committed(_) => {}
        }
    }
}

/// Commits the transaction, including any deferred [`Job::Committed`] value, and records the
/// latency.
fn commit_transaction(
    transaction: Option<Transaction>,
    committed: &mut Option<LogId>,
    write_recorder: Option<&WriteRecorder>,
) -> Result<(), LogError> {
    let Some(transaction) = transaction else {
        return Ok(());
    };
    if let Some(log_id) = committed.take() {
        transaction.set_committed(&log_id)?;
    }
    let started_at = Instant::now();
    transaction.commit()?;
    if let Some(recorder) = write_recorder {
        recorder.record(started_at.elapsed());
    }
    Ok(())
}
