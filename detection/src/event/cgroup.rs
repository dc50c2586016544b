//! Maps cgroup paths to containers.
//!
//! Each container runtime has its own cgroup naming scheme. A cgroup with a plain name, such as
//! `/web`, could belong to either a container or a service, so it is only a candidate until a
//! runtime confirms that it is a container.

use serde::{Deserialize, Serialize};
use tiercel_alert::{Text, truncate};

/// Length of an OCI container ID.
pub const ID_LENGTH: usize = 64;

/// Length of the abbreviated IDs that runtimes display.
const SHORT_ID_LENGTH: usize = 12;

/// Whether a cgroup belongs to the host or to a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// Not a container.
    Host,
    Container {
        /// The container engine (runtime), under the name that Falco uses for it.
        engine: &'static str,
        /// The full container ID, or the container name for engines that don't use IDs.
        id: String,
    },
    Candidate(ContainerCandidate),
}

/// A cgroup whose name could be a container name. Only a container runtime can confirm this.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContainerCandidate {
    /// The cgroup path.
    pub cgroup: Text,
    pub name: Text,
    /// containerd's namespace, if the path has the form `/NAMESPACE/NAME`.
    pub namespace: Option<Text>,
}

/// Classifies a cgroup path.
pub fn membership(cgroup: &str) -> Membership {
    let components: Vec<&str> = cgroup
        .split('/')
        .filter(|component| !component.is_empty())
        .collect();
    let by_id = find_by_id(&components).map(|(engine, id)| (engine, id.to_owned()));
    if let Some((engine, id)) = by_id.or_else(|| find_by_name(&components)) {
        return Membership::Container { engine, id };
    }

    let Some(name) = components
        .last()
        .and_then(|component| candidate_name(component))
    else {
        return Membership::Host;
    };
    let parent = components.iter().rev().nth(1);
    Membership::Candidate(ContainerCandidate {
        cgroup: cgroup.into(),
        name: name.into(),
        namespace: parent.map(|namespace| (*namespace).into()),
    })
}

/// Extracts the short container ID from a cgroup path. Returns `None` for host cgroups and
/// unconfirmed candidates.
pub fn container_id_in_path(cgroup: &str) -> Option<String> {
    match membership(cgroup) {
        Membership::Container { id, .. } => Some(short_id(&id).to_owned()),
        Membership::Host | Membership::Candidate(_) => None,
    }
}

/// Returns whether `cgroup` is the top-level cgroup of container `id` rather than a descendant.
pub fn is_container_root(cgroup: &str, id: &str) -> bool {
    let parent = cgroup.rsplit_once('/').map_or("", |(parent, _)| parent);
    !matches!(membership(parent), Membership::Container { id: parent_id, .. } if parent_id == id)
}

/// Returns the outermost systemd unit in a cgroup path. Deeper components can't be trusted because
/// the unit controls their names.
pub fn outermost_unit(cgroup: &str) -> Option<&str> {
    cgroup
        .split('/')
        .find(|name| !name.is_empty() && !name.ends_with(".slice"))
}

/// Returns whether a cgroup belongs to a per-user service manager. The user can create arbitrary
/// cgroups there, including one that impersonates a container.
pub fn is_managed_by_user(cgroup: &str) -> bool {
    outermost_unit(cgroup).is_some_and(|unit| unit.starts_with("user@"))
}

/// Looks for a 64-digit hex ID and returns the engine and the ID. Containers can be nested, so the
/// innermost ID wins.
fn find_by_id<'a>(components: &[&'a str]) -> Option<(&'static str, &'a str)> {
    (0..components.len())
        .rev()
        .find_map(|depth| parse_id(components[depth], &components[..depth]))
}

