//! Tests of the history with a real file.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use prost::Message as _;
use redb::ReadableTable as _;
use tiercel_alert::{Alert, FieldValue, Fingerprint, Priority, Timestamp};
use tiercel_detection::search::{SearchCondition, quote};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId, v1};
use tiercel_state::{AlertOutcome, Record, Sender, SenderKind, StoredAlert, UnixMillis};

use super::queue::{Queue, STALL_MAX};
use super::record::HistoryRecord;
use super::retention::Removed;
use super::store::{ArchivePage, Store, lock};
use super::tables::read_block;
use super::{Backend, Cursor, FacetQuery, Filter, History, HistoryAlert, Page, Position, Query, Retention};

/// Removes all alerts.
const NOTHING: Retention = Retention { age_max: Duration::ZERO, bytes_max: 0 };

pub(super) fn record(
    log_index: u64,
    offset: u32,
    at: u64,
    rule: &str,
    priority: Priority,
    host: &str,
) -> HistoryRecord {
    let alert = Alert {
        time: Timestamp(at * 1_000_000),
        rule: rule.into(),
        priority,
        source: "syscall".into(),
        hostname: host.into(),
        output: format!("00:00:00.000000000: {} {rule} (file=/etc/shadow)", priority.name()).into(),
        fields: vec![
            ("container.id".into(), FieldValue::Text("host".into())),
            ("proc.cmdline".into(), FieldValue::Text(format!("cat \"C:\\{log_index}\" é").into())),
            ("proc.pid".into(), FieldValue::Unsigned(40_000 + log_index)),
        ],
        tags: Arc::from(["T1003".into()]),
        processes: Vec::new(),
    };
    let outcome = match log_index % 4 {
        0 => AlertOutcome::Notified { receivers: Arc::from(["pager".into()]) },
        1 => AlertOutcome::Duplicate { of: alert_id(1, 0) },
        2 => AlertOutcome::RateLimited,
        _ => AlertOutcome::NoRoute,
    };
    let alert = StoredAlert {
        rule: alert.rule.clone(),
        priority,
        hostname: alert.hostname.clone(),
        sender: agent(&alert.hostname),
        resource: alert.hostname.clone(),
        fingerprint: u128::from(log_index % 2),
        spread_key: 0,
        targets: Arc::from([]),
        muted_by: None,
        inhibitions: Arc::from([]),
        body: v1::Alert::from(&alert).encode_to_vec().into(),
        processes: Vec::new().into(),
    };
    let id = alert_id(log_index, offset);
    let record = Record { id, number: log_index, received_at: UnixMillis(at), alert, outcome, seen: log_index };
    HistoryRecord { position: Position { log_index, offset }, record }
}

fn alert_id(log_index: u64, offset: u32) -> AlertId {
    let sequence = Sequence(log_index * 100 + u64::from(offset));
    AlertId { spool: SpoolId([7; 16]), generation: Generation(1), lane: Lane::Rest, sequence }
}

/// Ten alerts, one per millisecond: even ones are shells on web-1, odd ones are reads on db-1.
fn ten() -> Vec<HistoryRecord> {
    (1..=10)
        .map(|n| match n % 2 {
            0 => record(n, 0, n, "Terminal shell in container", Priority::Notice, "web-1"),
            _ => record(n, 0, n, "Read sensitive file", Priority::Warning, "db-1"),
        })
        .collect()
}

/// A store filled with `per_write` records in each write.
pub(super) fn store_with(records: &[HistoryRecord], per_write: usize) -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&directory.path().join("history.redb")).unwrap();
    records.chunks(per_write).for_each(|records| assert_eq!(store.append(records).unwrap(), records.len()));
    (directory, store)
}

fn indexes(page: &Page) -> Vec<u64> {
    page.alerts.iter().map(|alert| alert.cursor.position.log_index).collect()
}

#[track_caller]
fn check(query: Query, expected: &[u64]) {
    let query = Query { limit: 100, ..query };
    for per_write in [1, 4, 10] {
        let (_directory, store) = store_with(&ten(), per_write);
        assert_eq!(indexes(&store.query(&query).unwrap()), expected, "{per_write} records per write");
    }
}

