//! Looks up a path as another process sees it.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, StatxFlags, makedev, open, openat2, statx};
use rustix::io::Errno;
use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::{NamedFile, host_proc};

/// Flags that find a file without opening it, so that devices and pipes are not affected.
const FIND: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// Given a process ID and a path in the root directory of that process, returns the file. This
/// lookup can block on the server of a network file system.
pub(crate) const RESOLVE: Lookup<(u32, String), Option<NamedFile>> = Lookup {
    name: "path",
    run: |(pid, path)| {
        let file = find(&root_of(pid)?, &path, ResolveFlags::empty()).ok()?;
        described(&file, None)
    },
};

/// Looks for a path in the cache of the kernel, which never blocks. A process has just used the
/// path, so it is usually cached.
///
/// Returns the first of `pids` that is still running, and the file as that process sees it. The
/// file is `None` if it needs [`RESOLVE`]: for a symbolic link that is not cached, or before Linux
/// 5.12.
pub(super) fn in_cache(pids: &[u32], path: &str) -> Option<(u32, Option<NamedFile>)> {
    let (pid, root) = pids.iter().find_map(|pid| Some((*pid, root_of(*pid)?)))?;

    let without_links = ResolveFlags::CACHED | ResolveFlags::NO_SYMLINKS;
    let file = match find(&root, path, without_links) {
        // The path contains a symbolic link.
        Err(Errno::LOOP) => match find(&root, path, ResolveFlags::CACHED) {
            Err(Errno::AGAIN) => None,
            found => Some(described(&found.ok()?, None)?),
        },
        // The kernel does not support `RESOLVE_CACHED`.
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

/// Returns the path, device and inode number of an open file. `without_links` is the path by which
/// the file was found, if that path contains no symbolic link.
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
