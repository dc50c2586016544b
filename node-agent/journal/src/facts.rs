//! The facts about processes and paths that the journal records in order to derive lineages.

use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use tiercel_agent_enrich::is_system_binary;
use tiercel_detection::event::{NANOSECONDS_PER_TICK, Origin, Process, ProcessKey, file_name};
use tiercel_proto::journal::{SHELL_STARTUP_FILES, TEXT_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1::lineage_facts::Role;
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

const UNIT_SUFFIXES: [&str; 4] = [".service", ".timer", ".path", ".socket"];

/// Other places from which something runs code later, at a login, a boot or some other event.
const HOOK_PATHS: [&str; 20] = [
    "/.config/autostart/",
    "/.git/hooks/",
    "/.ssh/rc",
    "/etc/anacrontab",
    "/etc/apt/apt.conf.d/",
    "/etc/bashrc",
    "/etc/cron.",
    "/etc/init.d/",
    "/etc/kubernetes/manifests/",
    "/etc/ld.so.preload",
    "/etc/logrotate.d/",
    "/etc/modprobe.d/",
    "/etc/pam.d/",
    "/etc/profile",
    "/etc/rc.",
    "/etc/ssh/sshrc",
    "/etc/update-motd.d/",
    "/proc/sys/kernel/core_pattern",
    "/proc/sys/kernel/modprobe",
    "/udev/rules.d/",
];

static HOOK_FINDER: LazyLock<AhoCorasick> =
    LazyLock::new(|| AhoCorasick::new(HOOK_PATHS).expect("the patterns are short"));

/// A file that makes another process start something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobFile {
    At,
    Crontab,
    Unit,
    /// A unit that systemd wrote at a client's request.
    TransientUnit,
    Hook,
}

impl JobFile {
    /// Ignores how the path begins, because a container may have the host's files mounted anywhere.
    pub(super) fn from_path(path: &str) -> Option<Self> {
        let (directory, name) = path.rsplit_once('/')?;
        let is_in = |suffixes: &[&str]| suffixes.iter().any(|end| directory.ends_with(end));

        if is_in(&["/spool/cron/atjobs", "/spool/at", "/spool/atjobs"]) {
            (name != ".SEQ").then_some(Self::At)
        } else if is_in(&["/etc/cron.d", "/spool/cron", "/cron/tabs", "/crontabs"])
            || path.ends_with("/etc/crontab")
        {
            Some(Self::Crontab)
        } else if is_in(&["/systemd/transient"]) {
            is_unit_name(name).then_some(Self::TransientUnit)
        } else if is_in(&["/systemd/system", "/systemd/user"]) {
            is_unit_name(name).then_some(Self::Unit)
        } else {
            let is_hook = (directory.contains("/systemd/") && is_in(&["service.d", "-generators"]))
                || SHELL_STARTUP_FILES.contains(&name)
                || HOOK_FINDER.is_match(path);
            let is_git_sample = name.ends_with(".sample") && is_in(&["/.git/hooks"]);
            (is_hook && !is_git_sample).then_some(Self::Hook)
        }
    }
}

pub(super) fn is_unit_name(name: &str) -> bool {
    UNIT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

pub(super) fn is_passive_socket(path: &str) -> bool {
    PASSIVE_SOCKETS.iter().any(|start| path.starts_with(start))
}

pub(super) fn process_id(key: ProcessKey) -> ProcessId {
    let ticks = key.started_boot_ns / NANOSECONDS_PER_TICK;
    (u64::from(*BOOT) << u32::BITS).wrapping_add(ticks << PID_BITS | u64::from(key.pid))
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
        ..identify(process)
    }
}

/// A role never removes a descendant from a lineage.
pub(super) fn role(process: &Process) -> Role {
    // An upgrade may have replaced the executable of a host process that predates the agent.
    let is_host_binary = process.container.is_none() && is_system_binary(&process.exe_path);
    if !process.is_installed && !is_host_binary {
        return Role::Ordinary;
    }
    match file_name(&process.exe_path) {
        "systemd" | "systemd-executor" | "init" => Role::Systemd,
        "cron" | "crond" => Role::Cron,
        "atd" => Role::Atd,
        "tmux" | "screen" => Role::Multiplexer,
        "sshd" | "sshd-session" | "sshd-auth" => Role::Sshd,
        "runc" | "crun" | "conmon" | "dockerd" | "crio" | "kubelet" => Role::Runtime,
        name if name.starts_with("containerd") => Role::Runtime,
        name if name.starts_with("screen-") => Role::Multiplexer,
        _ => match process.trusted_program.as_deref().map(file_name) {
            Some("dpkg" | "rpm" | "dnf" | "dnf-3" | "dnf5" | "yum" | "apk" | "pacman") => {
                Role::PackageManager
            }
            _ => Role::Ordinary,
        },
    }
}
