//! Selects the cgroup of a process from `/proc/PID/cgroup`, with the same result as the BPF
//! programs.
//!
//! A process has one cgroup in each hierarchy, and a runtime may have moved it in only some of
//! them. Also, `/proc` shows each path relative to the cgroup namespace of the reader: an agent in
//! a container sees its own cgroup as `/`, and the others as `/../NAME`.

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

/// The number of the hierarchy of cgroup v2.
const UNIFIED: u32 = 0;

/// For each hierarchy, the names on the path from its root to the root of a cgroup namespace.
type NamespaceRoots = FxHashMap<u32, Vec<String>>;

/// The roots of the agent's cgroup namespace. Empty if the agent has the namespace of the host.
static NAMESPACE_ROOTS: LazyLock<NamespaceRoots> = LazyLock::new(find_namespace_roots);

/// The cgroups of init if the node is a container itself, and otherwise none.
static NESTED_INIT: LazyLock<Vec<ProcessCGroup>> =
    LazyLock::new(|| nested_pid_namespace().map_or_else(Vec::new, |_| groups_of("1")));

/// How likely a cgroup is that of a container. Earlier fields take precedence. `cgroup_rank` in
/// `ebpf/src/bpf/text.h` must have the same order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The last name of the path is long enough to contain the ID of a container.
    has_room_for_id: bool,
    /// Runtimes use the freezer of cgroup v1 to pause containers, and systemd leaves it alone.
    is_freezer: bool,
    is_unified: bool,
    depth: usize,
    hierarchy: Reverse<u32>,
}

/// Returns the path with the highest [`Rank`], given the content of `/proc/PID/cgroup`.
pub fn select(text: &str) -> Text {
    select_within(text, &NAMESPACE_ROOTS, &NESTED_INIT)
}