/// Returns the engine and ID if the path component names a container.
fn parse_id<'a>(component: &'a str, ancestors: &[&str]) -> Option<(&'static str, &'a str)> {
    let bare = component.strip_suffix(".scope").unwrap_or(component);
    let (prefix, id) = bare.rsplit_once(['-', ':']).unwrap_or(("", bare));
    if !is_id(id) {
        return None;
    }

    // Without systemd, runtimes use the `SLICE:PREFIX:ID` notation verbatim as a directory name.
    let prefix = prefix.rsplit(':').next().unwrap_or(prefix);
    if let Some((_, engine)) = ID_PREFIXES.iter().find(|(known, _)| *known == prefix) {
        return Some((*engine, id));
    }

    // A bare ID directly under `libpod_parent` is a Podman pod, not a container.
    if !prefix.is_empty() || ancestors.last() == Some(&"libpod_parent") {
        return None;
    }
    let is_in_pod = ancestors
        .iter()
        .any(|ancestor| ancestor.contains("kubepods"));
    if is_in_pod || ancestors.last() == Some(&"k8s.io") {
        Some(("containerd", id))
    } else {
        Some(("docker", id))
    }
}

/// Maps ID prefixes to engines.
const ID_PREFIXES: [(&str, &str); 7] = [
    ("libpod-payload", "podman"),
    ("libpod", "podman"),
    ("docker", "docker"),
    ("crio", "cri-o"),
    ("cri-containerd", "containerd"),
    ("nerdctl", "containerd"),
    ("cri-dockerd", "docker"),
];

/// Returns the engine and container name, for engines that don't use IDs.
fn find_by_name(components: &[&str]) -> Option<(&'static str, String)> {
    let (engine, name) = if let [.., "libvirt", "lxc", name] = components {
        ("libvirt_lxc", (*name).to_owned())
    } else if let Some(name) = ecs_name(components) {
        ("containerd", name.to_owned())
    } else if let Some(name) = lxc_name(components) {
        ("lxc", name.to_owned())
    } else if let Some(name) = components
        .iter()
        .find_map(|component| libvirt_name(component))
    {
        ("libvirt_lxc", name.to_owned())
    } else if let Some(name) = find_nspawn_container(components) {
        ("systemd-nspawn", name)
    } else {
        let name = components.last()?.strip_prefix("bpm-")?;
        (
            "bpm",
            name.strip_suffix(".scope").unwrap_or(name).to_owned(),
        )
    };
    (!name.is_empty()).then_some((engine, name))
}

/// Finds the name of a container that Amazon ECS runs without Docker: `/ecs/TASK/TASK-NUMBER`.
fn ecs_name<'a>(components: &[&'a str]) -> Option<&'a str> {
    let ["ecs", task, name, ..] = components else {
        return None;
    };
    let number = name.strip_prefix(task)?.strip_prefix('-')?;
    number.parse::<u64>().is_ok().then_some(*name)
}

fn lxc_name<'a>(components: &[&'a str]) -> Option<&'a str> {
    let under_lxc = components.windows(2).find_map(|pair| match pair {
        ["lxc" | "lxc.payload", name] => Some(*name),
        _ => None,
    });
    under_lxc.or_else(|| {
        components
            .iter()
            .find_map(|component| component.strip_prefix("lxc.payload."))
    })
}

fn libvirt_name(component: &str) -> Option<&str> {
    component.strip_suffix(".libvirt-lxc").or_else(|| {
        // With systemd, libvirt names the cgroup `machine-lxc\x2dNAME.scope`.
        let (_, name) = component.strip_suffix(".scope")?.split_once("-lxc\\x2d")?;
        Some(name)
    })
}

/// Finds the name of a systemd-nspawn container. Ignores the `supervisor` cgroup, which holds
/// systemd-nspawn itself rather than the container's processes.
fn find_nspawn_container(components: &[&str]) -> Option<String> {
    let (depth, name) = components
        .iter()
        .enumerate()
        .find_map(|(depth, unit)| Some((depth, nspawn_name(unit)?)))?;
    let is_payload = components.get(depth + 1) != Some(&"supervisor");
    is_payload.then(|| unescape(name))
}

