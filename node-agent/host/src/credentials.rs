//! Opens files with a monitored process's permissions.
//!
//! A process chooses its script's path, and can replace any file that it owns with a symlink. If
//! the agent opened such a path as root, it would reveal files that the process can't read.
//! Instead, a short-lived thread assumes the process's credentials, so that the kernel checks every
//! directory, symlink and ACL on the way.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::thread;

use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use procfs::FromRead as _;
use procfs::process::Status;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, fstatfs, openat2};
use rustix::thread::{CapabilitySet, set_thread_groups};
use serde::{Deserialize, Serialize};
use tiercel_detection::event::Process;

use crate::helper::drop_capabilities_except;
use crate::host_files::{HOST_USER_NAMESPACE, host_proc};

/// Magic numbers for procfs and sysfs, where reads can block or have side effects.
const KERNEL_FILESYSTEMS: [u64; 2] = [0x9fa0, 0x6265_6572];

/// A process's credentials at the time of an event. Its current credentials can't be trusted,
/// because it may have executed a setuid program since then.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Credentials {
    uid: u32,
    gid: u32,
    can_read_any_file: bool,
    pid: i64,
    parent_pid: i64,
}

impl Credentials {
    pub fn of(process: &Process) -> Self {
        let has_capability = CapabilitySet::from_bits_retain(process.capabilities.effective)
            .intersects(CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH);
        Self {
            uid: process.user.id,
            gid: process.group.id,
            // Any user can gain capabilities by creating a user namespace.
            can_read_any_file: has_capability && process.user_namespace == HOST_USER_NAMESPACE,
            pid: process.pid,
            parent_pid: process.parent_pid,
        }
    }

    /// Opens a regular file for reading. `path` and its symlinks are resolved within `root`.
    pub fn open(&self, root: &OwnedFd, path: &str) -> io::Result<File> {
        self.run(|| {
            // `O_PATH` has no side effects on devices or pipes.
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            let within_root = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
            reopen_regular_file(&openat2(root, path, flags, Mode::empty(), within_root)?)
        })
    }

    /// Opens a regular file for reading, given an `O_PATH` descriptor.
    pub fn reopen(&self, located: &OwnedFd) -> io::Result<File> {
        self.run(|| reopen_regular_file(located))
    }

    fn run(&self, open: impl FnOnce() -> io::Result<File> + Send) -> io::Result<File> {
        if self.can_read_any_file {
            return open();
        }

        // Credentials are per-thread, so there is nothing to restore afterward.
        thread::scope(|scope| {
            let assume_and_open = || self.assume().and_then(|()| open());
            let thread = thread::Builder::new().spawn_scoped(scope, assume_and_open)?;
            thread.join().expect("panics abort the process")
        })
    }

    /// Permanently switches the calling thread to these credentials.
    fn assume(&self) -> io::Result<()> {
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));
        let has_groups = set_thread_groups(&self.supplementary_groups()).is_ok();
        setfsgid(gid);
        setfsuid(uid);

        // These calls never report errors, but they return the previous ID.
        if !has_groups || setfsgid(gid) != gid || setfsuid(uid) != uid {
            return Err(io::Error::other(
                "failed to switch to the process's user; grant the SETUID and SETGID capabilities",
            ));
        }
        drop_capabilities_except(CapabilitySet::empty())
    }

    /// Events don't include supplementary groups, so they are read from the process or, if it has
    /// exited, from its parent. A process that now runs as another user or group is ignored.
    fn supplementary_groups(&self) -> Vec<rustix::fs::Gid> {
        let status = [self.pid, self.parent_pid]
            .into_iter()
            .filter_map(|pid| Status::from_file(host_proc().join(format!("{pid}/status"))).ok())
            .find(|status| status.euid == self.uid && status.egid == self.gid);

        let groups = status.map(|status| status.groups).unwrap_or_default();
        groups.into_iter().map(rustix::fs::Gid::from_raw).collect()
    }
}

/// Like [`Credentials::reopen`], but with the calling thread's permissions. Use it only for a file
/// that the kernel identified, such as `/proc/PID/exe`.
pub fn reopen_regular_file(located: &OwnedFd) -> io::Result<File> {
    let is_file = FileType::from_raw_mode(fstat(located)?.st_mode).is_file();
    let filesystem = u64::try_from(fstatfs(located)?.f_type).unwrap_or_default();
    if !is_file || KERNEL_FILESYSTEMS.contains(&filesystem) {
        return Err(io::Error::other("not a regular file"));
    }
    File::open(format!("/proc/self/fd/{}", located.as_raw_fd()))
}
