//! Finds where an alerting process's lineage begins, and the server above it.
//!
//! A process is a server because of when it started: together with its service or container, or
//! with a supervised application. Once that startup period is over, an implant doesn't qualify,
//! whatever it is called or listens on.

use std::sync::Arc;

use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{CodeSource, INIT_PID, Origin, Process, ProcessKey, ServerRole};
use tiercel_proto::v1::lineage_facts::Role;

use super::facts::role;

/// How long a service's startup scripts may take to start a program that listens, and any other
/// program.
pub(super) const LISTENER_STARTUP_NS: u64 = 30_000_000_000;
const STARTUP_NS: u64 = 2_000_000_000;

/// Programs that start and restart applications. They count only at the top of a service.
const SUPERVISORS: [&str; 12] = [
    "catatonit",
    "circusd",
    "docker-init",
    "dumb-init",
    "runsv",
    "runsvdir",
    "s6-supervise",
    "s6-svscan",
    "supervise",
    "supervisord",
    "svscan",
    "tini",
];

#[derive(Debug)]
pub(super) struct Root {
    /// `None` if the server itself alerted.
    pub(super) process: Option<ProcessKey>,
    pub(super) servers: Vec<ProcessKey>,
}

/// Names the container, service or shared session that a process runs in.
pub(super) fn service(process: &Process) -> Option<&str> {
    match &process.container {
        Some(container) => Some(&*container.full_id),
        None => process.origin.as_deref()?.name(),
    }
}

pub(super) fn oldest_in_service<'a>(
    name: &str,
    table: impl Iterator<Item = &'a Arc<Process>>,
) -> Option<ProcessKey> {
    table
        .filter(|process| service(process) == Some(name))
        .map(|process| process.key)
        .min_by_key(|key| (key.started_boot_ns, key.pid))
}

/// `look_up` finds running and recently exited processes. `oldest` finds a [`service`]'s oldest
/// running process.
pub(super) fn find<'a>(
    process: &'a Process,
    look_up: impl Fn(ProcessKey) -> Option<&'a Process>,
    oldest: impl FnOnce(&str) -> Option<ProcessKey>,
) -> Root {
    let without_server = |root| Root {
        process: Some(root),
        servers: Vec::new(),
    };
    if let Some(session) = process.exec_session() {
        return without_server(session.command.process);
    }

    let is_workload = process.container.is_some() && !is_managed_by_user(&process.cgroup);
    let ancestors = process.fork_chain.iter().rev().copied().filter_map(look_up);
    let mut chain = Vec::from_iter(ancestors.filter(|other| service(other) == service(process)));
    chain.push(process);

    match process.origin.as_deref().filter(|_| !is_workload) {
        Some(Origin::RemoteLogin { connection, .. }) => return without_server(connection.server),
        Some(Origin::LocalLogin { .. } | Origin::Job { .. }) => {
            return without_server(chain[0].key);
        }
        Some(Origin::SharedSession { .. }) => {
            let pane_or_unit = chain
                .iter()
                .rev()
                .filter(|other| matches!(role(other), Role::Multiplexer | Role::Systemd))
                .find_map(|manager| child_toward(process, manager));
            return without_server(pane_or_unit.unwrap_or(chain[0].key));
        }
        Some(Origin::Service { .. }) | None => {}
    }

    let oldest = service(process).and_then(oldest);
    let server = oldest.and_then(|oldest| {
        find_application(&chain, oldest).or_else(|| find_server(&chain, process, oldest))
    });
    let Some(first) = server else {
        // In a container, this is a probe or a command such as `docker exec`.
        return without_server(if is_workload {
            process.tree()
        } else {
            chain[0].key
        });
    };
    let pairs = chain[first..].windows(2);
    let last = first + pairs.take_while(|pair| is_worker(pair[1], pair[0])).count();
    Root {
        process: child_toward(process, chain[last]),
        servers: chain[first..=last]
            .iter()
            .map(|server| server.key)
            .collect(),
    }
}

