//! Determines which network server each process descends from.
//!
//! A process becomes a server when it listens, or when systemd hands it a socket. Its descendants
//! inherit the server when they're forked, so they can't shed it by daemonizing. Only a new login,
//! job or container leaves it behind.

use std::sync::Arc;

use tiercel_agent_capture::kernel_event::SocketObject;
use tiercel_detection::event::{CodeSource, FdKind, Origin, Process, Role, Server, ServerRole};

use crate::sockets::{Listener, SocketTable, endpoint};

/// These listen in order to start logins or containers. Using one of the names gains
/// nothing, because a process keeps the server that it inherited.
const LAUNCHERS: [&str; 17] = [
    "sshd",
    "sshd-session",
    "dropbear",
    "tailscaled",
    "teleport",
    "tmux",
    "screen",
    "dockerd",
    "containerd",
    "crio",
    "podman",
    "conmon",
    "kubelet",
    "k3s",
    "rke2",
    "lxd",
    "incusd",
];

/// The descriptor on which systemd passes a service its first socket.
const ACTIVATION_FD: u16 = 3;

const ROOT_UID: u32 = 0;

pub(crate) fn listen(process: &mut Process, listener: Listener) {
    let is_local = listener == Listener::Local;
    let is_in_login =
        process.container.is_none() && process.origin.as_deref().is_some_and(Origin::is_login);
    let is_launcher = is_systemd(process) || LAUNCHERS.contains(&&*process.real_name);
    if is_launcher || (is_local && (is_in_login || process.server.is_some())) {
        return;
    }

    // A service's first listener is its daemon, so whatever led to it was only a launcher.
    // Scripts and new programs don't qualify, or any command could shed its entry point.
    if process.server.is_none()
        && process.is_installed
        && process.code_source().is_none()
        && let Some(Origin::Service {
            name,
            entry: Some(_),
        }) = process.origin.as_deref()
    {
        let name = name.clone();
        process.origin = Some(Arc::new(Origin::Service { name, entry: None }));
    }

    // A command can't change its client by accepting connections of its own.
    let is_client_final = process
        .server
        .as_ref()
        .is_some_and(|server| server.is_client_final);
    process.server = Some(Server {
        program: process.program().into(),
        role: ServerRole::Server,
        is_tentative: is_local,
        client: process.server_client().cloned(),
        is_client_final,
    });
}

pub(crate) fn inherit(child: &mut Process, creator: &Process) {
    child.server = creator
        .server
        .clone()
        .filter(|_| !has_entered_container(child, creator));
    if let Some(server) = &mut child.server {
        server.is_tentative &= creator.user.id == ROOT_UID;
        server.client = creator.server_client().cloned();
    }
}

/// Records which connection a worker was handling when it forked `child`.
pub(crate) fn record_client(child: &mut Process, connection: &SocketObject, sockets: &SocketTable) {
    // To the kernel, a socket that listened before it connected looks like an accepted one.
    let is_outbound = sockets
        .get(connection)
        .is_some_and(|state| state.role == Role::Client);
    if let Some(server) = &mut child.server
        && !server.is_client_final
        && !is_outbound
    {
        let client = endpoint(connection.remote.as_ref());
        server.client = client.map(|client| client.address.to_string().into());
    }
}

/// Infers the server of a process read from `/proc`.
pub(crate) fn reconstruct(process: &mut Process, parent: &Process) {
    if process.tree_scope() == parent.tree_scope() {
        inherit(process, parent);
    }
    if process.server.is_some() && process.exe_path != parent.exe_path {
        update_after_exec(process, parent);
    }
}

pub(crate) fn update_after_exec(process: &mut Process, previous: &Process) {
    let inherited = process
        .server
        .take()
        .filter(|_| !has_entered_container(process, previous));
    if let Some(server) = inherited {
        let role = role_after_exec(server.role, process, previous);
        if role == ServerRole::Server || !server.is_tentative {
            let is_client_final = server.is_client_final || role != ServerRole::Server;
            process.server = Some(Server {
                role,
                is_client_final,
                ..server
            });
            return;
        }
    }

    if let Some(listener) = activation_socket(process) {
        listen(process, listener);
    }
}

pub(crate) fn is_systemd(process: &Process) -> bool {
    matches!(&*process.real_name, "systemd" | "systemd-executo")
}

fn role_after_exec(role: ServerRole, process: &Process, previous: &Process) -> ServerRole {
    let is_run_by_script = previous.script.is_some() && previous.is_installed;
    match role {
        _ if process.code_source() == Some(CodeSource::Inline) => ServerRole::Command,
        ServerRole::Server if previous.program() == process.program() => ServerRole::Server,
        // What an application runs is a command, even if the application is an installed script.
        ServerRole::Server if !(is_run_by_script && previous.is_shell()) => ServerRole::Command,
        ServerRole::Command if !is_run_by_script => ServerRole::Command,
        ServerRole::Server | ServerRole::Command | ServerRole::ScriptStep => ServerRole::ScriptStep,
    }
}

fn has_entered_container(process: &Process, previous: &Process) -> bool {
    previous.container.is_none() && process.container.is_some()
}

/// Returns the socket that systemd or a FastCGI launcher passed to a new program.
fn activation_socket(process: &Process) -> Option<Listener> {
    let descriptors = process.descriptors.as_ref()?;
    let stdin = descriptors.stdio[0].as_ref().map(|(kind, _)| *kind);
    let passed = descriptors
        .inherited
        .iter()
        .filter(|(number, _)| *number == ACTIVATION_FD);
    passed.map(|(_, kind)| *kind).chain(stdin).find_map(|kind| {
        if matches!(kind, FdKind::Ipv4 | FdKind::Ipv6) {
            Some(Listener::Network)
        } else {
            (kind == FdKind::Unix).then_some(Listener::Local)
        }
    })
}
