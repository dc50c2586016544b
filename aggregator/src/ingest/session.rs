//! The stream of one agent: batches are submitted as they arrive and answered in the same order.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{FuturesOrdered, StreamExt as _};
use tiercel_alert::Text;
use tiercel_history::{Lookup, Replica};
use tiercel_http_server::ConnectionEnd;
use tiercel_proto::envelope::{Generation, Sequence, SpoolId};
use tiercel_proto::error::Chain;
use tiercel_proto::v1;
use tiercel_raft::{Admitted, ProposeError};
use tiercel_state::{AgentReport, BatchReply, HeartbeatReport, Presence, State};
use tiercel_tls::Peer;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use tracing::{debug, info, trace, warn};

use super::admission::{Rejection, is_revoked};
use super::bundles::BundleSync;
use super::submit::AlertSubmitter;
use super::{EarlierBatch, activity, heartbeats, rules, suspension};
use crate::history::Peers;
use crate::requests::Registration;

/// Limit for batches of one agent that wait for their response. Beyond it the stream is not read,
/// which slows the agent down.
const UNANSWERED_BATCHES_MAX: usize = 32;

/// The following constants say how long an agent waits before it resends a deferred batch,
/// depending on why the batch was deferred.
const AFTER_ELECTION: Duration = Duration::from_millis(100);
const AFTER_UNAVAILABLE: Duration = Duration::from_millis(500);
const AFTER_BUSY: Duration = Duration::from_millis(200);
const AFTER_UNKNOWN: Duration = Duration::from_millis(100);
const AFTER_FULL: Duration = Duration::from_secs(30);
const AT_ONCE: Duration = Duration::ZERO;

/// The stream of an agent that reads no responses ends after this time. Meanwhile its revocation is not
/// noticed.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for the end of the connection after its stream has ended. The wait can be
/// short, because a connection that has failed ends together with its streams.
const CONNECTION_END_TIMEOUT: Duration = Duration::from_secs(1);

/// The following constants say why an agent must send alerts under new IDs. Both programs log them.
const OTHER_ALERTS: &str = "the IDs of the batch belong to other alerts; \
    the machine was probably reverted, cloned or renamed";
const UNCONFIRMED: &str = "the history cannot tell whether alerts of an earlier run are stored, \
    because it has a gap, cannot be read or is too slow; they may be stored twice";

type Response = Result<v1::ForwardResponse, Status>;
type Requests = Streaming<v1::ForwardRequest>;

/// One connected agent.
pub(super) struct Session {
    submitter: AlertSubmitter,
    history: Replica<Peers>,
    peer: Peer,
    node: Text,
    responses: mpsc::Sender<Response>,
    unanswered: FuturesOrdered<BoxFuture<'static, v1::ForwardResponse>>,
    /// The answer to the activity that is being stored. It holds up no ack of alerts.
    storing_activity: Option<BoxFuture<'static, v1::ForwardResponse>>,
    /// Lets the API ask this agent. `None` once the stream has ended.
    registration: Option<Registration>,
    /// The list of members that was last sent to the agent.
    members: v1::Members,
    hello: v1::Hello,
    /// The status of the agent in its last heartbeat.
    report: AgentReport,
    /// When that heartbeat arrived; `None` before the first one, and after the goodbye.
    heartbeat_at: Option<Instant>,
    /// Whether the agent was asked for its rules.
    awaits_rules: bool,
    /// Passes the bundle status of the last heartbeat to [`BundleSync`].
    bundle_status: watch::Sender<Option<v1::BundleStatus>>,
    /// The task that last told the agent whether response is suspended.
    correcting_suspension: Option<JoinHandle<()>>,
}

/// The lane that a response refers to.
#[derive(Debug, Clone)]
struct Address {
    spool_id: bytes::Bytes,
    generation: u32,
    lane: u32,
}