fn search(condition: &str) -> Query {
    let conditions = vec![SearchCondition::parse(condition).unwrap_or_else(|error| panic!("{condition}: {error}"))];
    Query { filter: Filter { conditions, ..Filter::default() }, limit: 1_000, ..Query::default() }
}

#[test]
fn newest_alert_is_first() {
    check(Query::default(), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
}

#[test]
fn conditions_and_matchers_apply() {
    check(search("rule iglob \"terminal SHELL*\""), &[10, 8, 6, 4, 2]);
    check(search("hostname = db-1 and priority <= warning"), &[9, 7, 5, 3, 1]);
    check(search("source = k8s_audit or proc.pid = 40003"), &[3]);
    check(search("fingerprint endswith 0"), &[10, 8, 6, 4, 2]);
    check(search("outcome = notified and notified = pager"), &[8, 4]);
    let matching = |text: &str| {
        let conditions = vec![tiercel_detection::Matcher::parse(text).unwrap().condition().unwrap()];
        Query { filter: Filter { conditions, ..Filter::default() }, ..Query::default() }
    };
    check(matching("priority < notice"), &[9, 7, 5, 3, 1]);
    check(matching("tags = T1003"), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
    check(matching("proc.pid =~ 4000[12]"), &[2, 1]);
    check(matching("k8s.ns.name = \"\""), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
    // Silences do not know this property.
    check(matching("outcome = notified"), &[]);
}

#[test]
fn since_is_inclusive_and_until_exclusive() {
    let at = |milliseconds| Some(UnixMillis(milliseconds));
    check(Query { since: at(8), ..Query::default() }, &[10, 9, 8]);
    check(Query { until: at(3), ..Query::default() }, &[2, 1]);
    check(Query { since: at(4), until: at(6), ..Query::default() }, &[5, 4]);
    check(Query { since: at(6), until: at(4), ..Query::default() }, &[]);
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

#[test]
fn pages_have_no_gaps_or_duplicates() {
    let (_directory, store) = store_with(&ten(), 4);
    let mut query = Query { limit: 3, ..Query::default() };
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
    let (_directory, store) = store_with(&[], 1);
    for records in ten().chunks(4) {
        store.append(records).unwrap();
        store.rewrite(store.recent_keys(), |_| true).unwrap();
    }
    let mut query = Query { limit: 5, ..search("\"C:\\x5c1\\x22\"") };
    let mut pages = Vec::new();
    loop {
        let page = store.page(&query, Duration::ZERO).unwrap();
        pages.push((indexes(&page), page.next_cursor.map(|cursor| cursor.position.log_index)));
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            break;
        }
    }
    assert_eq!(pages, [(vec![], Some(9)), (vec![], Some(5)), (vec![1], Some(1)), (vec![], None)]);
}

#[test]
fn stopped_search_never_returns_to_newer_alerts() {
    let (_directory, store) = store_with(&ten()[..6], 6);
    store.rewrite(store.recent_keys(), |_| true).unwrap();
    store.append(&ten()[6..]).unwrap();
    let query = Query { limit: 5, cursor: Some(ten()[2].cursor()), ..Query::default() };
    let page = store.page(&query, Duration::ZERO).unwrap();
    assert_eq!((indexes(&page), page.next_cursor), (vec![2, 1], Some(ten()[0].cursor())));
}

#[test]
fn after_returns_only_newer_alerts() {
    let (_directory, store) = store_with(&ten(), 10);
    let eighth = ten()[7].cursor();
    let newer = Query { after: Some(eighth), limit: 100, ..Query::default() };
    assert_eq!(indexes(&store.query(&newer).unwrap()), [10, 9]);
    let head = store.query(&newer).unwrap().head;
    assert_eq!(head, Some(ten()[9].cursor()));
    let none = Query { after: head, limit: 100, ..Query::default() };
    assert_eq!(store.query(&none).unwrap(), Page { head, ..Page::default() });
}

#[test]
fn records_are_stored_once() {
    let (directory, store) = store_with(&ten(), 10);
    let before = store.totals();
    assert_eq!(store.append(&ten()).unwrap(), 0);
    assert_eq!(store.totals(), before);
    drop(store);
    let reopened = Store::open(&directory.path().join("history.redb")).unwrap();
    assert_eq!(reopened.totals(), before);
    let mut again = ten();
    again.push(record(10, 1, 10, "New", Priority::Notice, "web-1"));
    assert_eq!(reopened.append(&again).unwrap(), 1);
}

#[test]
fn other_file_formats_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.redb");
    let meta = redb::TableDefinition::<&str, u64>::new("meta");
    let database = redb::Database::create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(meta).unwrap().insert("format", 1).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let error = Store::open(&path).unwrap_err().to_string();
    assert!(error.contains("it has format 1, but this release reads format 5; move the file away"), "{error}");
}

#[test]
fn expired_alerts_are_removed() {
    for per_write in [1, 4, 10] {
        let (_directory, store) = store_with(&ten(), per_write);
        let by_age = Retention { age_max: Duration::from_millis(3), bytes_max: u64::MAX };
        assert_eq!(store.trim(&by_age, UnixMillis(10)).unwrap(), Removed { expired: 6, ..Removed::default() });
        assert_eq!(store.trim(&by_age, UnixMillis(10)).unwrap(), Removed::default());
        let left = Query { limit: 100, ..Query::default() };
        assert_eq!(indexes(&store.query(&left).unwrap()), [10, 9, 8, 7]);
        assert!(store.get(&alert_id(6, 0), &Filter::default()).unwrap().is_none());
        assert!(store.get(&alert_id(7, 0), &Filter::default()).unwrap().is_some());
        assert_eq!(store.totals().records, 4);
        assert_eq!(store.trim(&NOTHING, UnixMillis(99)).unwrap().expired, 4);
        assert_eq!((store.totals().records, store.totals().recent_bytes), (0, 0));
    }
}

/// Writes alerts until they are three times as large as the limit, which the files must not exceed. Returns the number of
/// alerts.
fn flood(directory: &Path, bytes_max: u64, sender_of: impl Fn(u64) -> (Sender, Priority)) -> (Store, u64) {
    let store = Store::open(&directory.join("history.redb")).unwrap();
    let retention = Retention { age_max: Duration::MAX, bytes_max };
    let output = v1::Alert { output: "x".repeat(4_000), ..v1::Alert::default() }.encode_to_vec();
    let (mut log_index, mut written) = (0, 0);
    while written < 3 * bytes_max {
        let mut next = || {
            log_index += 1;
            let (sender, priority) = sender_of(log_index);
            let mut record = record(log_index, 0, log_index, "Shell", priority, &format!("host-{}", log_index % 50));
            record.record.alert.sender = sender;
            record.record.alert.body = [&*record.record.alert.body, &output].concat().into();
            record
        };
        let batch: Vec<_> = (0..20).map(|_| next()).collect();
        written += batch.iter().map(|record| record.record.alert.body.len() as u64).sum::<u64>();
        store.append(&batch).unwrap();
        store.trim(&retention, UnixMillis(log_index)).unwrap();
        let size = store.totals().bytes;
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
    fs::read_dir(path).unwrap().map(|entry| size_of(&entry.unwrap().path())).sum()
}

fn all_alerts(store: &Store) -> Vec<HistoryAlert> {
    let mut query = Query { limit: 1_000, ..Query::default() };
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

/// Checks how many alerts are left of each sender: as many as it sent, or at least half a fair share.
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
        assert!(kept >= sent.min(fair), "{sender:?} sent {sent}, has {kept} of {}", left.len());
    }
}

#[test]
fn one_sender_does_not_evict_the_alerts_of_others() {
    let client = |name: &str| Sender { kind: SenderKind::HttpInput, name: name.into() };
    check_shares(
        2 << 20,
        &[(1, agent("web-1")), (1, client("10.0.0.1")), (1, Sender::cluster()), (97, agent("web-2"))],
    );
    check_shares(2 << 20, &[(1, agent("10.0.0.2")), (40, agent("web-1")), (50, client("10.0.0.2"))]);
    check_shares(2 << 20, &[(1, agent("a")), (2, agent("b")), (4, agent("c")), (8, agent("d")), (16, agent("e"))]);
}

#[test]
fn critical_alerts_are_evicted_last() {
    let directory = tempfile::tempdir().unwrap();
    let priority = |n| if n % 50 == 0 { Priority::Critical } else { Priority::Error };
    let (store, written) = flood(directory.path(), 2 << 20, |n| (agent("web-1"), priority(n)));
    let critical = search("priority = critical");
    assert_eq!(store.query(&critical).unwrap().alerts.len() as u64, written / 50);
}

#[test]
fn remaining_alerts_are_found_after_others_were_evicted() {
    let directory = tempfile::tempdir().unwrap();
    let sender = |n| agent(if n % 10 == 0 { "web-1" } else { "web-2" });
    let (store, written) = flood(directory.path(), 2 << 20, |n| (sender(n), Priority::Notice));
    let alerts = all_alerts(&store);
    assert_eq!(alerts.len() as u64, store.totals().records);
    assert!(alerts.windows(2).all(|pair| pair[0].cursor > pair[1].cursor));
    alerts
        .iter()
        .for_each(|alert| assert_eq!(store.get(&alert.alert_id, &Filter::default()).unwrap().as_ref(), Some(alert)));
    let evicted = (1..=written).filter(|n| alerts.iter().all(|alert| alert.alert_id != alert_id(*n, 0)));
    evicted.for_each(|n| assert_eq!(store.get(&alert_id(n, 0), &Filter::default()).unwrap(), None));

    let (mut after, mut archived) = (None, 0);
    while let ArchivePage { through: Some(through), alerts, .. } = store.read_after(after, 100).unwrap() {
        assert!(alerts.len() <= 100);
        archived += alerts.len();
        after = Some(through);
    }
    assert_eq!((archived, after.unwrap().number), (alerts.len(), written));

    drop(store);
    fs::write(directory.path().join("history/999.segment"), "left by a crash").unwrap();
    let reopened = Store::open(&directory.path().join("history.redb")).unwrap();
    assert_eq!(all_alerts(&reopened), alerts);
    assert_eq!(reopened.totals().bytes, size_of(directory.path()));
}

#[test]
fn damage_loses_only_the_damaged_alerts() {
    let directory = tempfile::tempdir().unwrap();
    let database = directory.path().join("history.redb");
    let (store, _) = flood(directory.path(), 2 << 20, |_| (agent("web-1"), Priority::Notice));
    let mut alerts = all_alerts(&store);
    drop(store);
    let damages: [fn(&Path); 5] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, []).unwrap(),
        |path| fs::write(path, &fs::read(path).unwrap()[..10_000]).unwrap(),
        |path| fs::write(path, vec![0xff; size_of(path).try_into().unwrap()]).unwrap(),
        // Invalid text in each alert.
        |path| {
            let bytes = fs::read(path).unwrap().into_iter().map(|byte| if byte == b'x' { 0xff } else { byte });
            fs::write(path, bytes.collect::<Vec<_>>()).unwrap();
        },
    ];
    let segments: Vec<_> =
        fs::read_dir(directory.path().join("history")).unwrap().map(|it| it.unwrap().path()).collect();
    for (damage, segment) in damages.into_iter().zip(segments) {
        damage(&segment);
        let left = all_alerts(&Store::open(&database).unwrap());
        assert!(left.len() < alerts.len() && left.len() > alerts.len() / 2);
        assert!(left.iter().all(|alert| alerts.contains(alert)));
        alerts = left;
    }
    let store = Store::open(&database).unwrap();
    store.trim(&NOTHING, UnixMillis(u64::MAX)).unwrap();
    assert_eq!(all_alerts(&store), []);
    drop(store);

    let mut bytes = fs::read(&database).unwrap();
    bytes[4096..].fill(0x55);
    fs::write(&database, bytes).unwrap();
    let error = Store::open(&database).unwrap_err().to_string();
    assert!(error.contains("is damaged") && error.contains("move the file away"), "{error}");
}

