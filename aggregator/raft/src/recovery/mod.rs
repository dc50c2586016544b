//! Creates a new single-member cluster from a backup or from a surviving member's data.
//!
//! Members of the old cluster stop when they contact the new one. Until then, a quorum of them
//! could keep running as a second cluster, so the operator must confirm that the other voters are
//! lost.

pub(crate) mod backup;
pub(crate) mod encryption;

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
use crate::log::{LOG_FILE, LogError, LogStore, reset_log};
use crate::protocol::peer_info::MembershipStatus;
use crate::protocol::types::{Member, MemberId, Membership, StorageError, Vote};
use crate::quorum::majority;
use crate::state_machine::snapshot::{Contents, SNAPSHOT_DIR, SnapshotDir, SnapshotError};
use crate::state_machine::{SharedState, StateMachine};
use crate::transport::local_member::LocalMember;
use crate::transport::peers::Peers;
use crate::transport::probe::{PeerStatus, probe_peers};

/// Number of log entries to read and apply at a time.
const APPLY_BATCH_SIZE: u64 = 64;

/// Options for creating a single-member cluster.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    pub data_dir: PathBuf,
    pub member_id: MemberId,
    /// The member's name and addresses. If these are wildcards, the member keeps the addresses
    /// that it had in the old cluster.
    pub member: Member,
    /// The operator, for the audit log.
    pub author: Author,
    /// Whether to start the new cluster at this machine's time, even if the old cluster's time was
    /// later.
    pub set_clock_back: bool,
}

/// What a restored cluster does when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreMode {
    /// It stays [on hold](tiercel_state::State::is_on_hold) until an operator resumes it.
    Hold,
    /// It takes the original cluster's place.
    Resume,
}

/// Summary of the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    pub cluster_id: Uuid,
    /// The only member.
    pub member: Member,
    /// Log index of the last entry that was restored.
    pub last_log_index: Option<u64>,
    /// Number of pending notifications.
    pub pending_notifications: usize,
    /// Number of silences that haven't expired.
    pub silences: usize,
    /// The archive position just after the last restored alert. Its timestamp is in cluster time,
    /// which can be ahead of the local clock.
    pub end_cursor: ArchiveCursor,
    /// The shared configuration's current version.
    pub config: Option<tiercel_state::ConfigVersion>,
    /// The uploaded secrets, without their values.
    pub secrets: tiercel_state::Secrets,
}

/// An error restoring or recovering a cluster.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The data directory already contains a log or a snapshot.
    #[error("{} already contains member data: restore into an empty directory", path.display())]
    NotEmpty {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory has no usable log entries, and no snapshot to fall back on.
    #[error(
        "{} contains nothing to recover; run the command on a member that still has its data, or restore a backup",
        path.display()
    )]
    Empty {
        /// The data directory.
        path: PathBuf,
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
    /// The member is quarantined because its state diverged from the quorum's.
    #[error(
        "{} is quarantined: {reason}; recover another member or restore a backup; if this is the \
         only data left, delete `snapshots/quarantine` first",
        path.display()
    )]
    Quarantined {
        /// The data directory.
        path: PathBuf,
        reason: String,
    },
    /// The old cluster still has a quorum, counting this member.
    #[error(
        "the cluster still has a quorum with this member and {}: start this member with `run`",
        describe_members(others)
    )]
    HasQuorum {
        /// The other voters that responded.
        others: BTreeMap<MemberId, Member>,
    },
    /// The operator hasn't confirmed that the other voters are lost.
    #[error(
        "the cluster has other voters: {}; if they are running but unreachable from here, they \
         will keep operating as a second cluster; make sure they are stopped and never restarted \
         with their current data, then confirm with --lost-members {}",
        describe_members(others),
        others.keys().map(ToString::to_string).collect::<Vec<_>>().join(",")
    )]
    Unconfirmed {
        /// The voters that are not confirmed as lost.
        others: BTreeMap<MemberId, Member>,
    },
    /// Neither the options nor the old cluster have an address that peers can connect to.
    #[error("the old cluster has no usable address for member {name}; set --address")]
    NoAddress {
        /// The name in the member's certificate.
        name: String,
    },
    /// The alerts in the log cannot be written to the history.
    #[error("failed to write the history (see the error above); nothing was changed")]
    History,
    /// The log cannot be applied.
    #[error("failed to apply this member's log")]
    Apply(#[from] StorageError),
}

