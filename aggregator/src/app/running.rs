//! The running node: waits for signals, and stops its parts in order.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::join_all;
use tiercel_api::StreamPermits;
use tiercel_history::History;
use tiercel_http_server::RunningServer;
use tiercel_raft::{Cluster, Failure};
use tiercel_tls::Credentials;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::dispatch::Dispatch;
use crate::dispatch::archives::Archives;
use crate::ingest::{AlertSubmitter, MemorySpool};

/// How often certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit for each shutdown step. Exceeding it loses nothing: agents keep alerts that were not
/// acked, and the next leader expires open claims.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Node {
    pub(super) credentials: Credentials,
    pub(super) cluster: Cluster,
    pub(super) history: Arc<History>,
    pub(super) submitter: AlertSubmitter,
    /// Stops `agents` and the background tasks.
    pub(super) stop: CancellationToken,
    /// The gRPC service for agents.
    pub(super) agents: JoinHandle<()>,
    pub(super) archives: Archives,
    pub(super) dispatch: Dispatch,
    pub(super) spool: MemorySpool,
    pub(super) http_input: RunningServer,
    pub(super) api: Vec<RunningServer>,
    /// Closing this ends the event streams of the API, which never end by themselves.
    pub(super) streams: StreamPermits,
}

impl Node {
    pub(super) async fn run(self, consensus: &Handle) -> anyhow::Result<()> {
        let Err(error) = wait_for_end(&self.cluster, &self.credentials).await else {
            self.stop(consensus).await;
            return Ok(());
        };

        // A graceful shutdown relies on the cluster, so a failed member skips it.
        if matches!(error.downcast_ref(), Some(Failure::Removed(_))) {
            self.stop_after_removal(consensus).await;
        }
        Err(error)
    }

    /// Stops everything at once, but lets in-flight API requests finish, because one of them may be
    /// the request that removed this member.
    async fn stop_after_removal(self, consensus: &Handle) {
        self.stop.cancel();
        let cluster = self.cluster;
        let stopping = consensus.spawn(async move { cluster.stop().await });

        tokio::join!(
            step("stop Raft", stopping),
            step("stop HTTP input", self.http_input.stop()),
            step("stop archives", self.archives.shutdown()),
            step("stop notifications", self.dispatch.shutdown()),
            drain_api(&self.api, &self.streams),
        );
    }

    /// Stops the parts in an order that loses nothing and lets agents continue at once.
    async fn stop(self, consensus: &Handle) {
        // Only the leader can commit the cursors of archives, so they stop while this node leads.
        step("commit archived alerts", self.archives.shutdown()).await;

        // With a new leader in place, agents need not wait for an election.
        let cluster = self.cluster.clone();
        let resigning = consensus.spawn(async move { cluster.resign().await });
        step("transfer leadership", resigning).await;

        // No new alerts are accepted, but those that have arrived are committed and acked.
        self.stop.cancel();
        step("close agent connections", self.agents).await;
        step("stop HTTP input", self.http_input.stop()).await;
        let bytes = self.spool.pending_bytes();
        if bytes > 0 {
            warn!(
                bytes,
                "alerts from the HTTP input are lost: the cluster did not store them in time"
            );
        }
        step("commit pending alerts", self.submitter.drain()).await;
        step("record deliveries", self.dispatch.shutdown()).await;

        drain_api(&self.api, &self.streams).await;

        // The log and the history are closed last, because all other parts write to them.
        let cluster = self.cluster;
        let stopping = consensus.spawn(async move { cluster.stop().await });
        step("stop Raft", stopping).await;
        let history = self.history;
        let closing = tokio::task::spawn_blocking(move || history.close());
        step("write history", closing).await;

        info!("aggregator stopped");
    }
}

/// Closes the API listeners and waits for in-flight requests to finish.
async fn drain_api(servers: &[RunningServer], streams: &StreamPermits) {
    streams.close();
    step(
        "stop API",
        join_all(servers.iter().map(RunningServer::stop)),
    )
    .await;
}

/// Returns when the node must stop. Reloads certificates when their files change and on SIGHUP.
async fn wait_for_end(cluster: &Cluster, credentials: &Credentials) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    let mut hangup = signal(SignalKind::hangup()).context("failed to listen for SIGHUP")?;
    let mut ticks = tokio::time::interval(CERTIFICATE_POLL_INTERVAL);

    // A broken certificate fails at every poll, so an error is logged only when it changes.
    let mut last_logged_error = String::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => match credentials.refresh() {
                Ok(true) => info!(identity = %credentials.identity(), "certificates changed, reloaded"),
                Ok(false) => {}
                Err(error) if error.to_string() == last_logged_error => {}
                Err(error) => {
                    warn!(%error, "failed to reload changed certificates, keeping the previous ones");
                    last_logged_error = error.to_string();
                }
            },
            _ = terminate.recv() => {
                info!("stopping on SIGTERM");
                return Ok(());
            }
            _ = interrupt.recv() => {
                info!("stopping on SIGINT");
                return Ok(());
            }
            _ = hangup.recv() => match credentials.reload() {
                Ok(()) => info!(identity = %credentials.identity(), "certificates reloaded"),
                Err(error) => warn!(%error, "failed to reload certificates, keeping the previous ones"),
            },
            failure = cluster.failed() => {
                error!(%failure, "stopping this node");
                return Err(failure).context("this node cannot continue");
            }
        }
    }
}

/// Waits for a step of the shutdown, but not longer than [`STEP_TIMEOUT`].
async fn step(what: &str, work: impl Future) {
    if tokio::time::timeout(STEP_TIMEOUT, work).await.is_err() {
        warn!(step = what, timeout = ?STEP_TIMEOUT, "shutdown step timed out");
    }
}
