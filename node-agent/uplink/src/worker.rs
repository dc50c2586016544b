//! The worker thread, which owns the spool and executes the state machine's commands. No other
//! thread writes to the spool.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use tiercel_alert::Timestamp;
use tiercel_proto::v1::{self, forward_request, forward_response};
use tiercel_proto::{
    Generation, Lane, RULES_BYTES_MAX, SendWindow, Sequence, SpoolId, capability,
    description_sha256,
};
use tokio::sync::{mpsc, oneshot, watch};

use super::addresses::Addresses;
use super::config::UplinkConfig;
use super::fallback::Fallback;
use super::members::KnownMembers;
use super::messages::{
    Attempt, ConnectionCommand, ConnectionEvent, PendingActivity, WorkerCommand,
};
use super::metrics::{ConnectionState, NodeReport, UplinkStatus};
use super::node_addresses::NodeAddresses;
use super::outgoing::OutgoingAlert;
use super::request_handler::SharedHandler;
use super::spool::{Batch, BatchLimits, Spool, StreamId};
use super::state_file::{RunningState, StateFile};
use super::state_machine::{Command, Input, Jitter, StateMachine};

/// Capacity of the worker's queues, enough for about 10,000 alerts. Detection blocks while a queue
/// is full.
pub(super) const COMMANDS_MAX: usize = 256;

/// How many non-critical alerts the worker appends before it checks for commands again. Appending
/// this many takes a few milliseconds.
const BULK_ALERTS_PER_ITERATION_MAX: usize = 1_024;

/// Limits retransmissions after a failure to about 1,000 alerts per lane.
const BATCH_ITEMS_MAX: usize = 256;

/// How long non-critical alerts may remain unsynced in the page cache. This bounds the loss from a
/// power failure.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// How often the worker refreshes its status while the spool is idle. A stale status is reported as
/// a hung disk.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// The status that the worker updates after each loop iteration.
pub(super) type SharedStatus = Arc<Mutex<UplinkStatus>>;

/// The rule bundle that the cluster most recently asked the agent to use, and the bundle status
/// that the agent reports back. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct BundleExchange {
    requested: watch::Sender<Option<v1::UseBundle>>,
    status: watch::Sender<Option<v1::BundleStatus>>,
}

impl BundleExchange {
    /// Returns the cluster's latest bundle request.
    pub fn requested(&self) -> Option<v1::UseBundle> {
        self.requested.borrow().clone()
    }

    /// Sets the bundle status reported in heartbeats. A change triggers an immediate heartbeat.
    pub fn report(&self, status: v1::BundleStatus) {
        self.status
            .send_if_modified(|current| current.replace(status) != *current);
    }
}

#[derive(Debug)]
pub(super) struct Worker {
    spool: Spool,
    fallback: Option<Fallback>,
    state_machine: StateMachine,
    send_windows: [SendWindow; 3],
    members: KnownMembers,
    state_file: StateFile,
    /// What the member on the current connection has announced.
    member_capabilities: Vec<String>,
    inbox: mpsc::Receiver<WorkerCommand>,
    /// Non-critical alerts have their own queue so that a flood can't delay critical alerts or
    /// acks.
    bulk: mpsc::Receiver<Vec<OutgoingAlert>>,
    connection: mpsc::Sender<ConnectionCommand>,
    status: SharedStatus,
    stats: Stats,
    attempt: Attempt,
    report: NodeReport,
    activity: Option<PendingActivity>,
    node_addresses: NodeAddresses,
    handler: SharedHandler,
    bundles: BundleExchange,
    bundle_status: watch::Receiver<Option<v1::BundleStatus>>,
    /// Callers waiting for a flush, and their deadlines.
    flushes: Vec<(Instant, oneshot::Sender<u64>)>,
    next_sync_at: Instant,
    has_unsynced_critical: bool,
    /// The most recently logged rejection reason. Cleared by an ack.
    logged_rejection: Option<String>,
    /// Whether the aggregator belongs to a cluster that was replaced.
    is_cluster_replaced: bool,
    has_sent_goodbye: bool,
    agent_version: String,
    boot_id: String,
    kernel_release: String,
}