/// Creates a new single-member cluster from a backup. Notifications that were pending in the backup
/// are dead-lettered, because the old cluster probably delivered most of them after the backup was
/// taken. `file` is for error messages.
pub fn restore(
    options: &RestoreOptions,
    mode: RestoreMode,
    file: &Path,
    state: &[u8],
) -> Result<RestoreSummary, RestoreError> {
    if data_directory::is_used(&options.data_dir) {
        return Err(RestoreError::NotEmpty {
            path: options.data_dir.clone(),
        });
    }

    let backup = backup::decode(file, state);
    let (_, mut contents) = backup.map_err(|source| RestoreError::Backup {
        path: file.to_owned(),
        source,
    })?;

    contents.state.set_on_hold(mode == RestoreMode::Hold);
    let pending_notifications = contents.state.move_pending_to_dead_letters();
    let snapshots = SnapshotDir::open(&options.data_dir.join(SNAPSHOT_DIR))?;
    let summary = create_cluster(options, &snapshots, contents, "restore")?;
    Ok(RestoreSummary {
        pending_notifications,
        ..summary
    })
}

fn describe_members(members: &BTreeMap<MemberId, Member>) -> String {
    let names = members.iter().map(|(member_id, member)| {
        format!("member {member_id} ({} at {})", member.name, member.raft)
    });
    names.collect::<Vec<_>>().join(", ")
}

/// Losses that the operator has confirmed before a recovery.
#[derive(Debug, Clone, Default)]
pub struct Losses {
    /// The lost members, which must include every other voter. Entries stored only on those voters
    /// are lost.
    pub members: BTreeSet<MemberId>,
    /// Whether this member's log is missing or corrupt. If so, only the latest snapshot is used.
    pub log: bool,
}

