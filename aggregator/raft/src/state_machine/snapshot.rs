//! Snapshot files. A new file is made durable under a temporary name before it is renamed, and
//! verified before it is used.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use tiercel_disk::{AtomicFile, DiskError, Durability, TEMPORARY_EXTENSION};
use tiercel_state::State;
use tiercel_state::codec::{CodecError, Encoded, RELEASE, Stored as _, UnknownFormat};

use crate::protocol::snapshot_file::SnapshotFile;
use crate::protocol::types::{LogId, SnapshotMeta};
use crate::state_machine::state_checksum::DivergenceMonitor;

/// First bytes of a snapshot file.
const MAGIC: [u8; 8] = *b"TIERSNAP";
/// Size of the magic bytes and the checksum. The checksum covers all bytes that follow: the
/// [format](tiercel_state::codec) in 4 bytes, the release that wrote the file, the metadata and the
/// state.
const HEADER_BYTES: usize = 12;

/// Extension of complete files.
const EXTENSION: &str = "snapshot";

/// Name of the snapshot directory in the data directory.
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// What an operator can do about a snapshot that is missing or cannot be read.
const NEXT_STEP: &str = "replace this node with `tiercelctl cluster replace`; if the cluster has no other node, restore a \
                         backup into an empty directory";

/// Decoded contents of a snapshot file.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) meta: SnapshotMeta,
    pub(crate) state: State,
}

/// The directory with the current snapshot, and temporarily with one that is being written or
/// received.
#[derive(Debug, Clone)]
pub struct SnapshotFolder {
    path: PathBuf,
}

/// A failed snapshot operation.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file system operation failed.
    #[error("failed to {operation} {}", path.display())]
    Io {
        operation: &'static str,
        /// Path of the file or directory.
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The file is damaged or is not a snapshot.
    #[error("failed to read snapshot {}: {fault}", path.display())]
    Damaged { path: PathBuf, fault: String },
    /// The file has a format that this release does not read.
    #[error("failed to read snapshot {}: {reason}", path.display())]
    UnknownFormat {
        path: PathBuf,
        /// Says which release can read the file.
        reason: UnknownFormat,
    },
    /// Entries are missing between the snapshot and the log, which was purged up to a later
    /// snapshot.
    #[error(
        "the latest snapshot in {} is missing: the log starts after entry {purged}; {NEXT_STEP}",
        path.display()
    )]
    Lost {
        path: PathBuf,
        /// Log index of the last purged entry.
        purged: u64,
    },
    /// The snapshot belongs to another node or cluster.
    #[error(
        "the snapshot in {} and the log beside it belong to different nodes or clusters; {NEXT_STEP}",
        path.display()
    )]
    OtherNode { path: PathBuf },
    /// The snapshot could not be encoded.
    #[error("failed to encode snapshot")]
    Encode {
        #[source]
        source: CodecError,
    },
}

