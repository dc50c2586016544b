//! Creates the index template, sends batches through the bulk API and retries transient failures.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tiercel_alert::FieldValue;
use tiercel_http_client::header::{AUTHORIZATION, CONTENT_TYPE};
use tiercel_http_client::{
    HttpClient, OptionError, RequestBuilder, RequestError, Response, StatusCode, Url, read_secret,
    read_text,
};
use tiercel_state::ArchiveAlert;
use tokio::sync::OnceCell;

use super::index::Index;
use crate::{Archive, DeliveryError, Receiver, RejectedAlert};

/// Maximum number of bulk requests per batch. If some alerts still need a retry after that, the
/// whole batch is retried after a longer delay.
const REQUESTS_MAX: u32 = 4;

/// The delay before the first retry. It doubles with each retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);

/// The `output_fields` mapping types for Elasticsearch and OpenSearch. Each server rejects the
/// other's type.
const OBJECT_TYPES: [&str; 2] = ["flattened", "flat_object"];

/// If the server rejects an alert, its output fields are truncated to this length and it is sent
/// again. OpenSearch rejects the whole alert if a field's name and value exceed Lucene's
/// 32,766-byte term limit, so without truncation an attacker could use a long command line to keep
/// alerts out of the archive.
const FIELD_BYTES_MAX: usize = 30_000;

/// Stores alerts with the bulk API.
#[derive(Debug)]
pub(super) struct ElasticsearchArchive {
    client: HttpClient,
    bulk_url: Url,
    api_key_file: Option<PathBuf>,
    index: Index,
    /// Set once the index template exists, or up front if template creation is disabled.
    template_ready: OnceCell<()>,
}

