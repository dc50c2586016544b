//! Errors of the log.

use std::path::{Path, PathBuf};

use tiercel_disk::DiskError;
use tiercel_proto::error::Chain;
use tiercel_state::codec::UnknownFormat;

/// What an operator can do about a log that cannot be used.
const NEXT_STEP: &str = "replace this node with `tiercelctl cluster replace`; if the cluster has no other node, restore a \
                         backup, or accept the loss of everything after the last snapshot with `tiercel-aggregator \
                         recover --force-new-cluster --lost-log`";

/// A failed log operation. The node must stop after it, because a node with an unreliable log must
/// not vote.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log file could not be opened or created.
    #[error("failed to open log {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The file is missing or empty, although other files show that there was a log.
    #[error("log {} is missing or empty, but {} exists; {NEXT_STEP}", path.display(), evidence.display())]
    Lost {
        path: PathBuf,
        /// A file that proves that a log existed, because a node creates it only after its log.
        evidence: PathBuf,
    },
    #[error("log {} is damaged: {fault}; {NEXT_STEP}", path.display())]
    Corrupt {
        path: PathBuf,
        /// Description of the damage.
        fault: String,
    },
    /// The data directory belongs to another node.
    #[error("failed to open log {}: it belongs to member {found}, but member.id is {expected}; set member.id to {found}, or data_dir to the directory of member {expected}", path.display())]
    OtherNode {
        path: PathBuf,
        found: u64,
        /// Node ID in the configuration.
        expected: u64,
    },
    /// The log contains entries in a format that this release does not read.
    #[error("failed to open log {}: {reason}", path.display())]
    UnknownFormat {
        path: PathBuf,
        /// Says which release can read the log.
        reason: UnknownFormat,
    },
    /// An entry is missing between two others.
    #[error("failed to open log {}: entry {missing} is missing; {NEXT_STEP}", path.display())]
    Hole {
        path: PathBuf,
        /// Index of the first missing entry.
        missing: u64,
    },
    /// The log lacks its latest writes, or was replaced by the log of another node.
    #[error("log {} is an older copy or belongs to another node: its last entries are missing; {NEXT_STEP}", path.display())]
    Reverted { path: PathBuf },
    /// The write marker of the log could not be opened.
    #[error("failed to open write marker of log {}", path.display())]
    WriteMarker {
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// A new log file could not replace the old one.
    #[error("failed to replace log {}", path.display())]
    Replace {
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The writer thread could not be started.
    #[error("failed to start log writer")]
    StartWriter {
        #[source]
        source: std::io::Error,
    },
    #[error("failed to write log")]
    Write {
        #[source]
        source: DiskError,
    },
    /// A write to the log failed. Contains the whole text, because all pending jobs get the same
    /// error.
    #[error("{0}")]
    Failed(String),
    /// The log could not be read.
    #[error("failed to read log")]
    Read {
        #[source]
        source: Box<redb::Error>,
    },
    /// An entry could not be encoded.
    #[error("failed to encode log entry {index}")]
    Encode {
        /// Index of the entry.
        index: u64,
        #[source]
        source: postcard::Error,
    },
    /// An entry or value in the log could not be decoded.
    #[error("failed to decode {what}")]
    Decode {
        /// Description of the entry or value.
        what: String,
        #[source]
        source: postcard::Error,
    },
    /// An entry or value in the log does not match its checksum.
    #[error("{what} is damaged: checksum mismatch")]
    Damaged {
        /// Description of the entry or value.
        what: String,
    },
    /// The writer has stopped, usually after a failed write. It is unknown which bytes of such a
    /// write are on disk, so all later writes are rejected.
    #[error("log writer stopped after a failed write")]
    Stopped,
}

impl LogError {
    pub(super) fn write(error: impl Into<redb::Error>) -> Self {
        Self::Write {
            source: DiskError::from(error.into()),
        }
    }

    pub(super) fn read(error: impl Into<redb::Error>) -> Self {
        Self::Read {
            source: Box::new(error.into()),
        }
    }

    /// Returns a function that adds the path to an error that occurred while the log was opened. At
    /// that time, anything that cannot be read means that the log is corrupt.
    pub(super) fn while_opening(path: &Path) -> impl Fn(Self) -> Self {
        let path = path.to_owned();
        move |error| {
            if let Self::Write {
                source: DiskError::Damaged(fault),
            }
            | Self::Open {
                source: DiskError::Damaged(fault),
                ..
            } = error
            {
                Self::Corrupt {
                    path: path.clone(),
                    fault,
                }
            } else if let Self::Write { source } = error {
                Self::Open {
                    path: path.clone(),
                    source,
                }
            } else if let Self::Read { .. } | Self::Decode { .. } | Self::Damaged { .. } = error {
                Self::Corrupt {
                    path: path.clone(),
                    fault: Chain(&error).to_string(),
                }
            } else {
                error
            }
        }
    }

    /// Describes a failed write to the log with this path.
    pub(super) fn describe_write(&self, path: &Path) -> String {
        if let Self::Write { source } = self {
            format!("failed to write log {}: {source}", path.display())
        } else {
            Chain(self).to_string()
        }
    }

    pub(super) fn decode(what: impl Into<String>) -> impl FnOnce(postcard::Error) -> Self {
        let what = what.into();
        move |source| Self::Decode { what, source }
    }
}
