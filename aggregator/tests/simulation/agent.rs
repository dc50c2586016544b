//! Simulated agents: they keep numbered alerts until a quorum has stored them, and run the state
//! machine of the real uplink.

#[allow(
    dead_code,
    unreachable_pub,
    reason = "the agent uses all of it, and shows it to others"
)]
#[path = "../../../node-agent/uplink/src/state_machine.rs"]
mod state_machine;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::stream::{FuturesOrdered, StreamExt as _};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use tiercel_aggregator::ingest::{EarlierBatch, Parser};
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_history::Lookup;
use tiercel_proto::{Lane, Sequence};
use tiercel_raft::{Admitted, NodeId, PROPOSE_TIMEOUT, ProposalForwarding as _, ProposeError};
use tiercel_state::{AgentChange, AgentReport, AgentUpdate, AgentUpdates, Batch, BatchReply};
use tokio::sync::mpsc;

use self::state_machine::{Command, Input, Jitter, StateMachine};
use super::history::Others;
use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan};
use super::node::POLICY;
use super::snapshots::{Machine, SnapshotKind, Snapshots};
// The uplink's state machine imports `StreamId` from a module with the name `spool`.
use super::spool::{self, StreamId};
use super::up_to;

/// Longest duration of a connection, after which the network breaks it.
const CONNECTION_MS_MAX: u64 = 40_000;

/// Longest time between two alerts.
const ALERT_MS_MAX: u64 = 800;

pub(super) const RULES: u64 = 9;

/// The command lines in alerts. Alerts with different commands belong to different findings.
const COMMANDS: [&str; 2] = ["cat /etc/shadow", "id"];

/// Number of alerts in a burst from one rule, enough to exceed its rate limit.
const STORM_ALERTS: u64 = 15;

/// How the simulation watches and kills the agent of one machine.
#[derive(Debug, Default)]
pub(super) struct Controls {
    /// Number of unacked alerts.
    pub(super) waiting: AtomicU64,
    pub(super) is_killed: AtomicBool,
}

/// An agent. Its clones have the same certificate.
#[derive(Clone)]
pub(super) struct Agent {
    pub(super) name: Text,
    pub(super) nodes: Vec<NodeId>,
    pub(super) lan: Lan,
    pub(super) checker: InvariantChecker,
    pub(super) parser: Arc<Parser>,
    /// The controls of the machines of all agents.
    pub(super) machines: Arc<Mutex<Vec<Arc<Controls>>>>,
    /// The agent produces alerts until this time.
    pub(super) busy_until: Instant,
    /// What the snapshots of the agent contain, if there are any.
    pub(super) snapshot_kind: Option<SnapshotKind>,
}

/// The agent process, until it is killed or its machine is reverted.
struct Process<'a> {
    agent: &'a Agent,
    uplink: StateMachine,
    machine: &'a mut Machine,
    attempt: u64,
    requests: Option<mpsc::Sender<Request>>,
    events: mpsc::Sender<(u64, ConnectionEvent)>,
}

enum ConnectionEvent {
    Connected,
    Disconnected,
    Answer(Answer),
}

struct Request {
    stream: StreamId,
    batch: Batch,
    earlier: Option<EarlierBatch>,
}

#[derive(Debug)]
struct Answer {
    stream: StreamId,
    result: Result<Admitted, ProposeError>,
    /// What the history of the member has said about the batch, if it was asked.
    lookup: Option<Lookup>,
}

impl Agent {
    /// Runs the agent on a further machine.
    pub(super) fn start(&self, machine: Machine, snapshots: Option<Snapshots>) {
        let controls = Arc::new(Controls::default());
        self.machines.lock().unwrap().push(controls.clone());
        actix::spawn(self.clone().live(machine, snapshots, controls));
    }

    /// Runs the agent, and runs it again after each kill and each revert.
    async fn live(
        self,
        mut machine: Machine,
        mut snapshots: Option<Snapshots>,
        controls: Arc<Controls>,
    ) {
        loop {
            match self.run(&mut machine, &mut snapshots, &controls).await {
                Some(earlier) => machine = earlier,
                None => {
                    self.checker.log(format!("{} was killed", self.name));
                    machine.spool.open();
                }
            }

            // No connection survives, not even in a snapshot with memory.
            for lane in Lane::ALL {
                machine.spool.rewind(lane);
            }
        }
    }

