//! Client for containerd's own API, for containers that were not created by Kubernetes but by `ctr`
//! or `nerdctl`.

use std::collections::BTreeMap;

use prost::Message;
use tiercel_detection::event::cgroup::short_id;

use super::rpc::Rpc;
use crate::containers::describe::{ContainerDetails, sorted_labels};
use crate::containers::image::{self, bare_id};
use crate::containers::specification::Specification;

/// Limit of namespaces to search. Most nodes have two or three: `default`, `k8s.io`, `moby`.
const NAMESPACES_MAX: usize = 32;

/// Label with the name of a container that was created by nerdctl.
const NERDCTL_NAME: &str = "nerdctl/name";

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
        let request = ById { id: id.to_owned() };
        let found: Option<FoundContainer> = rpc
            .call_in_namespace(
                &name,
                "containerd.services.containers.v1.Containers/Get",
                request,
            )
            .await?;
        let Some(container) = found.and_then(|found| found.container) else {
            continue;
        };

        let request = ById {
            id: container.image.clone(),
        };
        // The image may have been deleted; the other metadata is still valid.
        let image: Option<FoundImage> = rpc
            .call_in_namespace(&name, "containerd.services.images.v1.Images/Get", request)
            .await
            .unwrap_or(None);
        let digest = image
            .and_then(|found| found.image?.target)
            .map(|target| target.digest)
            .unwrap_or_default();
        return Ok(Some(describe(container, &digest)));
    }
    Ok(None)
}

/// Returns the version of containerd; `None` if the server is another program.
pub(super) async fn version(rpc: &mut Rpc) -> anyhow::Result<Option<String>> {
    let version: Option<Version> = rpc
        .call("containerd.services.version.v1.Version/Version", Empty {})
        .await?;
    Ok(version.map(|version| version.version))
}

fn describe(container: Container, digest: &str) -> ContainerDetails {
    let specification = container.specification.unwrap_or_default().value;
    let specification: Specification = serde_json::from_slice(&specification).unwrap_or_default();
    let reference = image::parse(&container.image);
    let name = container
        .labels
        .get(NERDCTL_NAME)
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
        labels: sorted_labels(container.labels),
        ..specification.into_details()
    }
}

/// A request without content.
#[derive(Clone, PartialEq, Message)]
struct Empty {}

/// Request for a container by its ID, or for an image by its name.
#[derive(Clone, PartialEq, Message)]
struct ById {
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
struct FoundContainer {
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
    /// `google.protobuf.Any` with the OCI specification as JSON.
    #[prost(message, optional, tag = "5")]
    specification: Option<Wrapped>,
}

#[derive(Clone, PartialEq, Message)]
struct Wrapped {
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct FoundImage {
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
