//! Durable directory changes. Syncing a file persists its content, but not its name.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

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

/// Durably creates a directory and any missing parents, with mode 0700. Existing directories keep
/// their mode.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path
        .ancestors()
        .take_while(|ancestor| !ancestor.exists())
        .collect();

    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for directory in missing {
        sync_directory(parent(directory))?;
    }
    Ok(())
}

/// Unlike [`Path::parent`], returns a path that can be opened even for a bare file name.
fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn bare_filename_parent_is_current_directory() {
        assert_eq!(parent(Path::new("backup")), Path::new("."));
        assert_eq!(parent(Path::new("/backup")), Path::new("/"));
    }

    #[test]
    fn missing_parents_are_private_too() {
        let root = tempfile::tempdir().unwrap();
        create_private_directory(&root.path().join("a/b")).unwrap();
        create_private_directory(&root.path().join("a/b")).unwrap();

        for name in ["a", "a/b"] {
            let mode = fs::metadata(root.path().join(name)).unwrap().mode();
            assert_eq!(mode & 0o777, 0o700);
        }
    }
}
