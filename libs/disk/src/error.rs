//! Disk errors with actionable messages.

use std::io;

/// An error reading or writing a file.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The disk is full or the user's quota is exceeded.
    #[error("disk is full; free disk space")]
    Full,
    /// Access was denied, usually because the file was created by a command run as another user.
    #[error("permission denied; make sure the file is owned by the service user")]
    Permission,
    /// The file is locked, usually because the aggregator is still running.
    #[error("file is in use by another process; stop it first")]
    InUse,
    /// The file's contents are invalid.
    #[error("file is corrupt: {0}")]
    Corrupt(String),
    /// After a failed write, the database rejects all operations until it is reopened.
    #[error("an earlier write failed; free disk space")]
    EarlierFailure,
    /// Any other I/O error.
    #[error("{0}")]
    Io(io::Error),
    /// Any other database error.
    #[error("{0}")]
    Database(Box<dyn std::error::Error + Send + Sync>),
}

impl From<io::Error> for DiskError {
    fn from(error: io::Error) -> Self {
        let is_any_of = |kinds: &[io::ErrorKind]| kinds.contains(&error.kind());
        if is_any_of(&[io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded]) {
            Self::Full
        } else if is_any_of(&[io::ErrorKind::PermissionDenied]) {
            Self::Permission
        } else if is_any_of(&[io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof]) {
            Self::Corrupt(error.to_string())
        } else {
            Self::Io(error)
        }
    }
}

#[cfg(feature = "database")]
impl From<redb::Error> for DiskError {
    fn from(error: redb::Error) -> Self {
        if let redb::Error::Io(error) = error {
            error.into()
        } else if let redb::Error::Corrupted(reason) = error {
            Self::Corrupt(reason)
        } else if let redb::Error::DatabaseAlreadyOpen = error {
            Self::InUse
        } else if let redb::Error::PreviousIo = error {
            Self::EarlierFailure
        } else {
            Self::Database(Box::new(error))
        }
    }
}
