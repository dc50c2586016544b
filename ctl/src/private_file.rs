//! Creates files for secrets, such as a session or a backup.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Creates an empty file that only its owner can read. An existing file is removed first, because
/// it would keep its permissions.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    drop(fs::remove_file(path));
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}
