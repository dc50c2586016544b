//! Scheduled backups: one member writes a backup when the last one is old enough, verifies it and
//! removes old ones. The members inform each other about their last backup.

mod folder;
mod scheduler;

pub use folder::history_of;
pub use scheduler::start;
