//! Verifies that the files in the data directory are consistent before a member uses them. A member
//! with a stale or empty log could vote twice in one term, and would silently lose acked alerts.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::RaftStateMachine as _;
use tiercel_state::AlertSink;

use crate::log::{LOG_FILE, LogError, LogStore, marker_path};
use crate::protocol::types::{LogId, MemberId};
use crate::start_error::StartError;
use crate::state_machine::StateMachine;
use crate::state_machine::snapshot::{self, SNAPSHOT_DIR, SnapshotDir, SnapshotError};

/// Fails if the log is missing or empty even though other files show that a member has used this
/// directory.
pub(crate) fn check_log_exists(data_dir: &Path) -> Result<(), LogError> {
    let path = data_dir.join(LOG_FILE);
    let is_missing = std::fs::metadata(&path).map_or_else(
        |error| error.kind() == std::io::ErrorKind::NotFound,
        |metadata| metadata.len() == 0,
    );
    match evidence_of_use(data_dir).filter(|_| is_missing) {
        Some(evidence) => Err(LogError::Lost { path, evidence }),
        None => Ok(()),
    }
}

/// Returns a file, other than the log, that proves a member has used this directory.
fn evidence_of_use(data_dir: &Path) -> Option<std::path::PathBuf> {
    let marker = marker_path(&data_dir.join(LOG_FILE));
    let is_written = std::fs::metadata(&marker).is_ok_and(|metadata| metadata.len() > 0);
    is_written
        .then_some(marker)
        .or_else(|| snapshot::find_any(&data_dir.join(SNAPSHOT_DIR)))
}

/// Returns whether the directory contains any member data, even if incomplete.
pub(crate) fn is_used(data_dir: &Path) -> bool {
    data_dir.join(LOG_FILE).exists() || evidence_of_use(data_dir).is_some()
}

/// Opens the log and the latest snapshot, and verifies that they are consistent.
pub(crate) async fn open(
    data_dir: &Path,
    member_id: MemberId,
    sink: Arc<dyn AlertSink>,
) -> Result<(LogStore, StateMachine), StartError> {
    check_log_exists(data_dir)?;
    let log = LogStore::open(&data_dir.join(LOG_FILE), member_id)?;
    let snapshots = SnapshotDir::open(&data_dir.join(SNAPSHOT_DIR))?;
    let mut state_machine = StateMachine::open(snapshots.clone(), sink)?;

    let (last_in_snapshot, membership) = state_machine
        .applied_state()
        .await
        .map_err(consensus_error)?;
    check_no_gap(&log, last_in_snapshot, &snapshots)?;
    let Some(last_in_snapshot) = last_in_snapshot else {
        return Ok((log, state_machine));
    };

    // The snapshot and the log must agree on this member's disk ID. If the log still contains the
    // snapshot's last entry, the log IDs must match too.
    let membership = membership.membership();
    let disk_mismatch = membership
        .get_node(&member_id)
        .is_some_and(|member| member.disk_id != log.disk_id());
    let stored_id = log
        .log_id_at(last_in_snapshot.index)
        .await
        .map_err(consensus_error)?;
    if disk_mismatch || stored_id.is_some_and(|entry| entry != last_in_snapshot) {
        return Err(SnapshotError::WrongMember {
            path: snapshots.path().to_owned(),
        }
        .into());
    }

    // A snapshot received from a leader can be ahead of the log. A sole voter never receives
    // snapshots, so if its log is behind its snapshot, the log must be a stale copy. An empty log
    // is fine, since the log is empty after a restore.
    let is_sole_voter = membership.voter_ids().eq([member_id]);
    if is_sole_voter
        && log
            .last_at_start()
            .is_some_and(|last| last < last_in_snapshot)
    {
        return Err(LogError::Reverted {
            path: data_dir.join(LOG_FILE),
        }
        .into());
    }
    Ok((log, state_machine))
}

/// Returns an error if entries are missing between the end of the snapshot and the start of the
/// log.
pub(crate) fn check_no_gap(
    log: &LogStore,
    last_in_snapshot: Option<LogId>,
    snapshots: &SnapshotDir,
) -> Result<(), SnapshotError> {
    // Compare only indexes, because terms from different clusters aren't comparable.
    let snapshot_index = last_in_snapshot.map(|applied| applied.index);
    if let Some(purged) = log.purged()
        && Some(purged.index) > snapshot_index
    {
        return Err(SnapshotError::Lost {
            path: snapshots.path().to_owned(),
            purged: purged.index,
        });
    }
    Ok(())
}

fn consensus_error(error: impl std::fmt::Display) -> StartError {
    StartError::Consensus(error.to_string())
}
