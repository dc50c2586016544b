//! Starts the uplink and passes alerts to its worker thread through bounded queues.
//!
//! When a queue is full, the caller keeps the alerts and waits. Nothing is dropped on the way to
//! the spool.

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
use super::enrollment::Enrollment;
use super::fallback::Fallback;
use super::members::KnownMembers;
use super::messages::{PendingActivity, WorkerCommand};
use super::metrics::{NodeReport, UplinkStatus};
use super::outgoing::OutgoingAlert;
use super::renewal::{Certificate, Renewal};
use super::request_handler::{RequestHandler, SharedHandler};
use super::spool::{Spool, SpoolError};
use super::worker::{BundleExchange, COMMANDS_MAX, SharedStatus, Worker};

/// While the disk is failing, [`UplinkHandle::sync`] waits about two seconds for acks instead.
const SYNC_ATTEMPTS_MAX: u32 = 20;
const SYNC_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The running uplink. It stops when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct UplinkHandle {
    commands: mpsc::Sender<WorkerCommand>,
    bulk: mpsc::Sender<Vec<OutgoingAlert>>,
    status: SharedStatus,
    bundles: BundleExchange,
    certificate: Certificate,
    handler: SharedHandler,
}

impl UplinkHandle {
    /// Queues alerts without blocking. Returns them if the queue is full or the uplink has stopped.
    pub fn try_send(&self, alerts: Vec<OutgoingAlert>) -> Result<(), Vec<OutgoingAlert>> {
        let (Ok(command), Ok(bulk)) = (self.commands.try_reserve(), self.bulk.try_reserve()) else {
            return Err(alerts);
        };
        enqueue(alerts, command, bulk);
        Ok(())
    }

    /// Queues alerts, waiting for room if necessary. Returns false if the uplink has stopped.
    pub fn send(&self, alerts: Vec<OutgoingAlert>) -> impl Future<Output = bool> + use<> {
        let commands = self.commands.clone();
        let bulk = self.bulk.clone();
        async move {
            let (Ok(bulk), Ok(command)) = (bulk.reserve().await, commands.reserve().await) else {
                return false;
            };
            enqueue(alerts, command, bulk);
            true
        }
    }

    /// Sets the report to include in future heartbeats. Returns false if the queue is full or the
    /// uplink has stopped.
    pub fn try_report(&self, report: NodeReport) -> bool {
        self.commands
            .try_send(WorkerCommand::Report(report))
            .is_ok()
    }

    /// Queues journal entries and returns a channel for the cluster's response, which the caller
    /// must await before sending more. If the queue is full, the returned channel is closed.
    pub fn send_activity(
        &self,
        message: v1::Activity,
    ) -> oneshot::Receiver<v1::activity_ack::Outcome> {
        let (reply, reply_receiver) = oneshot::channel();
        let activity = PendingActivity {
            message,
            reply,
            after_alerts: 0,
            sent_on: None,
        };
        drop(
            self.commands
                .try_send(WorkerCommand::SendActivity(activity)),
        );
        reply_receiver
    }

    /// Sets the handler for requests from the cluster. Only the first call has any effect.
    pub fn set_request_handler(&self, handler: Arc<dyn RequestHandler>) {
        drop(self.handler.handler.set(handler));
    }

    /// Returns the channels for rule bundle messages.
    pub fn bundles(&self) -> BundleExchange {
        self.bundles.clone()
    }

    /// Returns the counters and connection state.
    pub fn status(&self) -> UplinkStatus {
        self.status.lock().clone()
    }

    /// Returns the certificate's health state and the reason for it, or `None` if the agent hasn't
    /// joined yet.
    pub fn certificate_health(&self) -> Option<(State, String)> {
        self.certificate.health()
    }

    /// Describes the problem if the certificate belongs to another node.
    pub fn name_mismatch(&self) -> Option<String> {
        self.certificate.name_mismatch()
    }