/// The status fields that the worker tracks itself.
#[derive(Debug)]
struct Stats {
    sent: u64,
    retransmitted: u64,
    connections: u64,
    rejected_batches: u64,
    unknown_messages: u64,
    connection: ConnectionState,
}

impl Worker {
    pub(super) fn new(
        spool: Spool,
        fallback: Option<Fallback>,
        config: &UplinkConfig,
        inbox: mpsc::Receiver<WorkerCommand>,
        bulk: mpsc::Receiver<Vec<OutgoingAlert>>,
        connection: mpsc::Sender<ConnectionCommand>,
    ) -> Self {
        let now = Instant::now();
        let stats = Stats {
            sent: 0,
            retransmitted: 0,
            connections: 0,
            rejected_batches: 0,
            unknown_messages: 0,
            connection: ConnectionState::Disconnected { reason: None },
        };
        let bundles = BundleExchange::default();

        let members = KnownMembers::in_directory(&config.spool.directory);
        let addresses = Addresses::new(config.aggregators.clone(), members.read(), rand::random());
        let state_machine = StateMachine::new(addresses, Jitter::from_bits(rand::random()), now);

        Self {
            status: Arc::new(Mutex::new(stats.status(&spool, &state_machine, now))),
            spool,
            fallback,
            state_machine,
            send_windows: [SendWindow::INITIAL; 3],
            members,
            state_file: StateFile::create(&config.spool.directory),
            member_capabilities: Vec::new(),
            inbox,
            bulk,
            connection,
            stats,
            attempt: Attempt(0),
            report: NodeReport::default(),
            activity: None,
            node_addresses: NodeAddresses::default(),
            handler: SharedHandler::default(),
            bundle_status: bundles.status.subscribe(),
            bundles,
            flushes: Vec::new(),
            next_sync_at: now + SYNC_INTERVAL,
            has_unsynced_critical: false,
            logged_rejection: None,
            is_cluster_replaced: false,
            has_sent_goodbye: false,
            agent_version: config.agent_version.clone(),
            boot_id: config.boot_id.clone(),
            kernel_release: config.kernel_release.clone(),
        }
    }

    pub(super) fn status(&self) -> SharedStatus {
        Arc::clone(&self.status)
    }

    pub(super) fn handler(&self) -> SharedHandler {
        self.handler.clone()
    }

    pub(super) fn bundles(&self) -> BundleExchange {
        self.bundles.clone()
    }

    /// Runs until the last [`UplinkHandle`](super::UplinkHandle) is dropped, then appends the
    /// queued alerts and syncs the spool.
    pub(super) async fn run(mut self) {
        loop {
            if self.spool.is_idle() {
                self.next_sync_at = Instant::now() + IDLE_INTERVAL;
            }
            let wake_at = self.wake_at(Instant::now());
            tokio::select! {
                biased;
                command = self.inbox.recv() => match command {
                    Some(command) => self.handle_all(command),
                    None => break,
                },
                Some(alerts) = self.bulk.recv() => self.spool.append(&alerts, Instant::now()),
                () = tokio::time::sleep_until(wake_at.into()) => {}
            }
            self.append_bulk(BULK_ALERTS_PER_ITERATION_MAX);

            let now = Instant::now();
            self.sync(now);
            if self.bundle_status.borrow_and_update().has_changed() {
                self.apply(Input::StatusChanged, now);
            }
            self.send_all(now);
            self.send_activity();
            if let Some(fallback) = &mut self.fallback {
                fallback.tick(&mut self.spool, now);
            }
            self.complete_flushes(now);
            self.publish_status(now);
        }

        self.sync_all();
        let counts = self.spool.counts();
        tracing::info!(
            pending = counts.pending,
            acked = counts.acked,
            "closed spool"
        );
    }

