//! Builds journal entries and formats them as JSON. Secrets are masked here, before they reach an
//! entry.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use prost::Message as _;
use serde_json::json;
use tiercel_alert::{FieldValue, Redactor, Text, Timestamp};
use tiercel_detection::event::{Container, Endpoint, NODE_ROOT_LINK, Origin, Process};
use tiercel_detection::field::{FieldId, origin_value};
use tiercel_proto::journal::{TEXT_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::Event;
use tiercel_proto::v1::{self, Connection, JournalEntry, OriginFields};

use super::facts::{self, process_id};
use super::observation::{Action, Observation};

/// The placeholder origin for entries about the journal itself.
pub(super) static JOURNAL_ORIGIN: LazyLock<Bytes> = LazyLock::new(|| {
    let fields = [("journal".to_owned(), "all origins".to_owned())].into();
    OriginFields { fields }.encode_to_vec().into()
});

/// Turns observations into entries.
#[derive(Debug, Default)]
pub(super) struct EntryBuilder {
    redactor: Option<Redactor>,
    /// Caches the last process and its encoded origin, since consecutive observations usually share
    /// an origin.
    previous: Option<(Arc<Process>, Bytes)>,
}

impl EntryBuilder {
    pub(super) fn new(redactor: Option<Redactor>) -> Self {
        Self {
            redactor,
            previous: None,
        }
    }

    /// Builds an entry, leaving the executable and script hashes empty.
    pub(super) fn build(&mut self, observation: &Observation) -> JournalEntry {
        let process = &*observation.process;
        let mut entry = JournalEntry {
            time_unix_micros: micros(observation.time),
            origin: self.origin(&observation.process),
            pid: process.key.pid,
            started_unix_millis: process.started_at.0 / 1_000_000,
            ..JournalEntry::default()
        };

        let redactor = self.redactor.as_ref();
        let mask_path = |path: &str| {
            let masked = redactor.and_then(|redactor| redactor.mask_path(path));
            masked.unwrap_or_else(|| path.to_owned())
        };
        let locate = |path: &str| {
            let target = path.strip_prefix(NODE_ROOT_LINK).unwrap_or(path);
            let node_path = process.node_path(path).map(|path| mask_path(&path));
            (mask_path(target), node_path.unwrap_or_default())
        };

        let mut facts = if matches!(observation.action, Action::Exit(_)) {
            facts::identify(process)
        } else {
            facts::describe(process)
        };
        let kind = match &observation.action {
            Action::Exit(status) => {
                entry.set_kind(Kind::Exit);
                entry.exit_status = *status;
                entry.facts = Some(facts);
                return entry;
            }
            Action::Exec { parent } => {
                facts.set_parent_role(*parent);
                entry.connection = login_connection(process);
                entry.exe_path = mask_path(&process.exe_path);
                entry.script = process.script.as_deref().map(mask_path).unwrap_or_default();
                entry.is_installed = process.is_installed;
                entry.server_client = process
                    .server_client()
                    .map(ToString::to_string)
                    .unwrap_or_default();
                Kind::Exec
            }
            Action::Connect {
                client,
                server,
                domain,
            } => {
                entry.connection = client.map(|client| {
                    Connection::new(
                        (client.address, client.port).into(),
                        (server.address, server.port).into(),
                        observation.time.0 / 1_000_000,
                    )
                });
                if server.address.is_loopback()
                    || client.is_some_and(|client| client.address == server.address)
                {
                    facts.set_event(Event::Request);
                }
                entry.target = format_address(*server);
                entry.resolution = domain.as_deref().map(mask_path).unwrap_or_default();
                Kind::Connect
            }
            Action::Upload(server, bytes) => {
                entry.target = format_address(*server);
                entry.bytes_sent = *bytes;
                Kind::Upload
            }
            Action::Listen(local) => {
                entry.target = format_address(*local);
                Kind::Listen
            }
            Action::Resolve(name, addresses) => {
                entry.target = mask_path(name);
                entry.resolution =
                    Vec::from_iter(addresses.iter().map(ToString::to_string)).join(" ");
                Kind::Dns
            }
            Action::Write {
                path,
                created_inode,
            } => {
                facts.mount_namespace = process.mount_namespace;
                facts.created_inode = *created_inode;
                (entry.target, entry.node_path) = locate(path);
                Kind::Write
            }
            Action::TemporaryFiles(directory, count) => {
                entry.target = mask_path(&format!("{directory}/"));
                entry.file_count = *count;
                Kind::TemporaryFiles
            }
            Action::ReadSecret(path) => {
                (entry.target, entry.node_path) = locate(path);
                Kind::ReadSecret
            }
            Action::Alert { rule, root } => {
                entry.target = rule.to_string();
                facts.set_event(Event::Alert);
                facts.root = root.process.map_or(0, process_id);
                facts.servers = root.servers.iter().copied().map(process_id).collect();
                Kind::Lineage
            }
            Action::Fork => {
                facts.set_event(Event::Fork);
                Kind::Lineage
            }
            Action::UseUnixSocket(event, path) => {
                (entry.target, entry.node_path) = locate(path);
                facts.set_event(*event);
                Kind::Lineage
            }
        };

        entry.set_kind(kind);
        entry.facts = Some(facts);
        entry.parent_pid = u32::try_from(process.parent_pid).unwrap_or_default();
        entry.user = user_name(process);
        entry.container = process.container.as_deref().map(describe_container);
        entry.command_line = mask_secrets(&process.command_line, redactor);

        // Truncate after masking, because a truncated secret might not be recognized.
        entry.truncate(TEXT_BYTES_MAX);
        entry
    }

    fn origin(&mut self, process: &Arc<Process>) -> Bytes {
        if let Some((previous, encoded)) = &self.previous
            && have_same_origin(previous, process)
        {
            return encoded.clone();
        }

        let fields = process_origin(process, self.redactor.as_ref());
        let encoded = encode_origin(&fields);
        self.previous = Some((Arc::clone(process), encoded.clone()));
        encoded
    }
}

/// Returns whether two processes match in every attribute that [`process_origin`] reads.
pub fn have_same_origin(a: &Process, b: &Process) -> bool {
    a.origin.as_ref().map(Arc::as_ptr) == b.origin.as_ref().map(Arc::as_ptr)
        && a.container.as_ref().map(Arc::as_ptr) == b.container.as_ref().map(Arc::as_ptr)
        && a.runtime_command().map(Arc::as_ptr) == b.runtime_command().map(Arc::as_ptr)
        && a.cgroup == b.cgroup
        && a.login_user == b.login_user
        && a.user == b.user
}

/// Returns a process's origin. The result equals what [`stable_origin`] returns for the process's
/// alerts.
pub fn process_origin(process: &Process, redactor: Option<&Redactor>) -> OriginFields {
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
        let mut objects = container.pod_objects.iter();
        let workload = objects.find(|object| object.is_workload);
        for (name, value) in [
            ("container.id", Some(&container.id)),
            (
                "container.image.repository",
                container.image_repository.as_ref(),
            ),
            ("container.name", container.name.as_ref()),
            ("k8s.ns.name", container.pod_namespace.as_ref()),
            ("k8s.pod.name", container.pod_name.as_ref()),
            ("k8smeta.workload.name", workload.map(|object| &object.name)),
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
    OriginFields::from_alert(&alert)
}

/// Returns the origin fields that don't change over a process's lifetime.
///
/// In a shared session such as tmux, `origin.address` lists the currently active logins, so it's
/// removed. Only shared sessions have both `origin.address` and `origin.name`.
pub fn stable_origin(origin: &OriginFields) -> OriginFields {
    let mut origin = origin.clone();
    if origin.fields.contains_key("origin.name") {
        origin.fields.remove("origin.address");
    }
    origin
}

/// Encodes an origin for an entry's `origin` field. The result is never empty, so a substring
/// search for it can find the origin's entries in a journal file.
pub(super) fn encode_origin(origin: &OriginFields) -> Bytes {
    let mut origin = stable_origin(origin);
    for value in origin.fields.values_mut() {
        truncate_with_ellipsis(value, TEXT_BYTES_MAX);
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

/// Returns `text` with its secrets masked.
pub fn mask_secrets(text: &str, redactor: Option<&Redactor>) -> String {
    let masked = redactor.and_then(|redactor| redactor.mask(text));
    masked.unwrap_or_else(|| text.to_owned())
}

pub fn describe_container(container: &Container) -> v1::Container {
    let text = |text: &Option<Text>| text.as_deref().unwrap_or_default().to_owned();
    let mut image = text(&container.image_repository);
    if let Some(tag) = container.image_tag.as_deref().filter(|tag| !tag.is_empty()) {
        image.extend([":", tag]);
    }
    v1::Container {
        id: container.id.to_string(),
        name: text(&container.name),
        pod_namespace: text(&container.pod_namespace),
        pod_name: text(&container.pod_name),
        image,
        image_digest: text(&container.image_digest),
    }
}

fn login_connection(process: &Process) -> Option<Connection> {
    let Origin::RemoteLogin { connection, .. } = process.origin.as_deref()? else {
        return None;
    };
    let socket = connection.socket?;
    let accepted_millis = socket.accepted_at.0 / 1_000_000;
    Some(Connection::new(
        socket.client,
        socket.server,
        accepted_millis,
    ))
}

fn user_name(process: &Process) -> String {
    match &*process.user.name {
        "" | "<NA>" => process.user.id.to_string(),
        name => name.to_owned(),
    }
}

fn format_address(endpoint: Endpoint) -> String {
    SocketAddr::new(endpoint.address, endpoint.port).to_string()
}

pub(super) fn micros(time: Timestamp) -> u64 {
    time.0 / 1_000
}

/// Returns a gap entry, which indicates that earlier entries from any origin may be missing.
pub(super) fn gap(time_unix_micros: u64, reason: impl Into<String>) -> JournalEntry {
    JournalEntry {
        time_unix_micros,
        kind: Kind::Gap.into(),
        origin: JOURNAL_ORIGIN.clone(),
        target: reason.into(),
        ..JournalEntry::default()
    }
}

/// Formats an entry as a line for `journal.json_file`. Keys match the field names used in rules,
/// and empty values are omitted.
pub(super) fn json_line(entry: &JournalEntry, hostname: &str) -> String {
    let micros = i64::try_from(entry.time_unix_micros).unwrap_or_default();
    let time = jiff::Timestamp::from_microsecond(micros).unwrap_or_default();
    let (target_key, resolution_key) = match entry.kind() {
        Kind::Gap | Kind::Eviction => ("reason", ""),
        Kind::Connect | Kind::Upload | Kind::Listen => ("address", "fd.sip.name"),
        Kind::TemporaryFiles => ("fd.directory", ""),
        Kind::Dns => ("dns.name", "dns.addresses"),
        Kind::Exec | Kind::Exit | Kind::Write | Kind::ReadSecret | Kind::Lineage => ("fd.name", ""),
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
        ("proc.server.client", &entry.server_client),
        (target_key, &entry.target),
        ("fs.node_path", &entry.node_path),
        (resolution_key, &entry.resolution),
    ] {
        if !text.is_empty() {
            line[key] = text.as_str().into();
        }
    }
    for (key, number) in [
        ("proc.pid", entry.pid.into()),
        ("proc.ppid", entry.parent_pid.into()),
        ("file_count", entry.file_count.into()),
        ("bytes_sent", entry.bytes_sent),
    ] {
        if number != 0 {
            line[key] = number.into();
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
