//! Tests for storage, search and the `Follower`, which sends incident activity to the cluster. See
//! `tests/capture/journal.rs` for tests with real programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use prost::Message as _;
use tempfile::TempDir;
use tiercel_agent_host::clock::now;
use tiercel_alert::Timestamp;
use tiercel_golden::Output;
use tiercel_proto::journal::RESPONSE_PAYLOAD_BYTES_MAX;
use tiercel_proto::journal_search::Needle;
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{
    AlertedProcess, Connection, JournalEntry, JournalMatches, LineageFacts, LineageRoots,
    OriginFields,
};

use super::backlog::{self, Backlog, BacklogQuery};
use super::config::JournalConfig;
use super::entry::{encode_origin, gap, micros};
use super::excerpt::read_excerpt;
use super::follower::Follower;
use super::lineage::Tracer;
use super::recorder::Trigger;
use super::search::search;
use super::store::{Store, Stream};

const SECOND: u64 = 1_000_000;
const MINUTE: u64 = 60 * SECOND;
const JOURNAL_BYTES_MIN: u64 = 1 << 20;

fn origin(user: &str) -> OriginFields {
    let fields = [("origin.kind", "login"), ("origin.user", user)];
    OriginFields {
        fields: fields
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
    }
}

/// An exec from a login.
fn exec(user: &str, time_unix_micros: u64, command: &str) -> JournalEntry {
    JournalEntry {
        time_unix_micros,
        kind: Kind::Exec.into(),
        origin: encode_origin(&origin(user)),
        command_line: command.to_owned(),
        ..JournalEntry::default()
    }
}

/// Returns each entry's command line or gap reason.
fn summaries(entries: &[JournalEntry]) -> Vec<String> {
    entries
        .iter()
        .map(|entry| entry.searchable_fields().concat())
        .collect()
}

fn open_store(directory: &Path, max_size: u64) -> Store {
    Store::new(&JournalConfig {
        directory: directory.to_owned(),
        max_size,
        max_age: Duration::from_hours(14 * 24),
        json_file: None,
        hostname: "web-1".to_owned(),
    })
}

/// A temporary journal, with the minimum size by default.
pub(crate) struct TestJournal {
    pub(crate) store: Store,
    directory: TempDir,
    /// One day ago, so that test entries are in the past.
    start: u64,
}

impl TestJournal {
    fn new() -> Self {
        Self::with_size(JOURNAL_BYTES_MIN)
    }

    pub(crate) fn with_size(max_size: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            store: open_store(directory.path(), max_size),
            directory,
            start: micros(now()) - 24 * 60 * MINUTE,
        }
    }

    pub(crate) fn add(&mut self, entries: &[JournalEntry]) {
        for chunk in entries.chunks(64) {
            self.store.append(chunk).unwrap();
            self.store.maintain(Instant::now()).unwrap();
        }
    }

    /// Adds 1,000 execs per second, with random arguments that compress poorly.
    pub(crate) fn simulate_build(&mut self, from: u64, count: u64) {
        let command = |number| format!("cc {number}.c {:x}", rand::random::<u128>());
        let execs =
            (0..count).map(|number| exec("builder", from + number * 1_000, &command(number)));
        self.add(&Vec::from_iter(execs));
    }

    fn search(&self, text: &str) -> JournalMatches {
        let deadline = Instant::now() + Duration::from_hours(1);
        search(self.store.reader(), text, deadline).unwrap()
    }

    fn backlog(&self, user: &str, now: u64) -> Vec<JournalEntry> {
        self.backlog_for(LineageRoots {
            origins: vec![origin(user)],
            alerted: Vec::new(),
            since_unix_micros: now,
            logins: Vec::new(),
        })
    }

    pub(crate) fn backlog_for(&self, roots: LineageRoots) -> Vec<JournalEntry> {
        let query = BacklogQuery {
            origin: encode_origin(&roots.origins[0]),
            roots,
            after_micros: 0,
        };
        let deadline = Instant::now() + Duration::from_hours(1);
        backlog::read(&self.store.reader().clone().into(), &query, deadline).entries
    }

    fn paths(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.directory.path()).unwrap();
        let mut paths = Vec::from_iter(files.map(|file| file.unwrap().path()));
        paths.sort();
        paths
    }
}

