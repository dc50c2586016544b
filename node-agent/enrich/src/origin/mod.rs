//! Determines each process's origin: the login, scheduled job or service behind it.
//!
//! Users silence alerts by origin, so attackers have an incentive to impersonate one. A process
//! therefore inherits its origin when it's forked, regardless of anything that it can change about
//! itself, such as its environment, name, session, parent or cgroup. A new origin starts only in
//! these cases:
//!
//! - A service or timer job starts when a child of init execs its program.
//! - A job starts when a scheduler, such as cron, runs as root and execs a command.
//! - A login starts when a root process sets its login user, or when an SSH server running as root
//!   execs a command.
//! - A shared session, which any of the user's logins can use, starts when a process execs tmux or
//!   screen.

mod names;
mod programs;

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{Address, Exec};
use tiercel_alert::{SharedSession, Text};
use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{
    INIT_PID, Launcher, Origin, Process, SshConnection, SshSocket, User,
};
use tiercel_linux::ProgramDirectory;

use super::host::Host;
pub(super) use names::address_list;

const ROOT_UID: u32 = 0;

/// The login UID of a process that isn't part of a login.
const NO_LOGIN_UID: u32 = u32::MAX;

/// The program that a process ran before an exec.
#[derive(Debug)]
pub(super) struct PreviousProgram {
    exe_path: Text,
    /// Whether this is the process's first exec since it was forked.
    is_first_exec: bool,
    /// The user who called exec. Only set if the new program is privileged, such as a setuid
    /// binary, since the exec may then change the process's user.
    invoking_user: Option<Arc<User>>,
}

impl PreviousProgram {
    /// Captures a process's current program before an exec replaces it.
    pub(super) fn new(process: &Process) -> Self {
        Self {
            exe_path: process.exe_path.clone(),
            is_first_exec: process.exec_count == 0,
            invoking_user: None,
        }
    }

    /// Like [`Self::new`], but also records the invoking user if `exec` runs a privileged program.
    pub(super) fn before_exec(exec: &Exec, process: &Process) -> Self {
        Self {
            invoking_user: exec.exe_privileged.then(|| process.user.clone()),
            ..Self::new(process)
        }
    }
}

/// Passes the creator's origin on to a forked child.
pub(super) fn inherit(child: &mut Process, creator: &Process) {
    child.origin = creator.origin.clone();
    child.launcher = match &creator.launcher {
        _ if creator.key.pid == INIT_PID => Some(Launcher::Init),
        Some(Launcher::Init) => None,
        launcher => launcher.clone(),
    };
}

/// Sets the origin of a process whose fork was not captured. The creator is unknown, so this uses
/// the current parent. For an orphan, that parent is init.
pub(super) fn adopt(process: &mut Process, parent: Option<&Process>) {
    if let Some(parent) = parent {
        inherit(process, parent);
    }
    detect_new_login(process, parent);
}

/// Infers the origin of a process read from `/proc`, such as one that predates the agent.
pub(super) fn reconstruct(process: &mut Process, parent: Option<&Process>, host: &mut dyn Host) {
    if process.key.pid == INIT_PID {
        let name = process.name.clone();
        return set_origin(process, Origin::Service { name, entry: None });
    }
    if let Some(parent) = parent {
        inherit(process, parent);
    }

    // A running SSH server no longer has its connection on stdin, so search its other file
    // descriptors for the client address.
    if process.container.is_none()
        && may_accept_logins(process)
        && let Some(client) = host.ssh_client(process.key.pid)
    {
        record_connection(process, client, None);
    }
    detect_new_login(process, parent);

    // A process running its parent's program is assumed to be a plain fork, unless the parent is
    // init.
    let previous = PreviousProgram {
        exe_path: parent.map_or_else(Text::default, |parent| parent.exe_path.clone()),
        is_first_exec: true,
        invoking_user: None,
    };
    if previous.exe_path != process.exe_path || process.launcher == Some(Launcher::Init) {
        update_after_exec(process, &previous, host);
    }
}

