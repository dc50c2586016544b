//! Snapshot files. Each is synced under a temporary name, renamed into place, and verified before
//! use.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tiercel_disk::{AtomicFile, DiskError, Durability, TEMPORARY_EXTENSION};
use tiercel_state::State;
use tiercel_state::codec::{CodecError, RELEASE, UnknownFormat};

use crate::protocol::snapshot_file::SnapshotFile;
use crate::protocol::types::{LogId, SnapshotMeta};
use crate::state_machine::state_checksum::DivergenceMonitor;

/// First bytes of a snapshot file.
const MAGIC: [u8; 8] = *b"TIERSNAP";
/// Combined size of the magic bytes and the checksum. The checksum covers the rest of the file: the
/// 4-byte [format version](tiercel_state::codec), the [`Metadata`] and the state.
const HEADER_BYTES: usize = 12;

/// File extension for completed snapshots.
const EXTENSION: &str = "snapshot";

/// Name of the snapshot directory in the data directory.
pub(crate) const SNAPSHOT_DIR: &str = "snapshots";

/// How to recover from a missing or unreadable snapshot.
const NEXT_STEP: &str = "replace this member with `tiercelctl cluster replace`; if it is the only member, restore a \
     backup into an empty directory";

/// Decoded contents of a snapshot file.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) meta: SnapshotMeta,
    pub(crate) term_boundaries: Vec<LogId>,
    pub(crate) state: State,
}

#[derive(Serialize, Deserialize)]
struct Metadata {
    /// The release that wrote the file.
    release: String,
    meta: SnapshotMeta,
    term_boundaries: Vec<LogId>,
}

/// The directory that holds the current snapshot, plus any that are being written or received.
#[derive(Debug, Clone)]
pub struct SnapshotDir {
    path: PathBuf,
}

/// A failed snapshot operation.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A filesystem operation failed.
    #[error("failed to {operation} {}", path.display())]
    Io {
        operation: &'static str,
        /// Path of the file or directory.
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The file is corrupt or is not a snapshot.
    #[error("failed to read snapshot {}: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    /// The file is in a format that this release can't read.
    #[error("failed to read snapshot {}: {reason}", path.display())]
    UnknownFormat {
        path: PathBuf,
        /// Identifies the release that can read the file.
        reason: UnknownFormat,
    },
    /// Entries are missing between the snapshot and the log, because the log was purged after a
    /// later snapshot that no longer exists.
    #[error(
        "the latest snapshot in {} is missing: the log starts after entry {purged}; {NEXT_STEP}",
        path.display()
    )]
    Lost {
        path: PathBuf,
        /// Log index of the last purged entry.
        purged: u64,
    },
    /// The snapshot belongs to another member or cluster.
    #[error(
        "the snapshot in {} and the log belong to different members or clusters; {NEXT_STEP}",
        path.display()
    )]
    WrongMember { path: PathBuf },
    /// The snapshot could not be encoded.
    #[error("failed to encode snapshot")]
    Encode {
        #[source]
        source: CodecError,
    },
}

