//! Entry points for the helper processes: the lookup workers and the supervisor that starts them.
//! In each process, stdin is a socket connected to the agent.

use std::ffi::CStr;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use nix::sys::signal::{SigSet, Signal};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_name, set_no_new_privs,
};

use super::lookup::AnyLookup;
use super::message::{receive, send};
use crate::host_files::{enter_host, own_host_pid};
use crate::{memory, seccomp};

/// The hidden agent subcommand that calls [`serve`].
pub const COMMAND: &str = "helper";

/// The capabilities needed to read other users' files and `/proc` entries, and to open files with
/// a process's [`Credentials`](crate::credentials::Credentials).
pub const READ_CAPABILITIES: CapabilitySet = CapabilitySet::DAC_READ_SEARCH
    .union(CapabilitySet::SYS_PTRACE)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SETGID);

/// A helper process's role, which determines its privileges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    /// Starts the workers.
    Supervisor,
    /// Reads files. Cannot execute programs.
    Files,
    /// Resolves user and group names by running `getent` in the host's root filesystem, without
    /// capabilities.
    Names,
}

impl Role {
    /// Returns the role's command-line argument and process name.
    fn names(self) -> (&'static str, &'static CStr) {
        match self {
            Self::Supervisor => ("supervisor", c"tiercel-helper"),
            Self::Files => ("files", c"tiercel-files"),
            Self::Names => ("names", c"tiercel-names"),
        }
    }

    /// Returns the command that starts a process in this role.
    pub(super) fn command(self, socket: OwnedFd) -> Command {
        let (argument, name) = self.names();
        child_command(name, &[COMMAND, argument], socket)
    }
}

/// Returns a command that runs the agent binary as a child named `name`. The child doesn't inherit
/// stdout or stderr, because a stuck process would hold them open.
pub fn child_command(name: &CStr, arguments: &[&str], socket: OwnedFd) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(&*name.to_string_lossy()).args(arguments);
    command
        .stdin(socket)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

/// Initializes a process started by [`child_command`] and returns its socket to the agent.
pub fn init_child(name: &CStr) -> io::Result<UnixStream> {
    set_name(name)?;

    // Block these signals because service managers and `pkill` also send them to the agent's
    // children, which must keep running as long as the agent needs them.
    SigSet::from_iter([
        Signal::SIGHUP,
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGUSR1,
    ])
    .thread_block()?;

    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// The entry point of a helper process. Drops the privileges that `role` doesn't need, then serves
/// requests until the agent closes the socket.
///
/// # Errors
/// Fails if privileges can't be dropped or the agent has exited.
pub fn serve(role: Role, lookups: &[&dyn AnyLookup]) -> anyhow::Result<()> {
    let (_, process_name) = role.names();
    let socket = init_child(process_name)?;
    memory::trim_heap();
    memory::release_startup_code();

    match role {
        Role::Supervisor => {
            drop_capabilities_except(READ_CAPABILITIES | CapabilitySet::SYS_CHROOT)?
        }
        Role::Files => {
            drop_capabilities_except(READ_CAPABILITIES)?;
            let allow_exec = false;
            seccomp::restrict(allow_exec);
        }
        Role::Names => {
            enter_host();
            drop_capabilities_except(CapabilitySet::empty())?;
        }
    }

    // The kernel kills this process when its parent exits.
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    if role == Role::Supervisor {
        supervise(&socket)
    } else {
        serve_lookups(&socket, lookups)
    }
}

/// The worker's main loop. Sends an empty message to signal readiness, then handles requests one at
/// a time.
pub(super) fn serve_lookups(socket: &UnixStream, lookups: &[&dyn AnyLookup]) -> anyhow::Result<()> {
    send(socket, &[])?;
    loop {
        let message = receive(socket)?;
        let (name, request) = postcard::take_from_bytes::<&str>(&message)?;
        let lookup = lookups
            .iter()
            .find(|lookup| lookup.name() == name)
            .context("unknown lookup")?;
        send(socket, &lookup.handle(request)?)?;
    }
}

/// The supervisor's main loop. Sends its PID, then spawns a worker for each request. A request is a
/// single role byte, with the worker's socket attached as ancillary data.
fn supervise(socket: &UnixStream) -> anyhow::Result<()> {
    send(socket, &postcard::to_vec(&own_host_pid())?)?;

    loop {
        let mut role = [0];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(
            socket,
            &mut [IoSliceMut::new(&mut role)],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )?;
        let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = control.drain().next() else {
            // The agent closed the socket.
            return Ok(());
        };

        let role = if role == [Role::Names as u8] {
            Role::Names
        } else {
            Role::Files
        };

        // If the spawn fails, the agent sees the worker's socket close.
        if let Some(socket) = sockets.next()
            && let Ok(mut worker) = role.command(socket).spawn()
        {
            // The thread reaps the worker when it exits.
            drop(std::thread::Builder::new().spawn(move || worker.wait()));
        }
    }
}

/// Drops all capabilities except `keep`, and sets `no_new_privs`.
pub fn drop_capabilities_except(keep: CapabilitySet) -> io::Result<()> {
    let current = capabilities(None)?;
    let retained = current.permitted & keep;
    set_no_new_privs(true)?;

    // Don't clear the inheritable set. Workers get their capabilities from it when the agent isn't
    // running as root.
    let sets = CapabilitySets {
        effective: retained,
        permitted: retained,
        inheritable: current.inheritable & retained,
    };
    Ok(set_capabilities(None, sets)?)
}
