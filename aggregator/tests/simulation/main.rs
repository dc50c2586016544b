//! A single-threaded simulation of a cluster, its agents and its receivers. It injects power
//! failures, hung disks, network faults, clock skew, VM reverts and a hostile agent.
//!
//! The log store, state machine, openraft, alert submission, dispatch and agent logic are
//! production code. Disks, the network, spools and receivers are simulated. `tiercel_interpose`
//! controls time and randomness, so a seed always produces the same run, down to the microsecond.

#![expect(clippy::unwrap_used, reason = "tests panic on failure")]
#![expect(clippy::print_stdout, reason = "verbose mode prints a seed's trace")]

mod agent;
mod clocks;
#[path = "../../raft/src/tests/disk.rs"]
mod disk;
mod egress;
mod faults;
mod history;
mod hostile;
mod hung_disks;
mod invariant_checker;
mod lan;
mod ledger;
mod member;
mod notification_checker;
mod receiver;
mod snapshots;
mod spool;
mod stores;
mod triage_only;
mod users;

use std::collections::BTreeMap;
use std::env;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use rand::RngExt as _;
use tiercel_aggregator::ingest::Parser;
use tiercel_certs::{Ca, Request, Validity};
use tiercel_detection::search::matcher::Matcher;
use tiercel_health::Check;
use tiercel_notify::DeliveryGuarantee;
use tiercel_raft::{Member, MemberId};
use tiercel_state::{FailureReason, GroupBy, Route};
use tiercel_tls::{Credentials, Role, TlsFiles};

use self::agent::{Agent, Controls};
use self::clocks::Clocks;
use self::hostile::HostileAgent;
use self::invariant_checker::{InvariantChecker, Summary};
use self::lan::Lan;
use self::member::{SharedSetup, SimulatedMember};
use self::receiver::SharedBehavior;
use self::snapshots::{Machine, SnapshotKind, Snapshots};

/// The environment variable that passes a seed to a child process. Without it, `one_seed` does
/// nothing.
const SEED_ENV: &str = "TIERCEL_SIMULATION_SEED";
/// The environment variable that makes a simulation print all events.
const VERBOSE_ENV: &str = "TIERCEL_SIMULATION_VERBOSE";
/// The environment variables that set the seed count and the first seed for `make sim`.
const SEEDS_ENV: &str = "TIERCEL_SIMULATION_SEEDS";
const FIRST_SEED_ENV: &str = "TIERCEL_SIMULATION_FIRST_SEED";

/// The seed count for `make test`. `make test-all` and `make sim` run more.
const SEEDS_DEFAULT: u64 = 2;

/// The real-time timeout per seed. A simulated timeout wouldn't catch an infinite loop, during
/// which simulated time doesn't advance.
const SEED_TIMEOUT_SECONDS: &str = "300";

/// No new seeds are started after this many have failed.
const FAILURES_MAX: usize = 3;

/// How long faults are injected.
const FAULTS_DURATION: Duration = Duration::from_secs(20);

/// The timeout for finishing all remaining work after the faults stop. Receiver backoff is up to a
/// minute, and some notifications need several attempts.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(400);

/// How long a notification group waits before it notifies about the same finding again.
const REPEAT_INTERVAL_MS: u64 = 6_000;

/// How far time advances at the end of a run to flush all waiting notification groups. This exceeds
/// the longest group wait but is too short to count as a clock jump.
const GROUP_FLUSH_DELAY: Duration = Duration::from_mins(20);

/// The kind of VM snapshot for each honest agent. The first agent is never snapshotted.
const SNAPSHOT_KINDS: [Option<SnapshotKind>; 3] =
    [None, Some(SnapshotKind::Disk), Some(SnapshotKind::Memory)];