impl SnapshotFolder {
    /// Opens or creates the directory, and removes the files of interrupted writes.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        let folder = Self {
            path: path.to_owned(),
        };
        for leftover in folder.files_with(TEMPORARY_EXTENSION)? {
            fs::remove_file(&leftover).map_err(failed("remove", &leftover))?;
        }
        Ok(folder)
    }

    /// Reads the newest snapshot. A damaged snapshot is an error: the log before it has been
    /// purged, so starting without it would lose acked alerts.
    pub(crate) fn load(&self) -> Result<Option<(Contents, SnapshotFile)>, SnapshotError> {
        let mut newest: Option<(Contents, SnapshotFile)> = None;
        for path in self.files_with(EXTENSION)? {
            let file = open(&path)?;
            let contents = read(&file).map_err(|error| match error {
                SnapshotError::Damaged { path, fault } => SnapshotError::Damaged {
                    path,
                    fault: format!("{fault}; {NEXT_STEP}"),
                },
                SnapshotError::Io { .. }
                | SnapshotError::UnknownFormat { .. }
                | SnapshotError::Lost { .. }
                | SnapshotError::OtherNode { .. }
                | SnapshotError::Encode { .. } => error,
            })?;

            if newest
                .as_ref()
                .is_none_or(|(known, _)| known.meta.last_log_id < contents.meta.last_log_id)
            {
                newest = Some((contents, file));
            }
        }
        Ok(newest)
    }

    /// Writes a snapshot and removes older ones.
    pub(crate) fn store(&self, contents: &Contents) -> Result<SnapshotFile, SnapshotError> {
        let (head, state) = encode_parts(contents)?;
        // The file name is derived from the log ID. The snapshot ID is not used, because a peer
        // could choose it to control the path.
        let name = name_of(contents.meta.last_log_id);
        let target = self.path.join(format!("{name}.{EXTENSION}"));

        let mut file =
            AtomicFile::create(&target, Durability::Synced).map_err(failed("create", &target))?;
        file.write_all(&head)
            .and_then(|()| file.write_all(state.bytes()))
            .and_then(|()| file.commit())
            .map_err(failed("write", &target))?;

        // Only snapshots with a lower log index are removed, because a newer one may have been
        // received from a peer while this one was built.
        let index = index_of(&target);
        for path in self.files_with(EXTENSION)? {
            if index_of(&path) < index {
                fs::remove_file(&path).map_err(failed("remove", &path))?;
            }
        }
        open(&target)
    }

    /// Creates an empty file for a snapshot that a peer sends.
    pub(crate) fn receive(&self) -> Result<SnapshotFile, SnapshotError> {
        let path = self
            .path
            .join(format!("{}.{TEMPORARY_EXTENSION}", uuid::Uuid::new_v4()));
        SnapshotFile::receive(&path).map_err(failed("create", &path))
    }

    /// Verifies a received snapshot and stores it in this directory.
    pub(crate) fn install(
        &self,
        received: &SnapshotFile,
    ) -> Result<(Contents, SnapshotFile), SnapshotError> {
        let contents = read(received)?;
        let file = self.store(&contents)?;
        Ok((contents, file))
    }

    /// Opens the monitor for the state of this replica, whose quarantine file is in this directory.
    pub(crate) fn divergence(&self) -> Result<DivergenceMonitor, SnapshotError> {
        DivergenceMonitor::open(&self.path)
            .map_err(failed("read the quarantine file in", &self.path))
    }

    /// Returns the path of the directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn files_with(&self, extension: &str) -> Result<Vec<PathBuf>, SnapshotError> {
        let entries = fs::read_dir(&self.path).map_err(failed("list", &self.path))?;
        let mut paths = Vec::new();
        for entry in entries {
            let path = entry.map_err(failed("list", &self.path))?.path();
            if path.extension().is_some_and(|found| found == extension) {
                paths.push(path);
            }
        }
        Ok(paths)
    }
}

/// Returns the path of any snapshot in `folder`, or `None` if it has none or does not exist.
pub(crate) fn any_in(folder: &Path) -> Option<PathBuf> {
    let paths = fs::read_dir(folder)
        .ok()?
        .filter_map(|entry| Some(entry.ok()?.path()));
    paths
        .into_iter()
        .find(|path| path.extension().is_some_and(|found| found == EXTENSION))
}

/// Returns the name of a snapshot from the term and index of its last entry, so that snapshots of
/// the same state have the same name on all nodes.
pub(crate) fn name_of(last: Option<LogId>) -> String {
    last.map_or_else(
        || "empty".to_owned(),
        |last| format!("{}-{}", last.leader_id.term, last.index),
    )
}

/// Returns the last log index in a snapshot, from its name `<term>-<index>`.
fn index_of(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.split_once('-')?.1.parse().ok()
}

fn open(path: &Path) -> Result<SnapshotFile, SnapshotError> {
    SnapshotFile::open(path).map_err(failed("open", path))
}

/// Encodes the contents of a snapshot file.
pub(crate) fn encode(contents: &Contents) -> Result<Vec<u8>, SnapshotError> {
    encode_parts(contents).map(|(head, state)| [&head, state.bytes()].concat())
}

/// Encodes a snapshot file in two parts: the header with the metadata, and the state. The parts are
/// not joined, so that a large state is not copied.
fn encode_parts(contents: &Contents) -> Result<(Vec<u8>, Encoded), SnapshotError> {
    let failed = |source| SnapshotError::Encode { source };
    let state = Encoded::new(contents.state.format(), &contents.state).map_err(failed)?;
    // The four zero bytes are replaced by the checksum below.
    let mut bytes = [&MAGIC[..], &[0; 4], &state.format().to_be_bytes()].concat();
    bytes = postcard::to_extend(&(RELEASE, &contents.meta), bytes)
        .map_err(|error| failed(error.into()))?;

    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&bytes[HEADER_BYTES..]);
    checksum.update(state.bytes());
    bytes[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&checksum.finalize().to_be_bytes());
    Ok((bytes, state))
}

fn read(snapshot: &SnapshotFile) -> Result<Contents, SnapshotError> {
    let path = snapshot.path();
    // A separate file handle has its own read position, which other readers do not move.
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|mut file| file.read_to_end(&mut bytes))
        .map_err(failed("read", path))?;
    decode(path, &bytes)
}

