//! Decides which login, scheduled job or service is behind each process.
//!
//! People silence the alerts of an origin, so an intruder would like to pass as another origin.
//! Therefore a process inherits its origin at the fork, and nothing that a process can change about
//! itself counts: not its environment, name, session, parent or cgroup. A new origin begins only
//! here:
//!
//! | where | new origin |
//! |---|---|
//! | a child of init executes its program | a service, or the job of a timer |
//! | a scheduler of root executes a command | a job |
//! | a process of root sets its login user, or an SSH server of root executes a command | a login |
//! | any process executes tmux or screen | a session that the logins of its user share |

mod names;
mod programs;

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_agent_capture::kernel_event::{Address, Exec};
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{INIT_PID, Launcher, Origin, Process, SshConnection, User};

use super::host::Host;
pub(super) use names::address_list;

const ROOT_UID: u32 = 0;

/// The login user of a process that belongs to no login.
const NO_LOGIN_UID: u32 = u32::MAX;

/// The name of the shared session below the service manager of a user.
const USER_MANAGER: &str = "systemd --user";

/// The program that a process ran before an exec.
#[derive(Debug)]
pub(super) struct PreviousProgram {
    exe_path: Text,
    /// Whether the process had executed no program since its fork.
    is_fork: bool,
    /// The user who has executed the next program, if that program is setuid and so hides this user.
    hidden_user: Option<Arc<User>>,
}

impl PreviousProgram {
    /// Takes note of the program of a process that is about to execute another one.
    pub(super) fn of(process: &Process) -> Self {
        Self {
            exe_path: process.exe_path.clone(),
            is_fork: process.exec_count == 0,
            hidden_user: None,
        }
    }

    /// Like [`Self::of`], for an exec that was captured.
    pub(super) fn before(exec: &Exec, process: &Process) -> Self {
        Self {
            hidden_user: exec.exe_privileged.then(|| process.user.clone()),
            ..Self::of(process)
        }
    }
}

/// Sets the origin of a new process, given the process that has forked it.
pub(super) fn inherit(child: &mut Process, creator: &Process) {
    child.origin = creator.origin.clone();
    child.launcher = match &creator.launcher {
        _ if creator.key.pid == INIT_PID => Some(Launcher::Init),
        Some(Launcher::Init) => None,
        launcher => launcher.clone(),
    };
}

/// Sets the origin of a process whose fork was not captured. Only its current parent is known,
/// which is init for an orphan.
pub(super) fn adopt(process: &mut Process, parent: Option<&Process>) {
    if let Some(parent) = parent {
        inherit(process, parent);
    }
    note_new_login_user(process, parent);
}

/// Sets the origin of a process that was read from `/proc`, such as one that is older than the
/// agent.
pub(super) fn reconstruct(process: &mut Process, parent: Option<&Process>, host: &mut dyn Host) {
    if process.key.pid == INIT_PID {
        let name = process.name.clone();
        return set(process, Origin::Service { name, entry: None });
    }
    if let Some(parent) = parent {
        inherit(process, parent);
    }

    // An SSH server has closed its standard input by now, but it still has the connection.
    if process.container.is_none()
        && may_accept_logins(process)
        && let Some(client) = host.ssh_client(process.key.pid)
    {
        accept_connection(process, client);
    }
    note_new_login_user(process, parent);

    // A process with the program of its parent is a plain fork. A child of init never is.
    let previous = PreviousProgram {
        exe_path: parent.map_or_else(Text::default, |parent| parent.exe_path.clone()),
        is_fork: true,
        hidden_user: None,
    };
    if previous.exe_path != process.exe_path || process.launcher == Some(Launcher::Init) {
        update_after_exec(process, &previous, host);
    }
}

/// Sets the login user of a process. The effective user must still be the previous one.
pub(super) fn set_login_user(process: &mut Process, login_user: Arc<User>) {
    // The kernel lets every process without a login user choose one, so only root is believed.
    if login_user.id != process.login_user.id && process.user.id == ROOT_UID {
        begin_login(process, login_user.clone());
    }
    process.login_user = login_user;
}

/// Updates the origin of a process that has executed a program.
pub(super) fn update_after_exec(
    process: &mut Process,
    previous: &PreviousProgram,
    host: &mut dyn Host,
) {
    let user = previous
        .hidden_user
        .as_ref()
        .unwrap_or(&process.user)
        .clone();

    match process.launcher.take() {
        Some(Launcher::Init) => begin_service(process, host),
        Some(Launcher::Scheduler) => {
            let (user, name) = (user.clone(), names::job(process));
            set(process, Origin::Job { user, name });
        }
        // OpenSSH 9.8 and later consists of several programs.
        Some(server @ Launcher::SshServer(_)) if programs::is_ssh_server(&process.exe_path) => {
            process.launcher = Some(server);
        }
        // Without `pam_loginuid`, the login begins only now.
        Some(Launcher::SshServer(connection))
            if !is_login_of(process, &connection) && !is_authentication_helper(process) =>
        {
            let user = user.clone();
            set(process, Origin::RemoteLogin { user, connection });
        }
        Some(Launcher::SshServer(_)) => {}
        None => note_entry(process, previous),
    }

    if let Some(program) = programs::terminal_multiplexer(&process.exe_path) {
        share_session(process, program, user);
    } else if may_start_jobs(process) {
        process.launcher = Some(Launcher::Scheduler);
    }
}

