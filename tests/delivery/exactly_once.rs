//! Generates 10,000 alerts from real events while killing first the agent and then the aggregator.
//! Every spooled alert must be counted exactly once.
//!
//! Each event opens a different file, so its alert can be identified in the history. The workload
//! is paused while the agent is down, so the only events that can be lost are those the agent had
//! captured but not yet spooled when it was killed.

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

const EVENTS: u64 = 10_000;

/// Number of files that each [`Opener::open`] call opens.
const EVENTS_PER_CHUNK: u64 = 500;

/// The agent is killed during the chunk that starts after this many events.
const AGENT_KILLED_AFTER: u64 = 3_000;

/// The aggregator is killed during the chunk that starts after this many events.
const AGGREGATOR_KILLED_AFTER: u64 = 6_000;
/// The aggregator is restarted at the end of the chunk that starts after this many events.
const AGGREGATOR_RESTARTED_AFTER: u64 = 8_000;

/// How many events into its chunk each kill happens, at the earliest.
const KILL_OFFSET: u64 = 100;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

const RULE: &str = "
- rule: Storm file opened
  desc: Matches every test event.
  condition: evt.type in (open, openat, creat) and fd.directory endswith /storm
  output: Storm file opened | file=%fd.name number=%fd.filename
  priority: WARNING
";

/// Reads a count from each input line, creates that many numbered files, and prints the running
/// total. Sleeps periodically to spread the events over a few seconds.
const OPENER_SCRIPT: &str = r#"n=0; while read -r count; do
  for ((i = 0; i < count; i++)); do n=$((n + 1)); : > "$1/$n"; ((n % 50)) || sleep 0.01; done
  echo "$n"
done"#;

struct Opener {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

#[test]
fn alerts_are_counted_once_across_agent_and_aggregator_crashes() {
    const TEST: &str = "alerts_are_counted_once_across_agent_and_aggregator_crashes";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let scratch = Scratch::new("exactly-once").unwrap();
    let scope = Scope::create("exactly-once").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: receiver.url(),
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
        scope: scope.config_section(),
        uplink,
    };
    let mut agent = Agent::start(&scratch.join("agent"), &setup).unwrap();
    let mut opener = Opener::start(&scope, &scratch.join("storm"));

    for chunk_start in (0..EVENTS / EVENTS_PER_CHUNK).map(|chunk| chunk * EVENTS_PER_CHUNK) {
        // Wait until the cluster has accepted all earlier alerts, so that the kill can only lose
        // alerts from this chunk.
        if chunk_start == AGENT_KILLED_AFTER {
            wait_for_accepted(&cluster, chunk_start);
        }
        opener.open(EVENTS_PER_CHUNK);
        if chunk_start == AGENT_KILLED_AFTER {
            // Kill the agent mid-chunk. Pause the opener until the agent is back, because nothing
            // would capture its events.
            wait_for_accepted(&cluster, chunk_start + KILL_OFFSET);
            opener.signal(Signal::SIGSTOP);
            agent.kill().unwrap();
            println!("agent killed with {} alerts counted", accepted(&cluster));
            agent.restart().unwrap();
            opener.signal(Signal::SIGCONT);
        }

        // Kill the aggregator in the middle of a later chunk, and leave it down for several chunks.
        if chunk_start == AGGREGATOR_KILLED_AFTER {
            wait_for_accepted(&cluster, chunk_start + KILL_OFFSET);
            println!(
                "aggregator killed with {} alerts counted",
                accepted(&cluster)
            );
            cluster.member_mut(0).kill().unwrap();
        }
        opener.wait();
        if chunk_start == AGGREGATOR_RESTARTED_AFTER {
            cluster.member_mut(0).restart().unwrap();
        }
    }
    opener.finish();

    check_exactly_once(&cluster, &agent);
}