/// The faults and code paths that must be exercised at least once in any `COVERAGE_SEEDS`
/// consecutive seeds. If one is missing, the simulation no longer tests that case.
const COVERAGE_POINTS: [&str; 22] = [
    "lost egress",
    "clock skew",
    "leader clock skew",
    "skewed clock probed by a single member",
    "hung leader disk",
    "hung follower disk",
    "disk hung for longer than the maximum lag",
    "reverted disk",
    "reverted memory",
    "cloned disk",
    "cloned memory",
    "unverified ack",
    "renamed stream",
    "earlier run's batch found in history",
    "clone's batch not found in history",
    "hostile IDs",
    "hostile hostname",
    "hostile recovery",
    "hostile spool flood",
    "hostile heartbeat or goodbye",
    "hostile entry checked",
    "power cut",
];
const COVERAGE_SEEDS: u64 = 100;

/// The prefix of the lines in which a child process reports its coverage counts.
const COVERAGE_PREFIX: &str = "happened ";

/// Start time of every simulation: 2026-11-23.
const START_TIME: Duration = Duration::from_secs(1_795_430_000);

/// Returns a random duration of 1 to `ms_max` milliseconds.
fn up_to(ms_max: u64) -> Duration {
    Duration::from_millis(rand::rng().random_range(1..=ms_max))
}

/// The receiver that gets one thread per incident.
const RECEIVER_WITH_THREADS: &str = "phone";

/// One cluster with its agents and receivers.
struct Simulation {
    setup: SharedSetup,
    members: Vec<SimulatedMember>,
    /// The controls for each honest agent's machine.
    machines: Arc<Mutex<Vec<Arc<Controls>>>>,
}

/// Creates a CA and the aggregator credentials that all simulated members share.
fn credentials() -> Credentials {
    let dir = tempfile::tempdir().unwrap();
    let validity = Validity::days(SystemTime::now(), 30);
    let authority = Ca::create("tiercel", validity).unwrap();
    authority.save(dir.path()).unwrap();
    let request = Request {
        role: Role::Aggregator,
        name: "node".to_owned(),
        dns_names: vec![],
        addresses: vec![],
        validity,
    };
    let pair = authority
        .issue(&request)
        .unwrap()
        .save(dir.path(), Role::Aggregator, "node")
        .unwrap();
    let ca = dir.path().join("ca.pem");
    Credentials::load(
        TlsFiles {
            ca,
            certificate: pair.certificate,
            key: pair.key,
        },
        Role::Aggregator,
    )
    .unwrap()
}

/// Returns the route tree. `pager` and `siren` get one notification per finding, `chat` gets severe
/// alerts in groups, and `RECEIVER_WITH_THREADS` gets one thread per incident.
fn route() -> Route {
    let child = |name: &str| Route {
        continue_matching: true,
        ..Route::root(name.into(), Vec::new())
    };
    let labels = vec!["rule".into()];
    let group_by = Some(GroupBy {
        labels,
        wait_ms: 1_000,
        interval_ms: 3_000,
        repeat_interval_ms: REPEAT_INTERVAL_MS,
    });
    let matchers = vec![Matcher::parse("priority <= error").unwrap()];
    let chat = Route {
        matchers,
        group_by,
        ..child("chat")
    };
    let phone = Route {
        audience: tiercel_state::Audience::People,
        ..child(RECEIVER_WITH_THREADS)
    };
    Route::root(
        "nobody".into(),
        vec![child("pager"), child("siren"), chat, phone],
    )
}