impl SnapshotDir {
    /// Opens or creates the directory, and removes files left behind by interrupted writes.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        fs::create_dir_all(path).map_err(io_error("create", path))?;
        let dir = Self {
            path: path.to_owned(),
        };
        for leftover in dir.files_with_extension(TEMPORARY_EXTENSION)? {
            fs::remove_file(&leftover).map_err(io_error("remove", &leftover))?;
        }
        Ok(dir)
    }

    /// Reads the newest snapshot. A corrupt snapshot is an error, because the entries it covers may
    /// have been purged, and starting without it could lose acked alerts.
    pub(crate) fn load(&self) -> Result<Option<(Contents, SnapshotFile)>, SnapshotError> {
        let mut newest: Option<(Contents, SnapshotFile)> = None;
        for path in self.files_with_extension(EXTENSION)? {
            let file = open(&path)?;
            let contents = read(&file).map_err(|error| match error {
                SnapshotError::Corrupt { path, reason } => SnapshotError::Corrupt {
                    path,
                    reason: format!("{reason}; {NEXT_STEP}"),
                },
                SnapshotError::Io { .. }
                | SnapshotError::UnknownFormat { .. }
                | SnapshotError::Lost { .. }
                | SnapshotError::WrongMember { .. }
                | SnapshotError::Encode { .. } => error,
            })?;

            if newest
                .as_ref()
                .is_none_or(|(current, _)| current.meta.last_log_id < contents.meta.last_log_id)
            {
                newest = Some((contents, file));
            }
        }
        Ok(newest)
    }

    /// Writes a snapshot and removes older ones.
    pub(crate) fn store(&self, contents: &Contents) -> Result<SnapshotFile, SnapshotError> {
        // Derive the filename from the log ID. The snapshot ID can come from a peer, which must not
        // control the path.
        let name = snapshot_name(contents.meta.last_log_id);
        let target = self.path.join(format!("{name}.{EXTENSION}"));

        let mut file =
            AtomicFile::create(&target, Durability::Synced).map_err(io_error("create", &target))?;
        let mut written = file.write_all(&[0; HEADER_BYTES]);
        let header = encode_payload(contents, |chunk| {
            if written.is_ok() {
                written = file.write_all(chunk);
            }
        })?;
        written
            .and_then(|()| file.as_file().write_all_at(&header, 0))
            .and_then(|()| file.commit())
            .map_err(io_error("write", &target))?;

        // Remove only older snapshots, since a newer one may have arrived from a peer while this
        // one was being built.
        let index = parse_index(&target);
        for path in self.files_with_extension(EXTENSION)? {
            if parse_index(&path) < index {
                fs::remove_file(&path).map_err(io_error("remove", &path))?;
            }
        }
        open(&target)
    }

    /// Creates an empty file for an incoming snapshot.
    pub(crate) fn create_incoming(&self) -> Result<SnapshotFile, SnapshotError> {
        let path = self
            .path
            .join(format!("{}.{TEMPORARY_EXTENSION}", uuid::Uuid::new_v4()));
        SnapshotFile::create_temporary(&path).map_err(io_error("create", &path))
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

    /// Opens the [`DivergenceMonitor`], which uses a file in this directory to record that the
    /// member is quarantined.
    pub(crate) fn open_divergence_monitor(&self) -> Result<DivergenceMonitor, SnapshotError> {
        DivergenceMonitor::open(&self.path)
            .map_err(io_error("read the quarantine file in", &self.path))
    }

    /// Returns the directory's path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn files_with_extension(&self, extension: &str) -> Result<Vec<PathBuf>, SnapshotError> {
        let entries = fs::read_dir(&self.path).map_err(io_error("list", &self.path))?;
        let mut paths = Vec::new();
        for entry in entries {
            let path = entry.map_err(io_error("list", &self.path))?.path();
            if path.extension().is_some_and(|ext| ext == extension) {
                paths.push(path);
            }
        }
        Ok(paths)
    }
}

/// Returns the path of any snapshot in `dir`, or `None` if there are no snapshots or the directory
/// doesn't exist.
pub(crate) fn find_any(dir: &Path) -> Option<PathBuf> {
    let paths = fs::read_dir(dir)
        .ok()?
        .filter_map(|entry| Some(entry.ok()?.path()));
    paths
        .into_iter()
        .find(|path| path.extension().is_some_and(|ext| ext == EXTENSION))
}

/// Names a snapshot after its last entry's term and index, so that the same state gets the same
/// name on every member.
pub(crate) fn snapshot_name(last: Option<LogId>) -> String {
    last.map_or_else(
        || "empty".to_owned(),
        |last| format!("{}-{}", last.leader_id.term, last.index),
    )
}

/// Parses the log index from a `<term>-<index>` filename.
fn parse_index(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.split_once('-')?.1.parse().ok()
}

fn open(path: &Path) -> Result<SnapshotFile, SnapshotError> {
    SnapshotFile::open(path).map_err(io_error("open", path))
}

/// Encodes the contents of a snapshot file.
pub(crate) fn encode(contents: &Contents) -> Result<Vec<u8>, SnapshotError> {
    let mut bytes = vec![0; HEADER_BYTES];
    let header = encode_payload(contents, |chunk| bytes.extend_from_slice(chunk))?;
    bytes[..HEADER_BYTES].copy_from_slice(&header);
    Ok(bytes)
}

/// Passes everything after the header to `consume` in chunks, and returns the header.
fn encode_payload(
    contents: &Contents,
    mut consume: impl FnMut(&[u8]),
) -> Result<Vec<u8>, SnapshotError> {
    let encode_error = |source| SnapshotError::Encode { source };
    let metadata = Metadata {
        release: RELEASE.to_owned(),
        meta: contents.meta.clone(),
        term_boundaries: contents.term_boundaries.clone(),
    };
    let metadata = tiercel_codec::encode(&metadata).map_err(|error| encode_error(error.into()))?;

    let mut checksum = crc32fast::Hasher::new();
    let mut append = |chunk: &[u8]| {
        checksum.update(chunk);
        consume(chunk);
    };
    append(&contents.state.format().to_be_bytes());
    append(&metadata);
    contents
        .state
        .encode_in_chunks(&mut append)
        .map_err(encode_error)?;

    Ok([&MAGIC[..], &checksum.finalize().to_be_bytes()].concat())
}

