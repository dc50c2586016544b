//! `/api/v1/alerts`: search in the history.

use actix_web::web;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tiercel_proto::AlertId;
use tiercel_rest as rest;

use super::auth::{self, Principal};
use super::endpoint::Text;
use super::search::{self, STOPPING};
use super::{Api, ApiError, query};
use tiercel_history::{HistoryAlert, Page};
use tiercel_notify::{fingerprint_text, rfc3339};
use tiercel_raft::wall_clock;
use tiercel_triage::{AlertOutcome, Sender};

/// Selects what a list shows of each alert.
#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct ListQuery {
    /// Names of keys and output fields, separated by commas. Default: all.
    columns: Option<String>,
}

/// Searches the history.
pub(super) async fn list(
    api: web::Data<Api>,
    principal: auth::Sender,
    pairs: web::Query<Vec<(String, String)>>,
    parameters: web::Query<ListQuery>,
) -> Result<Text<rest::Alerts>, ApiError> {
    let query = query::parse(pairs.into_inner(), &["columns"], wall_clock(), principal.scope()?)?;
    let warnings = query::warnings(&query.filter.matchers);
    let columns = parameters.into_inner().columns.and_then(|text| columns(&text));
    let page = search::run(&api, query, |history, query| history.query(query)).await?;
    Ok(Text::new(page_json(&page, columns.as_deref(), &warnings)))
}

/// Splits a list of columns; returns `None` if it is empty.
pub(super) fn columns(text: &str) -> Option<Vec<String>> {
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
    Some(names).filter(|names: &Vec<String>| !names.is_empty())
}

/// Shows one alert.
pub(super) async fn show(
    api: web::Data<Api>,
    principal: auth::Sender,
    id: web::Path<String>,
) -> Result<Text<rest::Alert>, ApiError> {
    Ok(Text::new(alert_json(&by_id(&api, &principal, &id).await?)))
}

/// Finds the alert of a path.
pub(super) async fn by_id(api: &Api, principal: &Principal, id: &str) -> Result<HistoryAlert, ApiError> {
    let id: AlertId =
        id.parse().map_err(|error| ApiError::parameter("id", error, "`tiercelctl alerts list --ids` shows the IDs"))?;
    let hint = "history.retention_time or retention_size may have removed it; search with GET /api/v1/alerts";
    find(api, principal, id, hint).await
}

/// Finds an alert in the history that the sender may see; `hint` is part of the error if it does not exist.
pub(super) async fn find(
    api: &Api,
    principal: &Principal,
    id: AlertId,
    hint: &'static str,
) -> Result<HistoryAlert, ApiError> {
    let api = api.clone();
    let filter = principal.filter()?;
    let find = move || {
        let mut found = Vec::new();
        api.find_alerts(&[id], &filter, &mut found).map(|()| found.pop())
    };
    let found = web::block(find).await.map_err(|_| STOPPING)??;
    found.ok_or_else(|| ApiError::NotFound { message: format!("no alert {id} in the history of this node"), hint })
}

fn page_json(page: &Page, columns: Option<&[String]>, warnings: &[String]) -> String {
    let alerts: Vec<String> = page.alerts.iter().map(|alert| columns_json(alert, columns)).collect();
    let cursor = |cursor: &Option<tiercel_history::Cursor>| json!(cursor.map(|cursor| cursor.to_string()));
    let next_cursor = cursor(&page.next_cursor);
    let head = cursor(&page.head);
    let alerts = alerts.join(",");
    let warnings = json!(warnings);
    format!("{{\"alerts\":[{alerts}],\"next_cursor\":{next_cursor},\"head\":{head},\"warnings\":{warnings}}}")
}

/// Returns the alert with its ID and these columns, or with all columns.
pub(super) fn columns_json(alert: &HistoryAlert, columns: Option<&[String]>) -> String {
    let Some(columns) = columns else { return alert_json(alert) };
    let mut alert = alert_map(alert);
    let is_selected = |name: &String| columns.contains(name);
    alert.retain(|name, _| name == "id" || name == "output_fields" || is_selected(name));
    if let Some(Value::Object(fields)) =
        alert.get_mut("output_fields").filter(|_| !is_selected(&"output_fields".into()))
    {
        fields.retain(|name, _| is_selected(name));
    }
    Value::Object(alert).to_string()
}

/// Returns the alert as a JSON object.
pub(super) fn alert_map(alert: &HistoryAlert) -> Map<String, Value> {
    serde_json::from_str(&alert_json(alert)).expect("an alert is a JSON object")
}

/// Adds our keys before those of Falco, whose text remains as stored.
pub(super) fn alert_json(alert: &HistoryAlert) -> String {
    let ours = json!({
        "id": alert.alert_id.to_string(),
        "received_at": rfc3339(alert.cursor.received_at),
        "fingerprint": fingerprint_text(alert.fingerprint.0),
        "sender": sender(&alert.sender),
        "duplicates": alert.seen.saturating_sub(1),
        "outcome": outcome(&alert.outcome),
    });
    let ours = ours.to_string();
    let without_end = ours.strip_suffix('}').expect("ours is a JSON object");
    let without_start = alert.alert_json.strip_prefix('{').expect("an alert is a JSON object");
    format!("{without_end},{without_start}")
}

pub(super) fn sender(sender: &Sender) -> rest::Sender {
    rest::Sender { kind: sender.kind.name().to_owned(), name: sender.name.to_string() }
}

fn outcome(outcome: &AlertOutcome) -> rest::Outcome {
    match outcome {
        AlertOutcome::Notified { receivers } => {
            rest::Outcome::Notified { receivers: receivers.iter().map(ToString::to_string).collect() }
        }
        AlertOutcome::Duplicate { of } => rest::Outcome::Duplicate { duplicate_of: of.to_string() },
        AlertOutcome::RateLimited => rest::Outcome::RateLimited,
        AlertOutcome::NoRoute => rest::Outcome::NoRoute,
        AlertOutcome::Acknowledged { by } => rest::Outcome::Acknowledged { by: by.to_string() },
        AlertOutcome::Inhibited { by } => rest::Outcome::Inhibited { by: by.to_string() },
        AlertOutcome::Silenced { by, author } => {
            rest::Outcome::Silenced { by: by.to_string(), author: author.to_string() }
        }
        AlertOutcome::Muted { by } => rest::Outcome::Muted { by: by.to_string() },
    }
}