impl Simulation {
    /// Starts and bootstraps a cluster of one, three or five members, depending on the seed.
    async fn new(seed: u64) -> Self {
        let size = match seed % 10 {
            0 | 5 => 1,
            2 | 4 | 6 | 8 => 3,
            _ => 5,
        };
        let ids = 1..=size;
        let member = |id: MemberId| {
            (
                id,
                Member::at(format!("node-{id}:5051"), format!("node-{id}:5050")),
            )
        };

        // Faults change each receiver's behavior during the run.
        let receivers = [
            (
                "pager",
                (SharedBehavior::default(), DeliveryGuarantee::AtLeastOnce),
            ),
            (
                "siren",
                (SharedBehavior::default(), DeliveryGuarantee::AtMostOnce),
            ),
            (
                RECEIVER_WITH_THREADS,
                (SharedBehavior::default(), DeliveryGuarantee::AtLeastOnce),
            ),
            (
                "chat",
                (SharedBehavior::default(), DeliveryGuarantee::AtLeastOnce),
            ),
        ];
        let clocks = Clocks::new();
        let setup = SharedSetup {
            lan: Lan::default(),
            checker: InvariantChecker::new(clocks.clone(), env::var_os(VERBOSE_ENV).is_some()),
            clocks,
            members: ids.clone().map(member).collect(),
            parser: Arc::new(Parser::new(route())),
            credentials: credentials(),
            receivers: receivers.into(),
            archive: history::SimulatedArchive::default(),
            firewall: egress::Firewall::default(),
        };
        let mut simulation = Self {
            setup,
            members: ids.map(SimulatedMember::new).collect(),
            machines: Arc::default(),
        };
        simulation.power_on().await;
        let first = simulation.setup.lan.host(1).unwrap();
        first
            .raft
            .initialize(simulation.setup.members.clone())
            .await
            .unwrap();
        simulation
    }

    /// Starts the honest agents and the hostile one.
    fn start_agents(&self, busy_until: Instant) {
        for (number, snapshot_kind) in (1..).zip(SNAPSHOT_KINDS) {
            // Each agent initially connects to a different member.
            let mut member_ids: Vec<_> = self.members.iter().map(|member| member.id).collect();
            member_ids.rotate_left(number % self.members.len());
            let agent = Agent {
                name: format!("web-{number}").into(),
                member_ids,
                lan: self.setup.lan.clone(),
                checker: self.setup.checker.clone(),
                parser: self.setup.parser.clone(),
                machines: self.machines.clone(),
                busy_until,
                snapshot_kind,
            };
            agent.start(Machine::boot(), snapshot_kind.map(Snapshots::new));
        }

        let hostile = HostileAgent {
            lan: self.setup.lan.clone(),
            checker: self.setup.checker.clone(),
            parser: self.setup.parser.clone(),
        };
        actix::spawn(hostile.run(busy_until));
    }

    fn start_egress_faults(&self, seed: u64, ends_at: Instant) {
        let SharedSetup {
            firewall,
            receivers,
            lan,
            checker,
            ..
        } = &self.setup;
        let names = receivers.keys().copied().chain([member::ARCHIVE]).collect();
        let faults = firewall
            .clone()
            .inject(seed, names, lan.clone(), checker.clone(), ends_at);
        actix::spawn(faults);
    }

    /// Returns the total number of unacked alerts across all honest agents.
    fn unacked_alerts(&self) -> u64 {
        let machines = self.machines.lock().unwrap();
        let unacked = |controls: &Arc<Controls>| controls.unacked.load(Ordering::Relaxed);
        machines.iter().map(unacked).sum()
    }

