//! Simulated agents: they keep numbered alerts until a quorum has stored them, and run the state
//! machine of the real uplink.

#[allow(
    dead_code,
    unreachable_pub,
    reason = "the agent uses all of it, and shows it to others"
)]
#[path = "../../../node-agent/src/uplink/state_machine.rs"]
mod state_machine;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::stream::{FuturesOrdered, StreamExt as _};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use tiercel_aggregator::ingest::Parser;
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_proto::{Generation, Lane, Sequence, SpoolId, v1};
use tiercel_raft::{Admitted, NodeId, PROPOSE_TIMEOUT, ProposalForwarding as _, ProposeError};
use tiercel_state::{Batch, BatchReply};
use tokio::sync::mpsc;

use self::state_machine::{Command, Input, Jitter, StateMachine};
use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan};
use super::up_to;

/// Limit for the alerts of a batch; small, so that there are many batches.
const BATCH_ALERTS_MAX: usize = 12;

/// Longest duration of a connection, after which the network breaks it.
const CONNECTION_MS_MAX: u64 = 40_000;

/// Longest time between two alerts.
const ALERT_MS_MAX: u64 = 800;

pub(super) const RULES: u64 = 9;

/// The command lines in alerts. Alerts with different commands belong to different findings.
const COMMANDS: [&str; 2] = ["cat /etc/shadow", "id"];

/// Number of alerts in a burst from one rule, enough to exceed its rate limit.
const STORM_ALERTS: u64 = 15;

/// Identity of a stream, as in the spool of the real agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamId {
    pub(super) spool: SpoolId,
    pub(super) generation: Generation,
    pub(super) lane: Lane,
}

/// The uplink's state machine imports [`StreamId`] from a module of this name.
mod spool {
    pub(super) use super::StreamId;
}

/// Counters of one agent across restarts.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) produced: AtomicU64,
    pub(super) waiting: AtomicU64,
    /// Number of requested restarts; the simulation increments it to kill the agent.
    pub(super) restarts_asked: AtomicU64,
}

pub(super) struct Agent {
    pub(super) name: Text,
    pub(super) spool: SpoolId,
    pub(super) nodes: Vec<NodeId>,
    pub(super) lan: Lan,
    pub(super) checker: InvariantChecker,
    pub(super) parser: Arc<Parser>,
    pub(super) counts: Arc<Counts>,
    /// The agent produces alerts until this time.
    pub(super) busy_until: Instant,
}

/// The alerts of one lane and one generation.
struct Stream {
    id: StreamId,
    alerts: Vec<Alert>,
    /// Number of acked alerts; `sent` includes them.
    acknowledged: usize,
    sent: usize,
}

/// One run of the agent process.
struct Process<'a> {
    agent: &'a Agent,
    uplink: StateMachine,
    lanes: &'a mut [VecDeque<Stream>; 3],
    attempt: u64,
    requests: Option<mpsc::Sender<(StreamId, Batch)>>,
    events: mpsc::Sender<(u64, ConnectionEvent)>,
}

enum ConnectionEvent {
    Connected,
    Disconnected,
    Answer(StreamId, Result<Admitted, ProposeError>),
}

impl Agent {
    /// Runs the agent and restarts it after each kill.
    pub(super) async fn live(self) {
        let mut lanes = <[VecDeque<Stream>; 3]>::default();
        for generation in 1.. {
            for lane in Lane::ALL {
                let id = StreamId {
                    spool: self.spool,
                    generation: Generation(generation),
                    lane,
                };
                lanes[lane.index()].push_back(Stream {
                    id,
                    alerts: Vec::new(),
                    acknowledged: 0,
                    sent: 0,
                });
            }
            self.run(&mut lanes, u64::from(generation)).await;
            self.checker.log(format!("{} was killed", self.name));
            lanes
                .iter_mut()
                .flatten()
                .for_each(|stream| stream.sent = stream.acknowledged);
        }
    }

