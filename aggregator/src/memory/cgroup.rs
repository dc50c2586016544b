//! Finds the memory limit that a container runtime or systemd has set for this process.

use std::fs::read_to_string;
use std::path::Path;

/// cgroup v1 reports a number close to `i64::MAX` if there is no limit.
const UNLIMITED_BYTES_MIN: u64 = 1 << 60;

/// Returns the lowest limit of this process's cgroup and its ancestors, in bytes.
pub(super) fn memory_limit() -> Option<u64> {
    let memberships = read_to_string("/proc/self/cgroup").ok()?;
    let root = Path::new("/sys/fs/cgroup");
    memberships
        .lines()
        .filter_map(|line| lowest_limit(root, line))
        .min()
}

/// Returns the limit for one line of `/proc/self/cgroup`.
fn lowest_limit(root: &Path, membership: &str) -> Option<u64> {
    let (_id, membership) = membership.split_once(':')?;
    let (controller, cgroup) = membership.split_once(":/")?;
    let file = match controller {
        "" => "memory.max",
        "memory" => "memory.limit_in_bytes",
        _ => return None,
    };

    // A container may see its own cgroup as the root, in which case only the last ancestor exists.
    Path::new(cgroup)
        .ancestors()
        .filter_map(|cgroup| read_to_string(root.join(controller).join(cgroup).join(file)).ok())
        .filter_map(|text| text.trim().parse().ok())
        .filter(|bytes| *bytes < UNLIMITED_BYTES_MIN)
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(membership: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, value) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{value}\n")).unwrap();
        }
        lowest_limit(root.path(), membership)
    }

    #[test]
    fn finds_the_limit_of_a_container() {
        assert_eq!(limit("0::/", &[("memory.max", "7")]), Some(7));
        let v1 = [("memory/memory.limit_in_bytes", "7")];
        assert_eq!(limit("4:memory:/kubepods/pod/abc", &v1), Some(7));
    }

    #[test]
    fn lower_limit_of_an_ancestor_applies() {
        let files = [("a/memory.max", "7"), ("a/b/memory.max", "9")];
        assert_eq!(limit("0::/a/b", &files), Some(7));
    }

    #[test]
    fn unlimited_cgroup_has_no_limit() {
        assert_eq!(limit("0::/", &[("memory.max", "max")]), None);
        let v1 = [("memory/memory.limit_in_bytes", "9223372036854771712")];
        assert_eq!(limit("4:memory:/", &v1), None);
    }
}