/// Creates a new single-member cluster from this member's snapshot and entire log, including
/// entries that may not have been committed.
pub async fn recover(
    options: &RestoreOptions,
    losses: &Losses,
    credentials: &Credentials,
    sink: Arc<dyn AlertSink>,
) -> Result<RestoreSummary, RestoreError> {
    let empty = || RestoreError::Empty {
        path: options.data_dir.clone(),
    };
    if !data_directory::is_used(&options.data_dir) {
        return Err(empty());
    }
    if !losses.log {
        data_directory::check_log_exists(&options.data_dir)?;
    }

    let snapshots = SnapshotDir::open(&options.data_dir.join(SNAPSHOT_DIR))?;
    let mut machine = StateMachine::open(snapshots.clone(), sink.clone())?;
    if let Some(reason) = machine.shared().divergence.quarantine_reason() {
        return Err(RestoreError::Quarantined {
            path: options.data_dir.clone(),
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

        let local_member = find_in_snapshot(options, members, machine.shared());
        let options = RestoreOptions {
            member_id: local_member.member_id,
            ..options.clone()
        };
        let peers = Peers::new(local_member, ClientTls::new(credentials));
        check_other_voters_are_lost(&peers, members, &losses.members).await?;
        return create_cluster(&options, &snapshots, machine.shared().contents(), "recover");
    }

    // Otherwise, replay the log on top of the snapshot first.
    let mut log = LogStore::open(&options.data_dir.join(LOG_FILE), options.member_id)?;
    data_directory::check_no_gap(&log, applied, &snapshots)?;
    let local_member = LocalMember {
        member_id: options.member_id,
        disk: log.disk_id(),
        state: machine.shared(),
    };
    let peers = Peers::new(local_member, ClientTls::new(credentials));
    let members = StorageHelper::new(&mut log, &mut machine)
        .get_membership()
        .await?;
    let members = members.effective().membership();
    check_other_voters_are_lost(&peers, members, &losses.members).await?;

    replay_log(&mut log, &mut machine).await?;

    // Flush the replayed alerts to the alert history before the log is replaced.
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

/// Finds this member in the snapshot by name, because its ID was lost along with the log.
fn find_in_snapshot(
    options: &RestoreOptions,
    members: &openraft::Membership<MemberId, Member>,
    state: SharedState,
) -> LocalMember {
    let own_entry = members
        .nodes()
        .find(|(_, member)| member.name == options.member.name);
    if let Some((member_id, member)) = own_entry {
        return LocalMember {
            member_id: *member_id,
            disk: member.disk_id,
            state,
        };
    }

    // If the member isn't listed, pick an unused ID. Reusing another member's ID would make
    // `check_other_voters_are_lost` skip that member.
    let unused_id = members.nodes().map(|(member_id, _)| member_id + 1).max();
    LocalMember {
        member_id: unused_id.unwrap_or(options.member_id),
        disk: Uuid::nil(),
        state,
    }
}

/// Applies all remaining entries, whether or not they were committed.
async fn replay_log(log: &mut LogStore, machine: &mut StateMachine) -> Result<(), StorageError> {
    let last = log.get_log_state().await?.last_log_id;
    let end = last.map_or(0, |last| last.index + 1);
    let (applied, _) = machine.applied_state().await?;
    let mut next = applied.map_or(0, |applied| applied.index + 1);

    while next < end {
        let entries = log
            .try_get_log_entries(next..end.min(next + APPLY_BATCH_SIZE))
            .await?;
        next = entries.last().map_or(end, |last| last.log_id.index + 1);
        machine.apply(entries).await?;
    }
    Ok(())
}

/// Returns an error if this member and at least one responding voter still form a quorum, or if any
/// other voter is not confirmed as lost.
async fn check_other_voters_are_lost(
    peers: &Peers,
    membership: &openraft::Membership<MemberId, Member>,
    confirmed_lost: &BTreeSet<MemberId>,
) -> Result<(), RestoreError> {
    let LocalMember { member_id, .. } = peers.local_member;
    let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
    let mut others: BTreeMap<MemberId, Member> = membership
        .nodes()
        .map(|(id, member)| (*id, member.clone()))
        .collect();
    others.retain(|id, _| *id != member_id && voters.contains(id));

    let statuses = probe_peers(peers, others.clone()).await;
    let is_alive = |id: &MemberId| statuses.get(id).is_some_and(is_available_in_same_cluster);
    let alive = others.keys().filter(|id| is_alive(id)).count();
    // If this member and the responding voters form a quorum, the old cluster still works.
    if alive > 0 && alive + 1 >= majority(voters.len()) {
        others.retain(|id, _| is_alive(id));
        return Err(RestoreError::HasQuorum { others });
    }

    others.retain(|id, _| !confirmed_lost.contains(id));
    if others.is_empty() {
        Ok(())
    } else {
        Err(RestoreError::Unconfirmed { others })
    }
}

/// Whether a peer is running, isn't quarantined, and recognizes this member as part of its cluster.
fn is_available_in_same_cluster(status: &PeerStatus) -> bool {
    status.is_available()
        && status
            .response
            .as_ref()
            .is_ok_and(|response| response.membership_status == MembershipStatus::Member)
}

/// Returns `member`, or its entry in the `previous` membership if it has wildcard addresses.
fn with_usable_addresses(member: &Member, previous: &Membership) -> Option<Member> {
    let previous = previous.nodes().map(|(_, member)| member);
    std::iter::once(member)
        .chain(previous)
        .find(|candidate| candidate.name == member.name && !candidate.has_wildcard_address())
        .cloned()
}

/// Writes `contents` as the first snapshot of a new single-member cluster and resets the log.
/// `action` is the command name for the audit log.
fn create_cluster(
    options: &RestoreOptions,
    snapshots: &SnapshotDir,
    mut contents: Contents,
    action: &'static str,
) -> Result<RestoreSummary, RestoreError> {
    let RestoreOptions {
        data_dir,
        member_id,
        member,
        author,
        set_clock_back,
    } = options;
    let Some(member) = with_usable_addresses(member, &contents.meta.last_membership) else {
        let name = member.name.clone();
        return Err(RestoreError::NoAddress { name });
    };

    let new_cluster = NewCluster {
        cluster: Uuid::new_v4(),
        member_id: *member_id,
        at: wall_clock(),
        author: author.clone(),
        action,
        set_clock_back: *set_clock_back,
    };
    contents.state.start_new_cluster(&new_cluster);

    let disk_id = Uuid::new_v4();
    let last = contents.meta.last_log_id;
    let member = Member { disk_id, ..member };
    let voters = BTreeSet::from([*member_id]);
    let membership =
        openraft::Membership::new(vec![voters], BTreeMap::from([(*member_id, member.clone())]));
    contents.meta.last_membership = Membership::new(last, membership);
    snapshots.store(&contents)?;

    // The new log starts in a later term than the snapshot's last entry.
    let vote = Vote::new(last.map_or(0, |last| last.leader_id.term) + 1, *member_id);
    reset_log(&data_dir.join(LOG_FILE), *member_id, disk_id, &vote)?;
    info!(cluster = %new_cluster.cluster, member = member_id, action, "created a new cluster");

    let silences = contents.state.silences();
    Ok(RestoreSummary {
        cluster_id: new_cluster.cluster,
        member,
        last_log_index: last.map(|last| last.index),
        pending_notifications: contents.state.outbox_len(),
        silences: silences
            .filter(|silence| silence.ends_at > new_cluster.at)
            .count(),
        end_cursor: crate::state_machine::cursor_after(&contents.state, last),
        config: contents.state.config().current().cloned(),
        secrets: contents.state.secrets().clone(),
    })
}
