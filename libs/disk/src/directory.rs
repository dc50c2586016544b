//! Durable directory changes. Syncing a file persists its content, but not its name.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{Mode, mkdirat};

use crate::file::{has_mode, undo_umask};
use crate::lookup::Location;

/// Persists the directory's entries, so that they survive a power failure.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Renames a file or directory within its parent, and persists the new name.
///
/// # Errors
/// If only the sync fails, the new name is visible despite the error.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory(parent(to))
}

/// Durably creates a directory with mode 0700. As with `mkdir -p -m 700`, missing parents are
/// [public](create_public_directory), and existing directories keep their mode.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    create_directory(path, 0o700)
}

/// Like [`create_private_directory`], but with mode 0755, for directories that other users have to
/// pass through. For example, the agent and the aggregator share `/var/lib/tiercel`.
pub fn create_public_directory(path: &Path) -> io::Result<()> {
    create_directory(path, 0o755)
}

/// Removes a directory's permissions for others, unless it is meant to be shared, like `/tmp`. The
/// group keeps its permissions, because Kubernetes grants access to volumes through `fsGroup`.
pub fn deny_world_access(path: &Path) -> io::Result<()> {
    let directory = open_directory(path, OFlag::O_RDONLY)?;
    let metadata = directory.metadata()?;

    let mode = metadata.mode() & !Mode::S_IRWXO.bits();
    if mode == metadata.mode() || has_mode(&metadata, Mode::S_ISVTX) {
        return Ok(());
    }
    directory.set_permissions(Permissions::from_mode(mode))
}

fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    // The empty path, which stands for the current directory, and `/` have no parent.
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    match open_directory(path, OFlag::O_PATH) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => create_public_directory(parent)?,
        result => return result.map(drop),
    }

    let location = Location::of(path)?;
    match mkdirat(
        &location.directory,
        location.name.as_os_str(),
        Mode::from_bits_truncate(mode),
    ) {
        Err(Errno::EEXIST) => return open_directory(path, OFlag::O_PATH).map(drop),
        result => result?,
    }
    undo_umask(&location.open(OFlag::O_DIRECTORY, 0)?, mode)?;
    location.sync_directory()
}

fn open_directory(path: &Path, flags: OFlag) -> io::Result<File> {
    Location::of_target(path)?.open(flags | OFlag::O_DIRECTORY, 0)
}

/// Unlike [`Path::parent`], returns a path that can be opened even for a bare file name.
fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_filename_parent_is_current_directory() {
        assert_eq!(parent(Path::new("backup")), Path::new("."));
        assert_eq!(parent(Path::new("/backup")), Path::new("/"));
    }

    #[test]
    fn missing_parents_can_be_shared() {
        let root = tempfile::tempdir().unwrap();
        create_private_directory(&root.path().join("a/b")).unwrap();
        create_private_directory(&root.path().join("a/b")).unwrap();

        for (name, expected) in [("a", 0o755), ("a/b", 0o700)] {
            let mode = fs::metadata(root.path().join(name)).unwrap().mode();
            assert_eq!(mode & 0o777, expected);
        }
    }
}
