//! Resolves cgroup IDs to paths.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::kernel_event::Text;

/// Maximum number of directories to visit per search. This is far more than the number of cgroups
/// on a node, and a search takes a few milliseconds.
const DIRECTORIES_MAX: usize = 20_000;

/// The cache size above which all paths are evicted except the ones being looked up. Only cgroups
/// with dropped events are looked up.
const CACHED_PATHS_MAX: usize = 1_024;

/// A cache of cgroup paths in the unified hierarchy, keyed by ID.
#[derive(Debug, Default)]
pub(super) struct CgroupPaths {
    root: Option<PathBuf>,
    cache: BTreeMap<u64, Option<Text>>,
}

impl CgroupPaths {
    /// Creates an empty cache and locates the unified hierarchy's mount point.
    pub(super) fn new() -> Self {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let root = mounts.lines().find_map(|line| {
            let mut fields = line.split(' ').skip(1);
            let directory = fields.next()?;
            let filesystem_type = fields.next()?;
            (filesystem_type == "cgroup2").then(|| PathBuf::from(directory))
        });
        Self {
            root,
            cache: BTreeMap::new(),
        }
    }

    /// Resolves the uncached cgroups among `ids` in a single search. Cgroups that aren't found,
    /// such as deleted ones, are cached without a path.
    pub(super) fn resolve(&mut self, ids: impl IntoIterator<Item = u64>) {
        let ids = BTreeSet::from_iter(ids);
        let missing: Vec<u64> = ids
            .iter()
            .copied()
            .filter(|id| !self.cache.contains_key(id))
            .collect();
        if missing.is_empty() {
            return;
        }

        if self.cache.len() + missing.len() > CACHED_PATHS_MAX {
            self.cache.retain(|id, _| ids.contains(id));
        }
        let found = match &self.root {
            Some(root) => search(root, &missing),
            None => BTreeMap::new(),
        };
        self.cache
            .extend(missing.into_iter().map(|id| (id, found.get(&id).cloned())));
    }

    /// Returns a cgroup's cached path, relative to the hierarchy root.
    pub(super) fn get(&self, id: u64) -> Option<Text> {
        self.cache.get(&id).cloned().flatten()
    }
}

/// Searches the cgroup hierarchy breadth-first and returns the path for each ID found.
fn search(root: &Path, ids: &[u64]) -> BTreeMap<u64, Text> {
    let mut found = BTreeMap::new();
    let mut queue = VecDeque::from([root.to_owned()]);
    let mut visited = 0;

    while let Some(directory) = queue.pop_front() {
        visited += 1;
        if visited > DIRECTORIES_MAX || found.len() == ids.len() {
            break;
        }

        // A cgroup's ID is its directory's inode number.
        if let Ok(metadata) = fs::metadata(&directory)
            && ids.contains(&metadata.ino())
        {
            let relative = directory.strip_prefix(root).unwrap_or(&directory);
            found.insert(metadata.ino(), format!("/{}", relative.display()).into());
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
        let mut paths = CgroupPaths {
            root: Some(root.path().to_owned()),
            cache: BTreeMap::new(),
        };
        paths.resolve([id, 1]);
        assert_eq!(paths.get(id).as_deref(), Some("/system.slice/web.service"));
        assert_eq!(paths.get(1), None);
    }

    #[test]
    fn eviction_keeps_the_requested_paths() {
        let mut paths = CgroupPaths::default();
        let ids = 1..=CACHED_PATHS_MAX as u64;
        paths.cache.extend(ids.map(|id| (id, Some("/web".into()))));

        paths.resolve([1, u64::MAX]);

        assert_eq!(paths.get(1).as_deref(), Some("/web"));
        assert_eq!(paths.get(2), None);
    }
}
