//! A simulated aggregator that runs the production stores, openraft, alert submission and dispatch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::Arbiter;
use futures::FutureExt as _;
use rand::RngExt as _;
use tempfile::TempDir;
use tiercel_aggregator::dispatch::{Relay, RelayService, archives};
use tiercel_aggregator::ingest::{self, AlertSubmitter, Parser};
use tiercel_aggregator::memory::Budget;
use tiercel_aggregator_config::{CurrentConfig, SharedConfig};
use tiercel_notify::{DeliveryGuarantee, Receivers};
use tiercel_raft::testing::openraft::ServerState;
use tiercel_raft::testing::{GuardedNetwork, LocalMember, Peers, Raft, SnapshotDir, StateMachine};
use tiercel_raft::{Cluster, ClusterConfig, Member, MemberId, SnapshotTriggers};
use tiercel_state::Policy;
use tiercel_tls::{ClientTls, Credentials};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::clocks::Clocks;
use super::disk::Disk;
use super::egress::{Firewall, SimulatedTransport};
use super::history::{SimulatedArchive, SimulatedHistory, SimulatedPeers};
use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan, NetworkFactory, Run};
use super::receiver::{SharedBehavior, SimulatedReceiver};
use super::stores::{CheckedStateMachine, SimulatedLog};
use super::{hung_disks, route, up_to};

/// Low thresholds, so that a short simulation takes many snapshots and a member has to catch up
/// from a snapshot after even a brief outage.
const SNAPSHOT_TRIGGERS: SnapshotTriggers = SnapshotTriggers {
    entries: 60,
    bytes: 64 << 10,
    bytes_kept: 8 << 10,
};

/// Short windows and low limits, so that a finding causes several notifications and rules exceed
/// their rate limits.
pub(super) const POLICY: Policy = Policy {
    dedup_window_ms: 4_000,
    rule_rate_per_minute: 10,
    rule_burst: 3,
    summary_interval_ms: 5_000,
};

/// The maximum number of disk operations between scheduling a power cut and the cut itself.
const OPERATIONS_BEFORE_CUT_MAX: u64 = 40;

/// The maximum interval between read index requests.
const READ_INTERVAL_MS_MAX: u64 = 200;

pub(super) const ARCHIVE: &str = "archive";

/// The setup shared by all members.
pub(super) struct SharedSetup {
    pub(super) lan: Lan,
    pub(super) clocks: Clocks,
    pub(super) checker: InvariantChecker,
    pub(super) members: BTreeMap<MemberId, Member>,
    pub(super) parser: Arc<Parser>,
    pub(super) credentials: Credentials,
    /// The behavior and delivery guarantee of each receiver, by name.
    pub(super) receivers: BTreeMap<&'static str, (SharedBehavior, DeliveryGuarantee)>,
    pub(super) archive: SimulatedArchive,
    pub(super) firewall: Firewall,
}

/// One member, which may be powered off.
pub(super) struct SimulatedMember {
    pub(super) id: MemberId,
    disk: Disk,
    snapshot_dir: TempDir,
    /// The alert history of the current run, or of the last run while the power is off.
    pub(super) history: Option<Arc<SimulatedHistory>>,
    runs: u64,
    /// The current run's cluster handle, and a token that is canceled when the power is cut. `None`
    /// while powered off.
    running: Option<(Cluster, CancellationToken)>,
    /// Alert submitters from all runs. Dropping one would stop its actor, and with it the
    /// simulation thread.
    submitters: Vec<AlertSubmitter>,
}

impl SimulatedMember {
    pub(super) fn new(id: MemberId) -> Self {
        Self {
            id,
            disk: Disk::default(),
            snapshot_dir: tempfile::tempdir().unwrap(),
            history: None,
            runs: 0,
            running: None,
            submitters: Vec::new(),
        }
    }

    /// Replaces this powered-off member with a new, empty one.
    pub(super) fn replace(&mut self, id: MemberId) {
        *self = Self {
            submitters: std::mem::take(&mut self.submitters),
            ..Self::new(id)
        };
    }