    /// Returns whether the uplink accepts alerts.
    pub fn is_running(&self) -> bool {
        !self.commands.is_closed()
    }

    /// Blocks until all queued alerts are on disk or acked. Returns false if neither is possible.
    pub fn sync(&self) -> bool {
        for _ in 0..SYNC_ATTEMPTS_MAX {
            let (done, is_durable) = oneshot::channel();
            if self
                .commands
                .blocking_send(WorkerCommand::Sync(done))
                .is_err()
            {
                return false;
            }
            if is_durable.blocking_recv() == Ok(true) {
                return true;
            }
            std::thread::sleep(SYNC_RETRY_DELAY);
        }
        false
    }

    /// Writes all queued alerts to disk and waits up to `grace` for them to be acked. Returns the
    /// number of alerts left in the spool, or `None` if the uplink has stopped. Call this during
    /// shutdown, after sending the last alert.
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

    /// Announces a clean shutdown to the cluster and closes the connection. Returns once the
    /// aggregator has closed the stream or a short timeout has expired, or immediately if
    /// disconnected.
    pub fn send_goodbye(&self, cause: v1::goodbye::Cause) -> impl Future<Output = ()> + use<> {
        let commands = self.commands.clone();
        async move {
            let (done, done_receiver) = oneshot::channel();
            if commands
                .send(WorkerCommand::Goodbye { cause, done })
                .await
                .is_ok()
            {
                // An error means that there is no connection, in which case the cluster will detect
                // that the agent is offline.
                done_receiver.await.unwrap_or_default();
            }
        }
    }
}

/// Sends critical alerts through the worker's command queue, and the rest through the bulk queue.
fn enqueue(
    mut alerts: Vec<OutgoingAlert>,
    command_permit: mpsc::Permit<'_, WorkerCommand>,
    bulk_permit: mpsc::Permit<'_, Vec<OutgoingAlert>>,
) {
    let critical: Vec<_> = alerts
        .extract_if(.., |outgoing| {
            Lane::for_priority(outgoing.alert.priority) == Lane::Critical
        })
        .collect();
    if !critical.is_empty() {
        command_permit.send(WorkerCommand::AppendCritical(critical));
    }
    if !alerts.is_empty() {
        bulk_permit.send(alerts);
    }
}

/// An error starting the uplink.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Failed to open the spool.
    #[error(transparent)]
    Spool(#[from] SpoolError),
    /// Failed to spawn a thread.
    #[error("failed to start uplink thread: {0}")]
    Thread(#[from] io::Error),
}

/// Opens the spool and starts the uplink.
///
/// # Errors
///
/// Fails if the spool can't be read or a thread can't be spawned.
pub fn start(config: UplinkConfig, fallback: Option<Fallback>) -> Result<UplinkHandle, StartError> {
    // Without a certificate, the agent still detects attacks and spools its alerts. `credentials`
    // remains empty until the agent joins or the files are fixed.
    let loaded = Credentials::load(config.tls.clone(), Role::Agent);
    let credentials = Arc::new(loaded.map_or_else(|_| OnceLock::new(), OnceLock::from));
    let spool = Spool::open(config.spool.clone())?;

    // The worker owns the spool. Non-critical alerts get their own queue, so that a flood of them
    // doesn't delay critical alerts or acks.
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
        handler: worker.handler(),
    };

    let renewal = Renewal {
        certificate: handle.certificate.clone(),
        members: KnownMembers::in_directory(&config.spool.directory),
        tls_files: config.tls.clone(),
        aggregators: config.aggregators,
        server_name: config.server_name.clone(),
    };
    let connection = Connection {
        credentials,
        enrollment: Enrollment {
            node_name: config.node_name,
            tls: config.tls,
            configured: config.join,
        },
        is_certificate_rejected: false,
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

/// Runs a future on a dedicated thread, so that a hung disk doesn't block networking or detection.
fn run_on_thread(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || runtime.block_on(work))?;
    Ok(())
}