    fn wake_at(&self, now: Instant) -> Instant {
        let flush = self.flushes.iter().map(|(deadline, _)| *deadline).min();
        let tick_at = if self.has_sent_goodbye {
            self.next_sync_at
        } else {
            self.state_machine.next_tick(now)
        };
        let wake_at = self.next_sync_at.min(tick_at);
        flush.map_or(wake_at, |flush| flush.min(wake_at))
    }

    /// Handles up to a full queue of commands, so that one fsync covers all their critical alerts.
    fn handle_all(&mut self, first: WorkerCommand) {
        self.handle(first);
        for _ in 1..COMMANDS_MAX {
            let Ok(command) = self.inbox.try_recv() else {
                break;
            };
            self.handle(command);
        }
    }

    /// Appends queued non-critical alerts until `limit` is reached.
    fn append_bulk(&mut self, mut limit: usize) {
        while limit > 0
            && let Ok(alerts) = self.bulk.try_recv()
        {
            limit = limit.saturating_sub(alerts.len());
            self.spool.append(&alerts, Instant::now());
        }
    }

    fn handle(&mut self, command: WorkerCommand) {
        let now = Instant::now();
        match command {
            WorkerCommand::AppendCritical(alerts) => {
                self.has_unsynced_critical = true;
                self.spool.append(&alerts, now);
            }
            WorkerCommand::Report(report) => {
                // The cluster needs the new rule descriptions right away, because its notifications
                // include the advice from each rule.
                if report.rules_description != self.report.rules_description {
                    self.apply(Input::StatusChanged, now);
                }
                self.report = report;
            }
            WorkerCommand::SendActivity(activity) => self.queue_activity(activity),
            WorkerCommand::Connection { attempt, event } if attempt == self.attempt => {
                self.handle_event(event, now)
            }
            WorkerCommand::Connection { .. } => {}
            WorkerCommand::Sync(done) => {
                self.sync_all();
                let counts = self.spool.counts();
                done.send(!counts.is_disk_failing || counts.pending == 0)
                    .unwrap_or_default();
            }
            WorkerCommand::Flush { deadline, done } => {
                self.sync_all();
                self.flushes.push((deadline, done));
            }
            WorkerCommand::Goodbye { cause, done } => {
                self.has_sent_goodbye = true;
                self.send_to_connection(ConnectionCommand::Goodbye {
                    attempt: self.attempt,
                    cause,
                    done,
                });
            }
        }
    }

    /// Updates the connection status and forwards the event to the state machine.
    fn handle_event(&mut self, event: ConnectionEvent, now: Instant) {
        match event {
            ConnectionEvent::Enrolled { members } => {
                self.members.write(&members);
                self.apply(Input::Members { addresses: members }, now);
            }
            ConnectionEvent::Connected { name } => {
                self.state_file.write(&RunningState::Connected { name });
                self.stats.connections += 1;
                self.is_cluster_replaced = false;
                self.member_capabilities.clear();
                if let ConnectionState::Connecting { address } = &self.stats.connection {
                    tracing::info!(%address, "connected to aggregator");
                    self.stats.connection = ConnectionState::Connected {
                        address: address.clone(),
                    };
                }
                self.apply(Input::Connected, now);
            }
            ConnectionEvent::Disconnected { .. } if self.has_sent_goodbye => {
                self.stats.connection = ConnectionState::Disconnected { reason: None };
            }
            ConnectionEvent::Disconnected { reason } => {
                tracing::warn!(%reason, "not connected to any aggregator, keeping alerts in the spool");
                self.state_file.write(&RunningState::Disconnected {
                    reason: reason.clone(),
                });
                self.stats.connection = ConnectionState::Disconnected {
                    reason: Some(reason),
                };
                let jitter = Jitter::from_bits(rand::random());
                self.apply(Input::Disconnected { jitter }, now);
            }
            // A flush means that the agent is stopping, and needs its connection for the goodbye.
            ConnectionEvent::ProbeSucceeded { .. }
                if self.has_sent_goodbye || !self.flushes.is_empty() => {}
            // Moving to another member would lose the response to a running request.
            ConnectionEvent::ProbeSucceeded { .. } if !self.handler.is_idle() => {}
            ConnectionEvent::ProbeSucceeded { address } => {
                self.apply(Input::ProbeSucceeded { address }, now);
            }
            ConnectionEvent::UnknownMessage => self.stats.unknown_messages += 1,
            ConnectionEvent::Response(response) => {
                if let Some(input) = self.handle_response(*response) {
                    self.apply(input, now);
                }
            }
        }
    }

