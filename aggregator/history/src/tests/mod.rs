//! History tests that use the real filesystem.

mod conditions;
mod evidence;
mod files;
mod golden;
mod replicas;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use prost::Message as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tiercel_alert::{Alert, FieldValue, Fingerprint, Priority, Timestamp};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_state::{AlertOutcome, AlertSink as _, ArchiveCursor, Sender, SenderKind, UnixMillis};

use super::queue::{QUEUED_BYTES_MAX, Queue, STALL_TIMEOUT};
use super::record::Row;
use super::store::Store;
use super::trim::TrimStats;
use super::{
    Backend, Cursor, FacetQuery, Filter, History, HistoryAlert, Holds, Page, Query, Retention,
};

const KEEP_ALL: Retention = Retention {
    age_max: Duration::MAX,
    bytes_max: u64::MAX,
};

const KEEP_NONE: Retention = Retention {
    age_max: Duration::ZERO,
    bytes_max: 0,
};

/// Creates a row for an alert that was received `at` milliseconds after the Unix epoch. The alert's
/// number, PID, outcome and fingerprint are derived from `log_index`.
fn new_row(
    log_index: u64,
    offset: u32,
    at: u64,
    rule: &str,
    priority: Priority,
    host: &str,
) -> Row {
    let alert = Alert {
        time: Timestamp(at * 1_000_000),
        rule: rule.into(),
        priority,
        source: "syscall".into(),
        hostname: host.into(),
        output: format!(
            "00:00:00.000000000: {} {rule} (file=/etc/shadow)",
            priority.name()
        )
        .into(),
        fields: vec![
            ("container.id".into(), FieldValue::Text("host".into())),
            (
                "proc.cmdline".into(),
                FieldValue::Text(format!("cat \"C:\\{log_index}\" é").into()),
            ),
            ("proc.pid".into(), FieldValue::Unsigned(40_000 + log_index)),
        ],
        tags: Arc::from(["T1003".into()]),
        processes: Vec::new(),
    };
    let outcome = match log_index % 4 {
        0 => AlertOutcome::Notified {
            receivers: Arc::from(["pager".into()]),
        },
        1 => AlertOutcome::Duplicate { of: alert_id(1, 0) },
        2 => AlertOutcome::RateLimited,
        _ => AlertOutcome::NoRoute,
    };
    Row {
        incident: None,
        cursor: ArchiveCursor {
            received_at: UnixMillis(at),
            log_index,
            offset,
            number: log_index,
        },
        alert_id: alert_id(log_index, offset),
        fingerprint: Fingerprint(u128::from(log_index % 2)),
        seen: log_index,
        sender: agent(host),
        outcome,
        body: v1::Alert::from(&alert).encode_to_vec().into(),
        processes: Vec::new().into(),
    }
}

fn shell_alert(number: u64) -> Row {
    new_row(number, 0, number, "Shell", Priority::Notice, "web-1")
}

fn alert_id(log_index: u64, offset: u32) -> AlertId {
    let sequence = Sequence(log_index * 100 + u64::from(offset));
    AlertId {
        spool: SpoolId([7; 16]),
        generation: Generation(1),
        lane: Lane::Rest,
        sequence,
    }
}

/// Returns ten alerts, one per millisecond. Even-numbered alerts are about a shell on web-1, and
/// odd-numbered alerts are about a file read on db-1.
fn ten_alerts() -> Vec<Row> {
    (1..=10)
        .map(|n| match n % 2 {
            0 => new_row(
                n,
                0,
                n,
                "Terminal shell in container",
                Priority::Notice,
                "web-1",
            ),
            _ => new_row(n, 0, n, "Read sensitive file", Priority::Warning, "db-1"),
        })
        .collect()
}

/// Creates a store with `per_segment` rows per segment, leaving the last chunk in memory.
fn store_with(rows: &[Row], per_segment: usize) -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path(), KEEP_ALL).unwrap();
    set_holds(&store, Holds::none());
    for chunk in rows.chunks(per_segment) {
        flush(&store);
        assert_eq!(store.append(chunk), 0);
    }
    (directory, store)
}

fn set_holds(store: &Store, holds: Holds) {
    *store.holds.lock() = Some(Arc::new(holds));
}

fn flush(store: &Store) {
    store.write(true, UnixMillis(0)).unwrap();
}

/// Applies `retention` as the writer would at time `now`.
fn trim(store: &mut Store, retention: Retention, now: u64) -> TrimStats {
    *store.segments.retention.get_mut() = retention;
    store.write(false, UnixMillis(now)).unwrap();
    let removed = store.trim(UnixMillis(now)).unwrap();
    store.update_totals();
    removed
}

fn get(store: &Store, alert_id: AlertId) -> Option<HistoryAlert> {
    store.find(&[alert_id], &Filter::default()).unwrap().pop()
}

fn segment_files(data_dir: &Path) -> Vec<PathBuf> {
    segment_files_in(&data_dir.join("history"))
}

fn segment_files_in(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "alerts")
        })
        .collect();
    files.sort();
    files
}

fn log_indexes(page: &Page) -> Vec<u64> {
    page.alerts
        .iter()
        .map(|alert| alert.cursor.position.log_index)
        .collect()
}

#[track_caller]
fn check(query: Query, expected: &[u64]) {
    let query = Query {
        limit: 100,
        ..query
    };
    for per_segment in [1, 4, 10] {
        let (_directory, store) = store_with(&ten_alerts(), per_segment);
        assert_eq!(
            log_indexes(&store.query(&query).unwrap()),
            expected,
            "{per_segment} rows per segment"
        );
    }
}

fn search(condition: &str) -> Query {
    let conditions = vec![
        SearchCondition::parse(condition).unwrap_or_else(|error| panic!("{condition}: {error}")),
    ];
    Query {
        filter: Filter {
            conditions,
            ..Filter::default()
        },
        limit: 1_000,
        ..Query::default()
    }
}

