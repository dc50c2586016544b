//! Looks up a path as another process sees it.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxFlags, makedev, open, openat2, statx};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::{NamedFile, host_proc};
use tiercel_detection::event::Process;

use crate::parameters::pids_sharing_mounts;

/// `O_PATH` locates a file without really opening it, so it has no side effects on devices or
/// pipes.
const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// Resolves a path within a process's root directory. This can block on a network filesystem.
pub(crate) const RESOLVE: Lookup<(u32, String), Option<NamedFile>> = Lookup {
    name: "path",
    run: |(pid, path)| {
        let file = open_in_root(&open_root(pid)?, &path, ResolveFlags::empty()).ok()?;
        identify_file(&file, None)
    },
};

/// What is at a path now. A symbolic link isn't followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileStatus {
    /// `changed_micros` is the ctime, which only the kernel sets.
    Present {
        inode: u64,
        changed_micros: u64,
    },
    Missing,
    Unknown,
}

type InspectRequest = (Vec<u32>, Vec<String>);

pub(crate) const INSPECT: Lookup<InspectRequest, Option<Vec<FileStatus>>> = Lookup {
    name: "file_status",
    run: |(pids, paths)| {
        let root = pids.into_iter().find_map(open_root)?;
        Some(paths.iter().map(|path| inspect(&root, path)).collect())
    },
};

/// Returns the status of each path, as seen by the first of `pids` whose root directory is
/// accessible.
pub fn inspect_files(pids: &[u32], paths: Vec<String>) -> Vec<FileStatus> {
    let unknown = vec![FileStatus::Unknown; paths.len()];
    let found = pids
        .first()
        .and_then(|subject| INSPECT.call(*subject, (pids.to_vec(), paths)));
    found.flatten().unwrap_or(unknown)
}

fn inspect(root: &OwnedFd, path: &str) -> FileStatus {
    let flags = PATH_ONLY | OFlags::NOFOLLOW;
    let status =
        openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT).and_then(|file| {
            statx(
                file,
                "",
                AtFlags::EMPTY_PATH,
                StatxFlags::INO | StatxFlags::CTIME,
            )
        });
    match status {
        Ok(status) => {
            let seconds = u64::try_from(status.stx_ctime.tv_sec).unwrap_or_default();
            let micros = u64::from(status.stx_ctime.tv_nsec) / 1_000;
            FileStatus::Present {
                inode: status.stx_ino,
                changed_micros: seconds.saturating_mul(1_000_000).saturating_add(micros),
            }
        }
        Err(Errno::NOENT | Errno::NOTDIR) => FileStatus::Missing,
        Err(_) => FileStatus::Unknown,
    }
}

/// Resolves a path using only the kernel's dentry cache, which never blocks. A process just used
/// the path, so this is usually a cache hit.
///
/// Returns the first of `pids` that is still running, and the file as that process sees it. The
/// file is `None` if the caller must fall back to [`RESOLVE`], either because of an uncached
/// symlink or because the kernel is older than 5.12.
pub(super) fn try_cached(pids: &[u32], path: &str) -> Option<(u32, Option<NamedFile>)> {
    let (pid, root) = pids.iter().find_map(|pid| Some((*pid, open_root(*pid)?)))?;

    let no_symlinks = ResolveFlags::CACHED | ResolveFlags::NO_SYMLINKS;
    let file = match open_in_root(&root, path, no_symlinks) {
        // The path contains a symlink.
        Err(Errno::LOOP) => match open_in_root(&root, path, ResolveFlags::CACHED) {
            Err(Errno::AGAIN) => None,
            found => Some(identify_file(&found.ok()?, None)?),
        },
        // The kernel does not support `RESOLVE_CACHED`.
        Err(Errno::INVAL) => None,
        found => Some(identify_file(&found.ok()?, Some(path))?),
    };
    Some((pid, file))
}

/// The root directory of a process's mount namespace.
#[derive(Debug)]
pub struct ProcessRoot(OwnedFd);

impl ProcessRoot {
    /// Returns `None` if the process and all of its ancestors in that namespace have exited.
    pub fn open(process: &Process, lineage: &[Arc<Process>]) -> Option<Self> {
        let pids = pids_sharing_mounts(process, lineage);
        pids.into_iter().find_map(open_root).map(Self)
    }

    /// Returns whether a recently used path no longer exists. Never blocks, and always returns false
    /// before Linux 5.12.
    pub fn lacks(&self, path: &str) -> bool {
        // Some filesystems, such as tmpfs, don't cache missing names.
        let result = open_in_root(&self.0, path, ResolveFlags::CACHED);
        matches!(result, Err(Errno::NOENT | Errno::AGAIN))
    }
}

pub(super) fn open_root(pid: u32) -> Option<OwnedFd> {
    open(
        host_proc().join(format!("{pid}/root")),
        PATH_ONLY,
        Mode::empty(),
    )
    .ok()
}

pub(super) fn open_in_root(
    root: &OwnedFd,
    path: &str,
    flags: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    openat2(
        root,
        path,
        PATH_ONLY,
        Mode::empty(),
        ResolveFlags::IN_ROOT | flags,
    )
}

/// Returns an open file's path, device and inode number. `literal_path` is the path used to open
/// it, if that path contains no symlinks.
fn identify_file(file: &OwnedFd, literal_path: Option<&str>) -> Option<NamedFile> {
    let path = match literal_path {
        Some(path) => tiercel_detection::event::path::normalize(path).into(),
        None => fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
            .ok()?
            .to_string_lossy()
            .into(),
    };

    let status = statx(
        file,
        "",
        AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC,
        StatxFlags::INO,
    )
    .ok()?;
    Some(NamedFile {
        path,
        device: makedev(status.stx_dev_major, status.stx_dev_minor),
        inode: status.stx_ino,
    })
}
