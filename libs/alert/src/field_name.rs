//! Names of output fields, and what their words say about the values.
//!
//! The names of Falco and of all other programs are read in the same way, so `evt.time`,
//! `eventTime` and `event_time` are all times.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::LazyLock;

use rustc_hash::{FxHashMap, FxHashSet};

/// Limits for the names that a thread remembers. Senders choose the names, but the rules of a fleet
/// use only a few hundred short ones.
const REMEMBERED_NAMES_MAX: usize = 1_024;
const REMEMBERED_NAME_BYTES_MAX: usize = 128;

thread_local! {
    static REMEMBERED: RefCell<FxHashMap<Box<str>, Rc<Analysis>>> = RefCell::default();
}

/// The words of a name in lower case, separated by dots.
pub(super) struct FieldName(String);

/// The name of a field, with the meaning that a number and a text have in that field. Finding these
/// meanings takes longer than all other work for a field.
pub(super) struct Analysis {
    pub(super) name: FieldName,
    pub(super) meaning_of_number: Meaning,
    pub(super) meaning_of_text: Meaning,
}

/// What a value is, as far as it matters for the identity of an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The value changes by itself at every repetition, such as a time or a PID.
    Changing,
    /// The value differs between the instances of a resource, such as the ID of a container.
    Instance,
    /// Name or namespace of a pod.
    Pod,
    Container,
    /// Image with its tag.
    Image,
    /// A port of the client or of the server.
    Port,
    /// The name of an end of a connection, which is known only if a DNS answer was seen.
    HostName,
    /// A person, an account or an address.
    Identifier,
    /// A command line.
    Command,
    /// Anything else.
    Other,
}

type Words = LazyLock<FxHashSet<&'static str>>;

