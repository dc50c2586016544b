//! Messages of CRI (`runtime.v1`) for container metadata. Unused fields are omitted; decoding skips
//! them.

use std::collections::BTreeMap;

use prost::Message;

/// Requests the version of the runtime.
#[derive(Clone, PartialEq, Message)]
pub struct VersionRequest {
    /// CRI version of the client.
    #[prost(string, tag = "1")]
    pub version: String,
}

/// Version of the runtime.
#[derive(Clone, PartialEq, Message)]
pub struct VersionResponse {
    /// Name of the runtime: `containerd`, `cri-o` ...
    #[prost(string, tag = "2")]
    pub runtime_name: String,
    #[prost(string, tag = "3")]
    pub runtime_version: String,
}

/// Filter for a list of containers.
#[derive(Clone, PartialEq, Message)]
pub struct ContainerFilter {
    /// Full ID or its beginning.
    #[prost(string, tag = "1")]
    pub id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct ListContainersRequest {
    #[prost(message, optional, tag = "1")]
    pub filter: Option<ContainerFilter>,
}

/// An entry in a list of containers.
#[derive(Clone, PartialEq, Message)]
pub struct ListedContainer {
    /// Full ID.
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub pod_sandbox_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct ListContainersResponse {
    /// The matching containers.
    #[prost(message, repeated, tag = "1")]
    pub containers: Vec<ListedContainer>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ContainerStatusRequest {
    /// Full ID.
    #[prost(string, tag = "1")]
    pub container_id: String,
    /// Whether to include `info`.
    #[prost(bool, tag = "2")]
    pub verbose: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct ContainerStatusResponse {
    /// The part of the status that CRI defines for all runtimes.
    #[prost(message, optional, tag = "1")]
    pub status: Option<ContainerStatus>,
    /// Runtime-specific information as JSON.
    #[prost(btree_map = "string, string", tag = "2")]
    pub info: BTreeMap<String, String>,
}

/// Name of a container in its pod.
#[derive(Clone, PartialEq, Message)]
pub struct ContainerMetadata {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Image reference.
#[derive(Clone, PartialEq, Message)]
pub struct ImageSpec {
    /// Reference or ID.
    #[prost(string, tag = "1")]
    pub image: String,
    /// Reference as written by the user, if the runtime has stored it.
    #[prost(string, tag = "18")]
    pub user_specified_image: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct CriMount {
    #[prost(string, tag = "1")]
    pub container_path: String,
    /// Path on the host.
    #[prost(string, tag = "2")]
    pub host_path: String,
    /// Whether the mount is read-only.
    #[prost(bool, tag = "3")]
    pub readonly: bool,
    /// Mount propagation: 0 is private, 1 is from host to container, 2 is bidirectional.
    #[prost(int32, tag = "5")]
    pub propagation: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct ContainerStatus {
    /// Full ID.
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<ContainerMetadata>,
    /// Image as requested.
    #[prost(message, optional, tag = "8")]
    pub image: Option<ImageSpec>,
    /// Image as resolved: a reference with digest, or an ID.
    #[prost(string, tag = "9")]
    pub image_ref: String,
    #[prost(btree_map = "string, string", tag = "12")]
    pub labels: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "14")]
    pub mounts: Vec<CriMount>,
    /// Image ID; missing in older runtimes.
    #[prost(string, tag = "17")]
    pub image_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct PodSandboxStatusRequest {
    /// Full ID.
    #[prost(string, tag = "1")]
    pub pod_sandbox_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct PodSandboxStatusResponse {
    /// The part of the status that CRI defines for all runtimes.
    #[prost(message, optional, tag = "1")]
    pub status: Option<PodSandboxStatus>,
}

/// Identity of a pod.
#[derive(Clone, PartialEq, Message)]
pub struct PodSandboxMetadata {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub uid: String,
    #[prost(string, tag = "3")]
    pub namespace: String,
}

/// IP addresses of a pod.
#[derive(Clone, PartialEq, Message)]
pub struct PodSandboxNetworkStatus {
    /// Primary address.
    #[prost(string, tag = "1")]
    pub ip: String,
}

/// Namespace modes of a pod; 2 is the namespace of the node.
#[derive(Clone, PartialEq, Message)]
pub struct NamespaceOption {
    #[prost(int32, tag = "1")]
    pub network: i32,
    #[prost(int32, tag = "2")]
    pub pid: i32,
    #[prost(int32, tag = "3")]
    pub ipc: i32,
}

/// Namespaces of a pod sandbox.
#[derive(Clone, PartialEq, Message)]
pub struct SandboxNamespaces {
    /// Which namespaces the pod shares with the node.
    #[prost(message, optional, tag = "2")]
    pub options: Option<NamespaceOption>,
}

/// Linux-specific status.
#[derive(Clone, PartialEq, Message)]
pub struct LinuxPodSandboxStatus {
    #[prost(message, optional, tag = "1")]
    pub namespaces: Option<SandboxNamespaces>,
}

#[derive(Clone, PartialEq, Message)]
pub struct PodSandboxStatus {
    /// Full ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Identity of the pod.
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<PodSandboxMetadata>,
    /// IP addresses of the pod.
    #[prost(message, optional, tag = "5")]
    pub network: Option<PodSandboxNetworkStatus>,
    /// Linux namespaces of the pod.
    #[prost(message, optional, tag = "6")]
    pub linux: Option<LinuxPodSandboxStatus>,
    #[prost(btree_map = "string, string", tag = "7")]
    pub labels: BTreeMap<String, String>,
}
