//! Tests of the files, the search and the choice of what is sent. `tests/capture/journal.rs` has the
//! tests with real programs.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tiercel_agent_host::clock::now;
use tiercel_alert::Timestamp;
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, JournalMatches, OriginFields};

use super::backlog::{self, Wanted};
use super::config::JournalConfig;
use super::entry::{encode_origin, gap, micros};
use super::follower::Follower;
use super::recorder::Trigger;
use super::search::{Needle, search};
use super::store::Store;

const SECOND: u64 = 1_000_000;
const MINUTE: u64 = 60 * SECOND;
const SIZE: u64 = 1 << 20;

fn origin(user: &str) -> OriginFields {
    let fields = [("origin.kind", "login"), ("origin.user", user)];
    OriginFields {
        fields: fields
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
    }
}

/// An exec in the process tree 1 of a login.
fn exec(user: &str, time_unix_micros: u64, command: &str) -> JournalEntry {
    JournalEntry {
        time_unix_micros,
        kind: Kind::Exec.into(),
        origin: encode_origin(&origin(user)),
        tree_pid: 1,
        command_line: command.to_owned(),
        ..JournalEntry::default()
    }
}

/// Returns the command of each entry, or the reason of a gap.
fn texts(entries: &[JournalEntry]) -> Vec<String> {
    entries.iter().map(|it| it.texts().concat()).collect()
}

/// A journal, normally of the smallest size.
struct Files {
    store: Store,
    directory: TempDir,
    /// A day ago, so that the entries of a test are in the past.
    start: u64,
}

impl Files {
    fn new() -> Self {
        Self::with_size(SIZE)
    }

    fn with_size(max_size: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = JournalConfig {
            directory: directory.path().to_owned(),
            max_size,
            max_age: Duration::from_hours(14 * 24),
            json_file: None,
            hostname: "web-1".to_owned(),
        };
        Self {
            store: Store::new(&config),
            directory,
            start: micros(now()) - 24 * 60 * MINUTE,
        }
    }

    fn add(&mut self, entries: &[JournalEntry]) {
        for chunk in entries.chunks(64) {
            self.store.append(chunk).unwrap();
            self.store.maintain(Instant::now()).unwrap();
        }
    }

    /// Adds execs of a build, a thousand each second. Their random names compress badly.
    fn build(&mut self, from: u64, count: u64) {
        let name = |number| format!("cc {number}.c {:x}", rand::random::<u128>());
        let execs = (0..count).map(|number| exec("builder", from + number * 1_000, &name(number)));
        self.add(&Vec::from_iter(execs));
    }

    fn search(&self, text: &str) -> JournalMatches {
        let deadline = Instant::now() + Duration::from_hours(1);
        search(self.store.reader(), text, deadline).unwrap()
    }

    fn backlog(&self, user: &str, now: u64) -> Vec<JournalEntry> {
        let wanted = Wanted {
            origin: encode_origin(&origin(user)),
            tree_pids: vec![1],
            began_micros: now,
            after_micros: 0,
        };
        backlog::read(self.store.reader(), &wanted, now)
    }

    fn paths(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.directory.path()).unwrap();
        let mut paths = Vec::from_iter(files.map(|file| file.unwrap().path()));
        paths.sort();
        paths
    }
}

#[test]
fn build_of_100_000_execs_erases_no_entry_of_another_origin() {
    let mut files = Files::new();
    files.add(&[exec("ann", files.start, "cat notes")]);
    files.build(files.start + SECOND, 100_000);

    let bytes: u64 = files
        .paths()
        .iter()
        .map(|it| it.metadata().unwrap().len())
        .sum();
    assert!(bytes <= SIZE, "{bytes}");
    assert_eq!(files.search("cat notes").origins.len(), 1);

    // The build has its share and its latest entries, and the search admits that it lacks the others.
    let count = |text| files.search(text).origins.len();
    assert_eq!(["cc 7.c", "cc 20000.c", "cc 99999.c"].map(count), [1, 0, 1]);
    assert!(files.search("cc 20000.c").has_gaps);
}