    /// Produces and sends alerts until the agent is killed or its machine is reverted. In the second
    /// case it returns the earlier machine.
    async fn run(
        &self,
        machine: &mut Machine,
        snapshots: &mut Option<Snapshots>,
        controls: &Controls,
    ) -> Option<Machine> {
        let (sender, mut events) = mpsc::channel(64);
        let addresses = self.nodes.iter().map(ToString::to_string).collect();
        let uplink = StateMachine::new(addresses, Instant::now());
        let mut process = Process {
            agent: self,
            uplink,
            machine,
            attempt: 0,
            requests: None,
            events: sender,
        };

        let mut next_alert_at = Instant::now();
        while !controls.is_killed.swap(false, Ordering::Relaxed) {
            if let Some(snapshots) = snapshots
                && let Some(earlier) = snapshots.step(self, process.machine)
            {
                return Some(earlier);
            }

            // Produce the alerts that are due, at random intervals, until `busy_until`.
            let now = Instant::now();
            while next_alert_at <= now && now < self.busy_until {
                process.produce();
                next_alert_at += up_to(ALERT_MS_MAX);
            }

            // Let the uplink send, and publish the number of unacked alerts. After a batch, the
            // next one may be ready at once.
            let has_sent = process.tick_uplink(now);
            let waiting = process.machine.spool.unacked().count();
            controls.waiting.store(waiting as u64, Ordering::Relaxed);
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
        None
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
        let checker = &self.agent.checker;
        let number = checker.with_ledger(|ledger| ledger.len());
        let time = self.machine.alert_time(number);
        checker.with_ledger(|ledger| ledger.produce(time));

        let alert = random_alert(&self.agent.name, rule, time.0);
        self.machine.spool.append(alert);
    }

    /// Ticks the uplink and executes its commands. Returns whether it asked to send a batch.
    fn tick_uplink(&mut self, now: Instant) -> bool {
        let unsent = Lane::ALL.map(|lane| self.machine.spool.has_unsent(lane));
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
    /// resulting commands. The checker learns of each invalid response.
    fn receive(&mut self, event: ConnectionEvent) {
        let now = Instant::now();
        let input = match event {
            ConnectionEvent::Connected => Input::Connected,
            ConnectionEvent::Disconnected => Input::Disconnected {
                jitter: Jitter::from_bits(rand::random()),
            },
            ConnectionEvent::Answer(answer) => {
                let name = &self.agent.name;
                self.agent.checker.log(format!("{name} got {answer:?}"));
                match self.handle_response(answer) {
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
        let commands = self.uplink.handle(input, now);
        commands
            .into_iter()
            .for_each(|command| self.carry_out(command, now));
    }

    /// Converts a response to an input of the uplink, as the real worker does. Returns an error for a
    /// response that a correct agent must never receive.
    fn handle_response(&mut self, answer: Answer) -> Result<Input, String> {
        let stream = answer.stream;
        let checker = &self.agent.checker;
        match answer.lookup {
            Some(Lookup::Found) => checker.count("batch of an earlier run found in the history"),
            Some(Lookup::Absent) => checker.count("batch of a clone not found in the history"),
            Some(Lookup::Unknown) => return Ok(self.repeat_unconfirmed(stream)),
            None => {}
        }

        match answer
            .result
            .map(|admitted| admitted.replies.first().copied())
        {
            Ok(Some(BatchReply::Accepted { through })) => self.verify(stream, through, None),
            Ok(Some(BatchReply::Unverified {
                through,
                time_nanos,
            })) => {
                checker.count("unverified ack");
                self.verify(stream, through, Some(Timestamp(time_nanos)))
            }
            Ok(Some(BatchReply::Conflict)) => self.resolve_conflict(stream),
            Ok(Some(BatchReply::Gap { expected })) => Ok(rejected(stream, 0, Some(expected))),
            Ok(reply @ (Some(BatchReply::Full) | None)) => Err(format!("was answered {reply:?}")),
            Err(ProposeError::Unknown) => Ok(rejected(stream, 100, None)),
            Err(_) => Ok(rejected(stream, 500, None)),
        }
    }

    /// Checks an ack against the spool. `time` is the time of the alert that the cluster has under
    /// the sequence `through`. If the spool contradicts that, the stream gets new IDs instead of
    /// being acked.
    fn verify(
        &mut self,
        stream: StreamId,
        through: Sequence,
        time: Option<Timestamp>,
    ) -> Result<Input, String> {
        if self.machine.spool.contradicts(stream, through, time) {
            return self.resolve_conflict(stream);
        }
        Ok(Input::Acked { stream, through })
    }

    /// Sends alerts under new IDs because the history of a member has a gap, and cannot confirm them.
    fn repeat_unconfirmed(&mut self, stream: StreamId) -> Input {
        let checker = &self.agent.checker;
        checker.count("batch repeated because of a gap in the history");

        let unacked = self.machine.spool.unacked_in(stream);
        checker.with_ledger(|ledger| ledger.copy(unacked));
        self.machine.spool.rename(stream);
        rejected(stream, 0, None)
    }

    /// Gives a stream whose IDs belong to other alerts new IDs.
    fn resolve_conflict(&mut self, stream: StreamId) -> Result<Input, String> {
        if !self.can_repeat_ids() {
            return Err(format!("has a conflict in {stream:?}, but repeats no IDs"));
        }
        if self.machine.spool.rename(stream) {
            self.agent.checker.count("renamed stream");
        }
        Ok(rejected(stream, 0, None))
    }

    fn can_repeat_ids(&self) -> bool {
        self.agent.snapshot_kind == Some(SnapshotKind::Memory)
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
            Command::SendHeartbeat => self.send_heartbeat(now),
            Command::Ack { stream, through } => self.machine.spool.ack(stream, through),
            // The cluster has named the sequence that it expects next.
            Command::Expect { stream, sequence } => self.expect(stream, sequence),
            // All unacked alerts of the lane count as unsent again.
            Command::Rewind(lane) => self.machine.spool.rewind(lane),
        }
    }

    /// Sends the next batch of unsent alerts of the lane.
    fn send(&mut self, lane: Lane, now: Instant) {
        let Some(next) = self.machine.spool.next_batch(lane) else {
            return;
        };
        let stream = next.stream;
        let end = next.end;
        self.uplink.handle(Input::Sent { stream, end }, now);

        // The simulated network carries parsed batches, so the aggregator's parser runs here.
        let parser = &self.agent.parser;
        let final_sequence = next.message.final_sequence;
        let batch = parser.batch(&self.agent.name, next.message).unwrap();
        let request = Request {
            stream,
            earlier: EarlierBatch::new(&batch, final_sequence),
            batch,
        };

        // If the connection is closed, its end is reported separately.
        if let Some(requests) = &self.requests {
            drop(requests.try_send(request));
        }
    }

    /// Sends a heartbeat, but only as long as the agent produces alerts. At its end the simulation
    /// waits until the log stops growing, which further heartbeats would prevent.
    fn send_heartbeat(&self, now: Instant) {
        let Agent { name, lan, .. } = self.agent;
        if now < self.agent.busy_until {
            update_agent(lan, name.clone(), AgentChange::Heartbeat(report_of(name)));
        }
    }

    /// Checks that the cluster does not ask again for alerts that it has acked.
    fn expect(&self, id: StreamId, expected: Sequence) {
        let next = self.machine.spool.first_unacked(id);
        if expected < next {
            let violation = format!(
                "the cluster acknowledged {id:?} before {next}, and expects {expected} now"
            );
            self.agent.checker.report_violation(violation);
        }
    }
}

/// Returns the status in the heartbeats of an honest agent.
pub(super) fn report_of(name: &Text) -> AgentReport {
    AgentReport {
        boot_id: format!("boot of {name}").into(),
        addresses: vec![name.replace("web-", "192.0.2.").into()],
        ..AgentReport::default()
    }
}

/// Proposes a change of an agent, as the leader's monitor does after a heartbeat or a goodbye. The
/// real monitor cannot run here, because it forwards heartbeats over the real network.
pub(super) fn update_agent(lan: &Lan, agent: Text, change: AgentChange) {
    let Some(leader) = lan.leader() else { return };
    let at = leader.cluster.now();
    let update = AgentUpdate {
        agent,
        last_heartbeat_at: at,
        change,
        alert: None,
    };

    let command = tiercel_state::Command::UpdateAgents(AgentUpdates {
        at,
        policy: POLICY,
        updates: vec![update],
    });
    actix::spawn(async move { drop(leader.cluster.propose(command).await) });
}

/// Returns a random alert. Its fields have few possible values, so many alerts share a finding.
pub(super) fn random_alert(hostname: &Text, rule: u64, time_nanos: u64) -> Alert {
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
        time: Timestamp(time_nanos),
        rule: format!("rule {rule}").into(),
        priority,
        source: "syscall".into(),
        hostname: hostname.clone(),
        output: format!("alert {time_nanos}").into(),
        fields: place.into_iter().chain([command]).map(field).collect(),
        tags: [].into(),
        processes: Vec::new(),
    }
}

/// Returns the input for a rejected batch, after which the lane pauses.
fn rejected(stream: StreamId, pause_ms: u64, expected: Option<Sequence>) -> Input {
    Input::Rejected {
        lane: stream.lane,
        stream: Some(stream),
        pause: Duration::from_millis(pause_ms),
        expected,
    }
}

struct Connection {
    lan: Lan,
    node: NodeId,
    attempt: u64,
    events: mpsc::Sender<(u64, ConnectionEvent)>,
}

impl Connection {
    async fn run(self, mut requests: mpsc::Receiver<Request>) {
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
                    Some(answer) = unanswered.next(), if !unanswered.is_empty() => {
                        self.log(ConnectionEvent::Answer(answer)).await;
                    }
                    request = requests.recv() => {
                        let Some(request) = request else { break };
                        unanswered.push_back(answer(self.lan.clone(), host.clone(), request));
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

/// Answers a batch as the session of a member does.
async fn answer(lan: Lan, host: Host, request: Request) -> Answer {
    let mut result = submit(&lan, &host, request.batch).await;

    let mut lookup = None;
    if let Some(earlier) = request.earlier {
        let history = host.history.replica(Others {
            lan,
            run: host.run,
            cluster: None,
        });
        let turn = std::future::ready(());
        lookup = earlier
            .verify(&mut result, &host.cluster, history, turn)
            .await;
    }

    Answer {
        stream: request.stream,
        result,
        lookup,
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
