//! Minimal CRI client (`runtime.v1`) that runs one container in one pod.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// This timeout is generous because containerd's `native` snapshotter copies the image for each
/// pod.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

const NAMESPACE_MODE_NODE: i32 = 2;
const NAMESPACE_MODE_CONTAINER: i32 = 1;
const NAMESPACE_MODE_POD: i32 = 0;

/// A stand-in for the kubelet, connected to a CRI runtime.
pub(crate) struct Kubelet {
    tokio_runtime: tokio::runtime::Runtime,
    client: Grpc<Channel>,
}

/// A running pod. The caller must stop it.
pub(crate) struct Pod {
    id: String,
    config: PodSandboxConfig,
}

impl Kubelet {
    pub(crate) fn connect(socket: &Path) -> anyhow::Result<Self> {
        let tokio_runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let endpoint =
            Endpoint::from_shared(format!("unix:{}", socket.display()))?.timeout(CALL_TIMEOUT);
        let client = Grpc::new(tokio_runtime.block_on(endpoint.connect())?);
        Ok(Self {
            tokio_runtime,
            client,
        })
    }

    /// Starts a pod on the host network, so that no CNI plugin is needed.
    pub(crate) fn start_pod(
        &mut self,
        name: &str,
        namespace: &str,
        uid: &str,
    ) -> anyhow::Result<Pod> {
        let namespaces = NamespaceOption {
            network: NAMESPACE_MODE_NODE,
            pid: NAMESPACE_MODE_CONTAINER,
            ipc: NAMESPACE_MODE_POD,
        };
        let security = SandboxSecurity {
            namespaces: Some(namespaces),
        };
        let config = PodSandboxConfig {
            metadata: Some(PodMetadata {
                name: name.into(),
                uid: uid.into(),
                namespace: namespace.into(),
            }),
            labels: labels(&[
                ("app", "shop"),
                ("io.kubernetes.pod.name", name),
                ("io.kubernetes.pod.namespace", namespace),
                ("io.kubernetes.pod.uid", uid),
            ]),
            linux: Some(LinuxPod {
                cgroup_parent: format!("/kubepods/burstable/pod{uid}"),
                security: Some(security),
            }),
        };
        let response: Id = self.call(
            "RunPodSandbox",
            RunPodSandbox {
                config: Some(config.clone()),
            },
        )?;
        Ok(Pod {
            id: response.id,
            config,
        })
    }

    /// Starts a container in a pod and returns the container ID. The container shares the host
    /// network and the pod's IPC namespace, and has its own PID namespace.
    pub(crate) fn start_container(
        &mut self,
        pod: &Pod,
        name: &str,
        image: &str,
        command: &[&str],
    ) -> anyhow::Result<String> {
        let namespaces = NamespaceOption {
            network: NAMESPACE_MODE_NODE,
            pid: NAMESPACE_MODE_CONTAINER,
            ipc: NAMESPACE_MODE_POD,
        };
        let config = ContainerConfig {
            metadata: Some(ContainerMetadata { name: name.into() }),
            image: Some(Image {
                image: image.into(),
            }),
            command: command
                .iter()
                .map(|argument| (*argument).to_owned())
                .collect(),
            labels: labels(&[("tier", "front"), ("io.kubernetes.container.name", name)]),
            linux: Some(LinuxContainer {
                security: Some(ContainerSecurity {
                    namespaces: Some(namespaces),
                }),
            }),
        };
        let request = CreateContainer {
            pod_id: pod.id.clone(),
            config: Some(config),
            pod_config: Some(pod.config.clone()),
        };
        let container: Id = self.call("CreateContainer", request)?;
        let _: Empty = self.call(
            "StartContainer",
            Id {
                id: container.id.clone(),
            },
        )?;
        Ok(container.id)
    }

    pub(crate) fn stop_pod(&mut self, pod: &Pod) -> anyhow::Result<()> {
        let _: Empty = self.call("StopPodSandbox", Id { id: pod.id.clone() })?;
        let _: Empty = self.call("RemovePodSandbox", Id { id: pod.id.clone() })?;
        Ok(())
    }

    fn call<Req, Resp>(&mut self, method: &str, request: Req) -> anyhow::Result<Resp>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        let path = PathAndQuery::try_from(format!("/runtime.v1.RuntimeService/{method}"))?;
        let client = &mut self.client;
        self.tokio_runtime.block_on(async {
            client.ready().await?;
            let response = client
                .unary(
                    tonic::Request::new(request),
                    path,
                    ProstCodec::<Req, Resp>::default(),
                )
                .await;
            response
                .map(tonic::Response::into_inner)
                .map_err(|status| anyhow::anyhow!("{method}: {}", status.message()))
        })
    }
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

#[derive(Clone, PartialEq, Message)]
struct Empty {}

/// A request or response that contains only an ID.
#[derive(Clone, PartialEq, Message)]
struct Id {
    #[prost(string, tag = "1")]
    id: String,
}

#[derive(Clone, PartialEq, Message)]
struct RunPodSandbox {
    #[prost(message, optional, tag = "1")]
    config: Option<PodSandboxConfig>,
}

#[derive(Clone, PartialEq, Message)]
struct PodSandboxConfig {
    #[prost(message, optional, tag = "1")]
    metadata: Option<PodMetadata>,
    #[prost(btree_map = "string, string", tag = "6")]
    labels: BTreeMap<String, String>,
    #[prost(message, optional, tag = "8")]
    linux: Option<LinuxPod>,
}

#[derive(Clone, PartialEq, Message)]
struct PodMetadata {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    uid: String,
    #[prost(string, tag = "3")]
    namespace: String,
}

#[derive(Clone, PartialEq, Message)]
struct LinuxPod {
    #[prost(string, tag = "1")]
    cgroup_parent: String,
    #[prost(message, optional, tag = "2")]
    security: Option<SandboxSecurity>,
}

#[derive(Clone, PartialEq, Message)]
struct SandboxSecurity {
    #[prost(message, optional, tag = "1")]
    namespaces: Option<NamespaceOption>,
}

#[derive(Clone, PartialEq, Message)]
struct NamespaceOption {
    #[prost(int32, tag = "1")]
    network: i32,
    #[prost(int32, tag = "2")]
    pid: i32,
    #[prost(int32, tag = "3")]
    ipc: i32,
}

#[derive(Clone, PartialEq, Message)]
struct CreateContainer {
    #[prost(string, tag = "1")]
    pod_id: String,
    #[prost(message, optional, tag = "2")]
    config: Option<ContainerConfig>,
    #[prost(message, optional, tag = "3")]
    pod_config: Option<PodSandboxConfig>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerConfig {
    #[prost(message, optional, tag = "1")]
    metadata: Option<ContainerMetadata>,
    #[prost(message, optional, tag = "2")]
    image: Option<Image>,
    #[prost(string, repeated, tag = "3")]
    command: Vec<String>,
    #[prost(btree_map = "string, string", tag = "9")]
    labels: BTreeMap<String, String>,
    #[prost(message, optional, tag = "15")]
    linux: Option<LinuxContainer>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerMetadata {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct Image {
    #[prost(string, tag = "1")]
    image: String,
}

#[derive(Clone, PartialEq, Message)]
struct LinuxContainer {
    #[prost(message, optional, tag = "2")]
    security: Option<ContainerSecurity>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerSecurity {
    #[prost(message, optional, tag = "3")]
    namespaces: Option<NamespaceOption>,
}
