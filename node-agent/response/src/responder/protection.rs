//! Decides which processes and containers are protected from all actions. The protection is written
//! in Rust and not as a rule condition, so that no change of the rules and no upgrade can remove
//! it.
//!
//! A program counts by the path of its executable on the host. Its name does not count, and neither does
//! the same path in a container. An intruder would also like to be protected, and can load code into any
//! program. So the system's programs are protected only while root or systemd runs them.

use tiercel_detection::event::INIT_PID;
use tiercel_detection::event::cgroup::{is_managed_by_user, outermost_unit};

use crate::config::Protect;
use crate::messages::{ContainerNames, Identity, Subject};

/// The directories in which only root installs programs, in distributions and on nodes of Kubernetes.
const SYSTEM_DIRECTORIES: [&str; 11] = [
    "/bin/",
    "/home/kubernetes/",
    "/lib/",
    "/nix/store/",
    "/opt/",
    "/sbin/",
    "/snap/",
    "/usr/",
    "/var/lib/k0s/",
    "/var/lib/minikube/",
    "/var/lib/rancher/",
];

/// Container runtimes, and the programs that contain the kubelet. Shims begin with `containerd-shim`.
const RUNTIMES: [&str; 18] = [
    "conmon",
    "containerd",
    "cri-dockerd",
    "crio",
    "crun",
    "docker-init",
    "docker-proxy",
    "dockerd",
    "k0s",
    "k3s",
    "kubelet",
    "kubelite",
    "nvidia-container-runtime",
    "podman",
    "rke2",
    "runc",
    "runsc",
    "youki",
];

/// The programs by which runtimes start a container.
const STARTERS: [&str; 3] = ["crun", "runc", "youki"];

/// The PIDs of the agent and of the responder.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnPids(pub(super) [u32; 2]);

impl OwnPids {
    /// Returns why a process is protected, as far as its PID shows that.
    pub(super) fn protects(self, pid: u32) -> Option<&'static str> {
        if pid == INIT_PID {
            return Some("init");
        }
        self.0.contains(&pid).then_some("a program of Tiercel")
    }
}

/// Returns what a process is, such as `a container runtime`, if it is protected.
pub(super) fn of_process(
    process: &Identity,
    parent: Option<&Identity>,
    own: OwnPids,
    protect: &Protect,
) -> Option<&'static str> {
    own.protects(process.pid)
        .or_else(|| of_program(process, parent, protect))
}

/// Like [`of_process`], as far as the program of the process shows it.
pub(crate) fn of_program(
    process: &Identity,
    parent: Option<&Identity>,
    protect: &Protect,
) -> Option<&'static str> {
    let name = installed_name(process);
    let is_own = name.is_some_and(|name| name.starts_with("tiercel-"));
    if process.is_below_agent || is_own && (process.is_root || is_service(process, "tiercel-")) {
        Some("a program of Tiercel")
    } else if is_runtime(process) || parent.is_some_and(|it| is_starting_container(process, it)) {
        Some("a container runtime or the kubelet")
    } else if name.is_some_and(|name| name.starts_with("systemd"))
        && is_service(process, "systemd-")
    {
        Some("a service of systemd")
    } else if is_sshd(process) && !process.serves_connection && !parent.is_some_and(is_sshd) {
        Some("the listening sshd")
    } else if process.is_of_host
        && (process.is_root || is_service(process, ""))
        && protect.executables.contains(&process.exe_path)
    {
        Some("in `response.protect.executables`")
    } else {
        None
    }
}

