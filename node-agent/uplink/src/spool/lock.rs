//! Ensures that only one agent uses a spool directory.

use std::fs::File;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use tiercel_disk::{Access, PRIVATE_FILE_MODE, create_private_directory, open_or_create};

use super::error::SpoolError;

const LOCK_FILE: &str = "lock";

/// Creates the directory if necessary, and locks it until the returned guard is dropped.
pub(super) fn lock(directory: &Path) -> Result<Flock<File>, SpoolError> {
    create_private_directory(directory).map_err(SpoolError::io("create", directory))?;

    let file = open_or_create(
        &directory.join(LOCK_FILE),
        Access::ReadWrite,
        PRIVATE_FILE_MODE,
    )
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