/// Sets a process's login user. Must be called before the effective user is updated.
pub(super) fn set_login_user(process: &mut Process, login_user: Arc<User>) {
    // The kernel lets any process set its login user if it's unset, so only trust root.
    if login_user.id != process.login_user.id && process.user.id == ROOT_UID {
        start_login(process, login_user.clone());
    }
    process.login_user = login_user;
}

/// Updates a process's origin after an exec.
pub(super) fn update_after_exec(
    process: &mut Process,
    previous: &PreviousProgram,
    host: &mut dyn Host,
) {
    let user = previous
        .invoking_user
        .as_ref()
        .unwrap_or(&process.user)
        .clone();

    match process.launcher.take() {
        Some(Launcher::Init) => start_service(process, host),
        Some(Launcher::Scheduler) => {
            let (user, name) = (user.clone(), names::job(process));
            set_origin(process, Origin::Job { user, name });
        }
        // Since version 9.8, OpenSSH is split into several binaries. An exec of one of them is
        // still part of the server, not a login.
        Some(server @ Launcher::SshServer(_)) if programs::is_ssh_server(&process.exe_path) => {
            process.launcher = Some(server);
        }
        // Without `pam_loginuid`, this is the first sign of the login.
        Some(Launcher::SshServer(connection))
            if !is_login_from(process, &connection) && !is_authentication_helper(process) =>
        {
            let user = user.clone();
            set_origin(process, Origin::RemoteLogin { user, connection });
        }
        Some(Launcher::SshServer(_)) => {}
        None => record_entry_point(process, previous),
    }

    if let Some(program) = programs::terminal_multiplexer(&process.exe_path) {
        start_shared_session(process, program, user);
    } else if may_start_jobs(process) {
        process.launcher = Some(Launcher::Scheduler);
    }
}

/// Records the client address when an SSH server execs. OpenSSH execs once per connection, with the
/// socket as stdin.
pub(super) fn record_ssh_client(process: &mut Process, exec: &Exec) {
    if may_accept_logins(process)
        && let Some(descriptors) = &exec.descriptors
        && let Some(stdin) = &descriptors.sockets[0]
        && let Some(Address::Ip(client, client_port @ 1..)) = stdin.remote
    {
        let socket = if let Some(Address::Ip(server, server_port)) = stdin.local {
            Some(SshSocket {
                client: (client, client_port).into(),
                server: (server, server_port).into(),
                accepted_at: process.started_at,
            })
        } else {
            None
        };
        record_connection(process, client, socket);
    }
}

fn set_origin(process: &mut Process, origin: Origin) {
    // Only the host's root may leave a server behind. Any user can start a shared session.
    if process.container.is_none()
        && !matches!(
            origin,
            Origin::Service { .. } | Origin::SharedSession { .. }
        )
    {
        process.server = None;
    }
    process.origin = Some(Arc::new(origin));
}

fn is_login(process: &Process) -> bool {
    process.origin.as_deref().is_some_and(Origin::is_login)
}

fn is_login_from(process: &Process, expected: &SshConnection) -> bool {
    matches!(
        process.origin.as_deref(),
        Some(Origin::RemoteLogin { connection, .. }) if **connection == *expected
    )
}

/// Returns whether an SSH server's child is an authentication helper such as `unix_chkpwd`. Helpers
/// run as root but, unlike root's login shell, aren't session leaders.
fn is_authentication_helper(process: &Process) -> bool {
    process.user.id == ROOT_UID && process.session_id != process.virtual_pid
}

/// Starts a login if root gave the process a different login user from its parent's.
fn detect_new_login(process: &mut Process, parent: Option<&Process>) {
    let is_set_by_root = parent.is_none_or(|parent| {
        parent.user.id == ROOT_UID && parent.login_user.id != process.login_user.id
    });
    if is_set_by_root {
        start_login(process, process.login_user.clone());
    }
}

