//! Selects a process's cgroup from `/proc/PID/cgroup` the same way that the BPF programs do.
//!
//! A process has one cgroup per hierarchy, and a container runtime may have moved the process in
//! only some of the hierarchies. In addition, `/proc` shows paths relative to the reader's cgroup
//! namespace: a containerized agent sees its own cgroup as `/` and others as `/../NAME`.

use std::cmp::Reverse;
use std::fs;
use std::iter::zip;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use procfs::{FromRead, ProcessCGroup, ProcessCGroups};
use rustc_hash::FxHashMap;
use tiercel_agent_host::host_files::{host_path, host_proc, nested_pid_namespace};
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::ID_LENGTH;

/// The cgroup v2 hierarchy ID.
const UNIFIED_HIERARCHY_ID: u32 = 0;

/// The path components of a cgroup namespace's root, by hierarchy ID.
type NamespaceRoots = FxHashMap<u32, Vec<String>>;

/// The roots of the agent's cgroup namespace. Empty if the agent runs in the host's namespace.
static NAMESPACE_ROOTS: LazyLock<NamespaceRoots> = LazyLock::new(find_namespace_roots);

/// The init process's cgroups if the node is itself a container; otherwise empty.
static NESTED_INIT_CGROUPS: LazyLock<Vec<ProcessCGroup>> =
    LazyLock::new(|| nested_pid_namespace().map_or_else(Vec::new, |_| read_cgroups("1")));

/// Ranks cgroups by how likely they are to belong to a container. Earlier fields take precedence.
/// Keep the order in sync with `cgroup_rank` in `ebpf/src/bpf/text.h`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The last path component is long enough to contain a container ID.
    has_room_for_id: bool,
    /// Runtimes use the cgroup v1 freezer to pause containers, and systemd leaves it alone.
    is_freezer: bool,
    is_unified: bool,
    depth: usize,
    hierarchy: Reverse<u32>,
}

/// Parses the contents of `/proc/PID/cgroup` and returns the path with the highest [`Rank`].
pub fn select(text: &str) -> Text {
    select_within(text, &NAMESPACE_ROOTS, &NESTED_INIT_CGROUPS)
}

fn select_within(text: &str, roots: &NamespaceRoots, nested_init: &[ProcessCGroup]) -> Text {
    // If the node is itself a container, every path starts with that container's cgroup, and every
    // process would appear to be containerized. Strip the prefix shared with init's cgroup.
    let init_prefix_len = |group: &ProcessCGroup, names: &[&str]| {
        let init_names = nested_init
            .iter()
            .find(|init| init.hierarchy == group.hierarchy)
            .map_or_else(Vec::new, |init| absolute_components(init, roots));
        zip(names, init_names)
            .take_while(|(name, init_name)| *name == init_name)
            .count()
    };

    let groups = parse(text);
    let best = groups
        .iter()
        .filter_map(|group| {
            let mut names = absolute_components(group, roots);
            let rank = rank(group, &names);
            names.drain(..init_prefix_len(group, &names));
            let is_root = names.iter().all(|name| *name == "..");
            (!is_root).then_some((rank, names))
        })
        .max();

    let (_, names) = best.unzip();
    format!("/{}", names.unwrap_or_default().join("/")).into()
}

fn parse(text: &str) -> Vec<ProcessCGroup> {
    ProcessCGroups::from_read(text.as_bytes()).map_or_else(|_| Vec::new(), |groups| groups.0)
}

/// Returns a cgroup's path components relative to the hierarchy root. If the agent's namespace root
/// is unknown, returns the components as `/proc` shows them, which may start with `..`.
fn absolute_components<'a>(group: &'a ProcessCGroup, roots: &'a NamespaceRoots) -> Vec<&'a str> {
    let Some(root) = roots.get(&group.hierarchy) else {
        return path_components(group).collect();
    };

    let mut names: Vec<&str> = root.iter().map(String::as_str).collect();
    for name in path_components(group) {
        if name == ".." {
            names.pop();
        } else {
            names.push(name);
        }
    }
    names
}

fn path_components(group: &ProcessCGroup) -> impl Iterator<Item = &str> {
    group.pathname.split('/').filter(|name| !name.is_empty())
}

fn rank(group: &ProcessCGroup, names: &[&str]) -> Rank {
    Rank {
        has_room_for_id: names.last().is_some_and(|name| name.len() >= ID_LENGTH),
        is_freezer: group.controllers.iter().any(|name| name == "freezer"),
        is_unified: group.hierarchy == UNIFIED_HIERARCHY_ID,
        depth: names.len(),
        hierarchy: Reverse(group.hierarchy),
    }
}

/// Finds the roots of the agent's cgroup namespace in the host's `/sys/fs/cgroup`.
fn find_namespace_roots() -> NamespaceRoots {
    let own_groups = read_cgroups("self");
    read_cgroups("1")
        .iter()
        .filter_map(|init| {
            let own = own_groups
                .iter()
                .find(|own| own.hierarchy == init.hierarchy)?;
            Some((init.hierarchy, find_namespace_root(init, own)?))
        })
        .collect()
}

