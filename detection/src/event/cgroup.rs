//! Determines the container of a cgroup by its path.
//!
//! The paths follow the naming schemes of the container runtimes. A path that ends with a plain
//! name may also have been created by a service manager, so it is only a candidate until a runtime
//! confirms it.

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

/// Length of the IDs of OCI containers.
pub const ID_LENGTH: usize = 64;

/// Length of the short form of an ID, as in the output of the runtimes.
const SHORT_ID_LENGTH: usize = 12;

/// Meaning of a cgroup path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// Not a container.
    Host,
    Container {
        /// Falco's name of the engine.
        engine: &'static str,
        /// Full ID.
        id: String,
    },
    /// The cgroup may be a container, which only a runtime can confirm.
    Candidate(ContainerCandidate),
}

/// A cgroup whose name may be that of a container; only a container runtime can confirm it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContainerCandidate {
    /// Path of the cgroup.
    pub cgroup: Text,
    pub name: Text,
    /// containerd's namespace, if the path has the form `/NAMESPACE/NAME`.
    pub namespace: Option<Text>,
}

/// Interprets a cgroup path.
pub fn membership(cgroup: &str) -> Membership {
    let elements: Vec<&str> = cgroup
        .split('/')
        .filter(|element| !element.is_empty())
        .collect();
    let by_id = by_id(&elements).map(|(engine, id)| (engine, id.to_owned()));
    if let Some((engine, id)) = by_id.or_else(|| by_name(&elements)) {
        return Membership::Container { engine, id };
    }

    let Some(name) = elements.last().and_then(|element| candidate_name(element)) else {
        return Membership::Host;
    };
    let parent = elements.iter().rev().nth(1);
    Membership::Candidate(ContainerCandidate {
        cgroup: cgroup.into(),
        name: name.into(),
        namespace: parent.map(|namespace| (*namespace).into()),
    })
}

/// Returns the short ID of the container in a cgroup path. Returns `None` unless the path certainly
/// belongs to a container.
pub fn container_id_in_path(cgroup: &str) -> Option<String> {
    match membership(cgroup) {
        Membership::Container { id, .. } => Some(short_id(&id).to_owned()),
        Membership::Host | Membership::Candidate(_) => None,
    }
}

/// Returns whether this is the cgroup that the runtime created for the container, not one below it.
pub fn is_container_root(cgroup: &str, id: &str) -> bool {
    let parent = cgroup.rsplit_once('/').map_or("", |(parent, _)| parent);
    !matches!(membership(parent), Membership::Container { id: above, .. } if above == id)
}

/// Returns the outermost unit of systemd in the path of a cgroup. The names further down in the
/// path cannot be trusted, because the unit can choose them itself.
pub fn outermost_unit(cgroup: &str) -> Option<&str> {
    cgroup
        .split('/')
        .find(|name| !name.is_empty() && !name.ends_with(".slice"))
}

/// Returns whether a cgroup belongs to the service manager of a user. That user can create any
/// cgroup there, also one with the name of another container.
pub fn is_managed_by_user(cgroup: &str) -> bool {
    outermost_unit(cgroup).is_some_and(|unit| unit.starts_with("user@"))
}

/// Finds an ID of 64 hexadecimal digits, and returns the engine with the ID. The innermost ID
/// applies, because containers can be nested.
fn by_id<'a>(elements: &[&'a str]) -> Option<(&'static str, &'a str)> {
    (0..elements.len())
        .rev()
        .find_map(|depth| id_in(elements[depth], &elements[..depth]))
}

