//! Creates a new cluster of one node, from a backup or from the data of a surviving node.
//!
//! Members of the old cluster stop when they contact the new one. Until then a quorum of them could
//! continue as a second cluster, so the operator must confirm that the other voters are lost.

pub(crate) mod backup;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use openraft::{RaftLogReader as _, StorageHelper};
use tiercel_state::{AlertSink, ArchiveCursor, Author, NewCluster};
use tiercel_tls::{ClientTls, Credentials};
use tracing::info;
use uuid::Uuid;

use self::backup::BackupError;
use crate::clock::wall_clock;
use crate::data_directory;
use crate::log::{LOG_FILE, LogError, LogStore, renew_log};
use crate::protocol::peer_info::MembershipStatus;
use crate::protocol::types::{Member, Membership, NodeId, StorageError, Vote};
use crate::quorum::majority;
use crate::state_machine::snapshot::{Contents, SNAPSHOTS, SnapshotError, SnapshotFolder};
use crate::state_machine::{SharedState, StateMachine};
use crate::transport::local_node::LocalNode;
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, probe_peers};

/// Number of log entries that are read and applied at a time.
const ENTRIES_AT_A_TIME: u64 = 64;

/// The only member of the new cluster, and the author of the change.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    pub data: PathBuf,
    pub node: NodeId,
    /// Name and addresses of the node.
    pub member: Member,
    /// The operator, for the audit log.
    pub author: Author,
    /// Whether the new cluster begins at the time of this machine, even if the time of the old one
    /// was later.
    pub sets_clock_back: bool,
}

/// Summary of the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    pub cluster: Uuid,
    /// Log index of the last entry that was restored.
    pub last_log_index: Option<u64>,
    /// Number of pending notifications.
    pub pending: usize,
    /// The position after the last alert. Its time is taken from the clock of the log, which can be
    /// ahead of the clock of the machine.
    pub latest: ArchiveCursor,
}

/// Why no new cluster was created.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The data directory already contains a log or a snapshot.
    #[error("{} contains the data of a node: restore into an empty directory", path.display())]
    NotEmpty {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory contains neither a log nor, if the log is lost, a snapshot.
    #[error(
        "{} contains nothing to recover; run the command on a member that still has its data, or restore a backup",
        path.display()
    )]
    Empty {
        /// The data directory.
        path: PathBuf,
    },
    /// The backup file cannot be read.
    #[error("failed to read backup {}", path.display())]
    Read {
        /// The backup file.
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The backup is invalid.
    #[error("failed to use backup {}", path.display())]
    Backup {
        /// The backup file.
        path: PathBuf,
        #[source]
        source: BackupError,
    },
    /// A snapshot cannot be read or written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The node is quarantined, because its state differs from that of the quorum.
    #[error(
        "{} is quarantined: {reason}. Recover another node or restore a backup; if no other data is left, delete the file \
         `snapshots/quarantine` first",
        path.display()
    )]
    Quarantined {
        /// The data directory.
        path: PathBuf,
        reason: String,
    },
    /// The old cluster has a quorum with this node.
    #[error(
        "the cluster still has a quorum with this node and {}: start this node with `run`",
        names(others)
    )]
    Alive {
        /// The other voters that respond.
        others: BTreeMap<NodeId, Member>,
    },
    /// Other voters are not confirmed as lost.
    #[error(
        "the cluster has other voters: {}. If they run and are only unreachable from here, they continue as a second \
         cluster. Make sure that none of them runs or will be started with its data, then confirm with --lost-members {}",
        names(others),
        others.keys().map(ToString::to_string).collect::<Vec<_>>().join(",")
    )]
    Unconfirmed {
        /// The voters that are not confirmed as lost.
        others: BTreeMap<NodeId, Member>,
    },
    /// The alerts in the log cannot be written to the history.
    #[error("failed to write the history, see the error above; nothing has changed")]
    History,
    /// The log cannot be applied.
    #[error("failed to apply the log of this node")]
    Apply(#[from] StorageError),
}

