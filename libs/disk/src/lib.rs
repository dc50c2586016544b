//! Crash-safe file operations, and disk errors that tell the operator what to do.
//!
//! Use [`write_atomically`] to replace a file, or [`AtomicFile`] to stream the new content or check
//! it first. [`record`] is a format for append-only files.
//!
//! Use [`open`], [`create`] and the other functions here instead of `std::fs` for any path that may
//! lead through another user's directory. They don't let that user redirect the access.
//!
//! This crate must not depend on other workspace crates.

mod atomic_file;
mod directory;
mod error;
mod file;
mod format;
mod lookup;
pub mod record;

pub use atomic_file::{AtomicFile, Durability, TEMPORARY_EXTENSION, write_atomically};
pub use directory::{
    create_private_directory, create_public_directory, deny_world_access, rename_durably,
    sync_directory,
};
pub use error::DiskError;
pub use file::{
    Access, OUTPUT_FILE_MODE, PRIVATE_FILE_MODE, create, create_new, open, open_or_create, read,
    read_to_string, restrict_umask,
};
pub use format::check_format;
pub use lookup::resolve;
