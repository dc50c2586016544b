//! The write marker is a file next to the log that counts the log's durable writes. It detects when
//! a disk loses the latest writes and leaves behind an older but intact log. Such a log could be
//! missing the last vote, or entries that counted toward a quorum.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use uuid::Uuid;

/// Layout: disk ID, write count, checksum.
const MARKER_BYTES: usize = 16 + 8 + 4;

/// An open write marker file.
#[derive(Debug)]
pub(super) struct WriteMarker {
    file: File,
    disk_id: Uuid,
}

impl WriteMarker {
    /// Opens or creates the marker for `log` and checks it against the log's disk ID and write
    /// count. The returned flag is false if the log is an older copy or came from another disk. A
    /// new or invalid marker proves nothing, so it passes the check.
    pub(super) fn open(log: &Path, disk_id: Uuid, write_count: u64) -> io::Result<(Self, bool)> {
        let path = marker_path(log);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;

        let mut bytes = [0; MARKER_BYTES];

        // A new marker is empty, so this read can fail.
        let read_succeeded = file.read_exact_at(&mut bytes, 0).is_ok();
        let stored_write_count = u64::from_be_bytes(
            *bytes[16..]
                .first_chunk()
                .expect("marker has room for the write count"),
        );
        let stored_disk_id = Uuid::from_bytes(
            *bytes
                .first_chunk()
                .expect("marker has room for the disk ID"),
        );

        let is_valid = read_succeeded && bytes == encode(stored_disk_id, stored_write_count);
        let is_latest =
            !is_valid || (stored_disk_id == disk_id && stored_write_count <= write_count);
        Ok((Self { file, disk_id }, is_latest))
    }

    /// Records the number of durable writes. After a power failure, the marker may be behind the
    /// log, but never ahead of it.
    pub(super) fn set(&self, write_count: u64) -> io::Result<()> {
        self.file
            .write_all_at(&encode(self.disk_id, write_count), 0)
    }
}

/// Returns the path to the marker for `log`.
pub(crate) fn marker_path(log: &Path) -> PathBuf {
    log.with_extension("mark")
}

fn encode(disk_id: Uuid, write_count: u64) -> [u8; MARKER_BYTES] {
    let mut bytes = [0; MARKER_BYTES];
    bytes[..16].copy_from_slice(disk_id.as_bytes());
    bytes[16..24].copy_from_slice(&write_count.to_be_bytes());
    let checksum = crc32fast::hash(&bytes[..24]);
    bytes[24..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}
