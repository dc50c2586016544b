//! Paths of cgroups, found by their IDs.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::kernel_event::Text;

/// Limit of directories that one search reads: far more than a node has, and a few milliseconds of
/// work.
const DIRECTORIES_MAX: usize = 20_000;

/// Limit of cached paths; the cache is cleared when it is exceeded. Only cgroups with dropped
/// events are looked up.
const NAMES_MAX: usize = 1_024;

/// Resolves cgroup IDs to paths in the unified hierarchy.
#[derive(Debug, Default)]
pub(super) struct CgroupNames {
    root: Option<PathBuf>,
    known: BTreeMap<u64, Option<Text>>,
}

impl CgroupNames {
    /// Finds the mount point of the unified hierarchy.
    pub(super) fn new() -> Self {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let root = mounts.lines().find_map(|line| {
            let mut words = line.split(' ').skip(1);
            let directory = words.next()?;
            let kind = words.next()?;
            (kind == "cgroup2").then(|| PathBuf::from(directory))
        });
        Self {
            root,
            known: BTreeMap::new(),
        }
    }

    /// Looks up the paths of all cgroups that are not cached yet, in one search. A cgroup that has
    /// been removed is cached without a path.
    pub(super) fn look_up(&mut self, ids: impl IntoIterator<Item = u64>) {
        let mut missing: Vec<u64> = ids
            .into_iter()
            .filter(|id| !self.known.contains_key(id))
            .collect();
        if missing.is_empty() {
            return;
        }

        if self.known.len() + missing.len() > NAMES_MAX {
            self.known.clear();
        }
        let found = match &self.root {
            Some(root) => search(root, &missing),
            None => BTreeMap::new(),
        };
        missing.sort_unstable();
        self.known
            .extend(missing.into_iter().map(|id| (id, found.get(&id).cloned())));
    }

    /// Returns the path below the root of the hierarchy, if it was found.
    pub(super) fn path_of(&self, id: u64) -> Option<Text> {
        self.known.get(&id).cloned().flatten()
    }
}

/// Searches the cgroup hierarchy breadth first; returns the path of each ID that was found.
fn search(root: &Path, ids: &[u64]) -> BTreeMap<u64, Text> {
    let mut found = BTreeMap::new();
    let mut queue = VecDeque::from([root.to_owned()]);
    let mut seen = 0;

    while let Some(directory) = queue.pop_front() {
        seen += 1;
        if seen > DIRECTORIES_MAX || found.len() == ids.len() {
            break;
        }

        // The ID of a cgroup is the inode number of its directory.
        if let Ok(metadata) = fs::metadata(&directory)
            && ids.contains(&metadata.ino())
        {
            let below = directory.strip_prefix(root).unwrap_or(&directory);
            found.insert(metadata.ino(), format!("/{}", below.display()).into());
        }

        let entries = fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .filter_map(Result::ok);
        let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        queue.extend(directories.map(|entry| entry.path()));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_is_found_by_inode_number() {
        let root = tempfile::tempdir().unwrap();
        let inner = root.path().join("system.slice/web.service");
        fs::create_dir_all(&inner).unwrap();
        let id = fs::metadata(&inner).unwrap().ino();
        let mut names = CgroupNames {
            root: Some(root.path().to_owned()),
            known: BTreeMap::new(),
        };
        names.look_up([id, 1]);
        assert_eq!(
            names.path_of(id).as_deref(),
            Some("/system.slice/web.service")
        );
        assert_eq!(names.path_of(1), None);
    }
}