#[test]
fn damaged_block_loses_only_itself_and_is_admitted() {
    let mut files = Files::new();
    files.build(files.start, 2_900);
    let before = files.search("cc ");
    assert_eq!((before.origins[0].entries, before.has_gaps), (2_900, false));

    let oldest = &files.paths()[0];
    let mut bytes = fs::read(oldest).unwrap();
    bytes[100] ^= 1;
    fs::write(oldest, bytes).unwrap();

    let after = files.search("cc ");
    assert!(
        (1_500..2_900).contains(&after.origins[0].entries),
        "{after:?}"
    );
    assert!(after.has_gaps);
}

#[test]
fn deleted_files_leave_a_gap() {
    let mut files = Files::new();
    let now = micros(now());
    files.add(&[exec("ann", now - 2 * SECOND, "id")]);
    fs::remove_dir_all(files.directory.path()).unwrap();
    files.add(&[exec("ann", now - SECOND, "uname")]);

    assert_eq!(
        texts(&files.backlog("ann", now + SECOND)),
        [
            "uname",
            "files of the journal were deleted by somebody else"
        ]
    );
}

#[test]
fn deleted_segment_leaves_a_gap() {
    let mut files = Files::new();
    files.build(files.start, 2_900);
    assert!(!files.search("cc ").has_gaps);

    fs::remove_file(&files.paths()[0]).unwrap();
    files
        .store
        .maintain(Instant::now() + Duration::from_hours(1))
        .unwrap();
    assert!(files.search("cc ").has_gaps);
}

#[test]
fn user_with_many_origins_and_long_commands_erases_no_entry_of_another_user() {
    let mut files = Files::with_size(16 << 20);
    let start = files.start;
    files.add(&[exec("ann", start, "cat notes")]);

    // These entries take more than the size of the journal, even when they are compressed.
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
        files.add(&Vec::from_iter(noise));
    }

    let found = files.search("cat notes");
    assert_eq!((found.origins.len(), found.has_gaps), (1, true));
}

#[test]
fn search_without_time_says_that_it_has_covered_nothing() {
    let mut files = Files::new();
    files.add(&[
        gap(files.start, "first start"),
        exec("ann", files.start + SECOND, "uname"),
    ]);

    let complete = files.search("uname");
    assert_eq!(complete.searched_since_unix_micros, files.start);
    assert!(!complete.has_gaps && !complete.truncated);

    let late = search(files.store.reader(), "uname", Instant::now()).unwrap();
    assert!(late.truncated && late.origins.is_empty());
    assert!(late.searched_since_unix_micros > files.start + SECOND);
}

#[test]
fn search_for_an_address_finds_the_logins_from_it() {
    let mut files = Files::new();
    let start = files.start;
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
    files.add(&[login("192.0.2.1", "id"), login("192.0.2.17", "uname")]);

    let found = files.search("192.0.2.1").origins.into_iter();
    let latest = Vec::from_iter(found.filter_map(|matches| matches.latest));
    assert_eq!(texts(&latest), ["id"]);
}

#[test]
fn addresses_and_domains_match_only_as_a_whole() {
    for (needle, text, is_found) in [
        ("192.0.2.1", "192.0.2.1:80", true),
        ("192.0.2.1", "192.0.2.17:80", false),
        ("192.0.2.1", "curl http://192.0.2.1/x", true),
        ("2001:DB8:0::1", "[2001:db8::1]:443", true),
        ("Evil.test", "cdn.evil.test", true),
        ("evil.test", "notevil.test", false),
        ("evil.test", "evil.test.example.org", false),
        ("evil.test", "ping evil.test.", true),
        (".ssh", "cat /root/.ssh/id_rsa", true),
        ("shado", "cat /etc/shadow", true),
    ] {
        assert_eq!(
            Needle::new(needle).is_in(text),
            is_found,
            "{needle} in {text}"
        );
    }
}

