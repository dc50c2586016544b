//! The Raft state machine, which applies committed entries to the in-memory triage state and writes
//! snapshots. Accepted alerts are passed to an [`AlertSink`], which stores them in the history.

pub(crate) mod snapshot;
pub(crate) mod state_checksum;

use std::sync::Arc;
use std::time::Duration;

use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageIOError};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tiercel_proto::error::Chain;
use tiercel_state::{AlertSink, ArchiveCursor, Command, Effect, Record, Reply, State};
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::protocol::snapshot_file::SnapshotFile;
use crate::protocol::types::{
    Entry, LogId, Membership, Snapshot, SnapshotMeta, StorageError, TypeConfig,
};
use crate::state_machine::snapshot::{Contents, SnapshotDir, SnapshotError, snapshot_name};
use crate::state_machine::state_checksum::{DivergenceMonitor, is_checksum_due};

/// How often the state machine checks whether a full sink has room again.
const SINK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Delay before retrying a failed sink flush.
const FLUSH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Number of term boundaries to keep, two for each leader change. Every append includes them.
const TERM_BOUNDARIES_MAX: usize = 128;

/// The applied state, shared with its readers.
#[derive(Debug)]
pub struct AppliedState {
    /// The triage state.
    pub state: State,
    pub(crate) last_log_id: Option<LogId>,
    membership: Membership,
    /// The entries on either side of each recent leader change, oldest first. They show whether two
    /// logs have diverged, even after the entries have been purged.
    term_boundaries: Vec<LogId>,
}

/// Read access to the applied state. Clones share it.
#[derive(Debug, Clone)]
pub struct SharedState {
    applied: Arc<RwLock<AppliedState>>,
    pub(crate) sink: Arc<dyn AlertSink>,
    /// Changes whenever new notifications may be pending.
    notifications_pending: Arc<watch::Sender<u64>>,
    /// Changes with the shared configuration and its secrets.
    config_version: Arc<watch::Sender<u64>>,
    revocations_version: Arc<watch::Sender<u64>>,
    /// Detects when this member's state diverges from its peers'.
    pub(crate) divergence: DivergenceMonitor,
}

impl SharedState {
    pub fn read(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.applied.read()
    }

    /// Returns a consistent copy of the applied state, with the metadata for a snapshot.
    pub(crate) fn contents(&self) -> Contents {
        let applied = self.read();
        let meta = SnapshotMeta {
            last_log_id: applied.last_log_id,
            last_membership: applied.membership.clone(),
            snapshot_id: snapshot_name(applied.last_log_id),
        };
        Contents {
            meta,
            term_boundaries: applied.term_boundaries.clone(),
            state: applied.state.clone(),
        }
    }

    /// Returns the IDs of the entries on either side of each recent leader change.
    pub fn term_boundaries(&self) -> Vec<LogId> {
        self.read().term_boundaries.clone()
    }

    pub(crate) fn notifications_pending(&self) -> watch::Receiver<u64> {
        self.notifications_pending.subscribe()
    }

    pub(crate) fn config_version(&self) -> watch::Receiver<u64> {
        self.config_version.subscribe()
    }

    pub(crate) fn revocations_version(&self) -> watch::Receiver<u64> {
        self.revocations_version.subscribe()
    }

    /// Publishes the configuration and revocation versions if they changed.
    fn update_versions(&self) {
        let version = {
            let state = &self.read().state;
            state.config().current_number() + state.secrets().version()
        };
        self.config_version
            .send_if_modified(|current| std::mem::replace(current, version) != version);

        let version = self.read().state.revocations().version();
        self.revocations_version
            .send_if_modified(|current| std::mem::replace(current, version) != version);
    }

    fn write(&self) -> RwLockWriteGuard<'_, AppliedState> {
        self.applied.write()
    }
}

/// The snapshot for peers that lag too far behind to catch up from the log.
type CurrentSnapshot = Option<(SnapshotMeta, SnapshotFile)>;

/// The result of applying one entry.
struct EntryOutput {
    reply: Reply,
    /// The accepted alerts, for the history.
    records: Vec<Record>,
    /// Incident activity, also for the history.
    activity: Vec<Record>,
    queued_notification: bool,
}

impl EntryOutput {
    fn new(reply: Reply) -> Self {
        Self {
            reply,
            records: Vec::new(),
            activity: Vec::new(),
            queued_notification: false,
        }
    }
}

/// Applies committed entries. Each member has one state machine.
#[derive(Debug)]
pub struct StateMachine {
    shared: SharedState,
    snapshots: SnapshotDir,
    current_snapshot: Arc<RwLock<CurrentSnapshot>>,
    checksum_interval: Duration,
}