    /// Advances all clocks so that the waiting notification groups are sent. Members would take
    /// minutes to adopt the new time, so this also proposes a `Tick` command, which advances the
    /// cluster time immediately.
    async fn flush_groups(&self) {
        self.setup.clocks.advance_all(GROUP_FLUSH_DELAY);

        while self.setup.checker.is_satisfied() {
            if let Some(leader) = self.setup.lan.leader() {
                let at = leader.cluster.now().plus(GROUP_FLUSH_DELAY);
                let tick = tiercel_state::Command::Tick { at };
                if leader.cluster.propose(tick).await.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    /// Describes the remaining work: alerts in spools, entries to apply, alerts to copy or archive,
    /// or pending notifications. Returns `None` if nothing remains.
    fn remaining_work(&self) -> Option<String> {
        let unacked = self.unacked_alerts();
        if unacked > 0 {
            return Some(format!("{unacked} alerts are still spooled"));
        }
        let applied = |member: &SimulatedMember| {
            member
                .cluster()
                .map(|cluster| cluster.status().applied_index)
        };
        if self
            .members
            .iter()
            .any(|member| applied(member) != applied(&self.members[0]))
        {
            return Some(format!(
                "applied indexes differ: {:?}",
                self.members.iter().map(applied).collect::<Vec<_>>()
            ));
        }
        let mut hosts = self.setup.lan.hosts().into_iter();
        if let Some(host) = hosts.find(|host| !host.cluster.status().lag.is_up_to_date()) {
            return Some(format!("member {} is not up to date", host.run.member_id));
        }
        let accepted = self.members[0].cluster().unwrap().counters().accepted;
        let stored = |member: &SimulatedMember| {
            member
                .history
                .as_ref()
                .map(|simulated| simulated.history.stats().totals.alerts)
        };
        if let Some(member) = self
            .members
            .iter()
            .find(|member| stored(member) != Some(accepted))
        {
            return Some(format!(
                "member {}'s history has {:?} of {accepted} alerts",
                member.id,
                stored(member)
            ));
        }
        let archived = self.setup.archive.stored.lock().unwrap().len() as u64;
        if archived != accepted {
            return Some(format!("the archive has {archived} of {accepted} alerts"));
        }

        // `notifications` lists pending notifications before dead letters, so its first item is a
        // pending notification unless the outbox is empty.
        self.members[0].cluster().unwrap().read(|state| {
            let first = state
                .notifications()
                .next()
                .filter(|_| state.outbox_len() > 0)?;
            Some(format!(
                "{} notifications are pending at {}, including {first:?}",
                state.outbox_len(),
                state.now()
            ))
        })
    }

    /// Waits until the cluster has been idle for longer than the rate-limit summary interval.
    async fn wait_until_idle(&mut self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let mut idle_since = Instant::now();
        while idle_since.elapsed() < Duration::from_secs(12) && self.setup.checker.is_satisfied() {
            tokio::time::sleep(Duration::from_millis(250)).await;
            self.power_on().await;
            if let Some(unfinished) = self.remaining_work() {
                idle_since = Instant::now();
                if Instant::now() > deadline {
                    return self.setup.checker.report_violation(format!(
                        "not idle after {DRAIN_TIMEOUT:?}: {unfinished}"
                    ));
                }
            }
        }
    }

    /// Checks the invariants that must hold at the end of a simulation, and returns its summary.
    fn check(&self) -> Summary {
        let checker = &self.setup.checker;

        // A violation cuts the run short, so checking the final state would be misleading.
        if !checker.is_satisfied() {
            return checker.summary();
        }
        checker.check_alerts();

        // Every member's history must match the archive, and no member may have reported a
        // divergence from its peers.
        let archived = Vec::from_iter(self.setup.archive.stored.lock().unwrap().clone());
        for member in &self.members {
            let mut alerts = member
                .history
                .as_ref()
                .and_then(|history| history.alert_ids())
                .unwrap_or_default();
            alerts.sort();
            let health = member.cluster().unwrap().components().checks();

            // The `history_replica` health check reports a divergence only in its reason text.
            let divergence = health.iter().find(|check| {
                check.id.is(Check::HistoryReplica) && check.reason.contains("a different set of")
            });
            if alerts != archived || divergence.is_some() {
                checker.report_violation(format!(
                    "member {}'s history differs from the archive: {divergence:?}",
                    member.id
                ));
            }
        }

        // At-least-once receivers must have been notified about every alert that requires a
        // notification.
        let receivers = self
            .setup
            .receivers
            .iter()
            .filter(|(_, (_, delivery))| *delivery == DeliveryGuarantee::AtLeastOnce);
        checker.check_notifications(&receivers.map(|(name, _)| *name).collect::<Vec<_>>());

        // The state's counters must match what the checker observed.
        let counters = self.members[0].cluster().unwrap().counters();
        let observed = checker.summary();
        if counters.accepted != observed.alerts {
            let violation = format!(
                "{} alerts were counted, but {} were observed",
                counters.accepted, observed.alerts
            );
            checker.report_violation(violation);
        }
        if counters.incidents == 0 {
            checker.report_violation(
                "no incidents were created, so incident handling was not tested".to_owned(),
            );
        }
        if observed.notifications < counters.delivered {
            checker.report_violation(format!(
                "{} notifications were counted as delivered, but {} arrived",
                counters.delivered, observed.notifications
            ));
        }

        // The only acceptable failure is an unknown result from an at-most-once receiver.
        if counters
            .failed
            .keys()
            .any(|reason| *reason != FailureReason::ResultUnknown)
        {
            checker.report_violation(format!("notifications failed: {:?}", counters.failed));
        }
        checker.summary()
    }
}

/// Runs one simulation: injects faults for a while, repairs everything, waits for all work to
/// finish, and checks the result.
async fn run_simulation(seed: u64) -> Summary {
    let mut simulation = Simulation::new(seed).await;
    let ends_at = Instant::now() + FAULTS_DURATION;
    simulation.start_agents(ends_at);
    simulation.start_egress_faults(seed, ends_at);
    actix::spawn(simulation.setup.clocks.clone().inject_skew(
        simulation.setup.lan.clone(),
        simulation.setup.checker.clone(),
        ends_at,
    ));
    let hang = actix::spawn(hung_disks::inject(simulation.setup.lan.clone()));
    actix::spawn(hung_disks::check_lag(
        simulation.setup.lan.clone(),
        simulation.setup.checker.clone(),
    ));

    // Simulated users create silences and acknowledge and resolve incidents for as long as the
    // faults last.
    actix::spawn(users::run(
        simulation.setup.lan.clone(),
        simulation.setup.checker.clone(),
        ends_at,
    ));
    while Instant::now() < ends_at && simulation.setup.checker.is_satisfied() {
        simulation.inject_fault().await;
    }

    // Repair the network, receivers, archive and members. One clock may remain skewed, and the
    // firewall stays in place.
    simulation.setup.checker.log("fault injection finished");
    let cut_links = [];
    let loss_percent = 0;
    let delay_max_ms = 2;
    simulation.setup.lan.set_cut_links(cut_links);
    simulation.setup.lan.set_quality(loss_percent, delay_max_ms);
    simulation
        .setup
        .receivers
        .values()
        .for_each(|(behavior, _)| behavior.set(receiver::Behavior::Healthy));
    simulation
        .setup
        .archive
        .behavior
        .set(receiver::Behavior::Healthy);
    simulation.power_on().await;
    hang.await.unwrap();
    simulation.wait_until_idle().await;

    simulation.flush_groups().await;
    simulation.wait_until_idle().await;
    simulation.check()
}

/// Simulates one seed. `invariants_hold_for_all_seeds` runs this in a child process, because every
/// run needs a fresh process and thread to start from the same state. This is a no-op unless
/// `TIERCEL_SIMULATION_SEED` is set.
#[test]
fn one_seed() {
    let Ok(seed) = env::var(SEED_ENV) else { return };
    let seed: u64 = seed.parse().unwrap();
    if env::var_os(VERBOSE_ENV).is_some() {
        tracing_subscriber::fmt().with_ansi(false).init();
    }
    let thread = std::thread::spawn(move || {
        // From here on, this thread uses simulated time and seeded randomness.
        clocks::simulate(seed);
        let runtime = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
        };
        actix::System::with_tokio_rt(runtime).block_on(run_simulation(seed))
    });
    let summary = thread.join().unwrap();
    let Summary {
        alerts,
        entries,
        terms,
        notifications,
        duplicates,
        trace_checksum,
        coverage,
        violations,
    } = summary;

    // The leading newline ends the partial line that the test runner has printed.
    println!(
        "\nseed {seed}: {alerts} alerts, {entries} entries, {terms} terms, {notifications} \
         notifications, {duplicates} duplicates, trace {trace_checksum:08x}"
    );
    for (name, count) in &coverage {
        println!("{COVERAGE_PREFIX}{count} {name}");
    }

    // The coverage counts include repairs, but a run with only repairs has tested nothing.
    let injected_faults: u32 = coverage
        .iter()
        .filter(|(name, _)| !name.starts_with("repaired"))
        .map(|(_, count)| count)
        .sum();
    assert!(
        violations.is_empty(),
        "seed {seed}:\n{}",
        violations.join("\n")
    );
    assert!(injected_faults > 0, "seed {seed}: no faults were injected");
}

fn run_seed(seed: u64) -> Output {
    // Give the child an empty temporary directory. A collision with an existing filename would
    // consume an extra random number and change the run.
    let dir = tempfile::tempdir().unwrap();
    Command::new("timeout")
        .arg(SEED_TIMEOUT_SECONDS)
        .arg(env::current_exe().unwrap())
        .args(["--exact", "one_seed", "--nocapture", "--test-threads=1"])
        .env(SEED_ENV, seed.to_string())
        .env("TMPDIR", dir.path())
        .output()
        .unwrap()
}

fn result_line(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .find(|line| line.starts_with("seed "))
        .unwrap_or_default()
        .to_owned()
}

/// Adds one seed's coverage counts to `totals`.
fn add_coverage_counts(output: &Output, totals: &mut BTreeMap<String, u64>) {
    let text = String::from_utf8_lossy(&output.stdout);
    for line in text
        .lines()
        .filter_map(|line| line.strip_prefix(COVERAGE_PREFIX))
    {
        let (count, name) = line.split_once(' ').unwrap();
        *totals.entry(name.to_owned()).or_default() += count.parse::<u64>().unwrap();
    }
}

fn number_from_env(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Simulates the range of seeds selected by the environment. Each seed injects different faults,
/// and its child process fails if an invariant is violated.
#[test]
fn invariants_hold_for_all_seeds() {
    let first = number_from_env(FIRST_SEED_ENV, 1);
    let count = number_from_env(SEEDS_ENV, SEEDS_DEFAULT);
    let next = AtomicU64::new(first);
    let failed = Mutex::new(BTreeMap::new());
    let totals = Mutex::new(BTreeMap::new());

    // Run one worker per core. Each takes the next seed and simulates it in a child process.
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count || failed.lock().unwrap().len() >= FAILURES_MAX {
                break;
            }
            let output = run_seed(seed);
            println!("{}", result_line(&output));
            add_coverage_counts(&output, &mut totals.lock().unwrap());
            if !output.status.success() {
                // Include the exit status, because 124 is the only sign that `timeout` killed the
                // child.
                let text = format!(
                    "{}seed {seed}: {}",
                    String::from_utf8_lossy(&output.stderr),
                    output.status
                );
                failed.lock().unwrap().insert(seed, text);
            }
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(work))));

