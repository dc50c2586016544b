//! Ensures that only one agent uses a spool directory.

use std::fs::{DirBuilder, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use tiercel_disk::PRIVATE_FILE_MODE;

use super::error::SpoolError;

const LOCK_FILE: &str = "lock";
const DIRECTORY_MODE: u32 = 0o700;

/// Creates the directory if necessary, and locks it until the returned guard is dropped.
pub(super) fn lock(directory: &Path) -> Result<Flock<File>, SpoolError> {
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(directory)
        .map_err(SpoolError::io("create", directory))?;

    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(PRIVATE_FILE_MODE)
        .open(directory.join(LOCK_FILE))
        .map_err(SpoolError::io("open lock file for", directory))?;

    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
        if errno == Errno::EWOULDBLOCK {
            SpoolError::Busy {
                directory: directory.to_owned(),
            }
        } else {
            SpoolError::io("lock", directory)(errno.into())
        }
    })
}