#[test]
fn damaged_columns_lose_no_alert() {
    let (_directory, store) = store_with(&ten(), 5);
    store.rewrite(store.recent_keys(), |_| true).unwrap();
    let segment = Arc::clone(lock(&store.segments).values().next().unwrap());
    let path = fs::read_dir(store.directory()).unwrap().next().unwrap().unwrap().path();
    let bytes = fs::read(&path).unwrap();
    let columns = usize::try_from(segment.info.usage.total()).unwrap();
    for at in (columns..bytes.len()).step_by(41).chain([bytes.len() - 12, bytes.len() - 1]) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x55;
        fs::write(&path, &damaged).unwrap();
        let found = store.query(&search("shadow and proc.pid > 0 and priority exists")).unwrap();
        assert_eq!(found.alerts.len(), 10, "byte {at} is damaged");
    }
}

#[test]
fn query_reads_segments_that_are_removed_meanwhile() {
    let (directory, store) = store_with(&ten(), 5);
    store.trim(&Retention { age_max: Duration::from_millis(9), bytes_max: u64::MAX }, UnixMillis(11)).unwrap();
    let segments = directory.path().join("history");
    assert!(size_of(&segments) > 0);
    let snapshot = store.snapshot().unwrap();
    store.trim(&NOTHING, UnixMillis(99)).unwrap();
    let (key, block) = snapshot.blocks.first().unwrap().unwrap();
    assert!(!read_block(key.value(), block.value(), &snapshot.segments).is_empty());
    drop((key, block));
    drop(snapshot);
    assert_eq!(size_of(&segments), 0);
}

