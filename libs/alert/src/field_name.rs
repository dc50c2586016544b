//! Classifies output fields by the words in their names.
//!
//! Falco and third-party field names are tokenized the same way, so `evt.time`, `eventTime` and
//! `event_time` are all recognized as timestamps.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::LazyLock;

use rustc_hash::{FxHashMap, FxHashSet};

/// Limits for the per-thread classification cache. The cache must be bounded because an alert's
/// sender chooses the field names. In practice, a fleet's rules use only a few hundred short names.
const CACHED_NAMES_MAX: usize = 1_024;
const CACHED_NAME_BYTES_MAX: usize = 128;

thread_local! {
    static CACHE: RefCell<FxHashMap<Box<str>, Rc<Classification>>> = RefCell::default();
}

/// A field name normalized to lowercase, dot-separated words.
pub(super) struct FieldName(String);

/// A field name and its classification for numeric and string values. Cached because classification
/// takes longer than all other per-field work.
pub(super) struct Classification {
    pub(super) name: FieldName,
    pub(super) number_class: FieldClass,
    pub(super) text_class: FieldClass,
}

/// The kind of value that a field holds, for fingerprinting purposes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldClass {
    /// Changes with every occurrence, like a timestamp or PID.
    Volatile,
    /// Differs between instances of the same workload or container, like a container ID.
    Instance,
    /// Name or namespace of a pod.
    Pod,
    Container,
    /// An image name, including its tag.
    Image,
    /// A port that could belong to either the client or the server.
    Port,
    /// An endpoint's hostname, which is only known if a DNS response was observed.
    Hostname,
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

/// Words for things that get a new ID on each occurrence, as in `request.id`.
static OCCURRENCE_WORDS: Words = LazyLock::new(|| {
    words(
        "activity alert audit boot cgroup connection correlation delivery event evt execution externalsession flow \
         insert invocation job logon message msg notification operation process record request run session sharedevent span trace \
         transaction",
    )
});

/// Words that indicate a time, in addition to words ending in `time`.
static TIME_WORDS: Words =
    LazyLock::new(|| words("at date elapsed latency published seen since timestamp ts until"));

/// Words for counters, measurements and per-process numbers.
static NUMBER_WORDS: Words = LazyLock::new(|| {
    words(
        "alerts apid attempt attempts buflen bytes cnt count counter countlast cpu dirfd drops end events evts fd \
         fdopencount fdusage ino inode length loginshellid nchilds newfd notifications nthreads num offset oldfd \
         percent pfmajor pfminor pgid pid ppid ptid pts pvpid rawres retries seq sequence session sid size start \
         terminal tid total tty usage vmrss vmsize vmswap vpgid vpid vtid",
    )
});

/// Words for people, accounts, addresses and machines.
static IDENTIFIER_WORDS: Words = LazyLock::new(|| {
    words(
        "account actor address arn customer email group host hostname ip login node owner principal project role \
         server srcip subscription tenant user username",
    )
});

/// Fields that belong to one instance of a workload.
static INSTANCE_FIELDS: Words = LazyLock::new(|| {
    words(
        "container.id container.full.id container.image.digest container.image.id container.image.tag \
         container.ip container.labels evt.hostname fd.lip fs.node.path k8s.pod.labels \
         ka.user.pod.name",
    )
});

