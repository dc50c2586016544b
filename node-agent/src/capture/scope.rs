//! Capture scope: the host, a cgroup, or a process with its descendants.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};

/// Processes to capture.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Scope {
    /// All processes of the host.
    #[default]
    Host,
    /// Processes in this cgroup v2 directory and below.
    Cgroup(PathBuf),
    /// This process and its descendants, even after their parents have exited.
    ProcessTree(u32),
}

/// The scope is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ScopeError {
    /// The cgroup does not exist or cannot be read.
    #[error("failed to read the cgroup {path}")]
    Cgroup {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The directory is not in a cgroup v2 hierarchy.
    #[error("{0} is not a cgroup v2 directory; see /proc/mounts for the mount point of cgroup2")]
    NotUnified(PathBuf),
}

/// A cgroup as the BPF programs compare it: by its ID and its depth below the mount point.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CgroupScope {
    pub(super) id: u64,
    pub(super) level: u32,
}

impl CgroupScope {
    /// Returns the ID (inode number) and the depth of a cgroup v2 directory.
    pub(super) fn find(path: &Path) -> Result<Self, ScopeError> {
        let failed = |source| ScopeError::Cgroup {
            path: path.to_owned(),
            source,
        };
        let directory = path.canonicalize().map_err(failed)?;
        if !is_unified(&directory).map_err(failed)? {
            return Err(ScopeError::NotUnified(path.to_owned()));
        }

        let id = directory.metadata().map_err(failed)?.ino();
        let above = directory
            .ancestors()
            .skip(1)
            .take_while(|parent| is_unified(parent).unwrap_or(false))
            .count();
        Ok(Self {
            id,
            level: u32::try_from(above).unwrap_or(u32::MAX),
        })
    }
}

fn is_unified(path: &Path) -> io::Result<bool> {
    Ok(statfs(path)?.filesystem_type() == CGROUP2_SUPER_MAGIC)
}

/// Returns a process and its running descendants.
pub(super) fn descendants_of(root: u32) -> BTreeSet<u32> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for (pid, parent) in crate::host_files::parents() {
        children.entry(parent).or_default().push(pid);
    }

    let mut found = BTreeSet::from([root]);
    let mut unvisited = vec![root];
    while let Some(pid) = unvisited.pop() {
        for child in children.get(&pid).into_iter().flatten() {
            if found.insert(*child) {
                unvisited.push(*child);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_outside_cgroups_is_rejected() {
        assert!(matches!(
            CgroupScope::find(Path::new("/tmp")),
            Err(ScopeError::NotUnified(_))
        ));
        assert!(matches!(
            CgroupScope::find(Path::new("/no/such/place")),
            Err(ScopeError::Cgroup { .. })
        ));
    }

    #[test]
    fn descendants_include_children_but_not_parents() {
        let mut child = std::process::Command::new("sleep")
            .arg("5")
            .spawn()
            .unwrap();
        let own = std::process::id();
        let found = descendants_of(own);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(found.contains(&own) && found.contains(&child.id()));
        assert!(!found.contains(&1));
    }
}
