//! Looks up a path as another process sees it.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxFlags, makedev, open, openat2, statx};
use rustix::io::Errno;

use crate::helper::Lookup;
use crate::host_files::{NamedFile, host_proc};

/// Finds a file without opening it, so that devices and pipes are not affected.
const FIND: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// From a process and a path in its root directory to the file. It can wait for the server of a file system.
pub(in crate::enrich) const RESOLVE: Lookup<(u32, String), Option<NamedFile>> = Lookup {
    name: "path",
    run: |(pid, path)| {
        described(
            &find(&root_of(pid)?, &path, ResolveFlags::empty()).ok()?,
            None,
        )
    },
};

/// Looks for a path in the cache of the kernel, which never waits. The process has just used the path, so it is usually
/// there. Returns the first of these processes that is still running, and the file unless it needs [`RESOLVE`]: for a
/// symbolic link that is not cached, or before Linux 5.12.
pub(super) fn in_cache(pids: &[u32], path: &str) -> Option<(u32, Option<NamedFile>)> {
    let (pid, root) = pids.iter().find_map(|pid| Some((*pid, root_of(*pid)?)))?;
    let file = match find(
        &root,
        path,
        ResolveFlags::CACHED | ResolveFlags::NO_SYMLINKS,
    ) {
        Err(Errno::LOOP) => match find(&root, path, ResolveFlags::CACHED) {
            Err(Errno::AGAIN) => None,
            found => Some(described(&found.ok()?, None)?),
        },
        Err(Errno::INVAL) => None,
        found => Some(described(&found.ok()?, Some(path))?),
    };
    Some((pid, file))
}

fn root_of(pid: u32) -> Option<OwnedFd> {
    open(host_proc().join(format!("{pid}/root")), FIND, Mode::empty()).ok()
}

fn find(root: &OwnedFd, path: &str, flags: ResolveFlags) -> Result<OwnedFd, Errno> {
    openat2(
        root,
        path,
        FIND,
        Mode::empty(),
        ResolveFlags::IN_ROOT | flags,
    )
}

/// `without_links` is the path of the file, if it contains none.
fn described(file: &OwnedFd, without_links: Option<&str>) -> Option<NamedFile> {
    let path = match without_links {
        Some(path) => tiercel_detection::event::path::clean(path).into(),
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
