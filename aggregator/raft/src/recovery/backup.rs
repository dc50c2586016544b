//! Backup files, which consist of a one-line JSON manifest followed by a snapshot.

use std::path::Path;

use crate::clock::wall_clock;
use crate::cluster::Cluster;
use crate::protocol::operation::OperationError;
use crate::protocol::types::Member;
use crate::state_machine::snapshot;
use crate::state_machine::snapshot::{Contents, SnapshotError};
use ring::digest;
use serde::{Deserialize, Serialize};
use tiercel_state::UnixMillis;
use uuid::Uuid;

/// Identifies a backup file.
const KIND: &str = "tiercel-backup";

/// First line of a backup file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Always `tiercel-backup`.
    pub kind: String,
    pub cluster: Option<Uuid>,
    /// Term and index of the last log entry in the backup.
    pub last_log: Option<(u64, u64)>,
    pub created_at: UnixMillis,
    /// Release that created the backup.
    pub version: String,
    /// Size of the snapshot in bytes.
    pub bytes: u64,
    /// SHA-256 of the snapshot, in hexadecimal.
    pub sha256: String,
}

/// Why a backup cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is truncated, corrupt or not a backup.
    #[error("{0}")]
    Corrupt(&'static str),
    /// The snapshot in the backup cannot be decoded.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

impl Cluster {
    /// Backs up everything that this member has applied. To include all committed entries, call
    /// [`catch_up`](Self::catch_up) first.
    pub async fn backup(&self) -> Result<Vec<u8>, OperationError> {
        let state = self.inner.peers.local_member.state.clone();
        let result = tokio::task::spawn_blocking(move || encode(&state.contents())).await;
        let failed = |reason: String| OperationError::Unavailable {
            reason: format!("failed to create backup: {reason}"),
        };
        result
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))
    }
}

/// Validates an unencrypted backup the same way a restore does, and returns its cluster's members.
/// `path` is for error messages.
pub fn verify_backup(path: &Path, file: &[u8]) -> Result<Vec<Member>, BackupError> {
    let (_, contents) = decode(path, file)?;
    let members = contents.meta.last_membership.membership().nodes();
    Ok(members.map(|(_, member)| member.clone()).collect())
}

pub(crate) fn encode(contents: &Contents) -> Result<Vec<u8>, SnapshotError> {
    let mut file = snapshot::encode(contents)?;
    let manifest = Manifest {
        kind: KIND.to_owned(),
        cluster: contents.state.cluster_id(),
        last_log: contents
            .meta
            .last_log_id
            .map(|id| (id.leader_id.term, id.index)),
        created_at: wall_clock(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        bytes: file.len() as u64,
        sha256: sha256(&file),
    };

    // Insert the line in place, because the snapshot can be too large to copy.
    let mut line = serde_json::to_vec(&manifest).expect("manifest serializes to JSON");
    line.push(b'\n');
    file.splice(..0, line);
    Ok(file)
}

/// Validates a backup's manifest and SHA-256, then decodes its snapshot.
pub(crate) fn decode(path: &Path, file: &[u8]) -> Result<(Manifest, Contents), BackupError> {
    let end = file
        .iter()
        .position(|byte| *byte == b'\n')
        .ok_or(BackupError::Corrupt("not a backup file"))?;
    let line = &file[..end];
    let snapshot = &file[end + 1..];

    let manifest: Manifest =
        serde_json::from_slice(line).map_err(|_| BackupError::Corrupt("not a backup file"))?;
    if manifest.kind != KIND {
        return Err(BackupError::Corrupt("not a backup file"));
    }

    if manifest.bytes != snapshot.len() as u64 {
        return Err(BackupError::Corrupt(
            "incomplete: length does not match the manifest",
        ));
    }
    if manifest.sha256 != sha256(snapshot) {
        return Err(BackupError::Corrupt(
            "corrupt: SHA-256 does not match the manifest",
        ));
    }

    Ok((manifest, snapshot::decode(path, snapshot)?))
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tiercel_state::State;

    #[test]
    fn backup_round_trips_and_detects_corruption() {
        let contents = Contents {
            meta: crate::protocol::types::SnapshotMeta::default(),
            term_boundaries: Vec::new(),
            state: State::default(),
        };
        let file = encode(&contents).unwrap();
        let path = Path::new("backup");
        let (manifest, _) = decode(path, &file).unwrap();
        assert_eq!(
            (manifest.kind.as_str(), manifest.cluster),
            ("tiercel-backup", None)
        );
        let read_error = |file: &[u8]| decode(path, file).unwrap_err().to_string();
        assert!(read_error(&file[..file.len() - 1]).starts_with("incomplete"));
        let mut flipped = file.clone();
        *flipped.last_mut().unwrap() ^= 1;
        assert!(read_error(&flipped).starts_with("corrupt"));
        assert_eq!(read_error(b"{}\n"), "not a backup file");
    }
}
