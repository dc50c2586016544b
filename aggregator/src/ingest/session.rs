//! Serves one agent's gRPC stream. Alert batches are submitted as they arrive, and responses are
//! sent in the same order.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{FuturesOrdered, StreamExt as _};
use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_history::{Lookup, Replica};
use tiercel_http_server::CloseWatcher;
use tiercel_panic::{contain, plant};
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use tiercel_proto::error::Chain;
use tiercel_proto::{SendWindow, v1};
use tiercel_raft::{AdmitResult, ProposeError};
use tiercel_state::{AgentReport, BatchReply, HeartbeatReport, Presence, State, StopCause};
use tiercel_tls::Peer;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::{debug, info, trace, warn};

use super::admission::{Rejection, is_replaced, is_revoked};
use super::bundles::{BundleSync, PendingStatus, limit_status};
use super::parse_queue::{BatchOutline, ParseQueue, decode_batch};
use super::settings::ReportedSettings;
use super::submit::AlertSubmitter;
use super::{EarlierBatch, activity, heartbeats, rules};
use crate::grpc::{self, MessageReader};
use crate::history::Peers;
use crate::requests::Registration;

/// The maximum number of in-flight batches per agent. At this limit, we stop reading the stream to
/// apply backpressure.
const IN_FLIGHT_BATCHES_MAX: usize = 32;

/// How long an agent waits before resending a deferred batch, by cause.
const ELECTION_RETRY_DELAY: Duration = Duration::from_millis(100);
const UNAVAILABLE_RETRY_DELAY: Duration = Duration::from_millis(500);
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(200);
const UNKNOWN_OUTCOME_RETRY_DELAY: Duration = Duration::from_millis(100);
const FULL_RETRY_DELAY: Duration = Duration::from_secs(30);
const NO_DELAY: Duration = Duration::ZERO;

/// The retry delay for non-critical batches grows with the number of agents to stay below this
/// rate, so that a large fleet's retries don't take the CPU time that an election needs.
const RETRIES_PER_SECOND_MAX: u64 = 2_500;

/// The maximum size of a `Hello`, which is kept for the life of the stream.
const HELLO_BYTES_MAX: usize = 4 << 10;

/// How long an agent can go without reading responses before its stream is closed. The timeout is
/// needed because revocations aren't checked while a send is blocked.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for the connection to close after its stream does. This can be short, because a
/// failed connection closes at the same time as its streams.
const CONNECTION_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reasons for making an agent resend alerts under new IDs. The reason is logged by both the agent
/// and this member.
const ID_CONFLICT: &str = "the batch's IDs are already used by other alerts; the machine was probably reverted, cloned \
     or renamed";
const UNCONFIRMED: &str = "cannot verify alerts from an earlier run because the history is incomplete, unreadable or \
     too slow; they may be stored twice";

type Response = Result<v1::ForwardResponse, Status>;

/// One connected agent.
pub(super) struct Session {
    submitter: AlertSubmitter,
    parse_queue: ParseQueue,
    history: Replica<Peers>,
    peer: Peer,
    agent: Text,
    responses: mpsc::Sender<Response>,
    in_flight: FuturesOrdered<BoxFuture<'static, Response>>,
    /// The pending activity ack. Kept separate so that it doesn't block alert acks.
    pending_activity: Option<BoxFuture<'static, v1::ForwardResponse>>,
    /// Lets the API send requests to this agent. `None` once the stream has closed.
    registration: Option<Registration>,
    /// The list of members that was last sent to the agent.
    members: v1::Members,
    hello: v1::Hello,
    /// The agent's status as of its last heartbeat.
    report: AgentReport,
    /// `None` before the first heartbeat and after `Goodbye`.
    last_heartbeat_at: Option<Instant>,
    rules_requested: bool,
    /// Passes the latest bundle status to [`BundleSync`].
    bundle_status: watch::Sender<PendingStatus>,
    /// The most recent task spawned by `sync_settings`.
    settings_task: Option<JoinHandle<()>>,
}

/// The lane that a response refers to.
#[derive(Debug, Clone)]
struct LaneAddress {
    spool_id: Bytes,
    generation: u32,
    lane: u32,
}