#[test]
fn alerts_of_a_large_write_are_found_by_id() {
    let burst: Vec<_> = (0..500).map(|n| record(7, n, 7, "Burst", Priority::Notice, "web-1")).collect();
    let (_directory, store) = store_with(&burst, 500);
    let all = store.query(&Query { limit: 1_000, ..Query::default() }).unwrap().alerts;
    let ids: Vec<_> = all.iter().rev().map(|alert| alert.alert_id).collect();
    assert_eq!(ids, burst.iter().map(|record| record.record.id).collect::<Vec<_>>());
    ids.iter().for_each(|id| assert_eq!(store.get(id, &Filter::default()).unwrap().unwrap().alert_id, *id));
}

#[test]
fn later_of_two_alerts_with_the_same_id_is_found() {
    let renumbered = |log_index, number| {
        let mut record = record(log_index, 0, log_index, "Shell", Priority::Notice, "web-1");
        record.record.id = alert_id(0, number);
        record
    };
    let earlier: Vec<_> = (1..=5).map(|n| renumbered(u64::from(n), n)).collect();
    let (_directory, store) = store_with(&earlier, 1);
    store.reset_position().unwrap();
    let later: Vec<_> = (2..=4).map(|n| renumbered(u64::from(n) + 10, n)).collect();
    assert_eq!(store.append(&later).unwrap(), 3);
    let found = |n| store.get(&alert_id(0, n), &Filter::default()).unwrap().unwrap().cursor.position.log_index;
    assert_eq!((1..=5).map(found).collect::<Vec<_>>(), [1, 12, 13, 14, 5]);
    let without_earlier = Retention { age_max: Duration::ZERO, bytes_max: u64::MAX };
    assert_eq!(store.trim(&without_earlier, UnixMillis(6)).unwrap().expired, 5);
    assert_eq!((2..=4).map(found).collect::<Vec<_>>(), [12, 13, 14]);
}

