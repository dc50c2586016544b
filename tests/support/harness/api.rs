//! A REST API client that authenticates with an operator certificate.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;
use tiercel_tls::{Role, TlsFiles};
use tokio::runtime::Runtime;

use super::pki::client_tls;

const GET_TIMEOUT: Duration = Duration::from_secs(5);

const POST_TIMEOUT: Duration = Duration::from_secs(30);

/// Alerts per page. A debug build on a busy machine takes two seconds to serve 1,000.
const PAGE_SIZE: usize = 400;

/// Guards against a cursor that never advances.
const PAGES_MAX: usize = 250;

/// A blocking HTTPS client for the REST API.
#[derive(Debug)]
pub struct Api {
    runtime: Runtime,
    client: reqwest::Client,
}

impl Api {
    /// Creates a client that authenticates with the certificate in `files`.
    pub fn new(files: TlsFiles) -> anyhow::Result<Self> {
        let tls = client_tls(files, Role::Client)?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .timeout(GET_TIMEOUT)
            // Disable pooling. After a member is killed, a stale connection would fail the next
            // request.
            .pool_max_idle_per_host(0)
            .build()
            .context("failed to create an HTTPS client")?;

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("failed to create a runtime")?;
        Ok(Self { runtime, client })
    }

    /// Fetches a JSON document.
    ///
    /// # Errors
    /// Fails if the server does not respond, rejects the request, or returns invalid JSON.
    pub fn get(&self, address: SocketAddr, path: &str) -> anyhow::Result<Value> {
        let body = self.fetch(address, path)?;
        serde_json::from_slice(&body)
            .with_context(|| format!("failed to parse {path} from {address}"))
    }

    /// Fetches a raw response body.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the request.
    pub fn fetch(&self, address: SocketAddr, path: &str) -> anyhow::Result<Vec<u8>> {
        let url = format!("https://{address}{path}");
        self.runtime.block_on(async {
            let response = self
                .client
                .get(&url)
                .send()
                .await
                .with_context(|| format!("failed to fetch {url}"))?;
            let response = response
                .error_for_status()
                .context("request was rejected")?;
            Ok(response
                .bytes()
                .await
                .with_context(|| format!("failed to read {url}"))?
                .to_vec())
        })
    }

    /// Posts a document and returns the response.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the request; the message contains the
    /// reason.
    pub fn post(&self, address: SocketAddr, path: &str, document: &Value) -> anyhow::Result<Value> {
        let url = format!("https://{address}{path}");
        self.runtime.block_on(async {
            let request = self.client.post(&url).timeout(POST_TIMEOUT).json(document);
            let response = request
                .send()
                .await
                .with_context(|| format!("failed to post to {url}"))?;

            let is_success = response.status().is_success();
            let text = response
                .text()
                .await
                .with_context(|| format!("failed to read the response from {url}"))?;
            anyhow::ensure!(is_success, "{url} rejected the request: {text}");
            serde_json::from_str(&text)
                .with_context(|| format!("failed to parse the response from {url}"))
        })
    }

    /// Fetches the full alert history, newest first.
    ///
    /// # Errors
    /// Fails if a page cannot be fetched or the cursor does not advance.
    pub fn history(&self, address: SocketAddr) -> anyhow::Result<Vec<Value>> {
        let mut alerts = Vec::new();
        let mut cursor_parameter = String::new();
        for _ in 0..PAGES_MAX {
            let mut page = self.get(
                address,
                &format!("/api/v1/alerts?limit={PAGE_SIZE}{cursor_parameter}"),
            )?;
            let page_alerts = page["alerts"]
                .as_array_mut()
                .context("response has no `alerts` array")?;
            alerts.append(page_alerts);
            let Some(next) = page["next_cursor"].as_str().filter(|next| !next.is_empty()) else {
                return Ok(alerts);
            };
            cursor_parameter = format!("&cursor={next}");
        }
        anyhow::bail!("history has more than {PAGES_MAX} pages")
    }
}