impl Session {
    pub(super) fn new(
        submitter: AlertSubmitter,
        history: Replica<Peers>,
        peer: Peer,
        responses: mpsc::Sender<Response>,
    ) -> Self {
        let node = peer.identity.name().into();
        Self {
            registration: Some(submitter.agent_requests().register(&node, &responses)),
            storing_activity: None,
            submitter,
            history,
            node,
            peer,
            responses,
            unanswered: FuturesOrdered::new(),
            members: v1::Members::default(),
            hello: v1::Hello::default(),
            report: AgentReport::default(),
            heartbeat_at: None,
            awaits_rules: false,
            bundle_status: watch::Sender::default(),
            correcting_suspension: None,
        }
    }

    /// Serves the stream until the agent closes it or the node stops. Submitted batches are
    /// answered first.
    pub(super) async fn run(
        mut self,
        requests: Requests,
        connection: Option<ConnectionEnd>,
        stop: CancellationToken,
    ) {
        self.submitter
            .cluster
            .connected_agents()
            .fetch_add(1, Ordering::Relaxed);
        let bundles = BundleSync {
            cluster: self.submitter.cluster.clone(),
            agent: self.node.clone(),
            responses: self.responses.downgrade(),
            permits: self.submitter.bundle_permits.clone(),
        };
        tokio::spawn(bundles.run(self.bundle_status.subscribe()));

        let end = self.serve(requests, stop).await;
        self.registration = None;
        self.storing_activity = None;
        self.submitter
            .cluster
            .connected_agents()
            .fetch_sub(1, Ordering::Relaxed);

        match end {
            Ok(()) => info!(agent = &*self.node, "agent disconnected"),
            Err(status) => {
                warn!(
                    agent = &*self.node,
                    error = status.message(),
                    "closed stream of agent"
                );
                // The agent may have disconnected.
                drop(self.responses.send(Err(status)).await);
            }
        }

        if let Some(connection) = connection {
            self.report_if_vanished(connection).await;
        }
    }

    /// Tells the leader if the stream has ended because the whole node is gone, and not just the agent.
    async fn report_if_vanished(self, connection: ConnectionEnd) {
        let Some(heartbeat_at) = self.heartbeat_at else {
            return;
        };
        let mut heartbeat = self.heartbeat(Presence::Vanished);

        // The connection cannot end while the stream of responses is open.
        let submitter = self.submitter.clone();
        drop(self);
        let has_vanished = timeout(CONNECTION_END_TIMEOUT, connection.has_client_vanished()).await;

        // The report must replace the last heartbeat, so it is dated one second after that
        // heartbeat. It must not be dated much later, because the timeout of the agent counts from
        // that date.
        if has_vanished == Ok(true) {
            let age = heartbeat_at
                .elapsed()
                .saturating_sub(Duration::from_secs(1));
            heartbeat.ago_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            submitter
                .heartbeats()
                .record(vec![heartbeat], Instant::now());
        }
    }

    /// Handles the requests of the agent and sends the responses, until the stream ends or the
    /// agent is revoked.
    async fn serve(
        &mut self,
        mut requests: Requests,
        stop: CancellationToken,
    ) -> Result<(), Status> {
        // After the last request, the loop continues until all batches are answered.
        let mut ended = false;
        let mut membership = self.submitter.membership();
        let mut revocations = self.submitter.cluster.revocations_version();

        // The loop checks the revocations once at its start, too.
        revocations.mark_changed();

        while !ended || !self.unanswered.is_empty() {
            tokio::select! {
                // No request is handled while a revocation waits to be checked.
                biased;
                Ok(()) = revocations.changed() => if is_revoked(&self.submitter.cluster, &self.peer) {
                    // A revoked agent is recorded as stopped, so that it can join again at once.
                    self.record_heartbeat(Presence::Stopping);
                    return Err(Rejection::Revoked.into());
                },
                Some(response) = self.unanswered.next(), if !self.unanswered.is_empty() => {
                    let sent = self.responses.send_timeout(Ok(response), SEND_TIMEOUT);
                    if sent.await.is_err() {
                        return Ok(());
                    }
                }
                Some(response) = OptionFuture::from(self.storing_activity.as_mut()) => {
                    self.storing_activity = None;
                    let sent = self.responses.send_timeout(Ok(response), SEND_TIMEOUT);
                    if sent.await.is_err() {
                        return Ok(());
                    }
                }
                () = stop.cancelled(), if !ended => ended = true,
                // Tell even an idle agent about new members. Otherwise all members that it knows
                // could be replaced without its knowledge.
                Ok(()) = membership.changed() => self.send_members(),
                request = requests.next(), if !ended && self.unanswered.len() < UNANSWERED_BATCHES_MAX => {
                    match request {
                        Some(Ok(request)) => self.handle(request)?,
                        Some(Err(status)) => {
                            debug!(agent = &*self.node, error = %Chain(&status), "connection to agent failed");
                            ended = true;
                        }
                        None => ended = true,
                    }
                }
            }
        }
        Ok(())
    }

