//! A handle to a snapshot file that is transferred between members.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;

/// An open snapshot file. It remains readable after a newer snapshot has replaced it.
#[derive(Debug, Clone)]
pub struct SnapshotFile(Arc<OpenFile>);

#[derive(Debug)]
struct OpenFile {
    file: File,
    path: PathBuf,
    /// Set for files received from a peer, which are deleted on drop whether or not they were
    /// installed.
    is_temporary: bool,
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if self.is_temporary
            && let Err(error) = fs::remove_file(&self.path)
        {
            warn!(%error, path = %self.path.display(), "failed to remove received snapshot");
        }
    }
}

impl SnapshotFile {
    /// Returns the size in bytes.
    #[expect(clippy::len_without_is_empty, reason = "a snapshot is never empty")]
    pub fn len(&self) -> io::Result<u64> {
        Ok(self.0.file.metadata()?.len())
    }

    /// Reads up to `bytes_max` bytes at `offset`. Returns fewer only at the end of the file.
    pub fn read_at(&self, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; bytes_max];
        let mut filled = 0;
        while filled < bytes_max {
            match self
                .0
                .file
                .read_at(&mut buffer[filled..], offset + filled as u64)?
            {
                0 => break,
                read => filled += read,
            }
        }
        buffer.truncate(filled);
        Ok(buffer)
    }

    /// Appends received bytes.
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        (&self.0.file).write_all(bytes)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self::new(File::open(path)?, path, false))
    }

    /// Creates a temporary file for an incoming snapshot.
    pub(crate) fn create_temporary(path: &Path) -> io::Result<Self> {
        let file = File::options()
            .create_new(true)
            .read(true)
            .append(true)
            .open(path)?;
        Ok(Self::new(file, path, true))
    }

    fn new(file: File, path: &Path, is_temporary: bool) -> Self {
        Self(Arc::new(OpenFile {
            file,
            path: path.to_owned(),
            is_temporary,
        }))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0.path
    }
}
