//! Tests of the history with real files.

mod conditions;
mod files;
mod replicas;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use prost::Message as _;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tiercel_alert::{Alert, FieldValue, Fingerprint, Priority, Timestamp};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_state::{AlertOutcome, AlertSink as _, ArchiveCursor, Sender, SenderKind, UnixMillis};

use super::queue::{QUEUED_BYTES_MAX, Queue, STALL_MAX};
use super::record::Row;
use super::store::Store;
use super::trim::Removed;
use super::{Backend, Cursor, FacetQuery, Filter, History, HistoryAlert, Page, Query, Retention};

const FOREVER: Retention = Retention {
    age_max: Duration::MAX,
    bytes_max: u64::MAX,
};

/// Removes all alerts.
const NOTHING: Retention = Retention {
    age_max: Duration::ZERO,
    bytes_max: 0,
};

/// Creates the row of an alert that was received `at` this millisecond. The log index is also the
/// alert's number, and decides its PID, its outcome and which of two fingerprints it has.
fn record(log_index: u64, offset: u32, at: u64, rule: &str, priority: Priority, host: &str) -> Row {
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

fn shell(number: u64) -> Row {
    record(number, 0, number, "Shell", Priority::Notice, "web-1")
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

/// Ten alerts, one per millisecond: even ones are shells on web-1, odd ones are reads on db-1.
fn ten() -> Vec<Row> {
    (1..=10)
        .map(|n| match n % 2 {
            0 => record(
                n,
                0,
                n,
                "Terminal shell in container",
                Priority::Notice,
                "web-1",
            ),
            _ => record(n, 0, n, "Read sensitive file", Priority::Warning, "db-1"),
        })
        .collect()
}

/// A store with `per_segment` records in each segment, and the last of them in memory.
fn store_with(records: &[Row], per_segment: usize) -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path(), FOREVER).unwrap();
    for records in records.chunks(per_segment) {
        flush(&store);
        assert_eq!(store.append(records), 0);
    }
    (directory, store)
}

fn flush(store: &Store) {
    store.write(true, UnixMillis(0)).unwrap();
}

/// Applies this retention at the time `now`, as the writer would.
fn trim(store: &mut Store, retention: Retention, now: u64) -> Removed {
    store.segments.retention = retention;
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
        .map(|it| it.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|it| it == "alerts"))
        .collect();
    files.sort();
    files
}

