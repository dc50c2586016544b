//! Journal settings.

use std::path::PathBuf;
use std::time::Duration;

/// Where the journal is stored, and how much it keeps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalConfig {
    pub directory: PathBuf,
    /// The size limit in bytes, at least 1 MiB.
    pub max_size: u64,
    pub max_age: Duration,
    /// The file to which each entry is also appended as a line of JSON.
    pub json_file: Option<PathBuf>,
    /// The host name in the lines of `json_file`, and in the activity that is sent to the cluster.
    pub hostname: String,
}
