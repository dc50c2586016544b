//! `/api/v1/alerts`: alert history search, and test alerts from `tiercelctl receiver add`.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, Timestamp};
use tiercel_history::Page;
use tiercel_raft::wall_clock;
use tiercel_rest as rest;
use tiercel_state::{Sender, SenderKind};

use crate::auth::Principal;
use crate::resources::alerts::{alert_json, by_id, columns_json, invalid_alert, parse_columns};
use crate::resources::incidents::describe_removed;
use crate::resources::search;
use crate::server::endpoint::RawJson;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Output options for the alert list.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Comma-separated list of the top-level keys and output fields to return for each alert.
    /// Default: all.
    columns: Option<String>,
    /// Whether to return the oldest alerts first. Default: false.
    #[serde(default)]
    oldest_first: bool,
}

/// Searches the history.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
) -> Result<RawJson<rest::Alerts>, ApiError> {
    let warnings = query::warnings(&query::matchers(&pairs)?);
    let mut query = query::parse_page(
        pairs,
        &["columns", "oldest_first"],
        api.view.now(),
        principal.scope()?,
    )?;
    if parameters.oldest_first {
        // In ascending order, the cursor is a lower bound.
        query.is_oldest_first = true;
        query.after = query.after.max(query.before.take());
    }

    let columns = parameters.columns.and_then(|text| parse_columns(&text));
    let mut page = search::run(&api, query.clone(), |history, query| history.query(query)).await?;
    let removed = describe_removed(&api, &query.up_to(page.next_cursor)).await?;
    page.missing = page.missing.or(removed);

    Ok(RawJson::new(page_json(
        &page,
        columns.as_deref(),
        &warnings,
    )))
}

/// Returns an alert by ID.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<RawJson<rest::Alert>, ApiError> {
    Ok(RawJson::new(alert_json(
        &by_id(&api, &principal, &id).await?,
    )))
}

/// Adds an alert in Falco's JSON format, which is then routed like any other.
pub(crate) async fn add(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(body): Json<Map<String, Value>>,
) -> Result<Json<rest::Empty>, ApiError> {
    let config = api.config.get();
    let mut alert = Alert::from_falco_value(&body.into()).map_err(invalid_alert)?;
    if let Some(redactor) = &config.http_input.redactor {
        redactor.redact(&mut alert);
    }
    if alert.time == Timestamp(0) {
        alert.time = Timestamp(wall_clock().0.saturating_mul(1_000_000));
    }

    let sender = Sender {
        kind: SenderKind::HttpInput,
        name: principal.confirmed_author(&api)?.to_string().into(),
    };
    let alert = config
        .router
        .route((&alert).into(), sender, api.view.now())
        .map_err(invalid_alert)?;
    api.alert_store.store(vec![alert]).await?;
    Ok(Json(rest::Empty {}))
}

/// Serializes the page by hand to pass the stored alerts through unchanged.
fn page_json(page: &Page, columns: Option<&[String]>, warnings: &[String]) -> String {
    let alerts: Vec<String> = page
        .alerts
        .iter()
        .map(|alert| columns_json(alert, columns))
        .collect();

    let cursor =
        |cursor: &Option<tiercel_history::Cursor>| json!(cursor.map(|cursor| cursor.to_string()));
    let next_cursor = cursor(&page.next_cursor);
    let head = cursor(&page.head);
    let alerts = alerts.join(",");
    let warnings = json!(warnings);
    let missing = json!(page.missing);
    format!(
        "{{\"alerts\":[{alerts}],\"next_cursor\":{next_cursor},\"head\":{head},\
         \"warnings\":{warnings},\"missing\":{missing}}}"
    )
}
