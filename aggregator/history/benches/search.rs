//! Measures search latency over a history of a million alerts.
//!
//! Run with `cargo bench -p tiercel-history [-- ALERTS [REPETITIONS]]`. The alerts span 30 days and
//! use the same fields as Falco's default rules.

#![expect(clippy::print_stdout, reason = "benchmarks print their results")]

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tiercel_alert::{Alert, FieldValue, Fingerprint, Priority, Timestamp};
use tiercel_detection::search::SearchCondition;
use tiercel_history::{FacetQuery, Filter, History, Holds, Query, Retention};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_state::{
    AlertOutcome, AlertSink as _, Record, Sender, SenderKind, StoredAlert, UnixMillis,
};

const ALERTS_DEFAULT: u64 = 1_000_000;

/// Alerts per log entry.
const ALERTS_PER_ENTRY: usize = 10_000;

/// Time between the first and the last alert.
const RANGE_MS: u64 = 30 * 24 * 3_600_000;

/// Default number of times to run each search, with varying values.
const REPETITIONS_DEFAULT: u64 = 40;

const P95_TARGET: Duration = Duration::from_millis(300);

/// Fills a history and times list, histogram and facet queries with various conditions.
fn main() {
    let mut numbers = std::env::args().filter_map(|argument| argument.parse().ok());
    let (alerts, repetitions) = (
        numbers.next().unwrap_or(ALERTS_DEFAULT),
        numbers.next().unwrap_or(REPETITIONS_DEFAULT),
    );

    // Make the retention large enough to keep every alert.
    let directory = tempfile::tempdir().expect("failed to create temporary directory");
    let retention = Retention {
        age_max: Duration::MAX,
        bytes_max: (250 * alerts).max(1 << 30),
    };
    let (history, mut writer) =
        History::open_idle(directory.path(), retention).expect("failed to open history");
    history.set_holds(Holds::none());

    // Spread the alerts evenly over a time range that ends now.
    let mut write_time = Duration::ZERO;
    let mut rng = StdRng::seed_from_u64(7);
    let newest_at = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("clock should be after the Unix epoch")
        .as_millis();
    let newest_at = u64::try_from(newest_at).expect("timestamp should fit in a u64");

    // Write one log entry per iteration, timing only the writer.
    for first in (0..alerts).step_by(ALERTS_PER_ENTRY) {
        let numbers = first + 1..=(first + ALERTS_PER_ENTRY as u64).min(alerts);
        let received_at = |number| newest_at - RANGE_MS + number * RANGE_MS / alerts;
        let records = numbers
            .map(|number| record(number, received_at(number), &mut rng))
            .collect();
        let log_index = first + 1;
        history.record(log_index, records);
        let start = Instant::now();
        let must_flush = false;
        writer.catch_up(must_flush);
        write_time += start.elapsed();
    }
    let must_flush = true;
    writer.catch_up(must_flush);

    let totals = history.stats().totals;
    let micros = write_time.as_secs_f64() * 1e6 / alerts as f64;
    println!(
        "{} alerts; each takes {} bytes on disk and {micros:.1} µs to write\n",
        totals.alerts,
        totals.bytes / alerts
    );
    println!(
        "{:<12} {:<60} {:>8} {:>8} {:>8}",
        "search", "condition", "median", "p95", "max"
    );

    let history = history.backend();
    let until = UnixMillis(newest_at + 1);
    let fields = ["hostname", "rule", "proc.name", "k8s.ns.name", "outcome"].map(str::to_owned);
    let facets = FacetQuery {
        fields: fields.into(),
        by: None,
        prefix: String::new(),
        top: 5,
    };

    // Conditions take the repetition number so that most searches are distinct.
    let conditions: [fn(u64) -> String; 7] = [
        |_| "rule exists".to_owned(),
        |n| format!("hostname = host-{n} and priority <= warning"),
        |n| {
            format!(
                "proc.name = tool-{} and not user.name in (root, user-{n})",
                n % 12
            )
        },
        |n| format!("proc.cmdline contains \"app-{n}7.log\" or fd.name startswith /etc/{n}"),
        |n| format!("\"item-{n}99\""),
        |_| "\"no alert contains this\"".to_owned(),
        |n| format!("\"proc_name=tool-{n} proc_pname\""),
    ];

    let mut is_slow = false;
    for condition in conditions {
        // Times one kind of search and prints a table row.
        let mut measure = |name: &str, search: &dyn Fn(&Query)| {
            let duration = |n| {
                let conditions =
                    vec![SearchCondition::parse(&condition(n)).expect("condition should be valid")];
                let query = Query {
                    filter: Filter {
                        conditions,
                        ..Filter::default()
                    },
                    limit: 100,
                    ..Query::default()
                };
                let start = Instant::now();
                search(&query);
                start.elapsed()
            };
            let mut durations: Vec<Duration> = (1..=repetitions).map(duration).collect();
            durations.sort_unstable();

            let [median, p95, longest] = [50, 95, 100]
                .map(|percentile| durations[(durations.len() * percentile).div_ceil(100) - 1]);
            println!(
                "{name:<12} {:<60} {median:>8.0?} {p95:>8.0?} {longest:>8.0?}",
                condition(1)
            );
            is_slow |= p95 > P95_TARGET;
        };

        measure("list", &|query| {
            history.query(query).expect("list query failed");
        });
        measure("histogram", &|query| {
            let steps_max = 180;
            let with_baseline = true;
            history
                .histogram(query, until, steps_max, with_baseline)
                .expect("histogram query failed");
        });
        measure("facets", &|query| {
            history.facets(query, &facets).expect("facet query failed");
        });
    }

    println!(
        "\nFor comparison, falcosidekick-ui keeps all alerts in memory in Redis, doesn't support \
         conditions, and exports at most 10,000 alerts."
    );
    println!(
        "Target: p95 under {P95_TARGET:?}. {}",
        if is_slow { "Missed." } else { "Met." }
    );
}