#[test]
fn alert_is_found_by_id() {
    let (_directory, store) = store_with(&ten(), 10);
    let found = store.get(&alert_id(5, 0), &Filter::default()).unwrap().unwrap();
    assert_eq!((found.alert_id, found.seen, found.fingerprint), (alert_id(5, 0), 5, Fingerprint(1)));
    let alert: serde_json::Value = serde_json::from_str(&found.alert_json).unwrap();
    assert_eq!(alert["output_fields"]["proc.cmdline"], "cat \"C:\\5\" é");
    assert_eq!(found.outcome, ten()[4].record.outcome);
    assert!(store.get(&alert_id(11, 0), &Filter::default()).unwrap().is_none());
}

#[test]
fn cursor_round_trips_as_text() {
    let cursor = ten()[4].cursor();
    assert_eq!(cursor.to_string().parse::<Cursor>(), Ok(cursor));
    assert!("12-x-0".parse::<Cursor>().is_err());
    assert!("12-1-0-7".parse::<Cursor>().is_err());
}

#[test]
fn invalid_alert_does_not_block_later_ones() {
    let mut records = ten();
    records[3].record.alert.body = vec![0xff].into();
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&directory.path().join("history.redb")).unwrap();
    assert_eq!(store.append(&records).unwrap(), 9);
    assert_eq!(store.totals().records, 9);
    assert_eq!(store.totals().last_position, Some(records[9].position));
}

