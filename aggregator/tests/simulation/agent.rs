//! Simulated agents. They run the real uplink state machine and keep their alerts until a quorum
//! has stored them.

#[path = "../../../node-agent/uplink/src/addresses.rs"]
mod addresses;
#[allow(
    dead_code,
    unreachable_pub,
    reason = "the real agent uses and exports all of it"
)]
#[path = "../../../node-agent/uplink/src/state_machine.rs"]
mod state_machine;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::stream::{FuturesOrdered, StreamExt as _};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tiercel_aggregator::ingest::{EarlierBatch, Parser};
use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_history::Lookup;
use tiercel_proto::{Lane, Sequence};
use tiercel_raft::{AdmitResult, MemberId, PROPOSE_TIMEOUT, ProposalForwarding as _, ProposeError};
use tiercel_state::{AgentChange, AgentReport, AgentUpdate, AgentUpdates, Batch, BatchReply};
use tokio::sync::mpsc;

use self::addresses::Addresses;
use self::state_machine::{Command, Input, Jitter, StateMachine};
use super::history::SimulatedPeers;
use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan};
use super::member::POLICY;
use super::snapshots::{Machine, SnapshotKind, Snapshots};
// The uplink state machine imports `StreamId` from a module named `spool`.
use super::spool::{self, StreamId};
use super::up_to;

/// The maximum time before the network drops a connection.
const CONNECTION_LIFETIME_MS_MAX: u64 = 40_000;

/// The maximum interval between alerts.
const ALERT_INTERVAL_MS_MAX: u64 = 800;

pub(super) const RULE_COUNT: u64 = 9;

/// The command lines in alerts. Alerts with different commands belong to different findings.
const COMMANDS: [&str; 2] = ["cat /etc/shadow", "id"];

/// Number of alerts in a burst from one rule, enough to exceed its rate limit.
const BURST_ALERTS: u64 = 15;

/// Lets the simulation monitor and kill the agent on one machine.
#[derive(Debug, Default)]
pub(super) struct Controls {
    /// Number of unacked alerts.
    pub(super) unacked: AtomicU64,
    pub(super) kill_requested: AtomicBool,
}

/// An agent. Clones of its machine have the same certificate.
#[derive(Clone)]
pub(super) struct Agent {
    pub(super) name: Text,
    pub(super) member_ids: Vec<MemberId>,
    pub(super) lan: Lan,
    pub(super) checker: InvariantChecker,
    pub(super) parser: Arc<Parser>,
    /// The controls for every agent's machine.
    pub(super) machines: Arc<Mutex<Vec<Arc<Controls>>>>,
    /// The agent produces alerts until this time.
    pub(super) busy_until: Instant,
    /// The kind of VM snapshot taken of this agent, if any.
    pub(super) snapshot_kind: Option<SnapshotKind>,
}

/// The agent process, which lives until it is killed or its machine is reverted.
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
    Response(Response),
}

struct Request {
    stream: StreamId,
    batch: Batch,
    earlier: Option<EarlierBatch>,
}

#[derive(Debug)]
struct Response {
    stream: StreamId,
    result: Result<AdmitResult, ProposeError>,
    /// The result of looking up the batch in the member's history, if a lookup was needed.
    lookup: Option<Lookup>,
}

impl Agent {
    /// Starts the agent on `machine`.
    pub(super) fn start(&self, machine: Machine, snapshots: Option<Snapshots>) {
        let controls = Arc::new(Controls::default());
        self.machines.lock().unwrap().push(controls.clone());
        actix::spawn(self.clone().supervise(machine, snapshots, controls));
    }

    /// Runs the agent and restarts it after every kill or revert.
    async fn supervise(
        self,
        mut machine: Machine,
        mut snapshots: Option<Snapshots>,
        controls: Arc<Controls>,
    ) {
        loop {
            match self.run(&mut machine, &mut snapshots, &controls).await {
                Some(restored) => machine = restored,
                None => {
                    self.checker.log(format!("{} was killed", self.name));
                    machine.spool.open();
                }
            }

            // Connections never survive, even in a memory snapshot, so resend all unacked alerts.
            for lane in Lane::ALL {
                machine.spool.rewind(lane);
            }
        }
    }