/// Handles a root process setting its login user, as `pam_loginuid` does.
fn start_login(process: &mut Process, user: Arc<User>) {
    if user.id == NO_LOGIN_UID {
        return;
    }

    match &process.launcher {
        Some(Launcher::SshServer(connection)) => {
            let connection = connection.clone();
            set_origin(process, Origin::RemoteLogin { user, connection });
        }
        // Schedulers also set the login user, but a job doesn't start until its command runs.
        Some(Launcher::Scheduler) => {}
        // Keep the existing login. Otherwise, root could hide its source address by changing the
        // login user.
        _ if is_login(process) => {}
        Some(Launcher::Init) | None => {
            let name = names::local_login(process);
            set_origin(process, Origin::LocalLogin { user, name });
        }
    }
}

/// Handles an exec by a child of init.
fn start_service(process: &mut Process, host: &mut dyn Host) {
    let unit = names::service_unit(&process.cgroup).map(Text::from);
    let user = process.user.clone();

    // The process may not be the service yet: systemd execs a helper before the service itself, and
    // other init systems run scripts. In that case, as long as the process runs as root, keep init
    // as the launcher so that the next exec updates the origin.
    let is_preparing = unit.is_none() || programs::is_systemd_executor(&process.exe_path);
    if is_preparing && user.id == ROOT_UID {
        process.launcher = Some(Launcher::Init);
    }

    let origin = match unit {
        // Treat user units as a shared session, because any of the user's logins can start one
        // under an arbitrary name.
        Some(_) if is_managed_by_user(&process.cgroup) => {
            let program = SharedSession::UserManager;
            Origin::SharedSession { user, program }
        }
        _ if is_login(process) => return,
        Some(unit) => match names::timer_unit(&unit).filter(|timer| host.has_unit(timer)) {
            Some(name) => Origin::Job { user, name },
            None => Origin::Service {
                name: names::truncate(&unit),
                entry: None,
            },
        },
        // `run0` opens a session without setting a login user.
        None if names::session(&process.cgroup).is_some() => {
            let name = names::local_login(process);
            Origin::LocalLogin { user, name }
        }
        None => Origin::Service {
            name: process.name.clone(),
            entry: None,
        },
    };
    set_origin(process, origin);
}

/// Records the entry point: the program that the service's daemon launched directly. The process's
/// descendants inherit it.
fn record_entry_point(process: &mut Process, previous: &PreviousProgram) {
    let Some(Origin::Service { name, entry: None }) = process.origin.as_deref() else {
        return;
    };

    // Exclude the daemon itself, whether it's being run by a startup script or re-executing itself.
    let is_started_by_daemon = previous.is_first_exec
        && previous.exe_path != process.exe_path
        && !programs::is_daemon_launcher(&previous.exe_path)
        && !programs::is_ssh_server(&process.exe_path);
    if is_started_by_daemon {
        let name = name.clone();
        let entry = Some(names::entry_point(process));
        set_origin(process, Origin::Service { name, entry });
    }
}

/// Handles an exec of tmux or screen. Any of the user's logins can attach to the session later,
/// even if a job or service started it.
fn start_shared_session(process: &mut Process, program: SharedSession, started_by: Arc<User>) {
    let origin_user = process.origin.as_deref().and_then(Origin::user);
    let user = origin_user.cloned().unwrap_or(started_by);

    process.launcher = None;
    set_origin(process, Origin::SharedSession { user, program });
}

/// Returns whether the commands that a process runs are scheduled jobs. A scheduler started from a
/// login remains part of that login.
fn may_start_jobs(process: &Process) -> bool {
    process.user.id == ROOT_UID && programs::is_scheduler(&process.exe_path) && !is_login(process)
}

/// Returns whether a process is an SSH server that runs as root and has no connection yet. An
/// administrator may restart the server from a login, but in that case only the system-installed
/// binary is trusted.
fn may_accept_logins(process: &Process) -> bool {
    process.user.id == ROOT_UID
        && programs::is_ssh_server(&process.exe_path)
        && !matches!(process.launcher, Some(Launcher::SshServer(_)))
        && (ProgramDirectory::System.contains(&process.exe_path) || !is_login(process))
}

fn record_connection(process: &mut Process, client: IpAddr, socket: Option<SshSocket>) {
    let connection = SshConnection {
        address: client.to_canonical().to_string().into(),
        server: process.key,
        socket,
    };
    process.launcher = Some(Launcher::SshServer(Arc::new(connection)));
}
