//! The tokio runtimes of the node.

use std::time::Duration;

use anyhow::Context as _;
use tokio::runtime::{Builder, Runtime};

/// Threads for Raft, separate from all others so that many alerts cannot delay heartbeats between
/// members.
const CONSENSUS_THREADS: usize = 2;
/// Threads for TLS and for parsing alerts of agents.
const INGEST_THREADS: usize = 2;

/// The runtimes that exist beside the main thread, on which the actors run.
pub(super) struct Runtimes {
    /// Runs Raft and the service for the other members.
    pub(super) consensus: Runtime,
    /// Runs the service for agents and the background tasks.
    pub(super) ingest: Runtime,
}

impl Runtimes {
    pub(super) fn start() -> anyhow::Result<Self> {
        Ok(Self {
            consensus: runtime("consensus", CONSENSUS_THREADS)?,
            ingest: runtime("ingest", INGEST_THREADS)?,
        })
    }

    /// Stops the threads, and waits at most `timeout` for each runtime.
    pub(super) fn shut_down(self, timeout: Duration) {
        self.ingest.shutdown_timeout(timeout);
        self.consensus.shutdown_timeout(timeout);
    }
}

/// Creates a runtime with its own threads.
pub fn runtime(name: &str, threads: usize) -> anyhow::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .with_context(|| format!("failed to start {name} threads"))
}
