//! Reads the Docker daemon's per-container state files.
//!
//! The daemon doesn't respond to requests about a starting container until the container's first
//! process is already running. The state files are available right away and have the same metadata,
//! except for IP addresses.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use tiercel_detection::event::cgroup::is_id;

use super::docker_types::{ContainerConfig, HostConfig, InspectResponse, MountPoint};
use crate::containers::state_files;

/// Reads a container's state files under the daemon's data directory. Returns `None` if they're
/// missing or inaccessible.
pub(super) fn read(root: &Path, id: &str) -> Option<InspectResponse> {
    if !is_id(id) {
        return None;
    }

    let directory = root.join("containers").join(id);
    let container: Container = state_files::read_json(&directory.join("config.v2.json"))?;
    let host_config: HostConfig = state_files::read_json(&directory.join("hostconfig.json"))?;
    let mount_points = container.mount_points.unwrap_or_default();

    Some(InspectResponse {
        name: container.name,
        image: container.image,
        config: container.config,
        host_config,
        mounts: Some(mount_points.into_values().collect()),
        ..InspectResponse::default()
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    name: String,
    image: String,
    config: ContainerConfig,
    mount_points: Option<BTreeMap<String, MountPoint>>,
}