fn read_cgroups(process: &str) -> Vec<ProcessCGroup> {
    let file = host_proc().join(process).join("cgroup");
    parse(&fs::read_to_string(file).unwrap_or_default())
}

/// Finds the agent's namespace root in one hierarchy, given init's cgroup and the agent's own.
fn find_namespace_root(init: &ProcessCGroup, own: &ProcessCGroup) -> Option<Vec<String>> {
    // The relative path to init's cgroup passes through the hierarchy root, so its number of `..`
    // components is the depth of the namespace root.
    let root_depth = path_components(init).filter(|name| *name == "..").count();
    if root_depth == 0 {
        return None;
    }

    let own_depth = root_depth + path_components(own).count();
    let mut names = find_own_cgroup(&mount_point(own)?, own_depth)?;
    names.truncate(root_depth);
    Some(names)
}

/// Returns the host mount point for a cgroup's hierarchy.
fn mount_point(group: &ProcessCGroup) -> Option<PathBuf> {
    let directories = match group.controllers.first() {
        Some(controller) => vec![controller.trim_start_matches("name=")],
        None => vec!["", "unified"],
    };
    directories
        .into_iter()
        .map(|name| host_path(&Path::new("/sys/fs/cgroup").join(name).join("cgroup.procs")))
        .find(|procs_file| procs_file.exists())
        .and_then(|procs_file| Some(procs_file.parent()?.to_owned()))
}

/// Searches for this process in the cgroups `depth` levels under `directory`. Returns the matching
/// cgroup's path components.
fn find_own_cgroup(directory: &Path, depth: usize) -> Option<Vec<String>> {
    if depth == 0 {
        let processes = fs::read_to_string(directory.join("cgroup.procs")).ok()?;
        let own_pid = std::process::id().to_string();
        return processes.lines().any(|pid| pid == own_pid).then(Vec::new);
    }

    fs::read_dir(directory)
        .ok()?
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .find_map(|entry| {
            let mut names = find_own_cgroup(&entry.path(), depth - 1)?;
            names.insert(0, entry.file_name().to_string_lossy().into_owned());
            Some(names)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `%` stands for a container ID, and spaces stand for newlines.
    #[track_caller]
    fn check(lines: &str, roots: &NamespaceRoots, expected: &str) {
        let id = "5e".repeat(32);
        let text = lines.replace('%', &id).replace(' ', "\n");
        assert_eq!(select_within(&text, roots, &[]).replace(&id, "%"), expected);
    }

    #[test]
    fn selects_hierarchy_that_identifies_container() {
        for (lines, expected) in [
            (
                "0::/system.slice/cron.service",
                "/system.slice/cron.service",
            ),
            ("4:pids:/user.slice/a 0::/user.slice", "/user.slice"),
            ("9:pids:/ 0::/", "/"),
            ("", "/"),
            // The runtime only moved the process in cgroup v1.
            ("4:pids:/docker/% 0::/system.slice/a.service", "/docker/%"),
            ("6:freezer:/ns/web 0::/system.slice/a.service", "/ns/web"),
            // Another program manages one of the controllers.
            ("4:memory:/docker/% 1:cpuset:/nomad/shared", "/docker/%"),
            // A rootless runtime can only use systemd's hierarchies.
            ("4:pids:/user.slice 1:name=systemd:/a/%", "/a/%"),
            ("6:freezer:/user/ann 0::/libpod-%.scope", "/libpod-%.scope"),
            ("4:pids:/ 1:name=systemd:/lxc/web", "/lxc/web"),
            // Ties go to the deeper cgroup, then to the lower hierarchy ID.
            ("9:pids:/p/q 4:memory:/m/n 1:cpu,cpuacct:/c", "/m/n"),
        ] {
            check(lines, &NamespaceRoots::default(), expected);
        }
    }

    #[test]
    fn paths_in_a_cgroup_namespace_become_absolute() {
        let root = ["kubepods", "pod1", "agent"].map(String::from).to_vec();
        let roots = NamespaceRoots::from_iter([(UNIFIED_HIERARCHY_ID, root)]);

        check("0::/", &roots, "/kubepods/pod1/agent");
        check("0::/../%", &roots, "/kubepods/pod1/%");
        check("0::/../../../init.scope", &roots, "/init.scope");
        check("0::/../../..", &roots, "/");

        // The path still contains the ID when the namespace root is unknown.
        check("4:pids:/../.. 3:cpu:/../%", &roots, "/../%");
    }

    #[test]
    fn strips_nested_node_prefix() {
        let init = parse("0::/docker/node/init.scope");
        let select = |text| select_within(text, &NamespaceRoots::default(), &init);

        assert_eq!(&*select("0::/docker/node/kubelet/pod"), "/kubelet/pod");
        assert_eq!(&*select("0::/docker/node/init.scope"), "/");
    }

    #[test]
    fn ignores_nested_node_cgroup() {
        let node = format!("/docker/{}", "5e".repeat(32));
        let init = parse(&format!("6:freezer:{node}\n4:pids:{node}"));
        let service = format!("6:freezer:{node}/kubelet\n4:pids:{node}");

        let selected = select_within(&service, &NamespaceRoots::default(), &init);

        assert_eq!(&*selected, "/kubelet");
    }
}
