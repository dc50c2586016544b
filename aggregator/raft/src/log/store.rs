//! The log storage for openraft.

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
use super::write_marker::path_of as marker_path;
use super::write_stats::{WriteRecorder, WriteStats};
use super::writer::{Done, Job, Writer};
use crate::protocol::types::{Entry, LogId, NodeId, StorageError, TypeConfig, Vote};

/// Maximum number of jobs in the queue of the writer. openraft waits for each of its appends, so
/// there are never more than a few.
const JOBS_WAITING_MAX: usize = 1024;

/// The log of this node. Clones share the same file and writer.
#[derive(Debug, Clone)]
pub struct LogStore {
    reader: LogReader,
    jobs: SyncSender<Job>,
    /// Writer thread. It ends after [`Job::Close`], or when all clones are dropped.
    writer: Arc<Mutex<Option<JoinHandle<()>>>>,
    disk: Uuid,
    writes: Arc<WriteRecorder>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    last_at_start: Option<LogId>,
}

/// Returns the owner of the log. Creates the log if it does not exist.
pub(crate) fn log_owner(path: &Path) -> Result<LogOwner, LogError> {
    Tables::open(path, None).map(|(_, owner)| owner)
}

/// Assigns the log to a node that has joined a cluster.
pub(crate) fn assign_log(path: &Path, node: NodeId) -> Result<(), LogError> {
    Tables::open(path, Some(node))?.0.set_joined(node)
}

/// Replaces the log with an empty one, for a node that starts a new cluster from a snapshot.
pub(crate) fn renew_log(
    path: &Path,
    node: NodeId,
    disk: Uuid,
    vote: &Vote,
) -> Result<(), LogError> {
    let failed = |source: io::Error| LogError::Replace {
        path: path.to_owned(),
        source: source.into(),
    };

    let fresh = path.with_extension("new");
    remove_if_exists(&fresh).map_err(failed)?;
    Tables::create_new(&fresh, node, disk, vote)?;
    // The write marker of the old log is removed, because it would make the new log look reverted.
    remove_if_exists(&marker_path(path)).map_err(failed)?;

    tiercel_disk::rename_durably(&fresh, path).map_err(failed)
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

impl LogStore {
    /// Opens or creates the log of `node` and starts its writer thread.
    pub(crate) fn open(path: &Path, node: NodeId) -> Result<Self, LogError> {
        let (store, writer) = Self::new(Tables::open(path, Some(node))?, path)?;
        store.start(writer)
    }

    /// Opens a log on a disk that is supplied by a test and can fail.
    #[cfg(test)]
    pub(crate) fn open_on(disk: impl redb::StorageBackend, node: NodeId) -> Result<Self, LogError> {
        let (store, writer) = Self::open_idle(disk, node)?;
        store.start(writer)
    }

    /// Opens a log on a disk that is supplied by a test, without a writer thread. The test calls
    /// [`Writer::catch_up`] to write pending jobs.
    pub fn open_idle(
        disk: impl redb::StorageBackend,
        node: NodeId,
    ) -> Result<(Self, Writer), LogError> {
        Self::new(Tables::open_on(disk, node)?, Path::new("disk of a test"))
    }

    fn new((tables, owner): (Tables, LogOwner), path: &Path) -> Result<(Self, Writer), LogError> {
        let found = tables.inspect(path)?;
        let tables = Arc::new(tables);
        let tail = Tail::new(&found);
        let last_at_start = tail.last();
        let tail = Arc::new(Mutex::new(tail));

        let (sender, jobs) = sync_channel(JOBS_WAITING_MAX);
        let writes = Arc::new(WriteRecorder::register());
        let writer = Writer::new(path, tables.clone(), tail.clone(), jobs, writes.clone());

        let store = Self {
            reader: LogReader { tables, tail },
            jobs: sender,
            writer: Arc::default(),
            disk: owner.disk,
            writes,
            vote: found.vote,
            committed: found.committed,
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

    /// Returns the statistics of log writes.
    pub(crate) fn writes(&self) -> WriteStats {
        self.writes.stats()
    }

    /// Returns the disk ID, by which peers recognise this log.
    pub fn disk(&self) -> Uuid {
        self.disk
    }

    /// Returns the log ID of the last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.tail().purged()
    }

    /// Returns the log ID of the entry at `index`, if the log contains it.
    pub(crate) async fn log_id_at(&self, index: u64) -> Result<Option<LogId>, StorageError> {
        self.reader.log_id_at(index).await
    }

    /// Returns the log ID of the last entry at the time when the log was opened.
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

    /// Plans a purge in small steps, and returns the last index of each step. The purge ends when
    /// at most `bytes_kept_max` bytes remain, or at the index `through_max`.
    pub(crate) fn purge_points(&self, bytes_kept_max: u64, through_max: u64) -> Vec<u64> {
        self.tail().purge_points(bytes_kept_max, through_max)
    }

    /// Writes all pending jobs and waits until the writer thread has ended.
    pub(crate) async fn close(&self) -> Result<(), LogError> {
        let written = self.write(|done| Job::Close { done }).await;
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            let joined = tokio::task::spawn_blocking(move || writer.join()).await;
            return written.and(joined.ok().and_then(Result::ok).ok_or(LogError::Stopped));
        }
        written
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.reader.tail.lock()
    }

    async fn write(&self, job: impl FnOnce(Done) -> Job) -> Result<(), LogError> {
        let (done, result) = oneshot::channel();
        self.send(job(done))?;
        result.await.unwrap_or(Err(LogError::Stopped))
    }

    fn send(&self, job: Job) -> Result<(), LogError> {
        match self.jobs.try_send(job) {
            Ok(()) => Ok(()),
            // The queue cannot be full as long as openraft waits for its appends. If it is full
            // nevertheless, the node stops, because blocking openraft here would not be safe.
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

    /// Adds entries to the part of the log that is in memory (the tail), and queues them for the
    /// writer thread. That thread reports through `flushed` when the entries are on disk.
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
            let format_of_entry = entry_format(&entry)
                .map_err(|error| StorageIOError::write_log_entry(entry.log_id, &error))?;
            newest_format = newest_format.max(format_of_entry);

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
        let before = match first.checked_sub(1) {
            Some(index) => self.reader.log_id_at(index).await?,
            None => None,
        };
        self.tail().truncate(first, before);
        let written = self.write(|done| Job::Truncate { first, done }).await;
        Ok(written.map_err(|error| StorageIOError::write_logs(&error))?)
    }

    async fn purge(&mut self, through: LogId) -> Result<(), StorageError> {
        self.tail().purge(through);
        let written = self.write(|done| Job::Purge { through, done }).await;
        Ok(written.map_err(|error| StorageIOError::write_logs(&error))?)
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
