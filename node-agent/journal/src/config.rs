//! Journal settings.

use std::path::PathBuf;
use std::time::Duration;

/// The journal's location and retention limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalConfig {
    pub directory: PathBuf,
    /// The size limit in bytes, at least 1 MiB.
    pub max_size: u64,
    pub max_age: Duration,
    /// An optional file that also receives every entry, as JSON Lines.
    pub json_file: Option<PathBuf>,
    /// The hostname used in `json_file` and in activity sent to the cluster.
    pub hostname: String,
}