/// Returns why the container of a process must not be touched, if that is so.
pub(super) fn of_container(subject: &Subject, protect: &Protect) -> Option<&'static str> {
    let ContainerNames { namespace, image } = subject.container.as_ref()?;
    let is_listed =
        |name: &Option<String>, list: &[String]| list.iter().any(|it| Some(it) == name.as_ref());

    let lacks_namespace = namespace.is_none() && subject.identity.cgroup.contains("kubepods");
    if is_listed(namespace, &protect.namespaces) {
        Some("its namespace is in `response.protect.namespaces`")
    } else if is_listed(image, &protect.images) {
        Some("its image is in `response.protect.images`")
    } else if lacks_namespace && !protect.namespaces.is_empty()
        || image.is_none() && !protect.images.is_empty()
    {
        Some("its metadata is missing, so it may be protected")
    } else {
        None
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Returns the name of the program if root has installed it on the host.
fn installed_name(process: &Identity) -> Option<&str> {
    let path = &process.exe_path;
    let is_installed = SYSTEM_DIRECTORIES
        .iter()
        .any(|directory| path.starts_with(directory));
    (process.is_of_host && is_installed).then(|| file_name(path))
}

/// Returns whether a process is in a service of the system whose name has this prefix.
fn is_service(process: &Identity, prefix: &str) -> bool {
    let is_wanted = |unit: &str| unit.starts_with(prefix) && unit.ends_with(".service");
    outermost_unit(&process.cgroup).is_some_and(is_wanted) && !is_managed_by_user(&process.cgroup)
}

pub(super) fn is_runtime(process: &Identity) -> bool {
    let is_named = |name: &str| RUNTIMES.contains(&name) || name.starts_with("containerd-shim");
    process.is_root && installed_name(process).is_some_and(is_named)
}

pub(super) fn is_sshd(process: &Identity) -> bool {
    process.is_root && installed_name(process) == Some("sshd")
}

/// Recognises `runc init`. It is a child of the runtime, and runs a copy of the runtime's program: in
/// memory, or on a mount that has no path. In the container, it is a fork until it executes the command.
fn is_starting_container(process: &Identity, parent: &Identity) -> bool {
    let name = file_name(&process.exe_path);
    let is_starter =
        name.is_empty() || STARTERS.contains(&name) || process.exe_path.contains("_cloned:");
    is_runtime(parent) && is_starter && (process.is_fork || process.is_of_host && process.is_root)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `PATH WORD...`. A process is root's and of the host, unless a word says otherwise.
    fn identity(text: &str) -> Identity {
        let words = Vec::from_iter(text.split(' '));
        let unit = words.iter().find(|word| word.ends_with(".service"));
        Identity {
            pid: 500,
            exe_path: words[0].to_owned(),
            is_of_host: !words.contains(&"container"),
            is_root: !words.contains(&"user"),
            is_below_agent: words.contains(&"worker"),
            serves_connection: words.contains(&"connected"),
            is_fork: words.contains(&"fork"),
            cgroup: format!("/system.slice/{}", unit.unwrap_or(&"")),
        }
    }

    #[test]
    fn system_is_protected_and_its_imitations_are_not() {
        const SHIM: &str = "/usr/bin/containerd-shim-runc-v2";
        const INIT: &str = "/usr/lib/systemd/systemd";
        let protect = Protect {
            executables: vec!["/usr/sbin/nginx".to_owned()],
            ..Protect::default()
        };

        for (process, parent, is_protected) in [
            (SHIM, INIT, true),
            ("/usr/sbin/runc", SHIM, true),
            ("/memfd:runc_cloned:/proc/self/exe", "/usr/sbin/runc", true),
            ("/ container user fork", SHIM, true),
            ("/runc container fork", "/usr/sbin/runc", true),
            ("/var/lib/rancher/k3s/data/0a/bin/k3s", INIT, true),
            ("/usr/sbin/sshd", INIT, true),
            (
                "/tiercel-agent container worker",
                "/tiercel-agent container",
                true,
            ),
            (
                "/usr/lib/systemd/systemd-resolved user systemd-resolved.service",
                INIT,
                true,
            ),
            (
                "/usr/bin/tiercel-aggregator user tiercel-aggregator.service",
                INIT,
                true,
            ),
            (
                "/usr/sbin/nginx user nginx.service",
                "/usr/sbin/nginx",
                true,
            ),
            // Copies, paths in images, and real programs into which a user has loaded code.
            ("/tmp/kubelet", "/usr/bin/bash", false),
            ("/usr/bin/kubelet container", SHIM, false),
            ("/usr/bin/runc container", SHIM, false),
            ("/runc container fork", "/usr/bin/runc container", false),
            ("/usr/sbin/nginx container", SHIM, false),
            ("/usr/sbin/runc user", "/usr/bin/bash user", false),
            ("/usr/sbin/sshd user", INIT, false),
            ("/usr/sbin/nginx user", INIT, false),
            ("/usr/sbin/nginx user user@1000.service", INIT, false),
            ("/usr/bin/tiercel-agent user", INIT, false),
            (
                "/usr/lib/systemd/systemd-resolved user user@1000.service",
                INIT,
                false,
            ),
            // The server of one connection, and the command of a container.
            ("/usr/sbin/sshd", "/usr/sbin/sshd", false),
            ("/usr/sbin/sshd connected", INIT, false),
            ("/bin/sh container fork", SHIM, false),
        ] {
            let found = of_process(
                &identity(process),
                Some(&identity(parent)),
                OwnPids([7, 8]),
                &protect,
            );
            assert_eq!(found.is_some(), is_protected, "{process}");
        }
    }
}
