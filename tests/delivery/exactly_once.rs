//! Ten thousand alerts from real events, while first the agent and later the aggregator is killed:
//! every alert written to the spool is counted exactly once.
//!
//! Each event opens another file, so that the alerts can be identified in the history. The program
//! pauses while the agent is down. Only events that the agent had captured but not yet written to
//! its spool when it was killed can be missing.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Pki, Scope, Scratch, WebhookReceiver, metric_sum,
    missing_kernel_support, skip, wait_for, watch_for,
};
use tiercel_tls::Role;

/// Number of events.
const EVENTS: u64 = 10_000;

/// Events per command to the program.
const CHUNK: u64 = 500;

/// The agent is killed during the chunk that follows this number of events.
const AGENT_KILLED_AFTER: u64 = 3_000;

/// The aggregator is killed during the chunk that follows this number of events.
const AGGREGATOR_KILLED_AFTER: u64 = 6_000;
/// The aggregator is restarted at the end of the chunk that follows this number of events.
const AGGREGATOR_RESTARTED_AFTER: u64 = 8_000;

/// Number of events of a chunk before the kill.
const INTO_CHUNK: u64 = 100;

const SETTLE_LIMIT: Duration = Duration::from_secs(60);

const RULE: &str = "
- rule: Storm file opened
  desc: Matches each event of the test.
  condition: evt.type in (open, openat, creat) and fd.directory endswith /storm
  output: Storm file opened | file=%fd.name number=%fd.filename
  priority: WARNING
";

/// Opens the number of new files given by each input line, and prints the total. Pauses regularly,
/// so that the test takes a few seconds.
const PROGRAM: &str = r#"n=0; while read -r count; do
  for ((i = 0; i < count; i++)); do n=$((n + 1)); : > "$1/$n"; ((n % 50)) || sleep 0.01; done
  echo "$n"
done"#;

struct Opener {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

#[test]
fn alerts_are_counted_once_after_kills_of_agent_and_aggregator() {
    const TEST: &str = "alerts_are_counted_once_after_kills_of_agent_and_aggregator";
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
    }
    let scratch = Scratch::new("exactly-once").unwrap();
    let scope = Scope::create("exactly-once").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook: receiver.url(),
        rate_per_minute: 60,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let rules = vec![scratch.write("storm.yaml", RULE).unwrap()];
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules,
        scope: scope.section(),
        uplink,
    };
    let mut agent = Agent::start(&scratch.join("agent"), &setup).unwrap();
    let mut opener = Opener::start(&scope, &scratch.join("storm"));

    // The opener is a process that creates numbered files, and each file causes one alert. `open`
    // lets it begin a chunk of files, and `wait` waits for the end of the chunk. `done` is the
    // number of events before this chunk, and the constants `..._AFTER` are values of `done`.
    for done in (0..EVENTS / CHUNK).map(|chunk| chunk * CHUNK) {
        // Before the kill, let all earlier chunks arrive, so that only this one can lose alerts.
        if done == AGENT_KILLED_AFTER {
            wait_for_accepted(&cluster, done);
        }
        opener.open(CHUNK);
        if done == AGENT_KILLED_AFTER {
            // Kill the agent in the middle of the chunk. The opener is stopped meanwhile, because
            // events without a running agent would be lost.
            wait_for_accepted(&cluster, done + INTO_CHUNK);
            opener.signal(Signal::SIGSTOP);
            agent.kill().unwrap();
            println!("agent killed with {} alerts counted", accepted(&cluster));
            agent.restart().unwrap();
            opener.signal(Signal::SIGCONT);
        }

        // The aggregator is killed in the middle of a later chunk, and stays down for several
        // chunks.
        if done == AGGREGATOR_KILLED_AFTER {
            wait_for_accepted(&cluster, done + INTO_CHUNK);
            println!(
                "aggregator killed with {} alerts counted",
                accepted(&cluster)
            );
            cluster.node_mut(0).kill().unwrap();
        }
        opener.wait();
        if done == AGGREGATOR_RESTARTED_AFTER {
            cluster.node_mut(0).restart().unwrap();
        }
    }
    opener.finish();

    // No event is counted twice, and only events in the memory of the killed agent are missing.
    check_sums(&cluster, &agent);
}

impl Opener {
    fn start(scope: &Scope, directory: &Path) -> Self {
        std::fs::create_dir(directory).unwrap();
        let mut command = scope.command(Path::new("/bin/bash"));
        command.args(["-c", PROGRAM, "opener"]).arg(directory);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (input, output) = (
            child.stdin.take().unwrap(),
            BufReader::new(child.stdout.take().unwrap()),
        );
        Self {
            child,
            input,
            output,
        }
    }

    fn open(&mut self, files: u64) {
        writeln!(self.input, "{files}").unwrap();
    }

    /// Waits until the files are opened.
    fn wait(&mut self) {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill(
            Pid::from_raw(i32::try_from(self.child.id()).unwrap()),
            signal,
        )
        .unwrap();
    }

