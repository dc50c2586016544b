//! The write marker: a file beside the log that counts its durable writes. It detects a disk that
//! has lost the latest writes and left an older, intact log. Such a log could lack the last vote,
//! or entries that counted towards a quorum.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use uuid::Uuid;

/// Size of the disk ID of the log, the number of writes, and a checksum of both.
const MARKER_BYTES: usize = 16 + 8 + 4;

/// The write marker of one log.
#[derive(Debug)]
pub(super) struct WriteMarker {
    file: File,
    disk: Uuid,
}

impl WriteMarker {
    /// Opens or creates the marker of `log`, which has this disk ID and number of writes. The
    /// returned flag is false if the marker proves that the log is an older copy or belongs to
    /// another disk. A new or invalid marker proves nothing, so the flag is true then.
    pub(super) fn open(log: &Path, disk: Uuid, writes: u64) -> io::Result<(Self, bool)> {
        let path = path_of(log);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;

        let mut found = [0; MARKER_BYTES];

        // The marker has the disk ID (16 bytes), the number of writes and a checksum. A new marker
        // is empty, so reading it fails.
        let is_read = file.read_exact_at(&mut found, 0).is_ok();
        let marked_writes = u64::from_be_bytes(
            *found[16..]
                .first_chunk()
                .expect("a mark is longer than a number"),
        );
        let marked_disk = Uuid::from_bytes(
            *found
                .first_chunk()
                .expect("a marker is longer than a disk ID"),
        );

        let is_valid = is_read && found == encode(marked_disk, marked_writes);
        let is_latest = !is_valid || (marked_disk == disk && marked_writes <= writes);
        Ok((Self { file, disk }, is_latest))
    }

    /// Records that the write with this number is durable. After a power failure the marker may be
    /// older than the log, but never newer.
    pub(super) fn set(&self, number: u64) -> io::Result<()> {
        self.file.write_all_at(&encode(self.disk, number), 0)
    }
}

/// Returns the path of the marker of `log`.
pub(crate) fn path_of(log: &Path) -> PathBuf {
    log.with_extension("mark")
}

fn encode(disk: Uuid, number: u64) -> [u8; MARKER_BYTES] {
    let mut bytes = [0; MARKER_BYTES];
    bytes[..16].copy_from_slice(disk.as_bytes());
    bytes[16..24].copy_from_slice(&number.to_be_bytes());
    let checksum = crc32fast::hash(&bytes[..24]);
    bytes[24..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}
