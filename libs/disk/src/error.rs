//! Failed disk accesses, with the next step for the operator.

use std::io;

/// Why a file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The disk or the quota of the user is full.
    #[error("disk is full; free disk space")]
    Full,
    /// Usually the file was created by a command that another user has run.
    #[error("permission denied; change the owner of the file to the user of the service")]
    Permission,
    /// Usually the aggregator is still running.
    #[error("file is in use by another process; stop it first")]
    InUse,
    /// The content of the file is invalid.
    #[error("file is damaged: {0}")]
    Damaged(String),
    /// The database accepts no operations after a write has failed, until it is opened again.
    #[error("an earlier write failed; free disk space")]
    EarlierFailure,
    /// The operating system reported another error.
    #[error("{0}")]
    Io(io::Error),
    /// The database library reported another error.
    #[error("{0}")]
    Database(Box<dyn std::error::Error + Send + Sync>),
}

impl From<io::Error> for DiskError {
    fn from(error: io::Error) -> Self {
        let is = |kinds: &[io::ErrorKind]| kinds.contains(&error.kind());
        if is(&[io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded]) {
            Self::Full
        } else if is(&[io::ErrorKind::PermissionDenied]) {
            Self::Permission
        } else if is(&[io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof]) {
            Self::Damaged(error.to_string())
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
        } else if let redb::Error::Corrupted(fault) = error {
            Self::Damaged(fault)
        } else if let redb::Error::DatabaseAlreadyOpen = error {
            Self::InUse
        } else if let redb::Error::PreviousIo = error {
            Self::EarlierFailure
        } else {
            Self::Database(Box::new(error))
        }
    }
}
