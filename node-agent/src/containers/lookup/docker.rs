//! Client for the Docker Engine API, which Docker and podman provide on a Unix socket.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail};
use reqwest::{Client, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tiercel_alert::Text;

use super::{Found, REQUEST_TIMEOUT, Runtime, docker_state};
use crate::containers::describe::{ContainerDetails, ContainerMount, find_label, sorted_labels};
use crate::containers::image::{self, bare_id};
use crate::containers::sockets::Engine;
use crate::host_files::host_path;

/// Larger responses are rejected. The description of a container with hundreds of mounts has about 100 KiB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Requests the metadata of a container from one socket.
pub(super) async fn inspect(engine: Engine, socket: &Path, id: &str) -> anyhow::Result<Found> {
    let client = client(socket)?;
    let Some(container): Option<Inspection> =
        get(&client, &format!("/containers/{id}/json")).await?
    else {
        return Ok(Found::Unknown);
    };
    // The image may have been deleted; the other metadata is still valid.
    let image: Option<Image> = get(
        &client,
        &format!("/images/{}/json", bare_id(&container.image)),
    )
    .await
    .unwrap_or(None);
    Ok(Found::Known(Box::new(
        container.into_details(engine, image.unwrap_or_default()),
    )))
}

/// Returns metadata from the files of the Docker daemon while it starts the container; see [`docker_state`].
pub(super) async fn inspect_files(
    socket: &Path,
    id: &str,
) -> anyhow::Result<Option<Box<ContainerDetails>>> {
    let client = client(socket)?;
    let daemon: Option<Daemon> = get(&client, "/info").await?;
    let root = daemon
        .map(|daemon| daemon.docker_root_dir)
        .unwrap_or_default();
    let Some(container) = docker_state::read(&host_path(Path::new(&root)), id) else {
        return Ok(None);
    };
    let image: Option<Image> = get(
        &client,
        &format!("/images/{}/json", bare_id(&container.image)),
    )
    .await
    .unwrap_or(None);
    Ok(Some(Box::new(
        container.into_details(Engine::Docker, image.unwrap_or_default()),
    )))
}

/// Returns the name and version of the runtime.
pub(super) async fn version(socket: &Path) -> anyhow::Result<Runtime> {
    let version: Option<Version> = get(&client(socket)?, "/version").await?;
    let version = version.context("the server has no /version")?;
    let name = version
        .components
        .into_iter()
        .flatten()
        .map(|component| component.name)
        .next();
    Ok(Runtime {
        name: name.unwrap_or_default(),
        version: version.version,
    })
}

fn client(socket: &Path) -> anyhow::Result<Client> {
    // reqwest uses the default provider of the process. If another one is already installed, this has no effect.
    drop(rustls::crypto::ring::default_provider().install_default());
    Client::builder()
        .unix_socket(socket)
        .timeout(REQUEST_TIMEOUT)
        .redirect(reqwest::redirect::Policy::none())
        .tls_certs_only([])
        .build()
        .context("failed to create HTTP client")
}

/// Sends a GET request; returns `None` for status 404.
async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> anyhow::Result<Option<T>> {
    let mut response = client
        .get(format!("http://localhost{path}"))
        .send()
        .await
        .context("failed to send request")?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Ok(None),
        status => bail!("the server returned status {status}"),
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.context("failed to read response")? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            bail!("the response exceeds {RESPONSE_BYTES_MAX} bytes");
        }
        body.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&body)
        .map(Some)
        .context("failed to parse response")
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    version: String,
    components: Option<Vec<Component>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Component {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Daemon {
    docker_root_dir: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Inspection {
    pub(super) name: String,
    pub(super) image: String,
    pub(super) config: Settings,
    pub(super) host_config: HostSettings,
    pub(super) mounts: Option<Vec<MountPoint>>,
    pub(super) network_settings: NetworkSettings,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Settings {
    /// Image as requested.
    image: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HostSettings {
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
    /// The files of the daemon use the former name of this key.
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
struct Image {
    repo_tags: Option<Vec<String>>,
    repo_digests: Option<Vec<String>>,
}

impl Inspection {
    fn into_details(self, engine: Engine, image: Image) -> ContainerDetails {
        let mut reference = image::parse(&self.config.image);
        let tags = image.repo_tags.unwrap_or_default();
        if reference.repository.is_empty() {
            // The container was started by image ID; the image may have a tag.
            reference = tags
                .first()
                .map(|tag| image::parse(tag))
                .unwrap_or_default();
        }
        let digests = image.repo_digests.unwrap_or_default();
        let digest = digests
            .iter()
            .find(|digest| digest.starts_with(&*reference.repository))
            .or(digests.first());
        if let Some((_, digest)) = digest.and_then(|digest| digest.split_once('@')) {
            reference.digest = digest.into();
        }
        let labels = sorted_labels(self.config.labels.unwrap_or_default());
        // With Kubernetes, the name in Docker is generated and the actual one is a label.
        let name = find_label(&labels, "io.kubernetes.container.name");
        let name = name.unwrap_or_else(|| self.name.trim_start_matches('/').into());
        let networks = self.network_settings.networks.unwrap_or_default();
        let addresses = networks.into_values().map(|network| network.address);
        let mut addresses = std::iter::once(self.network_settings.address).chain(addresses);
        let ip: Text = addresses
            .find(|address| !address.is_empty())
            .unwrap_or_default()
            .into();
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
            mounts: self
                .mounts
                .unwrap_or_default()
                .into_iter()
                .map(MountPoint::into_mount)
                .collect(),
            sandbox_id: find_label(&labels, "io.kubernetes.sandbox.id")
                .unwrap_or_else(|| "".into()),
            pod_ip: "".into(),
            pod_labels: None,
            ip,
            labels,
        }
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
