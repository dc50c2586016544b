//! Freezes and kills cgroups of version 2. No process is ever moved, because its sockets would stay behind.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use tiercel_agent_host::host_files::cgroup_roots;

/// Limit for the cgroups that are searched for the processes below one cgroup.
const DESCENDANTS_MAX: usize = 1_024;

/// The directory of the cgroup that contains all processes of the node.
#[derive(Debug)]
pub(super) struct CgroupRoot(PathBuf);

/// One cgroup. Another one can have the same path later, but not the same inode.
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

    /// Returns the cgroup with a path such as `/system.slice/a.scope`, if it exists and is not the root.
    /// A path that was too long for an event has lost its beginning, and names nothing.
    pub(super) fn cgroup(&self, path: &str) -> Option<Cgroup> {
        let path = PathBuf::from(path.strip_prefix('/').filter(|it| !it.is_empty())?);
        if !path
            .components()
            .all(|it| matches!(it, Component::Normal(_)))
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

    /// Returns whether any process is in the cgroup or below it.
    pub(super) fn is_populated(&self, cgroup: &Cgroup) -> bool {
        let events = fs::read_to_string(self.file(cgroup, "cgroup.events"));
        events.is_ok_and(|events| events.lines().any(|line| line == "populated 1"))
    }

    pub(super) fn is_frozen(&self, cgroup: &Cgroup) -> bool {
        fs::read(self.file(cgroup, "cgroup.freeze")).is_ok_and(|state| state == b"1\n")
    }

    /// Linux 5.14 has added `cgroup.kill`.
    pub(super) fn can_kill(&self, cgroup: &Cgroup) -> bool {
        self.file(cgroup, "cgroup.kill").exists()
    }

    /// Returns whether the kernel can kill cgroups, as far as an existing one shows that.
    pub(super) fn can_kill_any(&self) -> bool {
        let mut children = subdirectories(&self.0).peekable();
        children.peek().is_none() || children.any(|child| child.join("cgroup.kill").exists())
    }

    /// Returns the processes in a cgroup and below it.
    pub(super) fn pids(&self, cgroup: &Cgroup) -> Vec<u32> {
        let mut directories = vec![self.0.join(&cgroup.path)];
        let mut pids = Vec::new();
        for _ in 0..DESCENDANTS_MAX {
            let Some(directory) = directories.pop() else {
                break;
            };
            let listed = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
            pids.extend(listed.lines().filter_map(|pid| pid.parse::<u32>().ok()));
            directories.extend(subdirectories(&directory));
        }
        pids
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

    /// A cgroup that no longer exists needs no change, so that is no error.
    fn write(&self, cgroup: &Cgroup, name: &str, value: &str) -> io::Result<()> {
        let exists = || match fs::metadata(self.0.join(&cgroup.path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            found => Ok::<_, io::Error>(found?.ino() == cgroup.inode),
        };
        if !exists()? {
            return Ok(());
        }

        match fs::write(self.file(cgroup, name), value) {
            Err(error) if exists()? => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}
