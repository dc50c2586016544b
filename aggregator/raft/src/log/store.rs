//! Log storage for openraft.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, StorageIOError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::error::LogError;
use super::reader::LogReader;
use super::tables::{LogOwner, Tables, encode_entry, entry_format};
use super::tail::Tail;
use super::write_marker::marker_path;
use super::write_stats::{WriteRecorder, WriteStats};
use super::writer::{Job, ResultSender, Writer};
use crate::protocol::types::{Entry, LogId, MemberId, StorageError, TypeConfig, Vote};

/// Capacity of the writer's queue. openraft waits for each append, so only a few jobs are ever
/// queued.
const QUEUED_JOBS_MAX: usize = 1024;

/// This member's log. Clones share the same file and writer.
#[derive(Debug, Clone)]
pub struct LogStore {
    reader: LogReader,
    jobs: SyncSender<Job>,
    /// The writer thread, which exits after [`Job::Close`] or when the last clone is dropped.
    writer: Arc<Mutex<Option<JoinHandle<()>>>>,
    disk_id: Uuid,
    write_recorder: Arc<WriteRecorder>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    last_at_start: Option<LogId>,
}

/// Returns the log's owner, creating the log if necessary.
pub(crate) fn log_owner(path: &Path) -> Result<LogOwner, LogError> {
    Tables::open(path, None).map(|(_, owner)| owner)
}

/// Assigns the log to a member that has joined a cluster.
pub(crate) fn assign_log(path: &Path, member_id: MemberId) -> Result<(), LogError> {
    Tables::open(path, Some(member_id))?.0.set_joined(member_id)
}

