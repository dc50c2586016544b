//! Client for containerd's native API, used for containers created outside Kubernetes with `ctr` or
//! `nerdctl`.

use std::collections::BTreeMap;

use prost::Message;
use tiercel_detection::event::cgroup::short_id;

use super::rpc::Rpc;
use crate::containers::describe::{ContainerDetails, convert_labels};
use crate::containers::image::{self, bare_id};
use crate::containers::oci_spec::OciSpec;

/// Maximum number of namespaces to search. Most nodes have two or three: `default`, `k8s.io` and
/// `moby`.
const NAMESPACES_MAX: usize = 32;

/// The label where nerdctl stores the container name.
const NERDCTL_NAME_LABEL: &str = "nerdctl/name";

/// Searches all namespaces for a container.
pub(super) async fn inspect(rpc: &mut Rpc, id: &str) -> anyhow::Result<Option<ContainerDetails>> {
    let list: Option<Namespaces> = rpc
        .call(
            "containerd.services.namespaces.v1.Namespaces/List",
            Empty {},
        )
        .await?;
    let namespaces = list.unwrap_or_default().namespaces;

    for Namespace { name } in namespaces.into_iter().take(NAMESPACES_MAX) {
        let request = GetRequest { id: id.to_owned() };
        let found: Option<GetContainerResponse> = rpc
            .call_in_namespace(
                &name,
                "containerd.services.containers.v1.Containers/Get",
                request,
            )
            .await?;
        let Some(container) = found.and_then(|found| found.container) else {
            continue;
        };

        let request = GetRequest {
            id: container.image.clone(),
        };
        // The image may have been deleted; the other metadata is still valid.
        let image: Option<GetImageResponse> = rpc
            .call_in_namespace(&name, "containerd.services.images.v1.Images/Get", request)
            .await
            .unwrap_or(None);
        let digest = image
            .and_then(|found| found.image?.target)
            .map(|target| target.digest)
            .unwrap_or_default();
        return Ok(Some(container_details(container, &digest)));
    }
    Ok(None)
}

/// Returns the containerd version, or `None` if the server isn't containerd.
pub(super) async fn version(rpc: &mut Rpc) -> anyhow::Result<Option<String>> {
    let version: Option<Version> = rpc
        .call("containerd.services.version.v1.Version/Version", Empty {})
        .await?;
    Ok(version.map(|version| version.version))
}

fn container_details(container: Container, digest: &str) -> ContainerDetails {
    let spec = container.spec.unwrap_or_default().value;
    let spec: OciSpec = serde_json::from_slice(&spec).unwrap_or_default();
    let reference = image::parse(&container.image);
    let name = container
        .labels
        .get(NERDCTL_NAME_LABEL)
        .cloned()
        .unwrap_or_else(|| short_id(&container.id).to_owned());

    ContainerDetails {
        engine: "containerd".into(),
        name: name.into(),
        image: container.image.into(),
        image_id: bare_id(digest).into(),
        image_repository: reference.repository,
        image_tag: reference.tag,
        image_digest: digest.into(),
        labels: convert_labels(container.labels),
        ..spec.into_details()
    }
}

#[derive(Clone, PartialEq, Message)]
struct Empty {}

/// Requests a container by ID or an image by name.
#[derive(Clone, PartialEq, Message)]
struct GetRequest {
    #[prost(string, tag = "1")]
    id: String,
}

#[derive(Clone, PartialEq, Message)]
struct Version {
    #[prost(string, tag = "1")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Namespaces {
    #[prost(message, repeated, tag = "1")]
    namespaces: Vec<Namespace>,
}

#[derive(Clone, PartialEq, Message)]
struct Namespace {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct GetContainerResponse {
    #[prost(message, optional, tag = "1")]
    container: Option<Container>,
}

#[derive(Clone, PartialEq, Message)]
struct Container {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    labels: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    image: String,
    /// The JSON-encoded OCI spec, wrapped in a `google.protobuf.Any`.
    #[prost(message, optional, tag = "5")]
    spec: Option<ProtobufAny>,
}

#[derive(Clone, PartialEq, Message)]
struct ProtobufAny {
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct GetImageResponse {
    #[prost(message, optional, tag = "1")]
    image: Option<Image>,
}

#[derive(Clone, PartialEq, Message)]
struct Image {
    #[prost(message, optional, tag = "3")]
    target: Option<Descriptor>,
}

#[derive(Clone, PartialEq, Message)]
struct Descriptor {
    #[prost(string, tag = "2")]
    digest: String,
}