    /// Handles an aggregator response and returns the resulting state machine input, if any.
    /// Invalid responses are ignored.
    fn handle_response(&mut self, response: forward_response::Kind) -> Option<Input> {
        if self.is_cluster_replaced {
            // This aggregator's cluster was replaced by a recovered or restored one, so the
            // connection is already being closed.
            return None;
        }

        match response {
            forward_response::Kind::Ack(ack) => {
                let Some(stream) = stream_id(&ack.spool_id, ack.generation, ack.lane) else {
                    tracing::warn!(?ack, "ignoring ack for an invalid stream");
                    return None;
                };
                let through = Sequence(ack.sequence);
                let unverified_time = ack.unverified_time_unix_nanos.map(Timestamp);
                if self
                    .spool
                    .conflicts_with_ack(stream, through, unverified_time)
                {
                    let reason = "the cluster has different alerts with the same IDs; this machine was \
                         probably reverted, cloned or renamed";
                    return Some(self.resolve_conflict(stream, reason));
                }

                self.logged_rejection = None;
                self.send_windows[stream.lane.index()] = SendWindow::new(ack.window_bytes as usize);
                Some(Input::Acked { stream, through })
            }
            forward_response::Kind::Retry(retry) if retry.is_conflict => {
                let stream = stream_id(&retry.spool_id, retry.generation, retry.lane)?;
                Some(self.resolve_conflict(stream, &retry.reason))
            }
            forward_response::Kind::Retry(retry) => {
                self.stats.rejected_batches += 1;
                self.log_rejection(&retry);

                // On the wire, 0 means that no particular sequence number is expected.
                Some(Input::Rejected {
                    lane: Lane::from_number(retry.lane)?,
                    stream: stream_id(&retry.spool_id, retry.generation, retry.lane),
                    pause: Duration::from_millis(retry.delay_millis),
                    expected: (retry.expected_sequence > 0)
                        .then_some(Sequence(retry.expected_sequence)),
                })
            }
            forward_response::Kind::Members(members) => {
                // The spool rejects clusters that are known to have been replaced.
                self.is_cluster_replaced = !self
                    .spool
                    .accept_cluster(&members.cluster_id, &members.ancestors);
                if self.is_cluster_replaced {
                    Some(Input::ClusterReplaced)
                } else {
                    self.members.write(&members.addresses);
                    self.member_capabilities = members.capabilities;
                    Some(Input::Members {
                        addresses: members.addresses,
                    })
                }
            }
            forward_response::Kind::UseBundle(request) => {
                self.bundles.requested.send_replace(Some(request));
                None
            }
            forward_response::Kind::SendRules(v1::SendRules {}) => {
                self.send_rules();
                None
            }
            forward_response::Kind::ActivityAck(ack) => {
                let attempt = Some(self.attempt);
                let activity = self
                    .activity
                    .take_if(|pending| pending.sent_on == attempt)?;
                // Fails harmlessly if the journal has stopped.
                activity.reply.send(ack.outcome()).unwrap_or_default();
                None
            }
            // The connection handles requests itself.
            forward_response::Kind::Request(_) => None,
        }
    }

    /// Assigns new IDs to a stream's unacked alerts, because the cluster may have different alerts
    /// under the current IDs. Returns the input that makes the state machine resend the unacked
    /// alerts.
    fn resolve_conflict(&mut self, stream: StreamId, reason: &str) -> Input {
        tracing::warn!(%stream, reason, "resending unacked alerts with new IDs");
        self.stats.rejected_batches += 1;
        self.spool.rename(stream);
        Input::Rejected {
            lane: stream.lane,
            stream: Some(stream),
            pause: Duration::ZERO,
            expected: None,
        }
    }

