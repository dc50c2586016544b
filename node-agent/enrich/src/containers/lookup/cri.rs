//! Client for the Kubernetes Container Runtime Interface (CRI).

use std::path::Path;

use anyhow::Context as _;
use serde_json::Value;
use tiercel_alert::Text;

use super::containerd;
use super::cri_messages::{
    ContainerFilter, ContainerStatus, ContainerStatusRequest, ContainerStatusResponse, CriMount,
    ListContainersRequest, ListContainersResponse, NamespaceOption, PodSandboxStatus,
    PodSandboxStatusRequest, PodSandboxStatusResponse, VersionRequest, VersionResponse,
};
use super::response::{InspectResult, Runtime};
use super::rpc::Rpc;
use crate::containers::describe::{ContainerDetails, ContainerMount, convert_labels};
use crate::containers::image::{self, bare_id};

/// The `NamespaceMode` value for sharing the node's namespace.
const NAMESPACE_NODE: i32 = 2;

/// The name that Kubernetes gives a pod's sandbox container.
const SANDBOX_NAME: &str = "POD";

/// Fetches a container's metadata from the runtime at `socket`.
pub(super) async fn inspect(socket: &Path, id: &str) -> anyhow::Result<InspectResult> {
    let mut client = Client(Rpc::connect(socket).await?);

    // Only send full IDs. CRI also accepts ID prefixes, so a name that looks like a prefix could
    // match the wrong container.
    let details = if tiercel_detection::event::cgroup::is_id(id) {
        client.details(id).await?
    } else {
        None
    };

    // containerd's CRI service only lists containers that were created through CRI.
    let details = match details {
        Some(details) => Some(details),
        None => containerd::inspect(&mut client.0, id).await?,
    };
    Ok(details.map_or(InspectResult::NotFound, |details| {
        InspectResult::Found(Box::new(details))
    }))
}

/// Returns the runtime's name and version.
pub(super) async fn version(socket: &Path) -> anyhow::Result<Runtime> {
    let mut client = Client(Rpc::connect(socket).await?);
    match client.version().await {
        Ok(version) => Ok(Runtime {
            name: version.runtime_name,
            version: version.runtime_version,
        }),
        // The containerd that Docker runs has no CRI service, so try containerd's own API.
        Err(error) => match containerd::version(&mut client.0).await? {
            Some(version) => Ok(Runtime {
                name: "containerd".to_owned(),
                version,
            }),
            None => Err(error),
        },
    }
}

struct Client(Rpc);

impl Client {
    /// Fetches metadata for a container or pod sandbox.
    async fn details(&mut self, id: &str) -> anyhow::Result<Option<ContainerDetails>> {
        let request = ContainerStatusRequest {
            container_id: id.to_owned(),
            verbose: true,
        };
        let response: Option<ContainerStatusResponse> =
            self.call("ContainerStatus", request).await?;
        let Some(response) = response else {
            // The ID may refer to a pod sandbox, which CRI doesn't treat as a container.
            let Some(sandbox) = self.sandbox(id).await? else {
                return Ok(None);
            };
            return Ok(Some(sandbox_details(self.engine().await?, &sandbox)));
        };

        let sandbox = match self.find_sandbox_id(id).await? {
            Some(sandbox_id) => self.sandbox(&sandbox_id).await?,
            None => None,
        };
        let status = response.status.unwrap_or_default();

        // CRI has no `privileged` field. Runtimes report it in the `info` JSON document, which is
        // only included for `verbose` requests.
        let privileged = response
            .info
            .get("info")
            .is_some_and(|info| is_privileged(info));

        let engine = self.engine().await?;
        Ok(Some(container_details(
            engine,
            status,
            privileged,
            sandbox.as_ref(),
        )))
    }

    async fn call<Req, Resp>(&mut self, method: &str, request: Req) -> anyhow::Result<Option<Resp>>
    where
        Req: prost::Message + 'static,
        Resp: prost::Message + Default + 'static,
    {
        self.0
            .call(&format!("runtime.v1.RuntimeService/{method}"), request)
            .await
    }

    async fn version(&mut self) -> anyhow::Result<VersionResponse> {
        let request = VersionRequest {
            version: "v1".to_owned(),
        };
        self.call("Version", request)
            .await?
            .context("server does not support CRI v1")
    }

    /// Returns Falco's name for the engine.
    async fn engine(&mut self) -> anyhow::Result<Text> {
        Ok(self.version().await?.runtime_name.into())
    }

    /// Returns the ID of the pod sandbox that a container belongs to.
    async fn find_sandbox_id(&mut self, id: &str) -> anyhow::Result<Option<String>> {
        let filter = Some(ContainerFilter { id: id.to_owned() });
        let list: Option<ListContainersResponse> = self
            .call("ListContainers", ListContainersRequest { filter })
            .await?;
        let entry = list
            .unwrap_or_default()
            .containers
            .into_iter()
            .find(|container| container.id == id);
        Ok(entry.map(|container| container.pod_sandbox_id))
    }