    fn handle(&mut self, request: v1::ForwardRequest) -> Result<(), Status> {
        match request.kind {
            Some(v1::forward_request::Kind::Hello(hello)) => self.handle_hello(hello),
            Some(v1::forward_request::Kind::Batch(batch)) => self.submit(batch),
            Some(v1::forward_request::Kind::Heartbeat(heartbeat)) => {
                self.handle_heartbeat(heartbeat)
            }
            Some(v1::forward_request::Kind::Goodbye(v1::Goodbye {})) => {
                info!(agent = &*self.node, "agent is shutting down");
                self.record_heartbeat(Presence::Stopping);
                Ok(())
            }
            Some(v1::forward_request::Kind::Rules(v1::Rules { description })) => {
                self.handle_rules(description);
                Ok(())
            }
            Some(v1::forward_request::Kind::Activity(activity)) => self.store_activity(activity),
            Some(v1::forward_request::Kind::Response(response)) => {
                if let Some(registration) = &self.registration {
                    registration.receive(response);
                }
                Ok(())
            }
            None => Err(Status::invalid_argument("unknown kind of request")),
        }
    }

    fn store_activity(&mut self, activity: v1::Activity) -> Result<(), Status> {
        if self.storing_activity.is_some() {
            let reason = "the previous activity has not been answered yet";
            return Err(Status::invalid_argument(reason));
        }
        if activity::is_too_large(&activity) {
            return Err(Status::invalid_argument("the activity is too large"));
        }

        // The activity is stored in a task of its own, so that it releases its turn even if the
        // agent does not read its stream.
        let stream_end = CancellationToken::new();
        let cancel_on_drop = stream_end.clone().drop_guard();
        let submitter = self.submitter.clone();
        let node = self.node.clone();
        let storing =
            tokio::spawn(
                async move { activity::store(&submitter, &node, activity, stream_end).await },
            );
        let answer = storing.map(move |outcome| {
            drop(cancel_on_drop);
            let outcome = outcome.unwrap_or_default().into();
            v1::ForwardResponse {
                kind: Some(v1::forward_response::Kind::ActivityAck(v1::ActivityAck {
                    outcome,
                })),
            }
        });
        self.storing_activity = Some(answer.boxed());
        Ok(())
    }

    fn handle_heartbeat(&mut self, heartbeat: v1::Heartbeat) -> Result<(), Status> {
        trace!(
            agent = &*self.node,
            dropped = heartbeat.lost_total,
            "heartbeat"
        );
        self.report = heartbeats::report(&self.hello, &heartbeat);
        self.record_heartbeat(Presence::Running);

        self.send_members();
        self.request_rules();
        self.correct_suspension(heartbeat.is_response_suspended);
        self.bundle_status.send_replace(heartbeat.bundle);

        if self.submitter.heartbeats().is_cut_off(Instant::now()) {
            return Err(Status::unavailable(
                "this member cannot reach the leader; connect to another member",
            ));
        }
        Ok(())
    }