#[test]
fn large_build_does_not_evict_other_origins() {
    let mut journal = TestJournal::new();
    journal.add(&[exec("ann", journal.start, "cat notes")]);
    journal.simulate_build(journal.start + SECOND, 100_000);

    let bytes: u64 = journal
        .paths()
        .iter()
        .map(|path| path.metadata().unwrap().len())
        .sum();
    assert!(bytes <= JOURNAL_BYTES_MIN, "{bytes}");
    assert_eq!(journal.search("cat notes").origins.len(), 1);

    // The journal keeps the build's earliest entries, which are within quota, and its latest ones.
    // The search reports the rest as a gap.
    let count = |text| journal.search(text).origins.len();
    assert_eq!(["cc 7.c", "cc 20000.c", "cc 99999.c"].map(count), [1, 0, 1]);
    assert!(journal.search("cc 20000.c").has_gaps);
}

#[test]
fn connection_finds_its_login() {
    let mut journal = TestJournal::new();
    let start = journal.start;
    let term = |ends: &str, seconds: u64| format!("{ends}@{}", start / 1_000 + seconds * 1_000);
    let login = |user: &str, ends: &str, seconds: u64| JournalEntry {
        connection: Connection::parse(&term(ends, seconds)),
        ..exec(user, start + seconds * SECOND, user)
    };
    journal.add(&[
        login("ann", "192.0.2.1:4001->192.0.2.9:22", 0),
        login("bob", "192.0.2.1:4002->192.0.2.9:22", 1),
        login("eve", "192.0.2.1:4001->192.0.2.9:22", 3_600),
    ]);

    for (text, expected) in [
        (term("192.0.2.1:4001->192.0.2.9:22", 0), "ann"),
        (term("[::ffff:192.0.2.1]:4002->192.0.2.9:22", 90), "bob"),
        (term("192.0.2.1:4001->192.0.2.9:22", 1_800), ""),
        // Source NAT, then destination NAT.
        (term("10.0.0.5:5000->192.0.2.9:22", 0), "bob ann"),
        (term("192.0.2.1:4001->203.0.113.9:2222", 0), "ann"),
        (term("10.0.0.5:5000->192.0.2.9:22", 90), ""),
        ("192.0.2.9".to_owned(), "eve bob ann"),
    ] {
        let origins = journal.search(&text).origins.into_iter();
        let hits = Vec::from_iter(origins.filter_map(|origin| origin.latest));
        assert_eq!(summaries(&hits).join(" "), expected, "{text}");
    }
}

#[test]
fn excerpt_has_nearby_entries_from_one_origin_and_overlapping_gaps() {
    let mut journal = TestJournal::new();
    let start = journal.start;
    let at = |minutes: u64| start + minutes * MINUTE;
    let hit = exec("ann", at(60), "hit");
    journal.add(&[
        exec("ann", at(0), "too early"),
        exec("ann", at(50), "before"),
        hit.clone(),
        exec("bob", at(61), "bystander"),
        exec("ann", at(62), "after"),
        gap(at(200), "downtime"),
        exec("ann", at(210), "too late"),
        gap(at(300), "later downtime"),
    ]);

    let deadline = Instant::now() + Duration::from_hours(1);
    let read = |entry: JournalEntry| {
        read_excerpt(journal.store.reader(), entry.id().unwrap(), deadline).unwrap()
    };
    assert_eq!(
        summaries(&read(hit).unwrap().entries),
        ["before", "hit", "after", "downtime"]
    );
    assert_eq!(read(exec("ann", at(59), "never ran")), None);
}

