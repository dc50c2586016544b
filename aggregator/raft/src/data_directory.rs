//! Verifies that the files in the data directory belong together before a node uses them. A node
//! with an old or empty log could vote twice in one term, and would silently lose acked alerts.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::RaftStateMachine as _;
use tiercel_state::AlertSink;

use crate::log::{LOG_FILE, LogError, LogStore, marker_path};
use crate::protocol::types::{LogId, NodeId};
use crate::start_error::StartError;
use crate::state_machine::StateMachine;
use crate::state_machine::snapshot::{self, SNAPSHOTS, SnapshotError, SnapshotFolder};

/// Returns an error if the log is missing or empty, but files exist that are only written after it.
pub(crate) fn check_log_exists(data: &Path) -> Result<(), LogError> {
    let path = data.join(LOG_FILE);
    let is_missing = std::fs::metadata(&path).map_or_else(
        |error| error.kind() == std::io::ErrorKind::NotFound,
        |metadata| metadata.len() == 0,
    );
    match evidence(data).filter(|_| is_missing) {
        Some(evidence) => Err(LogError::Lost { path, evidence }),
        None => Ok(()),
    }
}

/// Returns a file other than the log that proves that a node has used this directory.
fn evidence(data: &Path) -> Option<std::path::PathBuf> {
    let marker = marker_path(&data.join(LOG_FILE));
    let is_written = std::fs::metadata(&marker).is_ok_and(|metadata| metadata.len() > 0);
    is_written
        .then_some(marker)
        .or_else(|| snapshot::any_in(&data.join(SNAPSHOTS)))
}

/// Returns whether the directory contains data of a node, complete or not.
pub(crate) fn is_used(data: &Path) -> bool {
    data.join(LOG_FILE).exists() || evidence(data).is_some()
}

/// Opens the log and the latest snapshot, and verifies that they belong together.
pub(crate) async fn open(
    data: &Path,
    node: NodeId,
    sink: Arc<dyn AlertSink>,
) -> Result<(LogStore, StateMachine), StartError> {
    check_log_exists(data)?;
    let log = LogStore::open(&data.join(LOG_FILE), node)?;
    let snapshots = SnapshotFolder::open(&data.join(SNAPSHOTS))?;
    let mut machine = StateMachine::open(snapshots.clone(), sink)?;

    // `applied` is the last log entry that the snapshot covers, or `None` without a snapshot.
    let (applied, membership) = machine.applied_state().await.map_err(consensus)?;
    check_no_gap(&log, applied, &snapshots)?;
    let Some(applied) = applied else {
        return Ok((log, machine));
    };

    // The snapshot and the log must have the same disk ID for this node. If the log still has the
    // last entry of the snapshot, their log IDs must match too.
    let membership = membership.membership();
    let other_disk = membership
        .get_node(&node)
        .is_some_and(|member| member.disk != log.disk());
    let entry = log.log_id_at(applied.index).await.map_err(consensus)?;
    if other_disk || entry.is_some_and(|entry| entry != applied) {
        return Err(SnapshotError::OtherNode {
            path: snapshots.path().to_owned(),
        }
        .into());
    }

    // A snapshot can be ahead of the log if it came from a leader. A single node has only its own
    // snapshots, so its log must be an old copy. An empty log is fine: a restore leaves one.
    let is_alone = membership.voter_ids().eq([node]);
    if is_alone && log.last_at_start().is_some_and(|last| last < applied) {
        return Err(LogError::Reverted {
            path: data.join(LOG_FILE),
        }
        .into());
    }
    Ok((log, machine))
}

/// Returns an error if entries are missing between the end of the snapshot and the start of the
/// log.
pub(crate) fn check_no_gap(
    log: &LogStore,
    applied: Option<LogId>,
    snapshots: &SnapshotFolder,
) -> Result<(), SnapshotError> {
    // Only indexes are compared, because the terms of another cluster are not comparable.
    let applied = applied.map(|applied| applied.index);
    if let Some(purged) = log.purged()
        && Some(purged.index) > applied
    {
        return Err(SnapshotError::Lost {
            path: snapshots.path().to_owned(),
            purged: purged.index,
        });
    }
    Ok(())
}

fn consensus(error: impl std::fmt::Display) -> StartError {
    StartError::Consensus(error.to_string())
}