/// Creates a new cluster of one node from a backup. Notifications that were pending in the backup
/// become dead letters, because most of them have been delivered since.
#[expect(
    clippy::result_large_err,
    reason = "it is made once, and the process ends with it"
)]
pub fn restore(options: &RestoreOptions, file: &Path) -> Result<RestoreSummary, RestoreError> {
    if data_directory::is_used(&options.data) {
        return Err(RestoreError::NotEmpty {
            path: options.data.clone(),
        });
    }

    let bytes = std::fs::read(file).map_err(|source| RestoreError::Read {
        path: file.to_owned(),
        source,
    })?;
    let backup = backup::read(file, &bytes);
    let (_, mut contents) = backup.map_err(|source| RestoreError::Backup {
        path: file.to_owned(),
        source,
    })?;

    let pending = contents.state.dead_letter_pending();
    let snapshots = SnapshotFolder::open(&options.data.join(SNAPSHOTS))?;
    let summary = create_cluster(options, &snapshots, contents, "restore")?;
    Ok(RestoreSummary { pending, ..summary })
}

fn names(members: &BTreeMap<NodeId, Member>) -> String {
    let names = members
        .iter()
        .map(|(node, member)| format!("node {node} ({} at {})", member.name, member.raft));
    names.collect::<Vec<_>>().join(", ")
}

/// What an operator has confirmed as lost before a recovery.
#[derive(Debug, Clone, Default)]
pub struct Losses {
    /// All other voters. Entries that only they had are lost.
    pub members: BTreeSet<NodeId>,
    /// The log of this node, which is missing or damaged. Only the latest snapshot is used.
    pub log: bool,
}

/// Creates a new cluster of one node from its snapshot and its whole log, including entries that
/// may not have been committed. `losses` is what the operator has confirmed as lost: other members,
/// and possibly the log of this node.
pub async fn recover(
    options: &RestoreOptions,
    losses: &Losses,
    credentials: &Credentials,
    sink: Arc<dyn AlertSink>,
) -> Result<RestoreSummary, RestoreError> {
    let empty = || RestoreError::Empty {
        path: options.data.clone(),
    };
    if !data_directory::is_used(&options.data) {
        return Err(empty());
    }
    if !losses.log {
        data_directory::check_log_exists(&options.data)?;
    }

    let snapshots = SnapshotFolder::open(&options.data.join(SNAPSHOTS))?;
    let mut machine = StateMachine::open(snapshots.clone(), sink.clone())?;
    if let Some(reason) = machine.shared().divergence.quarantine_reason() {
        return Err(RestoreError::Quarantined {
            path: options.data.clone(),
            reason: reason.to_owned(),
        });
    }

    let (applied, membership) = machine.applied_state().await?;
    // Without a log, the new cluster starts from the snapshot alone.
    if losses.log {
        if applied.is_none() {
            return Err(empty());
        }
        let members = membership.membership();

        // The node ID was stored in the lost log, so the node is looked up by its name.
        let local_node = find_in_snapshot(options, members, machine.shared());
        let options = RestoreOptions {
            node: local_node.node,
            ..options.clone()
        };
        let peers = Peers::new(local_node, ClientTls::new(credentials));
        check_other_voters_are_lost(&peers, members, &losses.members).await?;
        return create_cluster(&options, &snapshots, machine.shared().contents(), "recover");
    }

    // With a log, its entries are applied on top of the snapshot first.
    let mut log = LogStore::open(&options.data.join(LOG_FILE), options.node)?;
    data_directory::check_no_gap(&log, applied, &snapshots)?;
    let local_node = LocalNode {
        node: options.node,
        disk: log.disk(),
        state: machine.shared(),
    };
    let peers = Peers::new(local_node, ClientTls::new(credentials));
    let members = StorageHelper::new(&mut log, &mut machine)
        .get_membership()
        .await?;
    let members = members.effective().membership();
    check_other_voters_are_lost(&peers, members, &losses.members).await?;

    apply_whole_log(&mut log, &mut machine).await?;

    // The sink is the history. It must have the alerts on disk before the log is replaced.
    if !sink.flush() {
        return Err(RestoreError::History);
    }
    log.close().await?;
    drop(log);

    let contents = machine.shared().contents();
    // A member that was started with an empty disk has files, but no entries.
    if contents.meta.last_log_id.is_none() {
        return Err(empty());
    }
    create_cluster(options, &snapshots, contents, "recover")
}

