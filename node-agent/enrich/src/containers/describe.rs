//! Builds an event's container metadata from a cgroup path, a runtime state file or a runtime API
//! response.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::{is_id, short_id};
use tiercel_detection::event::{Container, Mount};

/// Labels and annotations, sorted by key.
pub(super) type Labels = Vec<(Text, Text)>;

/// A container mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerMount {
    /// Path on the host.
    pub source: Text,
    /// Path in the container.
    pub destination: Text,
    /// Mode, as reported by the runtime.
    pub mode: Text,
    pub writable: bool,
    /// Propagation, as reported by the runtime.
    pub propagation: Text,
}

/// Container metadata from a runtime's API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerDetails {
    /// Falco's name for the engine.
    pub engine: Text,
    pub name: Text,
    /// Image reference, as passed to the runtime.
    pub image: Text,
    /// Image ID, 64 hexadecimal digits.
    pub image_id: Text,
    /// Image name without the tag or digest.
    pub image_repository: Text,
    pub image_tag: Text,
    pub image_digest: Text,
    pub privileged: bool,
    /// Whether the container uses the host's network namespace.
    pub host_network: bool,
    /// Whether the container uses the host's PID namespace.
    pub host_pid: bool,
    /// Whether the container uses the host's IPC namespace.
    pub host_ipc: bool,
    /// Mounts, in the order reported by the runtime.
    pub mounts: Vec<ContainerMount>,
    pub labels: Vec<(Text, Text)>,
    /// First IPv4 address.
    pub ip: Text,
    /// Full pod sandbox ID; empty if not in a pod.
    pub sandbox_id: Text,
    /// The pod's IPv4 address.
    pub pod_ip: Text,
    /// `None` if not in a pod.
    pub pod_labels: Option<Vec<(Text, Text)>>,
}

/// A container metadata update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerUpdate {
    /// Full container ID.
    pub id: Text,
    /// `None` if the container wasn't found in any runtime.
    pub details: Option<Box<ContainerDetails>>,
    /// Another update will follow, for example with the IP address.
    pub is_partial: bool,
}

/// Container metadata from a runtime's state files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeContainer {
    pub id: Text,
    /// The runtime: `runc` or `containerd`.
    pub engine: Text,
    /// Whether the container has all capabilities and no masked or read-only paths; `None` if
    /// unknown.
    pub privileged: Option<bool>,
    /// Annotations and labels, sorted by key.
    pub labels: Vec<(Text, Text)>,
}

/// Builds a container from just the ID in its cgroup path. If the path has a plain name instead of
/// a hexadecimal ID, the name doubles as the ID.
pub(crate) fn from_id(engine: &'static str, id: &str) -> Arc<Container> {
    Arc::new(Container {
        id: short_id(id).into(),
        full_id: id.into(),
        engine: engine.into(),
        name: (!is_id(id)).then(|| id.into()),
        ..Container::default()
    })
}

/// Builds a container from a runtime's state files.
pub(crate) fn from_state(state: &RuntimeContainer) -> Arc<Container> {
    let label = |key: &str| find_label(&state.labels, key);
    Arc::new(Container {
        id: short_id(&state.id).into(),
        full_id: state.id.clone(),
        engine: state.engine.clone(),
        name: Some(label("io.kubernetes.container.name").unwrap_or_else(|| state.id.clone())),
        privileged: state.privileged,
        labels: (!state.labels.is_empty()).then(|| Arc::from(state.labels.as_slice())),
        pod_name: label("io.kubernetes.pod.name"),
        pod_namespace: label("io.kubernetes.pod.namespace"),
        pod_uid: label("io.kubernetes.pod.uid"),
        ..Container::default()
    })
}

/// Builds a container from a runtime's API response.
pub(crate) fn from_details(id: &Text, details: &ContainerDetails) -> Arc<Container> {
    let label = |key: &str| find_label(&details.labels, key);
    let some = |text: &Text| Some(text.clone());

    Arc::new(Container {
        id: short_id(id).into(),
        full_id: id.clone(),
        engine: details.engine.clone(),
        name: some(&details.name),
        image: some(&details.image),
        image_id: some(&details.image_id),
        image_repository: some(&details.image_repository),
        image_tag: some(&details.image_tag),
        image_digest: some(&details.image_digest),
        privileged: Some(details.privileged),
        host_network: Some(details.host_network),
        host_pid: Some(details.host_pid),
        host_ipc: Some(details.host_ipc),
        mounts: Some(details.mounts.iter().map(convert_mount).collect()),
        labels: Some(Arc::from(details.labels.as_slice())),
        ip: some(&details.ip),
        pod_name: label("io.kubernetes.pod.name"),
        pod_namespace: label("io.kubernetes.pod.namespace"),
        pod_uid: label("io.kubernetes.pod.uid"),
        sandbox_id: some(&details.sandbox_id),
        pod_ip: some(&details.pod_ip),
        pod_labels: details.pod_labels.as_deref().map(Arc::from),
        pod_objects: Arc::default(),
        spec: None,
    })
}

pub(super) fn find_label(labels: &[(Text, Text)], key: &str) -> Option<Text> {
    labels
        .iter()
        .find(|(name, _)| **name == *key)
        .map(|(_, value)| value.clone())
}

pub(super) fn convert_labels(labels: BTreeMap<String, String>) -> Labels {
    labels
        .into_iter()
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

fn convert_mount(mount: &ContainerMount) -> Mount {
    let ContainerMount {
        source,
        destination,
        mode,
        writable,
        propagation,
    } = mount.clone();
    Mount {
        source,
        destination,
        mode,
        writable,
        propagation,
    }
}