fn words(text: &'static str) -> FxHashSet<&'static str> {
    text.split_whitespace().collect()
}

/// Words for things that have a new ID each time, as in `request.id`.
static OCCURRENCES: Words = LazyLock::new(|| {
    words(
        "activity alert audit boot cgroup connection correlation delivery event evt execution externalsession flow \
         insert invocation job logon message msg notification operation process record request run session sharedevent span trace \
         transaction",
    )
});

/// Words that name a time. All words that end with `time` do too.
static TIMES: Words =
    LazyLock::new(|| words("at date elapsed latency published seen since timestamp ts until"));

/// Words for numbers that count or measure, or that belong to one process.
static NUMBERS: Words = LazyLock::new(|| {
    words(
        "alerts apid attempt attempts buflen bytes cnt count counter countlast cpu dirfd drops end events evts fd \
         fdopencount fdusage ino inode length loginshellid nchilds newfd notifications nthreads num offset oldfd \
         percent pfmajor pfminor pgid pid ppid ptid pts pvpid rawres retries seq sequence session sid size start \
         terminal tid total tty usage vmrss vmsize vmswap vpgid vpid vtid",
    )
});

/// Words for people, accounts, addresses and machines.
static IDENTIFIERS: Words = LazyLock::new(|| {
    words(
        "account actor address arn customer email group host hostname ip login node owner principal project role \
         server srcip subscription tenant user username",
    )
});

/// Fields that belong to one instance of a workload.
static INSTANCE: Words = LazyLock::new(|| {
    words(
        "container.id container.full.id container.image.digest container.image.id container.image.tag \
         container.ip container.labels evt.hostname fd.lip k8s.pod.labels",
    )
});

impl Analysis {
    /// Analyses the name of a field, unless this thread remembers the result.
    pub(super) fn of(key: &str) -> Rc<Self> {
        if let Some(known) = REMEMBERED.with_borrow(|remembered| remembered.get(key).cloned()) {
            return known;
        }

        let name = FieldName::new(key);
        let analysis = Rc::new(Self {
            meaning_of_number: name.meaning(true),
            meaning_of_text: name.meaning(false),
            name,
        });

        if key.len() <= REMEMBERED_NAME_BYTES_MAX {
            REMEMBERED.with_borrow_mut(|remembered| {
                if remembered.len() >= REMEMBERED_NAMES_MAX {
                    remembered.clear();
                }
                remembered.insert(key.into(), analysis.clone());
            });
        }
        analysis
    }
}

impl FieldName {
    /// Splits a name at punctuation and at capital letters: `sourceIPAddress` becomes
    /// `source.ip.address`.
    pub(super) fn new(name: &str) -> Self {
        let mut words = String::with_capacity(name.len() + 4);
        let mut characters = name.chars().peekable();
        let mut previous = ' ';
        while let Some(character) = characters.next() {
            // A capital letter after another one continues an acronym, unless a small letter
            // follows.
            let is_acronym = previous.is_uppercase()
                && !characters.peek().is_some_and(|next| next.is_lowercase());
            let starts_word = character.is_uppercase() && previous.is_alphanumeric() && !is_acronym;

            if (starts_word || !character.is_alphanumeric())
                && !words.is_empty()
                && !words.ends_with('.')
            {
                words.push('.');
            }
            if character.is_alphanumeric() {
                words.extend(character.to_lowercase());
            }
            previous = character;
        }

        words.truncate(words.trim_end_matches('.').len());
        Self(words)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the name says that the value is the ID of an event. Windows and others use such a
    /// name for the kind of event instead: 4625 is a failed logon.
    pub(super) fn is_event_id(&self) -> bool {
        ["event.id", "eventid"]
            .iter()
            .any(|name| self.0.ends_with(name))
    }

    /// Returns what the value of this field is. The names of counters and of process IDs are common
    /// words, so they count only if the value is a number.
    pub(super) fn meaning(&self, is_number: bool) -> Meaning {
        // In the alert of a correlation, `step1.proc.pid` means the same as `proc.pid`. All
        // prefixes are removed in a loop, not by recursion, because a sender can choose how many
        // there are.
        let mut name = self.as_str();
        while let [b's', b't', b'e', b'p', b'0'..=b'9', b'.', ..] = name.as_bytes() {
            name = &name["step1.".len()..];
        }
        if name.len() < self.0.len() {
            return Self(name.to_owned()).meaning(is_number);
        }

        self.meaning_of_known_field()
            .unwrap_or_else(|| self.meaning_of_words(is_number))
    }

    /// Looks the name up in a fixed list of fields of Falco and of the agent.
    fn meaning_of_known_field(&self) -> Option<Meaning> {
        let meaning = match self.as_str() {
            "ct.id" | "fd.uid" | "correlation.steps" => Meaning::Changing,
            "fs.key" | "proc.key" | "proc.pkey" | "proc.tree" => Meaning::Changing,
            // A hash is missing if it was not ready in time, and the path already names the program.
            "proc.exe.sha256" | "proc.script.sha256" => Meaning::Changing,
            // One DNS lookup asks for several record types, and may ask several servers. So these
            // fields differ between the alerts about one lookup.
            "dns.addresses" | "dns.rcode" | "dns.server" | "dns.type" => Meaning::Changing,
            "fd.cip.name" | "fd.lip.name" | "fd.rip.name" | "fd.sip.name" => Meaning::HostName,
            "container.name" => Meaning::Container,
            "container.image" | "container.image.name" => Meaning::Image,
            "k8s.ns.name" | "k8s.pod.name" | "k8smeta.ns.name" | "k8smeta.pod.name" => Meaning::Pod,
            // These fields must not affect the fingerprint, because their values change while the
            // API server is down. The workload is already a part of the resource.
            "k8smeta.workload.kind" | "k8smeta.workload.name" | "evt.is_incomplete" => {
                Meaning::Changing
            }
            name if INSTANCE.contains(name) => Meaning::Instance,
            _ => return None,
        };
        Some(meaning)
    }

    /// Guesses the meaning of a field from the words of its name, mostly from the last two.
    /// `is_number` says whether the field's value is a number.
    fn meaning_of_words(&self, is_number: bool) -> Meaning {
        // The words of a name are in lower case, and separated by dots.
        let mut words = self.0.rsplit('.').skip_while(|word| is_index_or_unit(word));
        let last = words.next().unwrap_or_default();
        let second_last = words.next().unwrap_or_default();

        // Times change at every repetition, and so does the ID of one occurrence: `request.id`.
        if is_time(last) || self.0.contains("duration") || is_occurrence(second_last, last) {
            return Meaning::Changing;
        }

        // `NUMBERS` has words for counts, sizes and process IDs. A first word `n` also marks a
        // counter, as in `n_drops`.
        if is_number && (NUMBERS.contains(last) || self.0.starts_with("n.")) {
            return Meaning::Changing;
        }

        match (second_last, last) {
            ("pod" | "sandbox", "id" | "uid" | "ip") => Meaning::Instance,
            // A token for one request and the port of a client are chosen anew each time.
            ("request" | "client", "token") => Meaning::Changing,
            (_, "cport" | "srcport" | "spt") | ("client" | "source" | "src", "port")
                if is_number =>
            {
                Meaning::Changing
            }

            // A local or remote port may be that of the client or that of the server.
            (_, "lport" | "rport") | ("local" | "remote" | "peer", "port") if is_number => {
                Meaning::Port
            }
            (
                _,
                "cmdline" | "pcmdline" | "acmdline" | "exeline" | "commandline" | "pcommandline"
                | "command" | "cmd",
            )
            | (_, "args" | "aargs" | "uargs") => Meaning::Command,
            _ if self.0.split('.').any(|word| IDENTIFIERS.contains(word)) => Meaning::Identifier,
            _ => Meaning::Other,
        }
    }
}

/// Whether a word at the end of a name says nothing about what the value is.
fn is_index_or_unit(word: &str) -> bool {
    matches!(
        word,
        "s" | "ms" | "us" | "ns" | "seconds" | "iso8601" | "unix" | "utc"
    ) || word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_time(word: &str) -> bool {
    TIMES.contains(word) || (word.ends_with("time") && word != "runtime")
}

/// Whether the words are the ID of an event, a request or the like: `event.id` or `eventid`.
fn is_occurrence(before: &str, last: &str) -> bool {
    let suffixes = ["id", "uuid", "guid"];
    let stem = if suffixes.contains(&last) {
        Some(before)
    } else {
        last.strip_suffix("id")
    };
    stem.is_some_and(|stem| OCCURRENCES.contains(stem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(meaning: Meaning, is_number: bool, names: &str) {
        for name in names.split_whitespace() {
            assert_eq!(FieldName::new(name).meaning(is_number), meaning, "{name}");
        }
    }

    #[test]
    fn field_of_a_step_has_its_meaning_after_any_number_of_prefixes() {
        check(
            Meaning::Changing,
            false,
            &format!("step1.fs.key {}fs.key", "step2.".repeat(100_000)),
        );
    }

    #[test]
    fn names_are_read_by_their_words() {
        let words = |name| FieldName::new(name).0;
        assert_eq!(words("evt.time.iso8601"), "evt.time.iso8601");
        assert_eq!(words("sourceIPAddress"), "source.ip.address");
        assert_eq!(words("eventID"), "event.id");
        assert_eq!(words("@timestamp"), "timestamp");
        assert_eq!(words("ka.uri.param[command]"), "ka.uri.param.command");
    }

    #[test]
    fn times_counters_and_ids_of_occurrences_change() {
        check(
            Meaning::Changing,
            false,
            "evt.time evt.time.iso8601 evt.datetime.s proc.pid.ts proc.exe_ino.ctime_duration_proc_start @timestamp ct.id
             eventTime created_at last_seen okta.published requestID ct.requestid ka.auditid trace_id session.id eventID",
        );
        check(
            Meaning::Changing,
            true,
            "proc.pid proc.apid[2] proc.tty evt.num fd.num fd.ino evt.count n_drops_buffer_total interval_start_ns s3.bytes
             fd.cport source_port evt.arg.fd proc.sid loginAttempts",
        );
    }

    #[test]
    fn people_accounts_and_objects_do_not_change() {
        check(
            Meaning::Identifier,
            true,
            "user.uid user.loginuid ct.user.accountid userIdentity.principalId okta.actor.id ct.srcip group.gid project_id",
        );
        check(
            Meaning::Other,
            true,
            "ka.response.code evt.arg.mode fd.sport dest_port id github.webhook.id gcp.compute.instanceId container.runtime",
        );
        check(
            Meaning::Other,
            false,
            "ka.target.name ct.name evt.type sid size container.image.repository aws.keyId",
        );
    }
}
