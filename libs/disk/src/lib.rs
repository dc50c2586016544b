//! What the Raft log and the history share, because they write to the same disk.
//!
//! [`DiskError`] turns errors of the system and of the database into advice for the operator.
//! [`PacedFile`] writes a large file without delaying the fsyncs of the log.

mod error;
mod paced_file;

pub use error::DiskError;
pub use paced_file::PacedFile;
