//! Finds the node's cgroup v2 root.

use std::fs;
use std::path::{Path, PathBuf};

use super::{host_proc, nested_pid_namespace};

/// Returns the paths through which this process can reach the node's root cgroup.
///
/// In a container, `/sys/fs/cgroup` is often just the container's own cgroup. Attaching BPF
/// programs there would succeed, but they would miss every process outside the container.
pub fn cgroup_roots() -> impl Iterator<Item = PathBuf> {
    let init = host_proc().join("1");
    // Every cgroup except the kernel's root cgroup has a `cgroup.type` file. If the node is itself
    // a container, we want the root that the node's init sees instead.
    let is_root = |directory: &PathBuf| !directory.join("cgroup.type").exists();
    let is_nested = nested_pid_namespace().is_some();

    let init_mounts = cgroup_mounts(&init).filter(move |directory| is_nested || is_root(directory));
    let own_mounts = cgroup_mounts(Path::new("/proc/self")).filter(is_root);
    init_mounts
        .chain(own_mounts)
        .filter(|directory| directory.join("cgroup.controllers").exists())
}

/// Returns the paths of a process's cgroup v2 mounts.
fn cgroup_mounts(proc_directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let mounts = fs::read_to_string(proc_directory.join("mounts")).unwrap_or_default();
    let mut directories = Vec::new();
    for line in mounts.lines() {
        if let [_, directory, "cgroup2", ..] = Vec::from_iter(line.split(' '))[..] {
            directories.push(
                proc_directory
                    .join("root")
                    .join(directory.trim_start_matches('/')),
            );
        }
    }

    // Descendant cgroups may be mounted too, at longer paths, so list the shortest paths first.
    directories.sort_by_key(|directory| directory.as_os_str().len());
    directories.into_iter()
}
