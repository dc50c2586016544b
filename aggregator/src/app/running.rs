//! Signal handling and graceful shutdown.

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
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::dispatch::Dispatch;
use crate::dispatch::archives::Archives;
use crate::ingest::{AlertSubmitter, MemorySpool};

/// How often certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Timeout for each shutdown step. After a timeout, agents still have their unacked alerts, and the
/// next leader retries the notifications that this member was sending. However, alerts from the
/// HTTP input are lost if the cluster hasn't stored them yet.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Aggregator {
    pub(super) credentials: Credentials,
    pub(super) cluster: Cluster,
    pub(super) history: Arc<History>,
    pub(super) submitter: AlertSubmitter,
    /// Stops `agent_service` and the background tasks.
    pub(super) stop: CancellationToken,
    pub(super) agent_service: JoinHandle<()>,
    pub(super) archives: Archives,
    pub(super) dispatch: Dispatch,
    pub(super) spool: MemorySpool,
    pub(super) http_input: RunningServer,
    /// The API and metrics listeners.
    pub(super) api: Vec<RunningServer>,
    /// Closing this terminates the API's event streams, which would otherwise stay open forever.
    pub(super) streams: StreamPermits,
}

impl Aggregator {
    pub(super) async fn run(self, consensus: &Handle) -> anyhow::Result<()> {
        let Err(error) = wait_for_shutdown(&self.cluster, &self.credentials).await else {
            self.stop(consensus).await;
            return Ok(());
        };

        // A graceful shutdown relies on the cluster, so a failed member skips it.
        if matches!(error.downcast_ref(), Some(Failure::Removed(_))) {
            self.stop_after_removal(consensus).await;
        }
        Err(error)
    }

    /// Stops everything concurrently, but lets in-flight API requests finish, because one of them
    /// may be the request that removed this member.
    async fn stop_after_removal(self, consensus: &Handle) {
        self.stop.cancel();
        let cluster = self.cluster;
        let stop_raft = consensus.spawn(async move { cluster.stop().await });

        tokio::join!(
            step("stop Raft", stop_raft),
            step("stop HTTP input", self.http_input.stop()),
            step("stop archives", self.archives.shutdown()),
            step("stop notifications", self.dispatch.shutdown()),
            drain_api(&self.api, &self.streams),
        );
    }

    /// Shuts down in an order that avoids losing data and lets agents fail over immediately.
    async fn stop(self, consensus: &Handle) {
        // Only the leader can commit the archives' progress, so stop the archives before stepping
        // down.
        step("commit archived alerts", self.archives.shutdown()).await;

        // Hand over leadership so that agents don't have to wait for an election.
        let cluster = self.cluster.clone();
        let transfer = consensus.spawn(async move { cluster.resign().await });
        step("transfer leadership", transfer).await;

        // Stop accepting new alerts, but commit and ack the ones already received.
        self.stop.cancel();
        step("close agent connections", self.agent_service).await;
        step("stop HTTP input", self.http_input.stop()).await;
        let bytes = self.spool.pending_bytes();
        if bytes > 0 {
            warn!(
                bytes,
                "lost alerts from the HTTP input: the cluster did not store them in time"
            );
        }
        step("commit pending alerts", self.submitter.drain()).await;
        step("record deliveries", self.dispatch.shutdown()).await;

        drain_api(&self.api, &self.streams).await;

        // Close the log and the history last, because everything else writes to them.
        let cluster = self.cluster;
        let stop_raft = consensus.spawn(async move { cluster.stop().await });
        step("stop Raft", stop_raft).await;
        let history = self.history;
        let close_history = spawn_blocking(move || history.close());
        step("write history", close_history).await;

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

/// Waits for a shutdown signal or a fatal error. Meanwhile, reloads certificates on SIGHUP or when
/// their files change.
async fn wait_for_shutdown(cluster: &Cluster, credentials: &Credentials) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    let hangup = signal(SignalKind::hangup()).context("failed to listen for SIGHUP")?;

    tokio::select! {
        () = reload_certificates(credentials, hangup) => {}
        _ = terminate.recv() => info!("stopping on SIGTERM"),
        _ = interrupt.recv() => info!("stopping on SIGINT"),
        failure = cluster.failed() => {
            error!(%failure, "stopping this member");
            return Err(failure).context("this member cannot continue");
        }
    }
    Ok(())
}

/// Reloads certificates on SIGHUP or when their files change. Never returns.
async fn reload_certificates(credentials: &Credentials, mut hangup: Signal) {
    let mut ticks = tokio::time::interval(CERTIFICATE_POLL_INTERVAL);

    // A broken certificate fails on every poll, so log the error only when it changes.
    let mut last_logged_error = String::new();
    loop {
        let shared = credentials.clone();
        tokio::select! {
            _ = ticks.tick() => match spawn_blocking(move || shared.refresh()).await {
                Ok(Ok(true)) => info!(identity = %credentials.identity(), "reloaded changed certificates"),
                Ok(Err(error)) if error.to_string() != last_logged_error => {
                    warn!(%error, "failed to reload changed certificates, keeping the previous ones");
                    last_logged_error = error.to_string();
                }
                Ok(_) | Err(_) => {}
            },
            _ = hangup.recv() => match spawn_blocking(move || shared.reload()).await {
                Ok(Ok(())) => info!(identity = %credentials.identity(), "certificates reloaded"),
                Ok(Err(error)) => warn!(%error, "failed to reload certificates, keeping the previous ones"),
                Err(_) => {}
            },
        }
    }
}

/// Runs a shutdown step, giving up after [`STEP_TIMEOUT`].
async fn step(name: &str, work: impl Future) {
    if tokio::time::timeout(STEP_TIMEOUT, work).await.is_err() {
        warn!(step = name, timeout = ?STEP_TIMEOUT, "shutdown step timed out");
    }
}
