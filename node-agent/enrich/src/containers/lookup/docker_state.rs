//! Reads the files in which the Docker daemon stores a container.
//!
//! While a container is being started, the daemon does not respond to requests for it until the
//! first process is already running. Its files contain the same metadata, except IP addresses, from
//! the beginning.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use tiercel_detection::event::cgroup::is_id;

use super::docker_documents::{HostSettings, Inspection, MountPoint, Settings};
use crate::containers::state_files;

/// Reads the files below the root directory of the daemon; `None` if they are missing or not
/// accessible.
pub(super) fn read(root: &Path, id: &str) -> Option<Inspection> {
    if !is_id(id) {
        return None;
    }

    let directory = root.join("containers").join(id);
    let container: Container = state_files::read(&directory.join("config.v2.json"))?;
    let host_config: HostSettings = state_files::read(&directory.join("hostconfig.json"))?;
    let mount_points = container.mount_points.unwrap_or_default();

    Some(Inspection {
        name: container.name,
        image: container.image,
        config: container.config,
        host_config,
        mounts: Some(mount_points.into_values().collect()),
        ..Inspection::default()
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    name: String,
    image: String,
    config: Settings,
    mount_points: Option<BTreeMap<String, MountPoint>>,
}