    /// Runs one process of the agent, which produces and sends alerts until it is asked to restart.
    /// `generation` numbers the processes from 1, so process N ends with the Nth such request.
    /// `lanes` is the simulated spool, which outlives the process.
    async fn run(&self, lanes: &mut [VecDeque<Stream>; 3], generation: u64) {
        let (sender, mut events) = mpsc::channel(64);
        let addresses = self.nodes.iter().map(ToString::to_string).collect();
        let uplink = StateMachine::new(addresses, Instant::now());
        let mut process = Process {
            agent: self,
            uplink,
            lanes,
            attempt: 0,
            requests: None,
            events: sender,
        };

        let mut next_alert_at = Instant::now();
        while self.counts.restarts_asked.load(Ordering::Relaxed) < generation {
            // Produce the alerts that are due, at random intervals, until `busy_until`.
            let now = Instant::now();
            while next_alert_at <= now && now < self.busy_until {
                process.produce();
                next_alert_at += up_to(ALERT_MS_MAX);
            }

            // Let the uplink send, and publish the number of unacked alerts. After a batch, the
            // next one may be ready at once.
            let has_sent = process.tick_uplink(now);
            self.counts
                .waiting
                .store(process.waiting(), Ordering::Relaxed);
            if has_sent {
                continue;
            }

            // Wait for an event of the connection until the next tick or alert is due, but between
            // 1 and 500 ms. Events of earlier connections are ignored.
            let next_tick_at = process.uplink.next_tick(now);
            let mut wake_at = next_tick_at.min(now + Duration::from_millis(500));
            if now < self.busy_until {
                wake_at = wake_at.min(next_alert_at);
            }
            wake_at = wake_at.max(now + Duration::from_millis(1));
            if let Ok(Some((attempt, event))) =
                tokio::time::timeout_at(wake_at.into(), events.recv()).await
                && attempt == process.attempt
            {
                process.receive(event);
            }
        }
    }
}

