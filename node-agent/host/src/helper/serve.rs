//! The supervisor and the workers. The standard input of each is a socket to the agent.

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
use crate::seccomp;

/// The hidden command of the agent that calls [`serve`].
pub const COMMAND: &str = "helper";

/// The capabilities for reading the files of other users, and their processes in /proc.
pub const READING: CapabilitySet = CapabilitySet::DAC_READ_SEARCH.union(CapabilitySet::SYS_PTRACE);

/// What a helper process does, and so which privileges it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    /// Starts the workers.
    Supervisor,
    /// Reads files, and cannot start programs.
    Files,
    /// Starts programs in the root directory of the host, without capabilities.
    Names,
}

impl Role {
    /// Returns the command-line argument of this role, and the name of its process.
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

/// Returns the command that starts the agent's program as a child with this name. The child does not
/// inherit the agent's output, because a stuck process would keep that output open.
pub fn child_command(name: &CStr, arguments: &[&str], socket: OwnedFd) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(&*name.to_string_lossy()).args(arguments);
    command
        .stdin(socket)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

/// Prepares a process that [`child_command`] has started, and returns its socket to the agent.
pub fn become_child(name: &CStr) -> io::Result<UnixStream> {
    set_name(name)?;

    // Service managers and `pkill` send these signals to the children too, while the agent still
    // needs them.
    SigSet::from_iter([
        Signal::SIGHUP,
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGUSR1,
    ])
    .thread_block()?;

    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Runs until the agent closes the socket. This is the main function of a helper process: it drops
/// the privileges that its role does not need, and then serves the requests of the agent.
///
/// # Errors
/// If the privileges cannot be dropped, or the agent has exited.
pub fn serve(role: Role, lookups: &[&dyn AnyLookup]) -> anyhow::Result<()> {
    let (_, process_name) = role.names();
    let socket = become_child(process_name)?;

    // Each role keeps only the capabilities that it needs.
    match role {
        Role::Supervisor => keep_only(READING | CapabilitySet::SYS_CHROOT)?,
        Role::Files => {
            keep_only(READING)?;
            let starts_programs = false;
            seccomp::restrict(starts_programs);
        }
        Role::Names => {
            enter_host();
            keep_only(CapabilitySet::empty())?;
        }
    }

    // The kernel kills this process when its parent exits.
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    if role == Role::Supervisor {
        supervise(&socket)
    } else {
        answer(&socket, lookups)
    }
}

/// The main loop of a worker: sends an empty message to show that it is ready, and then answers one
/// request after the other.
pub(super) fn answer(socket: &UnixStream, lookups: &[&dyn AnyLookup]) -> anyhow::Result<()> {
    send(socket, &[])?;
    loop {
        let message = receive(socket)?;
        let (name, request) = postcard::take_from_bytes::<&str>(&message)?;
        let lookup = lookups
            .iter()
            .find(|lookup| lookup.name() == name)
            .context("unknown lookup")?;
        send(socket, &lookup.answer(request)?)?;
    }
}

/// The main loop of the supervisor: sends its process ID, and then starts a worker for each
/// request. A request is one byte with the role, and carries the socket for the new worker.
fn supervise(socket: &UnixStream) -> anyhow::Result<()> {
    send(socket, &postcard::to_stdvec(&own_host_pid())?)?;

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
            // The agent has closed the socket.
            return Ok(());
        };

        let role = if role == [Role::Names as u8] {
            Role::Names
        } else {
            Role::Files
        };

        // If the worker cannot be started, its socket is closed, and the agent notices that.
        if let Some(socket) = sockets.next()
            && let Ok(mut worker) = role.command(socket).spawn()
        {
            // The thread reaps the worker when it exits.
            drop(std::thread::Builder::new().spawn(move || worker.wait()));
        }
    }
}

/// Drops all capabilities except `kept`.
pub fn keep_only(kept: CapabilitySet) -> io::Result<()> {
    let held = capabilities(None)?;
    let own = held.permitted & kept;
    set_no_new_privs(true)?;

    // If the agent does not run as root, the workers get their capabilities through the inheritable
    // set, so that set is not cleared.
    let sets = CapabilitySets {
        effective: own,
        permitted: own,
        inheritable: held.inheritable & own,
    };
    Ok(set_capabilities(None, sets)?)
}
