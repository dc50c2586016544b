//! The aggregator's tokio runtimes.

use std::time::Duration;

use anyhow::Context as _;
use tokio::runtime::{Builder, Runtime};

/// Raft gets dedicated threads, so that an alert flood can't delay heartbeats between members.
const CONSENSUS_THREADS: usize = 2;
/// Threads for TLS and for parsing alerts from agents.
const INGEST_THREADS: usize = 2;

/// The worker runtimes. Actors run separately, on actix arbiters.
pub(super) struct Runtimes {
    /// Runs Raft and the peer service.
    pub(super) consensus: Runtime,
    /// Runs the agent service and the background tasks.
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
