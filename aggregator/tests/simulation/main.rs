//! Simulation of a whole cluster with its agents and receivers in one thread, with power cuts,
//! network faults, wrong clocks, reverted machines and a hostile agent.
//!
//! The log store, the state machine, openraft, alert submission, dispatch and the decisions of the
//! agents are production code. Disks, network, spools and receivers are simulated.
//! `tiercel_interpose` controls time and random numbers, so the same seed gives the same run, down
//! to the microsecond.

#![expect(clippy::unwrap_used, reason = "a test ends where it fails")]
#![expect(
    clippy::print_stdout,
    reason = "the steps of a failed seed are printed on request"
)]

mod agent;
mod clocks;
#[path = "../../raft/src/tests/disk.rs"]
mod disk;
mod faults;
mod history;
mod hostile;
mod invariant_checker;
mod lan;
mod ledger;
mod node;
mod notification_checker;
mod people;
mod receiver;
mod snapshots;
mod spool;
mod stores;
mod triage_only;

use std::collections::BTreeMap;
use std::env;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use rand::Rng as _;
use tiercel_aggregator::ingest::Parser;
use tiercel_certs::{Ca, Request, Validity};
use tiercel_detection::search::matcher::Matcher;
use tiercel_notify::DeliveryGuarantee;
use tiercel_raft::{Member, NodeId};
use tiercel_state::{FailureReason, GroupBy, Route};
use tiercel_tls::{Credentials, Role, TlsFiles};

use self::agent::{Agent, Controls};
use self::clocks::Clocks;
use self::hostile::HostileAgent;
use self::invariant_checker::{InvariantChecker, Summary};
use self::lan::Lan;
use self::node::{Node, SharedSetup};
use self::receiver::ResponseMode;
use self::snapshots::{Machine, SnapshotKind, Snapshots};

/// The environment variable that passes a seed to a child process. Without it, `one_seed` does
/// nothing.
const SEED: &str = "TIERCEL_SIMULATION_SEED";
/// The environment variable that makes a simulation print all events.
const VERBOSE: &str = "TIERCEL_SIMULATION_VERBOSE";
/// The environment variables with the number of seeds and the first seed, for `make sim`.
const SEEDS: &str = "TIERCEL_SIMULATION_SEEDS";
const FIRST: &str = "TIERCEL_SIMULATION_FIRST_SEED";

/// The number of seeds in `make test`. `make test-all` and `make sim` ask for more.
const SEEDS_DEFAULT: u64 = 2;

/// Limit for the real time of a seed in seconds, because simulated time does not advance in an
/// endless loop.
const SECONDS_MAX: &str = "300";

/// After this number of failed seeds, no further ones are started.
const FAILURES_MAX: usize = 3;

/// Duration of the faults.
const FAULTS_DURATION: Duration = Duration::from_secs(20);

/// Time limit for all remaining work after the faults: the pause for a failed receiver is up to a
/// minute, and some notifications need several attempts.
const TIMEOUT_MAX: Duration = Duration::from_secs(400);

/// Time until groups repeat a finding.
const REPEAT_INTERVAL_MS: u64 = 6_000;

/// How far the time is advanced at the end, so that all waiting groups are sent. It exceeds the
/// longest group wait, and is too short to count as a jump.
const LAST_GROUPS: Duration = Duration::from_mins(20);

/// What the snapshots of each honest agent contain. The first agent has none.
const SNAPSHOT_KINDS: [Option<SnapshotKind>; 3] =
    [None, Some(SnapshotKind::Disk), Some(SnapshotKind::Memory)];

