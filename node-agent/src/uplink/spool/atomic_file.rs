//! Replaces small files atomically.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Accessible by the owner only: alerts contain command lines and file names of the whole node.
pub(crate) const FILE_MODE: u32 = 0o600;

/// What a write must survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// The write survives a power failure.
    Synced,
    /// The write survives the end of the process, but not a power failure.
    Cached,
}

/// Replaces the file. A reader finds either the old or the new content.
pub(crate) fn replace(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(&temporary)?;
    file.write_all(bytes)?;
    if durability == Durability::Synced {
        file.sync_all()?;
    }
    fs::rename(&temporary, path)?;
    match durability {
        Durability::Synced => sync_directory(path.parent().unwrap_or(Path::new("."))),
        Durability::Cached => Ok(()),
    }
}

/// Makes the file names in the directory survive a power failure.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