impl Opener {
    fn start(scope: &Scope, directory: &Path) -> Self {
        std::fs::create_dir(directory).unwrap();
        let mut command = scope.command(Path::new("/bin/bash"));
        command.args(["-c", OPENER_SCRIPT, "opener"]).arg(directory);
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

    /// Waits for the current chunk to finish.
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
    watch_for("alerts to be counted", SETTLE_TIMEOUT, || {
        (accepted(cluster) >= count).then_some(())
    })
    .unwrap();
}

/// Checks that the cluster has counted each event once, except for events that the killed agent had
/// not spooled yet.
fn check_exactly_once(cluster: &Cluster, agent: &Agent) {
    let second_run = wait_until_acked(agent);
    let counters = cluster.get(0, "/api/v1/counters").unwrap();
    println!("cluster: {counters}");
    let accepted = counters["accepted"].as_u64().unwrap();
    let history = wait_for(
        "the history to contain all counted alerts",
        SETTLE_TIMEOUT,
        || {
            cluster
                .history(0)
                .ok()
                .filter(|history| history.len() as u64 >= accepted)
        },
    );
    let history = history.unwrap();

    // One accepted alert is the agent's internal report of the kill. The rest come from test
    // events.
    let internal: Vec<_> = history
        .iter()
        .filter(|alert| alert["source"] == "internal")
        .map(|alert| &alert["rule"])
        .collect();
    assert_eq!(
        internal,
        ["Tiercel internal: monitoring gap"],
        "the agent should report the kill exactly once"
    );
    let counted = accepted - 1;

    let occurrences = count_occurrences(&history);
    let duplicates: Vec<_> = occurrences
        .iter()
        .filter(|(_, times)| **times > 1)
        .collect();
    assert!(
        duplicates.is_empty(),
        "counted more than once: {duplicates:?}"
    );
    assert_eq!(
        occurrences.len() as u64,
        counted,
        "the counter and the history differ"
    );

    assert_eq!(
        counters["imbalance"], 0,
        "inconsistent counters: {counters}"
    );
    assert!(
        counters["dropped"].as_object().unwrap().is_empty(),
        "{counters}"
    );

    let missing: Vec<u64> = (1..=EVENTS)
        .filter(|event| !occurrences.contains_key(event))
        .collect();
    // The agent's counters were reset by the restart, so they cover only its second run.
    let spooled_by_first_run = accepted - second_run.spooled;
    println!(
        "events {EVENTS} = counted {counted} + lost in the killed agent's memory {}",
        missing.len()
    );
    println!(
        "counted {accepted} = spooled by the first run {spooled_by_first_run} + by the second run {}",
        second_run.spooled
    );
    assert_eq!(counted + missing.len() as u64, EVENTS);

    // Events may be missing only from the chunk during which the agent was killed.
    let killed_chunk = AGENT_KILLED_AFTER + 1..=AGENT_KILLED_AFTER + EVENTS_PER_CHUNK;
    assert!(
        missing.iter().all(|event| killed_chunk.contains(event)),
        "missing events not explained by the kill: {missing:?}"
    );

    // The second run can only recover what the first run spooled.
    assert!(
        second_run.recovered <= spooled_by_first_run,
        "{second_run:?}"
    );
}

/// Spool counters for the agent's second run.
#[derive(Debug)]
struct SpoolCounters {
    recovered: u64,
    spooled: u64,
}

/// Waits until the spool is empty, and checks that all its alerts were acked.
fn wait_until_acked(agent: &Agent) -> SpoolCounters {
    let counters = wait_for("the spool to be empty", SETTLE_TIMEOUT, || {
        let metrics = agent.metrics().ok()?;
        let sum = |metric: &str| metric_sum(&metrics, &format!("tiercel_agent_{metric}"));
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
    counters.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()))
}

/// Returns how many times each event number appears in the history.
fn count_occurrences(history: &[Value]) -> BTreeMap<u64, u64> {
    let numbers = history
        .iter()
        .filter_map(|alert| alert["output_fields"]["fd.filename"].as_str()?.parse().ok());
    numbers.fold(BTreeMap::new(), |mut occurrences, number: u64| {
        *occurrences.entry(number).or_default() += 1;
        occurrences
    })
}