#[test]
fn excerpt_of_a_busy_origin_fits_in_a_response() {
    let mut journal = TestJournal::with_size(16 * JOURNAL_BYTES_MIN);
    journal.simulate_build(journal.start, 9_000);
    let hit = journal
        .search("cc 5000.c")
        .origins
        .remove(0)
        .latest
        .unwrap();

    let deadline = Instant::now() + Duration::from_hours(1);
    let excerpt = read_excerpt(journal.store.reader(), hit.id().unwrap(), deadline);
    let excerpt = excerpt.unwrap().unwrap();
    assert!(prost::Message::encoded_len(&excerpt) <= RESPONSE_PAYLOAD_BYTES_MAX);
    assert!(excerpt.has_earlier && excerpt.has_later);

    let commands = summaries(&excerpt.entries).concat();
    assert!((4_800..5_200).all(|number| commands.contains(&format!("cc {number}.c"))));
}

#[test]
fn corrupt_block_is_skipped_and_reported() {
    let mut journal = TestJournal::new();
    journal.simulate_build(journal.start, 2_900);
    let before = journal.search("cc ");
    assert_eq!((before.origins[0].entries, before.has_gaps), (2_900, false));

    let oldest = &journal.paths()[0];
    let mut bytes = fs::read(oldest).unwrap();
    bytes[100] ^= 1;
    fs::write(oldest, bytes).unwrap();

    let after = journal.search("cc ");
    assert!(
        (1_500..2_900).contains(&after.origins[0].entries),
        "{after:?}"
    );
    assert!(after.has_gaps);
}

#[test]
fn deleted_files_leave_a_gap() {
    let mut journal = TestJournal::new();
    let now = micros(now());
    journal.add(&[exec("ann", now - 2 * SECOND, "id")]);
    fs::remove_dir_all(journal.directory.path()).unwrap();
    journal.add(&[exec("ann", now - SECOND, "uname")]);

    assert_eq!(
        summaries(&journal.backlog("ann", now + SECOND)),
        ["uname", "journal files were deleted by another process"]
    );
}

#[test]
fn deleted_segment_leaves_a_gap() {
    let mut journal = TestJournal::new();
    journal.simulate_build(journal.start, 2_900);
    assert!(!journal.search("cc ").has_gaps);

    fs::remove_file(&journal.paths()[0]).unwrap();
    journal
        .store
        .maintain(Instant::now() + Duration::from_hours(1))
        .unwrap();
    assert!(journal.search("cc ").has_gaps);
}

#[test]
fn user_with_many_origins_does_not_evict_other_users() {
    let mut journal = TestJournal::with_size(16 << 20);
    let start = journal.start;
    journal.add(&[exec("ann", start, "cat notes")]);

    // These entries exceed the journal's size limit even when compressed.
    for job in 0..100 {
        let mut origin = origin("mallory");
        origin
            .fields
            .insert("origin.name".into(), format!("job {job}"));
        let noise = (0..100).map(|number| {
            let arguments = (0..120).map(|_| format!("{:x}", rand::random::<u128>()));
            JournalEntry {
                origin: encode_origin(&origin),
                ..exec("", start + SECOND + number, &String::from_iter(arguments))
            }
        });
        journal.add(&Vec::from_iter(noise));
    }

    let result = journal.search("cat notes");
    assert_eq!((result.origins.len(), result.has_gaps), (1, true));
}

#[test]
fn timed_out_search_reports_no_coverage() {
    let mut journal = TestJournal::new();
    journal.add(&[
        gap(journal.start, "first start"),
        exec("ann", journal.start + SECOND, "uname"),
    ]);

    let complete = journal.search("uname");
    assert_eq!(complete.searched_since_unix_micros, journal.start);
    assert!(!complete.has_gaps && !complete.truncated);

    let timed_out = search(journal.store.reader(), "uname", Instant::now()).unwrap();
    assert!(timed_out.truncated && timed_out.origins.is_empty());
    assert!(timed_out.searched_since_unix_micros > journal.start + SECOND);
}