    /// Tells the agent whether response is suspended in the cluster, if the agent has reported the
    /// opposite and no such correction is running. `reported` is whether the agent has suspended
    /// response; `None` if it has no responder.
    fn correct_suspension(&mut self, reported: Option<bool>) {
        let differs = |it| it != self.submitter.cluster.read(State::is_response_suspended);
        let is_idle = self
            .correcting_suspension
            .as_ref()
            .is_none_or(JoinHandle::is_finished);
        if is_idle && reported.is_some_and(differs) {
            let correcting = suspension::correct(self.submitter.clone(), self.node.clone());
            self.correcting_suspension = Some(tokio::spawn(correcting));
        }
    }

    /// Stores the rules of the agent in the cluster, unless the agent has sent them unasked.
    fn handle_rules(&mut self, description: bytes::Bytes) {
        if std::mem::take(&mut self.awaits_rules) {
            let cluster = self.submitter.cluster.clone();
            let agent = self.node.clone();
            tokio::spawn(rules::store(cluster, agent, description));
        }
    }

    /// Requests the rules of the agent if the cluster does not know them. If the channel is full, a
    /// later heartbeat triggers it again.
    fn request_rules(&mut self) {
        let sha256 = &self.report.rules_description_sha256;
        let cluster = &self.submitter.cluster;
        let is_known = cluster.read(|state| state.rule_sets().get(sha256).is_some());

        let requests = &self.submitter.rule_requests;
        if !sha256.is_empty() && !is_known && requests.take_turn(&self.node, Instant::now()) {
            let response = v1::ForwardResponse {
                kind: Some(v1::forward_response::Kind::SendRules(v1::SendRules {})),
            };
            self.awaits_rules = self.responses.try_send(Ok(response)).is_ok();
        }
    }

    fn record_heartbeat(&mut self, presence: Presence) {
        let now = Instant::now();
        self.heartbeat_at = (presence == Presence::Running).then_some(now);
        let heartbeat = self.heartbeat(presence);
        self.submitter.heartbeats().record(vec![heartbeat], now);
    }

    fn heartbeat(&self, presence: Presence) -> HeartbeatReport {
        HeartbeatReport {
            agent: self.node.clone(),
            ago_ms: 0,
            report: self.report.clone(),
            presence,
            address: Some(self.peer.address),
        }
    }

    /// Sends the list of members if it has changed. If the channel is full, the next heartbeat
    /// triggers it again.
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
        let spool = SpoolId::from_slice(&hello.spool_id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let version = &hello.agent_version;
        let generation = Generation(hello.generation);
        info!(agent = &*self.node, version, %spool, %generation, "agent connected");
        self.hello = hello;
        self.send_members();
        Ok(())
    }

    fn submit(&mut self, batch: v1::Batch) -> Result<(), Status> {
        let address = Address {
            spool_id: batch.spool_id.clone(),
            generation: batch.generation,
            lane: batch.lane,
        };
        let final_sequence = batch.final_sequence;
        let batch = self.submitter.parser.batch(&self.node, batch)?;
        let earlier =
            EarlierBatch::new(&batch, final_sequence).map(|it| (it, self.history.clone()));
        let admitted = self.submitter.submit(vec![batch], false);

        let submitter = self.submitter.clone();
        let node = self.node.clone();
        self.unanswered.push_back(
            async move {
                let mut result = admitted.await;
                let mut lookup = None;
                if let Some((batch, history)) = earlier {
                    let cluster = &submitter.cluster;
                    let turn = submitter.verifications.take(&node);
                    lookup = batch.verify(&mut result, cluster, history, turn).await;
                }

                let response = address.response(&node, result, lookup);
                count(&submitter, &response);
                response.response
            }
            .boxed(),
        );
        Ok(())
    }
}

/// A response, with details for the counters.
struct Answer {
    response: v1::ForwardResponse,
    busy: bool,
    unknown: bool,
    unconfirmed: bool,
}

fn count(submitter: &AlertSubmitter, answer: &Answer) {
    let metrics = &submitter.metrics;
    let outcome = if let Some(v1::forward_response::Kind::Ack(_)) = answer.response.kind {
        &metrics.acked
    } else if answer.busy {
        &metrics.deferred_busy
    } else if answer.unknown {
        &metrics.deferred_unknown_outcome
    } else {
        &metrics.deferred_other
    };
    outcome.increment(1);
    metrics.unconfirmed.increment(answer.unconfirmed.into());
}