impl Process<'_> {
    fn produce(&mut self) {
        let rule = rand::rng().random_range(0..RULES);
        let count = if rand::rng().random_ratio(1, 20) {
            STORM_ALERTS
        } else {
            1
        };
        (0..count).for_each(|_| self.produce_alert(rule));
    }

    fn produce_alert(&mut self, rule: u64) {
        let number = self.agent.counts.produced.fetch_add(1, Ordering::Relaxed);
        let alert = random_alert(&self.agent.name, rule, number);
        let lane = self.lanes[Lane::of(alert.priority).index()]
            .back_mut()
            .unwrap();
        lane.alerts.push(alert);
    }

    fn waiting(&self) -> u64 {
        self.lanes
            .iter()
            .flatten()
            .map(|stream| (stream.alerts.len() - stream.acknowledged) as u64)
            .sum()
    }

    /// Ticks the uplink and executes its commands. Returns whether it asked to send a batch.
    fn tick_uplink(&mut self, now: Instant) -> bool {
        let unsent = Lane::ALL.map(|lane| self.lanes[lane.index()].iter().any(Stream::has_unsent));
        let commands = self.uplink.handle(Input::Tick { unsent }, now);
        let has_sent = commands
            .iter()
            .any(|command| matches!(command, Command::Send(_)));
        commands
            .into_iter()
            .for_each(|command| self.carry_out(command, now));
        has_sent
    }

    /// Passes an event of the connection to the state machine of the uplink, and executes the
    /// resulting commands. The checker learns of each ack and of each invalid response.
    fn receive(&mut self, event: ConnectionEvent) {
        let now = Instant::now();
        let input = match event {
            ConnectionEvent::Connected => Input::Connected,
            ConnectionEvent::Disconnected => Input::Disconnected {
                jitter: Jitter::from_bits(rand::random()),
            },
            ConnectionEvent::Answer(stream, answer) => {
                self.agent.checker.log(format!(
                    "{} got for {:?}: {answer:?}",
                    self.agent.name, stream.lane
                ));
                match response_to_input(stream, answer) {
                    Ok(input) => input,
                    Err(violation) => {
                        return self
                            .agent
                            .checker
                            .report_violation(format!("{}: {violation}", self.agent.name));
                    }
                }
            }
        };
        if let Input::Acked { stream, through } = &input {
            self.agent.checker.acknowledged(*stream, *through);
        }
        let commands = self.uplink.handle(input, now);
        commands
            .into_iter()
            .for_each(|command| self.carry_out(command, now));
    }

    /// Executes a command of the uplink's state machine, with the simulated network and spool.
    fn carry_out(&mut self, command: Command, now: Instant) {
        match command {
            Command::Connect { address } => {
                // The events of a connection carry the number of its attempt, so that late events
                // of earlier connections can be ignored. A simulated address is just the ID of a
                // node.
                self.attempt += 1;
                let (requests, to_send) = mpsc::channel(64);
                self.requests = Some(requests);
                let connection = Connection {
                    lan: self.agent.lan.clone(),
                    node: address.parse().unwrap(),
                    attempt: self.attempt,
                    events: self.events.clone(),
                };
                tokio::spawn(connection.run(to_send));
            }

            // Dropping the sender closes the connection, which then reports its end itself.
            Command::Disconnect { .. } => self.requests = None,
            Command::Send(lane) => self.send(lane, now),
            Command::SendHeartbeat => {}
            Command::Ack { stream, through } => self.acknowledge(stream, through),
            // The cluster has named the sequence that it expects next.
            Command::Expect { stream, sequence } => self.expect(stream, sequence),
            // All unacked alerts of the lane count as unsent again.
            Command::Rewind(lane) => {
                self.lanes[lane.index()]
                    .iter_mut()
                    .for_each(|stream| stream.sent = stream.acknowledged);
            }
        }
    }

    /// Sends the next batch of unsent alerts of the lane. A lane has one stream of alerts for each
    /// generation of the agent, and the oldest stream goes first.
    fn send(&mut self, lane: Lane, now: Instant) {
        let Some(stream) = self.lanes[lane.index()]
            .iter_mut()
            .find(|stream| stream.has_unsent())
        else {
            return;
        };
        let first = stream.sent;
        let end = stream.alerts.len().min(first + BATCH_ALERTS_MAX);
        stream.sent = end;

        let item = |alert: &Alert| v1::Item {
            kind: Some(v1::item::Kind::Alert(alert.into())),
        };
        let id = stream.id;
        let items = stream.alerts[first..end].iter().map(item).collect();
        let message = v1::Batch {
            spool_id: id.spool.0.to_vec().into(),
            generation: id.generation.0,
            lane: id.lane.number(),
            // Sequences start at 1, indexes at 0.
            first_sequence: first as u64 + 1,
            items,
        };

        // Tell the state machine what was sent. `end` is the first sequence after the batch.
        self.uplink.handle(
            Input::Sent {
                stream: id,
                end: Sequence(end as u64 + 1),
            },
            now,
        );

        // The simulated network carries parsed batches, so the aggregator's parser runs here.
        let batch = self.agent.parser.batch(&self.agent.name, message).unwrap();
        // If the connection is closed, its end is reported separately.
        drop(
            self.requests
                .as_ref()
                .map(|requests| requests.try_send((id, batch))),
        );
    }

    fn acknowledge(&mut self, id: StreamId, through: Sequence) {
        let streams = &mut self.lanes[id.lane.index()];
        if let Some(stream) = streams.iter_mut().find(|stream| stream.id == id) {
            stream.acknowledged = stream.acknowledged.max(usize::try_from(through.0).unwrap());
            stream.sent = stream.sent.max(stream.acknowledged);
        }
    }

    fn expect(&mut self, id: StreamId, expected: Sequence) {
        let known = self.lanes[id.lane.index()]
            .iter()
            .find(|stream| stream.id == id);
        let next = known.map_or(1, |stream| stream.acknowledged as u64 + 1);
        if expected.0 < next {
            let violation = format!(
                "the cluster acknowledged {id:?} before {next}, and expects {expected} now"
            );
            self.agent.checker.report_violation(violation);
        } else if expected > Sequence::FIRST {
            self.acknowledge(id, Sequence(expected.0 - 1));
        }
    }
}

