//! Capture scope: the host, a cgroup, or a process with its descendants.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};

/// Processes to capture.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Scope {
    /// All processes on the host.
    #[default]
    Host,
    /// Processes in this cgroup v2 directory and its descendants.
    Cgroup(PathBuf),
    /// This process and its descendants, even after their parents have exited.
    ProcessTree(u32),
}

impl Scope {
    /// Returns whether the cgroup at `path` could be in scope. Only a cgroup scope excludes
    /// anything. `path` is relative to the cgroup mount point, which isn't known here, so this
    /// matches on a suffix of the scope's directory.
    pub fn may_include_cgroup(&self, path: &str) -> bool {
        let Self::Cgroup(directory) = self else {
            return true;
        };
        let mut ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        ancestors.any(|ancestor| !ancestor.as_os_str().is_empty() && directory.ends_with(ancestor))
    }
}

/// The scope is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ScopeError {
    /// The cgroup does not exist or cannot be read.
    #[error("failed to read cgroup {path}")]
    Cgroup {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The directory is not in a cgroup v2 hierarchy.
    #[error("{0} is not a cgroup v2 directory; check /proc/mounts for the cgroup2 mount point")]
    NotCgroupV2(PathBuf),
}

/// Returns the ID of a cgroup v2 directory, which is its inode number.
pub(super) fn cgroup_id(path: &Path) -> Result<u64, ScopeError> {
    let cgroup_error = |source| ScopeError::Cgroup {
        path: path.to_owned(),
        source,
    };

    let filesystem = statfs(path).map_err(|errno| cgroup_error(errno.into()))?;
    if filesystem.filesystem_type() != CGROUP2_SUPER_MAGIC {
        return Err(ScopeError::NotCgroupV2(path.to_owned()));
    }
    Ok(path.metadata().map_err(cgroup_error)?.ino())
}

/// Returns a process and its running descendants.
pub(super) fn process_tree(root: u32) -> BTreeSet<u32> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for (pid, parent) in tiercel_agent_host::host_files::parents() {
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
    fn rejects_non_cgroup_paths() {
        assert!(matches!(
            cgroup_id(Path::new("/tmp")),
            Err(ScopeError::NotCgroupV2(_))
        ));
        assert!(matches!(
            cgroup_id(Path::new("/no/such/place")),
            Err(ScopeError::Cgroup { .. })
        ));
    }

    #[test]
    fn descendants_include_children_but_not_parents() {
        let mut child = std::process::Command::new("sleep")
            .arg("5")
            .spawn()
            .unwrap();
        let own_pid = std::process::id();
        let found = process_tree(own_pid);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(found.contains(&own_pid) && found.contains(&child.id()));
        assert!(!found.contains(&1));
    }
}
