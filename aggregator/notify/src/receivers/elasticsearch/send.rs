//! Sends batches with the bulk API, and repeats the alerts for which the service was too busy.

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

/// The most bulk requests for one batch. If the service is still busy after them, the whole batch
/// is sent again after a longer pause.
const REQUESTS_MAX: u32 = 4;

/// Pause before the second request; it doubles with each further one.
const BUSY_PAUSE: Duration = Duration::from_millis(500);

/// Types for `output_fields` in Elasticsearch and OpenSearch. Each rejects a template with the type
/// of the other.
const OBJECT_TYPES: [&str; 2] = ["flattened", "flat_object"];

/// OpenSearch rejects the whole alert if name and value of an output field exceed the 32,766 bytes
/// of a term of Lucene. An attacker could keep alerts out of the archive with a long command line.
const FIELD_BYTES_MAX: usize = 30_000;

/// Stores alerts with the bulk API.
#[derive(Debug)]
pub(super) struct ElasticsearchArchive {
    client: HttpClient,
    bulk_url: Url,
    api_key_file: Option<PathBuf>,
    index: Index,
    /// This cell is set once the index template exists, or from the start if none is wanted.
    template: OnceCell<()>,
}

impl ElasticsearchArchive {
    pub(super) fn new(
        client: HttpClient,
        bulk_url: Url,
        api_key_file: Option<PathBuf>,
        index: Index,
        creates_template: bool,
    ) -> Self {
        let template = if creates_template {
            OnceCell::new()
        } else {
            OnceCell::new_with(Some(()))
        };
        Self {
            client,
            bulk_url,
            api_key_file,
            index,
            template,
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

    /// Sends a GET request whose response is a JSON object.
    async fn get_json(&self, path: &str, query: &str) -> Result<Map<String, Value>, RequestError> {
        let mut url = self.client.url_below(path);
        url.set_query(Some(query));
        let text = read_text(self.send(self.client.get(url)).await?).await?;

        let object = serde_json::from_str(&text).map_err(|_| OptionError {
            key: "url",
            reason: format!("the response to GET {path} is not JSON"),
        })?;
        Ok(object)
    }

    /// Whether our template could take indices away from an existing template.
    fn competes_with(&self, name: &str, template: &Value) -> bool {
        let patterns = template["index_patterns"].as_array().into_iter().flatten();
        patterns
            .filter_map(Value::as_str)
            .any(|pattern| self.index.competes_with(name, pattern))
    }

    /// Returns the name of a template or an index that exists for these alerts.
    async fn find_existing(&self) -> Result<Option<String>, RequestError> {
        let filter =
            "filter_path=index_templates.name,index_templates.index_template.index_patterns";
        let composable = self.get_json("_index_template", filter).await?;
        // Legacy templates count too: our composable template would disable them for its indices.
        let legacy = self
            .get_json("_template", "filter_path=*.index_patterns")
            .await?;

        // `competes_with` says whether our template could take indices away from another one.
        // Composable templates come as a list in `index_templates`, and legacy templates by name.
        for entry in composable.values().filter_map(Value::as_array).flatten() {
            let name = entry["name"].as_str().unwrap_or_default();
            if self.competes_with(name, &entry["index_template"]) {
                return Ok(Some(name.to_owned()));
            }
        }
        for (name, template) in &legacy {
            if self.competes_with(name, template) {
                return Ok(Some(name.clone()));
            }
        }

        // The pattern can also match indices of others, such as `falco-audit-*` for `falco-*`.
        // `has` accepts only the indices that this archive writes to.
        let path = format!("{}/_settings", self.index.pattern());
        let filter = "ignore_unavailable=true&filter_path=*.settings.index.uuid";
        let indices = self.get_json(&path, filter).await?;
        Ok(indices.keys().find(|name| self.index.has(name)).cloned())
    }

    /// Creates the index template, unless the server already has a template or an index for these
    /// alerts. Overriding an existing setup would make the next index lose the aliases, settings
    /// and fields that dashboards use.
    async fn create_template(&self) -> Result<(), RequestError> {
        if let Some(existing) = self.find_existing().await? {
            tracing::info!(
                server = self.target(),
                existing,
                "a template or an index exists: creating no index template"
            );
            return Ok(());
        }

        let url = self
            .client
            .url_below(&format!("_index_template/{}", self.index.template_name()));
        let create = |object_type| {
            let template = self.index.template(object_type);
            self.send(self.client.post_to(url.clone()).json(&template))
        };

        // OpenSearch rejects the template for Elasticsearch, and then gets its own.
        let [elasticsearch, opensearch] = OBJECT_TYPES;
        match create(elasticsearch).await {
            Err(error) if error.status == Some(StatusCode::BAD_REQUEST) => {
                create(opensearch).await.map(drop)
            }
            created => created.map(drop),
        }
    }

    /// Sends alerts and returns the result of each.
    async fn send_bulk(&self, alerts: &[&ArchiveAlert]) -> Result<Vec<ItemResult>, DeliveryError> {
        let body: String = alerts.iter().map(|alert| self.lines(alert)).collect();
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

    /// Renders the action and the document of an alert.
    fn lines(&self, alert: &ArchiveAlert) -> String {
        let time = Timestamp::from_nanosecond(alert.alert.time.0.into()).unwrap_or_default();
        let action =
            json!({"create": {"_index": self.index.name(time), "_id": alert.alert_id.to_string()}});
        // Kibana and data streams expect the time in the key `@timestamp`.
        let document = alert
            .to_json()
            .replacen('{', &format!("{{\"@timestamp\":\"{time}\","), 1);
        format!("{action}\n{document}\n")
    }

    /// Stores alerts. A rejected alert with long fields is sent again with shortened fields.
    async fn store(&self, alerts: &[ArchiveAlert]) -> Result<Vec<RejectedAlert>, DeliveryError> {
        let mut rejected = self.store_unchanged(alerts).await?;

        let mut shortened = Vec::new();
        for alert in alerts.iter().filter(|archived| {
            archived
                .alert
                .fields
                .iter()
                .any(|(_, value)| is_long(value))
        }) {
            let alert_id = alert.alert_id.to_string();
            let rejections = rejected.extract_if(.., |rejection| rejection.alert_id == alert_id);
            shortened.extend(rejections.map(|_| with_short_fields(alert)));
        }

        if !shortened.is_empty() {
            rejected.extend(self.store_unchanged(&shortened).await?);
        }
        Ok(rejected)
    }

    /// Stores alerts without shortening their fields. Alerts that fail temporarily are sent again
    /// after a pause. Returns the alerts that were rejected for good.
    async fn store_unchanged(
        &self,
        alerts: &[ArchiveAlert],
    ) -> Result<Vec<RejectedAlert>, DeliveryError> {
        // Both errors below concern only alerts that are certainly not stored.
        let may_have_arrived = false;

        // The index template is created once, before the first alerts are sent.
        let template = self
            .template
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
        let mut pause = BUSY_PAUSE;
        for request in 1.. {
            let results = self.send_bulk(&pending).await?;

            let mut failure = None;
            let mut retried = Vec::new();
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
                    retried.push(alert);
                    failure = Some(reason);
                } else {
                    rejected.push(RejectedAlert {
                        alert_id: alert.alert_id.to_string(),
                        reason,
                    });
                }
            }

            let Some(reason) = failure else { break };
            if request == REQUESTS_MAX {
                let error = anyhow!(
                    "{} of {} alerts were not stored: {reason}",
                    retried.len(),
                    alerts.len()
                );
                return Err(DeliveryError::retryable(may_have_arrived, error));
            }

            pending = retried;
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
        Ok(rejected)
    }
}

impl Receiver for ElasticsearchArchive {
    fn target(&self) -> String {
        self.client.target()
    }

    fn timeout(&self) -> Duration {
        // The factor 2 leaves time for the pauses and for creating the index template.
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

/// What happened to one alert.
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
        // 409: an alert with this ID exists, because the batch was sent before.
        matches!(self.status, 200..=299 | 409)
    }

    /// Whether the alert can be stored when the service is less busy, or after an operator has
    /// corrected privileges, a missing index or pipeline, or a full disk.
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

fn is_long(value: &FieldValue) -> bool {
    matches!(value, FieldValue::Text(text) if text.len() > FIELD_BYTES_MAX)
        || matches!(value, FieldValue::List(items) if items.iter().any(is_long))
}

fn shorten(value: &mut FieldValue) {
    if let FieldValue::List(items) = value {
        items.iter_mut().for_each(shorten);
    } else if let FieldValue::Text(text) = value
        && text.len() > FIELD_BYTES_MAX
    {
        *text = format!("{}…", &text[..text.floor_char_boundary(FIELD_BYTES_MAX)]).into();
    }
}

fn with_short_fields(archived: &ArchiveAlert) -> ArchiveAlert {
    let mut archived = archived.clone();
    Arc::make_mut(&mut archived.alert)
        .fields
        .iter_mut()
        .for_each(|(_, value)| shorten(value));
    archived
}