/// Replaces the log with an empty one, for starting a new cluster from a snapshot.
pub(crate) fn reset_log(
    path: &Path,
    member_id: MemberId,
    disk_id: Uuid,
    vote: &Vote,
) -> Result<(), LogError> {
    let replace_error = |source: io::Error| LogError::Replace {
        path: path.to_owned(),
        source: source.into(),
    };

    let new_path = path.with_extension("new");
    remove_if_exists(&new_path).map_err(replace_error)?;
    Tables::create_new(&new_path, member_id, disk_id, vote)?;
    // Remove the old write marker, which would make the new log look reverted.
    remove_if_exists(&marker_path(path)).map_err(replace_error)?;

    tiercel_disk::rename_durably(&new_path, path).map_err(replace_error)
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

impl LogStore {
    /// Opens or creates a member's log and starts its writer thread.
    pub(crate) fn open(path: &Path, member_id: MemberId) -> Result<Self, LogError> {
        let (store, writer) = Self::new(Tables::open(path, Some(member_id))?, path)?;
        store.start(writer)
    }

    /// Opens a log on a test disk that can inject failures.
    #[cfg(test)]
    pub(crate) fn open_on(
        disk: impl redb::StorageBackend,
        member_id: MemberId,
    ) -> Result<Self, LogError> {
        let (store, writer) = Self::open_idle(disk, member_id)?;
        store.start(writer)
    }

    /// Opens a log on a test disk without starting the writer thread. Call [`Writer::catch_up`] to
    /// write pending jobs.
    pub fn open_idle(
        disk: impl redb::StorageBackend,
        member_id: MemberId,
    ) -> Result<(Self, Writer), LogError> {
        Self::new(Tables::open_on(disk, member_id)?, Path::new("test disk"))
    }

    fn new((tables, owner): (Tables, LogOwner), path: &Path) -> Result<(Self, Writer), LogError> {
        let contents = tables.inspect(path)?;
        let tables = Arc::new(tables);
        let tail = Tail::new(&contents);
        let last_at_start = tail.last();
        let tail = Arc::new(Mutex::new(tail));

        let (sender, jobs) = sync_channel(QUEUED_JOBS_MAX);
        let write_recorder = Arc::new(WriteRecorder::register());
        let writer = Writer::new(
            path,
            tables.clone(),
            tail.clone(),
            jobs,
            write_recorder.clone(),
        );

        let store = Self {
            reader: LogReader { tables, tail },
            jobs: sender,
            writer: Arc::default(),
            disk_id: owner.disk_id,
            write_recorder,
            vote: contents.vote,
            committed: contents.committed,
            last_at_start,
        };
        Ok((store, writer))
    }

    fn start(self, writer: Writer) -> Result<Self, LogError> {
        let thread = std::thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || writer.run())
            .map_err(|source| LogError::StartWriter { source })?;
        *self.writer.lock() = Some(thread);
        Ok(self)
    }

    /// Returns log write statistics.
    pub(crate) fn write_stats(&self) -> WriteStats {
        self.write_recorder.stats()
    }

    /// Returns the disk ID, which identifies this log to peers.
    pub fn disk_id(&self) -> Uuid {
        self.disk_id
    }

    /// Returns the log ID of the last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.tail().purged()
    }

    /// Returns the log ID of the entry at `index` if that entry is in the log or was the last one
    /// to be purged.
    pub(crate) async fn log_id_at(&self, index: u64) -> Result<Option<LogId>, StorageError> {
        self.reader.log_id_at(index).await
    }

    /// Returns the ID of the last entry at the time the log was opened.
    pub(crate) fn last_at_start(&self) -> Option<LogId> {
        self.last_at_start
    }

    /// Returns the index of the last entry, even if it is still being written.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.tail().last().map(|last| last.index)
    }

    /// Returns the number of bytes appended since the process started.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.tail().appended_bytes()
    }

    /// Splits a purge into small steps and returns the last index of each step. The purge stops at
    /// `index_max`, or once at most `bytes_kept_max` bytes remain.
    pub(crate) fn purge_points(&self, bytes_kept_max: u64, index_max: u64) -> Vec<u64> {
        self.tail().purge_points(bytes_kept_max, index_max)
    }

    /// Waits for a durable write that changes no entries.
    pub(crate) async fn probe(&self) -> Result<(), LogError> {
        self.write(|done| Job::Probe { done }).await
    }

    /// Writes all pending jobs and waits for the writer thread to exit.
    pub(crate) async fn close(&self) -> Result<(), LogError> {
        let result = self.write(|done| Job::Close { done }).await;
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            let joined = tokio::task::spawn_blocking(move || writer.join()).await;
            return result.and(joined.ok().and_then(Result::ok).ok_or(LogError::Stopped));
        }
        result
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.reader.tail.lock()
    }

    async fn write(&self, job: impl FnOnce(ResultSender) -> Job) -> Result<(), LogError> {
        let (done, result) = oneshot::channel();
        self.send(job(done))?;
        result.await.unwrap_or(Err(LogError::Stopped))
    }

    fn send(&self, job: Job) -> Result<(), LogError> {
        match self.jobs.try_send(job) {
            Ok(()) => Ok(()),
            // The queue can't fill up as long as openraft waits for its appends. If it does anyway,
            // stop the member, because it isn't safe to block openraft here.
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => Err(LogError::Stopped),
        }
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let tail = self.tail();
        Ok(LogState {
            last_purged_log_id: tail.purged(),
            last_log_id: tail.last(),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        self.write(|done| Job::Vote { vote, done })
            .await
            .map_err(|error| StorageIOError::write_vote(&error))?;
        self.vote = Some(vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        if let Some(log_id) = committed {
            self.send(Job::Committed(log_id))
                .map_err(|error| StorageIOError::write(&error))?;
        }
        self.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.committed)
    }

    /// Adds entries to the in-memory tail and queues them for the writer thread, which signals
    /// `flushed` once they are on disk.
    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        let mut newest_format = 0;
        for entry in entries {
            let format = entry_format(&entry)
                .map_err(|error| StorageIOError::write_log_entry(entry.log_id, &error))?;
            newest_format = newest_format.max(format);

            let bytes = encode_entry(&entry)
                .map_err(|error| StorageIOError::write_log_entry(entry.log_id, &error))?;
            let size = bytes.len();
            encoded.push((entry.log_id.index, bytes));
            self.tail().append(entry, size);
        }

        self.send(Job::Append {
            entries: encoded,
            format: newest_format,
            flushed,
        })
        .map_err(|error| StorageIOError::write_logs(&error))?;
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let first = log_id.index;
        let new_last = match first.checked_sub(1) {
            Some(index) => self.reader.log_id_at(index).await?,
            None => None,
        };
        self.tail().truncate(first, new_last);
        let result = self.write(|done| Job::Truncate { first, done }).await;
        Ok(result.map_err(|error| StorageIOError::write_logs(&error))?)
    }

    async fn purge(&mut self, through: LogId) -> Result<(), StorageError> {
        self.tail().purge(through);
        let result = self.write(|done| Job::Purge { through, done }).await;
        Ok(result.map_err(|error| StorageIOError::write_logs(&error))?)
    }
}

impl openraft::RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, StorageError>
    where
        R: std::ops::RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        self.reader.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.reader.limited_get_log_entries(start, end).await
    }
}
