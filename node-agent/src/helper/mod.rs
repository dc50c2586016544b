//! Runs lookups that can block in processes of their own, with a deadline.
//!
//! Whoever serves a file system can keep a reader in the kernel for ever, where no signal ends it.
//! A thread in that state would prevent the exit of the agent, and keep its spool and its port in
//! use. So the agent starts a supervisor before it drops its privileges, and the supervisor starts
//! a worker whenever the agent needs one.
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
pub(crate) use pool::{report_health, reset_budget, start};
pub use serve::{COMMAND, Role, serve};
pub(crate) use worker::{Supervisor, Worker};

/// Finds the files at the paths in rules. Both capture and enrichment use this lookup.
pub(crate) const NAMED_FILES: Lookup<NamedFilesQuery, Vec<NamedFile>> = Lookup {
    name: "rule_paths",
    run: named_files,
};