impl ElasticsearchArchive {
    pub(super) fn new(
        client: HttpClient,
        bulk_url: Url,
        api_key_file: Option<PathBuf>,
        index: Index,
        creates_template: bool,
    ) -> Self {
        let template_ready = if creates_template {
            OnceCell::new()
        } else {
            OnceCell::new_with(Some(()))
        };
        Self {
            client,
            bulk_url,
            api_key_file,
            index,
            template_ready,
        }
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<Response, RequestError> {
        if let Some(path) = &self.api_key_file {
            let api_key =
                read_secret(path).map_err(|error| OptionError::new("api_key_file", error))?;
            request = request.header(AUTHORIZATION, format!("ApiKey {api_key}"));
        }
        self.client.send(request).await
    }

    /// Sends a GET request and parses the response as a JSON object.
    async fn get_json(&self, path: &str, query: &str) -> Result<Map<String, Value>, RequestError> {
        let mut url = self.client.endpoint_url(path);
        url.set_query(Some(query));
        let text = read_text(self.send(self.client.get(url)).await?).await?;

        let object = serde_json::from_str(&text).map_err(|_| OptionError {
            key: "url",
            reason: format!("the response to GET {path} is not JSON"),
        })?;
        Ok(object)
    }

    fn conflicts_with_template(&self, name: &str, template: &Value) -> bool {
        let patterns = template["index_patterns"].as_array().into_iter().flatten();
        patterns
            .filter_map(Value::as_str)
            .any(|pattern| self.index.conflicts_with(name, pattern))
    }

    /// Returns the name of an existing template that ours could shadow, or of an existing index
    /// that this receiver writes to.
    async fn find_existing(&self) -> Result<Option<String>, RequestError> {
        let filter =
            "filter_path=index_templates.name,index_templates.index_template.index_patterns";
        let composable = self.get_json("_index_template", filter).await?;
        // Check legacy templates too, because our composable template would shadow them.
        let legacy = self
            .get_json("_template", "filter_path=*.index_patterns")
            .await?;

        // Composable templates are returned as a list in `index_templates`. Legacy templates are
        // keyed by name.
        for entry in composable.values().filter_map(Value::as_array).flatten() {
            let name = entry["name"].as_str().unwrap_or_default();
            if self.conflicts_with_template(name, &entry["index_template"]) {
                return Ok(Some(name.to_owned()));
            }
        }
        for (name, template) in &legacy {
            if self.conflicts_with_template(name, template) {
                return Ok(Some(name.clone()));
            }
        }

        // The pattern can also match unrelated indices, such as `falco-audit-*` for `falco-*`.
        let path = format!("{}/_settings", self.index.pattern());
        let filter = "ignore_unavailable=true&filter_path=*.settings.index.uuid";
        let indices = self.get_json(&path, filter).await?;
        Ok(indices.keys().find(|name| self.index.owns(name)).cloned())
    }

    /// Creates the index template, unless the server already has a matching template or index.
    /// Overriding an existing setup would make the next index lose the aliases, settings and fields
    /// that dashboards use.
    async fn create_template(&self) -> Result<(), RequestError> {
        if let Some(existing) = self.find_existing().await? {
            tracing::info!(
                server = self.target(),
                existing,
                "skipping index template creation because a template or index already exists"
            );
            return Ok(());
        }

        let url = self
            .client
            .endpoint_url(&format!("_index_template/{}", self.index.template_name()));
        let create = |object_type| {
            let template = self.index.template(object_type);
            self.send(self.client.post_to(url.clone()).json(&template))
        };

        // Fall back to the OpenSearch template if the server rejects the Elasticsearch one.
        let [elasticsearch, opensearch] = OBJECT_TYPES;
        match create(elasticsearch).await {
            Err(error) if error.status == Some(StatusCode::BAD_REQUEST) => {
                create(opensearch).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Sends one bulk request and returns a result per alert.
    async fn send_bulk(&self, alerts: &[&ArchiveAlert]) -> Result<Vec<ItemResult>, DeliveryError> {
        let body: String = alerts.iter().map(|alert| self.bulk_lines(alert)).collect();
        let request = self
            .client
            .post_to(self.bulk_url.clone())
            .header(CONTENT_TYPE, "application/x-ndjson")
            .body(body);
        let response = read_text(self.send(request).await?).await?;

        let results = serde_json::from_str::<BulkResponse>(&response)
            .map_err(|error| DeliveryError::retryable(true, error))?
            .items;
        if results.len() == alerts.len() {
            return Ok(results.into_iter().map(|item| item.create).collect());
        }

        let error = anyhow!(
            "the response has {} results for {} alerts",
            results.len(),
            alerts.len()
        );
        Err(DeliveryError::retryable(true, error))
    }

    /// Renders an alert's action and document lines.
    fn bulk_lines(&self, alert: &ArchiveAlert) -> String {
        let time = Timestamp::from_nanosecond(alert.alert.time.0.into()).unwrap_or_default();
        let action =
            json!({"create": {"_index": self.index.name(time), "_id": alert.alert_id.to_string()}});
        // Kibana and data streams expect a `@timestamp` field.
        let document = alert
            .to_json()
            .replacen('{', &format!("{{\"@timestamp\":\"{time}\","), 1);
        format!("{action}\n{document}\n")
    }

    /// Stores alerts. Rejected alerts with long fields are retried with those fields truncated.
    async fn store(&self, alerts: &[ArchiveAlert]) -> Result<Vec<RejectedAlert>, DeliveryError> {
        let mut rejected = self.store_with_retries(alerts).await?;

        let mut truncated = Vec::new();
        for alert in alerts.iter().filter(|archived| {
            archived
                .alert
                .fields
                .iter()
                .any(|(_, value)| is_oversized(value))
        }) {
            let alert_id = alert.alert_id.to_string();
            let rejections = rejected.extract_if(.., |rejection| rejection.alert_id == alert_id);
            truncated.extend(rejections.map(|_| with_truncated_fields(alert)));
        }

        if !truncated.is_empty() {
            rejected.extend(self.store_with_retries(&truncated).await?);
        }
        Ok(rejected)
    }

    /// Stores alerts without truncating their fields, retrying transient failures with backoff.
    /// Returns the permanently rejected alerts.
    async fn store_with_retries(
        &self,
        alerts: &[ArchiveAlert],
    ) -> Result<Vec<RejectedAlert>, DeliveryError> {
        // Both errors below apply only to alerts that definitely weren't stored.
        let may_have_arrived = false;

        // The index template is created once, before the first alerts are sent.
        let template = self
            .template_ready
            .get_or_try_init(|| self.create_template())
            .await;
        template.map_err(|error| {
            DeliveryError::retryable(
                may_have_arrived,
                anyhow::Error::new(error).context("failed to create the index template"),
            )
        })?;

        let mut rejected = Vec::new();
        let mut pending: Vec<&ArchiveAlert> = alerts.iter().collect();
        let mut backoff = INITIAL_BACKOFF;
        for attempt in 1.. {
            let results = self.send_bulk(&pending).await?;

            let mut retry_reason = None;
            let mut to_retry = Vec::new();
            for (alert, result) in pending.into_iter().zip(results) {
                if result.is_stored() {
                    continue;
                }
                let reason = result
                    .error
                    .as_ref()
                    .map(ItemError::to_string)
                    .unwrap_or_default();
                if result.is_retryable() {
                    to_retry.push(alert);
                    retry_reason = Some(reason);
                } else {
                    rejected.push(RejectedAlert::new(alert.alert_id.to_string(), reason));
                }
            }

            let Some(reason) = retry_reason else { break };
            if attempt == REQUESTS_MAX {
                let error = anyhow!(
                    "{} of {} alerts were not stored: {reason}",
                    to_retry.len(),
                    alerts.len()
                );
                return Err(DeliveryError::retryable(may_have_arrived, error));
            }

            pending = to_retry;
            tokio::time::sleep(backoff).await;
            backoff *= 2;
        }
        Ok(rejected)
    }
}

impl Receiver for ElasticsearchArchive {
    fn target(&self) -> String {
        self.client.target()
    }

    fn timeout(&self) -> Duration {
        // Doubled to allow for backoff and index template creation.
        self.client.timeout() * REQUESTS_MAX * 2
    }
}

impl Archive for ElasticsearchArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        Box::pin(self.store(alerts))
    }
}

#[derive(Debug, Deserialize)]
struct BulkResponse {
    items: Vec<BulkItem>,
}

#[derive(Debug, Deserialize)]
struct BulkItem {
    create: ItemResult,
}

/// The bulk API's result for one alert.
#[derive(Debug, Deserialize)]
struct ItemResult {
    status: u16,
    error: Option<ItemError>,
}

#[derive(Debug, Deserialize)]
struct ItemError {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    reason: Option<String>,
    caused_by: Option<Box<ItemError>>,
}

impl ItemResult {
    fn is_stored(&self) -> bool {
        // 409 means that an earlier attempt already stored this alert ID.
        matches!(self.status, 200..=299 | 409)
    }

    /// Whether a retry could succeed once the service is less busy, or once an operator fixes
    /// privileges, a missing index or pipeline, or a full disk.
    fn is_retryable(&self) -> bool {
        let reason = self
            .error
            .as_ref()
            .and_then(|error| error.reason.as_deref())
            .unwrap_or_default();
        matches!(self.status, 401 | 403 | 404 | 429 | 500..)
            || reason.starts_with("pipeline with id [")
    }
}

impl fmt::Display for ItemError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}: {}",
            self.kind,
            self.reason.as_deref().unwrap_or("no reason given")
        )?;
        self.caused_by
            .as_ref()
            .map_or(Ok(()), |cause| write!(formatter, ": {cause}"))
    }
}

fn is_oversized(value: &FieldValue) -> bool {
    matches!(value, FieldValue::Text(text) if text.len() > FIELD_BYTES_MAX)
        || matches!(value, FieldValue::List(items) if items.iter().any(is_oversized))
}

fn truncate(value: &mut FieldValue) {
    if let FieldValue::List(items) = value {
        items.iter_mut().for_each(truncate);
    } else if let FieldValue::Text(text) = value
        && text.len() > FIELD_BYTES_MAX
    {
        *text = format!("{}…", tiercel_alert::truncate(text, FIELD_BYTES_MAX)).into();
    }
}

fn with_truncated_fields(archived: &ArchiveAlert) -> ArchiveAlert {
    let mut archived = archived.clone();
    Arc::make_mut(&mut archived.alert)
        .fields
        .iter_mut()
        .for_each(|(_, value)| truncate(value));
    archived
}
