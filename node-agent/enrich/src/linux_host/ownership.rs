//! Checks who owns a path, for files that the kernel didn't describe: scripts, and the executables
//! of processes whose exec wasn't captured.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, Mode, ResolveFlags, Statx, StatxFlags, statx};
use rustix::io::Errno;
use tiercel_agent_host::helper::Lookup;

use super::resolve::{open_in_root, open_root};
use super::scan::nanoseconds;
use crate::host::Ownership;

/// Matches `OWNERSHIP_STEPS_MAX` in the BPF programs.
const DEPTH_MAX: usize = 32;

/// Checks a path within a process's root directory. This can block on a network filesystem.
pub(crate) const OWNERSHIP: Lookup<(u32, String), Option<Ownership>> = Lookup {
    name: "ownership",
    run: |(pid, path)| check(&open_root(pid)?, &path, ResolveFlags::empty()).ok(),
};

/// Checks a path without blocking. Returns the first of `pids` that is still running, and a result
/// that is `None` if the caller must fall back to [`OWNERSHIP`].
pub(super) fn try_cached(pids: &[u32], path: &str) -> Option<(u32, Option<Ownership>)> {
    let (pid, root) = pids.iter().find_map(|pid| Some((*pid, open_root(*pid)?)))?;
    Some((pid, check(&root, path, ResolveFlags::CACHED).ok()))
}

fn check(root: &OwnedFd, path: &str, flags: ResolveFlags) -> Result<Ownership, Errno> {
    let status = |path: &str| {
        let found = open_in_root(root, path, flags).and_then(|file| {
            let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
            statx(file, "", flags, StatxFlags::BASIC_STATS)
        });
        match found {
            Err(Errno::NOENT) => Ok(None),
            found => found.map(Some),
        }
    };

    let file = status(path)?;
    let mut root_owned = file.as_ref().is_none_or(is_root_owned);
    for (depth, (slash, _)) in path.match_indices('/').enumerate() {
        root_owned = root_owned
            && depth < DEPTH_MAX
            && status(tiercel_alert::truncate(path, slash + 1))?
                .as_ref()
                .is_none_or(is_root_owned);
    }

    Ok(Ownership {
        root_owned,
        inode: file.map(|file| file.stx_ino),
        changed_ns: file.map(|file| nanoseconds(file.stx_ctime)),
    })
}

/// A group may write to a sticky directory, such as `/nix/store`, because it can't replace root's
/// files there.
fn is_root_owned(status: &Statx) -> bool {
    let mode = Mode::from_raw_mode(status.stx_mode.into());
    status.stx_uid == 0
        && !mode.contains(Mode::WOTH)
        && (!mode.contains(Mode::WGRP) || mode.contains(Mode::SVTX))
}