    /// Sends the rule set description, unless it is too large.
    fn send_rules(&mut self) {
        let description = self.report.rules_description.clone();
        if description.len() > RULES_BYTES_MAX {
            tracing::debug!(
                bytes = description.len(),
                "rule set is too large for the cluster to display"
            );
        } else {
            self.send_request(forward_request::Kind::Rules(v1::Rules { description }));
        }
    }

    /// Logs a rejection. Repeats of the same reason are logged at debug level until the next ack,
    /// because a busy cluster rejects many batches per second.
    fn log_rejection(&mut self, retry: &v1::Retry) {
        let v1::Retry {
            lane,
            reason,
            expected_sequence: expected,
            ..
        } = retry;
        if self.logged_rejection.as_ref() == Some(reason) {
            tracing::debug!(lane, %reason, expected, "aggregator rejected a batch, retrying");
        } else {
            tracing::warn!(lane, %reason, expected, "aggregator rejected a batch, retrying");
            self.logged_rejection = Some(reason.clone());
        }
    }

    /// Syncs critical alerts to disk before they are sent, and all others within [`SYNC_INTERVAL`].
    fn sync(&mut self, now: Instant) {
        if std::mem::take(&mut self.has_unsynced_critical) {
            self.spool.sync(Lane::Critical, now);
        }

        // The deadline may have been set while the spool was idle.
        self.next_sync_at = self.next_sync_at.min(now + SYNC_INTERVAL);
        if now >= self.next_sync_at {
            self.next_sync_at = now + SYNC_INTERVAL;
            self.spool.sync(Lane::Important, now);
            self.spool.sync(Lane::Rest, now);
            self.spool.checkpoint();
        }
    }

    fn sync_all(&mut self) {
        self.append_bulk(usize::MAX);
        let now = Instant::now();
        for lane in Lane::ALL {
            self.spool.sync(lane, now);
        }
        self.has_unsynced_critical = false;
        self.spool.checkpoint();
    }

    /// Sends batches until each lane has either a full send window or nothing to send.
    fn send_all(&mut self, now: Instant) {
        // A heartbeat after the goodbye would mark the agent as connected again.
        while !self.has_sent_goodbye {
            let unsent =
                Lane::ALL.map(|lane| self.has_room(lane) && self.spool.has_unsent(lane, now));
            if !self.apply(Input::Tick { unsent }, now) {
                break;
            }
        }

        // A lane that is idle, paused or disconnected gives up its window. Otherwise, an event that
        // affects the whole fleet would make all agents send full windows at once.
        for lane in Lane::ALL {
            if self.state_machine.unacked_batches(lane) == 0 {
                self.send_windows[lane.index()] = SendWindow::INITIAL;
            }
        }
    }

    fn member_supports(&self, capability: &str) -> bool {
        self.member_capabilities
            .iter()
            .any(|name| name == capability)
    }

    fn has_room(&self, lane: Lane) -> bool {
        self.state_machine.unacked_batches(lane) < self.send_windows[lane.index()].batches()
    }

    /// Queues journal activity behind the alerts received so far, so that the alert that opens an
    /// incident reaches the cluster before that incident's activity. The activity doesn't wait for
    /// later alerts, so a steady stream of alerts can't starve it.
    fn queue_activity(&mut self, mut activity: PendingActivity) {
        for _ in 0..self.bulk.len() {
            self.append_bulk(1);
        }
        let counts = self.spool.counts();
        activity.after_alerts = counts.recovered + counts.spooled;
        self.activity = Some(activity);
    }

