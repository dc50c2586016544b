//! Format versions for directories whose files have no version of their own.

use std::io::{self, ErrorKind};
use std::path::Path;

/// Holds the version as a decimal number. A directory without this file has format 1.
const FILE_NAME: &str = "format";

/// Fails if a later release has marked `directory` with a format that is newer than `supported`.
/// The caller must then leave the files alone, because they would look corrupt.
pub fn check_format(directory: &Path, supported: u32) -> io::Result<()> {
    let text = crate::read_to_string(&directory.join(FILE_NAME)).unwrap_or_default();
    let found: u32 = text.trim().parse().unwrap_or(1);
    if found <= supported {
        return Ok(());
    }

    let message = format!(
        "found format {found}, but this release only supports formats up to {supported}; install \
         a newer release, or move the directory elsewhere to start without it"
    );
    Err(io::Error::new(ErrorKind::Unsupported, message))
}
