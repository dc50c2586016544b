//! Caches this node's pods and adds their metadata to containers.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use tiercel_detection::event::{Container, ContainerSpec, KubernetesObject};
use tokio::sync::Notify;

use super::types::{Pod, PodList, WatchEvent};
use crate::containers::describe::{ContainerDetails, Labels, convert_labels, find_label};
use crate::containers::image;

/// Maximum number of cached pods; additional pods are ignored. Kubernetes allows 110 pods per node
/// by default, and the largest nodes run about 500.
const PODS_MAX: usize = 2_048;

/// The pod cache, written by the watcher and read by container lookups.
#[derive(Debug, Clone, Default)]
pub(in crate::containers) struct SharedPods {
    pods: Arc<Mutex<Pods>>,
    /// Signaled by the watcher on every pod change, so that the pods' owners are resolved again.
    pub(super) changed: Arc<Notify>,
}

#[derive(Debug, Default)]
pub(super) struct Pods {
    pub(super) by_uid: FxHashMap<String, Pod>,
    /// Maps a pod UID to the pod's namespace, the pod itself and its owners.
    pub(super) objects: FxHashMap<String, Arc<[KubernetesObject]>>,
}

impl SharedPods {
    pub(super) fn lock(&self) -> MutexGuard<'_, Pods> {
        self.pods.lock()
    }

    /// Returns a pod, its namespace and its owners.
    pub(in crate::containers) fn objects(&self, uid: &str) -> Option<Arc<[KubernetesObject]>> {
        self.lock().objects.get(uid).cloned()
    }

    pub(in crate::containers) fn container_spec(
        &self,
        container: &Container,
    ) -> Option<Arc<ContainerSpec>> {
        let name = find_label(container.labels.as_ref()?, "io.kubernetes.container.name")?;
        let pods = self.lock();
        let spec = &pods.find(container)?.spec;

        let is_ephemeral = spec
            .ephemeral_containers
            .iter()
            .any(|other| other.name == *name);
        let probes = spec.container(&name)?.probes.0.clone();
        Some(Arc::new(ContainerSpec {
            probes,
            is_ephemeral,
        }))
    }

    /// Adds the pod's current labels to a container, and fills in the IP address if it's missing.
    pub(in crate::containers) fn add_pod_metadata(&self, details: &mut ContainerDetails) {
        self.lock().add_pod_metadata(details);
    }

    /// Builds a container's metadata from its pod, for containers that weren't found in any
    /// runtime. Returns `None` if no cached pod has the container.
    pub(in crate::containers) fn describe(&self, id: &str) -> Option<Box<ContainerDetails>> {
        self.lock().describe(id).map(Box::new)
    }
}

impl Pods {
    pub(super) fn replace(&mut self, list: PodList) {
        self.by_uid.clear();
        for pod in list.items {
            self.insert(pod);
        }
    }

    /// Applies a watch event and returns its resource version.
    ///
    /// # Errors
    /// Fails if the server terminated the watch. The caller must then relist the pods.
    pub(super) fn apply(&mut self, event: WatchEvent) -> anyhow::Result<String> {
        match event {
            WatchEvent::Added(pod) | WatchEvent::Modified(pod) => {
                let version = pod.metadata.resource_version.clone();
                self.insert(*pod);
                Ok(version)
            }
            WatchEvent::Deleted(pod) => {
                self.by_uid.remove(&pod.metadata.uid);
                Ok(pod.metadata.resource_version)
            }
            WatchEvent::Bookmark { metadata } => Ok(metadata.resource_version),
            WatchEvent::Error(status) => {
                anyhow::bail!("API server terminated the watch: {}", status.message)
            }
        }
    }

    /// A static pod has a different UID on the API server, so it's found by name.
    fn find(&self, container: &Container) -> Option<&Pod> {
        self.by_uid.get(container.pod_uid.as_deref()?).or_else(|| {
            self.by_uid.values().find(|Pod { metadata, .. }| {
                container.pod_name.as_deref() == Some(&metadata.name)
                    && container.pod_namespace.as_deref() == Some(&metadata.namespace)
                    && metadata
                        .owner_references
                        .iter()
                        .any(|owner| owner.kind == "Node")
            })
        })
    }

    fn insert(&mut self, pod: Pod) {
        if self.by_uid.len() < PODS_MAX || self.by_uid.contains_key(&pod.metadata.uid) {
            self.by_uid.insert(pod.metadata.uid.clone(), pod);
        } else {
            tracing::warn!(
                pod = pod.metadata.name,
                pods_max = PODS_MAX,
                "too many pods on this node, ignoring pod"
            );
        }
    }

    fn add_pod_metadata(&self, details: &mut ContainerDetails) {
        let uid = details
            .labels
            .iter()
            .find(|(key, _)| &**key == "io.kubernetes.pod.uid");
        let Some(pod) = uid.and_then(|(_, uid)| self.by_uid.get(&**uid)) else {
            return;
        };

        details.pod_labels = Some(convert_labels(pod.metadata.labels.clone()));
        for address in [&mut details.pod_ip, &mut details.ip] {
            if address.is_empty() {
                *address = pod.status.pod_ip.as_str().into();
            }
        }
    }

    fn describe(&self, id: &str) -> Option<ContainerDetails> {
        self.by_uid.values().find_map(|pod| describe(pod, id))
    }
}

/// Builds metadata for container `id`; `None` if it isn't in this pod.
fn describe(pod: &Pod, id: &str) -> Option<ContainerDetails> {
    let Pod {
        metadata,
        spec,
        status,
    } = pod;

    // Only a container's status has its ID, so find the status first and then match the spec by
    // name.
    let statuses = [
        &status.container_statuses,
        &status.init_container_statuses,
        &status.ephemeral_container_statuses,
    ];
    let (engine, container_status) = statuses.into_iter().flatten().find_map(|container| {
        let (engine, container_id) = container.container_id.split_once("://")?;
        (container_id == id).then_some((engine, container))
    })?;
    let container_spec = spec.container(&container_status.name)?;

    // The spec has the requested image, and the status has the one that is running. Prefer the
    // running image's digest.
    let reference = image::parse(&container_spec.image);
    let digest = image::parse(&container_status.image_id).digest;
    let privileged = container_spec
        .security_context
        .as_ref()
        .and_then(|context| context.privileged);
    let ip = &*status.pod_ip;

    Some(ContainerDetails {
        engine: engine.into(),
        name: container_status.name.as_str().into(),
        image: container_spec.image.as_str().into(),
        image_repository: reference.repository,
        image_tag: reference.tag,
        image_digest: if digest.is_empty() {
            reference.digest
        } else {
            digest
        },
        privileged: privileged.unwrap_or(false),
        host_network: spec.host_network,
        host_pid: spec.host_pid,
        host_ipc: spec.host_ipc,
        labels: kubelet_labels(pod, &container_status.name),
        ip: ip.into(),
        pod_ip: ip.into(),
        pod_labels: Some(convert_labels(metadata.labels.clone())),
        ..ContainerDetails::default()
    })
}

/// Returns the labels that the kubelet sets for every container.
fn kubelet_labels(pod: &Pod, name: &str) -> Labels {
    let Pod { metadata, .. } = pod;
    vec![
        ("io.kubernetes.container.name".into(), name.into()),
        (
            "io.kubernetes.pod.name".into(),
            metadata.name.as_str().into(),
        ),
        (
            "io.kubernetes.pod.namespace".into(),
            metadata.namespace.as_str().into(),
        ),
        ("io.kubernetes.pod.uid".into(), metadata.uid.as_str().into()),
    ]
}