    /// Sends the queued activity once the alerts ahead of it are no longer pending.
    fn send_activity(&mut self) {
        if !self.member_supports(capability::ACTIVITY) {
            return;
        }
        let Some(activity) = &mut self.activity else {
            return;
        };
        let is_connected = matches!(self.stats.connection, ConnectionState::Connected { .. })
            && !self.is_cluster_replaced
            && !self.has_sent_goodbye;
        let counts = self.spool.counts();
        let settled = (counts.recovered + counts.spooled).saturating_sub(counts.pending);

        if is_connected
            && settled >= activity.after_alerts
            && activity.sent_on != Some(self.attempt)
        {
            activity.sent_on = Some(self.attempt);
            let message = activity.message.clone();
            self.send_request(forward_request::Kind::Activity(message));
        }
    }

    /// Feeds `input` to the state machine and executes the resulting commands. Returns whether one
    /// of them was [`Command::Send`], in which case there may be more to send.
    fn apply(&mut self, input: Input, now: Instant) -> bool {
        let commands = self.state_machine.handle(input, now);
        let has_sent = commands
            .iter()
            .any(|command| matches!(command, Command::Send(_)));
        for command in commands {
            self.execute(command, now);
        }
        has_sent
    }

    fn execute(&mut self, command: Command, now: Instant) {
        match command {
            Command::Connect { address } => {
                if matches!(self.stats.connection, ConnectionState::Connected { .. }) {
                    tracing::info!(%address, "moving to another member to balance the load");
                    self.send_to_connection(ConnectionCommand::Disconnect {
                        attempt: self.attempt,
                    });
                }

                // Number each attempt so that stale messages about an earlier connection can be
                // ignored.
                self.attempt = Attempt(self.attempt.0 + 1);
                self.stats.connection = ConnectionState::Connecting {
                    address: address.clone(),
                };
                let hello = self.hello();
                self.send_to_connection(ConnectionCommand::Connect {
                    attempt: self.attempt,
                    address,
                    hello,
                });
            }
            Command::Probe { address } => self.send_to_connection(ConnectionCommand::Probe {
                attempt: self.attempt,
                address,
            }),
            Command::Disconnect { reason } => {
                tracing::warn!(%reason, "disconnecting from aggregator");
                self.send_to_connection(ConnectionCommand::Disconnect {
                    attempt: self.attempt,
                });
            }
            Command::Send(lane) => {
                let limits = BatchLimits {
                    items_max: BATCH_ITEMS_MAX,
                    bytes_max: self.send_windows[lane.index()].batch_bytes(),
                };
                if let Some(batch) = self.spool.next_batch(lane, limits, now) {
                    self.send_batch(batch, now);
                }
            }
            Command::SendHeartbeat => {
                let heartbeat = self.heartbeat();
                self.send_request(forward_request::Kind::Heartbeat(heartbeat));
            }
            Command::Ack { stream, through } => {
                self.spool.ack(stream, through);
            }
            Command::RewindToExpected { stream, sequence } => {
                self.spool.rewind_to_expected(stream, sequence)
            }
            Command::Rewind(lane) => self.spool.rewind(lane),
        }
    }

    fn send_batch(&mut self, batch: Batch, now: Instant) {
        self.stats.sent += batch.alerts;
        self.stats.retransmitted += batch.retransmitted;
        self.state_machine.handle(
            Input::Sent {
                stream: batch.stream,
                end: batch.end,
            },
            now,
        );
        self.send_request(forward_request::Kind::Batch(v1::Batch {
            spool_id: batch.stream.spool.0.to_vec().into(),
            generation: batch.stream.generation.0,
            lane: batch.stream.lane.number(),
            first_sequence: batch.first.0,
            previous_time_unix_nanos: batch.previous_time.map(|time| time.0),
            final_sequence: batch.final_sequence.map(|sequence| sequence.0),
            items: batch.items,
        }));
    }

    fn send_request(&mut self, kind: forward_request::Kind) {
        let request = Box::new(v1::ForwardRequest { kind: Some(kind) });
        self.send_to_connection(ConnectionCommand::Request {
            attempt: self.attempt,
            request,
        });
    }

