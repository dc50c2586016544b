//! Runs lookups that can block in processes of their own, with a deadline.
//!
//! A hanging file system can block a reader in the kernel for ever, where no signal ends it. A
//! thread in that state would keep the agent from exiting, and from releasing its spool and its
//! port. So lookups run in worker processes. They are started on demand by a supervisor process,
//! which the agent starts before it drops its privileges.
//!
//! If the supervisor does not answer, threads take the place of workers. In commands that capture
//! no events, lookups run on the calling thread.

mod lookup;
mod message;
mod pool;
mod serve;
mod worker;

use crate::host_files::{NamedFile, NamedFilesQuery, named_files};

pub use lookup::{AnyLookup, Lookup};
pub use message::{receive, send};
pub use pool::{new_worker, report_health, reset_budget, start};
pub use serve::{COMMAND, READING, Role, become_child, child_command, keep_only, serve};
pub use worker::{Supervisor, Worker};

/// Finds the files at the paths in rules. Both capture and enrichment use this lookup.
pub const NAMED_FILES: Lookup<NamedFilesQuery, Vec<NamedFile>> = Lookup {
    name: "rule_paths",
    run: named_files,
};