/// Takes note of the client after the exec of an SSH server. OpenSSH executes a program for each
/// connection, with the socket as standard input.
pub(super) fn note_ssh_client(process: &mut Process, exec: &Exec) {
    if may_accept_logins(process)
        && let Some(descriptors) = &exec.descriptors
        && let Some(standard_input) = &descriptors.sockets[0]
        && let Some(Address::Ip(client, 1..)) = standard_input.remote
    {
        accept_connection(process, client);
    }
}

fn set(process: &mut Process, origin: Origin) {
    process.origin = Some(Arc::new(origin));
}

fn is_login(process: &Process) -> bool {
    process.origin.as_deref().is_some_and(Origin::is_login)
}

fn is_login_of(process: &Process, accepted: &SshConnection) -> bool {
    matches!(
        process.origin.as_deref(),
        Some(Origin::RemoteLogin { connection, .. }) if **connection == *accepted
    )
}

/// Returns whether a child of an SSH server is a helper such as `unix_chkpwd`. The shell of a login
/// leads a session, even if root logs in.
fn is_authentication_helper(process: &Process) -> bool {
    process.user.id == ROOT_UID && process.session_id != process.virtual_pid
}

/// Begins a login if a process has another login user than its parent, and root has set it.
fn note_new_login_user(process: &mut Process, parent: Option<&Process>) {
    let is_set_by_root = parent.is_none_or(|parent| {
        parent.user.id == ROOT_UID && parent.login_user.id != process.login_user.id
    });
    if is_set_by_root {
        begin_login(process, process.login_user.clone());
    }
}

/// Handles a process of root that has set its login user, which is what `pam_loginuid` does.
fn begin_login(process: &mut Process, user: Arc<User>) {
    if user.id == NO_LOGIN_UID {
        return;
    }

    match &process.launcher {
        Some(Launcher::SshServer(connection)) => {
            let connection = connection.clone();
            set(process, Origin::RemoteLogin { user, connection });
        }
        // Schedulers set the login user too, but their job begins with its command.
        Some(Launcher::Scheduler) => {}
        // A process that already belongs to a login stays in it. Otherwise root could hide the
        // address of its login by setting another login user.
        _ if is_login(process) => {}
        Some(Launcher::Init) | None => {
            let name = names::local_login(process);
            set(process, Origin::LocalLogin { user, name });
        }
    }
}

/// Handles a child of init that has executed a program.
fn begin_service(process: &mut Process, host: &mut dyn Host) {
    let unit = names::service_unit(&process.cgroup).map(Text::from);
    let user = process.user.clone();

    // systemd executes a helper before the program of the service. Other init systems run scripts.
    let is_preparing = unit.is_none() || programs::is_systemd_executor(&process.exe_path);
    if is_preparing && user.id == ROOT_UID {
        process.launcher = Some(Launcher::Init);
    }

    let origin = match unit {
        // Each login of the user can start units there, with any name.
        Some(_) if is_managed_by_user(&process.cgroup) => {
            let program = USER_MANAGER.into();
            Origin::SharedSession { user, program }
        }
        _ if is_login(process) => return,
        Some(unit) => match names::timer_unit(&unit).filter(|timer| host.has_unit(timer)) {
            Some(name) => Origin::Job { user, name },
            None => Origin::Service {
                name: names::bounded(&unit),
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
    set(process, origin);
}

/// Records the first program that a server has started on the way to this process.
fn note_entry(process: &mut Process, previous: &PreviousProgram) {
    let Some(Origin::Service { name, entry: None }) = process.origin.as_deref() else {
        return;
    };

    // Two programs are the server itself, and so are no entry: the program that a start script
    // runs, and the program of a server that executes itself again.
    let is_started_by_server = previous.is_fork
        && previous.exe_path != process.exe_path
        && !programs::starts_servers(&previous.exe_path)
        && !programs::is_ssh_server(&process.exe_path);
    if is_started_by_server {
        let name = name.clone();
        let entry = Some(names::entry(process));
        set(process, Origin::Service { name, entry });
    }
}

/// Handles the start of tmux or screen. Every login of the user can attach to it later, even if a
/// job or a service has started it.
fn share_session(process: &mut Process, program: &str, started_by: Arc<User>) {
    let user_of_origin = process.origin.as_deref().and_then(Origin::user);
    let user = user_of_origin.cloned().unwrap_or(started_by);
    let program = program.into();

    process.launcher = None;
    set(process, Origin::SharedSession { user, program });
}

/// Returns whether the commands of a process are scheduled jobs. A scheduler that somebody has
/// started in a login stays a part of that login.
fn may_start_jobs(process: &Process) -> bool {
    process.user.id == ROOT_UID && programs::is_scheduler(&process.exe_path) && !is_login(process)
}

/// Returns whether a process is an SSH server that has no connection yet. An administrator can
/// restart the server in a login, but only the installed server counts there.
fn may_accept_logins(process: &Process) -> bool {
    process.user.id == ROOT_UID
        && programs::is_ssh_server(&process.exe_path)
        && !matches!(process.launcher, Some(Launcher::SshServer(_)))
        && (programs::is_installed(&process.exe_path) || !is_login(process))
}

fn accept_connection(process: &mut Process, client: IpAddr) {
    let connection = SshConnection {
        address: client.to_canonical().to_string().into(),
        server: process.key,
    };
    process.launcher = Some(Launcher::SshServer(Arc::new(connection)));
}