#[test]
fn address_search_finds_logins() {
    let mut journal = TestJournal::new();
    let start = journal.start;
    let login = |address: &str, command| {
        let mut origin = origin("ann");
        origin
            .fields
            .insert("origin.address".into(), address.into());
        JournalEntry {
            origin: encode_origin(&origin),
            ..exec("ann", start, command)
        }
    };
    journal.add(&[login("192.0.2.1", "id"), login("192.0.2.17", "uname")]);

    let origins = journal.search("192.0.2.1").origins.into_iter();
    let latest = Vec::from_iter(origins.filter_map(|matches| matches.latest));
    assert_eq!(summaries(&latest), ["id"]);
}

#[test]
fn addresses_and_domains_match_whole_words() {
    for (needle, text, should_match) in [
        ("192.0.2.1", "192.0.2.1:80", true),
        ("192.0.2.1", "192.0.2.17:80", false),
        ("192.0.2.1", "curl http://192.0.2.1/x", true),
        ("2001:DB8:0::1", "[2001:db8::1]:443", true),
        ("Evil.test", "cdn.evil.test", true),
        ("evil.test", "notevil.test", false),
        ("evil.test", "evil.test.example.org", false),
        ("evil.test", "ping evil.test.", true),
        (".ssh", "cat /root/.ssh/id_rsa", true),
        ("pad-utils-1.0.1", "npm i pad-utils-1.0.1.tgz", true),
        ("shado", "cat /etc/shadow", true),
    ] {
        assert_eq!(
            Needle::new(needle).matches(text),
            should_match,
            "{needle} in {text}"
        );
    }
}

#[test]
fn backlog_stops_at_an_idle_hour() {
    let mut journal = TestJournal::new();
    let start = journal.start;
    let at = |minutes| start + minutes * MINUTE;
    journal.add(&[
        exec("ann", at(0), "yesterday's work"),
        gap(at(10), "a gap before the intrusion"),
        exec("ann", at(100), "id"),
        exec("bob", at(110), "another login"),
        gap(at(120), "a gap during the intrusion"),
        exec("ann", at(150), "uname"),
        exec("ann", at(200), "cat /etc/shadow"),
    ]);

    assert_eq!(
        summaries(&journal.backlog("ann", at(200))),
        [
            "id",
            "a gap during the intrusion",
            "uname",
            "cat /etc/shadow"
        ]
    );
}

#[test]
fn full_backlog_prefers_the_lineage() {
    let mut journal = TestJournal::new();
    let start = journal.start;
    let mut service = origin("www");
    service
        .fields
        .insert("origin.kind".into(), "service".into());
    let run = |pid: u32, time: u64, command| JournalEntry {
        origin: encode_origin(&service),
        pid,
        started_unix_millis: time / 1_000,
        facts: Some(LineageFacts {
            process: pid.into(),
            ..LineageFacts::default()
        }),
        ..exec("", time, command)
    };
    journal.add(&[gap(start - SECOND, "first start"), run(1, start, "id")]);
    journal.add(&Vec::from_iter(
        (0..1_500).map(|number| run(2, start + SECOND + number, "php")),
    ));

    let backlog = summaries(&journal.backlog_for(LineageRoots {
        origins: vec![service.clone()],
        alerted: vec![AlertedProcess {
            pid: 1,
            started_unix_millis: start / 1_000,
        }],
        since_unix_micros: start + 2 * SECOND,
        logins: Vec::new(),
    }));
    assert_eq!(
        backlog[..3],
        ["id", "too much earlier activity to send", "php"]
    );
    assert_eq!(backlog.len(), backlog::ENTRIES_MAX + 1);
}

fn trigger(user: &str, rule: &str, is_warning_or_higher: bool) -> Trigger {
    Trigger {
        origin: origin(user),
        rule: rule.into(),
        is_warning_or_higher,
        time: Timestamp(0),
        pid: 1,
        started_at: Timestamp(0),
    }
}

/// Drains the follower and returns summaries of the entries that it sent. Every backlog query gets
/// a single entry, `earlier`, and every message gets `outcome` as the cluster's response.
fn send(follower: &mut Follower, now: u64, outcome: Outcome) -> Vec<String> {
    while let Some(query) = follower.advance(now) {
        let backlog = Backlog {
            entries: vec![exec("", 1, "earlier")],
            tracer: Tracer::new(&query.roots, None),
        };
        follower.start(&query.origin, backlog);
    }

    let mut sent = Vec::new();
    while let Some(activity) = follower.next_activity("web-1", now) {
        sent.extend(summaries(&activity.entries));
        follower.complete(outcome, now);
    }
    sent
}