#[test]
fn backlog_reaches_back_until_an_hour_of_quiet() {
    let mut files = Files::new();
    let start = files.start;
    let at = |minutes| start + minutes * MINUTE;
    files.add(&[
        exec("ann", at(0), "yesterday's work"),
        gap(at(10), "a gap before the intrusion"),
        exec("ann", at(100), "id"),
        exec("bob", at(110), "another login"),
        gap(at(120), "a gap during the intrusion"),
        exec("ann", at(150), "uname"),
        exec("ann", at(200), "cat /etc/shadow"),
    ]);

    assert_eq!(
        texts(&files.backlog("ann", at(200))),
        [
            "id",
            "a gap during the intrusion",
            "uname",
            "cat /etc/shadow"
        ]
    );
}

#[test]
fn backlog_of_a_busy_origin_prefers_the_tree_that_has_alerted() {
    let mut files = Files::new();
    let start = files.start;
    let request = |number| JournalEntry {
        tree_pid: 2,
        ..exec("www", start + SECOND + number, "php")
    };
    files.add(&[exec("www", start, "id")]);
    files.add(&Vec::from_iter((0..1_500).map(request)));

    let backlog = texts(&files.backlog("www", start + MINUTE));
    assert_eq!(
        backlog[..3],
        ["id", "earlier activity was too much to send", "php"]
    );
    assert_eq!(backlog.len(), backlog::ENTRIES_MAX + 1);
}

fn alert_of(user: &str, rule: &str, is_warning: bool) -> Trigger {
    Trigger {
        origin: origin(user),
        rule: rule.into(),
        is_warning,
        tree_pid: 1,
        tree_started_at: Timestamp(0),
    }
}

/// Starts the origins that are due with the backlog `earlier`, and answers all messages with this
/// outcome. Returns the texts of their entries.
fn send(follower: &mut Follower, now: u64, outcome: Outcome) -> Vec<String> {
    while let Some(wanted) = follower.advance(now) {
        follower.start(&wanted.origin, vec![exec("", 1, "earlier")]);
    }

    let mut sent = Vec::new();
    while let Some(activity) = follower.next_activity("web-1", now) {
        sent.extend(texts(&activity.entries));
        follower.complete(outcome, now);
    }
    sent
}

const NOTHING: [&str; 0] = [];

#[test]
fn origin_is_sent_from_its_first_warning_until_an_hour_after_its_last_alert() {
    let mut follower = Follower::default();
    follower.note_alert(alert_of("ann", "Notice", false), 0);
    follower.offer(&[exec("ann", 0, "before the warning")]);
    assert_eq!(send(&mut follower, 0, Outcome::Stored), NOTHING);

    follower.note_alert(alert_of("ann", "Shell", true), MINUTE);
    assert_eq!(send(&mut follower, MINUTE, Outcome::Stored), ["earlier"]);

    follower.note_alert(alert_of("ann", "Notice", false), 50 * MINUTE);
    follower.offer(&[
        exec("ann", 100 * MINUTE, "id"),
        exec("bob", 100 * MINUTE, "other"),
    ]);
    assert_eq!(send(&mut follower, 100 * MINUTE, Outcome::Deferred), ["id"]);

    // What was deferred is still sent after the end, but nothing new.
    follower.offer(&[exec("ann", 111 * MINUTE, "too late")]);
    assert_eq!(send(&mut follower, 111 * MINUTE, Outcome::Stored), ["id"]);
    assert_eq!(follower.advance(112 * MINUTE), None);
    assert_eq!(follower.progress(), []);
}

#[test]
fn silenced_rule_causes_few_attempts_and_hides_no_other_rule() {
    let mut follower = Follower::default();
    let mut attempts = 0;
    for second in 0..3_000 {
        follower.note_alert(alert_of("ann", "Silenced", true), second * SECOND);
        attempts += send(&mut follower, second * SECOND, Outcome::NoIncident).len();
    }
    assert!((10..20).contains(&attempts), "{attempts}");

    follower.note_alert(alert_of("ann", "Shell", true), 3_000 * SECOND);
    assert_eq!(
        send(&mut follower, 3_000 * SECOND, Outcome::Stored),
        ["earlier"]
    );
}

