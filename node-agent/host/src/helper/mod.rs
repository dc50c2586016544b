//! Runs blocking lookups in separate processes, with a timeout.
//!
//! A hung filesystem can leave a reader in uninterruptible sleep forever. A thread in that state
//! would prevent the agent from exiting and releasing its spool and listening port, so lookups run
//! in worker processes instead. Workers are spawned on demand by a supervisor process, which the
//! agent starts before dropping privileges.
//!
//! If the supervisor doesn't respond, the agent falls back to worker threads. Subcommands that
//! don't capture events have no supervisor and run lookups on the calling thread.

mod lookup;
mod message;
mod pool;
mod serve;
mod worker;

use crate::host_files::{NamedFile, NamedFilesQuery, named_files};

pub use lookup::{AnyLookup, Lookup};
pub use message::{receive, send};
pub use pool::{capability_warning, new_worker, report_health, reset_budget, start};
pub use serve::{
    COMMAND, READ_CAPABILITIES, Role, child_command, drop_capabilities_except, init_child, serve,
};
pub use worker::{Supervisor, Worker};

/// Resolves the files named in rules to inodes. Used by both capture and enrichment.
pub const NAMED_FILES: Lookup<NamedFilesQuery, Vec<NamedFile>> = Lookup {
    name: "rule_paths",
    run: named_files,
};
