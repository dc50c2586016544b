//! The on-disk Raft log: one file, and one writer thread that batches pending writes into a single
//! fsync.

/// The log's filename in the data directory.
pub(crate) const LOG_FILE: &str = "log.redb";

mod error;
mod reader;
mod store;
mod tables;
mod tail;
mod write_marker;
mod write_stats;
mod writer;

pub use error::LogError;
pub use reader::LogReader;
pub use store::LogStore;
pub(crate) use store::{assign_log, log_owner, reset_log};
pub use tables::LogOwner;
pub(crate) use write_marker::marker_path;
pub use write_stats::WRITE_BUCKETS_SECONDS;
pub(crate) use write_stats::WriteStats;
pub use writer::Writer;

/// The combined limits of the database cache and the cache of recent entries.
pub(crate) const CACHES_BYTES_MAX: usize = tables::CACHE_BYTES + tail::CACHED_BYTES_MAX;