impl Address {
    /// Converts the result of proposing a batch into the answer for the agent. `lookup` is the
    /// answer of the history, if the batch is of an earlier run.
    fn response(
        &self,
        node: &str,
        result: Result<Admitted, ProposeError>,
        lookup: Option<Lookup>,
    ) -> Answer {
        let busy = matches!(result, Err(ProposeError::Busy));
        let unknown = matches!(result, Err(ProposeError::Unknown));
        let unconfirmed = lookup == Some(Lookup::Unknown);

        let kind = match result {
            Ok(_) if unconfirmed => self.conflict(node, UNCONFIRMED),
            Ok(admitted) => self.admitted(node, &admitted),
            Err(error) => self.deferred(&error),
        };
        Answer {
            response: v1::ForwardResponse { kind: Some(kind) },
            busy,
            unknown,
            unconfirmed,
        }
    }

    /// Converts the reply of the state to a committed batch into an ack or a request to retry.
    /// `AT_ONCE` and `AFTER_FULL` are the pauses that the agent makes before its retry.
    fn admitted(&self, node: &str, admitted: &Admitted) -> v1::forward_response::Kind {
        match admitted.replies.first() {
            Some(BatchReply::Accepted { through }) => self.ack(*through, None, admitted),
            Some(BatchReply::Unverified {
                through,
                time_nanos,
            }) => self.ack(*through, Some(*time_nanos), admitted),
            Some(BatchReply::Gap { expected }) => {
                let retry = self.retry(
                    AT_ONCE,
                    format!("earlier alerts are missing, expected sequence {expected}"),
                );
                v1::forward_response::Kind::Retry(v1::Retry {
                    expected_sequence: expected.0,
                    ..retry
                })
            }
            Some(BatchReply::Conflict) => self.conflict(node, OTHER_ALERTS),
            Some(BatchReply::Full) => {
                warn!(agent = node, "rejected batch: limit for spools reached");
                v1::forward_response::Kind::Retry(
                    self.retry(AFTER_FULL, "limit for spools reached".to_owned()),
                )
            }
            // The state returns a reply for each batch. Without one the result is unknown.
            None => self.deferred(&ProposeError::Unknown),
        }
    }

    fn ack(
        &self,
        through: Sequence,
        unverified_time_unix_nanos: Option<u64>,
        admitted: &Admitted,
    ) -> v1::forward_response::Kind {
        v1::forward_response::Kind::Ack(v1::Ack {
            spool_id: self.spool_id.clone(),
            generation: self.generation,
            lane: self.lane,
            sequence: through.0,
            log_index: admitted.log_index,
            unverified_time_unix_nanos,
        })
    }

    /// Asks the agent to send the unacked alerts of the lane under new IDs.
    fn conflict(&self, node: &str, reason: &str) -> v1::forward_response::Kind {
        warn!(agent = node, "rejected batch: {reason}");
        v1::forward_response::Kind::Retry(v1::Retry {
            is_conflict: true,
            ..self.retry(AT_ONCE, reason.to_owned())
        })
    }

    /// Asks the agent to retry a batch whose proposal has failed, at the leader if that is known.
    fn deferred(&self, error: &ProposeError) -> v1::forward_response::Kind {
        let after = match error {
            ProposeError::NotLeader { .. } => AFTER_ELECTION,
            ProposeError::NoQuorum { .. } | ProposeError::Stopping => AFTER_UNAVAILABLE,
            ProposeError::Busy => AFTER_BUSY,
            ProposeError::Unknown => AFTER_UNKNOWN,
        };
        let retry = self.retry(after, error.to_string());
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

    fn retry(&self, after: Duration, reason: String) -> v1::Retry {
        v1::Retry {
            spool_id: self.spool_id.clone(),
            generation: self.generation,
            lane: self.lane,
            delay_millis: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
            expected_sequence: 0,
            reason,
            leader_address: String::new(),
            is_conflict: false,
        }
    }
}
