//! Finds the root of cgroup v2 of the node.

use std::fs;
use std::path::{Path, PathBuf};

use super::{host_proc, nested_pid_namespace};

/// Returns the paths at which this process finds the cgroup that contains all processes of the node.
///
/// In a container, `/sys/fs/cgroup` is often only the cgroup of that container. BPF programs could
/// be attached to that cgroup without an error, but would see no process outside the container.
pub fn cgroup_roots() -> impl Iterator<Item = PathBuf> {
    let init = host_proc().join("1");
    // Every cgroup has the file `cgroup.type`, except for the kernel's root cgroup. On a node that
    // is itself a container, the wanted cgroup is a different one: the root that the node's init
    // sees.
    let is_root = |directory: &PathBuf| !directory.join("cgroup.type").exists();
    let is_nested = nested_pid_namespace().is_some();

    let of_init = cgroup_mounts(&init).filter(move |directory| is_nested || is_root(directory));
    let own = cgroup_mounts(Path::new("/proc/self")).filter(is_root);
    of_init
        .chain(own)
        .filter(|directory| directory.join("cgroup.controllers").exists())
}

/// Returns paths to the mounts of cgroup v2 that a process has, given its directory in /proc.
fn cgroup_mounts(process: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let mounts = fs::read_to_string(process.join("mounts")).unwrap_or_default();
    let mut directories = Vec::new();
    for line in mounts.lines() {
        if let [_, directory, "cgroup2", ..] = Vec::from_iter(line.split(' '))[..] {
            directories.push(process.join("root").join(directory.trim_start_matches('/')));
        }
    }

    // A cgroup further down can be mounted too, which makes a longer path.
    directories.sort_by_key(|directory| directory.as_os_str().len());
    directories.into_iter()
}