impl StateMachine {
    /// Restores the state from the newest snapshot, if there is one.
    pub fn open(snapshots: SnapshotDir, sink: Arc<dyn AlertSink>) -> Result<Self, SnapshotError> {
        let (applied, current) = match snapshots.load()? {
            Some((contents, file)) => {
                let meta = contents.meta.clone();
                (
                    AppliedState::from_snapshot(&meta, contents),
                    Some((meta, file)),
                )
            }
            None => (
                AppliedState {
                    state: State::default(),
                    last_log_id: None,
                    membership: Membership::default(),
                    term_boundaries: Vec::new(),
                },
                None,
            ),
        };

        applied.fast_forward_sink(&*sink);

        let shared = SharedState {
            applied: Arc::new(RwLock::new(applied)),
            sink,
            notifications_pending: Arc::new(watch::channel(0).0),
            config_version: Arc::new(watch::channel(0).0),
            revocations_version: Arc::new(watch::channel(0).0),
            divergence: snapshots.open_divergence_monitor()?,
        };
        let current_snapshot = Arc::new(RwLock::new(current));
        Ok(Self {
            shared,
            snapshots,
            current_snapshot,
            // No checksums are computed until `with_checksum_interval` is called.
            checksum_interval: Duration::MAX,
        })
    }

    /// Sets the interval between state checksums, in cluster time.
    pub(crate) fn with_checksum_interval(mut self, interval: Duration) -> Self {
        self.checksum_interval = interval;
        self
    }

    /// Returns read access to the applied state.
    pub fn shared(&self) -> SharedState {
        self.shared.clone()
    }

    /// Applies one log entry to the state.
    fn apply_one(&self, entry: Entry) -> Result<EntryOutput, StorageError> {
        let command = match &entry.payload {
            EntryPayload::Normal(encoded) => Some(
                Command::decode(encoded)
                    .map_err(|error| StorageIOError::apply(entry.log_id, &error))?,
            ),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };

        let mut applied = self.shared.write();
        applied.advance_to(entry.log_id);
        if let EntryPayload::Membership(membership) = entry.payload {
            applied.state.set_members(
                membership
                    .nodes()
                    .map(|(member_id, _)| *member_id)
                    .collect(),
            );
            applied.membership = Membership::new(Some(entry.log_id), membership);
        }

        let Some(command) = command else {
            return Ok(EntryOutput::new(Reply::Done));
        };

        let before = applied.state.now();
        let result = applied.state.apply(command);

        // Checksum a copy, to avoid holding the lock during the computation.
        let is_due = is_checksum_due(before, applied.state.now(), self.checksum_interval);
        let copy = is_due.then(|| applied.state.clone());
        drop(applied);
        if let Some(state) = copy {
            self.shared
                .divergence
                .start_checksum(entry.log_id.index, state);
        }

        let mut output = EntryOutput::new(result.reply);
        for effect in result.effects {
            match effect {
                Effect::Record(record) => output.records.push(record),
                Effect::RecordActivity(record) => output.activity.push(record),
                Effect::NotificationPending { .. } => output.queued_notification = true,
            }
        }
        Ok(output)
    }
}

impl AppliedState {
    fn from_snapshot(meta: &SnapshotMeta, contents: Contents) -> Self {
        Self {
            state: contents.state,
            last_log_id: meta.last_log_id,
            membership: meta.last_membership.clone(),
            term_boundaries: contents.term_boundaries,
        }
    }

    /// Returns the index of the last applied entry.
    pub fn last_index(&self) -> Option<u64> {
        self.last_log_id.map(|id| id.index)
    }

    fn advance_to(&mut self, log_id: LogId) {
        if let Some(previous) = self.last_log_id.replace(log_id)
            && previous.leader_id != log_id.leader_id
        {
            let boundaries = &mut self.term_boundaries;
            boundaries.extend([previous, log_id]);
            boundaries.drain(..boundaries.len().saturating_sub(TERM_BOUNDARIES_MAX));
        }
    }

    /// Advances `sink` past the alerts and activity that this state already covers. Their log
    /// entries won't be applied, so the sink will never receive them.
    fn fast_forward_sink(&self, sink: &dyn AlertSink) {
        let latest = cursor_after(&self.state, self.last_log_id);
        sink.skip_to(latest);
        sink.skip_activity_to(ArchiveCursor {
            number: self.state.counters().activity,
            ..latest
        });
    }
}

