//! The facts about processes and paths that the journal records in order to derive lineages.

use std::sync::LazyLock;

use tiercel_detection::event::{NANOSECONDS_PER_TICK, Origin, Process, ProcessKey, file_name};
use tiercel_linux::{ContainerRuntime, Persistence, ProgramDirectory};
use tiercel_proto::journal::{TEXT_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1::lineage_facts::{Event, Role};
use tiercel_proto::v1::{JournalEntry, LineageFacts, Relation};

/// Identifies a process across agent restarts, clock changes and reboots.
pub(super) type ProcessId = u64;

/// The kernel's `PID_MAX_LIMIT` is 2^22.
const PID_BITS: u32 = 22;

/// The accuracy of start times that were read from `/proc`.
pub(super) const TICK_MICROS: u64 = NANOSECONDS_PER_TICK / 1_000;

static BOOT: LazyLock<u32> = LazyLock::new(|| {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    u32::from_str_radix(id.get(..8).unwrap_or_default(), 16).unwrap_or_default()
});

/// Sockets for logging and name lookups, which almost every program connects to.
const PASSIVE_SOCKETS: [&str; 8] = [
    "/dev/log",
    "/run/nscd/",
    "/run/systemd/journal/",
    "/run/systemd/notify",
    "/run/systemd/resolve/",
    "/run/systemd/userdb/",
    "/var/lib/sss/pipes/",
    "/var/run/nscd/",
];

/// Installed programs that read password hashes and register sessions without exposing anything.
const AUTHENTICATORS: [&str; 16] = [
    "chage",
    "chpasswd",
    "cron",
    "crond",
    "gpasswd",
    "groupadd",
    "login",
    "passwd",
    "runuser",
    "sshd",
    "su",
    "sudo",
    "unix_chkpwd",
    "useradd",
    "userdel",
    "usermod",
];

pub(super) fn is_authenticator(entry: &JournalEntry) -> bool {
    AUTHENTICATORS.contains(&&*facts(entry).installed_name)
}

/// Returns whether a process connected to a local service in order to use it.
pub(super) fn is_request(entry: &JournalEntry) -> bool {
    facts(entry).event() == Event::Request && !is_authenticator(entry)
}

pub(super) fn short_command(entry: &JournalEntry) -> String {
    const COMMAND_BYTES_MAX: usize = 120;

    let mut command = entry.command_line.clone();
    truncate_with_ellipsis(&mut command, COMMAND_BYTES_MAX);
    command
}

/// Returns whether a file grants access or gets run later, as opposed to being a program or settings.
pub(super) fn is_hook(path: &str) -> bool {
    Persistence::from_path(path).is_some_and(|kind| kind < Persistence::Program)
}

pub(super) fn is_passive_socket(path: &str) -> bool {
    PASSIVE_SOCKETS.iter().any(|start| path.starts_with(start))
}

pub(super) fn process_id(key: ProcessKey) -> ProcessId {
    let ticks = key.started_boot_ns / NANOSECONDS_PER_TICK;
    (u64::from(*BOOT) << u32::BITS).wrapping_add(ticks << PID_BITS | u64::from(key.pid))
}

pub(super) fn pid(process: ProcessId) -> u32 {
    u32::try_from(process % (1 << PID_BITS)).unwrap_or_default()
}

pub(super) fn started_micros(entry: &JournalEntry) -> u64 {
    entry.started_unix_millis.saturating_mul(1_000)
}

/// Returns a time just before an ancestor of the entry's process started.
pub(super) fn ancestor_started_micros(entry: &JournalEntry, ancestor: ProcessId) -> u64 {
    let ticks = (facts(entry).process >> PID_BITS).saturating_sub(ancestor >> PID_BITS);
    started_micros(entry).saturating_sub((ticks + 1) * TICK_MICROS)
}

pub(super) fn facts(entry: &JournalEntry) -> &LineageFacts {
    static UNKNOWN: LazyLock<LineageFacts> = LazyLock::new(LineageFacts::default);
    entry.facts.as_ref().unwrap_or(&UNKNOWN)
}

pub(super) fn identify(process: &Process) -> LineageFacts {
    // sshd gives the user's command a new session, and no process can join another session.
    let is_session_startup = matches!(
        process.origin.as_deref(),
        Some(Origin::RemoteLogin { connection, .. })
            if process.session_id == i64::from(connection.server.pid) && process.pid == process.virtual_pid
    );
    LineageFacts {
        boot: *BOOT,
        process: process_id(process.key),
        is_session_startup,
        default_relation: default_relation(process).into(),
        ..LineageFacts::default()
    }
}

fn default_relation(process: &Process) -> Relation {
    if process.is_runtime_or_sandbox() {
        Relation::Runtime
    } else if process.is_probe() {
        Relation::Probe
    } else {
        Relation::Unrelated
    }
}

pub(super) fn describe(process: &Process) -> LineageFacts {
    let container = process.container.as_ref();
    let installed_name = process.is_installed.then(|| file_name(&process.exe_path));
    let bounded = |text: &str| {
        let mut text = text.to_owned();
        truncate_with_ellipsis(&mut text, TEXT_BYTES_MAX);
        text
    };
    LineageFacts {
        ancestors: process.fork_chain.iter().copied().map(process_id).collect(),
        cgroup: bounded(&process.cgroup),
        container_id: container.map_or_else(String::new, |container| bounded(&container.id)),
        role: role(process).into(),
        installed_name: bounded(installed_name.unwrap_or_default()),
        is_namespace_init: process.virtual_pid == 1,
        can_reach_node: process.node_root.is_some()
            || container.is_some_and(|container| {
                [container.privileged, container.host_pid].contains(&Some(true))
            }),
        ..identify(process)
    }
}

/// A role never removes a descendant from a lineage.
pub(super) fn role(process: &Process) -> Role {
    // An upgrade may have replaced the executable of a host process that predates the agent.
    let is_host_binary =
        process.container.is_none() && ProgramDirectory::System.contains(&process.exe_path);
    if !process.is_installed && !is_host_binary {
        return Role::Ordinary;
    }
    match file_name(&process.exe_path) {
        "systemd" | "systemd-executor" | "init" => Role::Systemd,
        "tmux" | "screen" => Role::Multiplexer,
        "sshd" | "sshd-session" | "sshd-auth" => Role::Sshd,
        name if is_dedicated_runtime(name) => Role::Runtime,
        name if name.starts_with("screen-") => Role::Multiplexer,
        _ => match process.trusted_program.as_deref().map(file_name) {
            Some("dpkg" | "rpm" | "dnf" | "dnf-3" | "dnf5" | "yum" | "apk" | "pacman") => {
                Role::PackageManager
            }
            _ => Role::Ordinary,
        },
    }
}

/// Clients such as podman don't qualify, because they also start other programs.
fn is_dedicated_runtime(name: &str) -> bool {
    ContainerRuntime::from_name(name).is_some_and(|part| part != ContainerRuntime::Auxiliary)
}
