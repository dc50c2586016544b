//! The interface of the uplink: a bounded queue to its worker thread.
//!
//! Overflow policy: the caller keeps the alerts and waits. The uplink drops nothing before the
//! spool.

use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tiercel_health::State;
use tiercel_proto::{Lane, v1};
use tiercel_tls::{Credentials, Role};
use tokio::sync::{mpsc, oneshot};

use super::config::UplinkConfig;
use super::connection::{self, Connection};
use super::fallback::Fallback;
use super::members::KnownMembers;
use super::messages::{PendingActivity, WorkerCommand};
use super::metrics::{NodeReport, UplinkStatus};
use super::outgoing::Outgoing;
use super::renewal::{Certificate, Renewal};
use super::request_handler::{RequestHandler, SharedHandler};
use super::spool::{Spool, SpoolError};
use super::worker::{BundleExchange, COMMANDS_MAX, SharedStatus, Worker};

/// The running uplink. It stops when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct UplinkHandle {
    commands: mpsc::Sender<WorkerCommand>,
    bulk: mpsc::Sender<Vec<Outgoing>>,
    status: SharedStatus,
    bundles: BundleExchange,
    certificate: Certificate,
    handler: SharedHandler,
}

impl UplinkHandle {
    /// Queues alerts without blocking. Returns them if the queue is full or the uplink has stopped.
    pub fn try_send(&self, alerts: Vec<Outgoing>) -> Result<(), Vec<Outgoing>> {
        let (Ok(urgent), Ok(bulk)) = (self.commands.try_reserve(), self.bulk.try_reserve()) else {
            return Err(alerts);
        };
        append(alerts, urgent, bulk);
        Ok(())
    }

    /// Queues alerts when there is room. Returns false if the uplink has stopped.
    pub fn send(&self, alerts: Vec<Outgoing>) -> impl Future<Output = bool> + use<> {
        let commands = self.commands.clone();
        let bulk = self.bulk.clone();
        async move {
            let (Ok(bulk), Ok(urgent)) = (bulk.reserve().await, commands.reserve().await) else {
                return false;
            };
            append(alerts, urgent, bulk);
            true
        }
    }

    /// Sets the content of the next heartbeats. Returns false if the queue is full or the uplink
    /// has stopped.
    pub fn try_report(&self, report: NodeReport) -> bool {
        self.commands
            .try_send(WorkerCommand::Report(report))
            .is_ok()
    }

    /// Queues entries of the journal, and returns the receiver of the cluster's answer. The caller
    /// waits for that answer before it sends more. If the queue is full, the receiver is closed.
    pub fn send_activity(
        &self,
        message: v1::Activity,
    ) -> oneshot::Receiver<v1::activity_ack::Outcome> {
        let (answer, answered) = oneshot::channel();
        let activity = PendingActivity {
            message,
            answer,
            after_alerts: 0,
            sent_on: None,
        };
        drop(
            self.commands
                .try_send(WorkerCommand::SendActivity(activity)),
        );
        answered
    }

    /// Sets what answers the requests of the cluster. Only the first call has an effect.
    pub fn set_request_handler(&self, handler: Arc<dyn RequestHandler>) {
        drop(self.handler.handler.set(handler));
    }

    /// Returns the messages about rule bundles.
    pub fn bundles(&self) -> BundleExchange {
        self.bundles.clone()
    }

    /// Returns the counters and the state of the connection.
    pub fn status(&self) -> UplinkStatus {
        self.status.lock().clone()
    }

    /// Returns the state of the component `certificate`, and its reason.
    pub fn certificate_health(&self) -> (State, String) {
        self.certificate.health()
    }

    /// Returns whether the uplink accepts alerts.
    pub fn is_running(&self) -> bool {
        !self.commands.is_closed()
    }

    /// Writes all queued alerts to disk and waits until they are acked, at most for the grace
    /// period. Returns the number of alerts that remain in the spool, or `None` if the uplink has
    /// stopped. To be called during shutdown, after the last alert was sent.
    pub fn flush(&self, grace: Duration) -> impl Future<Output = Option<u64>> + use<> {
        let commands = self.commands.clone();
        async move {
            let (done, remaining) = oneshot::channel();
            commands
                .send(WorkerCommand::Flush {
                    deadline: Instant::now() + grace,
                    done,
                })
                .await
                .ok()?;
            remaining.await.ok()
        }
    }

