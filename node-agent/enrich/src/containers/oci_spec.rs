//! Parses the OCI runtime spec in a bundle's `config.json`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::describe::{ContainerDetails, ContainerMount};

/// The number of capabilities in Linux 4.19. A container with at least this many is treated as
/// having all of them.
const ALL_CAPABILITIES_MIN: usize = 38;

/// The parts of the OCI runtime specification that are used in events.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct OciSpec {
    process: Process,
    linux: Linux,
    mounts: Vec<Mount>,
    /// Annotations set by the runtime's client.
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Process {
    capabilities: Option<Capabilities>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Capabilities {
    bounding: Option<Vec<String>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Linux {
    masked_paths: Option<Vec<String>>,
    readonly_paths: Option<Vec<String>>,
    namespaces: Vec<Namespace>,
    rootfs_propagation: String,
}

#[derive(Deserialize)]
struct Namespace {
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Mount {
    source: String,
    destination: String,
    options: Option<Vec<String>>,
}

impl OciSpec {
    /// Returns whether the container has all capabilities and no masked or read-only paths.
    pub(super) fn is_privileged(&self) -> bool {
        let bounding = self
            .process
            .capabilities
            .as_ref()
            .and_then(|capabilities| capabilities.bounding.as_ref());
        is_privileged(
            bounding,
            self.linux.masked_paths.as_ref(),
            self.linux.readonly_paths.as_ref(),
        )
    }

    /// Converts the spec to container metadata. The spec doesn't include a name or image.
    pub(super) fn into_details(self) -> ContainerDetails {
        let propagation = &self.linux.rootfs_propagation;
        let mounts = self
            .mounts
            .iter()
            .map(|mount| mount.to_container_mount(propagation));

        // CRI doesn't list a sandbox until it has started, so only the spec identifies a new one.
        let sandbox_id = self.annotations.get("io.kubernetes.cri.sandbox-id");
        ContainerDetails {
            sandbox_id: sandbox_id.map_or("", String::as_str).into(),
            privileged: self.is_privileged(),
            host_network: self.uses_host_namespace("network"),
            host_pid: self.uses_host_namespace("pid"),
            host_ipc: self.uses_host_namespace("ipc"),
            mounts: mounts.collect(),
            ..ContainerDetails::default()
        }
    }

    /// A container shares the host's namespace if the spec has no entry for that namespace type.
    fn uses_host_namespace(&self, kind: &str) -> bool {
        let mut namespaces = self.linux.namespaces.iter();
        !namespaces.any(|namespace| namespace.kind == kind)
    }
}

impl Mount {
    fn to_container_mount(&self, propagation: &str) -> ContainerMount {
        let options = self.options.as_deref().unwrap_or_default();
        let mode = options
            .iter()
            .find_map(|option| option.strip_prefix("mode="));
        ContainerMount {
            source: self.source.as_str().into(),
            destination: self.destination.as_str().into(),
            mode: mode.unwrap_or_default().into(),
            writable: !options.iter().any(|option| option == "ro"),
            propagation: propagation.into(),
        }
    }
}

/// Returns whether a container has all capabilities and no masked or read-only paths.
pub(super) fn is_privileged(
    bounding: Option<&Vec<String>>,
    masked: Option<&Vec<String>>,
    read_only: Option<&Vec<String>>,
) -> bool {
    let count = |list: Option<&Vec<String>>| list.map_or(0, Vec::len);
    count(bounding) >= ALL_CAPABILITIES_MIN && count(masked) == 0 && count(read_only) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_sandbox_id() {
        let json = r#"{"annotations": {"io.kubernetes.cri.sandbox-id": "5e"}}"#;
        let spec: OciSpec = serde_json::from_str(json).unwrap();
        assert_eq!(&*spec.into_details().sandbox_id, "5e");
    }
}
