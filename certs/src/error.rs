//! The crate's error type. File errors include the path.

use std::path::PathBuf;

use tiercel_tls::{IdentityError, TlsFileError};

/// An error creating, issuing or reading a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// The file to be created already exists and was left unchanged.
    #[error("{} already exists, so nothing was written; remove it, or choose another name or directory", path.display())]
    Exists { path: PathBuf },
    #[error("no CA in {}: {} does not exist; create a CA with `tiercel-certs init --dir {}`", dir.display(), path.display(), dir.display())]
    NoCa {
        dir: PathBuf,
        /// The missing file.
        path: PathBuf,
    },
    /// The file could not be read.
    #[error("failed to read {}: {source}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The file could not be written.
    #[error("failed to write {}: {source}", path.display())]
    Write {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The file's contents are invalid.
    #[error("failed to read {}: {reason}", path.display())]
    Content { path: PathBuf, reason: String },
    /// The certificate can't be renewed by this CA.
    #[error("cannot renew {}: {reason}", path.display())]
    Renew { path: PathBuf, reason: String },
    /// The file is not a certificate or key.
    #[error(transparent)]
    File(#[from] TlsFileError),
    /// The certificate or key could not be created.
    #[error("failed to create certificate: {0}")]
    Generate(#[from] rcgen::Error),
    /// The peer name or trust domain is invalid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("invalid DNS name `{name}`")]
    DnsName { name: String },
}