impl Classification {
    /// Classifies a field name, using the per-thread cache when possible.
    pub(super) fn for_key(key: &str) -> Rc<Self> {
        if let Some(cached) = CACHE.with_borrow(|cache| cache.get(key).cloned()) {
            return cached;
        }

        let name = FieldName::new(key);
        let classification = Rc::new(Self {
            number_class: name.classify(true),
            text_class: name.classify(false),
            name,
        });

        if key.len() <= CACHED_NAME_BYTES_MAX {
            CACHE.with_borrow_mut(|cache| {
                if cache.len() >= CACHED_NAMES_MAX {
                    cache.clear();
                }
                cache.insert(key.into(), classification.clone());
            });
        }
        classification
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
            // A capital that follows another capital continues an acronym, unless the next letter
            // is lowercase.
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

    /// Whether the name indicates an event ID. On Windows and some other systems, an event ID
    /// identifies the event type rather than an occurrence: 4625 is a failed logon.
    pub(super) fn is_event_id(&self) -> bool {
        ["event.id", "eventid"]
            .iter()
            .any(|name| self.0.ends_with(name))
    }

    /// Classifies this field's value. Words such as `count` and `sid` have many meanings, so they
    /// only mark a field as volatile if its value is numeric.
    pub(super) fn classify(&self, is_number: bool) -> FieldClass {
        // In a correlation alert, `step1.proc.pid` is treated like `proc.pid`. Strip the prefixes
        // iteratively rather than recursively, because the sender controls how many there are.
        let mut name = self.as_str();
        while let Some((step, rest)) = name.split_once('.')
            && matches!(step.as_bytes(), [b's', b't', b'e', b'p', b'0'..=b'9'])
        {
            name = rest;
        }
        if name.len() < self.0.len() {
            return Self(name.to_owned()).classify(is_number);
        }

        self.classify_known_field()
            .unwrap_or_else(|| self.classify_by_words(is_number))
    }

    /// Looks up the name in a fixed list of Falco and agent fields.
    fn classify_known_field(&self) -> Option<FieldClass> {
        let class = match self.as_str() {
            "ct.id" | "fd.uid" => FieldClass::Volatile,
            "correlation.actors" | "correlation.objects" | "correlation.steps" => {
                FieldClass::Volatile
            }
            "fs.key" | "proc.key" | "proc.pkey" | "proc.tree" => FieldClass::Volatile,
            // These hashes are missing from an alert if they weren't computed in time. Ignoring
            // them is safe because the path already identifies the program.
            "proc.exe.sha256" | "proc.script.sha256" => FieldClass::Volatile,
            // Otherwise, a script that alerts on every request would add a finding for each visitor.
            "proc.server.client" => FieldClass::Volatile,
            // A single DNS lookup queries multiple record types and possibly multiple servers, so
            // these fields vary between alerts for the same lookup.
            "dns.addresses" | "dns.rcode" | "dns.server" | "dns.type" => FieldClass::Volatile,
            "fd.cip.name" | "fd.lip.name" | "fd.rip.name" | "fd.sip.name" => FieldClass::Hostname,
            "container.name" => FieldClass::Container,
            "container.image" | "container.image.name" => FieldClass::Image,
            "k8s.ns.name" | "k8s.pod.name" | "k8smeta.ns.name" | "k8smeta.pod.name" => {
                FieldClass::Pod
            }
            // These fields must not affect the fingerprint, because their values change when the
            // Kubernetes API server is down. The fingerprint already covers the workload through
            // the alert's resource.
            "k8smeta.workload.kind" | "k8smeta.workload.name" | "evt.is.incomplete" => {
                FieldClass::Volatile
            }
            name if INSTANCE_FIELDS.contains(name) => FieldClass::Instance,
            _ => return None,
        };
        Some(class)
    }

    /// Guesses a field's class from the words in its name, mainly the last two.
    fn classify_by_words(&self, is_number: bool) -> FieldClass {
        let mut words = self.0.rsplit('.').skip_while(|word| is_index_or_unit(word));
        let last = words.next().unwrap_or_default();
        let second_last = words.next().unwrap_or_default();

        if is_time(last) || self.0.contains("duration") || is_occurrence_id(second_last, last) {
            return FieldClass::Volatile;
        }

        // A leading `n` also marks a counter, as in `n_drops`.
        if is_number && (NUMBER_WORDS.contains(last) || self.0.starts_with("n.")) {
            return FieldClass::Volatile;
        }

        match (second_last, last) {
            ("pod" | "sandbox", "id" | "uid" | "ip") => FieldClass::Instance,
            // Request tokens and client ports are ephemeral.
            ("request" | "client", "token") => FieldClass::Volatile,
            (_, "cport" | "srcport" | "spt") | ("client" | "source" | "src", "port")
                if is_number =>
            {
                FieldClass::Volatile
            }

            // A local or remote port could be either the client's or the server's.
            (_, "lport" | "rport") | ("local" | "remote" | "peer", "port") if is_number => {
                FieldClass::Port
            }
            (
                _,
                "cmdline" | "pcmdline" | "acmdline" | "exeline" | "commandline" | "pcommandline"
                | "command" | "cmd",
            )
            | (_, "args" | "aargs" | "uargs") => FieldClass::Command,
            _ if self
                .0
                .split('.')
                .any(|word| IDENTIFIER_WORDS.contains(word)) =>
            {
                FieldClass::Identifier
            }
            _ => FieldClass::Other,
        }
    }
}

/// Whether a trailing word is an index or unit, which doesn't affect classification.
fn is_index_or_unit(word: &str) -> bool {
    matches!(
        word,
        "s" | "ms" | "us" | "ns" | "seconds" | "iso8601" | "unix" | "utc"
    ) || word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_time(word: &str) -> bool {
    TIME_WORDS.contains(word) || (word.ends_with("time") && word != "runtime")
}

/// Whether the words name a per-occurrence ID, such as `event.id` or `eventid`.
fn is_occurrence_id(second_last: &str, last: &str) -> bool {
    let suffixes = ["id", "uuid", "guid"];
    let stem = if suffixes.contains(&last) {
        Some(second_last)
    } else {
        last.strip_suffix("id")
    };
    stem.is_some_and(|stem| OCCURRENCE_WORDS.contains(stem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(expected: FieldClass, is_number: bool, names: &str) {
        for name in names.split_whitespace() {
            assert_eq!(FieldName::new(name).classify(is_number), expected, "{name}");
        }
    }

    #[test]
    fn ignores_any_number_of_step_prefixes() {
        check(
            FieldClass::Volatile,
            false,
            &format!("step1.fs.key {}fs.key", "step2.".repeat(100_000)),
        );
    }

    #[test]
    fn splits_names_into_words() {
        let words = |name| FieldName::new(name).0;
        assert_eq!(words("evt.time.iso8601"), "evt.time.iso8601");
        assert_eq!(words("sourceIPAddress"), "source.ip.address");
        assert_eq!(words("eventID"), "event.id");
        assert_eq!(words("@timestamp"), "timestamp");
        assert_eq!(words("ka.uri.param[command]"), "ka.uri.param.command");
    }

    #[test]
    fn times_counters_and_occurrence_ids_are_volatile() {
        check(
            FieldClass::Volatile,
            false,
            "evt.time evt.time.iso8601 evt.datetime.s proc.pid.ts proc.exe_ino.ctime_duration_proc_start @timestamp ct.id
             eventTime created_at last_seen okta.published requestID ct.requestid ka.auditid trace_id session.id eventID",
        );
        check(
            FieldClass::Volatile,
            true,
            "proc.pid proc.apid[2] proc.tty evt.num fd.num fd.ino evt.count n_drops_buffer_total interval_start_ns s3.bytes
             fd.cport source_port evt.arg.fd proc.sid loginAttempts",
        );
    }

    #[test]
    fn fields_that_change_when_a_lookup_fails_are_volatile() {
        check(
            FieldClass::Volatile,
            false,
            "evt.is_incomplete k8smeta.workload.kind k8smeta.workload.name proc.exe.sha256",
        );
    }

    #[test]
    fn users_accounts_and_objects_are_stable() {
        check(
            FieldClass::Identifier,
            true,
            "user.uid user.loginuid ct.user.accountid userIdentity.principalId okta.actor.id ct.srcip group.gid project_id",
        );
        check(
            FieldClass::Other,
            true,
            "ka.response.code evt.arg.mode fd.sport dest_port id github.webhook.id gcp.compute.instanceId container.runtime",
        );
        check(
            FieldClass::Other,
            false,
            "ka.target.name ct.name evt.type sid size container.image.repository aws.keyId",
        );
    }
}
