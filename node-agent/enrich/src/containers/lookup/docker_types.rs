//! Docker Engine API response types and their conversion to container metadata.

use std::collections::BTreeMap;

use serde::Deserialize;
use tiercel_alert::Text;

use crate::containers::describe::{ContainerDetails, ContainerMount, convert_labels, find_label};
use crate::containers::image::{self, ImageReference, bare_id};
use crate::containers::sockets::Engine;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Version {
    pub(super) version: String,
    pub(super) components: Option<Vec<Component>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Component {
    pub(super) name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DaemonInfo {
    pub(super) docker_root_dir: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct InspectResponse {
    pub(super) name: String,
    pub(super) image: String,
    pub(super) config: ContainerConfig,
    pub(super) host_config: HostConfig,
    pub(super) mounts: Option<Vec<MountPoint>>,
    pub(super) network_settings: NetworkSettings,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ContainerConfig {
    /// The requested image.
    image: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HostConfig {
    privileged: bool,
    network_mode: String,
    pid_mode: String,
    ipc_mode: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct MountPoint {
    pub(super) source: Text,
    pub(super) destination: Text,
    /// Docker's state files still use this key's old name, `Relabel`.
    #[serde(alias = "Relabel")]
    pub(super) mode: Text,
    #[serde(rename = "RW")]
    pub(super) writable: bool,
    pub(super) propagation: Text,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct NetworkSettings {
    #[serde(rename = "IPAddress")]
    address: String,
    #[serde(rename = "Networks")]
    networks: Option<BTreeMap<String, Network>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Network {
    #[serde(rename = "IPAddress")]
    address: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Image {
    repo_tags: Option<Vec<String>>,
    repo_digests: Option<Vec<String>>,
}

impl InspectResponse {
    /// Merges the container and image metadata.
    pub(super) fn into_details(self, engine: Engine, image: Image) -> ContainerDetails {
        let reference = image.complete_reference(&self.config.image);
        let labels = convert_labels(self.config.labels.unwrap_or_default());
        let mounts = self.mounts.unwrap_or_default();

        // Under Kubernetes, the Docker name is generated and the real name is in a label.
        let name = find_label(&labels, "io.kubernetes.container.name");
        let name = name.unwrap_or_else(|| self.name.trim_start_matches('/').into());

        ContainerDetails {
            engine: engine.name().into(),
            name,
            image: self.config.image.into(),
            image_id: bare_id(&self.image).into(),
            image_repository: reference.repository,
            image_tag: reference.tag,
            image_digest: reference.digest,
            privileged: self.host_config.privileged,
            host_network: self.host_config.network_mode == "host",
            host_pid: self.host_config.pid_mode == "host",
            host_ipc: self.host_config.ipc_mode == "host",
            mounts: mounts.into_iter().map(MountPoint::into_mount).collect(),
            sandbox_id: find_label(&labels, "io.kubernetes.sandbox.id")
                .unwrap_or_else(|| "".into()),
            pod_ip: "".into(),
            pod_labels: None,
            ip: self.network_settings.first_address(),
            labels,
        }
    }
}

impl Image {
    /// Parses the reference that a container was started with, and fills it in from this image's
    /// tags and digests.
    fn complete_reference(self, requested: &str) -> ImageReference {
        let mut reference = image::parse(requested);
        let tags = self.repo_tags.unwrap_or_default();
        if reference.repository.is_empty() {
            // The container was started by image ID; the image may have a tag.
            reference = tags
                .first()
                .map(|tag| image::parse(tag))
                .unwrap_or_default();
        }

        let digests = self.repo_digests.unwrap_or_default();
        let digest = digests
            .iter()
            .find(|digest| digest.starts_with(&*reference.repository))
            .or(digests.first());
        if let Some((_, digest)) = digest.and_then(|digest| digest.split_once('@')) {
            reference.digest = digest.into();
        }
        reference
    }
}

impl NetworkSettings {
    /// Returns the container's first IP address, or an empty string.
    fn first_address(self) -> Text {
        let networks = self.networks.unwrap_or_default();
        let others = networks.into_values().map(|network| network.address);
        let mut addresses = std::iter::once(self.address).chain(others);
        addresses
            .find(|address| !address.is_empty())
            .unwrap_or_default()
            .into()
    }
}

impl MountPoint {
    fn into_mount(self) -> ContainerMount {
        let Self {
            source,
            destination,
            mode,
            writable,
            propagation,
        } = self;
        ContainerMount {
            source,
            destination,
            mode,
            writable,
            propagation,
        }
    }
}
