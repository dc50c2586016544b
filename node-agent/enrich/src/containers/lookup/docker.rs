//! Client for the Docker Engine API, which Docker and podman provide on a Unix socket.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use reqwest::{Client, StatusCode};
use serde::de::DeserializeOwned;
use tiercel_agent_host::host_files::host_path;

use super::docker_documents::{Daemon, Image, Inspection, Version};
use super::docker_state;
use super::response::{Found, REQUEST_TIMEOUT, Runtime};
use crate::containers::describe::ContainerDetails;
use crate::containers::image::bare_id;
use crate::containers::sockets::Engine;

/// Larger responses are rejected. The description of a container with hundreds of mounts has about
/// 100 KiB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Requests the metadata of a container from one socket.
pub(super) async fn inspect(engine: Engine, socket: &Path, id: &str) -> anyhow::Result<Found> {
    let client = client(socket)?;
    let container: Option<Inspection> = get(&client, &format!("/containers/{id}/json")).await?;
    let Some(container) = container else {
        return Ok(Found::Unknown);
    };

    let image = image_of(&client, &container).await;
    Ok(Found::Known(Box::new(
        container.into_details(engine, image),
    )))
}

/// The data directory of each Docker daemon, by socket.
///
/// It is cached because Docker runs several programs to answer `/info`. On a busy host, that can take
/// longer than events wait for metadata.
#[derive(Debug, Default)]
pub(super) struct DataRoots(Mutex<HashMap<PathBuf, PathBuf>>);

impl DataRoots {
    /// Returns metadata from the daemon's files while it starts the container; see [`docker_state`].
    pub(super) async fn inspect_files(
        &self,
        socket: &Path,
        id: &str,
    ) -> anyhow::Result<Option<Box<ContainerDetails>>> {
        let client = client(socket)?;
        let cached = self.0.lock().get(socket).cloned();
        let container = match cached.and_then(|root| docker_state::read(&root, id)) {
            Some(container) => Some(container),
            // The daemon may have restarted with another directory.
            None => docker_state::read(&self.refresh(&client, socket).await?, id),
        };
        let Some(container) = container else {
            return Ok(None);
        };

        let image = image_of(&client, &container).await;
        Ok(Some(Box::new(
            container.into_details(Engine::Docker, image),
        )))
    }

    async fn refresh(&self, client: &Client, socket: &Path) -> anyhow::Result<PathBuf> {
        let daemon: Option<Daemon> = get(client, "/info").await?;
        let daemon = daemon.context("the server has no /info")?;

        let root = host_path(Path::new(&daemon.docker_root_dir));
        self.0.lock().insert(socket.to_owned(), root.clone());
        Ok(root)
    }
}

/// Requests the tags and digests of a container's image. They are empty if the request fails: the
/// image may have been deleted, and the other metadata of the container is still valid.
async fn image_of(client: &Client, container: &Inspection) -> Image {
    let path = format!("/images/{}/json", bare_id(&container.image));
    get(client, &path).await.ok().flatten().unwrap_or_default()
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
    // reqwest needs a default TLS provider in the process. If one is already installed, this call
    // has no effect.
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