/// Returns a random alert. Its fields have few possible values, so many alerts share a finding.
pub(super) fn random_alert(hostname: &Text, rule: u64, number: u64) -> Alert {
    let random = &mut rand::rng();

    // On the host, in a container, or in the workload `cart`, which has a pod on each host: host
    // `web-1` runs the pod `cart-1`.
    let place = match random.random_range(0..3) {
        0 => vec![],
        1 => vec![("container.name", "db".to_owned())],
        _ => vec![
            ("k8s.ns.name", "shop".to_owned()),
            ("k8s.pod.name", hostname.replace("web", "cart")),
        ],
    };
    let command = (
        "proc.cmdline",
        (*COMMANDS.choose(random).unwrap()).to_owned(),
    );
    let field = |(name, value): (&str, String)| (name.into(), FieldValue::Text(value.into()));
    let priority = *[Priority::Critical, Priority::Error, Priority::Notice]
        .choose(random)
        .unwrap();
    Alert {
        time: Timestamp(number),
        rule: format!("rule {rule}").into(),
        priority,
        source: "syscall".into(),
        hostname: hostname.clone(),
        output: format!("alert {number}").into(),
        fields: place.into_iter().chain([command]).map(field).collect(),
        tags: [].into(),
        processes: Vec::new(),
    }
}

impl Stream {
    fn has_unsent(&self) -> bool {
        self.sent < self.alerts.len()
    }
}

/// Converts a response to an input of the uplink. Returns an error for a response that a correct
/// agent must never receive.
fn response_to_input(
    stream: StreamId,
    answer: Result<Admitted, ProposeError>,
) -> Result<Input, String> {
    let rejected = |after_ms, expected| {
        let after = Duration::from_millis(after_ms);
        Ok(Input::Rejected {
            lane: stream.lane,
            stream: Some(stream),
            pause: after,
            expected,
        })
    };
    match answer.map(|admitted| admitted.replies.first().copied()) {
        Ok(Some(BatchReply::Accepted { through })) => Ok(Input::Acked { stream, through }),
        Ok(Some(BatchReply::Gap { expected })) => rejected(0, Some(expected)),
        Ok(reply @ (Some(BatchReply::Conflict | BatchReply::Full) | None)) => {
            Err(format!("was answered {reply:?}"))
        }
        Err(ProposeError::Unknown) => rejected(100, None),
        Err(_) => rejected(500, None),
    }
}

struct Connection {
    lan: Lan,
    node: NodeId,
    attempt: u64,
    events: mpsc::Sender<(u64, ConnectionEvent)>,
}

impl Connection {
    async fn run(self, mut requests: mpsc::Receiver<(StreamId, Batch)>) {
        tokio::time::sleep(up_to(10)).await;
        if let Some(host) = self.lan.host(self.node) {
            self.log(ConnectionEvent::Connected).await;
            let mut unanswered = FuturesOrdered::new();
            let breaks = tokio::time::sleep(up_to(CONNECTION_MS_MAX));
            tokio::pin!(breaks);
            loop {
                tokio::select! {
                    () = &mut breaks => break,
                    () = host.power.cancelled() => break,
                    Some((stream, answer)) = unanswered.next(), if !unanswered.is_empty() => {
                        self.log(ConnectionEvent::Answer(stream, answer)).await;
                    }
                    request = requests.recv() => {
                        let Some((stream, batch)) = request else { break };
                        let (lan, host) = (self.lan.clone(), host.clone());
                        unanswered.push_back(async move { (stream, submit(&lan, &host, batch).await) });
                    }
                }
            }
        }
        self.log(ConnectionEvent::Disconnected).await;
    }

    async fn log(&self, event: ConnectionEvent) {
        // After a kill, the channel is closed.
        drop(self.events.send((self.attempt, event)).await);
    }
}

/// Submits a batch to a node, which forwards it to the leader if necessary.
async fn submit(lan: &Lan, host: &Host, batch: Batch) -> Result<Admitted, ProposeError> {
    let Err(ProposeError::NotLeader {
        leader: Some((leader, _)),
    }) = host.cluster.leads()
    else {
        return host.submitter.admit(vec![batch]).await;
    };
    // One batch at a time, as in the real batcher: batches that overtake each other would look like
    // gaps.
    let _turn = host.handing_over.lock().await;
    let work = |host: Host| async move { host.submitter.admit(vec![batch]).await };
    match tokio::time::timeout(PROPOSE_TIMEOUT, lan.ask(host.run, leader, work)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
    }
}