/// The faults and reactions that must each occur at least once in any `COVERING_SEEDS` consecutive
/// seeds. If one is missing, the simulation no longer tests that case.
const COVERED: [&str; 18] = [
    "wrong clock",
    "wrong clock of the leader",
    "wrong clock probed by a single member",
    "reverted disk",
    "reverted memory",
    "cloned disk",
    "cloned memory",
    "unverified ack",
    "renamed stream",
    "batch of an earlier run found in the history",
    "batch of a clone not found in the history",
    "hostile IDs",
    "hostile host name",
    "hostile recovery",
    "hostile flood of spools",
    "hostile heartbeat or goodbye",
    "hostile entry checked",
    "power cut",
];
const COVERING_SEEDS: u64 = 100;

/// Begins a line in which a child process says how often something has happened.
const HAPPENED: &str = "happened ";

/// Start time of every simulation: 2026-11-23.
const BEGINNING: Duration = Duration::from_secs(1_795_430_000);

/// Returns a random duration of at most this many milliseconds.
fn up_to(ms_max: u64) -> Duration {
    Duration::from_millis(rand::rng().random_range(1..=ms_max))
}

/// The receiver that gets one thread for an incident.
const RECEIVER_WITH_THREADS: &str = "phone";

/// One cluster with its agents and receivers.
struct Simulation {
    setup: SharedSetup,
    nodes: Vec<Node>,
    /// The controls of the machines of all honest agents.
    machines: Arc<Mutex<Vec<Arc<Controls>>>>,
}

/// Creates a CA, and the credentials of an aggregator that all simulated nodes share.
fn credentials() -> Credentials {
    let folder = tempfile::tempdir().unwrap();
    let validity = Validity::days(SystemTime::now(), 30);
    let authority = Ca::create("tiercel", validity).unwrap();
    authority.save(folder.path()).unwrap();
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
        .save(folder.path(), Role::Aggregator, "node")
        .unwrap();
    let ca = folder.path().join("ca.pem");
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

/// Returns the route tree. `pager` and `siren` get one notification for each finding, `chat` gets
/// severe alerts in groups, and `RECEIVER_WITH_THREADS` gets one thread for each incident.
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
        incidents: true,
        ..child(RECEIVER_WITH_THREADS)
    };
    Route::root(
        "nobody".into(),
        vec![child("pager"), child("siren"), chat, phone],
    )
}