/// Identifies a node whose log is lost. The log contained the node ID, so the node is looked up by
/// its name among the members in the snapshot.
fn find_in_snapshot(
    options: &RestoreOptions,
    members: &openraft::Membership<NodeId, Member>,
    state: SharedState,
) -> LocalNode {
    let own = members
        .nodes()
        .find(|(_, member)| member.name == options.member.name);
    if let Some((node, member)) = own {
        return LocalNode {
            node: *node,
            disk: member.disk,
            state,
        };
    }

    // An unlisted node gets an unused ID. If it took the ID of another member,
    // `check_other_voters_are_lost` would skip that member.
    let unused = members.nodes().map(|(node, _)| node + 1).max();
    LocalNode {
        node: unused.unwrap_or(options.node),
        disk: Uuid::nil(),
        state,
    }
}

/// Applies all entries that are not applied yet, whether they were committed or not.
async fn apply_whole_log(
    log: &mut LogStore,
    machine: &mut StateMachine,
) -> Result<(), StorageError> {
    let last = log.get_log_state().await?.last_log_id;
    let end = last.map_or(0, |last| last.index + 1);
    let (applied, _) = machine.applied_state().await?;
    let mut next = applied.map_or(0, |applied| applied.index + 1);

    while next < end {
        let entries = log
            .try_get_log_entries(next..end.min(next + ENTRIES_AT_A_TIME))
            .await?;
        next = entries.last().map_or(end, |last| last.log_id.index + 1);
        machine.apply(entries).await?;
    }
    Ok(())
}

/// Returns an error if the old cluster has a quorum, or if a voter is not confirmed as lost.
async fn check_other_voters_are_lost(
    peers: &Peers,
    membership: &openraft::Membership<NodeId, Member>,
    confirmed_lost: &BTreeSet<NodeId>,
) -> Result<(), RestoreError> {
    let LocalNode { node, .. } = peers.local_node;
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let mut others: BTreeMap<NodeId, Member> = membership
        .nodes()
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    others.retain(|id, _| *id != node && voters.contains(id));

    let statuses = probe_peers(peers, others.clone()).await;
    let is_alive = |id: &NodeId| statuses.get(id).is_some_and(is_in_same_cluster);
    let alive = others.keys().filter(|id| is_alive(id)).count();
    // If this node and the responding voters form a quorum, the old cluster still works.
    if alive > 0 && alive + 1 >= majority(voters.len()) {
        others.retain(|id, _| is_alive(id));
        return Err(RestoreError::Alive { others });
    }

    others.retain(|id, _| !confirmed_lost.contains(id));
    if others.is_empty() {
        Ok(())
    } else {
        Err(RestoreError::Unconfirmed { others })
    }
}

/// Whether a peer is running, is not quarantined, and reports this node as a member of its cluster.
fn is_in_same_cluster(status: &PeerStatus) -> bool {
    status.takes_part()
        && status
            .response
            .as_ref()
            .is_ok_and(|response| response.membership_status == MembershipStatus::Member)
}

/// Writes `contents` as the first snapshot of a new cluster of one node, and replaces the log with
/// an empty one. `action` is the name of the command, for the audit log.
#[expect(
    clippy::result_large_err,
    reason = "it is made once, and the process ends with it"
)]
fn create_cluster(
    options: &RestoreOptions,
    snapshots: &SnapshotFolder,
    mut contents: Contents,
    action: &'static str,
) -> Result<RestoreSummary, RestoreError> {
    let RestoreOptions {
        data,
        node,
        member,
        author,
        sets_clock_back,
    } = options;

    let new_cluster = NewCluster {
        cluster: Uuid::new_v4(),
        node: *node,
        at: wall_clock(),
        author: author.clone(),
        action,
        sets_clock_back: *sets_clock_back,
    };
    contents.state.start_new_cluster(&new_cluster);

    let disk = Uuid::new_v4();
    let last = contents.meta.last_log_id;
    let member = Member {
        disk,
        ..member.clone()
    };
    let voters = BTreeSet::from([*node]);
    let membership = openraft::Membership::new(vec![voters], BTreeMap::from([(*node, member)]));
    contents.meta.last_membership = Membership::new(last, membership);
    snapshots.store(&contents)?;

    // The new log begins in a term after the last entry of the snapshot.
    let vote = Vote::new(last.map_or(0, |last| last.leader_id.term) + 1, *node);
    renew_log(&data.join(LOG_FILE), *node, disk, &vote)?;
    info!(cluster = %new_cluster.cluster, node, action, "created a new cluster");
    Ok(RestoreSummary {
        cluster: new_cluster.cluster,
        last_log_index: last.map(|last| last.index),
        pending: contents.state.outbox_len(),
        latest: crate::state_machine::cursor_after(&contents.state, last),
    })
}
