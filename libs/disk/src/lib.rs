//! Crash-safe file operations, and disk errors that tell the operator what to do.
//!
//! Use [`write_atomically`] to replace a file, or [`AtomicFile`] to stream the new content or check
//! it first. [`record`] is a format for append-only files.
//!
//! This crate must not depend on other workspace crates.

mod atomic_file;
mod directory;
mod error;
pub mod record;

pub use atomic_file::{
    AtomicFile, Durability, PRIVATE_FILE_MODE, TEMPORARY_EXTENSION, write_atomically,
};
pub use directory::{create_private_directory, rename_durably, sync_directory};
pub use error::DiskError;