/// Decodes the output of [`encode`]. `path` is only used in errors.
pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<Contents, SnapshotError> {
    let damaged = |fault: String| SnapshotError::Damaged {
        path: path.to_owned(),
        fault,
    };

    // The header has eight magic bytes and a CRC-32 of the payload.
    let (header, payload) = bytes
        .split_at_checked(HEADER_BYTES)
        .ok_or_else(|| damaged("truncated header".to_owned()))?;
    if header[..8] != MAGIC {
        return Err(damaged("not a snapshot".to_owned()));
    }
    if header[8..] != crc32fast::hash(payload).to_be_bytes() {
        return Err(damaged("checksum mismatch".to_owned()));
    }

    // The payload has the format, the release that wrote it, the metadata and the state.
    let undecodable = |error: postcard::Error| damaged(error.to_string());
    let (format, rest) = payload
        .split_first_chunk()
        .ok_or_else(|| damaged("truncated header".to_owned()))?;
    let format = u32::from_be_bytes(*format);
    let (release, rest): (&str, _) = postcard::take_from_bytes(rest).map_err(undecodable)?;
    UnknownFormat::check(format, format_args!("release {release}")).map_err(|reason| {
        SnapshotError::UnknownFormat {
            path: path.to_owned(),
            reason,
        }
    })?;
    let (meta, state) = postcard::take_from_bytes(rest).map_err(undecodable)?;
    let state = State::from_format(format, state).map_err(|error| damaged(error.to_string()))?;
    Ok(Contents { meta, state })
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
    let path = path.to_owned();
    move |source| SnapshotError::Io {
        operation,
        path,
        source: source.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(index: u64) -> Contents {
        let log_id = openraft::LogId::new(openraft::CommittedLeaderId::new(3, 1), index);
        let meta = SnapshotMeta {
            last_log_id: Some(log_id),
            snapshot_id: format!("3-{index}"),
            ..Default::default()
        };
        Contents {
            meta,
            state: State::default(),
        }
    }

    #[test]
    fn newest_snapshot_is_the_one_that_counts_and_the_only_one_that_stays() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = SnapshotFolder::open(folder.path()).unwrap();
        assert!(snapshots.load().unwrap().is_none());
        snapshots.store(&contents(5)).unwrap();
        snapshots.store(&contents(12)).unwrap();
        let (loaded, file) = snapshots.load().unwrap().unwrap();
        assert_eq!(loaded.meta, contents(12).meta);
        assert!(file.len().unwrap() > HEADER_BYTES as u64);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn sender_of_a_snapshot_does_not_choose_the_name_of_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = SnapshotFolder::open(&folder.path().join("snapshots")).unwrap();
        let mut foreign = contents(5);
        foreign.meta.snapshot_id = "../3-99".to_owned();
        let stored = snapshots.store(&foreign).unwrap();
        assert_eq!(stored.path(), folder.path().join("snapshots/3-5.snapshot"));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn interrupted_write_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("3-9.partial"), b"TIER").unwrap();
        let snapshots = SnapshotFolder::open(folder.path()).unwrap();
        assert!(snapshots.load().unwrap().is_none());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    /// A backup contains a snapshot, and is read by the same function.
    #[test]
    fn snapshot_of_a_development_build_is_rejected_and_is_not_touched() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = SnapshotFolder::open(folder.path()).unwrap();
        let path = snapshots.store(&contents(5)).unwrap().path().to_owned();
        let mut old = fs::read(&path).unwrap();
        old[HEADER_BYTES + 3] = 4;
        let checksum = crc32fast::hash(&old[HEADER_BYTES..]).to_be_bytes();
        old[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&checksum);
        fs::write(&path, &old).unwrap();

        let snapshots = SnapshotFolder::open(folder.path()).unwrap();
        let error = snapshots.load().unwrap_err().to_string();
        let start = format!(
            "failed to read snapshot {}: it has format 4, ",
            path.display()
        );
        assert!(
            error.starts_with(&start) && error.ends_with("start with an empty `data_dir`"),
            "{error}"
        );
        assert_eq!(fs::read(&path).unwrap(), old);
    }

    #[test]
    fn damaged_snapshot_is_rejected_with_the_reason() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = SnapshotFolder::open(folder.path()).unwrap();
        let path = snapshots.store(&contents(5)).unwrap().path().to_owned();
        let good = fs::read(&path).unwrap();
        let check = |bytes: &[u8], expected: &str| {
            fs::write(&path, bytes).unwrap();
            let error = snapshots.load().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        let mut flipped = good.clone();
        *flipped.last_mut().unwrap() ^= 1;
        check(&flipped, "checksum mismatch");
        check(&good[..good.len() - 1], "checksum mismatch");
        check(&good[..7], "truncated header");
        check(&[b'x'; 64], "not a snapshot");
        let mut newer = good.clone();
        newer[HEADER_BYTES + 3] = 99;
        let checksum = crc32fast::hash(&newer[HEADER_BYTES..]).to_be_bytes();
        newer[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&checksum);
        check(
            &newer,
            &format!("install release {RELEASE} or a newer release"),
        );
    }
}
