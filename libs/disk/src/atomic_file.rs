//! Atomic file replacement: readers see either the old content or all of the new content.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, renameat};
use nix::unistd::{UnlinkatFlags, unlinkat};

use crate::file::{PRIVATE_FILE_MODE, create_at};
use crate::lookup::Location;

/// The extension that is appended to the destination's name to form the temporary file's name.
/// After a crash, the temporary file remains until the next write to the same destination, so
/// callers that never reuse a destination must clean up at startup.
pub const TEMPORARY_EXTENSION: &str = "partial";

/// Large files are synced in chunks of this size, which an SSD writes in a few milliseconds.
/// Otherwise, syncing a large file would stall the Raft log's fsyncs, and with them the acks to
/// agents.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// The durability guarantee for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Survives a power failure.
    Synced,
    /// Survives a process crash. A power failure can leave the file stale or corrupt.
    Cached,
}

/// Creates or replaces the file at `path` through an [`AtomicFile`].
pub fn write_atomically(path: &Path, content: &[u8], durability: Durability) -> io::Result<()> {
    let mut file = AtomicFile::create(path, durability)?;
    file.write_all(content)?;
    file.commit()
}

/// A temporary file that replaces its destination on [`commit`](Self::commit), and is deleted if it
/// is dropped first. A destination must have only one writer at a time.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: Location,
    temporary_path: PathBuf,
    destination_name: OsString,
    durability: Durability,
    unsynced_bytes: usize,
    is_committed: bool,
}

impl AtomicFile {
    /// Creates an empty temporary file with [`PRIVATE_FILE_MODE`] next to `destination`.
    pub fn create(destination: &Path, durability: Durability) -> io::Result<Self> {
        let destination_name = destination.file_name().ok_or(io::ErrorKind::IsADirectory)?;
        let temporary_path = destination.with_added_extension(TEMPORARY_EXTENSION);
        let temporary = Location::of(&temporary_path)?;

        // Never reuse a leftover temporary file: it could be a symlink or have looser permissions.
        // If it can't be removed, the open fails.
        try_remove(&temporary);
        let file = create_at(&temporary, OFlag::O_WRONLY, PRIVATE_FILE_MODE)?;

        Ok(Self {
            file,
            temporary,
            temporary_path,
            destination_name: destination_name.to_owned(),
            durability,
            unsynced_bytes: 0,
            is_committed: false,
        })
    }

    /// Returns the path at which the content can be read back before the commit.
    pub fn temporary_path(&self) -> &Path {
        &self.temporary_path
    }

    /// Returns the temporary file, for changing its owner or mode.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Replaces the destination. A symlink is replaced, not followed.
    ///
    /// # Errors
    /// The destination is unchanged after an error, unless only the final directory sync failed.
    pub fn commit(mut self) -> io::Result<()> {
        match self.durability {
            Durability::Synced => {
                self.file.sync_all()?;
                self.rename()?;
                self.temporary.sync_directory()?;
            }
            Durability::Cached => self.rename()?,
        }
        self.is_committed = true;
        Ok(())
    }

    fn rename(&self) -> io::Result<()> {
        let Location {
            directory, name, ..
        } = &self.temporary;
        Ok(renameat(
            directory,
            name.as_os_str(),
            directory,
            self.destination_name.as_os_str(),
        )?)
    }
}

fn try_remove(file: &Location) {
    unlinkat(
        &file.directory,
        file.name.as_os_str(),
        UnlinkatFlags::NoRemoveDir,
    )
    .ok();
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.durability == Durability::Cached {
            return self.file.write(bytes);
        }

        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        let bytes_until_sync = UNSYNCED_BYTES_MAX - self.unsynced_bytes;
        let written = self
            .file
            .write(&bytes[..bytes.len().min(bytes_until_sync)])?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.is_committed {
            // Best effort: this only frees disk space.
            try_remove(&self.temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn large_write_is_chunked_without_data_loss() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let bytes = b"seven b".repeat(UNSYNCED_BYTES_MAX / 3);

        let mut file = AtomicFile::create(&path, Durability::Synced).unwrap();
        assert_eq!(file.write(&bytes).unwrap(), UNSYNCED_BYTES_MAX);
        file.write_all(&bytes[UNSYNCED_BYTES_MAX..]).unwrap();
        file.commit().unwrap();

        assert!(fs::read(path).unwrap() == bytes);
    }

    #[test]
    fn abandoned_write_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        write_atomically(&path, b"old", Durability::Cached).unwrap();

        let mut file = AtomicFile::create(&path, Durability::Synced).unwrap();
        file.write_all(b"new").unwrap();
        drop(file);

        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[test]
    fn planted_symlink_does_not_redirect_the_write() {
        let directory = tempfile::tempdir().unwrap();
        let [path, link, victim] =
            ["ca.key", "ca.key.partial", "victim"].map(|name| directory.path().join(name));
        fs::write(&victim, "untouched").unwrap();
        symlink(&victim, link).unwrap();

        write_atomically(&path, b"secret", Durability::Synced).unwrap();

        assert_eq!(fs::read(&victim).unwrap(), b"untouched");
        assert_eq!(fs::read(&path).unwrap(), b"secret");
        assert_eq!(fs::symlink_metadata(&path).unwrap().mode() & 0o777, 0o600);
    }
}
