//! The agent's connections to the supervisor and to workers. Each message is its length in four bytes, then its content.

use std::io::{self, IoSlice, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use rustix::net::{RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, recv, sendmsg};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AnyLookup, Lookup, Role, serve};

/// A process starts within milliseconds, unless the machine is overloaded.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The agent detects nothing before the supervisor has started, so it can wait longer.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Above the limits of the account files of the host.
const MESSAGE_BYTES_MAX: u32 = 128 << 20;

static SUPERVISOR: OnceLock<Supervisor> = OnceLock::new();

/// The process that starts workers. It exits with the agent, and they exit with it.
#[derive(Debug)]
pub(crate) struct Supervisor {
    process: Mutex<Child>,
    socket: UnixStream,
    /// Its process ID on the host.
    pub(crate) pid: u32,
}

impl Supervisor {
    /// Must be called before the agent drops its privileges.
    pub(super) fn start() -> io::Result<()> {
        let (socket, theirs) = UnixStream::pair()?;
        let process = Role::Supervisor
            .command(OwnedFd::from(theirs))
            .spawn()?
            .into();
        socket.set_read_timeout(Some(SUPERVISOR_TIMEOUT))?;
        let pid = postcard::from_bytes(&receive(&socket)?).map_err(io::Error::other)?;
        SUPERVISOR.get_or_init(|| Self {
            process,
            socket,
            pid,
        });
        Ok(())
    }

    pub(crate) fn get() -> Option<&'static Self> {
        SUPERVISOR.get()
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(
            self.process
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .try_wait(),
            Ok(None)
        )
    }
}

/// A process that answers one request after the other. It exits when this is dropped.
#[derive(Debug)]
pub(crate) struct Worker(UnixStream);

impl Worker {
    /// Returns when it is ready.
    pub(crate) fn start(role: Role) -> io::Result<Self> {
        let supervisor = Supervisor::get().ok_or(io::ErrorKind::NotConnected)?;
        let (ours, theirs) = UnixStream::pair()?;
        let descriptors = [theirs.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        sendmsg(
            &supervisor.socket,
            &[IoSlice::new(&[role as u8])],
            &mut control,
            flags,
        )?;
        drop(theirs);
        Self::when_ready(ours)
    }

    /// Starts a thread instead of a process. If it gets stuck in the kernel, the agent cannot exit completely.
    pub(super) fn start_thread(lookups: &'static [&dyn AnyLookup]) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        std::thread::Builder::new()
            .name("lookups".to_owned())
            .spawn(move || serve::answer(&theirs, lookups))?;
        Self::when_ready(ours)
    }

    fn when_ready(ours: UnixStream) -> io::Result<Self> {
        ours.set_read_timeout(Some(START_TIMEOUT))?;
        ours.set_write_timeout(Some(START_TIMEOUT))?;
        receive(&ours).map(|_| Self(ours))
    }

    /// Returns the answer, and how long the lookup itself has taken.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] after the timeout. The worker cannot be used after any error.
    pub(crate) fn call<Q, A>(
        &self,
        lookup: &Lookup<Q, A>,
        request: &Q,
        timeout: Duration,
    ) -> io::Result<(A, Duration)>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        send(
            &self.0,
            &postcard::to_stdvec(&(lookup.name, request)).map_err(io::Error::other)?,
        )?;
        self.0.set_read_timeout(Some(timeout))?;
        postcard::from_bytes(&receive(&self.0)?).map_err(io::Error::other)
    }

    /// Returns whether it has neither answered nor exited since a call timed out.
    pub(super) fn is_stuck(&self) -> bool {
        recv(&self.0, &mut [0; 1], RecvFlags::DONTWAIT | RecvFlags::PEEK)
            .is_err_and(|error| error == rustix::io::Errno::AGAIN)
    }
}

pub(super) fn send(mut socket: &UnixStream, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_ne_bytes(), message].concat())
}

pub(super) fn receive(mut socket: &UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut message = vec![0; u32::from_ne_bytes(length).min(MESSAGE_BYTES_MAX) as usize];
    socket.read_exact(&mut message).map(|()| message)
}
