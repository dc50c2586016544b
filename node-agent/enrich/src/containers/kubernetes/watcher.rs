//! Lists and watches the pods of this node, and reads its labels.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tiercel_agent_host::health::report_problem;
use tiercel_http_client::{HttpClient, HttpOptions, Response, StatusCode, read_text};
use tracing::{info, warn};

use super::documents::{Change, Object, PodList};
use super::pods::SharedPods;
use super::server::{ApiServer, COMPONENT};

/// Timeout for the response of the server, and for the list of pods.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Duration of one watch request. The next watch continues from the last version of this one.
const WATCH_SECONDS: u64 = 240;

/// Delays after failures. They are randomised, so that thousands of agents do not connect at the
/// same time when an API server is back.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Limits for the size of a list and of one change. A pod has at most 1.5 MiB, typically 10 KiB.
const LIST_BYTES_MAX: usize = 64 << 20;
const LINE_BYTES_MAX: usize = 4 << 20;

/// Keeps the list of pods up to date until the runtime is shut down.
pub(in crate::containers) async fn watch(server: ApiServer, pods: SharedPods) {
    let mut delay = RETRY_DELAY_MIN;
    loop {
        let mut listed = false;
        let result = session(&server, &pods, &mut listed).await;
        if listed {
            delay = RETRY_DELAY_MIN;
        }

        if let Err(error) = result {
            let error = format!("{error:#}");
            warn!(error, server = %server.url, retry_s = delay.as_secs(), "failed to watch the pods of this node, retrying");
            report_problem(
                COMPONENT,
                Some(format!("failed to watch the pods of this node: {error}")),
            );
        }

        tokio::time::sleep(delay.mul_f64(rand::random_range(0.5..1.5))).await;
        delay = (delay * 2).min(RETRY_DELAY_MAX);
    }
}

/// Returns the labels of this node. The service account must be permitted to get nodes.
///
/// # Errors
/// If the request fails.
pub async fn node_labels(server: &ApiServer) -> anyhow::Result<BTreeMap<String, String>> {
    let client = client(server)?;
    // With `resourceVersion=0`, the server responds from its cache.
    let url = server
        .url
        .join(&format!("/api/v1/nodes/{}?resourceVersion=0", server.node))?;

    let response = client.send(client.get(url)).await?;
    let node: Object = serde_json::from_str(&read_text(response).await?)?;
    Ok(node.metadata.labels)
}

/// Lists the pods once, then watches them until an error occurs. Sets `listed` as soon as the list
/// has been received.
async fn session(server: &ApiServer, pods: &SharedPods, listed: &mut bool) -> anyhow::Result<()> {
    let client = client(server)?;
    let response = get(&client, server, &[]).await?;
    let list: PodList = serde_json::from_slice(&body(response).await?)
        .context("failed to parse the list of pods")?;

    let mut version = list.metadata.resource_version.clone();
    info!(
        pods = list.items.len(),
        node = server.node,
        "watching the pods of this node"
    );
    pods.lock().replace(list);
    pods.changed.notify_one();
    report_problem(COMPONENT, None);
    *listed = true;

    // The server ends each watch after `WATCH_SECONDS`. The next one continues at the last resource
    // version, so that no change is missed.
    loop {
        let seconds = WATCH_SECONDS.to_string();
        let watch = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", &seconds),
            ("resourceVersion", &version),
        ];
        let response = get(&client, server, &watch).await?;
        version = watch_changes(response, pods, version).await?;
    }
}

/// Applies the changes of one watch; returns the latest resource version.
async fn watch_changes(
    mut response: Response,
    pods: &SharedPods,
    mut version: String,
) -> anyhow::Result<String> {
    let mut buffer = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .context("failed to read pod changes")?
    {
        buffer.extend_from_slice(&chunk);

        // Each complete line is one change.
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let change: Change =
                serde_json::from_slice(&buffer[..end]).context("failed to parse a pod change")?;
            buffer.drain(..=end);
            version = pods.lock().apply(change)?;
            pods.changed.notify_one();
        }

        if buffer.len() > LINE_BYTES_MAX {
            bail!("a pod change exceeds {LINE_BYTES_MAX} bytes");
        }
    }
    Ok(version)
}

pub(super) fn client(server: &ApiServer) -> anyhow::Result<HttpClient> {
    let options = HttpOptions {
        url: Some(server.url.to_string()),
        ca_file: Some(server.ca.clone()),
        bearer_token_file: Some(server.token.clone()),
        timeout: Some(humantime::format_duration(RESPONSE_TIMEOUT).to_string()),
        ..HttpOptions::default()
    };
    options
        .client(&[])
        .context("failed to set up the HTTP client")
}

/// Requests the pods of this node, with additional query parameters.
async fn get(
    client: &HttpClient,
    server: &ApiServer,
    query: &[(&str, &str)],
) -> anyhow::Result<Response> {
    let mut url = server
        .url
        .join("/api/v1/pods")
        .context("failed to build the request URL")?;
    url.query_pairs_mut()
        .append_pair("fieldSelector", &format!("spec.nodeName={}", server.node))
        .extend_pairs(query);

    // The server ends each watch after `WATCH_SECONDS`. A connection that lasts longer is dead.
    let request = client
        .get(url)
        .timeout(Duration::from_secs(WATCH_SECONDS) + RESPONSE_TIMEOUT);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.send(request)).await;

    match response.context("the API server did not respond in time")? {
        Err(error) if error.status == Some(StatusCode::FORBIDDEN) => Err(error)
            .context("the service account is not permitted to list pods; apply deploy/kubernetes/pods-reader.yaml"),
        response => Ok(response?),
    }
}

/// Reads the body of the list of pods, within the limits for its size and its time.
async fn body(mut response: Response) -> anyhow::Result<Vec<u8>> {
    let read = async {
        let mut body = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .context("failed to read the list of pods")?
        {
            if body.len() + chunk.len() > LIST_BYTES_MAX {
                bail!("the list of pods exceeds {LIST_BYTES_MAX} bytes");
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    };

    tokio::time::timeout(RESPONSE_TIMEOUT, read)
        .await
        .context("the list of pods was not received in time")?
}