/// Returns the server's index in `chain`, which ends with `alerted`.
fn find_server(chain: &[&Process], alerted: &Process, oldest: ProcessKey) -> Option<usize> {
    let listener = chain.iter().position(|process| {
        // After a restart, the oldest process may be left over from the previous run.
        let is_early = is_installed_software(process)
            && (started_within(process, oldest, LISTENER_STARTUP_NS)
                || is_started_by_init(process));
        listens(process) && (process.key == oldest || is_early)
    });
    if listener.is_some() {
        return listener;
    }

    // If a suspicious program is the whole service, there is no server to protect.
    let main = chain.iter().position(|process| process.key == oldest)?;
    if alerted.key == oldest && !alerted.is_installed {
        return None;
    }
    let wrapped = chain.iter().rposition(|process| {
        process.key != alerted.key
            && is_installed_software(process)
            && started_within(process, oldest, STARTUP_NS)
    });
    Some(wrapped.unwrap_or(main))
}

/// Like [`find_server`], for an installed listener that a supervisor or startup script ran at any
/// time. Other late programs can't be told from an implant.
fn find_application(chain: &[&Process], oldest: ProcessKey) -> Option<usize> {
    let is_launcher = |process: &Process| {
        let is_original = started_within(process, oldest, STARTUP_NS)
            || (process.is_installed && !runs_passed_code(process));
        let is_script = process.is_shell()
            && matches!(
                process.code_source(),
                Some(CodeSource::File(_) | CodeSource::Inline)
            );
        is_original && (is_script || is_supervisor(process))
    };
    let main = chain.iter().position(|process| process.key == oldest)?;
    let launchers = chain[main..]
        .windows(2)
        .take_while(|pair| is_launcher(pair[0]) && is_child(pair[1], pair[0]))
        .count();

    let index = main + launchers;
    let application = chain[index];
    if launchers == 0 || (runs_passed_code(application) && !is_supervisor(chain[index - 1])) {
        return None;
    }
    (index..chain.len()).find(|&candidate| {
        let process = chain[candidate];
        listens(process)
            && is_installed_software(process)
            && started_within(process, application.key, LISTENER_STARTUP_NS)
    })
}

fn is_supervisor(process: &Process) -> bool {
    SUPERVISORS.contains(&&*process.real_name)
}

fn is_child(process: &Process, parent: &Process) -> bool {
    process.parent_pid == parent.pid && process.exited_ancestors.is_empty()
}

fn started_within(process: &Process, first: ProcessKey, limit_ns: u64) -> bool {
    let delay = process
        .key
        .started_boot_ns
        .checked_sub(first.started_boot_ns);
    delay.is_some_and(|delay| delay < limit_ns)
}

/// An orphan that was read from `/proc` also appears to be a child of init, but has no exec count.
fn is_started_by_init(process: &Process) -> bool {
    let creator = process.fork_chain.first();
    process.exec_count > 0 && creator.is_some_and(|creator| creator.pid == INIT_PID)
}

fn listens(process: &Process) -> bool {
    let server = process.confirmed_server();
    server.is_some_and(|server| server.role == ServerRole::Server)
}

fn is_installed_software(process: &Process) -> bool {
    process.is_installed && !process.is_shell() && !runs_passed_code(process)
}

fn runs_passed_code(process: &Process) -> bool {
    matches!(
        process.code_source(),
        Some(CodeSource::Inline | CodeSource::Stdin)
    )
}

fn is_worker(process: &Process, server: &Process) -> bool {
    is_child(process, server)
        && !process.is_shell()
        && runs_same_program(process, server)
        && (process.exec_count == 0 || process.arguments == server.arguments)
}

pub(super) fn runs_same_program(a: &Process, b: &Process) -> bool {
    a.exe_path == b.exe_path && a.script == b.script
}

/// Returns the child of `ancestor` that `process` is, or descends from.
fn child_toward(process: &Process, ancestor: &Process) -> Option<ProcessKey> {
    let chain = std::iter::once(&process.key).chain(&*process.fork_chain);
    chain
        .take_while(|key| key.pid != ancestor.key.pid)
        .last()
        .copied()
}
