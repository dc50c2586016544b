//! Runs lookups that can block in processes of their own, with a deadline.
//!
//! Whoever serves a file system can keep a reader in the kernel for ever, where no signal ends it. A thread in that state
//! would prevent the exit of the agent, and keep its spool and its port in use. So the agent starts a supervisor before it
//! drops its privileges, and the supervisor starts a worker whenever the agent needs one.
//!
//! If the supervisor does not answer, threads take the place of workers. In commands that capture no events, lookups run on
//! the calling thread.

mod pool;
mod serve;
mod worker;

use std::time::SystemTime;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_alert::Text;

use crate::host_files::{NamedFile, named_files};

pub(crate) use pool::{report_health, reset_budget, start};
pub use serve::{COMMAND, Role, serve};
pub(crate) use worker::{Supervisor, Worker};

/// Capture and enrichment both need the files that rules name.
pub(crate) const NAMED_FILES: Lookup<(Vec<Text>, bool, Option<SystemTime>), Vec<NamedFile>> =
    Lookup {
        name: "rule_paths",
        run: named_files,
    };

/// A function from a request `Q` to an answer `A` that a worker can run.
#[derive(Debug)]
pub struct Lookup<Q, A> {
    /// Unique. It is also a label of a metric.
    pub name: &'static str,
    pub run: fn(Q) -> A,
}

/// A [`Lookup`] without its types.
pub trait AnyLookup: Sync {
    fn name(&self) -> &'static str;

    /// Returns the answer to a request, and the time that it has taken. Both are encoded.
    ///
    /// # Errors
    /// If the request has another type.
    fn answer(&self, request: &[u8]) -> postcard::Result<Vec<u8>>;
}

impl<Q: DeserializeOwned, A: Serialize> AnyLookup for Lookup<Q, A> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn answer(&self, request: &[u8]) -> postcard::Result<Vec<u8>> {
        let started = std::time::Instant::now();
        postcard::to_stdvec(&(
            (self.run)(postcard::from_bytes(request)?),
            started.elapsed(),
        ))
    }
}
