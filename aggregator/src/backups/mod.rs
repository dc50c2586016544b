//! Scheduled backups. When a backup is due, one member writes it, verifies it and prunes old ones.
//! Members report their last backup time to each other.

mod scheduler;
mod storage;

pub use scheduler::start;
pub use storage::history_dir;