/// Extracts the container name from a systemd unit name. systemd registers VMs the same way as
/// containers, so names with QEMU's prefix are excluded.
fn nspawn_name(unit: &str) -> Option<&str> {
    let name = match unit.strip_prefix("systemd-nspawn@") {
        Some(rest) => rest.strip_suffix(".service")?,
        None => unit.strip_prefix("machine-")?.strip_suffix(".scope")?,
    };
    (!name.starts_with("qemu\\x2d")).then_some(name)
}

/// Decodes the `\xNN` escapes in a systemd unit name.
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

/// Returns whether `text` is a full OCI container ID.
pub fn is_id(text: &str) -> bool {
    text.len() == ID_LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Extracts a possible runc or containerd container name from `NAME`, `runc-NAME.scope` (systemd)
/// or `SLICE:PREFIX:NAME` (`docker build` steps, for example).
fn candidate_name(component: &str) -> Option<&str> {
    let name = match component.strip_suffix(".scope") {
        Some(unit) => unit.strip_prefix("runc-")?,
        None if component.contains(".slice:") => component.splitn(3, ':').nth(2)?,
        None => component,
    };
    let is_unit = [".service", ".slice", ".mount", ".socket"]
        .iter()
        .any(|suffix| name.ends_with(suffix));
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_+-.".contains(&byte));
    (!is_unit && is_name && !name.is_empty()).then_some(name)
}

/// Truncates a full container ID to 12 hex digits. Any other string is returned unchanged.
pub fn short_id(id: &str) -> &str {
    if is_id(id) {
        truncate(id, SHORT_ID_LENGTH)
    } else {
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";
    const OTHER_ID: &str = "0f6ab1a6f4a2a3cb42ff7a0c4d52c8dcdd90eba9a1b4f34e2bd19e0f4ad3a0c5";

    /// In both arguments, `%` stands for `ID` and `&` for `OTHER_ID`.
    #[track_caller]
    fn check(cgroup: &str, expected: &str) {
        let cgroup = cgroup.replace('%', ID).replace('&', OTHER_ID);
        let actual = match membership(&cgroup) {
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
            actual.replace(ID, "%").replace(OTHER_ID, "&"),
            expected,
            "{cgroup}"
        );
    }

    const POD: &str = "63b3ebfc_2890_11e9_8154_16bf8ef8d9dc";

    /// Covers cgroupfs, systemd and nested containers.
    #[test]
    fn detects_engine_from_path() {
        let kubepods =
            format!("/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{POD}.slice");
        let best_effort =
            format!("/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{POD}.slice");

        // The `kind` tool runs each Kubernetes node in a container, so its pods are nested
        // containers.
        let in_kind =
            format!("/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pod{POD}.slice");
        let user = "/user.slice/user-1000.slice/user@1000.service";

        // An unprefixed ID is attributed to containerd under `kubepods` or `k8s.io`, and to Docker
        // by default.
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
    fn recognizes_distro_and_orchestrator_layouts() {
        let user = "/user.slice/user-1000.slice/user@1000.service";
        for (cgroup, expected) in [
            // k3d: a pod, then the node container itself.
            ("/docker/&/kubepods/besteffort/pod1/%", "containerd %"),
            ("/system.slice/docker-%.scope/k3s", "docker %"),
            // Rootless k3s.
            (
                &format!("{user}/app.slice/k3s-rootless.service/kubepods/pod1/%"),
                "containerd %",
            ),
            // A CRI container whose pod has no parent cgroup.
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
            // A Talos service.
            ("/podruntime/kubelet", "candidate kubelet in podruntime"),
            // A path as seen from another cgroup namespace.
            ("/../cri-containerd-%.scope", "containerd %"),
        ] {
            check(cgroup, expected);
        }
    }

    #[test]
    fn recognizes_engines_without_ids() {
        // systemd escapes `-` as `\x2d`. The escape is decoded for systemd-nspawn but not for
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
    fn distinguishes_container_root_from_descendants() {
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
                is_container_root(&cgroup.replace('%', ID).replace('&', OTHER_ID), id),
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