fn select_within(text: &str, roots: &NamespaceRoots, nested_init: &[ProcessCGroup]) -> Text {
    // On a node that is itself a container, each path begins with the cgroup of that container, so
    // every process would seem to run in a container. `shared_with_init` counts the leading names
    // that a path shares with the cgroup of init, and these names are removed.
    let shared_with_init = |group: &ProcessCGroup, names: &[&str]| {
        let names_of_init = nested_init
            .iter()
            .find(|init| init.hierarchy == group.hierarchy)
            .map_or_else(Vec::new, |init| absolute_names(init, roots));
        zip(names, names_of_init)
            .take_while(|(name, name_of_init)| *name == name_of_init)
            .count()
    };

    let groups = parse(text);
    let best = groups
        .iter()
        .filter_map(|group| {
            let mut names = absolute_names(group, roots);
            let rank = rank(group, &names);
            names.drain(..shared_with_init(group, &names));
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

/// Returns the names on the path from the root of the hierarchy to a cgroup. They start with `..`
/// only if the root of the agent's namespace is unknown.
fn absolute_names<'a>(group: &'a ProcessCGroup, roots: &'a NamespaceRoots) -> Vec<&'a str> {
    let Some(root) = roots.get(&group.hierarchy) else {
        return names_of(group).collect();
    };

    let mut names: Vec<&str> = root.iter().map(String::as_str).collect();
    for name in names_of(group) {
        if name == ".." {
            names.pop();
        } else {
            names.push(name);
        }
    }
    names
}

fn names_of(group: &ProcessCGroup) -> impl Iterator<Item = &str> {
    group.pathname.split('/').filter(|name| !name.is_empty())
}

fn rank(group: &ProcessCGroup, names: &[&str]) -> Rank {
    Rank {
        has_room_for_id: names.last().is_some_and(|name| name.len() >= ID_LENGTH),
        is_freezer: group.controllers.iter().any(|name| name == "freezer"),
        is_unified: group.hierarchy == UNIFIED,
        depth: names.len(),
        hierarchy: Reverse(group.hierarchy),
    }
}

/// Finds the roots of the agent's cgroup namespace in the host's `/sys/fs/cgroup`.
fn find_namespace_roots() -> NamespaceRoots {
    let own_groups = groups_of("self");
    groups_of("1")
        .iter()
        .filter_map(|init| {
            let own = own_groups
                .iter()
                .find(|own| own.hierarchy == init.hierarchy)?;
            Some((init.hierarchy, find_namespace_root(init, own)?))
        })
        .collect()
}

fn groups_of(process: &str) -> Vec<ProcessCGroup> {
    let file = host_proc().join(process).join("cgroup");
    parse(&fs::read_to_string(file).unwrap_or_default())
}

/// Finds the root of the agent's namespace in one hierarchy, given the cgroups of init and of the
/// agent in that hierarchy.
fn find_namespace_root(init: &ProcessCGroup, own: &ProcessCGroup) -> Option<Vec<String>> {
    // The path to the cgroup of init leads through the root of the hierarchy.
    let root_depth = names_of(init).filter(|name| *name == "..").count();
    if root_depth == 0 {
        return None;
    }

    let own_depth = root_depth + names_of(own).count();
    let mut names = find_own_cgroup(&mount_point(own)?, own_depth)?;
    names.truncate(root_depth);
    Some(names)
}

/// Returns the directory at which the host has mounted the hierarchy of a cgroup.
fn mount_point(group: &ProcessCGroup) -> Option<PathBuf> {
    let directories = match group.controllers.first() {
        Some(controller) => vec![controller.trim_start_matches("name=")],
        None => vec!["", "unified"],
    };
    directories
        .into_iter()
        .map(|name| host_path(&Path::new("/sys/fs/cgroup").join(name).join("cgroup.procs")))
        .find(|processes| processes.exists())
        .and_then(|processes| Some(processes.parent()?.to_owned()))
}

/// Searches the cgroups that are `depth` levels below a directory for this process. Returns the
/// names on the path to its cgroup.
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

    /// `%` represents the ID of a container, and a space separates the lines of the file.
    #[track_caller]
    fn check(lines: &str, roots: &NamespaceRoots, expected: &str) {
        let id = "5e".repeat(32);
        let text = lines.replace('%', &id).replace(' ', "\n");
        assert_eq!(select_within(&text, roots, &[]).replace(&id, "%"), expected);
    }

    #[test]
    fn hierarchy_that_shows_the_container_is_selected() {
        for (lines, expected) in [
            (
                "0::/system.slice/cron.service",
                "/system.slice/cron.service",
            ),
            ("4:pids:/user.slice/a 0::/user.slice", "/user.slice"),
            ("9:pids:/ 0::/", "/"),
            ("", "/"),
            // The runtime has moved the process only in cgroup v1.
            ("4:pids:/docker/% 0::/system.slice/a.service", "/docker/%"),
            ("6:freezer:/ns/web 0::/system.slice/a.service", "/ns/web"),
            // Another program manages one of the controllers.
            ("4:memory:/docker/% 1:cpuset:/nomad/shared", "/docker/%"),
            // A rootless runtime can use only the hierarchies of systemd.
            ("4:pids:/user.slice 1:name=systemd:/a/%", "/a/%"),
            ("6:freezer:/user/ann 0::/libpod-%.scope", "/libpod-%.scope"),
            ("4:pids:/ 1:name=systemd:/lxc/web", "/lxc/web"),
            // Among equals, the deeper cgroup and then the older hierarchy is selected.
            ("9:pids:/p/q 4:memory:/m/n 1:cpu,cpuacct:/c", "/m/n"),
        ] {
            check(lines, &NamespaceRoots::default(), expected);
        }
    }

    #[test]
    fn paths_in_a_cgroup_namespace_become_absolute() {
        let root = ["kubepods", "pod1", "agent"].map(String::from).to_vec();
        let roots = NamespaceRoots::from_iter([(UNIFIED, root)]);

        check("0::/", &roots, "/kubepods/pod1/agent");
        check("0::/../%", &roots, "/kubepods/pod1/%");
        check("0::/../../../init.scope", &roots, "/init.scope");
        check("0::/../../..", &roots, "/");

        // Without the root of the namespace, the ID is still in the path.
        check("4:pids:/../.. 3:cpu:/../%", &roots, "/../%");
    }

    #[test]
    fn paths_of_a_nested_node_begin_below_its_container() {
        let init = parse("0::/docker/node/init.scope");
        let select = |text| select_within(text, &NamespaceRoots::default(), &init);

        assert_eq!(&*select("0::/docker/node/kubelet/pod"), "/kubelet/pod");
        assert_eq!(&*select("0::/docker/node/init.scope"), "/");
    }

    #[test]
    fn cgroup_of_the_nested_node_itself_is_not_selected() {
        let node = format!("/docker/{}", "5e".repeat(32));
        let init = parse(&format!("6:freezer:{node}\n4:pids:{node}"));
        let service = format!("6:freezer:{node}/kubelet\n4:pids:{node}");

        let selected = select_within(&service, &NamespaceRoots::default(), &init);

        assert_eq!(&*selected, "/kubelet");
    }
}