/// Returns the engine and the ID if one element of a path names a container. `above` are the
/// elements before it.
fn id_in<'a>(element: &'a str, above: &[&str]) -> Option<(&'static str, &'a str)> {
    let bare = element.strip_suffix(".scope").unwrap_or(element);
    let (prefix, id) = bare.rsplit_once(['-', ':']).unwrap_or(("", bare));
    if !is_id(id) {
        return None;
    }

    // Without systemd, a runtime uses systemd's notation `SLICE:PREFIX:ID` as the name of one
    // directory.
    let prefix = prefix.rsplit(':').next().unwrap_or(prefix);
    if let Some((_, engine)) = ID_PREFIXES.iter().find(|(known, _)| *known == prefix) {
        return Some((*engine, id));
    }

    // A directory directly below `libpod_parent` is a pod of podman, not a container.
    if !prefix.is_empty() || above.last() == Some(&"libpod_parent") {
        return None;
    }
    let is_in_pod = above.iter().any(|element| element.contains("kubepods"));
    if is_in_pod || above.last() == Some(&"k8s.io") {
        Some(("containerd", id))
    } else {
        Some(("docker", id))
    }
}

/// Prefixes of an ID, with the engine that uses them.
const ID_PREFIXES: [(&str, &str); 7] = [
    ("libpod-payload", "podman"),
    ("libpod", "podman"),
    ("docker", "docker"),
    ("crio", "cri-o"),
    ("cri-containerd", "containerd"),
    ("nerdctl", "containerd"),
    ("cri-dockerd", "docker"),
];

/// Finds the name of a container for engines that do not use IDs. Returns the engine and the name.
fn by_name(elements: &[&str]) -> Option<(&'static str, String)> {
    let (engine, name) = if let [.., "libvirt", "lxc", name] = elements {
        ("libvirt_lxc", (*name).to_owned())
    } else if let Some(name) = ecs_name(elements) {
        ("containerd", name.to_owned())
    } else if let Some(name) = lxc_name(elements) {
        ("lxc", name.to_owned())
    } else if let Some(name) = elements.iter().find_map(|element| libvirt_name(element)) {
        ("libvirt_lxc", name.to_owned())
    } else if let Some(name) = nspawn(elements) {
        ("systemd-nspawn", name)
    } else {
        let name = elements.last()?.strip_prefix("bpm-")?;
        (
            "bpm",
            name.strip_suffix(".scope").unwrap_or(name).to_owned(),
        )
    };
    (!name.is_empty()).then_some((engine, name))
}

/// Finds the name of a container that Amazon ECS runs without Docker: `/ecs/TASK/TASK-NUMBER`.
fn ecs_name<'a>(elements: &[&'a str]) -> Option<&'a str> {
    let ["ecs", task, name, ..] = elements else {
        return None;
    };
    let number = name.strip_prefix(task)?.strip_prefix('-')?;
    number.parse::<u64>().is_ok().then_some(*name)
}

fn lxc_name<'a>(elements: &[&'a str]) -> Option<&'a str> {
    let below_lxc = elements.windows(2).find_map(|pair| match pair {
        ["lxc" | "lxc.payload", name] => Some(*name),
        _ => None,
    });
    below_lxc.or_else(|| {
        elements
            .iter()
            .find_map(|element| element.strip_prefix("lxc.payload."))
    })
}

fn libvirt_name(element: &str) -> Option<&str> {
    element.strip_suffix(".libvirt-lxc").or_else(|| {
        // With systemd, libvirt names the cgroup `machine-lxc\x2dNAME.scope`.
        let (_, name) = element.strip_suffix(".scope")?.split_once("-lxc\\x2d")?;
        Some(name)
    })
}

/// Finds the name of a systemd-nspawn container. Its `supervisor` cgroup does not count, because
/// that contains systemd-nspawn itself and not the processes of the container.
fn nspawn(elements: &[&str]) -> Option<String> {
    let (depth, name) = elements
        .iter()
        .enumerate()
        .find_map(|(depth, unit)| Some((depth, nspawn_name(unit)?)))?;
    let is_payload = elements.get(depth + 1) != Some(&"supervisor");
    is_payload.then(|| unescape(name))
}

/// Returns the name of the container in the name of a systemd unit. systemd registers virtual
/// machines in the same way, but their names start with the hypervisor.
fn nspawn_name(unit: &str) -> Option<&str> {
    let name = match unit.strip_prefix("systemd-nspawn@") {
        Some(rest) => rest.strip_suffix(".service")?,
        None => unit.strip_prefix("machine-")?.strip_suffix(".scope")?,
    };
    (!name.starts_with("qemu\\x2d")).then_some(name)
}

