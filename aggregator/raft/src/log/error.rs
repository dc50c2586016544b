//! Raft log errors.

use std::path::{Path, PathBuf};

use tiercel_disk::DiskError;
use tiercel_proto::error::Chain;
use tiercel_state::codec::UnknownFormat;

/// How to recover from an unusable log.
const NEXT_STEP: &str = "replace this member with `tiercelctl cluster replace`; if it is the only member, restore a \
     backup, or accept the loss of everything since the last snapshot with `tiercel-aggregator \
     recover --force-new-cluster --lost-log`";

/// A failed log operation. Always fatal, because a member with an unreliable log must not vote.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log file could not be opened or created.
    #[error("failed to open log {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: DiskError,
    },
    /// The log file is missing or empty, although other files show that there was a log.
    #[error("log {} is missing or empty, but {} exists; {NEXT_STEP}", path.display(), evidence.display())]
    Lost {
        path: PathBuf,
        /// A file that proves that the log once existed.
        evidence: PathBuf,
    },
    #[error("log {} is corrupt: {reason}; {NEXT_STEP}", path.display())]
    Corrupt {
        path: PathBuf,
        /// Description of the corruption.
        reason: String,
    },
    /// The data directory belongs to another member.
    #[error("failed to open log {}: it belongs to member {found}, but member.id is {expected}; set \
         member.id to {found}, or point data_dir at member {expected}'s directory", path.display())]
    WrongMember {
        path: PathBuf,
        found: u64,
        /// The configured member ID.
        expected: u64,
    },
    /// The log contains entries in a format that this release can't read.
    #[error("failed to open log {}: {reason}", path.display())]
    UnknownFormat {
        path: PathBuf,
        /// Identifies the release that can read the log.
        reason: UnknownFormat,
    },
    /// An entry is missing between two others.
    #[error("failed to open log {}: entry {missing} is missing; {NEXT_STEP}", path.display())]
    Hole {
        path: PathBuf,
        /// Index of the first missing entry.
        missing: u64,
    },
    /// The log is missing its latest writes, or was replaced with another member's log.
    #[error("log {} is an older copy or belongs to another member: its last entries are missing; \
         {NEXT_STEP}", path.display())]
    Reverted { path: PathBuf },
    /// The log's write marker could not be opened.
    #[error("failed to open write marker for log {}", path.display())]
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
    /// A log write failed. Holds the formatted message, because the same error is returned for
    /// every write in the batch.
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
        source: tiercel_codec::Error,
    },
    /// An entry or value in the log could not be decoded.
    #[error("failed to decode {what}")]
    Decode {
        /// Description of the entry or value.
        what: String,
        #[source]
        source: tiercel_codec::Error,
    },
    /// An entry or value in the log does not match its checksum.
    #[error("{what} is corrupt: checksum mismatch")]
    ChecksumMismatch {
        /// Description of the entry or value.
        what: String,
    },
    /// The writer has stopped, usually after a failed write. There is no way to know how much of
    /// that write reached the disk, so all later writes are rejected.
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

    /// Returns a function that adds the path to errors from opening the log. Any read failure at
    /// this stage is reported as corruption.
    pub(super) fn while_opening(path: &Path) -> impl Fn(Self) -> Self {
        let path = path.to_owned();
        move |error| {
            if let Self::Write {
                source: DiskError::Corrupt(reason),
            }
            | Self::Open {
                source: DiskError::Corrupt(reason),
                ..
            } = error
            {
                Self::Corrupt {
                    path: path.clone(),
                    reason,
                }
            } else if let Self::Write { source } = error {
                Self::Open {
                    path: path.clone(),
                    source,
                }
            } else if let Self::Read { .. } | Self::Decode { .. } | Self::ChecksumMismatch { .. } =
                error
            {
                Self::Corrupt {
                    path: path.clone(),
                    reason: Chain(&error).to_string(),
                }
            } else {
                error
            }
        }
    }

    /// Describes a failed write to the log at `path`.
    pub(super) fn describe_write(&self, path: &Path) -> String {
        if let Self::Write { source } = self {
            format!("failed to write log {}: {source}", path.display())
        } else {
            Chain(self).to_string()
        }
    }

    pub(super) fn decode(what: impl Into<String>) -> impl FnOnce(tiercel_codec::Error) -> Self {
        let what = what.into();
        move |source| Self::Decode { what, source }
    }
}
