//! Cost of many findings in the replicated state: memory, and the time for which a copy blocks
//! the state.
//!
//! `cargo bench -p tiercel-aggregator --bench state`. Most times are processor times, which other
//! programs affect little.

#![expect(clippy::print_stdout, reason = "the figures are the result")]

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

/// Number of findings: nearly all that the shares of the agents permit.
const FINDINGS: u64 = 750_000;

/// Number of hosts, each of which is a sender and has one incident.
const HOSTS: u64 = 101;

/// Alerts per command, as a busy leader batches them into one log entry.
const ALERTS_PER_COMMAND: u64 = 400;

/// Alerts that are applied while a copy of the state exists.
const ALERTS_AFTER_COPY: u64 = 40_000;

/// Number of copies, of which the fastest counts.
const COPIES: u32 = 10;

/// Number of rules with findings.
const RULES: u64 = 100;

/// Length of the output of each alert.
const OUTPUT_BYTES: usize = 300;

const POLICY: Policy = Policy {
    dedup_window_ms: 3_600_000,
    rule_rate_per_minute: 60,
    rule_burst: 60,
    summary_interval_ms: 60_000,
};

/// Fills a state with findings, and prints its memory and the costs of each step of a snapshot.
fn main() {
    let mut state = State::default();

    // `admit` applies a number of alerts, each of which creates a finding, and returns the
    // microseconds per alert. `alerts` counts the alerts of all calls.
    let mut alerts = 0;
    let resident_before = resident_bytes();
    let micros_per_alert = admit(&mut state, &mut alerts, FINDINGS);
    let resident = resident_bytes() - resident_before;
    print_figure(
        "memory of a finding",
        resident as f64 / FINDINGS as f64,
        "bytes",
    );
    print_figure("applying an alert", micros_per_alert, "µs");

    // A snapshot begins with a copy of the state, and alerts are applied while that copy exists.
    let shortest = (0..COPIES)
        .map(|_| copying_time(&state))
        .min()
        .expect("there are several");
    print_figure(
        "copying the state, while nothing is applied",
        milliseconds(shortest),
        "ms",
    );
    let copy = state.clone();
    print_figure(
        "applying an alert beside a new copy",
        admit(&mut state, &mut alerts, ALERTS_AFTER_COPY),
        "µs",
    );

    let (encoded, encoding) =
        timed(|| postcard::to_stdvec(&copy).expect("the state has a form on disk"));
    print_figure("size of a snapshot", encoded.len() as f64 / 1e6, "MB");
    print_figure("encoding it", milliseconds(encoding), "ms");
    let (_, hashing) = timed(|| digest(&SHA256, &encoded));
    print_figure("SHA-256 of it", milliseconds(hashing), "ms");
    let (_, decoding) =
        timed(|| postcard::from_bytes::<State>(&encoded).expect("it was encoded just now"));
    print_figure("decoding it", milliseconds(decoding), "ms");
}

/// Returns how long a copy of the state takes. It uses the wall clock, because the kernel's
/// processor time is too coarse for such a short operation.
fn copying_time(state: &State) -> Duration {
    let began_at = Instant::now();
    let copy = state.clone();
    let lasted = began_at.elapsed();
    drop(copy);
    lasted
}

fn print_figure(what: &str, value: f64, unit: &str) {
    println!("{what:<50} {value:>10.2} {unit}");
}

/// Applies `count` alerts, each with its own finding, and returns the microseconds per alert.
fn admit(state: &mut State, alerts: &mut u64, count: u64) -> f64 {
    let mut applying = Duration::ZERO;
    for _ in 0..count / ALERTS_PER_COMMAND {
        let command = command(*alerts);
        *alerts += ALERTS_PER_COMMAND;
        applying += timed(|| state.apply(command)).1;
    }
    applying.as_secs_f64() * 1e6 / count as f64
}

/// Returns the command that follows the first `alerts` alerts.
fn command(alerts: u64) -> Command {
    let numbering = Numbering::Spool {
        node: "web-1".into(),
        spool: SpoolId([7; 16]),
        generation: Generation(1),
        lane: Lane::Important,
        first: Sequence(alerts + 1),
        previous_time_nanos: None,
    };
    let items = (alerts..alerts + ALERTS_PER_COMMAND)
        .map(|number| Item::Alert(alert(number)))
        .collect();
    // 17 alerts per millisecond is about the highest rate that a cluster accepts.
    let received_at = UnixMillis(alerts / 17);
    Command::Admit(Admission {
        received_at,
        policy: POLICY,
        batches: vec![Batch { numbering, items }],
    })
}

/// Returns an alert with a fingerprint of its own, so that each number creates a finding.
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
        // An odd factor keeps the fingerprints distinct, and the product is distributed like a
        // hash.
        fingerprint: Fingerprint(
            u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835),
        ),
        spread_key: SpreadKey(u128::from(number)),
        targets: [Target::alone("hook")].into(),
        ..StoredAlert::new(&alert, sender, body)
    }
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = processor_time();
    let result = work();
    (result, processor_time() - before)
}

/// Returns the processor time of this thread.
fn processor_time() -> Duration {
    let text = fs::read_to_string("/proc/thread-self/schedstat")
        .expect("the kernel counts processor time");
    let first = text
        .split(' ')
        .next()
        .and_then(|number| number.parse().ok());
    Duration::from_nanos(first.expect("nanoseconds come first"))
}

fn resident_bytes() -> u64 {
    let text = fs::read_to_string("/proc/self/smaps_rollup").expect("the kernel counts memory");
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Rss:"))
        .expect("the resident part is listed");
    let kib: u64 = line
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .expect("it is a number of KiB");
    kib << 10
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