    pub(super) fn cluster(&self) -> Option<&Cluster> {
        self.running.as_ref().map(|(cluster, _)| cluster)
    }

    /// Starts the member from the data on its disk.
    pub(super) async fn start(&mut self, setup: &SharedSetup) {
        self.runs += 1;
        let run = Run {
            member_id: self.id,
            number: self.runs,
        };
        setup.checker.log(format!("starting member {}", self.id));
        let config = ClusterConfig {
            member_id: self.id,
            data_dir: self.snapshot_dir.path().to_owned(),
            members: setup.members.clone(),
            bootstrap: setup.members.contains_key(&self.id),
            heartbeat: Duration::from_millis(250),
            election_timeout_min: Duration::from_millis(1_500),
            election_timeout_max: Duration::from_millis(3_000),
            snapshot: SNAPSHOT_TRIGGERS,
            checksum_interval: Duration::from_secs(300),
        };

        // Open the storage and start Raft on the simulated network. Simulation tasks drive the log
        // and history writers, which normally have their own threads.
        let log = SimulatedLog::open(&self.disk, run);
        let snapshots = SnapshotDir::open(self.snapshot_dir.path()).unwrap();

        // Canceling this token simulates a power cut and stops this run's tasks.
        let power = CancellationToken::new();
        let sink = SimulatedHistory::open(self.history.as_deref(), &setup.checker, &power);
        self.history = Some(sink.clone());
        let history = sink.history.clone();
        let machine = StateMachine::open(snapshots, sink).unwrap();
        let state = machine.shared();
        let local_member = LocalMember {
            member_id: self.id,
            disk: log.store.disk_id(),
            state: state.clone(),
        };
        let peers = Peers::new(local_member, ClientTls::new(&setup.credentials));
        let store = log.store.clone();

        let (network, higher_votes) = GuardedNetwork::new(NetworkFactory {
            lan: setup.lan.clone(),
            from: run,
        });
        let machine = CheckedStateMachine {
            machine,
            checker: setup.checker.clone(),
            run,
        };
        let raft = Raft::new(
            self.id,
            Arc::new(config.build().unwrap()),
            network,
            log.clone(),
            machine,
        )
        .await
        .unwrap();
        tokio::spawn(higher_votes.deliver(raft.clone()));

        // Skip verifying membership with the other members.
        let (_, is_membership_verified) = watch::channel(true);
        let (cluster, _) = Cluster::new(
            &config,
            &setup.credentials,
            raft.clone(),
            store,
            peers,
            is_membership_verified,
        );

        // Start the services: ingest, probes, history replication, archives and delivery.
        let receivers = self.receivers(setup, &power);
        let config = CurrentConfig::from(SharedConfig {
            policy: POLICY,
            receivers,
            ..route().into()
        });
        let submitter = ingest::start_in(
            &Arbiter::current(),
            cluster.clone(),
            Parser::new(config.clone()),
            None,
            Budget::default(),
        );
        self.submitters.push(submitter.clone());

        let peers = SimulatedPeers {
            lan: setup.lan.clone(),
            run,
            cluster: Some(cluster.clone()),
        };
        let replica = history.replica(peers.clone());
        let activity = history.activity_replica(peers);
        let transport = SimulatedTransport {
            lan: setup.lan.clone(),
            run,
        };
        let relay = Relay::with_transport(cluster.clone(), config, Default::default(), transport);
        let host = Host {
            run,
            raft: raft.clone(),
            cluster: cluster.clone(),
            state,
            hang: log.hang.clone(),
            checker: setup.checker.clone(),
            submitter,
            history: history.clone(),
            deliveries: Arc::new(RelayService::new(
                relay.clone(),
                replica.clone(),
                activity.clone(),
            )),
            forward_lock: Arc::default(),
            power: power.clone(),
        };
        setup.lan.attach(host.clone());

        let tracking = hung_disks::track_leader(setup.lan.clone(), host.clone());
        actix::spawn(power.clone().run_until_cancelled_owned(tracking));
        let disk_probes = cluster.clone().probe_disk();
        let disk_probes = async move { log.with_writer(disk_probes).await };
        actix::spawn(power.clone().run_until_cancelled_owned(disk_probes));
        let clocks = setup.clocks.clone();
        let probes = clocks.probe(setup.lan.clone(), host, setup.checker.clone());
        actix::spawn(power.clone().run_until_cancelled_owned(probes));

        let check_interval = Duration::from_secs(5);
        tiercel_aggregator::history::start(
            cluster.clone(),
            replica.clone(),
            check_interval,
            power.clone(),
        );
        let archives = archives::start(relay.clone(), replica, activity);
        let power_off = power.clone();
        actix::spawn(async move { power_off.cancelled().then(|()| archives.shutdown()).await });
        tiercel_aggregator::dispatch::start(relay);

        // Start the tasks that report to the invariant checker.
        actix::spawn(watch_leadership(raft, setup.checker.clone(), run));
        actix::spawn(watch_read_index(
            cluster.clone(),
            setup.checker.clone(),
            run,
            power.clone(),
        ));
        actix::spawn(watch_failure(
            cluster.clone(),
            setup.checker.clone(),
            run,
            self.disk.clone(),
        ));
        self.running = Some((cluster, power));
    }