    fn send_to_connection(&mut self, command: ConnectionCommand) {
        // The queue can't fill up, because each lane has only a few batches in flight. Even if a
        // batch were lost, it would be resent after the ack timeout.
        if let Err(error) = self.connection.try_send(command) {
            tracing::error!(%error, "failed to send a command to the connection");
        }
    }

    fn hello(&self) -> v1::Hello {
        v1::Hello {
            agent_version: self.agent_version.clone(),
            boot_id: self.boot_id.clone(),
            spool_id: self.spool.id().0.to_vec().into(),
            generation: self.spool.generation().0,
            kernel_release: self.kernel_release.clone(),
            // Filled in by the connection before it sends the hello.
            capabilities: capability::supported(),
        }
    }

    fn heartbeat(&mut self) -> v1::Heartbeat {
        let since_epoch = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let report = self.report.clone();

        // The first heartbeat can precede the first `NodeReport`. Leave the digest empty in that
        // case, so that the cluster doesn't waste a request for the rules. The cluster makes at
        // most two such requests per agent per minute.
        let rules_description_sha256 = if report.rules_description.is_empty() {
            String::new()
        } else {
            description_sha256(&report.rules_description)
        };

        v1::Heartbeat {
            time_unix_nanos: u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX),
            events_total: report.events_total,
            lost_total: report.lost_total,
            alerts_total: self.spool.counts().spooled,
            capabilities: report.capabilities,
            rules_sha256: report.rules_sha256,
            rules_description_sha256,
            bpf_programs_sha256: report.bpf_programs_sha256,
            is_response_suspended: report.is_response_suspended,
            watches_version: report.watches_version,
            not_monitored: report
                .not_monitored
                .into_iter()
                .map(str::to_owned)
                .collect(),
            dropped_by_class: report
                .dropped_by_class
                .into_iter()
                .map(|(class, dropped)| v1::ClassDrops {
                    class: class.to_owned(),
                    dropped,
                })
                .collect(),
            // Filled in by the connection.
            checks: Vec::new(),
            addresses: self.node_addresses.get(Instant::now()),
            bundle: self.bundle_status.borrow().clone(),
        }
    }

    /// Completes each flush once no alerts are pending or its deadline has passed.
    fn complete_flushes(&mut self, now: Instant) {
        if self.flushes.is_empty() {
            return;
        }

        let pending = self.spool.counts().pending;
        let (completed, waiting): (Vec<_>, Vec<_>) = self
            .flushes
            .drain(..)
            .partition(|(deadline, _)| pending == 0 || now >= *deadline);
        self.flushes = waiting;
        if completed.is_empty() {
            return;
        }

        // The process exits after a flush, so alerts that are only in memory must be written now.
        if let Some(fallback) = &mut self.fallback {
            fallback.finish(&mut self.spool, now);
        }
        self.spool.persist_memory_segments();
        self.spool.checkpoint();

        let pending = self.spool.counts().pending;
        for (_, done) in completed {
            // The caller may have timed out.
            done.send(pending).unwrap_or_default();
        }
    }

    fn publish_status(&self, now: Instant) {
        let status = self.stats.status(&self.spool, &self.state_machine, now);
        *self.status.lock() = status;
    }
}

impl Stats {
    fn status(&self, spool: &Spool, state_machine: &StateMachine, now: Instant) -> UplinkStatus {
        UplinkStatus {
            spool: spool.counts(),
            sent: self.sent,
            retransmitted: self.retransmitted,
            reconnects: self.connections.saturating_sub(1),
            rejected_batches: self.rejected_batches,
            unknown_messages: self.unknown_messages,
            connection: self.connection.clone(),
            last_contact_at: state_machine.last_contact_at(),
            last_progress_at: now,
        }
    }
}

fn stream_id(spool: &[u8], generation: u32, lane: u32) -> Option<StreamId> {
    Some(StreamId {
        spool: SpoolId::from_slice(spool).ok()?,
        generation: Generation(generation),
        lane: Lane::from_number(lane)?,
    })
}
