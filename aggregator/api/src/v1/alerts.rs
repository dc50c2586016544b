//! `/api/v1/alerts`: search in the history.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tiercel_history::Page;
use tiercel_rest as rest;

use crate::auth::Principal;
use crate::resources::alerts::{alert_json, by_id, columns, columns_json};
use crate::resources::search;
use crate::server::endpoint::Text;
use crate::server::extract::{Path, UrlQuery};
use crate::server::query;
use crate::{Api, ApiError};

/// Selects what a list shows of each alert.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ListQuery {
    /// Names of keys and output fields, separated by commas. Default: all.
    columns: Option<String>,
    /// Whether the oldest alert is the first. Default: false.
    #[serde(default)]
    oldest_first: bool,
}

/// Searches the history.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    principal: Principal,
    UrlQuery(pairs): UrlQuery<Vec<(String, String)>>,
    UrlQuery(parameters): UrlQuery<ListQuery>,
) -> Result<Text<rest::Alerts>, ApiError> {
    let warnings = query::warnings(&query::matchers(&pairs)?);
    let mut query = query::parse_page(
        pairs,
        &["columns", "oldest_first"],
        api.view.now(),
        principal.scope()?,
    )?;
    if parameters.oldest_first {
        // In this order, the next page consists of the alerts after the cursor.
        query.is_oldest_first = true;
        query.after = query.after.max(query.cursor.take());
    }

    let columns = parameters.columns.and_then(|text| columns(&text));
    let page = search::run(&api, query, |history, query| history.query(query)).await?;
    Ok(Text::new(page_json(&page, columns.as_deref(), &warnings)))
}

/// Shows one alert.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Text<rest::Alert>, ApiError> {
    Ok(Text::new(alert_json(&by_id(&api, &principal, &id).await?)))
}

/// Writes the page as JSON by hand, so that the alerts remain as they are stored.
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
