//! Determines which processes and containers are protected from all actions. This is written in
//! Rust instead of as a rule condition, so that a rule change or upgrade can't remove the
//! protection.
//!
//! Programs are identified by their executable's path on the host. Having the same name, or the
//! same path in a container, isn't enough. An attacker could load code into a protected program to
//! gain its protection, so system programs are only protected when run by root or systemd.

use tiercel_detection::event::cgroup::{is_managed_by_user, outermost_unit};
use tiercel_detection::event::{INIT_PID, file_name};
use tiercel_linux::{ContainerRuntime, ProgramDirectory};

use crate::config::Protect;
use crate::messages::{ContainerNames, Identity};

/// The agent and responder PIDs.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnPids(pub(super) [u32; 2]);

impl OwnPids {
    /// Returns the reason that a process is protected, based on its PID alone.
    pub(super) fn protection_for(self, pid: u32) -> Option<&'static str> {
        if pid == INIT_PID {
            return Some("init");
        }
        self.0.contains(&pid).then_some("part of Tiercel")
    }
}

/// If a process is protected, returns a description such as `a container runtime`.
pub(super) fn for_process(
    process: &Identity,
    parent: Option<&Identity>,
    own_pids: OwnPids,
    protect: &Protect,
) -> Option<&'static str> {
    own_pids
        .protection_for(process.pid)
        .or_else(|| for_program(process, parent, protect))
}

/// Like [`for_process`], but without the PID check.
pub(crate) fn for_program(
    process: &Identity,
    parent: Option<&Identity>,
    protect: &Protect,
) -> Option<&'static str> {
    let name = installed_name(process);
    let is_tiercel = name.is_some_and(|name| name.starts_with("tiercel-"));
    if process.is_agent_descendant
        || is_tiercel && (process.is_root || is_service(process, "tiercel-"))
    {
        Some("part of Tiercel")
    } else if is_runtime(process) || parent.is_some_and(|parent| is_runc_init(process, parent)) {
        Some("a container runtime or the kubelet")
    } else if name.is_some_and(|name| name.starts_with("systemd"))
        && is_service(process, "systemd-")
    {
        Some("a systemd service")
    } else if is_sshd(process) && !process.serves_connection && !parent.is_some_and(is_sshd) {
        Some("the listening sshd")
    } else if process.is_on_host
        && (process.is_root || is_service(process, ""))
        && protect.executables.contains(&process.exe_path)
    {
        Some("in `response.protect.executables`")
    } else {
        None
    }
}

/// Returns the reason that a process's container is protected, if any.
pub(super) fn for_container(
    names: Option<&ContainerNames>,
    cgroup: &str,
    protect: &Protect,
) -> Option<&'static str> {
    let ContainerNames { namespace, image } = names?;
    let is_listed = |name: &Option<String>, list: &[String]| {
        list.iter().any(|item| Some(item) == name.as_ref())
    };

    let is_namespace_missing = namespace.is_none() && cgroup.contains("kubepods");
    if is_listed(namespace, &protect.namespaces) {
        Some("its namespace is in `response.protect.namespaces`")
    } else if is_listed(image, &protect.images) {
        Some("its image is in `response.protect.images`")
    } else if is_namespace_missing && !protect.namespaces.is_empty()
        || image.is_none() && !protect.images.is_empty()
    {
        Some("its metadata is missing, so it may be protected")
    } else {
        None
    }
}

/// Returns the program's name if it's installed in one of the host's system directories.
fn installed_name(process: &Identity) -> Option<&str> {
    let path = &process.exe_path;
    let is_installed = ProgramDirectory::Host.contains(path);
    (process.is_on_host && is_installed).then(|| file_name(path))
}

/// Returns whether a process belongs to a system service whose name starts with `prefix`.
fn is_service(process: &Identity, prefix: &str) -> bool {
    let is_match = |unit: &str| unit.starts_with(prefix) && unit.ends_with(".service");
    outermost_unit(&process.cgroup).is_some_and(is_match) && !is_managed_by_user(&process.cgroup)
}

fn is_runtime(process: &Identity) -> bool {
    process.is_root
        && installed_name(process)
            .and_then(ContainerRuntime::from_name)
            .is_some()
}

pub(super) fn is_sshd(process: &Identity) -> bool {
    process.is_root && installed_name(process) == Some("sshd")
}

/// Returns whether a process is `runc init`: a child of the runtime that runs a copy of the
/// runtime's binary, either from memory or from a mount with no path. A container can imitate the
/// name and, with `CLONE_PARENT`, the parent, so the copy must have been executed on the host.
fn is_runc_init(process: &Identity, parent: &Identity) -> bool {
    let name = file_name(&process.exe_path);
    let is_oci_runtime = name.is_empty()
        || ContainerRuntime::from_name(name) == Some(ContainerRuntime::Oci)
        || process.exe_path.contains("_cloned:");
    is_runtime(parent)
        && is_oci_runtime
        && (process.runs_host_program || process.is_on_host && process.is_root)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `PATH FLAG...`. By default, the process runs as root on the host.
    fn identity(text: &str) -> Identity {
        let words = Vec::from_iter(text.split(' '));
        let unit = words.iter().find(|word| word.ends_with(".service"));
        Identity {
            pid: 500,
            exe_path: words[0].to_owned(),
            is_on_host: !words.contains(&"container"),
            is_root: !words.contains(&"user"),
            is_agent_descendant: words.contains(&"worker"),
            serves_connection: words.contains(&"connected"),
            runs_host_program: words.contains(&"fork"),
            cgroup: format!("/system.slice/{}", unit.unwrap_or(&"")),
        }
    }

    #[test]
    fn protects_system_programs_but_not_impostors() {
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
            // Copies, paths inside images, and real programs that a user has injected code into.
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
            // A per-connection sshd, and a container's command.
            ("/usr/sbin/sshd", "/usr/sbin/sshd", false),
            ("/usr/sbin/sshd connected", INIT, false),
            ("/bin/sh container fork", SHIM, false),
        ] {
            let reason = for_process(
                &identity(process),
                Some(&identity(parent)),
                OwnPids([7, 8]),
                &protect,
            );
            assert_eq!(reason.is_some(), is_protected, "{process}");
        }
    }
}