    /// Announces a clean shutdown to the cluster and closes the connection. Returns when the
    /// cluster has received it, or immediately without a connection.
    pub fn say_goodbye(&self) -> impl Future<Output = ()> + use<> {
        let commands = self.commands.clone();
        async move {
            let (done, is_done) = oneshot::channel();
            if commands.send(WorkerCommand::Goodbye(done)).await.is_ok() {
                // An error means that there is no connection. The cluster then detects that the
                // agent is offline.
                is_done.await.unwrap_or_default();
            }
        }
    }
}

/// Queues the critical alerts with the commands of the worker, and all other alerts in the bulk
/// queue.
fn append(
    mut alerts: Vec<Outgoing>,
    urgent: mpsc::Permit<'_, WorkerCommand>,
    bulk: mpsc::Permit<'_, Vec<Outgoing>>,
) {
    let critical: Vec<_> = alerts
        .extract_if(.., |it| Lane::of(it.alert.priority) == Lane::Critical)
        .collect();
    if !critical.is_empty() {
        urgent.send(WorkerCommand::AppendCritical(critical));
    }
    if !alerts.is_empty() {
        bulk.send(alerts);
    }
}

/// Why the uplink cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The spool cannot be opened.
    #[error(transparent)]
    Spool(#[from] SpoolError),
    /// A thread cannot be started.
    #[error("failed to start uplink thread: {0}")]
    Thread(#[from] io::Error),
}

/// Opens the spool and starts the uplink.
///
/// # Errors
/// If the spool cannot be read, or a thread cannot be started.
pub fn start(config: UplinkConfig, fallback: Option<Fallback>) -> Result<UplinkHandle, StartError> {
    // Without a certificate, the agent still detects attacks and keeps its alerts. The cell stays
    // empty until the agent has joined, or somebody has repaired the files.
    let loaded = Credentials::load(config.tls.clone(), Role::Agent);
    let credentials = Arc::new(loaded.map_or_else(|_| OnceLock::new(), OnceLock::from));
    let spool = Spool::open(config.spool.clone())?;

    // The worker owns the spool. Non-critical alerts reach it through their own queue, `bulk`, so
    // that a flood of them delays neither critical alerts nor acks.
    let (commands, worker_inbox) = mpsc::channel(COMMANDS_MAX);
    let (bulk, bulk_inbox) = mpsc::channel(COMMANDS_MAX);
    let (connection, connection_inbox) = mpsc::channel(connection::COMMANDS_MAX);
    let worker = Worker::new(
        spool,
        fallback,
        &config,
        worker_inbox,
        bulk_inbox,
        connection,
    );
    let handle = UplinkHandle {
        commands,
        bulk,
        status: worker.status(),
        bundles: worker.bundles(),
        certificate: Certificate::new(credentials.clone(), &config),
        handler: SharedHandler::default(),
    };

    let renewal = Renewal {
        certificate: handle.certificate.clone(),
        members: KnownMembers::of(&config.spool.directory),
        files: config.tls.clone(),
        aggregators: config.aggregators,
        server_name: config.server_name.clone(),
    };
    let connection = Connection {
        credentials,
        files: config.tls,
        join: config.join,
        is_rejected: false,
        server_name: config.server_name,
        handler: handle.handler.clone(),
        inbox: connection_inbox,
        worker: handle.commands.downgrade(),
    };

    run_on_thread("uplink-spool", worker.run())?;
    run_on_thread("uplink-connection", async move {
        tokio::select! {
            () = connection.run() => {}
            () = renewal.run() => {}
        }
    })?;
    Ok(handle)
}

/// Runs a future on a thread of its own, so that a disk that hangs blocks neither the network nor
/// detection.
fn run_on_thread(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || runtime.block_on(work))?;
    Ok(())
}