    let totals = totals.into_inner().unwrap();
    for (name, total) in &totals {
        println!("{total:>7} {name}");
    }

    let failed = failed.into_inner().unwrap();
    for (seed, text) in &failed {
        println!("{text}\nto reproduce: make sim SEED={seed} SEEDS=1");
    }
    assert!(
        failed.is_empty(),
        "{} of {count} seeds failed: {:?}",
        failed.len(),
        failed.keys()
    );

    if count >= COVERAGE_SEEDS {
        for name in COVERAGE_POINTS {
            assert!(totals.contains_key(name), "not covered by any seed: {name}");
        }
    }
}

/// Runs seeds that once exposed bugs. With seed 61, a thread reply listed only the second of a
/// finding's two locations. With seed 302, the clock was set back between a failed delivery attempt
/// and the commit of its result.
///
/// Any change to the simulation changes what a seed does, so these seeds no longer produce those
/// scenarios. The mutants in `tests/mutants` check that the simulation still catches known bugs.
#[test]
fn regression_seeds_pass() {
    for seed in [61, 302] {
        let output = run_seed(seed);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

#[test]
fn same_seed_produces_same_trace() {
    for seed in [1, 2] {
        let (first, second) = (run_seed(seed), run_seed(seed));
        assert!(
            result_line(&first).starts_with("seed "),
            "{}",
            String::from_utf8_lossy(&first.stderr)
        );
        assert_eq!(result_line(&first), result_line(&second));
    }
}