const NOTHING: [&str; 0] = [];

#[test]
fn follows_origin_from_first_warning_until_idle_timeout() {
    let mut follower = Follower::default();
    follower.handle_alert(trigger("ann", "Notice", false), 0);
    follower.offer(&[exec("ann", 0, "before the warning")]);
    assert_eq!(send(&mut follower, 0, Outcome::Stored), NOTHING);

    follower.handle_alert(trigger("ann", "Shell", true), MINUTE);
    assert_eq!(send(&mut follower, MINUTE, Outcome::Stored), ["earlier"]);

    follower.handle_alert(trigger("ann", "Notice", false), 50 * MINUTE);
    follower.offer(&[
        exec("ann", 100 * MINUTE, "id"),
        exec("bob", 100 * MINUTE, "other"),
    ]);
    assert_eq!(send(&mut follower, 100 * MINUTE, Outcome::Deferred), ["id"]);

    // After the idle timeout, deferred entries are still sent, but new ones aren't.
    follower.offer(&[exec("ann", 111 * MINUTE, "too late")]);
    assert_eq!(send(&mut follower, 111 * MINUTE, Outcome::Stored), ["id"]);
    assert_eq!(follower.advance(112 * MINUTE), None);
    assert_eq!(follower.progress(), []);
}

#[test]
fn silenced_rule_backs_off_without_blocking_other_rules() {
    let mut follower = Follower::default();
    let mut attempts = 0;
    for second in 0..3_000 {
        follower.handle_alert(trigger("ann", "Silenced", true), second * SECOND);
        attempts += send(&mut follower, second * SECOND, Outcome::NoIncident).len();
    }
    assert!((10..20).contains(&attempts), "{attempts}");

    follower.handle_alert(trigger("ann", "Shell", true), 3_000 * SECOND);
    assert_eq!(
        send(&mut follower, 3_000 * SECOND, Outcome::Stored),
        ["earlier"]
    );
}

#[test]
fn stale_rejection_does_not_affect_next_incident() {
    let mut follower = Follower::default();
    follower.handle_alert(trigger("ann", "Shell", true), 0);
    send(&mut follower, 0, Outcome::Stored);

    follower.offer(&[exec("ann", MINUTE, "id")]);
    follower.next_activity("web-1", MINUTE).unwrap();
    follower.handle_alert(trigger("ann", "Shell", true), MINUTE);
    follower.complete(Outcome::NoIncident, MINUTE);
    assert_eq!(send(&mut follower, 2 * MINUTE, Outcome::Stored), ["id"]);
}

#[test]
fn loop_is_rate_limited_without_hiding_new_commands() {
    let mut follower = Follower::default();
    follower.handle_alert(trigger("ann", "Shell", true), MINUTE);
    send(&mut follower, MINUTE, Outcome::Stored);

    follower.offer(&vec![exec("ann", MINUTE, "true"); 5_000]);
    follower.offer(&[exec("ann", MINUTE, "scp secrets away")]);
    let sent = send(&mut follower, 2 * MINUTE, Outcome::Stored);
    assert_eq!((sent.len(), &*sent[1_000]), (1_001, "scp secrets away"));
    assert_eq!(
        send(&mut follower, 3 * MINUTE, Outcome::Stored),
        ["too much activity; 4000 entries were not sent"]
    );
}

#[test]
fn one_origin_cannot_fill_the_queue() {
    let mut follower = Follower::default();
    for user in ["ann", "bob"] {
        follower.handle_alert(trigger(user, "Shell", true), 0);
    }
    send(&mut follower, 0, Outcome::Stored);

    follower.offer(&vec![exec("ann", SECOND, &"x".repeat(4_000)); 900]);
    follower.offer(&[exec("bob", SECOND, "id")]);
    let sent = send(&mut follower, MINUTE, Outcome::Stored);
    assert!(sent.len() < 200 && sent.contains(&"id".to_owned()));
}