impl Session {
    pub(super) fn new(
        submitter: AlertSubmitter,
        parse_queue: ParseQueue,
        history: Replica<Peers>,
        peer: Peer,
        responses: mpsc::Sender<Response>,
    ) -> Self {
        let agent = peer.identity.name().into();
        Self {
            registration: Some(submitter.agent_requests().register(&agent, &responses)),
            pending_activity: None,
            submitter,
            parse_queue,
            history,
            agent,
            peer,
            responses,
            in_flight: FuturesOrdered::new(),
            members: v1::Members::default(),
            hello: v1::Hello::default(),
            report: AgentReport::default(),
            last_heartbeat_at: None,
            rules_requested: false,
            bundle_status: watch::Sender::default(),
            settings_task: None,
        }
    }

    /// Serves the stream until the agent closes it or this member shuts down. Responds to in-flight
    /// batches before returning.
    pub(super) async fn run(
        mut self,
        requests: MessageReader,
        connection: Option<CloseWatcher>,
        stop: CancellationToken,
    ) {
        self.submitter
            .cluster
            .connected_agents()
            .fetch_add(1, Ordering::Relaxed);
        let bundles = BundleSync {
            cluster: self.submitter.cluster.clone(),
            agent: self.agent.clone(),
            responses: self.responses.downgrade(),
            permits: self.submitter.bundle_permits.clone(),
        };
        tokio::spawn(bundles.run(self.bundle_status.subscribe()));

        let result = self.serve(requests, stop).await;
        self.registration = None;
        self.pending_activity = None;
        self.submitter
            .cluster
            .connected_agents()
            .fetch_sub(1, Ordering::Relaxed);

        match result {
            Ok(()) => info!(agent = &*self.agent, "agent disconnected"),
            Err(status) => {
                warn!(
                    agent = &*self.agent,
                    error = status.message(),
                    "closed agent stream"
                );
                // The agent may have disconnected.
                drop(self.responses.send(Err(status)).await);
            }
        }

        if let Some(connection) = connection {
            self.report_if_vanished(connection).await;
        }
    }

    /// Notifies the leader if the stream closed because the whole node went away, not just the
    /// agent.
    async fn report_if_vanished(self, connection: CloseWatcher) {
        let Some(heartbeat_at) = self.last_heartbeat_at else {
            return;
        };
        let mut heartbeat = self.heartbeat(Presence::Vanished);

        // The connection can't close while the response stream is open.
        let submitter = self.submitter.clone();
        drop(self);
        let has_vanished = timeout(
            CONNECTION_CLOSE_TIMEOUT,
            connection.client_became_unreachable(),
        )
        .await;

        // Timestamp the report one second after the last heartbeat so that it supersedes that
        // heartbeat. A much later timestamp would extend the agent's timeout.
        if has_vanished == Ok(true) {
            let age = heartbeat_at
                .elapsed()
                .saturating_sub(Duration::from_secs(1));
            heartbeat.age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            submitter
                .heartbeats()
                .record(vec![heartbeat], Instant::now());
        }
    }

