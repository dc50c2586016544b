//! Writes large files to the disk that also holds the Raft log.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The file is synced after this many bytes, which an SSD writes within a few milliseconds.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// A new file that is synced in small steps, so that writing it does not delay acks. Each ack needs
/// an fsync of the Raft log, which waits for all data sent to the disk before it. If this file were
/// synced only at its end, the log would wait for the whole file.
#[derive(Debug)]
pub struct PacedFile {
    file: File,
    unsynced_bytes: usize,
}

impl PacedFile {
    /// Creates or truncates the file.
    pub fn create(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: File::create(path)?,
            unsynced_bytes: 0,
        })
    }

    /// Makes the rest of the file durable.
    pub fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        let room = UNSYNCED_BYTES_MAX - self.unsynced_bytes;
        let written = self.file.write(&bytes[..bytes.len().min(room)])?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_write_is_split_and_complete() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let bytes = b"seven b".repeat(UNSYNCED_BYTES_MAX / 3);
        let mut file = PacedFile::create(&path).unwrap();
        assert_eq!(file.write(&bytes).unwrap(), UNSYNCED_BYTES_MAX);
        file.write_all(&bytes[UNSYNCED_BYTES_MAX..]).unwrap();
        assert!(std::fs::read(path).unwrap() == bytes);
    }
}
