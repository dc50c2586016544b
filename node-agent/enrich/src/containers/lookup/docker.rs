//! Client for the Docker Engine API, which Docker and Podman serve on a Unix socket.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use reqwest::{Client, StatusCode};
use serde::de::DeserializeOwned;
use tiercel_agent_host::host_files::host_path;

use super::docker_state;
use super::docker_types::{DaemonInfo, Image, InspectResponse, Version};
use super::response::{InspectResult, REQUEST_TIMEOUT, Runtime};
use crate::containers::describe::ContainerDetails;
use crate::containers::image::bare_id;
use crate::containers::sockets::Engine;

/// Maximum response size. Inspecting a container with hundreds of mounts returns about 100 KiB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Fetches a container's metadata from the runtime at `socket`.
pub(super) async fn inspect(
    engine: Engine,
    socket: &Path,
    id: &str,
) -> anyhow::Result<InspectResult> {
    let client = client(socket)?;
    let container: Option<InspectResponse> =
        get(&client, &format!("/containers/{id}/json")).await?;
    let Some(container) = container else {
        return Ok(InspectResult::NotFound);
    };

    let image = inspect_image(&client, &container).await;
    Ok(InspectResult::Found(Box::new(
        container.into_details(engine, image),
    )))
}

/// Caches each Docker daemon's data root directory, keyed by socket.
///
/// The directory comes from `/info`, which is slow because Docker runs several subprocesses to
/// serve it. On a busy host, the request can take longer than events are allowed to wait for
/// container metadata.
#[derive(Debug, Default)]
pub(super) struct DataRoots(Mutex<HashMap<PathBuf, PathBuf>>);

impl DataRoots {
    /// Reads a starting container's metadata from the daemon's state files. See [`docker_state`].
    pub(super) async fn inspect_state_files(
        &self,
        socket: &Path,
        id: &str,
    ) -> anyhow::Result<Option<Box<ContainerDetails>>> {
        let client = client(socket)?;
        let cached = self.0.lock().get(socket).cloned();
        let container = match cached.and_then(|root| docker_state::read(&root, id)) {
            Some(container) => Some(container),
            // The data root isn't cached yet, or the daemon may have restarted with a different
            // one.
            None => docker_state::read(&self.refresh(&client, socket).await?, id),
        };
        let Some(container) = container else {
            return Ok(None);
        };

        let image = inspect_image(&client, &container).await;
        Ok(Some(Box::new(
            container.into_details(Engine::Docker, image),
        )))
    }

    async fn refresh(&self, client: &Client, socket: &Path) -> anyhow::Result<PathBuf> {
        let daemon: Option<DaemonInfo> = get(client, "/info").await?;
        let daemon = daemon.context("server has no /info endpoint")?;

        let root = host_path(Path::new(&daemon.docker_root_dir));
        self.0.lock().insert(socket.to_owned(), root.clone());
        Ok(root)
    }
}

/// Fetches the tags and digests for a container's image. Errors are ignored: the image may have
/// been deleted, and the rest of the container's metadata is still valid.
async fn inspect_image(client: &Client, container: &InspectResponse) -> Image {
    let path = format!("/images/{}/json", bare_id(&container.image));
    get(client, &path).await.ok().flatten().unwrap_or_default()
}

/// Returns the runtime's name and version.
pub(super) async fn version(socket: &Path) -> anyhow::Result<Runtime> {
    let version: Option<Version> = get(&client(socket)?, "/version").await?;
    let version = version.context("server has no /version endpoint")?;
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
    // reqwest needs a process-wide TLS provider.
    tiercel_tls::install_provider();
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
        status => bail!("server returned status {status}"),
    }

    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.context("failed to read response")? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            bail!("response exceeds {RESPONSE_BYTES_MAX} bytes");
        }
        body.extend_from_slice(&chunk);
    }

    serde_json::from_slice(&body)
        .map(Some)
        .context("failed to parse response")
}