    /// Handles the agent's requests until the stream closes or the agent is revoked.
    async fn serve(
        &mut self,
        mut requests: MessageReader,
        stop: CancellationToken,
    ) -> Result<(), Status> {
        // After the last request, keep going until every batch has a response.
        let mut ended = false;
        let mut membership = self.submitter.membership();
        let mut revocations = self.submitter.cluster.revocations_version();

        // Force an initial revocation check.
        revocations.mark_changed();

        while !ended || !self.in_flight.is_empty() {
            tokio::select! {
                // Check for revocations before handling any request.
                biased;
                Ok(()) = revocations.changed() => if is_revoked(&self.submitter.cluster, &self.peer) {
                    // Record a revoked agent as stopped so that it can rejoin immediately.
                    self.record_heartbeat(Presence::Stopping(StopCause::Unspecified));
                    return Err(Rejection::Revoked.into());
                } else if is_replaced(&self.submitter.cluster, &self.peer) {
                    return Err(Rejection::Replaced.into());
                },
                Some(response) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    let sent = self.responses.send_timeout(Ok(response?), SEND_TIMEOUT);
                    if sent.await.is_err() {
                        return Ok(());
                    }
                }
                Some(response) = OptionFuture::from(self.pending_activity.as_mut()) => {
                    self.pending_activity = None;
                    let sent = self.responses.send_timeout(Ok(response), SEND_TIMEOUT);
                    if sent.await.is_err() {
                        return Ok(());
                    }
                }
                () = stop.cancelled(), if !ended => ended = true,
                // Push membership changes even to idle agents. Otherwise, all the members that an
                // agent knows about could be replaced before the agent gets a new list.
                Ok(()) = membership.changed() => self.send_members(),
                request = requests.next(), if !ended && self.in_flight.len() < IN_FLIGHT_BATCHES_MAX => {
                    match request {
                        Ok(Some(request)) => self.handle_contained(request)?,
                        Err(status) => {
                            debug!(agent = &*self.agent, error = %Chain(&status), "connection to agent failed");
                            ended = true;
                        }
                        Ok(None) => ended = true,
                    }
                }
            }
        }
        Ok(())
    }

    /// Fails if this member is stuck, and therefore misses new routes and revocations. A revoked
    /// agent could omit its heartbeats, so other requests need this check too.
    fn ensure_not_stuck(&self) -> Result<(), Status> {
        if self.submitter.cluster.is_stuck() {
            return Err(Status::unavailable(
                "this member has stopped applying the log; connect to another member",
            ));
        }
        Ok(())
    }

    /// A panic closes only this agent's stream.
    fn handle_contained(&mut self, encoded: Bytes) -> Result<(), Status> {
        let agent = self.agent.clone();
        contain(format_args!("message from {agent}"), || {
            self.handle(encoded)
        })
        .map_err(|panicked| Status::internal(panicked.to_string()))?
    }

    fn handle(&mut self, encoded: Bytes) -> Result<(), Status> {
        if let Some(outline) = BatchOutline::from_request(encoded.clone()) {
            self.ensure_not_stuck()?;
            return self.submit(outline, encoded);
        }

        let request: v1::ForwardRequest = grpc::decode(&encoded)?;
        if !matches!(request.kind, Some(v1::forward_request::Kind::Goodbye(_))) {
            self.ensure_not_stuck()?;
        }

        match request.kind {
            Some(v1::forward_request::Kind::Hello(_)) if encoded.len() > HELLO_BYTES_MAX => {
                Err(Status::invalid_argument("hello message is too large"))
            }
            Some(v1::forward_request::Kind::Hello(hello)) => self.handle_hello(hello),
            Some(v1::forward_request::Kind::Batch(_)) => {
                Err(Status::invalid_argument("batch is malformed"))
            }
            Some(v1::forward_request::Kind::Heartbeat(heartbeat)) => {
                self.handle_heartbeat(heartbeat)
            }
            Some(v1::forward_request::Kind::Goodbye(goodbye)) => {
                let cause = match goodbye.cause() {
                    v1::goodbye::Cause::Unspecified => StopCause::Unspecified,
                    v1::goodbye::Cause::Reboot => StopCause::Reboot,
                    v1::goodbye::Cause::PowerOff => StopCause::PowerOff,
                };
                info!(agent = &*self.agent, ?cause, "agent is shutting down");
                self.record_heartbeat(Presence::Stopping(cause));
                Ok(())
            }
            Some(v1::forward_request::Kind::Rules(v1::Rules { description })) => {
                self.handle_rules(description);
                Ok(())
            }
            Some(v1::forward_request::Kind::Activity(activity)) => self.store_activity(activity),
            Some(v1::forward_request::Kind::Response(response)) => {
                if response.kind.is_none() {
                    self.submitter.metrics.unknown_messages.increment(1);
                }
                if let Some(registration) = &self.registration {
                    registration.receive(response);
                }
                Ok(())
            }
            None => {
                self.submitter.metrics.unknown_messages.increment(1);
                Ok(())
            }
        }
    }

    fn store_activity(&mut self, activity: v1::Activity) -> Result<(), Status> {
        if self.pending_activity.is_some() {
            let reason = "the previous activity message is still in flight";
            return Err(Status::invalid_argument(reason));
        }
        if activity::is_too_large(&activity) {
            return Err(Status::invalid_argument("activity message is too large"));
        }

        // Use a separate task so that the permit taken by `activity::store` is released even if the
        // agent stops reading its stream.
        let stream_closed = CancellationToken::new();
        let cancel_on_drop = stream_closed.clone().drop_guard();
        let submitter = self.submitter.clone();
        let agent = self.agent.clone();
        let task = tokio::spawn(async move {
            activity::store(&submitter, &agent, activity, stream_closed).await
        });
        let ack = task.map(move |outcome| {
            drop(cancel_on_drop);
            let outcome = outcome.unwrap_or_default().into();
            v1::ForwardResponse {
                kind: Some(v1::forward_response::Kind::ActivityAck(v1::ActivityAck {
                    outcome,
                })),
            }
        });
        self.pending_activity = Some(ack.boxed());
        Ok(())
    }

    fn handle_heartbeat(&mut self, heartbeat: v1::Heartbeat) -> Result<(), Status> {
        trace!(
            agent = &*self.agent,
            dropped = heartbeat.lost_total,
            "heartbeat"
        );
        self.report = heartbeats::report(&self.hello, &heartbeat);
        self.record_heartbeat(Presence::Running);

        self.send_members();
        self.request_rules();
        self.sync_settings(ReportedSettings {
            is_response_suspended: heartbeat.is_response_suspended,
            watches_version: heartbeat.watches_version,
        });
        let bundle = heartbeat
            .bundle
            .map(|status| limit_status(&self.agent, status));
        self.bundle_status.send_replace(Mutex::new(bundle));

        if self.submitter.heartbeats().is_cut_off(Instant::now()) {
            return Err(Status::unavailable(
                "this member cannot reach the leader; connect to another member",
            ));
        }
        Ok(())
    }

    /// Updates the agent's outdated settings, unless an update is already in flight.
    fn sync_settings(&mut self, reported: ReportedSettings) {
        let is_idle = self
            .settings_task
            .as_ref()
            .is_none_or(JoinHandle::is_finished);
        let is_outdated = |state: &State| !reported.updates(state).is_empty();
        if is_idle && self.submitter.cluster.read(is_outdated) {
            let task = reported.sync(self.submitter.clone(), self.agent.clone());
            self.settings_task = Some(tokio::spawn(task));
        }
    }

    /// Stores the agent's rules in the cluster. Ignores unsolicited rules.
    fn handle_rules(&mut self, description: bytes::Bytes) {
        if std::mem::take(&mut self.rules_requested) {
            let cluster = self.submitter.cluster.clone();
            let agent = self.agent.clone();
            tokio::spawn(rules::store(cluster, agent, description));
        }
    }

    /// Requests the agent's rules if the cluster doesn't have them. If the channel is full, a later
    /// heartbeat retries.
    fn request_rules(&mut self) {
        let sha256 = &self.report.rules_description_sha256;
        let cluster = &self.submitter.cluster;
        let is_known = cluster.read(|state| state.rule_sets().get(sha256).is_some());

        let requests = &self.submitter.rule_requests;
        if !sha256.is_empty() && !is_known && requests.try_acquire(&self.agent, Instant::now()) {
            let response = v1::ForwardResponse {
                kind: Some(v1::forward_response::Kind::SendRules(v1::SendRules {})),
            };
            self.rules_requested = self.responses.try_send(Ok(response)).is_ok();
        }
    }

    fn record_heartbeat(&mut self, presence: Presence) {
        let now = Instant::now();
        self.last_heartbeat_at = (presence == Presence::Running).then_some(now);
        let heartbeat = self.heartbeat(presence);
        self.submitter.heartbeats().record(vec![heartbeat], now);
    }

    fn heartbeat(&self, presence: Presence) -> HeartbeatReport {
        HeartbeatReport {
            agent: self.agent.clone(),
            age_ms: 0,
            report: self.report.clone(),
            presence,
            address: Some(self.peer.address),
        }
    }

    /// Sends the member list if it changed. If the channel is full, the next heartbeat retries.
    fn send_members(&mut self) {
        let members = self.submitter.members();
        if members == self.members {
            return;
        }
        let response = v1::ForwardResponse {
            kind: Some(v1::forward_response::Kind::Members(members.clone())),
        };
        if self.responses.try_send(Ok(response)).is_ok() {
            self.members = members;
        }
    }

    fn handle_hello(&mut self, hello: v1::Hello) -> Result<(), Status> {
        plant("session", &self.agent);

        let spool = SpoolId::from_slice(&hello.spool_id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let version = &hello.agent_version;
        let generation = Generation(hello.generation);
        let capabilities = &hello.capabilities;
        info!(agent = &*self.agent, version, ?capabilities, %spool, %generation, "agent connected");
        self.hello = hello;
        self.send_members();
        Ok(())
    }

    fn submit(&mut self, outline: BatchOutline, encoded: Bytes) -> Result<(), Status> {
        let spool = SpoolId::from_slice(&outline.spool_id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let lane = Lane::from_number(outline.lane)
            .ok_or_else(|| Status::invalid_argument(format!("invalid lane {}", outline.lane)))?;

        let windows = &self.submitter.windows;
        let reservation = windows.reserve(&self.agent, lane, &outline.items, encoded.len());
        let address = LaneAddress {
            spool_id: Bytes::copy_from_slice(&spool.0),
            generation: outline.generation,
            lane: lane.number(),
        };
        let Some(reservation) = reservation else {
            let outcome = address.batch_outcome(&self.agent, Err(ProposeError::Busy), None);
            let response = finish_batch(&self.submitter, outcome, lane, 0);
            self.in_flight
                .push_back(std::future::ready(Ok(response)).boxed());
            return Ok(());
        };
        let lane_bytes = reservation.lane_bytes;

        let submitter = self.submitter.clone();
        let agent = self.agent.clone();
        let submitted = self.parse_queue.run(lane, move || {
            let batch = decode_batch(&encoded, lane.number())?;
            let final_sequence = batch.final_sequence;
            let batch = submitter.parser.parse_batch(&agent, batch)?;
            let earlier = EarlierBatch::new(&batch, final_sequence);
            Ok::<_, Status>((submitter.submit_reserved(batch, reservation), earlier))
        });

        let submitter = self.submitter.clone();
        let agent = self.agent.clone();
        let history = self.history.clone();
        self.in_flight.push_back(
            async move {
                let submitted = submitted.await;
                let (admitted, earlier) =
                    submitted.map_err(|_| Status::internal("the parser has stopped"))??;

                let mut result = admitted.await;
                let mut lookup = None;
                if let Some(batch) = earlier {
                    let cluster = &submitter.cluster;
                    let acquire_lock = submitter.verification_locks.acquire(&agent);
                    // Boxed so that the other batches don't pay for this large future.
                    lookup =
                        Box::pin(batch.verify(&mut result, cluster, history, acquire_lock)).await;
                }

                let outcome = address.batch_outcome(&agent, result, lookup);
                Ok(finish_batch(&submitter, outcome, lane, lane_bytes))
            }
            .boxed(),
        );
        Ok(())
    }
}

/// A response, plus details for the metrics.
struct BatchOutcome {
    response: v1::ForwardResponse,
    busy: bool,
    outcome_unknown: bool,
    unconfirmed: bool,
}

/// Counts a batch's outcome, and adapts its response to this member's current load. `lane_bytes` is
/// how much the lane had in flight.
fn finish_batch(
    submitter: &AlertSubmitter,
    outcome: BatchOutcome,
    lane: Lane,
    lane_bytes: usize,
) -> v1::ForwardResponse {
    record_metrics(submitter, &outcome);

    let mut response = outcome.response;
    if let Some(v1::forward_response::Kind::Ack(ack)) = &mut response.kind {
        ack.window_bytes = submitter.windows.grant(lane, lane_bytes).bytes();
    } else if let Some(v1::forward_response::Kind::Retry(retry)) = &mut response.kind
        && lane != Lane::Critical
    {
        let agents = submitter.cluster.connected_agents().load(Ordering::Relaxed);
        retry.delay_millis += agents * 1_000 / RETRIES_PER_SECOND_MAX;
    }
    response
}

fn record_metrics(submitter: &AlertSubmitter, outcome: &BatchOutcome) {
    let metrics = &submitter.metrics;
    metrics.unconfirmed.increment(outcome.unconfirmed.into());
    if let Some(v1::forward_response::Kind::Ack(_)) = outcome.response.kind {
        return;
    }

    let deferred = if outcome.busy {
        &metrics.deferred_busy
    } else if outcome.outcome_unknown {
        &metrics.deferred_unknown_outcome
    } else {
        &metrics.deferred_other
    };
    deferred.increment(1);
}

impl LaneAddress {
    /// Converts a proposal result to a response for the agent. `lookup` is the result of the
    /// history lookup for a batch from an earlier run.
    fn batch_outcome(
        &self,
        agent: &str,
        result: Result<AdmitResult, ProposeError>,
        lookup: Option<Lookup>,
    ) -> BatchOutcome {
        let busy = matches!(result, Err(ProposeError::Busy));
        let outcome_unknown = matches!(result, Err(ProposeError::Unknown));
        let unconfirmed = lookup == Some(Lookup::Unknown);

        let kind = match result {
            Ok(_) if unconfirmed => self.conflict(agent, UNCONFIRMED),
            Ok(admitted) => self.response_for_reply(agent, &admitted),
            Err(error) => self.response_for_error(&error),
        };
        BatchOutcome {
            response: v1::ForwardResponse { kind: Some(kind) },
            busy,
            outcome_unknown,
            unconfirmed,
        }
    }

    /// Converts the state machine's reply for a committed batch to an ack or a retry request.
    fn response_for_reply(
        &self,
        agent: &str,
        admitted: &AdmitResult,
    ) -> v1::forward_response::Kind {
        match admitted.replies.first() {
            Some(BatchReply::Accepted { through }) => self.ack(*through, None, admitted),
            Some(BatchReply::Unverified {
                through,
                time_nanos,
            }) => self.ack(*through, Some(*time_nanos), admitted),
            Some(BatchReply::Gap { expected }) => {
                let retry = self.retry(
                    NO_DELAY,
                    format!("earlier alerts are missing, expected sequence {expected}"),
                );
                v1::forward_response::Kind::Retry(v1::Retry {
                    expected_sequence: expected.0,
                    ..retry
                })
            }
            Some(BatchReply::Conflict) => self.conflict(agent, ID_CONFLICT),
            Some(BatchReply::Full) => {
                warn!(agent, "rejected batch: spool limit reached");
                v1::forward_response::Kind::Retry(
                    self.retry(FULL_RETRY_DELAY, "spool limit reached".to_owned()),
                )
            }
            // Every batch should have a reply. Without one, the outcome is unknown.
            None => self.response_for_error(&ProposeError::Unknown),
        }
    }

    fn ack(
        &self,
        through: Sequence,
        unverified_time_unix_nanos: Option<u64>,
        admitted: &AdmitResult,
    ) -> v1::forward_response::Kind {
        v1::forward_response::Kind::Ack(v1::Ack {
            spool_id: self.spool_id.clone(),
            generation: self.generation,
            lane: self.lane,
            sequence: through.0,
            log_index: admitted.log_index,
            unverified_time_unix_nanos,
            window_bytes: SendWindow::INITIAL.bytes(),
        })
    }

    /// Instructs the agent to resend the lane's unacked alerts under new IDs.
    fn conflict(&self, agent: &str, reason: &str) -> v1::forward_response::Kind {
        warn!(agent, "rejected batch: {reason}");
        v1::forward_response::Kind::Retry(v1::Retry {
            is_conflict: true,
            ..self.retry(NO_DELAY, reason.to_owned())
        })
    }

    /// Instructs the agent to retry after a failed proposal, redirecting it to the leader if known.
    fn response_for_error(&self, error: &ProposeError) -> v1::forward_response::Kind {
        let delay = match error {
            ProposeError::NotLeader { .. } => ELECTION_RETRY_DELAY,
            ProposeError::NoQuorum { .. } | ProposeError::Stopping => UNAVAILABLE_RETRY_DELAY,
            ProposeError::Busy => BUSY_RETRY_DELAY,
            ProposeError::Unknown => UNKNOWN_OUTCOME_RETRY_DELAY,
        };
        let retry = self.retry(delay, error.to_string());
        let leader_address = match error {
            ProposeError::NotLeader {
                leader: Some((_, member)),
            } => member.ingest.clone(),
            ProposeError::NotLeader { leader: None }
            | ProposeError::NoQuorum { .. }
            | ProposeError::Busy
            | ProposeError::Unknown
            | ProposeError::Stopping => String::new(),
        };
        v1::forward_response::Kind::Retry(v1::Retry {
            leader_address,
            ..retry
        })
    }

    fn retry(&self, delay: Duration, reason: String) -> v1::Retry {
        v1::Retry {
            spool_id: self.spool_id.clone(),
            generation: self.generation,
            lane: self.lane,
            delay_millis: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
            expected_sequence: 0,
            reason,
            leader_address: String::new(),
            is_conflict: false,
        }
    }
}
