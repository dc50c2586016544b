//! Builds the entries of the journal. No text reaches an entry without being masked here.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use prost::Message as _;
use serde_json::json;
use tiercel_alert::{FieldValue, Redactor, Timestamp};
use tiercel_detection::event::{Endpoint, Process};
use tiercel_detection::field::{FieldId, origin_value};
use tiercel_proto::journal::{TEXT_BYTES_MAX, shorten};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, OriginFields};

use super::recorder::{Action, Observation};

/// Stands in place of the origin in the entries that are about the journal itself.
pub(super) static JOURNAL_ORIGIN: LazyLock<Bytes> = LazyLock::new(|| {
    let fields = [("journal".to_owned(), "all origins".to_owned())].into();
    OriginFields { fields }.encode_to_vec().into()
});

/// Turns observations into entries.
#[derive(Debug, Default)]
pub(super) struct EntryBuilder {
    redactor: Option<Redactor>,
    /// The process of the previous observation with its encoded origin. The next one usually has the same origin.
    previous: Option<(Arc<Process>, Bytes)>,
}

impl EntryBuilder {
    pub(super) fn new(redactor: Option<Redactor>) -> Self {
        Self {
            redactor,
            previous: None,
        }
    }

    /// Returns the entry, without the hashes of an exec.
    pub(super) fn build(&mut self, observation: &Observation) -> JournalEntry {
        let process = &*observation.process;
        let mut entry = JournalEntry {
            time_unix_micros: micros(observation.time),
            origin: self.origin(&observation.process),
            pid: process.key.pid,
            started_unix_millis: process.started_at.0 / 1_000_000,
            tree_pid: process.tree().pid,
            ..JournalEntry::default()
        };

        let mask = |text: &str| masked(text, self.redactor.as_ref());
        let kind = match &observation.action {
            Action::Exit(status) => {
                entry.set_kind(Kind::Exit);
                entry.exit_status = *status;
                return entry;
            }
            Action::Exec => {
                entry.exe_path = mask(&process.exe_path);
                entry.script = process.script.as_deref().map(mask).unwrap_or_default();
                Kind::Exec
            }
            Action::Connect(server, domain) => {
                entry.target = address(*server);
                entry.resolution = domain.as_deref().map(mask).unwrap_or_default();
                Kind::Connect
            }
            Action::Listen(local) => {
                entry.target = address(*local);
                Kind::Listen
            }
            Action::Resolve(name, addresses) => {
                entry.target = mask(name);
                entry.resolution =
                    Vec::from_iter(addresses.iter().map(ToString::to_string)).join(" ");
                Kind::Dns
            }
            Action::Write(path) => {
                entry.target = mask(path);
                Kind::Write
            }
            Action::ReadSecret(path) => {
                entry.target = mask(path);
                Kind::ReadSecret
            }
        };

        entry.set_kind(kind);
        entry.parent_pid = u32::try_from(process.parent_pid).unwrap_or_default();
        entry.user = user_name(process);
        entry.command_line = mask(&process.command_line);

        // Texts are cut after they are masked, so that a cut cannot make a secret unrecognisable.
        entry.shorten(TEXT_BYTES_MAX);
        entry
    }

    fn origin(&mut self, process: &Arc<Process>) -> Bytes {
        if let Some((known, encoded)) = &self.previous
            && have_same_origin(known, process)
        {
            return encoded.clone();
        }

        let fields = origin_of(process, self.redactor.as_ref());
        let encoded = encode_origin(&fields);
        self.previous = Some((Arc::clone(process), encoded.clone()));
        encoded
    }
}

/// Returns whether two processes agree in every attribute that [`origin_of`] reads.
pub fn have_same_origin(one: &Process, other: &Process) -> bool {
    one.origin.as_ref().map(Arc::as_ptr) == other.origin.as_ref().map(Arc::as_ptr)
        && one.container.as_ref().map(Arc::as_ptr) == other.container.as_ref().map(Arc::as_ptr)
        && one.cgroup == other.cgroup
        && one.login_user == other.login_user
        && one.user == other.user
}