fn indexes(page: &Page) -> Vec<u64> {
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
    for per_write in [1, 4, 10] {
        let (_directory, store) = store_with(&ten(), per_write);
        assert_eq!(
            indexes(&store.query(&query).unwrap()),
            expected,
            "{per_write} records per write"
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

/// `check` searches ten alerts and expects these numbers. Even ones are shells (notice) on web-1,
/// and odd ones are reads (warning) on db-1. Alert `n` has PID 40000 + n and fingerprint n % 2, and
/// every fourth alert was notified.
#[test]
fn conditions_and_matchers_apply() {
    check(search("rule iglob \"terminal SHELL*\""), &[10, 8, 6, 4, 2]);
    check(
        search("hostname = db-1 and priority <= warning"),
        &[9, 7, 5, 3, 1],
    );
    check(search("source = k8s_audit or proc.pid = 40003"), &[3]);
    check(search("fingerprint endswith 0"), &[10, 8, 6, 4, 2]);
    check(search("outcome = notified and notified = pager"), &[8, 4]);

    // Matchers, as silences use them, can select alerts too. As in syslog, a smaller priority is
    // more severe, so the warnings are below `notice`. A missing field, such as `k8s.ns.name`,
    // matches the empty text.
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
    // For a matcher, `outcome` is only an output field, which these alerts lack.
    check(matching("outcome = notified"), &[]);
}

/// `check` searches alerts 1 to 10 and expects these numbers. Alert `n` arrived at millisecond `n`.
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
fn text_is_found_in_values_and_not_in_keys() {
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

/// A message is stored with references in place of the values of its fields. A sender chooses both
/// the message and the values, so no combination may confuse this encoding.
#[test]
fn any_alert_is_returned_unchanged_and_any_part_of_its_message_is_found() {
    let mut random = StdRng::seed_from_u64(1);

    // `text(n)` returns a random text of up to `n` pieces. The pieces have a meaning in the
    // encoding, such as separators.
    let mut text = |parts_max: usize| -> String {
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
        (0..random.random_range(0..=parts_max))
            .map(|_| parts[random.random_range(0..parts.len())])
            .collect()
    };

    // The alerts have values of every type, and a message that repeats the values. The first field
    // names could collide with the columns that store the rule and the output. All else is copied
    // from the example alert `shell(1)`.
    let mut alerts = Vec::new();
    for _ in 0..300 {
        let list = FieldValue::List(vec![
            FieldValue::Missing,
            FieldValue::List(vec![]),
            FieldValue::Text(text(2).into()),
        ]);
        let others = [
            FieldValue::Signed(-1),
            FieldValue::Unsigned(7),
            FieldValue::Float(0.1),
            FieldValue::Bool(true),
        ];
        let values = [(); 4]
            .map(|()| FieldValue::Text(text(3).into()))
            .into_iter()
            .chain(others)
            .chain([list]);
        let names = ["rule", "\0output", "x"]
            .map(str::to_owned)
            .into_iter()
            .chain(std::iter::repeat_with(|| text(2)));
        let fields: Vec<_> = names
            .map(Into::into)
            .zip(values.chain([FieldValue::Missing]))
            .collect();
        let output: String = fields
            .iter()
            .map(|(_, value)| format!("{}={value}{}", text(1), text(1)))
            .collect();
        let tags = [text(1).into(), text(1).into()].into();
        let message = v1::Alert::from(Alert {
            fields,
            output: output.into(),
            tags,
            ..decoded(&shell(1))
        });
        alerts.push(message.encode_to_vec());
    }

    let rows: Vec<_> = (1..)
        .zip(alerts)
        .map(|(n, body)| Row {
            body: body.into(),
            ..shell(n)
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

    // A search for a quoted text looks at all texts of an alert and ignores case. For a random
    // text, it finds as many alerts as the plain comparison in `contains` does.
    for _ in 0..200 {
        let wanted = text(4);
        let contains = |alert: &&Alert| {
            let values = alert.fields.iter().flat_map(|(_, value)| value.texts());
            let others = [alert.message(), &alert.rule, &alert.hostname]
                .into_iter()
                .chain(alert.tags.iter().map(|it| &**it));
            values
                .chain(others.map(Into::into))
                .any(|it| it.to_lowercase().contains(&wanted.to_lowercase()))
        };
        if !wanted.is_empty() && !wanted.contains('\0') {
            let found = store.query(&search(&quote(&wanted))).unwrap().alerts.len();
            assert_eq!(
                found,
                expected.iter().filter(contains).count(),
                "{wanted:?}"
            );
        }
    }
}

fn decoded(row: &Row) -> Alert {
    tiercel_state::decode_alert(&row.body).unwrap()
}

#[test]
fn alerts_with_thousands_of_fields_get_small_blocks() {
    // `shell(n)` is an ordinary alert with the number `n`. `wide(n)` is the same alert with 20,000
    // fields, whose names no other alert has.
    let wide = |n| {
        let fields = (0..20_000)
            .map(|field| (format!("{n}.{field}").into(), FieldValue::Unsigned(1)))
            .collect();
        Row {
            body: v1::Alert::from(Alert {
                fields,
                ..decoded(&shell(n))
            })
            .encode_to_vec()
            .into(),
            ..shell(n)
        }
    };

    // All 102 alerts would fit into one segment. But a block has a limit for rows times columns,
    // and each field name is a column, so the two wide alerts get a block of their own.
    let rows: Vec<_> = (1..=100).map(shell).chain((101..=102).map(wide)).collect();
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
    let (_directory, store) = store_with(&ten(), 4);
    let mut query = Query {
        limit: 3,
        ..Query::default()
    };
    let mut seen = Vec::new();
    for _ in 0..10 {
        let page = store.query(&query).unwrap();
        seen.extend(indexes(&page));
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            break;
        }
    }
    assert_eq!(seen, [10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
}

#[test]
fn stopped_search_continues_from_its_cursor() {
    // The blocks have alerts 1 to 4, 5 to 8, and 9 to 10. Only alert 1 has the text `C:\1"`. The
    // search writes its backslash as `\x5c` and its quote as `\x22`.
    let (_directory, store) = store_with(&ten(), 4);
    let mut query = Query {
        limit: 5,
        ..search("\"C:\\x5c1\\x22\"")
    };

    // With a time limit of zero, each page searches one block, beginning with the newest.
    let mut pages = Vec::new();
    loop {
        let page = store.page(&query, Duration::ZERO).unwrap();
        pages.push((
            indexes(&page),
            page.next_cursor.map(|cursor| cursor.position.log_index),
        ));
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            break;
        }
    }

    // Each pair has the alerts of a page, and the alert at which its cursor points. That is the
    // oldest alert of the block just searched. The search stops after the last block too, so a
    // fourth, empty page is needed to report the end.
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
fn stopped_search_never_returns_to_newer_alerts() {
    let (_directory, store) = store_with(&ten(), 6);
    let query = Query {
        limit: 5,
        cursor: Some(Cursor::from(ten()[2].cursor)),
        ..Query::default()
    };
    let page = store.page(&query, Duration::ZERO).unwrap();
    assert_eq!(
        (indexes(&page), page.next_cursor),
        (vec![2, 1], Some(Cursor::from(ten()[0].cursor)))
    );
}

#[test]
fn after_returns_only_newer_alerts() {
    let (_directory, store) = store_with(&ten(), 10);
    let eighth = Cursor::from(ten()[7].cursor);
    let newer = Query {
        after: Some(eighth),
        limit: 100,
        ..Query::default()
    };
    assert_eq!(indexes(&store.query(&newer).unwrap()), [10, 9]);
    let head = store.query(&newer).unwrap().head;
    assert_eq!(head, Some(Cursor::from(ten()[9].cursor)));
    let none = Query {
        after: head,
        limit: 100,
        ..Query::default()
    };
    assert_eq!(
        store.query(&none).unwrap(),
        Page {
            head,
            ..Page::default()
        }
    );
}

/// The store has alerts 1 to 10, in segments of 1, 4 or 10 alerts. `trim` applies a retention at
/// the given millisecond, and returns how many alerts it has removed.
#[test]
fn expired_alerts_are_removed() {
    for per_segment in [1, 4, 10] {
        let (_directory, mut store) = store_with(&ten(), per_segment);
        let by_age = Retention {
            age_max: Duration::from_millis(3),
            bytes_max: u64::MAX,
        };

        // Alert `n` arrived at millisecond `n`. At millisecond 10, alerts 1 to 6 are older than the
        // limit of 3 ms. A second call finds nothing more to remove.
        flush(&store);
        assert_eq!(
            trim(&mut store, by_age, 10),
            Removed {
                expired: 6,
                ..Removed::default()
            }
        );
        assert_eq!(trim(&mut store, by_age, 10), Removed::default());

        let left = store
            .query(&Query {
                limit: 100,
                ..Query::default()
            })
            .unwrap();
        assert_eq!(indexes(&left), [10, 9, 8, 7]);
        assert!(get(&store, alert_id(6, 0)).is_none());
        assert!(get(&store, alert_id(7, 0)).is_some());
        assert_eq!(store.stats.lock().totals.records, 4);

        // A retention that keeps nothing removes the other four alerts and a new one.
        store.append(&[shell(11)]);
        assert_eq!(
            trim(&mut store, NOTHING, 99).expired,
            5,
            "also one in memory"
        );

        // Expired alerts are no gap, even if the retention is made longer afterwards.
        store.segments.retention = FOREVER;
        assert_eq!(
            (store.stats.lock().totals.records, store.gaps()),
            (0, vec![])
        );
    }
}

/// Writes three times as many bytes of alerts as `bytes_max`, and checks after each batch that the
/// files stay within that limit. Returns the store and the number of alerts that were written.
///
/// The alerts are numbered from 1, and alert `n` arrives at millisecond `n`. `sender_of` returns
/// the sender and the priority for each number.
fn flood(
    directory: &Path,
    bytes_max: u64,
    sender_of: impl Fn(u64) -> (Sender, Priority),
) -> (Store, u64) {
    let retention = Retention {
        age_max: Duration::MAX,
        bytes_max,
    };
    let mut store = Store::open(directory, retention).unwrap();
    let mut random = StdRng::seed_from_u64(1);
    let (mut log_index, mut written) = (0, 0);
    while written < 3 * bytes_max {
        let mut next = || {
            log_index += 1;
            let (sender, priority) = sender_of(log_index);
            let record = record(
                log_index,
                0,
                log_index,
                "Shell",
                priority,
                &format!("host-{}", log_index % 50),
            );
            // A random message hardly compresses: these 4,000 bytes shrink to about 3,300.
            let output = (0..4_000)
                .map(|_| char::from(random.random_range(b'!'..=b'~')))
                .collect();

            // If encoded protobuf messages are joined, the fields of the second replace those of
            // the first.
            let replacement = v1::Alert {
                output,
                priority: priority.number().into(),
                ..v1::Alert::default()
            }
            .encode_to_vec();
            Row {
                sender,
                body: [&*record.body, &replacement].concat().into(),
                ..record
            }
        };

        let batch: Vec<_> = (0..20).map(|_| next()).collect();
        written += batch
            .iter()
            .map(|record| record.body.len() as u64)
            .sum::<u64>();
        store.append(&batch);
        trim(&mut store, retention, log_index);
        let size = store.stats.lock().totals.bytes;
        assert_eq!(size, size_of(directory));
        assert!(size <= bytes_max, "{size} bytes after {log_index} alerts");
    }
    (store, log_index)
}

fn size_of(path: &Path) -> u64 {
    let metadata = fs::metadata(path).unwrap();
    if metadata.is_file() {
        return metadata.len();
    }
    fs::read_dir(path)
        .unwrap()
        .map(|entry| size_of(&entry.unwrap().path()))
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
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return alerts;
        }
    }
}

/// Floods a history of `bytes_max`, and checks that each sender keeps all its alerts, or at least
/// half of an equal share. Each sender comes with its weight in the traffic.
#[track_caller]
fn check_shares(bytes_max: u64, senders: &[(u64, Sender)]) {
    let total: u64 = senders.iter().map(|(weight, _)| weight).sum();
    let sender_of = |n: u64| {
        let mut place = n * 7 % total;
        let chosen = senders.iter().find(|(weight, _)| {
            let is_here = place < *weight;
            place = place.saturating_sub(*weight);
            is_here
        });
        (chosen.unwrap().1.clone(), Priority::Notice)
    };
    let directory = tempfile::tempdir().unwrap();
    let (store, written) = flood(directory.path(), bytes_max, sender_of);
    let left = all_alerts(&store);
    let fair = left.len() / senders.len() / 2;
    for (_, sender) in senders {
        let sent = (1..=written).filter(|n| sender_of(*n).0 == *sender).count();
        let kept = left.iter().filter(|alert| alert.sender == *sender).count();
        assert!(
            kept >= sent.min(fair),
            "{sender:?} sent {sent}, has {kept} of {}",
            left.len()
        );
    }
}

/// `check_shares` floods a history of the given size, and asserts that each sender keeps all its
/// alerts, or at least half of an equal share. The number before a sender is its weight in the
/// traffic.
#[test]
fn one_sender_does_not_evict_the_alerts_of_others() {
    let client = |name: &str| Sender {
        kind: SenderKind::HttpInput,
        name: name.into(),
    };

    // The history has 2 MiB. One agent sends 97 % of the alerts.
    check_shares(
        2 << 20,
        &[
            (1, agent("web-1")),
            (1, client("10.0.0.1")),
            (1, Sender::cluster()),
            (97, agent("web-2")),
        ],
    );

    // An agent and an HTTP client with the same name are different senders.
    check_shares(
        2 << 20,
        &[
            (1, agent("10.0.0.2")),
            (40, agent("web-1")),
            (50, client("10.0.0.2")),
        ],
    );

    // Each sender sends twice as much as the one before.
    check_shares(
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
fn remaining_alerts_are_found_after_others_were_evicted() {
    let directory = tempfile::tempdir().unwrap();

    // `flood` writes three times as much as the history of 2 MiB can hold. `web-2` sends nine of
    // ten alerts, so the eviction removes its alerts from between those of `web-1`.
    let sender = |n| agent(if n % 10 == 0 { "web-1" } else { "web-2" });
    let (store, written) = flood(directory.path(), 2 << 20, |n| (sender(n), Priority::Notice));

    // The flood has evicted alerts. The others are listed newest first, and are found by their IDs.
    let alerts = all_alerts(&store);
    assert_eq!(alerts.len() as u64, store.stats.lock().totals.records);
    assert!(
        alerts
            .windows(2)
            .all(|pair| pair[0].cursor > pair[1].cursor)
    );
    alerts
        .iter()
        .for_each(|alert| assert_eq!(get(&store, alert.alert_id).as_ref(), Some(alert)));

    // The alerts were written with the numbers from 1. Those that are not listed are not found by
    // their IDs either.
    let evicted =
        (1..=written).filter(|n| alerts.iter().all(|alert| alert.alert_id != alert_id(*n, 0)));
    evicted.for_each(|n| assert_eq!(get(&store, alert_id(n, 0)), None));
    assert_eq!(store.gaps(), [], "evicted alerts are not missing");

    // After a restart the alerts are the same, and no unfinished file takes up space.
    flush(&store);
    drop(store);
    fs::write(
        directory.path().join("history/999.partial"),
        "left by a crash",
    )
    .unwrap();
    let reopened = Store::open(directory.path(), FOREVER).unwrap();
    assert_eq!(all_alerts(&reopened), alerts);
    assert_eq!(
        reopened.stats.lock().totals.bytes,
        size_of(directory.path())
    );
}

#[test]
fn alerts_of_a_large_write_are_found_by_id() {
    // All 5,000 alerts belong to log entry 7, and differ in their offset. `record` would give all
    // of them the number 7, so they are numbered from 1 afterwards.
    let log_index = 7;
    let at = 7;
    let mut burst: Vec<_> = (0..5_000)
        .map(|offset| record(log_index, offset, at, "Burst", Priority::Notice, "web-1"))
        .collect();
    (1..)
        .zip(&mut burst)
        .for_each(|(number, row)| row.cursor.number = number);
    let (_directory, store) = store_with(&burst, burst.len());

    // The alerts are listed in order, and each is found by its ID unless the filter excludes it.
    // Both `all_alerts` and `find` return the newest alert first.
    let ids: Vec<_> = all_alerts(&store)
        .iter()
        .rev()
        .map(|alert| alert.alert_id)
        .collect();
    assert_eq!(
        ids,
        burst
            .iter()
            .map(|record| record.alert_id)
            .collect::<Vec<_>>()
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
fn later_of_two_alerts_with_the_same_id_is_found() {
    let rows: Vec<_> = (1..)
        .zip([1, 2, 3, 2, 3, 3])
        .map(|(n, id)| Row {
            alert_id: alert_id(0, id),
            ..shell(n)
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
    let (_directory, store) = store_with(&ten(), 10);
    let found = get(&store, alert_id(5, 0)).unwrap();
    assert_eq!(
        (found.alert_id, found.seen, found.fingerprint),
        (alert_id(5, 0), 5, Fingerprint(1))
    );
    let alert: serde_json::Value = serde_json::from_str(&found.alert_json).unwrap();
    assert_eq!(alert["output_fields"]["proc.cmdline"], "cat \"C:\\5\" é");
    assert_eq!(found.outcome, ten()[4].outcome);
    assert!(get(&store, alert_id(11, 0)).is_none());
}

#[test]
fn cached_alert_obeys_filter_and_retention() {
    // The store has alerts 1 to 10. Alert `n` arrived at millisecond `n`.
    let per_segment = 1;
    let (_folder, mut store) = store_with(&ten(), per_segment);

    // Reading alert 3 by its ID puts it into the cache, where its position is the key.
    let alert = get(&store, alert_id(3, 0)).unwrap();
    assert_eq!(
        store.cache.lock().get([alert.cursor.key()].into_iter()),
        Some(vec![alert.clone()])
    );

    // A filter that does not match hides the cached alert.
    assert_eq!(
        store
            .find(&[alert.alert_id], &search("hostname = other").filter)
            .unwrap(),
        []
    );

    // At millisecond 10, the alert from millisecond 3 has expired, and the cache must not return
    // it.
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
fn full_cache_is_emptied_and_counted() {
    let (_folder, store) = store_with(&ten(), 10);
    let large = all_alerts(&store).into_iter().map(|it| HistoryAlert {
        alert_json: "x".repeat(1 << 20),
        ..it
    });
    let mut cache = crate::cache::AlertCache::default();
    assert_eq!(
        Vec::from_iter(large.map(|it| cache.add(&[it.clone(), it]))),
        [0, 0, 0, 0, 0, 0, 0, 8, 0, 0]
    );
}

#[test]
fn cursor_round_trips_as_text() {
    let cursor = Cursor::from(ten()[4].cursor);
    assert_eq!(cursor.to_string().parse::<Cursor>(), Ok(cursor));
    assert!("12-x-0".parse::<Cursor>().is_err());
    assert!("12-1-0-7".parse::<Cursor>().is_err());
}

#[test]
fn invalid_alert_does_not_block_later_ones() {
    let mut records = ten();
    records[3].body = vec![0xff].into();
    let (_directory, store) = store_with(&records, 10);
    assert_eq!(
        indexes(&store.query(&search("rule exists")).unwrap()),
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
    append(&history, ten());
    drop(history);
    let history = History::open(directory.path(), FOREVER).unwrap();
    let counts: Vec<_> = history
        .series()
        .into_iter()
        .map(|(labels, count)| (labels.hostname, count.alerts))
        .collect();
    assert_eq!(
        (counts, history.stats().totals.records),
        (vec![("db-1".into(), 5), ("web-1".into(), 5)], 0)
    );
}

/// `ten()` returns the example alerts 1 to 10, and `shell(n)` one with the number `n`. The history
/// notices missing alerts by these numbers.
#[test]
fn appended_alerts_are_written_once_and_skipped_ones_are_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let history = History::open(directory.path(), FOREVER).unwrap();

    // A flush writes the ten alerts to one file, and the last of them is the head of the history.
    append(&history, ten());
    history.flush();
    assert_eq!(
        (history.head(), segment_files(directory.path()).len()),
        (Some(ten()[9].cursor.into()), 1)
    );

    // The directory cannot be opened twice.
    assert!(
        History::open(directory.path(), FOREVER)
            .unwrap_err()
            .to_string()
            .contains("failed to access history")
    );

    // After a restart, alerts 1 to 11 are replayed and not stored again. The eight alerts 12 to 19
    // never arrive, so with alert 20 the history has twelve.
    append(&history, [shell(11)]);
    drop(history);
    let history = History::open(directory.path(), FOREVER).unwrap();
    append(&history, ten().into_iter().chain([shell(11), shell(20)]));
    history.flush();
    let stats = history.stats();
    assert_eq!(
        (
            stats.totals.records,
            stats.dropped_records,
            stats.totals.missing
        ),
        (12, 8, 8),
        "12 to 19"
    );

    // Searches report the gap, but only if they reach it. Alert `n` arrived at millisecond `n`, and
    // a page begins with the newest alert.
    let missing = |query| history.backend().query(&query).unwrap().missing;
    let expected = "the history of this node lacks 8 alerts received between 1970-01-01T00:00:00.011Z and 1970-01-01T00:00:00.020Z";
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
        "the next page says it"
    );

    // A histogram reports the gap too.
    let until = UnixMillis(99);
    let steps_max = 5;
    let with_baseline = false;
    let histogram = history
        .backend()
        .histogram(&search("rule exists"), until, steps_max, with_baseline)
        .unwrap();
    assert_eq!(
        (histogram.complete, histogram.reason.as_deref()),
        (false, Some(expected))
    );
}

#[test]
fn snapshot_without_later_alerts_is_a_gap_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let (history, mut writer) = History::open_idle(directory.path(), FOREVER).unwrap();
    history.skip_to(shell(300).cursor);
    for _ in 0..2 {
        let missing = history
            .backend()
            .query(&search("rule exists"))
            .unwrap()
            .missing
            .unwrap();
        assert_eq!(
            missing,
            "the history of this node lacks up to 300 alerts received until 1970-01-01T00:00:00.300Z"
        );
        writer.catch_up(false);
    }
}

/// Limits the size of the files that this process can write. Writes beyond the limit fail.
fn limit_files(bytes: &str) {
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
        // A limit on the size of files simulates the full disk. The test runs again in a child
        // process, because the limit applies to a whole process, and its signal XFSZ ends the
        // process unless it is ignored from the start.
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

    // Three times, writes fail while ten alerts arrive, because files are limited to 100 bytes.
    // After two failed attempts the limit is lifted, and the writer must recover.
    let directory = tempfile::tempdir().unwrap();
    let history = History::open(directory.path(), FOREVER).unwrap();
    for round in 0..3 {
        limit_files("100");
        let errors_before = history.stats().write_errors;
        append(&history, (1..=10).map(|n| shell(round * 10 + n)));

        // `flush` returns false if alerts are not on disk, so that Raft keeps them in its log.
        assert!(!history.flush(), "the log must keep the alerts");
        let began_at = Instant::now();
        let wait_until = |is_over: &dyn Fn(crate::HistoryStats) -> bool| {
            while !is_over(history.stats()) {
                assert!(
                    began_at.elapsed() < Duration::from_secs(30),
                    "{:?}",
                    history.stats()
                );
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        wait_until(&|stats| stats.write_errors >= errors_before + 2);
        limit_files("unlimited");
        wait_until(&|stats| stats.write_error.is_none());
    }

    // All 30 alerts have reached the disk.
    drop(history);
    let history = History::open(directory.path(), FOREVER).unwrap();
    let page = history.backend().query(&search("rule exists")).unwrap();
    assert_eq!((page.alerts.len(), page.missing), (30, None));

    // The history also opens if a segment is damaged and the disk is too full to rewrite it.
    drop(history);
    let path = segment_files(directory.path()).remove(0);
    fs::write(
        &path,
        [fs::read(&path).unwrap(), b"damage".to_vec()].concat(),
    )
    .unwrap();
    limit_files("100");
    let history = History::open(directory.path(), FOREVER).unwrap();
    assert_eq!(
        history
            .backend()
            .query(&search("rule exists"))
            .unwrap()
            .alerts
            .len(),
        30
    );
    limit_files("unlimited");
}

#[test]
fn full_queue_makes_the_state_machine_wait_and_drops_only_if_the_writer_has_stalled() {
    let progress_at = Arc::new(parking_lot::Mutex::new(Instant::now()));
    let queue = Queue::new(ArchiveCursor::default(), Arc::clone(&progress_at));
    let large = |n| Row {
        body: vec![0; QUEUED_BYTES_MAX].into(),
        ..shell(n)
    };
    queue.push([large(1)].into_iter());
    assert!(queue.exceeds(QUEUED_BYTES_MAX));
    queue.push([shell(2)].into_iter());
    assert_eq!((queue.status().0, queue.out_of_reach()), (2, None));
    *progress_at.lock() -= 2 * STALL_MAX;
    assert!(!queue.exceeds(QUEUED_BYTES_MAX) && !queue.flush() && queue.is_overflowing());
    queue.push([shell(3)].into_iter());
    let work = queue.take(Duration::from_secs(3_600), Duration::from_secs(3_600));
    assert_eq!(
        (work.rows.len(), work.latest, work.must_flush),
        (2, shell(3).cursor, true)
    );
    assert_eq!(queue.out_of_reach(), Some(shell(3).cursor));
    queue.finish(&work);
    assert_eq!(queue.out_of_reach(), None);
}

#[test]
fn search_finds_an_alert_that_was_just_queued() {
    let directory = tempfile::tempdir().unwrap();
    let history = crate::History::open(directory.path(), Retention::default()).unwrap();
    let backend = history.backend();

    for number in 1..=20 {
        history.store.queue.push([shell(number)].into_iter());
        backend.catch_up();

        let found = backend.find(&[alert_id(number, 0)], &Filter::default());
        assert_eq!(found.unwrap().len(), 1, "alert {number}");
    }
}

#[test]
fn half_full_queue_is_congested_and_ends_the_pause_of_the_writer() {
    let directory = tempfile::tempdir().unwrap();
    let (history, _writer) = History::open_idle(directory.path(), FOREVER).unwrap();
    let (queue, hour) = (&history.store.queue, Duration::from_secs(3_600));
    let push = |n| {
        queue.push(
            [Row {
                body: vec![0; QUEUED_BYTES_MAX / 3].into(),
                ..shell(n)
            }]
            .into_iter(),
        )
    };

    // The test takes alerts from the queue in place of the writer. `take` first pauses to collect
    // more alerts, and its second argument is the timeout for an empty queue. Each alert fills a
    // third of the queue, so with one alert `take` waits for its whole pause.
    push(1);
    assert!(!history.is_congested());
    let (began_at, pause) = (Instant::now(), Duration::from_millis(50));
    assert!(queue.take(pause, hour).rows.len() == 1 && began_at.elapsed() >= pause);

    // With two alerts the queue is congested, and `take` returns although its pause is an hour.
    [2, 3].into_iter().for_each(push);
    assert!(history.is_congested() && !history.is_full());
    assert_eq!(queue.take(hour, hour).rows.len(), 2);
    assert!(!history.is_congested());

    // `flush` waits until the writer calls `finish`, so it also makes `take` return at once.
    std::thread::scope(|scope| {
        let flushed = scope.spawn(|| history.flush());
        queue.finish(&queue.take(hour, hour));
        assert!(
            flushed.join().unwrap(),
            "a caller that waits also ends the pause"
        );
    });
}

#[test]
fn series_expire_while_alerts_keep_coming() {
    let directory = tempfile::tempdir().unwrap();
    let (history, mut writer) = History::open_idle(directory.path(), Retention::default()).unwrap();
    let now = UnixMillis::from(std::time::SystemTime::now()).0;
    history.set_time(UnixMillis(now));
    let rows = [(1, now - 8 * 24 * HOUR_MS, "old"), (2, now, "new")];
    append(
        &history,
        rows.map(|(n, at, host)| record(n, 0, at, "Shell", Priority::Notice, host)),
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
fn history_continues_with_a_new_log_even_if_the_old_clock_was_ahead() {
    let directory = tempfile::tempdir().unwrap();
    let now = UnixMillis::from(std::time::SystemTime::now()).0;
    let appended = |log_index: u64, at: u64| {
        History::prepare_for_new_log(directory.path(), FOREVER, UnixMillis(now)).unwrap();
        let history = History::open(directory.path(), FOREVER).unwrap();
        append(
            &history,
            [record(log_index, 0, at, "Shell", Priority::Notice, "web-1")],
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
        assert_eq!(appended(1, at), at);
    }
}

const HOUR_MS: u64 = 3_600_000;

#[test]
fn alerts_are_counted_over_time() {
    let notice = |n, at| record(n, 0, at, "Shell", Priority::Notice, "web-1");

    // Days are counted from 1970. Four days in a row have 2, 6, 4 and 3 notices at 10:30.
    let first_day: u64 = 100;
    let today = first_day + 3;
    let hours = [2, 6, 4, 3]
        .into_iter()
        .zip(first_day..)
        .flat_map(|(count, day)| vec![(day * 24 + 10) * HOUR_MS; count]);
    let mut records: Vec<_> = (1..)
        .zip(hours)
        .map(|(n, at)| notice(n, at + 30 * 60_000))
        .collect();

    // The 16th alert is a warning in the last millisecond before 11:00 today.
    records.push(record(
        16,
        0,
        (today * 24 + 11) * HOUR_MS - 1,
        "Read",
        Priority::Warning,
        "web-1",
    ));
    let (_directory, store) = store_with(&records, 3);

    // The checks run twice, because the newest alert is in memory until the `flush` at the end.
    let steps_max = 5;
    let range = |since| Query {
        since: Some(UnixMillis(since)),
        ..search("rule exists")
    };
    for _ in ["in memory", "in a segment"] {
        // Today's hour from 10:00 is divided into four steps of 15 minutes. The three notices fall
        // into the third step, and the warning into the last. Day 103 is 14 April.
        let since = (today * 24 + 10) * HOUR_MS;
        let until = UnixMillis(since + HOUR_MS);
        let with_baseline = true;
        let histogram = store
            .histogram(&range(since), until, steps_max, with_baseline)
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

        // The baseline is the median of the earlier days (2, 6 and 4). That is 4 alerts in this
        // hour, which is 1 in each step.
        assert_eq!(histogram.baseline, Some(vec![1.0; 4]));

        // Without `since`, the histogram begins at the oldest alert, and each step is a day.
        let with_baseline = false;
        let all = store
            .histogram(&search("rule = Shell"), until, steps_max, with_baseline)
            .unwrap();
        assert_eq!(
            (all.step_ms, &all.alerts["Notice"]),
            (24 * HOUR_MS, &vec![2, 6, 4, 3])
        );

        flush(&store);
    }
}

#[test]
fn alerts_are_counted_by_value() {
    // There are five notices on web-1, five warnings on db-1, and one critical alert on web-1. All
    // eleven have the tag `T1003`, and alert `n` has the PID 40000 + n.
    let (_directory, store) = store_with(&ten(), 4);
    store.append(&[record(
        11,
        0,
        11,
        "Read sensitive file",
        Priority::Critical,
        "web-1",
    )]);

    // Returns the number of matching alerts and, for each field, the number of distinct values and
    // the top values. A value is shown as "VALUE ALERTS MOST_SEVERE_PRIORITY {counts for `by`}".
    let facets = |condition, fields: &[&str], by: Option<&str>, prefix: &str| {
        let fields = fields.iter().map(|field| (*field).to_owned()).collect();
        let wanted = FacetQuery {
            fields,
            by: by.map(str::to_owned),
            prefix: prefix.to_owned(),
            top: 3,
        };
        let facets = store.facets(&search(condition), &wanted).unwrap();
        assert!(facets.complete && facets.reason.is_none());
        let shown = |value: tiercel_rest::FacetValue| {
            format!(
                "{} {} {} {:?}",
                value.value, value.alerts, value.priority, value.by
            )
        };
        let values = facets
            .facets
            .into_iter()
            .map(|it| (it.distinct, it.values.into_iter().map(shown).collect()));
        (facets.alerts, values.collect::<Vec<(u64, Vec<String>)>>())
    };
    let texts = |values: &[&str]| {
        values
            .iter()
            .map(|value| (*value).to_owned())
            .collect::<Vec<_>>()
    };

    // Hosts and tags are counted, and each count is split by priority.
    assert_eq!(
        facets("rule exists", &["hostname", "tags"], Some("priority"), ""),
        (
            11,
            vec![
                (
                    2,
                    texts(&[
                        "web-1 6 Critical {\"Critical\": 1, \"Notice\": 5}",
                        "db-1 5 Warning {\"Warning\": 5}"
                    ])
                ),
                (
                    1,
                    texts(&["T1003 11 Critical {\"Critical\": 1, \"Notice\": 5, \"Warning\": 5}"])
                ),
            ]
        )
    );

    // A prefix selects values, and ignores case. Three of the five alerts of db-1 are duplicates.
    assert_eq!(
        facets("hostname = db-1", &["outcome"], None, "DUP"),
        (5, vec![(1, texts(&["duplicate 3 Warning {}"]))])
    );

    // All 11 PIDs begin with 4 and count as distinct, although only the top three are listed.
    let (_, by_field) = facets("rule exists", &["proc.pid"], None, "4");
    let (distinct_pids, _) = by_field[0];
    assert_eq!(distinct_pids, 11);

    // All alerts of db-1 have the same fingerprint.
    let (findings, is_complete) = store
        .findings(&search("hostname = db-1"), UnixMillis(0))
        .unwrap();
    assert!(is_complete);
    assert_eq!(Vec::from_iter(findings.into_keys()), [Fingerprint(1)]);

    // A field that no alert has gives an empty facet.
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