/// Returns a random alert with the same fields as Falco's default rules.
fn record(number: u64, received_at: u64, rng: &mut StdRng) -> Record {
    // Taking the smaller of two random numbers makes some rules, hosts and programs more frequent
    // than others.
    let mut choose = |count: usize| rng.random_range(0..count).min(rng.random_range(0..count));
    let rule = choose(40);
    let host = choose(200);
    let user = choose(50);
    let tool = choose(30);
    let item = choose(20_000);

    // Priorities range from error to informational.
    let priority = Priority::ALL[3 + rule % 4];

    // The constants are arbitrary and only control each field's cardinality.
    let command = format!(
        "tool-{tool} --user user-{user} --input /var/log/app-{}.log item-{item}",
        item % 900
    );
    let values = [
        ("container.id", format!("{:012x}", host * 7_919 + tool)),
        (
            "container.image.repository",
            format!("registry.example/team/service-{tool}"),
        ),
        ("container.name", format!("service-{tool}")),
        (
            "evt.type",
            ["openat", "execve", "connect"][rule % 3].to_owned(),
        ),
        ("fd.name", format!("/etc/{}/settings.conf", item % 3_000)),
        ("k8s.ns.name", format!("team-{}", tool % 8)),
        (
            "k8s.pod.name",
            format!("service-{tool}-{:x}", host * 31 + tool),
        ),
        ("proc.cmdline", command),
        ("proc.exepath", format!("/usr/local/bin/tool-{tool}")),
        ("proc.name", format!("tool-{tool}")),
        ("proc.pname", format!("tool-{}", (tool + rule) % 30)),
        (
            "user.name",
            if user == 0 {
                "root".to_owned()
            } else {
                format!("user-{user}")
            },
        ),
    ];

    // As in Falco, the message repeats the field values.
    let pairs: Vec<String> = values
        .iter()
        .map(|(name, value)| format!("{}={value}", name.replace('.', "_")))
        .collect();
    let message = format!(
        "Unexpected activity number {rule} was detected in a workload | {}",
        pairs.join(" ")
    );

    let mut fields: Vec<_> = values
        .map(|(name, value)| (name.into(), FieldValue::Text(value.into())))
        .into();
    fields.push(("user.uid".into(), FieldValue::Unsigned(user as u64)));
    let alert = Alert {
        time: Timestamp(received_at * 1_000_000),
        rule: format!("Unexpected activity {rule}").into(),
        priority,
        source: "syscall".into(),
        hostname: format!("host-{host}").into(),
        output: format!("10:33:53.419063181: {} {message}", priority.name()).into(),
        fields,
        tags: Arc::from(["container".into(), "mitre_execution".into()]),
        processes: Vec::new(),
    };

    // Outcomes are 20% notified, 20% rate-limited and 60% unrouted.
    let outcome = match item % 5 {
        0 => AlertOutcome::Notified {
            receivers: Arc::from(["pager".into(), "chat".into()]),
        },
        1 => AlertOutcome::RateLimited,
        _ => AlertOutcome::NoRoute,
    };

    let sender = Sender {
        kind: SenderKind::Agent,
        name: alert.hostname.clone(),
    };
    let body = v1::Alert::from(&alert).encode_to_vec();

    Record {
        incident: None,
        id: AlertId {
            spool: SpoolId([7; 16]),
            generation: Generation(1),
            lane: Lane::Rest,
            sequence: Sequence(number),
        },
        number,
        received_at: UnixMillis(received_at),
        alert: StoredAlert {
            fingerprint: Fingerprint((rule * 1_000 + host) as u128),
            ..StoredAlert::new(&alert, sender, body.into())
        },
        outcome,
        seen: 1,
    }
}