/// Returns the origin of a process: the [`lasting_part`] of the origin of its alerts.
pub fn origin_of(process: &Process, redactor: Option<&Redactor>) -> OriginFields {
    let open_logins = None;
    let mut alert = OriginFields::default().to_alert("");
    for id in [
        FieldId::OriginAddress,
        FieldId::OriginKind,
        FieldId::OriginName,
        FieldId::OriginUser,
    ] {
        if let Some(value) = origin_value(process, open_logins, id) {
            alert.add_field(id.field().name, value.to_field_value());
        }
    }

    if let Some(container) = &process.container {
        for (name, value) in [
            ("container.id", Some(&container.id)),
            (
                "container.image.repository",
                container.image_repository.as_ref(),
            ),
            ("container.name", container.name.as_ref()),
            ("k8s.ns.name", container.pod_namespace.as_ref()),
            ("k8s.pod.name", container.pod_name.as_ref()),
        ] {
            alert.add_field(
                name,
                value.cloned().map_or(FieldValue::Missing, FieldValue::Text),
            );
        }
    }

    if let Some(redactor) = redactor {
        redactor.redact(&mut alert);
    }
    OriginFields::of(&alert)
}

/// Returns the fields of an origin that stay the same during the life of a process. In a shared
/// session such as tmux, `origin.address` lists the logins that are open at the moment, so that
/// field is removed. Such an origin is recognised by having `origin.name` as well.
pub fn lasting_part(origin: &OriginFields) -> OriginFields {
    let mut origin = origin.clone();
    if origin.fields.contains_key("origin.name") {
        origin.fields.remove("origin.address");
    }
    origin
}

/// Encodes an origin for the field `origin` of an entry. The result is never empty, so a block of
/// entries can be searched for these bytes.
pub(super) fn encode_origin(origin: &OriginFields) -> Bytes {
    let mut origin = lasting_part(origin);
    for value in origin.fields.values_mut() {
        shorten(value, TEXT_BYTES_MAX);
    }
    if origin.fields.is_empty() {
        origin.fields.insert("origin.kind".into(), "host".into());
    }
    origin.encode_to_vec().into()
}

/// Returns the origin of an entry.
pub(super) fn decode_origin(entry: &JournalEntry) -> OriginFields {
    OriginFields::decode(&*entry.origin).unwrap_or_default()
}

/// Returns a text with its secrets masked.
pub fn masked(text: &str, redactor: Option<&Redactor>) -> String {
    let masked = redactor.and_then(|redactor| redactor.mask(text));
    masked.unwrap_or_else(|| text.to_owned())
}

fn user_name(process: &Process) -> String {
    match &*process.user.name {
        "" | "<NA>" => process.user.id.to_string(),
        name => name.to_owned(),
    }
}

fn address(endpoint: Endpoint) -> String {
    SocketAddr::new(endpoint.address, endpoint.port).to_string()
}

pub(super) fn micros(time: Timestamp) -> u64 {
    time.0 / 1_000
}

/// Returns an entry which says that entries of any origin may be missing before this time.
pub(super) fn gap(time_unix_micros: u64, reason: impl Into<String>) -> JournalEntry {
    JournalEntry {
        time_unix_micros,
        kind: Kind::Gap.into(),
        origin: JOURNAL_ORIGIN.clone(),
        target: reason.into(),
        ..JournalEntry::default()
    }
}

/// Returns an entry as a line for `journal.json_file`. Its keys are the names of the same fields in
/// rules, and keys without a value are left out.
pub(super) fn json_line(entry: &JournalEntry, hostname: &str) -> String {
    let micros = i64::try_from(entry.time_unix_micros).unwrap_or_default();
    let time = jiff::Timestamp::from_microsecond(micros).unwrap_or_default();
    let (target, resolution) = match entry.kind() {
        Kind::Gap | Kind::Eviction => ("reason", ""),
        Kind::Connect | Kind::Listen => ("address", "fd.sip.name"),
        Kind::Dns => ("dns.name", "dns.addresses"),
        Kind::Exec | Kind::Exit | Kind::Write | Kind::ReadSecret => ("fd.name", ""),
    };

    let mut line = json!({
        "time": time.to_string(),
        "hostname": hostname,
        "kind": entry.kind().as_str_name().to_lowercase(),
    });
    for (key, text) in [
        ("user.name", &entry.user),
        ("proc.cmdline", &entry.command_line),
        ("proc.exepath", &entry.exe_path),
        ("proc.exe.sha256", &entry.exe_sha256),
        ("proc.script", &entry.script),
        ("proc.script.sha256", &entry.script_sha256),
        (target, &entry.target),
        (resolution, &entry.resolution),
    ] {
        if !text.is_empty() {
            line[key] = text.as_str().into();
        }
    }
    for (key, pid) in [("proc.pid", entry.pid), ("proc.ppid", entry.parent_pid)] {
        if pid != 0 {
            line[key] = pid.into();
        }
    }

    if entry.kind() == Kind::Exit {
        line["wait_status"] = entry.exit_status.into();
    }
    if entry.origin != *JOURNAL_ORIGIN {
        for (key, value) in decode_origin(entry).fields {
            line[key] = value.into();
        }
    }
    format!("{line}\n")
}