#[test]
fn evicted_origin_sends_a_gap() {
    let mut follower = Follower::default();
    let start = 600 * MINUTE;
    follower.handle_alert(trigger("ann", "Shell", true), start);
    send(&mut follower, start, Outcome::Stored);

    for user in 0..100 {
        follower.handle_alert(trigger(&user.to_string(), "Shell", true), start + SECOND);
    }
    let sent = send(&mut follower, start + MINUTE, Outcome::Stored);
    assert_eq!(
        sent.iter()
            .filter(|summary| summary.contains("too many incidents"))
            .count(),
        1
    );
}

#[test]
fn tmux_commands_are_sent_regardless_of_active_logins() {
    let mut tmux = origin("ann");
    tmux.fields.insert("origin.name".into(), "tmux".into());
    let entry = JournalEntry {
        origin: encode_origin(&tmux),
        ..exec("", MINUTE, "id")
    };

    let mut follower = Follower::default();
    tmux.fields
        .insert("origin.address".into(), "192.0.2.7".into());
    let warning = Trigger {
        origin: tmux.clone(),
        ..trigger("", "Shell", true)
    };
    follower.handle_alert(warning, 0);
    send(&mut follower, 0, Outcome::Stored);

    follower.offer(&[entry]);
    assert_eq!(
        follower.next_activity("web-1", MINUTE).unwrap().origin,
        Some(tmux)
    );
}

#[test]
fn resumes_from_last_stored_entry_after_restart() {
    let mut follower = Follower::default();
    follower.handle_alert(trigger("ann", "Shell", true), MINUTE);
    send(&mut follower, MINUTE, Outcome::Stored);
    follower.offer(&[exec("ann", 5 * MINUTE, "id")]);
    send(&mut follower, 5 * MINUTE, Outcome::Stored);

    let query = Follower::resume(follower.progress())
        .advance(9 * MINUTE)
        .unwrap();
    assert_eq!(query.origin, encode_origin(&origin("ann")));
    assert!((4 * MINUTE..5 * MINUTE).contains(&query.after_micros));
}

#[test]
fn journal_in_a_newer_format_is_left_alone() {
    let mut journal = TestJournal::new();
    let segment = journal.directory.path().join("quota.open");
    fs::write(&segment, [0xff; 64]).unwrap();
    fs::write(journal.directory.path().join("format"), "100\n").unwrap();

    let store = &mut journal.store;
    for error in [
        store
            .append(&[exec("ada", 1, "id")])
            .unwrap_err()
            .to_string(),
        store.maintain(Instant::now()).unwrap_err().to_string(),
        search(store.reader(), "example.org", Instant::now())
            .unwrap_err()
            .to_string(),
        store.reader().cursor(Stream::Quota, 0).failure.unwrap(),
    ] {
        assert!(error.contains("found format 100, "), "{error}");
    }
    assert_eq!(fs::read(segment).unwrap(), [0xff; 64]);
}

#[test]
fn reads_golden_journal() {
    let [sealed, open] = [exec("ada", SECOND, "id"), exec("bob", MINUTE, "uname -a")];
    let write = |directory: &Path| {
        let mut store = open_store(directory, JOURNAL_BYTES_MIN);
        store.append(std::slice::from_ref(&sealed)).unwrap();
        store.maintain(Instant::now()).unwrap();
        store.append(std::slice::from_ref(&open)).unwrap();
    };

    tiercel_golden::check("journal", Output::Variable, write, |directory| {
        let store = open_store(directory, JOURNAL_BYTES_MIN);
        let mut cursor = store.reader().cursor(Stream::Quota, 0);
        for expected in [&sealed, &open] {
            let (time, block) = cursor.next_block().unwrap();
            let entry = JournalEntry::decode_length_delimited(block).unwrap();
            assert_eq!((time, &entry), (expected.time_unix_micros, expected));
        }
        assert_eq!((cursor.next_block(), cursor.failure), (None, None));
    });
}