#[test]
fn series_persist_after_restart_and_retention() {
    let (directory, store) = store_with(&ten(), 10);
    store.trim(&NOTHING, UnixMillis(99)).unwrap();
    let before = store.series();
    drop(store);
    let reopened = Store::open(&directory.path().join("history.redb")).unwrap();
    assert_eq!(reopened.series(), before);
    let counts: Vec<_> = before.iter().map(|(labels, count)| (labels.hostname.as_str(), count.alerts)).collect();
    assert_eq!(counts, [("db-1", 5), ("web-1", 5)]);
}

#[test]
fn appended_alerts_are_written() {
    let directory = tempfile::tempdir().unwrap();
    let forever = Retention { age_max: Duration::MAX, bytes_max: u64::MAX };
    let history = History::open(directory.path(), forever).unwrap();
    for record in ten() {
        history.append(record.position.log_index, vec![record.record]);
    }
    assert!(history.wait_until_written(Duration::from_secs(10)));
    assert_eq!(history.last_position(), Some(Position { log_index: 10, offset: 0 }));
    let last = |log_index| record(log_index, 0, log_index, "Late", Priority::Notice, "web-1").record;
    history.append(11, vec![last(11), last(11)]);
    history.close();
    assert_eq!(history.stats().totals.records, 12);
    assert_eq!(history.last_position(), Some(Position { log_index: 11, offset: 1 }));
    history.append(12, vec![last(12)]);
    assert_eq!(history.stats().dropped_records, 1);
    drop(history);
    let history = History::open(directory.path(), forever).unwrap();
    history.append(20, vec![last(20)]);
    assert_eq!(history.stats().dropped_records, 8, "12 to 19");
}

/// Makes writes of this process behind this position of a file fail.
fn limit_files(bytes: &str) {
    let limit = ["--pid".to_owned(), std::process::id().to_string(), format!("--fsize={bytes}:unlimited")];
    assert!(Command::new("prlimit").args(limit).status().unwrap().success());
}

