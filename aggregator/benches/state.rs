//! Benchmarks the replicated state with many findings: memory use, the time to apply an alert, and
//! the cost of each snapshot step.
//!
//! Run with `cargo bench -p tiercel-aggregator --bench state`. Most measurements use CPU time,
//! which is largely unaffected by other processes.

#![expect(clippy::print_stdout, reason = "benchmarks print their results")]

use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use ring::digest::{SHA256, digest};
use tiercel_alert::{Alert, Fingerprint, Priority, SpreadKey, Timestamp};
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};
use tiercel_proto::v1;
use tiercel_state::{
    Admission, Batch, Command, Item, Numbering, Policy, Sender, SenderKind, State, StoredAlert,
    Target, UnixMillis,
};

/// Close to the maximum that the agents' quotas allow.
const FINDINGS: u64 = 750_000;

/// Each host is a separate sender with one incident.
const HOSTS: u64 = 101;

/// Matches the batch size that a busy leader puts in one log entry.
const ALERTS_PER_COMMAND: u64 = 400;

/// Number of alerts to apply while a clone of the state exists.
const ALERTS_AFTER_CLONE: u64 = 40_000;

/// Number of clones to time. The fastest is reported.
const CLONE_RUNS: u32 = 10;

/// Number of rules with findings.
const RULES: u64 = 100;

/// Length of each alert's output.
const OUTPUT_BYTES: usize = 300;

const POLICY: Policy = Policy {
    dedup_window_ms: 3_600_000,
    rule_rate_per_minute: 60,
    rule_burst: 60,
    summary_interval_ms: 60_000,
};

/// Fills the state with findings, then prints its memory use and the cost of each snapshot step.
fn main() {
    let mut state = State::default();

    let mut next_alert = 0;
    let resident_before = resident_bytes();
    let micros_per_alert = apply_alerts(&mut state, &mut next_alert, FINDINGS);
    let resident = resident_bytes() - resident_before;
    print_result(
        "memory per finding",
        resident as f64 / FINDINGS as f64,
        "bytes",
    );
    print_result("apply alert", micros_per_alert, "µs");

    // A snapshot starts by cloning the state, and alerts continue to be applied while the clone
    // exists.
    let fastest = (0..CLONE_RUNS)
        .map(|_| time_clone(&state))
        .min()
        .expect("there should be at least one run");
    print_result("clone state (blocks apply)", milliseconds(fastest), "ms");
    let copy = state.clone();
    print_result(
        "apply alert after clone",
        apply_alerts(&mut state, &mut next_alert, ALERTS_AFTER_CLONE),
        "µs",
    );

    let (encoded, encode_time) = timed(|| copy.encode().expect("state should serialize"));
    print_result("snapshot size", encoded.len() as f64 / 1e6, "MB");
    print_result("encode snapshot", milliseconds(encode_time), "ms");
    let (_, hash_time) = timed(|| digest(&SHA256, &encoded));
    print_result("hash snapshot (SHA-256)", milliseconds(hash_time), "ms");
    let (_, decode_time) = timed(|| State::decode(&encoded).expect("snapshot should round-trip"));
    print_result("decode snapshot", milliseconds(decode_time), "ms");
}

/// Times a clone of the state. Uses the wall clock because the kernel's CPU accounting is too
/// coarse for such a short operation.
fn time_clone(state: &State) -> Duration {
    let start = Instant::now();
    let copy = state.clone();
    let elapsed = start.elapsed();
    drop(copy);
    elapsed
}

fn print_result(label: &str, value: f64, unit: &str) {
    println!("{label:<50} {value:>10.2} {unit}");
}

/// Applies `count` alerts, each with its own finding, and returns the microseconds per alert.
fn apply_alerts(state: &mut State, next_alert: &mut u64, count: u64) -> f64 {
    let mut elapsed = Duration::ZERO;
    for _ in 0..count / ALERTS_PER_COMMAND {
        let command = command(*next_alert);
        *next_alert += ALERTS_PER_COMMAND;
        elapsed += timed(|| state.apply(command)).1;
    }
    elapsed.as_secs_f64() * 1e6 / count as f64
}

/// Builds a command whose alerts are numbered from `offset`.
fn command(offset: u64) -> Command {
    let numbering = Numbering::Spool {
        node: "web-1".into(),
        spool: SpoolId([7; 16]),
        generation: Generation(1),
        lane: Lane::Important,
        first: Sequence(offset + 1),
        previous_time_nanos: None,
    };
    let items = (offset..offset + ALERTS_PER_COMMAND)
        .map(|number| Item::Alert(alert(number)))
        .collect();
    // 17 alerts per millisecond is roughly a cluster's peak ingest rate.
    let received_at = UnixMillis(offset / 17);
    Command::Admit(Admission {
        received_at,
        policy: POLICY,
        batches: vec![Batch { numbering, items }],
    })
}

/// Returns an alert with a unique fingerprint, so each number creates a new finding.
fn alert(number: u64) -> StoredAlert {
    let alert = Alert {
        time: Timestamp(0),
        rule: format!("rule {}", number % RULES).into(),
        priority: Priority::Warning,
        source: "syscall".into(),
        hostname: format!("web-{}", number % HOSTS).into(),
        output: "x".repeat(OUTPUT_BYTES).into(),
        fields: Vec::new(),
        tags: [].into_iter().collect(),
        processes: Vec::new(),
    };
    let sender = Sender {
        kind: SenderKind::Agent,
        name: alert.hostname.clone(),
    };
    let body = Bytes::from(v1::Alert::from(&alert).encode_to_vec());

    StoredAlert {
        // Multiplying by a large odd constant keeps the fingerprints distinct and spreads them out
        // like real hashes.
        fingerprint: Fingerprint(
            u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835),
        ),
        spread_key: SpreadKey(u128::from(number)),
        repeat_key: None,
        targets: [Target::ungrouped("hook")].into(),
        ..StoredAlert::new(&alert, sender, body)
    }
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = thread_cpu_time();
    let result = work();
    (result, thread_cpu_time() - before)
}

fn thread_cpu_time() -> Duration {
    let text =
        fs::read_to_string("/proc/thread-self/schedstat").expect("schedstat should be readable");
    let first = text
        .split(' ')
        .next()
        .and_then(|number| number.parse().ok());
    Duration::from_nanos(first.expect("schedstat should start with the CPU time in nanoseconds"))
}

fn resident_bytes() -> u64 {
    let text =
        fs::read_to_string("/proc/self/smaps_rollup").expect("smaps_rollup should be readable");
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Rss:"))
        .expect("smaps_rollup should have an Rss line");
    let kib: u64 = line
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .expect("Rss should be a number of KiB");
    kib << 10
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
