//! Freezes and kills cgroups (v2 only). Processes are never moved between cgroups, because their
//! sockets wouldn't move with them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use tiercel_agent_host::host_files::cgroup_roots;

/// The maximum number of cgroups to visit in a subtree.
const DESCENDANTS_MAX: usize = 16_384;

/// The directory of the node's root cgroup.
#[derive(Debug)]
pub(super) struct CgroupRoot(PathBuf);

/// Identifies a cgroup. Paths can be reused, but inodes can't.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cgroup {
    /// Relative to the root.
    path: PathBuf,
    inode: u64,
}

impl CgroupRoot {
    /// Finds a writable cgroup v2 mount.
    pub(super) fn find() -> Option<Self> {
        let is_writable =
            |root: &PathBuf| access(root.join("cgroup.procs"), Access::WRITE_OK).is_ok();
        cgroup_roots().find(is_writable).map(Self)
    }

    /// Looks up a non-root cgroup by path, such as `/system.slice/a.scope`. Returns `None` for a
    /// path that was truncated to fit in a kernel event.
    pub(super) fn cgroup(&self, path: &str) -> Option<Cgroup> {
        let path = PathBuf::from(path.strip_prefix('/').filter(|rest| !rest.is_empty())?);
        if !path
            .components()
            .all(|component| matches!(component, Component::Normal(_)))
        {
            return None;
        }
        let inode = fs::metadata(self.0.join(&path)).ok()?.ino();
        Some(Cgroup { path, inode })
    }

    fn file(&self, cgroup: &Cgroup, name: &str) -> PathBuf {
        self.0.join(&cgroup.path).join(name)
    }

    pub(super) fn open(&self, cgroup: &Cgroup) -> io::Result<File> {
        File::open(self.0.join(&cgroup.path))
    }

    /// Returns whether the cgroup or its descendants contain any processes.
    pub(super) fn is_populated(&self, cgroup: &Cgroup) -> bool {
        self.has_event(cgroup, "populated 1")
    }

    pub(super) fn has_finished_freezing(&self, cgroup: &Cgroup) -> bool {
        self.has_event(cgroup, "frozen 1")
    }

    fn has_event(&self, cgroup: &Cgroup, event: &str) -> bool {
        let events = fs::read_to_string(self.file(cgroup, "cgroup.events"));
        events.is_ok_and(|events| events.lines().any(|line| line == event))
            && self.exists(cgroup).unwrap_or(true)
    }

    fn exists(&self, cgroup: &Cgroup) -> io::Result<bool> {
        match fs::metadata(self.0.join(&cgroup.path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            result => Ok(result?.ino() == cgroup.inode),
        }
    }

    pub(super) fn is_frozen(&self, cgroup: &Cgroup) -> bool {
        fs::read(self.file(cgroup, "cgroup.freeze")).is_ok_and(|state| state == b"1\n")
    }

    /// `cgroup.kill` was added in Linux 5.14.
    pub(super) fn can_kill(&self, cgroup: &Cgroup) -> bool {
        self.file(cgroup, "cgroup.kill").exists()
    }

    /// Returns whether the kernel supports `cgroup.kill`, judging by the existing cgroups.
    pub(super) fn supports_kill(&self) -> bool {
        let mut children = subdirectories(&self.0).peekable();
        children.peek().is_none() || children.any(|child| child.join("cgroup.kill").exists())
    }

    /// Returns the PIDs in a cgroup and its descendants.
    pub(super) fn pids(&self, cgroup: &Cgroup) -> BTreeSet<u32> {
        subtree(self.0.join(&cgroup.path))
            .flat_map(|directory| own_pids(&directory))
            .collect()
    }

    /// Returns the non-root cgroups that these processes are in. `/proc/PID/cgroup` would be
    /// relative to the agent's cgroup namespace.
    pub(super) fn containing(&self, pids: &BTreeSet<u32>) -> Vec<Cgroup> {
        subtree(self.0.clone())
            .filter(|directory| !own_pids(directory).is_disjoint(pids))
            .filter_map(|directory| {
                let path = directory.strip_prefix(&self.0).ok()?.to_str()?;
                self.cgroup(&format!("/{path}"))
            })
            .collect()
    }

    pub(super) fn kill(&self, cgroup: &Cgroup) -> io::Result<()> {
        self.write(cgroup, "cgroup.kill", "1")
    }

    pub(super) fn freeze(&self, cgroup: &Cgroup) -> io::Result<()> {
        self.write(cgroup, "cgroup.freeze", "1")
    }

    pub(super) fn thaw(&self, cgroup: &Cgroup) -> io::Result<()> {
        self.write(cgroup, "cgroup.freeze", "0")
    }

    /// Writes a control file. This is a no-op if the cgroup no longer exists.
    fn write(&self, cgroup: &Cgroup, name: &str, value: &str) -> io::Result<()> {
        if !self.exists(cgroup)? {
            return Ok(());
        }

        match fs::write(self.file(cgroup, name), value) {
            Err(error) if self.exists(cgroup)? => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn own_pids(directory: &Path) -> BTreeSet<u32> {
    let procs = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    procs.lines().filter_map(|pid| pid.parse().ok()).collect()
}

fn subtree(root: PathBuf) -> impl Iterator<Item = PathBuf> {
    let mut pending = vec![root];
    let next = move || {
        let directory = pending.pop()?;
        pending.extend(subdirectories(&directory));
        Some(directory)
    };
    std::iter::from_fn(next).take(DESCENDANTS_MAX)
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}