    fn finish(mut self) {
        drop(self.input);
        self.child.wait().unwrap();
    }
}

fn accepted(cluster: &Cluster) -> u64 {
    cluster
        .get(0, "/api/v1/counters")
        .ok()
        .and_then(|counters| counters["accepted"].as_u64())
        .unwrap_or_default()
}

fn wait_for_accepted(cluster: &Cluster, count: u64) {
    watch_for("alerts to be counted", SETTLE_LIMIT, || {
        (accepted(cluster) >= count).then_some(())
    })
    .unwrap();
}

/// Checks that the cluster has counted each event once, except for events that the killed agent had
/// not spooled yet.
fn check_sums(cluster: &Cluster, agent: &Agent) {
    // The agent was killed once, so its current spool counters are those of its second run.
    let second_run = wait_until_acked(agent);
    let counters = cluster.get(0, "/api/v1/counters").unwrap();
    println!("cluster: {counters}");
    let accepted = counters["accepted"].as_u64().unwrap();
    let history = wait_for(
        "the history to contain all counted alerts",
        SETTLE_LIMIT,
        || {
            cluster
                .history(0)
                .ok()
                .filter(|history| history.len() as u64 >= accepted)
        },
    );
    let history = history.unwrap();

    // One of the accepted alerts is from the agent itself; all others are events of the test.
    let own: Vec<_> = history
        .iter()
        .filter(|alert| alert["source"] == "internal")
        .map(|alert| &alert["rule"])
        .collect();
    assert_eq!(
        own,
        ["Tiercel internal: monitoring gap"],
        "the agent reports the kill once"
    );
    let counted = accepted - 1;

    // The events are numbered from 1. `seen` maps each number to how often it is in the history.
    let seen = seen(&history);
    let twice: Vec<_> = seen.iter().filter(|(_, times)| **times > 1).collect();
    assert!(twice.is_empty(), "counted more than once: {twice:?}");
    assert_eq!(
        seen.len() as u64,
        counted,
        "the counter and the history differ"
    );

    // The imbalance is the difference between counters of the cluster that must be equal.
    assert_eq!(
        counters["imbalance"], 0,
        "inconsistent counters: {counters}"
    );
    assert!(
        counters["dropped"].as_object().unwrap().is_empty(),
        "{counters}"
    );

    let unseen: Vec<u64> = (1..=EVENTS)
        .filter(|event| !seen.contains_key(event))
        .collect();
    // The counters of the agent cover only its second run.
    let spooled_by_first_run = accepted - second_run.spooled;
    println!(
        "events {EVENTS} = counted {counted} + in memory of the killed agent {}",
        unseen.len()
    );
    println!(
        "counted {accepted} = spooled by the first run {spooled_by_first_run} + by the second run {}",
        second_run.spooled
    );
    assert_eq!(counted + unseen.len() as u64, EVENTS);

    // Only events of the chunk in which the agent was killed may be missing.
    let killed_chunk = AGENT_KILLED_AFTER + 1..=AGENT_KILLED_AFTER + CHUNK;
    assert!(
        unseen.iter().all(|event| killed_chunk.contains(event)),
        "missing events not explained by the kill: {unseen:?}"
    );

    // The second run can have found in the spool only what the first run had written.
    assert!(
        second_run.recovered <= spooled_by_first_run,
        "{second_run:?}"
    );
}

/// Spool counters of the second run of the agent.
#[derive(Debug)]
struct SpoolCounters {
    recovered: u64,
    spooled: u64,
}

/// Waits until the spool is empty, and checks that all its alerts were acked.
fn wait_until_acked(agent: &Agent) -> SpoolCounters {
    let empty = wait_for("the spool to be empty", SETTLE_LIMIT, || {
        let page = agent.metrics().ok()?;
        let sum = |metric: &str| metric_sum(&page, &format!("tiercel_agent_{metric}"));
        let is_settled =
            sum("spool_alerts_pending") == 0 && sum("alerts_total") == sum("alerts_spooled_total");
        is_settled.then(|| {
            let [recovered, spooled, acked, dropped] = [
                "spool_alerts_recovered_total",
                "alerts_spooled_total",
                "alerts_acked_total",
                "spool_alerts_dropped_total",
            ]
            .map(sum);
            println!("agent: recovered {recovered} + spooled {spooled} = acked {acked} + dropped {dropped}");
            assert_eq!((recovered + spooled, dropped), (acked, 0));
            SpoolCounters { recovered, spooled }
        })
    });
    empty.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()))
}

/// Returns how often each event is in the history.
fn seen(history: &[Value]) -> BTreeMap<u64, u64> {
    let numbers = history
        .iter()
        .filter_map(|alert| alert["output_fields"]["fd.filename"].as_str()?.parse().ok());
    numbers.fold(BTreeMap::new(), |mut seen, number: u64| {
        *seen.entry(number).or_default() += 1;
        seen
    })
}