#[test]
fn refusal_for_a_resolved_incident_does_not_end_the_next_one() {
    let mut follower = Follower::default();
    follower.note_alert(alert_of("ann", "Shell", true), 0);
    send(&mut follower, 0, Outcome::Stored);

    follower.offer(&[exec("ann", MINUTE, "id")]);
    follower.next_activity("web-1", MINUTE).unwrap();
    follower.note_alert(alert_of("ann", "Shell", true), MINUTE);
    follower.complete(Outcome::NoIncident, MINUTE);
    assert_eq!(send(&mut follower, 2 * MINUTE, Outcome::Stored), ["id"]);
}

#[test]
fn loop_hides_no_new_command_and_leaves_a_gap() {
    let mut follower = Follower::default();
    follower.note_alert(alert_of("ann", "Shell", true), MINUTE);
    send(&mut follower, MINUTE, Outcome::Stored);

    follower.offer(&vec![exec("ann", MINUTE, "true"); 5_000]);
    follower.offer(&[exec("ann", MINUTE, "scp secrets away")]);
    let sent = send(&mut follower, 2 * MINUTE, Outcome::Stored);
    assert_eq!((sent.len(), &*sent[1_000]), (1_001, "scp secrets away"));
    assert_eq!(
        send(&mut follower, 3 * MINUTE, Outcome::Stored),
        ["the origin did too much, so 4000 entries were not sent"]
    );
}

#[test]
fn origin_that_fills_the_queue_leaves_room_for_another() {
    let mut follower = Follower::default();
    for user in ["ann", "bob"] {
        follower.note_alert(alert_of(user, "Shell", true), 0);
    }
    send(&mut follower, 0, Outcome::Stored);

    follower.offer(&vec![exec("ann", SECOND, &"x".repeat(4_000)); 900]);
    follower.offer(&[exec("bob", SECOND, "id")]);
    let sent = send(&mut follower, MINUTE, Outcome::Stored);
    assert!(sent.len() < 200 && sent.contains(&"id".to_owned()));
}

#[test]
fn origin_that_is_given_up_for_others_says_so() {
    let mut follower = Follower::default();
    let start = 600 * MINUTE;
    follower.note_alert(alert_of("ann", "Shell", true), start);
    send(&mut follower, start, Outcome::Stored);

    for user in 0..100 {
        follower.note_alert(alert_of(&user.to_string(), "Shell", true), start + SECOND);
    }
    let sent = send(&mut follower, start + MINUTE, Outcome::Stored);
    assert_eq!(
        sent.iter()
            .filter(|it| it.contains("too many incidents"))
            .count(),
        1
    );
}

#[test]
fn commands_below_tmux_are_sent_whoever_is_logged_in() {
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
        ..alert_of("", "Shell", true)
    };
    follower.note_alert(warning, 0);
    send(&mut follower, 0, Outcome::Stored);

    follower.offer(&[entry]);
    assert_eq!(
        follower.next_activity("web-1", MINUTE).unwrap().origin,
        Some(tmux)
    );
}

#[test]
fn restarted_agent_goes_on_where_the_cluster_has_stopped() {
    let mut follower = Follower::default();
    follower.note_alert(alert_of("ann", "Shell", true), MINUTE);
    send(&mut follower, MINUTE, Outcome::Stored);
    follower.offer(&[exec("ann", 5 * MINUTE, "id")]);
    send(&mut follower, 5 * MINUTE, Outcome::Stored);

    let wanted = Follower::resume(follower.progress())
        .advance(9 * MINUTE)
        .unwrap();
    assert_eq!(wanted.origin, encode_origin(&origin("ann")));
    assert!((4 * MINUTE..5 * MINUTE).contains(&wanted.after_micros));
}