#[test]
fn newest_alert_is_first() {
    check(Query::default(), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
}

#[test]
fn filters_by_conditions_and_matchers() {
    check(search("rule iglob \"terminal SHELL*\""), &[10, 8, 6, 4, 2]);
    check(
        search("hostname = db-1 and priority <= warning"),
        &[9, 7, 5, 3, 1],
    );
    check(search("source = k8s_audit or proc.pid = 40003"), &[3]);
    check(search("fingerprint endswith 0"), &[10, 8, 6, 4, 2]);
    check(search("outcome = notified and notified = pager"), &[8, 4]);

    // Silence-style matchers work too. As in syslog, lower numbers are more severe, so
    // `warning < notice`. A missing field, such as `k8s.ns.name`, matches the empty string.
    let matching = |text: &str| {
        let conditions = vec![
            tiercel_detection::Matcher::parse(text)
                .unwrap()
                .condition()
                .unwrap(),
        ];
        Query {
            filter: Filter {
                conditions,
                ..Filter::default()
            },
            ..Query::default()
        }
    };
    check(matching("priority < notice"), &[9, 7, 5, 3, 1]);
    check(matching("tags = T1003"), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
    check(matching("proc.pid =~ 4000[12]"), &[2, 1]);
    check(
        matching("k8s.ns.name = \"\""),
        &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1],
    );
    // Matchers treat `outcome` as an output field, which these alerts don't have.
    check(matching("outcome = notified"), &[]);
}

#[test]
fn since_is_inclusive_and_until_exclusive() {
    let at = |milliseconds| Some(UnixMillis(milliseconds));
    check(
        Query {
            since: at(8),
            ..Query::default()
        },
        &[10, 9, 8],
    );
    check(
        Query {
            until: at(3),
            ..Query::default()
        },
        &[2, 1],
    );
    check(
        Query {
            since: at(4),
            until: at(6),
            ..Query::default()
        },
        &[5, 4],
    );
    check(
        Query {
            since: at(6),
            until: at(4),
            ..Query::default()
        },
        &[],
    );
}

#[test]
fn text_search_matches_values_but_not_keys() {
    let text = |text: &str| search(&quote(text));
    check(text("CONTAINER"), &[10, 8, 6, 4, 2]);
    check(text("container.id"), &[]);
    check(text("C:\\7\""), &[7]);
    check(text("É"), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
    check(text("40007"), &[7]);
    check(text("T1003"), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
    check(text("db-1"), &[9, 7, 5, 3, 1]);
    check(text("no such thing"), &[]);
}

/// A stored message replaces field values with references to the fields. The sender controls both
/// the message and the fields, so the encoding must handle any combination.
#[test]
fn random_alerts_round_trip_and_are_searchable() {
    let mut rng = StdRng::seed_from_u64(1);

    // Build strings from fragments that are significant to the encoding, such as separators.
    let mut random_text = |parts_max: usize| -> String {
        let parts = [
            "=",
            " ",
            ",",
            ")",
            "a",
            "b=",
            "é",
            "0",
            "7",
            "\0",
            ": Notice ",
            "-1",
        ];
        (0..rng.random_range(0..=parts_max))
            .map(|_| parts[rng.random_range(0..parts.len())])
            .collect()
    };

    // Cover every value type, repeat the values in the message, and use field names that could
    // collide with the built-in rule and output columns.
    let mut alerts = Vec::new();
    for _ in 0..300 {
        let list = FieldValue::List(vec![
            FieldValue::Missing,
            FieldValue::List(vec![]),
            FieldValue::Text(random_text(2).into()),
        ]);
        let others = [
            FieldValue::Signed(-1),
            FieldValue::Unsigned(7),
            FieldValue::Float(0.1),
            FieldValue::Bool(true),
        ];
        let values = [(); 4]
            .map(|()| FieldValue::Text(random_text(3).into()))
            .into_iter()
            .chain(others)
            .chain([list]);
        let names = ["rule", "\0output", "x"]
            .map(str::to_owned)
            .into_iter()
            .chain(std::iter::repeat_with(|| random_text(2)));
        let fields: Vec<_> = names
            .map(Into::into)
            .zip(values.chain([FieldValue::Missing]))
            .collect();
        let output: String = fields
            .iter()
            .map(|(_, value)| format!("{}={value}{}", random_text(1), random_text(1)))
            .collect();
        let tags = [random_text(1).into(), random_text(1).into()].into();
        let message = v1::Alert::from(Alert {
            fields,
            output: output.into(),
            tags,
            ..decoded(&shell_alert(1))
        });
        alerts.push(message.encode_to_vec());
    }

    let rows: Vec<_> = (1..)
        .zip(alerts)
        .map(|(n, body)| Row {
            body: body.into(),
            ..shell_alert(n)
        })
        .collect();
    let per_segment = 200;
    let (_directory, store) = store_with(&rows, per_segment);

    // Each alert is read back unchanged.
    let expected: Vec<_> = rows.iter().rev().map(decoded).collect();
    let found: Vec<_> = all_alerts(&store)
        .into_iter()
        .map(|alert| alert.alert_json)
        .collect();
    assert_eq!(
        found,
        expected
            .iter()
            .map(Alert::to_falco_json)
            .collect::<Vec<_>>()
    );

    // Full-text search must agree with a naive case-insensitive substring search.
    for _ in 0..200 {
        let needle = random_text(4);
        let contains = |alert: &&Alert| {
            let values = alert
                .fields
                .iter()
                .flat_map(|(_, value)| value.to_strings());
            let others = [alert.message(), &alert.rule, &alert.hostname]
                .into_iter()
                .chain(alert.tags.iter().map(|tag| &**tag));
            values
                .chain(others.map(Into::into))
                .any(|haystack| haystack.to_lowercase().contains(&needle.to_lowercase()))
        };
        if !needle.is_empty() && !needle.contains('\0') {
            let found = store.query(&search(&quote(&needle))).unwrap().alerts.len();
            assert_eq!(
                found,
                expected.iter().filter(contains).count(),
                "{needle:?}"
            );
        }
    }
}

fn decoded(row: &Row) -> Alert {
    tiercel_state::decode_alert(&row.body).unwrap()
}

#[test]
fn alerts_with_thousands_of_fields_get_small_blocks() {
    // Each wide alert has 20,000 uniquely named fields.
    let wide = |n| {
        let fields = (0..20_000)
            .map(|field| (format!("{n}.{field}").into(), FieldValue::Unsigned(1)))
            .collect();
        Row {
            body: v1::Alert::from(Alert {
                fields,
                ..decoded(&shell_alert(n))
            })
            .encode_to_vec()
            .into(),
            ..shell_alert(n)
        }
    };

    // All 102 alerts fit in one segment, but a block limits its cell count (rows times columns), so
    // the two wide alerts get their own block.
    let rows: Vec<_> = (1..=100)
        .map(shell_alert)
        .chain((101..=102).map(wide))
        .collect();
    let per_segment = 1_000;
    let (_directory, store) = store_with(&rows, per_segment);
    assert_eq!(
        store
            .blocks()
            .iter()
            .map(|block| block.summary.rows)
            .collect::<Vec<_>>(),
        [100, 2]
    );

    // The last wide alert is read back unchanged.
    assert_eq!(
        get(&store, alert_id(102, 0)).unwrap().alert_json,
        decoded(&rows[101]).to_falco_json()
    );
}

#[test]
fn pages_have_no_gaps_or_duplicates() {
    let (_directory, store) = store_with(&ten_alerts(), 4);
    let mut query = Query {
        limit: 3,
        ..Query::default()
    };
    let mut seen = Vec::new();
    for _ in 0..10 {
        let page = store.query(&query).unwrap();
        seen.extend(log_indexes(&page));
        query.before = page.next_cursor;
        if query.before.is_none() {
            break;
        }
    }
    assert_eq!(seen, [10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
}

#[test]
fn timed_out_search_resumes_from_cursor() {
    // The blocks hold alerts 1-4, 5-8 and 9-10. Only alert 1 contains `C:\1"`.
    let (_directory, store) = store_with(&ten_alerts(), 4);
    let mut query = Query {
        limit: 5,
        ..search("\"C:\\x5c1\\x22\"")
    };

    // With a zero timeout, each page searches exactly one block, newest first.
    let mut pages = Vec::new();
    loop {
        let page = store.page(&query, Duration::ZERO).unwrap();
        pages.push((
            log_indexes(&page),
            page.next_cursor.map(|cursor| cursor.position.log_index),
        ));
        query.before = page.next_cursor;
        if query.before.is_none() {
            break;
        }
    }

    // Each cursor points to the oldest alert in the block just searched. The search also times out
    // after the last block, so it takes an empty fourth page to signal the end.
    assert_eq!(
        pages,
        [
            (vec![], Some(9)),
            (vec![], Some(5)),
            (vec![1], Some(1)),
            (vec![], None)
        ]
    );
}

#[test]
fn timed_out_search_never_revisits_newer_alerts() {
    let (_directory, store) = store_with(&ten_alerts(), 6);
    let query = Query {
        limit: 5,
        before: Some(Cursor::from(ten_alerts()[2].cursor)),
        ..Query::default()
    };
    let page = store.page(&query, Duration::ZERO).unwrap();
    assert_eq!(
        (log_indexes(&page), page.next_cursor),
        (vec![2, 1], Some(Cursor::from(ten_alerts()[0].cursor)))
    );
}

#[test]
fn after_returns_only_newer_alerts() {
    let (_directory, store) = store_with(&ten_alerts(), 10);
    let eighth = Cursor::from(ten_alerts()[7].cursor);
    let newer = Query {
        after: Some(eighth),
        limit: 100,
        ..Query::default()
    };
    assert_eq!(log_indexes(&store.query(&newer).unwrap()), [10, 9]);
    let head = store.query(&newer).unwrap().head;
    assert_eq!(head, Some(Cursor::from(ten_alerts()[9].cursor)));
    let after_head = Query {
        after: head,
        limit: 100,
        ..Query::default()
    };
    assert_eq!(
        store.query(&after_head).unwrap(),
        Page {
            head,
            ..Page::default()
        }
    );
}

#[test]
fn new_limits_apply_without_reopening() {
    let (_directory, store) = store_with(&ten_alerts(), 4);
    flush(&store);

    for (retention, remaining) in [(KEEP_ALL, 10), (KEEP_NONE, 0)] {
        store.set_retention(retention);
        store.trim(UnixMillis(100)).unwrap();
        assert_eq!(all_alerts(&store).len(), remaining);
    }
}

#[test]
fn expired_alerts_are_removed() {
    for per_segment in [1, 4, 10] {
        let (_directory, mut store) = store_with(&ten_alerts(), per_segment);
        let by_age = Retention {
            age_max: Duration::from_millis(3),
            bytes_max: u64::MAX,
        };

        // At 10ms, alerts 1-6 are more than 3ms old. Trimming again is a no-op.
        flush(&store);
        assert_eq!(
            trim(&mut store, by_age, 10),
            TrimStats {
                expired: 6,
                ..TrimStats::default()
            }
        );
        assert_eq!(trim(&mut store, by_age, 10), TrimStats::default());

        let remaining = store
            .query(&Query {
                limit: 100,
                ..Query::default()
            })
            .unwrap();
        assert_eq!(log_indexes(&remaining), [10, 9, 8, 7]);
        assert!(get(&store, alert_id(6, 0)).is_none());
        assert!(get(&store, alert_id(7, 0)).is_some());
        assert_eq!(store.stats.lock().totals.alerts, 4);

        // Zero retention removes the remaining four alerts, plus a new one.
        store.append(&[shell_alert(11)]);
        assert_eq!(
            trim(&mut store, KEEP_NONE, 99).expired,
            5,
            "the in-memory alert should expire too"
        );

        // Expired alerts don't become a gap, even if retention is later extended.
        *store.segments.retention.get_mut() = KEEP_ALL;
        assert_eq!(
            (store.stats.lock().totals.alerts, store.gaps()),
            (0, vec![])
        );
    }
}

/// Writes `3 * bytes_max` of alerts, asserting after each batch that disk usage stays within the
/// limit. Returns the store and the number of alerts written.
///
/// Alerts are numbered from 1, and alert `n` arrives at `n` milliseconds.
fn flood(
    directory: &Path,
    bytes_max: u64,
    sender_for: impl Fn(u64) -> (Sender, Priority),
) -> (Store, u64) {
    flood_with_holds(directory, bytes_max, Holds::none(), |number| {
        let (sender, priority) = sender_for(number);
        (sender, priority, None)
    })
}

/// Like [`flood`], but `source` also returns each alert's incident.
fn flood_with_holds(
    directory: &Path,
    bytes_max: u64,
    holds: Holds,
    source: impl Fn(u64) -> (Sender, Priority, Option<AlertId>),
) -> (Store, u64) {
    let retention = Retention {
        age_max: Duration::MAX,
        bytes_max,
    };
    let mut store = Store::open(directory, retention).unwrap();
    set_holds(&store, holds);
    let mut rng = StdRng::seed_from_u64(1);
    let (mut log_index, mut written) = (0, 0);
    while written < 3 * bytes_max {
        let mut next = || {
            log_index += 1;
            let (sender, priority, incident) = source(log_index);
            let row = new_row(
                log_index,
                0,
                log_index,
                "Shell",
                priority,
                &format!("host-{}", log_index % 50),
            );
            // Random text barely compresses: these 4,000 bytes shrink to about 3,300.
            let output = (0..4_000)
                .map(|_| char::from(rng.random_range(b'!'..=b'~')))
                .collect();

            // When protobuf messages are concatenated, later fields override earlier ones.
            let replacement = v1::Alert {
                output,
                priority: priority.number().into(),
                ..v1::Alert::default()
            }
            .encode_to_vec();
            Row {
                sender,
                incident,
                body: [&*row.body, &replacement].concat().into(),
                ..row
            }
        };

        let batch: Vec<_> = (0..20).map(|_| next()).collect();
        written += batch.iter().map(|row| row.body.len() as u64).sum::<u64>();
        store.append(&batch);
        trim(&mut store, retention, log_index);
        let size = store.stats.lock().totals.bytes;
        assert_eq!(size, disk_usage(directory));
        assert!(size <= bytes_max, "{size} bytes after {log_index} alerts");
    }
    (store, log_index)
}

fn disk_usage(path: &Path) -> u64 {
    let metadata = fs::metadata(path).unwrap();
    if metadata.is_file() {
        return metadata.len();
    }
    fs::read_dir(path)
        .unwrap()
        .map(|entry| disk_usage(&entry.unwrap().path()))
        .sum()
}

fn all_alerts(store: &Store) -> Vec<HistoryAlert> {
    let mut query = Query {
        limit: 1_000,
        ..Query::default()
    };
    let mut alerts = Vec::new();
    loop {
        let page = store.query(&query).unwrap();
        alerts.extend(page.alerts);
        query.before = page.next_cursor;
        if query.before.is_none() {
            return alerts;
        }
    }
}

/// Floods a history with weighted traffic from `senders`. Asserts that each sender keeps either all
/// of its alerts or at least half of an equal share of the alerts that survive eviction.
#[track_caller]
fn check_quotas(bytes_max: u64, senders: &[(u64, Sender)]) {
    let total: u64 = senders.iter().map(|(weight, _)| weight).sum();
    let sender_for = |n: u64| {
        let mut offset = n * 7 % total;
        let chosen = senders.iter().find(|(weight, _)| {
            let is_chosen = offset < *weight;
            offset = offset.saturating_sub(*weight);
            is_chosen
        });
        (chosen.unwrap().1.clone(), Priority::Notice)
    };
    let directory = tempfile::tempdir().unwrap();
    let (store, written) = flood(directory.path(), bytes_max, sender_for);
    let remaining = all_alerts(&store);
    let kept_min = remaining.len() / senders.len() / 2;
    for (_, sender) in senders {
        let sent = (1..=written)
            .filter(|n| sender_for(*n).0 == *sender)
            .count();
        let kept = remaining
            .iter()
            .filter(|alert| alert.sender == *sender)
            .count();
        assert!(
            kept >= sent.min(kept_min),
            "{sender:?} sent {sent} alerts but has only {kept} of the remaining {}",
            remaining.len()
        );
    }
}

#[test]
fn noisy_sender_cannot_crowd_out_others() {
    let client = |name: &str| Sender {
        kind: SenderKind::HttpInput,
        name: name.into(),
    };

    // One agent sends 97% of the alerts.
    check_quotas(
        2 << 20,
        &[
            (1, agent("web-1")),
            (1, client("10.0.0.1")),
            (1, Sender::cluster()),
            (97, agent("web-2")),
        ],
    );

    // An agent and an HTTP client with the same name are different senders.
    check_quotas(
        2 << 20,
        &[
            (1, agent("10.0.0.2")),
            (40, agent("web-1")),
            (50, client("10.0.0.2")),
        ],
    );

    // Each sender sends twice as much as the one before.
    check_quotas(
        2 << 20,
        &[
            (1, agent("a")),
            (2, agent("b")),
            (4, agent("c")),
            (8, agent("d")),
            (16, agent("e")),
        ],
    );
}

#[test]
fn critical_alerts_are_evicted_last() {
    let directory = tempfile::tempdir().unwrap();
    let priority = |n| {
        if n % 50 == 0 {
            Priority::Critical
        } else {
            Priority::Error
        }
    };
    let (store, written) = flood(directory.path(), 2 << 20, |n| (agent("web-1"), priority(n)));
    let critical = search("priority = critical");
    assert_eq!(
        store.query(&critical).unwrap().alerts.len() as u64,
        written / 50
    );
}

#[test]
fn finds_remaining_alerts_after_eviction() {
    let directory = tempfile::tempdir().unwrap();

    // `web-2` sends 90% of the alerts, so the evicted alerts are interleaved with surviving ones
    // from `web-1`.
    let sender = |n| agent(if n % 10 == 0 { "web-1" } else { "web-2" });
    let (store, written) = flood(directory.path(), 2 << 20, |n| (sender(n), Priority::Notice));

    // The surviving alerts are listed newest first and can be looked up by ID.
    let alerts = all_alerts(&store);
    assert_eq!(alerts.len() as u64, store.stats.lock().totals.alerts);
    assert!(
        alerts
            .windows(2)
            .all(|pair| pair[0].cursor > pair[1].cursor)
    );
    alerts
        .iter()
        .for_each(|alert| assert_eq!(get(&store, alert.alert_id).as_ref(), Some(alert)));

    // Evicted alerts can't be looked up by ID.
    let evicted =
        (1..=written).filter(|n| alerts.iter().all(|alert| alert.alert_id != alert_id(*n, 0)));
    evicted.for_each(|n| assert_eq!(get(&store, alert_id(n, 0)), None));
    assert_eq!(store.gaps(), [], "evicted alerts should not count as a gap");

    // A restart preserves the alerts and cleans up partially written files.
    flush(&store);
    drop(store);
    fs::write(
        directory.path().join("history/999.partial"),
        "left by a crash",
    )
    .unwrap();
    let reopened = Store::open(directory.path(), KEEP_ALL).unwrap();
    assert_eq!(all_alerts(&reopened), alerts);
    assert_eq!(
        reopened.stats.lock().totals.bytes,
        disk_usage(directory.path())
    );
}

#[test]
fn finds_alerts_in_large_batch_by_id() {
    // All 5,000 alerts share one log entry, so they have to be numbered explicitly.
    let log_index = 7;
    let at = 7;
    let mut burst: Vec<_> = (0..5_000)
        .map(|offset| new_row(log_index, offset, at, "Burst", Priority::Notice, "web-1"))
        .collect();
    (1..)
        .zip(&mut burst)
        .for_each(|(number, row)| row.cursor.number = number);
    let (_directory, store) = store_with(&burst, burst.len());

    // The alerts are listed in order and can be found by ID, unless the filter excludes them.
    let ids: Vec<_> = all_alerts(&store)
        .iter()
        .rev()
        .map(|alert| alert.alert_id)
        .collect();
    assert_eq!(
        ids,
        burst.iter().map(|row| row.alert_id).collect::<Vec<_>>()
    );
    let found = store.find(&ids, &Filter::default()).unwrap();
    assert_eq!(
        found
            .iter()
            .rev()
            .map(|alert| alert.alert_id)
            .collect::<Vec<_>>(),
        ids
    );
    assert_eq!(
        store.find(&ids, &search("rule != Burst").filter).unwrap(),
        []
    );
}

#[test]
fn duplicate_id_resolves_to_newest_alert() {
    let rows: Vec<_> = (1..)
        .zip([1, 2, 3, 2, 3, 3])
        .map(|(n, id)| Row {
            alert_id: alert_id(0, id),
            ..shell_alert(n)
        })
        .collect();
    let (_directory, store) = store_with(&rows, 4);
    let found = |n| {
        get(&store, alert_id(0, n))
            .unwrap()
            .cursor
            .position
            .log_index
    };
    assert_eq!((1..=3).map(found).collect::<Vec<_>>(), [1, 4, 6]);
}

#[test]
fn alert_is_found_by_id() {
    let (_directory, store) = store_with(&ten_alerts(), 10);
    let found = get(&store, alert_id(5, 0)).unwrap();
    assert_eq!(
        (found.alert_id, found.seen, found.fingerprint),
        (alert_id(5, 0), 5, Fingerprint(1))
    );
    let alert: serde_json::Value = serde_json::from_str(&found.alert_json).unwrap();
    assert_eq!(alert["output_fields"]["proc.cmdline"], "cat \"C:\\5\" é");
    assert_eq!(found.outcome, ten_alerts()[4].outcome);
    assert!(get(&store, alert_id(11, 0)).is_none());
}

#[test]
fn cache_respects_filter_and_retention() {
    let per_segment = 1;
    let (_directory, mut store) = store_with(&ten_alerts(), per_segment);

    // Looking up an alert caches it.
    let alert = get(&store, alert_id(3, 0)).unwrap();
    assert_eq!(
        store.cache.lock().get([alert.cursor.key()].into_iter()),
        Some(vec![alert.clone()])
    );

    // Filters still apply on a cache hit.
    assert_eq!(
        store
            .find(&[alert.alert_id], &search("hostname = other").filter)
            .unwrap(),
        []
    );

    // The cache must not return an expired alert.
    trim(
        &mut store,
        Retention {
            age_max: Duration::from_millis(3),
            bytes_max: u64::MAX,
        },
        10,
    );
    assert_eq!(
        (
            get(&store, alert.alert_id),
            store.alerts_at(&[alert.cursor]).unwrap()
        ),
        (None, Vec::new())
    );
}

#[test]
fn full_cache_is_cleared_and_reports_evictions() {
    let (_directory, store) = store_with(&ten_alerts(), 10);
    let large = all_alerts(&store).into_iter().map(|alert| HistoryAlert {
        alert_json: "x".repeat(1 << 20),
        ..alert
    });
    let mut cache = crate::cache::AlertCache::default();
    assert_eq!(
        Vec::from_iter(large.map(|alert| cache.add(&[alert.clone(), alert]))),
        [0, 0, 0, 0, 0, 0, 0, 8, 0, 0]
    );
}

#[test]
fn cursor_round_trips_as_text() {
    let cursor = Cursor::from(ten_alerts()[4].cursor);
    assert_eq!(cursor.to_string().parse::<Cursor>(), Ok(cursor));
    assert!("12-x-0".parse::<Cursor>().is_err());
    assert!("12-1-0-7".parse::<Cursor>().is_err());
}

#[test]
fn invalid_alert_does_not_block_later_ones() {
    let mut rows = ten_alerts();
    rows[3].body = vec![0xff].into();
    let (_directory, store) = store_with(&rows, 10);
    assert_eq!(
        log_indexes(&store.query(&search("rule exists")).unwrap()),
        [10, 9, 8, 7, 6, 5, 3, 2, 1]
    );
}

fn append(history: &History, rows: impl IntoIterator<Item = Row>) {
    history.store.queue.push(rows.into_iter());
}

#[test]
fn series_persist_after_restart_and_retention() {
    let directory = tempfile::tempdir().unwrap();
    let history = History::open(
        directory.path(),
        Retention {
            age_max: Duration::MAX,
            bytes_max: 0,
        },
    )
    .unwrap();
    history.set_holds(Holds::none());
    append(&history, ten_alerts());
    drop(history);
    let history = History::open(directory.path(), KEEP_ALL).unwrap();
    let counts: Vec<_> = history
        .series()
        .into_iter()
        .map(|(labels, count)| (labels.hostname, count.alerts))
        .collect();
    assert_eq!(
        (counts, history.stats().totals.alerts),
        (vec![("db-1".into(), 5), ("web-1".into(), 5)], 0)
    );
}

#[test]
fn deduplicates_replayed_alerts_and_reports_gaps() {
    let directory = tempfile::tempdir().unwrap();
    let history = History::open(directory.path(), KEEP_ALL).unwrap();

    // Flushing writes all ten alerts to a single file and advances the head.
    append(&history, ten_alerts());
    history.flush();
    assert_eq!(
        (history.head(), segment_files(directory.path()).len()),
        (Some(ten_alerts()[9].cursor.into()), 1)
    );

    // The directory cannot be opened twice.
    assert!(
        History::open(directory.path(), KEEP_ALL)
            .unwrap_err()
            .to_string()
            .contains("failed to access history")
    );

    // Add alert 11 and restart. Alerts 1-11 are replayed but aren't stored again. Alerts 12-19
    // never arrive, so the history holds 12 alerts once alert 20 is added.
    append(&history, [shell_alert(11)]);
    drop(history);
    let history = History::open(directory.path(), KEEP_ALL).unwrap();
    append(
        &history,
        ten_alerts()
            .into_iter()
            .chain([shell_alert(11), shell_alert(20)]),
    );
    history.flush();
    let stats = history.stats();
    assert_eq!(
        (
            stats.totals.alerts,
            stats.dropped_alerts,
            stats.totals.missing
        ),
        (12, 8, 8),
        "alerts 12-19 should be missing"
    );

    // A search reports the gap only if the searched range includes it.
    let missing = |query| history.backend().query(&query).unwrap().missing;
    let expected = "this member's history is missing 8 alerts received between \
                    1970-01-01T00:00:00.011Z and 1970-01-01T00:00:00.020Z";
    assert_eq!(missing(search("rule exists")).as_deref(), Some(expected));
    assert_eq!(
        missing(Query {
            until: Some(UnixMillis(11)),
            ..search("rule exists")
        }),
        None
    );
    assert_eq!(
        missing(Query {
            limit: 1,
            ..search("rule exists")
        }),
        None,
        "the gap should not be reported until the next page"
    );

    // A histogram reports the gap too.
    let until = UnixMillis(99);
    let buckets_max = 5;
    let with_baseline = false;
    let histogram = history
        .backend()
        .histogram(&search("rule exists"), until, buckets_max, with_baseline)
        .unwrap();
    assert_eq!(
        (histogram.complete, histogram.reason.as_deref()),
        (false, Some(expected))
    );
}

#[test]
fn snapshot_gap_is_reported_immediately() {
    let directory = tempfile::tempdir().unwrap();
    let (history, mut writer) = History::open_idle(directory.path(), KEEP_ALL).unwrap();
    history.skip_to(shell_alert(300).cursor);
    for _ in 0..2 {
        let missing = history
            .backend()
            .query(&search("rule exists"))
            .unwrap()
            .missing
            .unwrap();
        assert_eq!(
            missing,
            "this member's history is missing up to 300 alerts received through \
             1970-01-01T00:00:00.300Z"
        );
        writer.catch_up(false);
    }
}

/// Limits the size of the files that this process can write. Writes beyond the limit fail.
fn set_file_size_limit(bytes: &str) {
    let limit = [
        "--pid".to_owned(),
        std::process::id().to_string(),
        format!("--fsize={bytes}:unlimited"),
    ];
    assert!(
        Command::new("prlimit")
            .args(limit)
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn history_is_complete_after_a_full_disk() {
    const IN_CHILD: &str = "TIERCEL_TEST_FULL_DISK";
    if env::var_os(IN_CHILD).is_none() {
        // Simulate a full disk with a file size limit. Rerun the test in a child process, because
        // the limit is process-wide and SIGXFSZ is fatal unless it's ignored from the start.
        let script =
            r#"trap "" XFSZ; exec "$0" --exact tests::history_is_complete_after_a_full_disk"#;
        let mut child = Command::new("sh");
        child
            .args(["-c", script])
            .arg(env::current_exe().unwrap())
            .env(IN_CHILD, "true");
        let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{output}");
        return;
    }

    // In each round, ten alerts arrive while writes are failing. The limit is lifted after two
    // failures, and the writer must recover.
    let directory = tempfile::tempdir().unwrap();
    let history = History::open(directory.path(), KEEP_ALL).unwrap();
    for round in 0..3 {
        set_file_size_limit("100");
        let errors_before = history.stats().write_errors;
        append(&history, (1..=10).map(|n| shell_alert(round * 10 + n)));

        assert!(
            !history.flush(),
            "flush should fail so that the Raft log retains the alerts"
        );
        let started_at = Instant::now();
        let wait_until = |predicate: &dyn Fn(crate::HistoryStats) -> bool| {
            while !predicate(history.stats()) {
                assert!(
                    started_at.elapsed() < Duration::from_secs(30),
                    "{:?}",
                    history.stats()
                );
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        wait_until(&|stats| stats.write_errors >= errors_before + 2);
        set_file_size_limit("unlimited");
        wait_until(&|stats| stats.write_error.is_none());
    }

    // All 30 alerts made it to disk.
    drop(history);
    let history = History::open(directory.path(), KEEP_ALL).unwrap();
    let page = history.backend().query(&search("rule exists")).unwrap();
    assert_eq!((page.alerts.len(), page.missing), (30, None));

    // The history still opens if a segment is corrupt and the disk is too full to rewrite it.
    drop(history);
    let path = segment_files(directory.path()).remove(0);
    fs::write(
        &path,
        [fs::read(&path).unwrap(), b"damage".to_vec()].concat(),
    )
    .unwrap();
    set_file_size_limit("100");
    let history = History::open(directory.path(), KEEP_ALL).unwrap();
    assert_eq!(
        history
            .backend()
            .query(&search("rule exists"))
            .unwrap()
            .alerts
            .len(),
        30
    );
    set_file_size_limit("unlimited");
}

#[test]
fn full_queue_drops_alerts_only_when_writer_stalls() {
    let progress_at = Arc::new(parking_lot::Mutex::new(Instant::now()));
    let queue = Queue::new(ArchiveCursor::default(), Arc::clone(&progress_at));
    let large = |n| Row {
        body: vec![0; QUEUED_BYTES_MAX].into(),
        ..shell_alert(n)
    };
    queue.push([large(1)].into_iter());
    assert!(queue.exceeds(QUEUED_BYTES_MAX));
    queue.push([shell_alert(2)].into_iter());
    assert_eq!((queue.status().0, queue.unavailable_through()), (2, None));
    *progress_at.lock() -= 2 * STALL_TIMEOUT;
    assert!(!queue.exceeds(QUEUED_BYTES_MAX) && !queue.flush() && queue.is_overflowing());
    queue.push([shell_alert(3)].into_iter());
    let work = queue.take(Duration::from_secs(3_600), Duration::from_secs(3_600));
    assert_eq!(
        (work.rows.len(), work.latest, work.must_flush),
        (2, shell_alert(3).cursor, true)
    );
    assert_eq!(queue.unavailable_through(), Some(shell_alert(3).cursor));
    queue.finish(&work);
    assert_eq!(queue.unavailable_through(), None);
}

#[test]
fn search_finds_an_alert_that_was_just_queued() {
    let directory = tempfile::tempdir().unwrap();
    let history = crate::History::open(directory.path(), Retention::default()).unwrap();
    let backend = history.backend();

    for number in 1..=20 {
        history.store.queue.push([shell_alert(number)].into_iter());
        backend.catch_up();

        let found = backend.find(&[alert_id(number, 0)], &Filter::default());
        assert_eq!(found.unwrap().len(), 1, "alert {number}");
    }
}

#[test]
fn congestion_interrupts_batch_delay() {
    let directory = tempfile::tempdir().unwrap();
    let (history, _writer) = History::open_idle(directory.path(), KEEP_ALL).unwrap();
    let (queue, hour) = (&history.store.queue, Duration::from_secs(3_600));
    let push = |n| {
        queue.push(
            [Row {
                body: vec![0; QUEUED_BYTES_MAX / 3].into(),
                ..shell_alert(n)
            }]
            .into_iter(),
        )
    };

    // The test acts as the writer. One alert fills only a third of the queue, so `take` waits out
    // the full batch delay.
    push(1);
    assert!(!history.is_congested());
    let (started_at, delay) = (Instant::now(), Duration::from_millis(50));
    assert!(queue.take(delay, hour).rows.len() == 1 && started_at.elapsed() >= delay);

    // Two alerts congest the queue, so `take` skips its one-hour delay.
    [2, 3].into_iter().for_each(push);
    assert!(history.is_congested() && !history.is_full());
    assert_eq!(queue.take(hour, hour).rows.len(), 2);
    assert!(!history.is_congested());

    // A pending flush also makes `take` return immediately.
    std::thread::scope(|scope| {
        let flushed = scope.spawn(|| history.flush());
        queue.finish(&queue.take(hour, hour));
        assert!(
            flushed.join().unwrap(),
            "a flush should interrupt the batch delay"
        );
    });
}

#[test]
fn idle_series_expire_while_writer_is_busy() {
    let directory = tempfile::tempdir().unwrap();
    let (history, mut writer) = History::open_idle(directory.path(), Retention::default()).unwrap();
    let now = UnixMillis::from(std::time::SystemTime::now()).0;
    history.set_time(UnixMillis(now));
    let rows = [(1, now - 8 * 24 * HOUR_MS, "old"), (2, now, "new")];
    append(
        &history,
        rows.map(|(n, at, host)| new_row(n, 0, at, "Shell", Priority::Notice, host)),
    );
    writer.catch_up(false);
    assert_eq!(
        Vec::from_iter(
            history
                .series()
                .into_iter()
                .map(|(labels, _)| labels.hostname)
        ),
        ["new"]
    );
}

#[test]
fn accepts_new_log_even_if_old_clock_was_ahead() {
    let directory = tempfile::tempdir().unwrap();
    let now = UnixMillis::from(std::time::SystemTime::now()).0;
    let append_with_new_log = |log_index: u64, at: u64| {
        History::prepare_for_new_log(directory.path(), UnixMillis(now)).unwrap();
        let history = History::open(directory.path(), KEEP_ALL).unwrap();
        append(
            &history,
            [new_row(
                log_index,
                0,
                at,
                "Shell",
                Priority::Notice,
                "web-1",
            )],
        );
        history.close();
        history
            .backend()
            .query(&search("rule exists"))
            .unwrap()
            .alerts[0]
            .cursor
            .received_at
            .0
    };
    for at in [now - 2, now - 1, now + HOUR_MS, now] {
        assert_eq!(append_with_new_log(1, at), at);
    }
}

const HOUR_MS: u64 = 3_600_000;

#[test]
fn histogram_counts_alerts_over_time() {
    let notice = |n, at| new_row(n, 0, at, "Shell", Priority::Notice, "web-1");

    // Four consecutive days (counted from the Unix epoch) have 2, 6, 4 and 3 notices at 10:30.
    let first_day: u64 = 100;
    let today = first_day + 3;
    let hours = [2, 6, 4, 3]
        .into_iter()
        .zip(first_day..)
        .flat_map(|(count, day)| vec![(day * 24 + 10) * HOUR_MS; count]);
    let mut rows: Vec<_> = (1..)
        .zip(hours)
        .map(|(n, at)| notice(n, at + 30 * 60_000))
        .collect();

    // The 16th alert is a warning in the last millisecond before 11:00 today.
    rows.push(new_row(
        16,
        0,
        (today * 24 + 11) * HOUR_MS - 1,
        "Read",
        Priority::Warning,
        "web-1",
    ));
    let (_directory, store) = store_with(&rows, 3);

    // Run the checks both before and after flushing the newest alert.
    let buckets_max = 5;
    let range = |since| Query {
        since: Some(UnixMillis(since)),
        ..search("rule exists")
    };
    for _ in ["in memory", "in a segment"] {
        // The hour from 10:00 is split into four 15-minute buckets, with the three notices in the
        // third and the warning in the last. Day 103 is April 14.
        let since = (today * 24 + 10) * HOUR_MS;
        let until = UnixMillis(since + HOUR_MS);
        let with_baseline = true;
        let histogram = store
            .histogram(&range(since), until, buckets_max, with_baseline)
            .unwrap();
        assert_eq!((histogram.step_ms, histogram.complete), (HOUR_MS / 4, true));
        assert_eq!(histogram.from, "1970-04-14T10:00:00.000Z");
        let expected = [("Notice", vec![0, 0, 3, 0]), ("Warning", vec![0, 0, 0, 1])];
        assert_eq!(
            histogram.alerts,
            expected
                .map(|(name, counts)| (name.to_owned(), counts))
                .into()
        );

        // The baseline is the median of the previous days (2, 6 and 4): 4 alerts for the hour, or 1
        // per bucket.
        assert_eq!(histogram.baseline, Some(vec![1.0; 4]));

        // Without `since`, the histogram starts at the oldest alert and uses one-day buckets.
        let with_baseline = false;
        let all = store
            .histogram(&search("rule = Shell"), until, buckets_max, with_baseline)
            .unwrap();
        assert_eq!(
            (all.step_ms, &all.alerts["Notice"]),
            (24 * HOUR_MS, &vec![2, 6, 4, 3])
        );

        flush(&store);
    }
}

#[test]
fn facets_count_alerts_by_value() {
    // Five notices on web-1, five warnings on db-1, and one critical alert on web-1.
    let (_directory, store) = store_with(&ten_alerts(), 4);
    store.append(&[new_row(
        11,
        0,
        11,
        "Read sensitive file",
        Priority::Critical,
        "web-1",
    )]);

    // Returns the match count, plus each field's distinct count and top values.
    let facets = |condition, fields: &[&str], by: Option<&str>, prefix: &str| {
        let fields = fields.iter().map(|field| (*field).to_owned()).collect();
        let facet_query = FacetQuery {
            fields,
            by: by.map(str::to_owned),
            prefix: prefix.to_owned(),
            top: 3,
        };
        let facets = store.facets(&search(condition), &facet_query).unwrap();
        assert!(facets.complete && facets.reason.is_none());
        let format_value = |value: tiercel_rest::FacetValue| {
            format!(
                "{} {} {} {:?}",
                value.value, value.alerts, value.priority, value.by
            )
        };
        let values = facets.facets.into_iter().map(|facet| {
            (
                facet.distinct,
                facet.values.into_iter().map(format_value).collect(),
            )
        });
        (facets.alerts, values.collect::<Vec<(u64, Vec<String>)>>())
    };
    let strings = |values: &[&str]| {
        values
            .iter()
            .map(|value| (*value).to_owned())
            .collect::<Vec<_>>()
    };

    // Count by host and by tag, broken down by priority.
    assert_eq!(
        facets("rule exists", &["hostname", "tags"], Some("priority"), ""),
        (
            11,
            vec![
                (
                    2,
                    strings(&[
                        "web-1 6 Critical {\"Critical\": 1, \"Notice\": 5}",
                        "db-1 5 Warning {\"Warning\": 5}"
                    ])
                ),
                (
                    1,
                    strings(&[
                        "T1003 11 Critical {\"Critical\": 1, \"Notice\": 5, \"Warning\": 5}"
                    ])
                ),
            ]
        )
    );

    // Prefix matching is case-insensitive. Three of db-1's five alerts are duplicates.
    assert_eq!(
        facets("hostname = db-1", &["outcome"], None, "DUP"),
        (5, vec![(1, strings(&["duplicate 3 Warning {}"]))])
    );

    // The distinct count includes all 11 PIDs, even though only the top three are listed.
    let (_, by_field) = facets("rule exists", &["proc.pid"], None, "4");
    let (distinct_pids, _) = by_field[0];
    assert_eq!(distinct_pids, 11);

    // All alerts from db-1 have the same fingerprint.
    let (findings, is_complete) = store
        .findings(&search("hostname = db-1"), UnixMillis(0))
        .unwrap();
    assert!(is_complete);
    assert_eq!(Vec::from_iter(findings.into_keys()), [Fingerprint(1)]);

    // An absent field produces an empty facet.
    assert_eq!(
        facets("rule exists", &["proc.tty"], None, ""),
        (11, vec![(0, vec![])])
    );
}

pub(crate) fn agent(name: &str) -> Sender {
    Sender {
        kind: SenderKind::Agent,
        name: name.into(),
    }
}