#[test]
fn history_is_complete_after_a_full_disk() {
    const IN_CHILD: &str = "TIERCEL_TEST_FULL_DISK";
    if env::var_os(IN_CHILD).is_none() {
        // The limit applies to a whole process, and its signal ends the process unless it is ignored from the start.
        let script = r#"trap "" XFSZ; exec "$0" --exact tests::history_is_complete_after_a_full_disk"#;
        let mut child = Command::new("sh");
        child.args(["-c", script]).arg(env::current_exe().unwrap()).env(IN_CHILD, "true");
        let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{output}");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let forever = Retention { age_max: Duration::MAX, bytes_max: u64::MAX };
    let history = History::open(directory.path(), forever).unwrap();
    for round in 0..3 {
        limit_files("4096");
        let errors = history.stats().write_errors;
        for record in ten() {
            let log_index = round * 10 + record.position.log_index;
            history.append(
                log_index,
                vec![Record { number: log_index, received_at: UnixMillis(log_index), ..record.record }],
            );
        }
        let began_at = Instant::now();
        while history.stats().write_errors < errors + 2 {
            assert!(began_at.elapsed() < Duration::from_secs(30), "{:?}", history.stats());
            std::thread::sleep(Duration::from_millis(10));
        }
        limit_files("unlimited");
        assert!(history.wait_until_written(Duration::from_secs(30)));
    }
    let stats = history.stats();
    assert_eq!((stats.totals.records, stats.dropped_records), (30, 0));
    assert_eq!(history.backend().query(&Query { limit: 100, ..Query::default() }).unwrap().alerts.len(), 30);
}

#[test]
fn full_queue_drops_and_counts() {
    let queue = Queue::with_bound(3);
    queue.push(ten());
    queue.push(ten());
    assert_eq!((queue.queued_records(), queue.dropped_records()), (10, 10));
    assert_eq!(queue.take(100, Duration::ZERO).unwrap().len(), 10);
    assert!(!queue.wait_until_written(Duration::ZERO));
    queue.confirm_written();
    assert!(queue.wait_until_written(Duration::ZERO));
    queue.close();
    assert!(queue.take(100, Duration::ZERO).is_none());
}

#[test]
fn full_queue_delays_its_caller_only_once() {
    let queue = Queue::with_bound(3);
    let began_at = Instant::now();
    (0..1_000).for_each(|_| queue.push(ten()));
    assert_eq!(queue.dropped_records(), 9_990);
    assert!(began_at.elapsed() < Duration::from_secs(20), "a wait for each batch takes 50 seconds");
    assert_eq!(queue.take(100, Duration::ZERO).unwrap().len(), 10);
    queue.push(ten());
    assert_eq!(queue.dropped_records(), 9_990, "there is room again");
}

#[test]
fn queue_is_congested_before_it_drops_unless_the_writer_has_stalled() {
    let queue = Queue::with_bound(64);
    let start = Instant::now();
    (0..3).for_each(|_| queue.push(ten()));
    assert!(!queue.is_congested(start));
    queue.push(ten());
    assert!(queue.is_congested(start));
    assert!(!queue.is_congested(Instant::now() + STALL_MAX));
    queue.take(10, Duration::ZERO).unwrap();
    assert!(!queue.is_congested(start));
    assert_eq!(queue.dropped_records(), 0);
}

#[test]
fn writer_pauses_until_a_caller_waits() {
    let queue = Queue::with_bound(100);
    let hour = Duration::from_secs(3_600);
    queue.push(ten());
    assert!(!queue.wait_until_written(Duration::ZERO));
    queue.rest(hour);
    queue.take(100, Duration::ZERO).unwrap();
    queue.confirm_written();
    (0..6).for_each(|_| queue.push(ten()));
    queue.rest(hour);
    queue.take(100, Duration::ZERO).unwrap();
    queue.close();
    queue.rest(hour);
}

#[test]
fn stored_records_are_not_queued_again() {
    let directory = tempfile::tempdir().unwrap();
    let history = History::open(directory.path(), Retention::default()).unwrap();
    let sink = |history: &History| ten().into_iter().for_each(|r| history.append(r.position.log_index, vec![r.record]));
    sink(&history);
    assert!(history.wait_until_written(Duration::from_secs(10)));
    // A closed queue drops everything, so only records that bypass it are counted as replayed.
    history.close();
    sink(&history);
    history.append(11, vec![record(11, 0, 11, "new", Priority::Notice, "web-1").record]);
    let stats = history.stats();
    assert_eq!((stats.replayed_records, stats.dropped_records), (10, 1));
}

#[test]
fn history_continues_with_a_new_log() {
    let directory = tempfile::tempdir().unwrap();
    let forever = Retention { age_max: Duration::MAX, bytes_max: u64::MAX };
    let appended = |log_index: u64, is_new_log: bool| {
        let history = History::open(directory.path(), forever).unwrap();
        if is_new_log {
            history.start_new_log().unwrap();
        }
        history.append(log_index, vec![record(log_index, 0, 7, "Shell", Priority::Notice, "web-1").record]);
        history.close();
        history.stats().totals.records
    };
    assert_eq!(appended(9, false), 1);
    assert_eq!(appended(2, false), 1, "the entry counts as already stored");
    assert_eq!(appended(2, true), 2);
    assert_eq!(appended(3, false), 3, "also after another restart");
}

#[test]
fn archives_read_forwards_from_their_cursor() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&directory.path().join("history.redb")).unwrap();
    store.append(&ten()[..4]).unwrap();
    store.append(&ten()).unwrap();
    let mut after = None;
    let mut numbers = Vec::new();
    loop {
        let page = store.read_after(after, 3).unwrap();
        let Some(through) = page.through else { break };
        assert!(page.alerts.len() <= 3);
        numbers.push(through.number);
        after = Some(through);
    }
    assert_eq!(numbers, [3, 6, 9, 10]);
    // Alerts that were removed from the history are skipped.
    let gone = tiercel_state::ArchiveCursor::default();
    assert_eq!(store.read_after(Some(gone), 100).unwrap().alerts.len(), 10);
}

