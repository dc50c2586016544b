//! REST API client with an operator's certificate.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;
use tiercel_tls::{Role, TlsFiles};
use tokio::runtime::Runtime;

use super::pki::client_tls;

/// Timeout of a GET request.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Timeout of a POST request.
const CHANGE_LIMIT: Duration = Duration::from_secs(30);

/// Alerts per page. A debug build on a busy machine needs two seconds for a thousand.
const PAGE_ALERTS: usize = 400;

/// Limit for pages, in case the cursor does not advance.
const PAGES_MAX: usize = 250;

/// HTTPS client.
#[derive(Debug)]
pub struct Api {
    runtime: Runtime,
    client: reqwest::Client,
}

impl Api {
    /// Creates a client with this certificate.
    ///
    /// # Errors
    /// Fails if the files cannot be read.
    pub fn new(files: TlsFiles) -> anyhow::Result<Self> {
        let tls = client_tls(files, Role::Client)?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .timeout(ANSWER_LIMIT)
            // Connections are not pooled: after a node was killed, the next request would fail.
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
    /// Fails if the server does not respond, rejects the request, or returns no JSON.
    pub fn get(&self, address: SocketAddr, path: &str) -> anyhow::Result<Value> {
        let page = self.fetch(address, path)?;
        serde_json::from_slice(&page).with_context(|| format!("failed to read {path} of {address}"))
    }

    /// Fetches a document of any kind.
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
            let request = self.client.post(&url).timeout(CHANGE_LIMIT).json(document);
            let response = request
                .send()
                .await
                .with_context(|| format!("failed to post to {url}"))?;

            let is_success = response.status().is_success();
            let text = response
                .text()
                .await
                .with_context(|| format!("failed to read the response of {url}"))?;
            anyhow::ensure!(is_success, "{url} rejected the request: {text}");
            serde_json::from_str(&text)
                .with_context(|| format!("failed to parse the response of {url}"))
        })
    }

    /// Fetches all alerts of the history, newest first.
    ///
    /// # Errors
    /// Fails if a page cannot be fetched or the cursor does not advance.
    pub fn history(&self, address: SocketAddr) -> anyhow::Result<Vec<Value>> {
        let mut alerts = Vec::new();
        let mut cursor = String::new();
        for _ in 0..PAGES_MAX {
            let mut page = self.get(
                address,
                &format!("/api/v1/alerts?limit={PAGE_ALERTS}{cursor}"),
            )?;
            let part = page["alerts"]
                .as_array_mut()
                .context("the page has no alerts")?;
            alerts.append(part);
            let Some(next) = page["next_cursor"].as_str().filter(|next| !next.is_empty()) else {
                return Ok(alerts);
            };
            cursor = format!("&cursor={next}");
        }
        anyhow::bail!("history has more than {PAGES_MAX} pages")
    }
}