    /// Produces and sends alerts until the agent is killed or its machine is reverted. On a revert,
    /// returns the restored machine.
    async fn run(
        &self,
        machine: &mut Machine,
        snapshots: &mut Option<Snapshots>,
        controls: &Controls,
    ) -> Option<Machine> {
        let (sender, mut events) = mpsc::channel(64);
        let addresses = self.member_ids.iter().map(ToString::to_string).collect();
        let addresses = Addresses::new(addresses, Vec::new(), rand::random());
        let uplink = StateMachine::new(addresses, Jitter::from_bits(0), Instant::now());
        let mut process = Process {
            agent: self,
            uplink,
            machine,
            attempt: 0,
            requests: None,
            events: sender,
        };

        let mut next_alert_at = Instant::now();
        while !controls.kill_requested.swap(false, Ordering::Relaxed) {
            if let Some(snapshots) = snapshots
                && let Some(restored) = snapshots.step(self, process.machine)
            {
                return Some(restored);
            }

            // Produce the alerts that are due.
            let now = Instant::now();
            while next_alert_at <= now && now < self.busy_until {
                process.produce();
                next_alert_at += up_to(ALERT_INTERVAL_MS_MAX);
            }

            // Tick the uplink and publish the unacked count. If a batch was sent, the next one may
            // already be ready.
            let has_sent = process.tick_uplink(now);
            let unacked = process.machine.spool.unacked().count();
            controls.unacked.store(unacked as u64, Ordering::Relaxed);
            if has_sent {
                continue;
            }

            // Wait for a connection event until the next tick or alert is due, but for at least 1ms
            // and at most 500ms. Ignore stale events from earlier connections.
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
        let rule = rand::rng().random_range(0..RULE_COUNT);
        let count = if rand::rng().random_ratio(1, 20) {
            BURST_ALERTS
        } else {
            1
        };
        (0..count).for_each(|_| self.produce_alert(rule));
    }

    fn produce_alert(&mut self, rule: u64) {
        let checker = &self.agent.checker;
        let number = checker.with_ledger(|ledger| ledger.len());
        let time = self.machine.alert_time(number);
        checker.with_ledger(|ledger| ledger.record_produced(time));

        let alert = random_alert(&self.agent.name, rule, time.0);
        self.machine.spool.append(alert);
    }

    /// Ticks the uplink and executes its commands. Returns whether one of them was `Send`.
    fn tick_uplink(&mut self, now: Instant) -> bool {
        let unsent = Lane::ALL.map(|lane| self.machine.spool.has_unsent(lane));
        let commands = self.uplink.handle(Input::Tick { unsent }, now);
        let has_sent = commands
            .iter()
            .any(|command| matches!(command, Command::Send(_)));
        commands
            .into_iter()
            .for_each(|command| self.execute(command, now));
        has_sent
    }

    /// Feeds a connection event to the uplink state machine and executes the resulting commands.
    /// Reports invalid responses to the checker.
    fn receive(&mut self, event: ConnectionEvent) {
        let now = Instant::now();
        let input = match event {
            ConnectionEvent::Connected => Input::Connected,
            ConnectionEvent::Disconnected => Input::Disconnected {
                jitter: Jitter::from_bits(rand::random()),
            },
            ConnectionEvent::Response(response) => {
                let name = &self.agent.name;
                self.agent.checker.log(format!("{name} got {response:?}"));
                match self.handle_response(response) {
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
            .for_each(|command| self.execute(command, now));
    }

    /// Converts a response to an uplink input, as the real worker does. Returns an error for any
    /// response that a well-behaved agent must never receive.
    fn handle_response(&mut self, response: Response) -> Result<Input, String> {
        let stream = response.stream;
        let checker = &self.agent.checker;
        match response.lookup {
            Some(Lookup::Found) => checker.count("earlier run's batch found in history"),
            Some(Lookup::Absent) => checker.count("clone's batch not found in history"),
            Some(Lookup::Unknown) => return Ok(self.resend_unconfirmed(stream)),
            None => {}
        }

        match response
            .result
            .map(|admitted| admitted.replies.first().copied())
        {
            Ok(Some(BatchReply::Accepted { through })) => self.verify_ack(stream, through, None),
            Ok(Some(BatchReply::Unverified {
                through,
                time_nanos,
            })) => {
                checker.count("unverified ack");
                self.verify_ack(stream, through, Some(Timestamp(time_nanos)))
            }
            Ok(Some(BatchReply::Conflict)) => self.resolve_conflict(stream),
            Ok(Some(BatchReply::Gap { expected })) => Ok(rejected(stream, 0, Some(expected))),
            Ok(reply @ (Some(BatchReply::Full) | None)) => {
                Err(format!("unexpected reply {reply:?}"))
            }
            Err(ProposeError::Unknown) => Ok(rejected(stream, 100, None)),
            Err(_) => Ok(rejected(stream, 500, None)),
        }
    }

    /// Checks an ack against the spool. `time` is the timestamp of the alert that the cluster
    /// stored at sequence number `through`. If the spool disagrees, the stream gets new IDs instead
    /// of being acked.
    fn verify_ack(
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

    /// Resends a stream's unacked alerts under new IDs. This is needed when the member can't
    /// confirm that they are already stored, because its history has a gap.
    fn resend_unconfirmed(&mut self, stream: StreamId) -> Input {
        let checker = &self.agent.checker;
        checker.count("batch resent because of a history gap");

        let unacked = self.machine.spool.unacked_in(stream);
        checker.with_ledger(|ledger| ledger.allow_duplicates(unacked));
        self.machine.spool.rename(stream);
        rejected(stream, 0, None)
    }

    /// Assigns new IDs to a stream whose IDs are already used by other alerts.
    fn resolve_conflict(&mut self, stream: StreamId) -> Result<Input, String> {
        if !self.can_reuse_ids() {
            return Err(format!(
                "conflict in {stream:?}, although the agent never reuses IDs"
            ));
        }
        if self.machine.spool.rename(stream) {
            self.agent.checker.count("renamed stream");
        }
        Ok(rejected(stream, 0, None))
    }

    fn can_reuse_ids(&self) -> bool {
        self.agent.snapshot_kind == Some(SnapshotKind::Memory)
    }

    /// Executes an uplink command against the simulated network and spool.
    fn execute(&mut self, command: Command, now: Instant) {
        match command {
            Command::Connect { address } => {
                // Events carry the attempt number so that stale ones can be ignored. A simulated
                // address is just a member ID.
                self.attempt += 1;
                let (requests, to_send) = mpsc::channel(64);
                self.requests = Some(requests);
                let connection = Connection {
                    lan: self.agent.lan.clone(),
                    member_id: address.parse().unwrap(),
                    attempt: self.attempt,
                    events: self.events.clone(),
                };
                tokio::spawn(connection.run(to_send));
            }

            // Dropping the sender closes the connection, which then reports the disconnect.
            Command::Disconnect { .. } => self.requests = None,
            Command::Probe { .. } => unreachable!("simulated members don't send a member list"),
            Command::Send(lane) => self.send(lane, now),
            Command::SendHeartbeat => self.send_heartbeat(now),
            Command::Ack { stream, through } => self.machine.spool.ack(stream, through),
            Command::RewindToExpected { stream, sequence } => {
                self.check_expected_sequence(stream, sequence)
            }
            Command::Rewind(lane) => self.machine.spool.rewind(lane),
        }
    }

    /// Sends the lane's next batch of unsent alerts.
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
        let batch = parser.parse_batch(&self.agent.name, next.message).unwrap();
        let request = Request {
            stream,
            earlier: EarlierBatch::new(&batch, final_sequence),
            batch,
        };

        // A closed connection is reported separately.
        if let Some(requests) = &self.requests {
            drop(requests.try_send(request));
        }
    }

    /// Sends a heartbeat, but only while the agent is producing alerts. Later heartbeats would keep
    /// the Raft log growing and prevent the simulation from going idle.
    fn send_heartbeat(&self, now: Instant) {
        let Agent { name, lan, .. } = self.agent;
        if now < self.agent.busy_until {
            update_agent(
                lan,
                name.clone(),
                AgentChange::Heartbeat(heartbeat_report(name)),
            );
        }
    }

    /// Checks that the cluster doesn't request alerts that it already acked.
    fn check_expected_sequence(&self, id: StreamId, expected: Sequence) {
        let next = self.machine.spool.first_unacked(id);
        if expected < next {
            let violation = format!(
                "the cluster acked everything in {id:?} before {next}, but now expects {expected}"
            );
            self.agent.checker.report_violation(violation);
        }
    }
}

/// Returns the status that an honest agent sends in its heartbeats.
pub(super) fn heartbeat_report(name: &Text) -> AgentReport {
    AgentReport {
        boot_id: format!("boot of {name}").into(),
        addresses: vec![name.replace("web-", "192.0.2.").into()],
        ..AgentReport::default()
    }
}

/// Proposes an agent update, as the leader's monitor does after a heartbeat or goodbye. The real
/// monitor can't run here because it forwards heartbeats over the real network.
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
    let rng = &mut rand::rng();

    // The alert happens on the host, in a container, or in the `cart` workload, which has one pod
    // per host (`cart-1` runs on `web-1`).
    let resource_fields = match rng.random_range(0..3) {
        0 => vec![],
        1 => vec![("container.name", "db".to_owned())],
        _ => vec![
            ("k8s.ns.name", "shop".to_owned()),
            ("k8s.pod.name", hostname.replace("web", "cart")),
        ],
    };
    let command = ("proc.cmdline", (*COMMANDS.choose(rng).unwrap()).to_owned());
    let field = |(name, value): (&str, String)| (name.into(), FieldValue::Text(value.into()));
    let priority = *[Priority::Critical, Priority::Error, Priority::Notice]
        .choose(rng)
        .unwrap();
    Alert {
        time: Timestamp(time_nanos),
        rule: format!("rule {rule}").into(),
        priority,
        source: "syscall".into(),
        hostname: hostname.clone(),
        output: format!("alert {time_nanos}").into(),
        fields: resource_fields
            .into_iter()
            .chain([command])
            .map(field)
            .collect(),
        tags: [].into(),
        processes: Vec::new(),
    }
}

/// Returns the input for a rejected batch, which makes the lane back off.
fn rejected(stream: StreamId, delay_ms: u64, expected: Option<Sequence>) -> Input {
    Input::Rejected {
        lane: stream.lane,
        stream: Some(stream),
        pause: Duration::from_millis(delay_ms),
        expected,
    }
}

struct Connection {
    lan: Lan,
    member_id: MemberId,
    attempt: u64,
    events: mpsc::Sender<(u64, ConnectionEvent)>,
}

impl Connection {
    async fn run(self, mut requests: mpsc::Receiver<Request>) {
        tokio::time::sleep(up_to(10)).await;
        if let Some(host) = self.lan.host(self.member_id) {
            self.emit(ConnectionEvent::Connected).await;
            let mut in_flight = FuturesOrdered::new();
            let disconnect_timer = tokio::time::sleep(up_to(CONNECTION_LIFETIME_MS_MAX));
            tokio::pin!(disconnect_timer);
            loop {
                tokio::select! {
                    () = &mut disconnect_timer => break,
                    () = host.power.cancelled() => break,
                    Some(response) = in_flight.next(), if !in_flight.is_empty() => {
                        self.emit(ConnectionEvent::Response(response)).await;
                    }
                    request = requests.recv() => {
                        let Some(request) = request else { break };
                        in_flight.push_back(handle_request(self.lan.clone(), host.clone(), request));
                    }
                }
            }
        }
        self.emit(ConnectionEvent::Disconnected).await;
    }

    async fn emit(&self, event: ConnectionEvent) {
        // The channel is closed if the agent was killed.
        drop(self.events.send((self.attempt, event)).await);
    }
}

/// Handles a batch the way a member's session does.
async fn handle_request(lan: Lan, host: Host, request: Request) -> Response {
    let mut result = submit(&lan, &host, request.batch).await;

    let mut lookup = None;
    if let Some(earlier) = request.earlier {
        let history = host.history.replica(SimulatedPeers {
            lan,
            run: host.run,
            cluster: None,
        });
        let permit = std::future::ready(());
        lookup = earlier
            .verify(&mut result, &host.cluster, history, permit)
            .await;
    }

    Response {
        stream: request.stream,
        result,
        lookup,
    }
}

/// Submits a batch to a member, which forwards it to the leader if necessary.
async fn submit(lan: &Lan, host: &Host, batch: Batch) -> Result<AdmitResult, ProposeError> {
    let Err(ProposeError::NotLeader {
        leader: Some((leader, _)),
    }) = host.cluster.ensure_leader()
    else {
        return host.submitter.admit(vec![batch]).await;
    };
    // Forward one batch at a time, like the real batcher. Reordered batches would look like gaps.
    let _guard = host.forward_lock.lock().await;
    let work = |host: Host| async move { host.submitter.admit(vec![batch]).await };
    match tokio::time::timeout(PROPOSE_TIMEOUT, lan.request(host.run, leader, work)).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
    }
}