    async fn sandbox(&mut self, id: &str) -> anyhow::Result<Option<PodSandboxStatus>> {
        let request = PodSandboxStatusRequest {
            pod_sandbox_id: id.to_owned(),
        };
        let response: Option<PodSandboxStatusResponse> =
            self.call("PodSandboxStatus", request).await?;
        Ok(response.and_then(|response| response.status))
    }
}

/// Builds metadata from a container's status and, if present, its pod sandbox's status.
fn container_details(
    engine: Text,
    status: ContainerStatus,
    privileged: bool,
    sandbox: Option<&PodSandboxStatus>,
) -> ContainerDetails {
    let spec = status.image.unwrap_or_default();
    let requested = if spec.user_specified_image.is_empty() {
        spec.image
    } else {
        spec.user_specified_image
    };

    // Take the repository from the requested image and the digest from the resolved image. If
    // either is empty, fall back to the other image.
    let mut reference = image::parse(&requested);
    let resolved = image::parse(&status.image_ref);
    if reference.repository.is_empty() {
        reference.repository = resolved.repository;
    }
    let digest = if resolved.digest.is_empty() {
        reference.digest
    } else {
        resolved.digest
    };

    // Older runtimes have no `image_id`, but one of the other fields may contain the ID.
    let image_id = [&status.image_id, &status.image_ref, &requested]
        .into_iter()
        .find(|id| tiercel_detection::event::cgroup::is_id(bare_id(id)));

    let details = ContainerDetails {
        engine,
        name: status.metadata.unwrap_or_default().name.into(),
        image_id: image_id.map_or("", |id| bare_id(id)).into(),
        image_repository: reference.repository,
        image_tag: reference.tag,
        image_digest: digest,
        privileged,
        mounts: status.mounts.into_iter().map(convert_mount).collect(),
        labels: convert_labels(status.labels),
        image: requested.into(),
        ..ContainerDetails::default()
    };
    match sandbox {
        Some(sandbox) => with_pod_metadata(details, sandbox),
        None => details,
    }
}

/// Builds metadata for a sandbox container, which holds a pod's namespaces.
fn sandbox_details(engine: Text, sandbox: &PodSandboxStatus) -> ContainerDetails {
    let details = ContainerDetails {
        engine,
        name: SANDBOX_NAME.into(),
        labels: convert_labels(sandbox.labels.clone()),
        ..ContainerDetails::default()
    };
    with_pod_metadata(details, sandbox)
}

/// Adds the pod's identity, labels, IP address and namespace modes to a container.
fn with_pod_metadata(
    mut details: ContainerDetails,
    sandbox: &PodSandboxStatus,
) -> ContainerDetails {
    let options = sandbox
        .linux
        .as_ref()
        .and_then(|linux| linux.namespaces.as_ref()?.options.as_ref());
    let options = options.cloned().unwrap_or_else(NamespaceOption::default);
    let ip: Text = sandbox
        .network
        .as_ref()
        .map_or("", |network| network.ip.as_str())
        .into();

    let pod = sandbox.metadata.clone().unwrap_or_default();
    // Kubernetes sets these labels on every container, but other CRI clients may not.
    for (key, value) in [
        ("name", pod.name),
        ("namespace", pod.namespace),
        ("uid", pod.uid),
    ] {
        let key: Text = format!("io.kubernetes.pod.{key}").into();
        if !details.labels.iter().any(|(name, _)| *name == key) {
            details.labels.push((key, value.into()));
        }
    }
    details.labels.sort();

    ContainerDetails {
        host_network: options.network == NAMESPACE_NODE,
        host_pid: options.pid == NAMESPACE_NODE,
        host_ipc: options.ipc == NAMESPACE_NODE,
        ip: ip.clone(),
        pod_ip: ip,
        sandbox_id: sandbox.id.as_str().into(),
        pod_labels: Some(convert_labels(sandbox.labels.clone())),
        ..details
    }
}

/// Reads the privileged flag from the runtime-specific JSON. containerd and CRI-O store it in
/// different fields.
fn is_privileged(info: &str) -> bool {
    let Ok(info) = serde_json::from_str::<Value>(info) else {
        return false;
    };
    ["/privileged", "/config/linux/security_context/privileged"]
        .iter()
        .any(|pointer| {
            info.pointer(pointer)
                .and_then(Value::as_bool)
                .unwrap_or(false)
        })
}

fn convert_mount(mount: CriMount) -> ContainerMount {
    let propagation = match mount.propagation {
        1 => "rslave",
        2 => "rshared",
        _ => "rprivate",
    };
    ContainerMount {
        source: mount.host_path.into(),
        destination: mount.container_path.into(),
        mode: "".into(),
        writable: !mount.readonly,
        propagation: propagation.into(),
    }
}
