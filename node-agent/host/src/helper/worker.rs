//! The agent's connections to the lookup workers and to the supervisor that starts them.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, recv, sendmsg};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::lookup::{AnyLookup, Lookup};
use super::message::{receive, send};
use super::serve::{self, Role};

/// How long to wait for a new worker. Startup takes milliseconds unless the machine is overloaded.
const WORKER_START_TIMEOUT: Duration = Duration::from_secs(1);

/// Longer than [`WORKER_START_TIMEOUT`], because the supervisor starts before capture does, so
/// waiting doesn't delay any events.
const SUPERVISOR_START_TIMEOUT: Duration = Duration::from_secs(10);

static SUPERVISOR: OnceLock<Supervisor> = OnceLock::new();

/// The process that starts workers. It exits with the agent, and the workers exit with it.
#[derive(Debug)]
pub struct Supervisor {
    process: Mutex<Child>,
    socket: UnixStream,
    /// The supervisor's host PID.
    pub pid: u32,
}

impl Supervisor {
    /// Starts the supervisor. Must be called before the agent drops its privileges.
    pub(super) fn start() -> io::Result<()> {
        let (socket, theirs) = UnixStream::pair()?;
        let process = Role::Supervisor
            .command(OwnedFd::from(theirs))
            .spawn()?
            .into();

        socket.set_read_timeout(Some(SUPERVISOR_START_TIMEOUT))?;
        let pid = postcard::from_bytes(&receive(&socket)?).map_err(io::Error::other)?;
        SUPERVISOR.get_or_init(|| Self {
            process,
            socket,
            pid,
        });
        Ok(())
    }

    pub fn get() -> Option<&'static Self> {
        SUPERVISOR.get()
    }

    pub(super) fn is_running(&self) -> bool {
        let mut process = self.process.lock();
        matches!(process.try_wait(), Ok(None))
    }
}

/// A connection to a worker process, which handles one request at a time and exits when the
/// connection is dropped.
#[derive(Debug)]
pub struct Worker(UnixStream);

impl Worker {
    /// Asks the supervisor to start a worker, and waits until the worker is ready.
    pub fn start(role: Role) -> io::Result<Self> {
        let worker = Self::request(role)?;
        worker.wait_until_ready().map(|()| worker)
    }

    /// Asks the supervisor to start a worker, without waiting for it.
    pub(super) fn request(role: Role) -> io::Result<Self> {
        let supervisor = Supervisor::get().ok_or(io::ErrorKind::NotConnected)?;
        let (ours, theirs) = UnixStream::pair()?;

        // Send the role byte along with the worker's end of the socket pair.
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
        Ok(Self(ours))
    }

    /// Starts a thread instead of a process. If the thread gets stuck in the kernel, the agent
    /// cannot exit completely.
    pub(super) fn start_thread(lookups: &'static [&dyn AnyLookup]) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        std::thread::Builder::new()
            .name("lookups".to_owned())
            .spawn(move || serve::serve_lookups(&theirs, lookups))?;

        let worker = Self(ours);
        worker.wait_until_ready().map(|()| worker)
    }

    pub(super) fn wait_until_ready(&self) -> io::Result<()> {
        self.0.set_read_timeout(Some(WORKER_START_TIMEOUT))?;
        self.0.set_write_timeout(Some(WORKER_START_TIMEOUT))?;
        receive(&self.0).map(drop)
    }

    /// Runs a lookup and returns the response and the time spent in the worker.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] on timeout. Any error leaves the worker unusable.
    pub fn call<Req, Resp>(
        &self,
        lookup: &Lookup<Req, Resp>,
        request: &Req,
        timeout: Duration,
    ) -> io::Result<(Resp, Duration)>
    where
        Req: Serialize,
        Resp: DeserializeOwned,
    {
        let message = postcard::to_vec(&(lookup.name, request)).map_err(io::Error::other)?;
        send(&self.0, &message)?;

        self.0.set_read_timeout(Some(timeout))?;
        postcard::from_bytes(&receive(&self.0)?).map_err(io::Error::other)
    }

    /// Returns whether the worker has neither responded nor exited since a call timed out.
    pub fn is_stuck(&self) -> bool {
        recv(&self.0, &mut [0; 1], RecvFlags::DONTWAIT | RecvFlags::PEEK)
            .is_err_and(|error| error == rustix::io::Errno::AGAIN)
    }
}