/// Returns the archive cursor just past the alerts in log entry `last`.
pub(crate) fn cursor_after(state: &State, last: Option<LogId>) -> ArchiveCursor {
    let Some(last) = last else {
        return ArchiveCursor::default();
    };
    ArchiveCursor {
        received_at: state.now(),
        log_index: last.index,
        offset: u32::MAX,
        number: state.counters().accepted,
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let applied = self.shared.read();
        Ok((applied.last_log_id, applied.membership.clone()))
    }

    /// Applies committed entries in order, passes their alerts to the history, and returns one
    /// reply for each entry.
    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        let mut queued_notification = false;
        for entry in entries {
            // Wait for the history to catch up, so that it doesn't lose alerts.
            while self.shared.sink.is_full() {
                tokio::time::sleep(SINK_POLL_INTERVAL).await;
            }

            let log_index = entry.log_id.index;
            let output = self.apply_one(entry)?;
            if !output.records.is_empty() {
                self.shared.sink.record(log_index, output.records);
            }
            if !output.activity.is_empty() {
                self.shared.sink.record_activity(log_index, output.activity);
            }
            queued_notification |= output.queued_notification;
            replies.push(output.reply);
        }

        // Wake the tasks that watch the configuration, the revocations and pending notifications.
        self.shared.update_versions();
        if queued_notification {
            self.shared
                .notifications_pending
                .send_modify(|changes| *changes += 1);
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            contents: Some(self.shared.contents()),
            snapshots: self.snapshots.clone(),
            current_snapshot: self.current_snapshot.clone(),
            sink: self.shared.sink.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, StorageError> {
        let snapshots = self.snapshots.clone();
        let file = blocking_io(move || snapshots.create_incoming())
            .await
            .map_err(|error| StorageIOError::write_snapshot(None, flatten_error(&error)))?;
        Ok(Box::new(file))
    }

    /// Stores a snapshot from the leader, and replaces the whole state with its contents.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        file: Box<SnapshotFile>,
    ) -> Result<(), StorageError> {
        let snapshots = self.snapshots.clone();
        let sink = self.shared.sink.clone();
        let install = move || {
            // A failed flush is ignored, because the alerts can be copied from other members.
            sink.flush();
            snapshots.install(&file)
        };
        let result = blocking_io(install).await;
        let (contents, file) = result.map_err(|error| {
            StorageIOError::write_snapshot(Some(meta.signature()), flatten_error(&error))
        })?;

        let applied = AppliedState::from_snapshot(meta, contents);
        applied.fast_forward_sink(&*self.shared.sink);
        *self.shared.write() = applied;
        replace_if_newer(&self.current_snapshot, meta, &file);

        // Wake the tasks that watch the configuration, the revocations and pending notifications.
        self.shared.update_versions();
        self.shared
            .notifications_pending
            .send_modify(|changes| *changes += 1);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let current = self.current_snapshot.read();
        Ok(current.as_ref().map(|(meta, file)| Snapshot {
            meta: meta.clone(),
            snapshot: Box::new(file.clone()),
        }))
    }
}

/// Writes a snapshot of the state as of the builder's creation, without blocking new entries from
/// being applied.
#[derive(Debug)]
pub struct SnapshotBuilder {
    contents: Option<Contents>,
    snapshots: SnapshotDir,
    current_snapshot: Arc<RwLock<CurrentSnapshot>>,
    sink: Arc<dyn AlertSink>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let contents = self
            .contents
            .take()
            .expect("build_snapshot is called only once");
        let meta = contents.meta.clone();
        let snapshots = self.snapshots.clone();

        // Entries in a snapshot are never applied again, so their alerts must be on disk first.
        let flush = |sink: Arc<dyn AlertSink>| blocking(move || sink.flush());
        while !flush(self.sink.clone()).await.unwrap_or(false) {
            tokio::time::sleep(FLUSH_RETRY_DELAY).await;
        }

        let write = blocking_io(move || snapshots.store(&contents));
        let file = write.await.map_err(|error| {
            StorageIOError::write_snapshot(Some(meta.signature()), flatten_error(&error))
        })?;
        replace_if_newer(&self.current_snapshot, &meta, &file);
        Ok(Snapshot {
            meta,
            snapshot: Box::new(file),
        })
    }
}

/// Flattens the error chain into one message, which is reported as the shutdown reason.
fn flatten_error(error: &SnapshotError) -> AnyError {
    AnyError::error(Chain(error))
}

fn replace_if_newer(current: &RwLock<CurrentSnapshot>, meta: &SnapshotMeta, file: &SnapshotFile) {
    let mut current = current.write();
    if current
        .as_ref()
        .is_none_or(|(existing, _)| existing.last_log_id <= meta.last_log_id)
    {
        *current = Some((meta.clone(), file.clone()));
    }
}

async fn blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, SnapshotError> {
    match blocking(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