/// Decodes the name of a systemd unit, in which `\xNN` represents a byte.
fn unescape(name: &str) -> String {
    let mut parts = name.split("\\x");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part
            .get(..2)
            .and_then(|digits| u8::from_str_radix(digits, 16).ok())
        {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend_from_slice(&part.as_bytes()[2..]);
            }
            None => bytes.extend_from_slice(format!("\\x{part}").as_bytes()),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns whether this is the full ID of an OCI container.
pub fn is_id(text: &str) -> bool {
    text.len() == ID_LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the name under which runc or containerd may list a cgroup: `NAME`, `runc-NAME.scope` with
/// systemd, or `SLICE:PREFIX:NAME`, as for the steps of `docker build`.
fn candidate_name(element: &str) -> Option<&str> {
    let name = match element.strip_suffix(".scope") {
        Some(unit) => unit.strip_prefix("runc-")?,
        None if element.contains(".slice:") => element.splitn(3, ':').nth(2)?,
        None => element,
    };
    let is_unit = [".service", ".slice", ".mount", ".socket"]
        .iter()
        .any(|suffix| name.ends_with(suffix));
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_+-.".contains(&byte));
    (!is_unit && is_name && !name.is_empty()).then_some(name)
}

/// Returns the first 12 digits of a full ID; other names are not shortened.
pub fn short_id(id: &str) -> &str {
    if is_id(id) {
        &id[..SHORT_ID_LENGTH]
    } else {
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";
    const OTHER: &str = "0f6ab1a6f4a2a3cb42ff7a0c4d52c8dcdd90eba9a1b4f34e2bd19e0f4ad3a0c5";

    /// `%` represents an ID, `&` another one.
    #[track_caller]
    fn check(cgroup: &str, expected: &str) {
        let cgroup = cgroup.replace('%', ID).replace('&', OTHER);
        let found = match membership(&cgroup) {
            Membership::Host => "host".to_owned(),
            Membership::Container { engine, id } => format!("{engine} {id}"),
            Membership::Candidate(candidate) => {
                format!(
                    "candidate {} in {}",
                    candidate.name,
                    candidate.namespace.as_deref().unwrap_or("-")
                )
            }
        };
        assert_eq!(
            found.replace(ID, "%").replace(OTHER, "&"),
            expected,
            "{cgroup}"
        );
    }

    const POD: &str = "63b3ebfc_2890_11e9_8154_16bf8ef8d9dc";

    /// Naming schemes with cgroupfs, with systemd, and in nested containers.
    #[test]
    fn engines_are_recognised_by_their_paths() {
        let kubepods =
            format!("/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{POD}.slice");
        let best_effort =
            format!("/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{POD}.slice");

        // kind runs a node of Kubernetes inside a container, so its pods are nested containers.
        let in_kind =
            format!("/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pod{POD}.slice");
        let user = "/user.slice/user-1000.slice/user@1000.service";

        // Each case is a cgroup, and the expected engine and container ID. `%` and `&` stand for
        // two different IDs of 64 digits. With nested containers, the inner one counts. An ID
        // without a prefix belongs to containerd below `kubepods`, and to Docker elsewhere.
        for (cgroup, expected) in [
            ("/docker/%", "docker %"),
            ("/system.slice/docker-%.scope", "docker %"),
            ("/system.slice/docker-%.scope/init.scope", "docker %"),
            ("/docker/%/system.slice/cron.service", "docker %"),
            ("/system.slice:docker:%", "docker %"),
            (&format!("{user}/user.slice/docker-%.scope"), "docker %"),
            ("/ecs/55091c13-b8cf-4801-b527-f4601742204d/%", "docker %"),
            ("/docker/%/docker/&", "docker &"),
            ("/machine.slice/libpod-%.scope", "podman %"),
            ("/machine.slice/libpod-%.scope/container", "podman %"),
            (
                "/machine.slice/machine-libpod_pod_&.slice/libpod-%.scope/container",
                "podman %",
            ),
            (
                &format!("{user}/user.slice/libpod-%.scope/container"),
                "podman %",
            ),
            (
                &format!("{user}/user.slice/user-libpod_pod_&.slice/libpod-%.scope"),
                "podman %",
            ),
            ("/libpod_parent/libpod-%", "podman %"),
            ("/libpod_parent/&/libpod-%", "podman %"),
            ("/machine.slice:libpod:%", "podman %"),
            ("/system.slice/podman.service/libpod-payload-%", "podman %"),
            (
                "/system.slice/web.service/libpod-payload-%/runtime",
                "podman %",
            ),
            (
                "/kubepods/podbc9c5c4a-b0ab-4b3e-8a28-9c2f9fb9e8c1/%",
                "containerd %",
            ),
            (
                "/kubepods/besteffort/podbc9c5c4a-b0ab-4b3e-8a28-9c2f9fb9e8c1/%",
                "containerd %",
            ),
            (
                "/kubepods/burstable/podbc9c5c4a-b0ab-4b3e-8a28-9c2f9fb9e8c1/crio-%",
                "cri-o %",
            ),
            (
                &format!("{kubepods}/cri-containerd-%.scope"),
                "containerd %",
            ),
            (
                &format!("{best_effort}/cri-containerd-%.scope"),
                "containerd %",
            ),
            (
                &format!(
                    "/system.slice/containerd.service/kubepods-pod{POD}.slice:cri-containerd:%"
                ),
                "containerd %",
            ),
            (&format!("{kubepods}/crio-%.scope"), "cri-o %"),
            (&format!("{kubepods}/crio-%.scope/container"), "cri-o %"),
            (&format!("{kubepods}/crio-%"), "cri-o %"),
            (&format!("{kubepods}/docker-%.scope"), "docker %"),
            (
                &format!("/system.slice/docker-&.scope{in_kind}/cri-containerd-%.scope"),
                "containerd %",
            ),
            (
                &format!("/docker/&{in_kind}/cri-containerd-%.scope"),
                "containerd %",
            ),
            (
                "/docker/%/kubelet/kubepods/besteffort/pod1/&",
                "containerd &",
            ),
            (
                "/machine.slice/libpod-&.scope/container/kubepods/burstable/pod1/%",
                "containerd %",
            ),
            ("/system.slice/nerdctl-%.scope", "containerd %"),
        ] {
            check(cgroup, expected);
        }
    }

    #[test]
    fn layouts_of_distributions_and_orchestrators_are_recognised() {
        let user = "/user.slice/user-1000.slice/user@1000.service";
        for (cgroup, expected) in [
            // k3s in a container of k3d, and the node itself.
            ("/docker/&/kubepods/besteffort/pod1/%", "containerd %"),
            ("/system.slice/docker-%.scope/k3s", "docker %"),
            // Rootless k3s.
            (
                &format!("{user}/app.slice/k3s-rootless.service/kubepods/pod1/%"),
                "containerd %",
            ),
            // A container of CRI whose pod has no parent cgroup.
            ("/k8s.io/%", "containerd %"),
            // Amazon ECS, with and without Docker.
            (
                "/ecstasks.slice/ecstasks-7c.slice/docker-%.scope",
                "docker %",
            ),
            ("/ecs/7c1f/7c1f-2495160603", "containerd 7c1f-2495160603"),
            ("/ecs/7c1f", "candidate 7c1f in ecs"),
            // Nomad.
            ("/nomad.slice/docker-%.scope", "docker %"),
            ("/nomad.slice/libpod-%.scope/container", "podman %"),
            // A service of Talos.
            ("/podruntime/kubelet", "candidate kubelet in podruntime"),
            // A path as seen from another cgroup namespace.
            ("/../cri-containerd-%.scope", "containerd %"),
        ] {
            check(cgroup, expected);
        }
    }

    #[test]
    fn engines_without_ids_are_recognised() {
        // Each case is a cgroup, and the expected engine and name of the container. systemd writes
        // a `-` in a name as `\x2d`. This is decoded for systemd-nspawn, but kept in the names of
        // libvirt.
        for (cgroup, expected) in [
            ("/lxc/debian13", "lxc debian13"),
            ("/lxc/101/ns/system.slice/ssh.service", "lxc 101"),
            (
                "/lxc.payload/debian13/system.slice/ssh.service",
                "lxc debian13",
            ),
            ("/lxc.payload.web-1/init.scope", "lxc web-1"),
            (
                "/user.slice/user-0.slice/session-4.scope/lxc.payload.web",
                "lxc web",
            ),
            ("/machine/qemu.libvirt-lxc", "libvirt_lxc qemu"),
            (
                "/machine.slice/machine-lxc\\x2d4242\\x2dweb.scope",
                "libvirt_lxc 4242\\x2dweb",
            ),
            ("/libvirt/lxc/web", "libvirt_lxc web"),
            ("/system.slice/bpm-nats.scope", "bpm nats"),
            ("/bpm-nats", "bpm nats"),
            (
                "/machine.slice/systemd-nspawn@build.service/payload",
                "systemd-nspawn build",
            ),
            (
                "/machine.slice/machine-build\\x2d7.scope/payload/system.slice/ssh.service",
                "systemd-nspawn build-7",
            ),
            ("/machine.slice/machine-build.scope", "systemd-nspawn build"),
        ] {
            check(cgroup, expected);
        }
    }

    #[test]
    fn container_root_is_distinguished_from_cgroups_below_it() {
        for (cgroup, id, expected) in [
            ("/docker/%", ID, true),
            ("/docker/%/init.scope", ID, false),
            ("/machine.slice/libpod-%.scope", ID, true),
            ("/machine.slice/libpod-%.scope/container", ID, false),
            ("/docker/&/kubepods/pod1/%", ID, true),
            ("/lxc.payload.web", "web", true),
            ("/lxc/web/ns", "web", false),
        ] {
            assert_eq!(
                is_container_root(&cgroup.replace('%', ID).replace('&', OTHER), id),
                expected,
                "{cgroup}"
            );
        }
    }

    #[test]
    fn other_cgroups_belong_to_the_host() {
        check("/", "host");
        check("", "host");
        check("/init.scope", "host");
        check("/system.slice/ssh.service", "host");
        check("/user.slice/user-0.slice/session-4.scope", "host");
        check("/machine.slice/libpod-conmon-%.scope", "host");
        check("/machine.slice/machine-libpod_pod_%.slice", "host");
        check(
            "/kubepods.slice/kubepods-pod97d0.slice/crio-conmon-%.scope",
            "host",
        );
        check("/system.slice/containerd.service", "host");
        check("/machine.slice/machine-qemu\\x2d1\\x2dvm.scope", "host");
    }

    #[test]
    fn plain_names_are_candidates() {
        check(
            "/process_api/ca261fa696b9c31c62de3d22ed1e400d",
            "candidate ca261fa696b9c31c62de3d22ed1e400d in process_api",
        );
        check("/libpod_parent/%", "candidate % in libpod_parent");
        check("/lxc.monitor.web", "candidate lxc.monitor.web in -");
        check(
            "/machine.slice/machine-build.scope/supervisor",
            "candidate supervisor in machine-build.scope",
        );
        check("/default/redis-1", "candidate redis-1 in default");
        check("/web", "candidate web in -");
        check(
            "/system.slice/system.slice:docker:k3v9q0",
            "candidate k3v9q0 in system.slice",
        );
        check(
            "/system.slice/runc-web.scope",
            "candidate web in system.slice",
        );
    }

    #[test]
    fn only_ids_are_shortened() {
        assert_eq!(short_id(ID), "3ad7b26ded6d");
        assert_eq!(short_id("a-rather-long-name"), "a-rather-long-name");
    }
}