const HOUR_MS: u64 = 3_600_000;

#[test]
fn alerts_are_counted_over_time() {
    let notice = |n, at| record(n, 0, at, "Shell", Priority::Notice, "web-1");
    // At 10:30, after 2, 6 and 4 alerts in the same hour of the previous days.
    let days = [2, 6, 4, 3].into_iter().zip(100..).flat_map(|(count, day)| vec![(day * 24 + 10) * HOUR_MS; count]);
    let mut records: Vec<_> = (1..).zip(days).map(|(n, at)| notice(n, at + 30 * 60_000)).collect();
    records.push(record(99, 0, (103 * 24 + 11) * HOUR_MS - 1, "Read", Priority::Warning, "web-1"));
    let (_directory, store) = store_with(&records, 3);
    let range = |since| Query { since: Some(UnixMillis(since)), ..search("rule exists") };
    for is_segment in [false, true] {
        let since = (103 * 24 + 10) * HOUR_MS;
        let histogram = store.histogram(&range(since), UnixMillis(since + HOUR_MS), 5, true).unwrap();
        assert_eq!((histogram.step_ms, histogram.complete), (HOUR_MS / 4, true));
        assert_eq!(histogram.from, "1970-04-14T10:00:00.000Z");
        let expected = [("Notice", vec![0, 0, 3, 0]), ("Warning", vec![0, 0, 0, 1])];
        assert_eq!(histogram.alerts, expected.map(|(name, counts)| (name.to_owned(), counts)).into());
        assert_eq!(histogram.baseline, Some(vec![1.0; 4]));
        let all = store.histogram(&search("rule = Shell"), UnixMillis(since + HOUR_MS), 5, false).unwrap();
        assert_eq!((all.step_ms, &all.alerts["Notice"]), (24 * HOUR_MS, &vec![2, 6, 4, 3]));
        assert!(!is_segment || !lock(&store.segments).is_empty());
        store.rewrite(store.recent_keys(), |_| true).unwrap();
    }
}

#[test]
fn alerts_are_counted_by_value() {
    let (_directory, store) = store_with(&ten(), 4);
    store.rewrite(store.recent_keys(), |_| true).unwrap();
    store.append(&[record(11, 0, 11, "Read sensitive file", Priority::Critical, "web-1")]).unwrap();
    let facets = |condition, fields: &[&str], by: Option<&str>, prefix: &str| {
        let fields = fields.iter().map(|field| (*field).to_owned()).collect();
        let wanted = FacetQuery { fields, by: by.map(str::to_owned), prefix: prefix.to_owned(), top: 3 };
        let facets = store.facets(&search(condition), &wanted).unwrap();
        assert!(facets.complete && facets.reason.is_none());
        let shown = |value: tiercel_rest::FacetValue| {
            format!("{} {} {} {:?}", value.value, value.alerts, value.priority, value.by)
        };
        let values = facets.facets.into_iter().map(|it| (it.distinct, it.values.into_iter().map(shown).collect()));
        (facets.alerts, values.collect::<Vec<(u64, Vec<String>)>>())
    };
    let one = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>();
    assert_eq!(
        facets("rule exists", &["hostname", "tags"], Some("priority"), ""),
        (
            11,
            vec![
                (2, one(&["web-1 6 Critical {\"Critical\": 1, \"Notice\": 5}", "db-1 5 Warning {\"Warning\": 5}"])),
                (1, one(&["T1003 11 Critical {\"Critical\": 1, \"Notice\": 5, \"Warning\": 5}"])),
            ]
        )
    );
    assert_eq!(facets("hostname = db-1", &["outcome"], None, "DUP"), (5, vec![(1, one(&["duplicate 3 Warning {}"]))]));
    assert_eq!(facets("rule exists", &["proc.pid"], None, "4").1[0].0, 11);
    assert_eq!(store.fingerprints(&search("hostname = db-1")).unwrap(), ([1].into(), true));
    assert_eq!(facets("rule exists", &["proc.tty"], None, ""), (11, vec![(0, vec![])]));
}

pub(crate) fn agent(name: &str) -> Sender {
    Sender { kind: SenderKind::Agent, name: name.into() }
}
