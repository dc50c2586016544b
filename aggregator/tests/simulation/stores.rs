//! Wrappers around the production Raft log store and state machine. The log writer runs in a task
//! instead of a thread, and the invariant checker observes the state machine.

use std::fmt::Debug;
use std::future::{Future, poll_fn};
use std::ops::RangeBounds;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tiercel_raft::testing::openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use tiercel_raft::testing::openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use tokio::sync::Notify;

use super::disk::Disk;
use super::hung_disks::Hang;
use super::invariant_checker::InvariantChecker;
use super::lan::Run;
use super::{hostile, up_to};
use tiercel_raft::testing::{
    Entry, LogId, LogReader, LogStore, Membership, Snapshot, SnapshotBuilder, SnapshotMeta,
    StateMachine, StorageError, Vote, Writer,
};
use tiercel_raft::{SnapshotFile, TypeConfig};
use tiercel_state::{Command, Reply};

/// The maximum write latency, modeling a busy disk.
const WRITE_MS_MAX: u64 = 12;

const HANG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The log store, with its writer driven by a task.
#[derive(Debug, Clone)]
pub(super) struct SimulatedLog {
    pub(super) store: LogStore,
    pub(super) hang: Hang,
    wakeup: Arc<Notify>,
}

impl SimulatedLog {
    /// Opens the log on `disk` and runs its writer until the disk fails.
    pub(super) fn open(disk: &Disk, run: Run) -> Self {
        let (store, writer) = LogStore::open_idle(disk.clone(), run.member_id).unwrap();
        let wakeup = Arc::new(Notify::new());
        let hang = Hang::default();
        tokio::spawn(run_writer(
            writer,
            wakeup.clone(),
            disk.clone(),
            hang.clone(),
        ));
        Self {
            store,
            hang,
            wakeup,
        }
    }

    /// Runs `work`, and wakes the writer after each poll in case the poll queued a write.
    pub(super) async fn with_writer<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let result = work.as_mut().poll(context);
            self.wakeup.notify_one();
            result
        })
        .await
    }
}

async fn run_writer(mut writer: Writer, wakeup: Arc<Notify>, disk: Disk, hang: Hang) {
    while !disk.has_lost_power() {
        wakeup.notified().await;
        tokio::time::sleep(up_to(WRITE_MS_MAX)).await;
        while hang.duration().is_some() && !disk.has_lost_power() {
            tokio::time::sleep(HANG_POLL_INTERVAL).await;
        }
        writer.catch_up();
    }
}

impl RaftLogReader<TypeConfig> for SimulatedLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, StorageError>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.store.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.store.limited_get_log_entries(start, end).await
    }
}

impl RaftLogStorage<TypeConfig> for SimulatedLog {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        self.store.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.store.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let mut store = self.store.clone();
        let result = self.with_writer(store.save_vote(vote)).await;
        self.store = store;
        result
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        self.store.read_vote().await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.store.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        self.store.read_committed().await
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut store = self.store.clone();
        self.with_writer(store.append(entries, flushed)).await
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let mut store = self.store.clone();
        self.with_writer(store.truncate(log_id)).await
    }

    async fn purge(&mut self, through: LogId) -> Result<(), StorageError> {
        let mut store = self.store.clone();
        self.with_writer(store.purge(through)).await
    }
}

/// Wraps the state machine so that the invariant checker sees the state after each entry.
pub(super) struct CheckedStateMachine {
    pub(super) machine: StateMachine,
    pub(super) checker: InvariantChecker,
    pub(super) run: Run,
}

impl RaftStateMachine<TypeConfig> for CheckedStateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        self.machine.applied_state().await
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        for entry in entries {
            let log_id = entry.log_id;
            let command = match &entry.payload {
                EntryPayload::Normal(command) => Some(Command::decode(command).unwrap()),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            };

            // Check a hostile command's effect only once, on the first member to apply it.
            let is_new = log_id.index > self.checker.applied_index();
            let is_hostile = command.as_ref().is_some_and(hostile::is_hostile);
            let shared = self.machine.shared();
            let before = (is_new && is_hostile).then(|| shared.read().state.clone());

            replies.extend(self.machine.apply([entry]).await?);
            if let Some(before) = before {
                self.checker
                    .check_hostile_entry(log_id, before, &shared.read().state);
            }
            self.checker
                .on_apply(self.run, log_id, command, &shared.read().state);
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.machine.get_snapshot_builder().await
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, StorageError> {
        self.machine.begin_receiving_snapshot().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        file: Box<SnapshotFile>,
    ) -> Result<(), StorageError> {
        self.machine.install_snapshot(meta, file).await?;
        if let Some(log_id) = meta.last_log_id {
            self.checker
                .on_snapshot_install(self.run, log_id, &self.machine.shared().read().state);
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        self.machine.get_current_snapshot().await
    }
}