fn read(snapshot: &SnapshotFile) -> Result<Contents, SnapshotError> {
    let path = snapshot.path();
    // Open a separate handle, so that other readers can't move the file position.
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|mut file| file.read_to_end(&mut bytes))
        .map_err(io_error("read", path))?;
    decode(path, &bytes)
}

/// Decodes the output of [`encode`]. `path` is only used in errors.
pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<Contents, SnapshotError> {
    let corrupt = |reason: String| SnapshotError::Corrupt {
        path: path.to_owned(),
        reason,
    };

    // Header: eight magic bytes, then a CRC-32 of the payload.
    let (header, payload) = bytes
        .split_at_checked(HEADER_BYTES)
        .ok_or_else(|| corrupt("truncated header".to_owned()))?;
    if header[..8] != MAGIC {
        return Err(corrupt("not a snapshot".to_owned()));
    }
    if header[8..] != crc32fast::hash(payload).to_be_bytes() {
        return Err(corrupt("checksum mismatch".to_owned()));
    }

    // Payload: format, metadata, state.
    let (format, mut rest) = payload
        .split_first_chunk()
        .ok_or_else(|| corrupt("truncated header".to_owned()))?;
    let format = u32::from_be_bytes(*format);
    let metadata = tiercel_codec::take::<Metadata>(&mut rest);
    let release = match &metadata {
        Ok(metadata) => format!("release {}", metadata.release),
        Err(_) => "the release that wrote it".to_owned(),
    };
    UnknownFormat::check(format, release).map_err(|reason| SnapshotError::UnknownFormat {
        path: path.to_owned(),
        reason,
    })?;
    let Metadata {
        meta,
        term_boundaries,
        ..
    } = metadata.map_err(|error| corrupt(error.to_string()))?;
    let state = State::decode(rest).map_err(|error| corrupt(error.to_string()))?;
    Ok(Contents {
        meta,
        term_boundaries,
        state,
    })
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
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
            term_boundaries: vec![log_id],
            state: State::default(),
        }
    }

    #[test]
    fn keeps_only_the_newest_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        assert!(snapshots.load().unwrap().is_none());
        snapshots.store(&contents(5)).unwrap();
        snapshots.store(&contents(12)).unwrap();
        let (loaded, file) = snapshots.load().unwrap().unwrap();
        assert_eq!(loaded.meta, contents(12).meta);
        assert_eq!(loaded.term_boundaries, contents(12).term_boundaries);
        assert!(file.len().unwrap() > HEADER_BYTES as u64);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn peer_cannot_choose_the_filename() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(&dir.path().join("snapshots")).unwrap();
        let mut malicious = contents(5);
        malicious.meta.snapshot_id = "../3-99".to_owned();
        let stored = snapshots.store(&malicious).unwrap();
        assert_eq!(stored.path(), dir.path().join("snapshots/3-5.snapshot"));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn cleans_up_interrupted_write() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("3-9.partial"), b"TIER").unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        assert!(snapshots.load().unwrap().is_none());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// Also covers backups, which use the same decoder.
    #[test]
    fn rejects_development_build_snapshot_without_modifying_it() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        let path = snapshots.store(&contents(5)).unwrap().path().to_owned();
        let mut old = fs::read(&path).unwrap();
        old[HEADER_BYTES + 3] = 4;
        let checksum = crc32fast::hash(&old[HEADER_BYTES..]).to_be_bytes();
        old[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&checksum);
        fs::write(&path, &old).unwrap();

        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        let error = snapshots.load().unwrap_err().to_string();
        let prefix = format!(
            "failed to read snapshot {}: found format 4, ",
            path.display()
        );
        assert!(
            error.starts_with(&prefix) && error.ends_with("start with an empty `data_dir`"),
            "{error}"
        );
        assert_eq!(fs::read(&path).unwrap(), old);
    }

    #[test]
    fn rejects_corrupt_snapshot_with_reason() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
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
        check(&newer, &format!("install release {RELEASE} or later"));
    }
}