impl Simulation {
    /// Starts and bootstraps a cluster: of one node for every fifth seed, and otherwise of three
    /// nodes for an even seed and of five for an odd one.
    async fn new(seed: u64) -> Self {
        let size = match seed % 10 {
            0 | 5 => 1,
            2 | 4 | 6 | 8 => 3,
            _ => 5,
        };
        let ids = 1..=size;
        let member = |id: NodeId| {
            (
                id,
                Member::at(format!("node-{id}:5051"), format!("node-{id}:5050")),
            )
        };

        // Each receiver has a switch for its behaviour, which faults change, and a delivery
        // guarantee.
        let receivers = [
            (
                "pager",
                (ResponseMode::default(), DeliveryGuarantee::AtLeastOnce),
            ),
            (
                "siren",
                (ResponseMode::default(), DeliveryGuarantee::AtMostOnce),
            ),
            (
                RECEIVER_WITH_THREADS,
                (ResponseMode::default(), DeliveryGuarantee::AtLeastOnce),
            ),
            (
                "chat",
                (ResponseMode::default(), DeliveryGuarantee::AtLeastOnce),
            ),
        ];
        let clocks = Clocks::new();
        let setup = SharedSetup {
            lan: Lan::default(),
            checker: InvariantChecker::new(clocks.clone(), env::var_os(VERBOSE).is_some()),
            clocks,
            members: ids.clone().map(member).collect(),
            parser: Arc::new(Parser::new(route())),
            credentials: credentials(),
            receivers: receivers.into(),
            archive: history::SimulatedArchive::default(),
        };
        let mut simulation = Self {
            setup,
            nodes: ids.map(Node::new).collect(),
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
            // Each agent starts with another node.
            let mut nodes: Vec<_> = self.nodes.iter().map(|node| node.id).collect();
            nodes.rotate_left(number % self.nodes.len());
            let agent = Agent {
                name: format!("web-{number}").into(),
                nodes,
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
        actix::spawn(hostile.live(busy_until));
    }

    /// Returns the number of unacked alerts of all honest agents.
    fn waiting(&self) -> u64 {
        let machines = self.machines.lock().unwrap();
        let waiting = |controls: &Arc<Controls>| controls.waiting.load(Ordering::Relaxed);
        machines.iter().map(waiting).sum()
    }

    /// Advances all clocks, so that waiting findings are sent. The members would follow that jump
    /// only after minutes, so a `Tick` command advances the time of the replicated state at once.
    async fn skip_to_last_groups(&self) {
        self.setup.clocks.advance_all(LAST_GROUPS);

        while self.setup.checker.is_satisfied() {
            if let Some(leader) = self.setup.lan.leader() {
                let at = leader.cluster.now().plus(LAST_GROUPS);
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
    fn unfinished(&self) -> Option<String> {
        let waiting = self.waiting();
        if waiting > 0 {
            return Some(format!("{waiting} alerts wait in spools"));
        }
        let applied = |node: &Node| node.cluster().map(|cluster| cluster.status().applied_index);
        if self
            .nodes
            .iter()
            .any(|node| applied(node) != applied(&self.nodes[0]))
        {
            return Some(format!(
                "applied indexes differ: {:?}",
                self.nodes.iter().map(applied).collect::<Vec<_>>()
            ));
        }
        let accepted = self.nodes[0].cluster().unwrap().counters().accepted;
        let stored = |node: &Node| {
            node.history
                .as_ref()
                .map(|it| it.history.stats().totals.records)
        };
        if let Some(node) = self
            .nodes
            .iter()
            .find(|node| stored(node) != Some(accepted))
        {
            return Some(format!(
                "the history of node {} has {:?} of {accepted} alerts",
                node.id,
                stored(node)
            ));
        }
        let archived = self.setup.archive.stored.lock().unwrap().len() as u64;
        if archived != accepted {
            return Some(format!("the archive has {archived} of {accepted} alerts"));
        }

        // `notifications` lists the pending ones and then the dead letters. Its first item is
        // remaining work only if the outbox, which has the pending ones, is not empty.
        self.nodes[0].cluster().unwrap().read(|state| {
            let first = state
                .notifications()
                .next()
                .filter(|_| state.outbox_len() > 0)?;
            Some(format!(
                "{} messages are pending at {}, such as {first:?}",
                state.outbox_len(),
                state.now()
            ))
        })
    }

    /// Waits until the cluster has been idle for longer than the interval of rate-limit summaries.
    async fn wait_until_idle(&mut self) {
        let times_out_at = Instant::now() + TIMEOUT_MAX;
        let mut calm_since = Instant::now();
        while calm_since.elapsed() < Duration::from_secs(12) && self.setup.checker.is_satisfied() {
            tokio::time::sleep(Duration::from_millis(250)).await;
            self.power_on().await;
            if let Some(unfinished) = self.unfinished() {
                calm_since = Instant::now();
                if Instant::now() > times_out_at {
                    return self
                        .setup
                        .checker
                        .report_violation(format!("not calm after {TIMEOUT_MAX:?}: {unfinished}"));
                }
            }
        }
    }

    /// Checks the invariants that must hold at the end of a simulation, and returns its summary.
    fn check(&self) -> Summary {
        let checker = &self.setup.checker;

        // After a violation the run was cut short, so the checks of the final state would mislead.
        if !checker.is_satisfied() {
            return checker.summary();
        }
        checker.compare_alerts();

        // The history of every node must have the same alerts as the archive, and no node may have
        // reported that its alerts differ from those of another.
        let archived = Vec::from_iter(self.setup.archive.stored.lock().unwrap().clone());
        for node in &self.nodes {
            let mut alerts = node
                .history
                .as_ref()
                .and_then(|history| history.alerts())
                .unwrap_or_default();
            alerts.sort();
            let health = node.cluster().unwrap().components().all();

            // This component reports a difference as "it has ..., but node N has M other ones".
            let divergence = health
                .iter()
                .find(|it| it.name == "history_replica" && it.reason.contains("other ones"));
            if alerts != archived || divergence.is_some() {
                checker.report_violation(format!(
                    "the history of node {} differs from the archive: {divergence:?}",
                    node.id
                ));
            }
        }

        // Receivers with at-least-once delivery must know about every alert.
        let receivers = self
            .setup
            .receivers
            .iter()
            .filter(|(_, (_, delivery))| *delivery == DeliveryGuarantee::AtLeastOnce);
        checker.compare_notifications(&receivers.map(|(name, _)| *name).collect::<Vec<_>>());

        // The counters of the state must agree with what the checker has seen.
        let counters = self.nodes[0].cluster().unwrap().counters();
        let seen = checker.summary();
        if counters.accepted != seen.alerts {
            let violation = format!(
                "{} alerts are counted, {} were seen",
                counters.accepted, seen.alerts
            );
            checker.report_violation(violation);
        }
        if counters.incidents == 0 {
            checker.report_violation(
                "there was no incident, so nothing was shown about them".to_owned(),
            );
        }
        if seen.messages < counters.delivered {
            checker.report_violation(format!(
                "{} messages count as delivered, {} arrived",
                counters.delivered, seen.messages
            ));
        }

        // The only permitted failure is an unknown result, for a receiver with at-most-once
        // delivery.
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

/// Runs one simulation: causes faults for a while, repairs everything, waits until all work is
/// done, and checks the result.
async fn run_simulation(seed: u64) -> Summary {
    let mut simulation = Simulation::new(seed).await;
    let ends_at = Instant::now() + FAULTS_DURATION;
    simulation.start_agents(ends_at);
    actix::spawn(simulation.setup.clocks.clone().disturb(
        simulation.setup.lan.clone(),
        simulation.setup.checker.clone(),
        ends_at,
    ));

    // Simulated users silence, acknowledge and resolve findings for as long as the faults last.
    actix::spawn(people::live(
        simulation.setup.lan.clone(),
        simulation.setup.checker.clone(),
        ends_at,
    ));
    while Instant::now() < ends_at && simulation.setup.checker.is_satisfied() {
        simulation.inject_fault().await;
    }

    // Repair the network, the receivers, the archive and the nodes. A clock may stay wrong.
    simulation.setup.checker.log("the trouble is over");
    let cut_connections = [];
    let lost_percent = 0;
    let delay_max_ms = 2;
    simulation.setup.lan.cut(cut_connections);
    simulation.setup.lan.set_quality(lost_percent, delay_max_ms);
    simulation
        .setup
        .receivers
        .values()
        .for_each(|(mode, _)| mode.set(receiver::Behaviour::Well));
    simulation.setup.archive.mode.set(receiver::Behaviour::Well);
    simulation.power_on().await;
    simulation.wait_until_idle().await;

    simulation.skip_to_last_groups().await;
    simulation.wait_until_idle().await;
    simulation.check()
}

/// Simulates one seed. It needs a fresh process and a fresh thread, so that every run starts in the
/// same state. The test `cluster_keeps_its_promises_whatever_the_seed` runs it in a child process,
/// with the seed in an environment variable. Without that variable it does nothing.
#[test]
fn one_seed() {
    let Ok(seed) = env::var(SEED) else { return };
    let seed: u64 = seed.parse().unwrap();
    if env::var_os(VERBOSE).is_some() {
        tracing_subscriber::fmt().with_ansi(false).init();
    }
    let thread = std::thread::spawn(move || {
        // From here on, this thread has simulated time, and randomness that follows from the seed.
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
        messages,
        duplicates,
        story,
        faults,
        violations,
    } = summary;

    // `story` is a checksum of all events and their times, so equal runs have the same one.
    // The test runner has already written the beginning of the current line.
    println!(
        "\nseed {seed}: {alerts} alerts, {entries} entries, {terms} terms, {messages} messages, {duplicates} repeats, story \
         {story:08x}"
    );
    for (name, count) in &faults {
        println!("{HAPPENED}{count} {name}");
    }

    // Repairs are counted among the faults, but a run with only repairs has tested nothing.
    let injected_faults: u32 = faults
        .iter()
        .filter(|(name, _)| !name.starts_with("repaired"))
        .map(|(_, count)| count)
        .sum();
    assert!(
        violations.is_empty(),
        "seed {seed}:\n{}",
        violations.join("\n")
    );
    assert!(
        injected_faults > 0,
        "seed {seed}: nothing went wrong, so nothing was shown"
    );
}

fn run(seed: u64) -> Output {
    // In an empty folder, temporary names never collide. A collision would consume a random number
    // and change the run.
    let folder = tempfile::tempdir().unwrap();
    Command::new("timeout")
        .arg(SECONDS_MAX)
        .arg(env::current_exe().unwrap())
        .args(["--exact", "one_seed", "--nocapture", "--test-threads=1"])
        .env(SEED, seed.to_string())
        .env("TMPDIR", folder.path())
        .output()
        .unwrap()
}

/// Returns the line with the results of a seed.
fn result_line(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .find(|line| line.starts_with("seed "))
        .unwrap_or_default()
        .to_owned()
}

/// Adds how often each fault has happened in a seed to `totals`.
fn add_faults(output: &Output, totals: &mut BTreeMap<String, u64>) {
    let text = String::from_utf8_lossy(&output.stdout);
    for line in text.lines().filter_map(|line| line.strip_prefix(HAPPENED)) {
        let (count, name) = line.split_once(' ').unwrap();
        *totals.entry(name.to_owned()).or_default() += count.parse::<u64>().unwrap();
    }
}

fn number_from_env(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Simulates a range of seeds, which environment variables can choose. Each seed causes other
/// faults, and its child process fails if an invariant is violated.
#[test]
fn cluster_keeps_its_promises_whatever_the_seed() {
    let first = number_from_env(FIRST, 1);
    let count = number_from_env(SEEDS, SEEDS_DEFAULT);
    let next = AtomicU64::new(first);
    let failed = Mutex::new(BTreeMap::new());
    let totals = Mutex::new(BTreeMap::new());

    // One worker for each core takes the next seed, and simulates it in a child process.
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count || failed.lock().unwrap().len() >= FAILURES_MAX {
                break;
            }
            let output = run(seed);
            println!("{}", result_line(&output));
            add_faults(&output, &mut totals.lock().unwrap());
            if !output.status.success() {
                // The exit status is included, because it is the only sign of a child that the
                // command `timeout` has killed: it is then 124.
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
        println!("{text}\nto see it again: make sim SEED={seed} SEEDS=1");
    }
    assert!(
        failed.is_empty(),
        "{} of {count} seeds failed: {:?}",
        failed.len(),
        failed.keys()
    );

    if count >= COVERING_SEEDS {
        for name in COVERED {
            assert!(totals.contains_key(name), "no seed has had: {name}");
        }
    }
}

/// Seed 61 found a reply that named only the last of two places. Seed 302 set the clock back
/// between a failed attempt and its commit. Each change of the simulation changes what happens with
/// a seed, so these seeds no longer reproduce those bugs. Known bugs are reproduced by the mutants
/// in `tests/mutants` instead.
#[test]
fn seeds_that_have_found_bugs_pass() {
    for seed in [61, 302] {
        let output = run(seed);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

#[test]
fn same_seed_gives_the_same_story() {
    for seed in [1, 2] {
        let (once, again) = (run(seed), run(seed));
        assert!(
            result_line(&once).starts_with("seed "),
            "{}",
            String::from_utf8_lossy(&once.stderr)
        );
        assert_eq!(result_line(&once), result_line(&again));
    }
}
