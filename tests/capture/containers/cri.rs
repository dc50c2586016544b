//! Minimal CRI client (`runtime.v1`) that runs one container in one pod.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// Starting a sandbox copies its image in this setup.
const CALL_LIMIT: Duration = Duration::from_secs(60);

/// NamespaceMode NODE.
const NODE: i32 = 2;
/// `NamespaceMode` CONTAINER.
const CONTAINER: i32 = 1;
/// `NamespaceMode` POD.
const POD: i32 = 0;

/// Connection to a runtime.
pub(crate) struct Kubelet {
    runtime: tokio::runtime::Runtime,
    client: Grpc<Channel>,
}

/// Running pod; must be stopped.
pub(crate) struct Pod {
    id: String,
    config: PodSandboxConfig,
}

impl Kubelet {
    pub(crate) fn connect(socket: &Path) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let endpoint =
            Endpoint::from_shared(format!("unix:{}", socket.display()))?.timeout(CALL_LIMIT);
        let client = Grpc::new(runtime.block_on(endpoint.connect())?);
        Ok(Self { runtime, client })
    }

    /// Starts a pod in the host network, which needs no CNI plugin.
    pub(crate) fn start_pod(
        &mut self,
        name: &str,
        namespace: &str,
        uid: &str,
    ) -> anyhow::Result<Pod> {
        let namespaces = NamespaceOption {
            network: NODE,
            pid: CONTAINER,
            ipc: POD,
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
        let answer: Id = self.call(
            "RunPodSandbox",
            RunPodSandbox {
                config: Some(config.clone()),
            },
        )?;
        Ok(Pod {
            id: answer.id,
            config,
        })
    }

    /// Starts a container in a pod and returns its ID. The container shares the network of the node
    /// and the IPC namespace of the pod, and has its own PID namespace.
    pub(crate) fn start_container(
        &mut self,
        pod: &Pod,
        name: &str,
        image: &str,
        command: &[&str],
    ) -> anyhow::Result<String> {
        let namespaces = NamespaceOption {
            network: NODE,
            pid: CONTAINER,
            ipc: POD,
        };
        let config = ContainerConfig {
            metadata: Some(ContainerMetadata { name: name.into() }),
            image: Some(Image {
                image: image.into(),
            }),
            command: command.iter().map(|word| (*word).to_owned()).collect(),
            labels: labels(&[("tier", "front"), ("io.kubernetes.container.name", name)]),
            linux: Some(LinuxContainer {
                security: Some(ContainerSecurity {
                    namespaces: Some(namespaces),
                }),
            }),
        };
        let request = CreateContainer {
            pod: pod.id.clone(),
            config: Some(config),
            pod_config: Some(pod.config.clone()),
        };
        let container: Id = self.call("CreateContainer", request)?;
        let _: Nothing = self.call(
            "StartContainer",
            Id {
                id: container.id.clone(),
            },
        )?;
        Ok(container.id)
    }

    pub(crate) fn stop_pod(&mut self, pod: &Pod) -> anyhow::Result<()> {
        let _: Nothing = self.call("StopPodSandbox", Id { id: pod.id.clone() })?;
        let _: Nothing = self.call("RemovePodSandbox", Id { id: pod.id.clone() })?;
        Ok(())
    }

    fn call<Q, A>(&mut self, method: &str, request: Q) -> anyhow::Result<A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path = PathAndQuery::try_from(format!("/runtime.v1.RuntimeService/{method}"))?;
        let client = &mut self.client;
        self.runtime.block_on(async {
            client.ready().await?;
            let answer = client
                .unary(
                    tonic::Request::new(request),
                    path,
                    ProstCodec::<Q, A>::default(),
                )
                .await;
            answer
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
struct Nothing {}

/// Request or response with one ID.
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
    pod: String,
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