    fn receivers(&self, setup: &SharedSetup, power: &CancellationToken) -> Receivers {
        let mut receivers = Receivers::default();
        let archive = setup
            .firewall
            .guard(self.id, ARCHIVE, setup.archive.clone());
        receivers.insert_archive(ARCHIVE.to_owned(), Arc::new(archive));
        for (name, (behavior, delivery)) in &setup.receivers {
            let receiver = SimulatedReceiver {
                behavior: behavior.clone(),
                checker: setup.checker.clone(),
                allows_duplicates: *delivery == DeliveryGuarantee::AtLeastOnce,
                power: power.clone(),
            };
            let receiver = setup.firewall.guard(self.id, name, receiver);
            receivers.insert_notifier_with((*name).to_owned(), Box::new(receiver), *delivery, true);
        }
        receivers
    }

    /// Cuts the power, ideally in the middle of a write. Any later messages from this run are
    /// dropped.
    pub(super) async fn cut_power(&mut self, setup: &SharedSetup) {
        let Some((_, power)) = self.running.take() else {
            return;
        };
        self.disk
            .fail_after(rand::rng().random_range(1..OPERATIONS_BEFORE_CUT_MAX));
        tokio::time::sleep(up_to(40)).await;
        let host = setup.lan.detach(self.id);
        power.cancel();
        self.disk = self.disk.cut_power(&mut rand::rng());
        setup.checker.log(format!("member {} lost power", self.id));
        // This run's timers no longer have any effect, so stop them to speed up the simulation.
        tokio::spawn(async move { host.raft.shutdown().await });
    }
}

async fn watch_leadership(raft: Raft, checker: InvariantChecker, run: Run) {
    let mut metrics = raft.metrics();
    let mut last_term = 0;
    while metrics.changed().await.is_ok() {
        let (state, term) = {
            let current = metrics.borrow_and_update();
            (current.state, current.current_term)
        };
        if state == ServerState::Leader && term != last_term {
            last_term = term;
            checker.on_elected(run, term);
        }
    }
}

/// Checks that a leader never confirms a read index lower than an index that some member has
/// already applied.
async fn watch_read_index(
    cluster: Cluster,
    checker: InvariantChecker,
    run: Run,
    power: CancellationToken,
) {
    while !power.is_cancelled() {
        tokio::time::sleep(up_to(READ_INTERVAL_MS_MAX)).await;
        let applied = checker.applied_index();
        if let Ok(committed) = cluster.read_index().await
            && committed < applied
            && !power.is_cancelled()
        {
            checker.report_violation(format!(
                "member {} returned read index {committed} after {applied} was applied",
                run.member_id
            ));
        }
    }
}

/// Checks that a member fails only because its disk failed.
async fn watch_failure(cluster: Cluster, checker: InvariantChecker, run: Run, disk: Disk) {
    let failure = cluster.failed().await;
    if !disk.has_lost_power() {
        checker.report_violation(format!("member {} failed: {failure}", run.member_id));
    }
}
