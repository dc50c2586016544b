//! Lists and watches this node's pods, and fetches the node's labels.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_http_client::{
    HttpClient, HttpOptions, Response, StatusCode, read_text, summarize_error,
};
use tracing::{info, warn};

use super::pods::SharedPods;
use super::server::ApiServer;
use super::types::{Object, PodList, WatchEvent};

/// Timeout for receiving a response, and for reading the pod list.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long each watch request lasts.
const WATCH_SECONDS: u64 = 240;

/// Backoff range. Delays are jittered so that thousands of agents don't reconnect simultaneously
/// when an API server recovers.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Size limits for a pod list and a single watch event. A pod is typically 10 KiB and at most 1.5
/// MiB.
const LIST_BYTES_MAX: usize = 64 << 20;
const WATCH_EVENT_BYTES_MAX: usize = 4 << 20;

/// Keeps the pod cache up to date until the Tokio runtime shuts down.
pub(in crate::containers) async fn watch(server: ApiServer, pods: SharedPods) {
    let mut delay = RETRY_DELAY_MIN;
    loop {
        let mut listed = false;
        let result = list_and_watch(&server, &pods, &mut listed).await;
        if listed {
            delay = RETRY_DELAY_MIN;
        }

        if let Err(error) = result {
            let summary = summarize_error(&error);
            let error = format!("{error:#}");
            warn!(error, server = %server.url, retry_s = delay.as_secs(), "failed to watch pods on this node, retrying");
            report_problem(
                Check::KubernetesApi,
                Some(format!("failed to watch pods on this node: {summary}")),
            );
        }

        tokio::time::sleep(delay.mul_f64(rand::random_range(0.5..1.5))).await;
        delay = (delay * 2).min(RETRY_DELAY_MAX);
    }
}

/// Fetches this node's labels. The service account needs permission to get nodes.
///
/// # Errors
/// Returns an error if the request fails.
pub async fn node_labels(server: &ApiServer) -> anyhow::Result<BTreeMap<String, String>> {
    let client = client(server)?;
    // With `resourceVersion=0`, the server responds from its cache.
    let url = server.url.join(&format!(
        "/api/v1/nodes/{}?resourceVersion=0",
        server.node_name
    ))?;

    let response = client.send(client.get(url)).await?;
    let node: Object = serde_json::from_str(&read_text(response).await?)?;
    Ok(node.metadata.labels)
}

/// Lists the pods once, then watches them until an error occurs. Sets `listed` as soon as the list
/// has been received.
async fn list_and_watch(
    server: &ApiServer,
    pods: &SharedPods,
    listed: &mut bool,
) -> anyhow::Result<()> {
    let client = client(server)?;
    let response = get_pods(&client, server, &[]).await?;
    let list: PodList = serde_json::from_slice(&read_list_body(response).await?)
        .context("failed to parse pod list")?;

    let mut version = list.metadata.resource_version.clone();
    info!(
        pods = list.items.len(),
        node = server.node_name,
        "watching pods on this node"
    );
    pods.lock().replace(list);
    pods.changed.notify_one();
    report_problem(Check::KubernetesApi, None);
    *listed = true;

    // The server closes each watch after `WATCH_SECONDS`. Resume from the last resource version so
    // that no events are missed.
    loop {
        let seconds = WATCH_SECONDS.to_string();
        let watch = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", &seconds),
            ("resourceVersion", &version),
        ];
        let response = get_pods(&client, server, &watch).await?;
        version = apply_watch_events(response, pods, version).await?;
    }
}

/// Applies events until the watch closes, and returns the latest resource version.
async fn apply_watch_events(
    mut response: Response,
    pods: &SharedPods,
    mut version: String,
) -> anyhow::Result<String> {
    let mut buffer = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .context("failed to read pod watch events")?
    {
        buffer.extend_from_slice(&chunk);

        // Events are newline-delimited.
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let event: WatchEvent = serde_json::from_slice(&buffer[..end])
                .context("failed to parse pod watch event")?;
            buffer.drain(..=end);
            version = pods.lock().apply(event)?;
            pods.changed.notify_one();
        }

        if buffer.len() > WATCH_EVENT_BYTES_MAX {
            bail!("pod watch event exceeds {WATCH_EVENT_BYTES_MAX} bytes");
        }
    }
    Ok(version)
}

pub(super) fn client(server: &ApiServer) -> anyhow::Result<HttpClient> {
    let options = HttpOptions {
        url: Some(server.url.to_string()),
        ca_file: Some(server.ca_file.clone()),
        bearer_token_file: Some(server.token_file.clone()),
        timeout: Some(humantime::format_duration(RESPONSE_TIMEOUT).to_string()),
        ..HttpOptions::default()
    };
    options
        .client(&[])
        .context("failed to set up the HTTP client")
}

/// Requests this node's pods, with additional query parameters.
async fn get_pods(
    client: &HttpClient,
    server: &ApiServer,
    query: &[(&str, &str)],
) -> anyhow::Result<Response> {
    let mut url = server
        .url
        .join("/api/v1/pods")
        .context("failed to build the request URL")?;
    url.query_pairs_mut()
        .append_pair(
            "fieldSelector",
            &format!("spec.nodeName={}", server.node_name),
        )
        .extend_pairs(query);

    // The server closes each watch after `WATCH_SECONDS`, so a connection that lasts longer is
    // dead.
    let request = client
        .get(url)
        .timeout(Duration::from_secs(WATCH_SECONDS) + RESPONSE_TIMEOUT);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.send(request)).await;

    match response.context("API server request timed out")? {
        Err(error) if error.status == Some(StatusCode::FORBIDDEN) => Err(error).context(
            "service account is not allowed to list pods; apply \
                 deploy/kubernetes/pods-reader.yaml",
        ),
        response => Ok(response?),
    }
}

/// Reads the pod list response, with a size limit and a timeout.
async fn read_list_body(mut response: Response) -> anyhow::Result<Vec<u8>> {
    let read = async {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.context("failed to read pod list")? {
            if body.len() + chunk.len() > LIST_BYTES_MAX {
                bail!("pod list exceeds {LIST_BYTES_MAX} bytes");
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    };

    tokio::time::timeout(RESPONSE_TIMEOUT, read)
        .await
        .context("timed out reading pod list")?
}
