//! The OCI runtime specification: `config.json` of a bundle.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::describe::{ContainerDetails, ContainerMount};

/// Number of capabilities in Linux 4.19; a container with at least as many is considered to have all.
const ALL_CAPABILITIES_MIN: usize = 38;

/// The parts that are used in events.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Specification {
    process: Process,
    linux: Linux,
    mounts: Vec<Mount>,
    /// Annotations, set by the client of the runtime.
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

impl Specification {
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

    /// Returns the metadata in the specification, which contains neither name nor image.
    pub(super) fn into_details(self) -> ContainerDetails {
        // Without an entry, the container uses the namespace of the host.
        let shares = |kind: &str| {
            !self
                .linux
                .namespaces
                .iter()
                .any(|namespace| namespace.kind == kind)
        };
        let propagation = &self.linux.rootfs_propagation;
        let mount = |mount: &Mount| {
            let options = mount.options.as_deref().unwrap_or_default();
            ContainerMount {
                source: mount.source.as_str().into(),
                destination: mount.destination.as_str().into(),
                mode: options
                    .iter()
                    .find_map(|option| option.strip_prefix("mode="))
                    .unwrap_or_default()
                    .into(),
                writable: !options.iter().any(|option| option == "ro"),
                propagation: propagation.as_str().into(),
            }
        };
        ContainerDetails {
            privileged: self.is_privileged(),
            host_network: shares("network"),
            host_pid: shares("pid"),
            host_ipc: shares("ipc"),
            mounts: self.mounts.iter().map(mount).collect(),
            ..ContainerDetails::default()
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
