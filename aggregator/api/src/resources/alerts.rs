//! Looks up alerts in the history and renders them as JSON.

use serde_json::{Map, Value, json};
use tiercel_alert::{Alert, ProcessSummary};
use tiercel_history::{HistoryAlert, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{AlertOutcome, Sender, rfc3339};

use super::search::stale_since;
use crate::auth::Principal;
use crate::blocking::run_blocking;
use crate::resources::to_rest;
use crate::{Api, ApiError};

/// Parses a stored alert and attaches its processes.
pub(crate) fn parse(stored: &HistoryAlert) -> Option<Alert> {
    Some(Alert {
        processes: stored.processes.clone(),
        ..Alert::from_falco_json(&stored.alert_json).ok()?
    })
}

/// Parses a comma-separated column list. Returns `None` if it is empty.
pub(crate) fn parse_columns(text: &str) -> Option<Vec<String>> {
    let names: Vec<String> = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    (!names.is_empty()).then_some(names)
}

/// Looks up an alert by the ID in the request path.
pub(crate) async fn by_id(
    api: &Api,
    principal: &Principal,
    id: &str,
) -> Result<HistoryAlert, ApiError> {
    let id: AlertId = id.parse().map_err(|error| {
        ApiError::invalid_parameter(
            "id",
            error,
            "run `tiercelctl alerts list --ids` to find the ID",
        )
    })?;
    let hint = "the alert may have expired (see history.retention_time and \
                history.retention_size); list the available alerts with GET /api/v1/alerts";
    find(api, principal, id, hint).await
}

/// Looks up an alert by ID within the caller's scope. `hint` is included in the not-found error.
pub(crate) async fn find(
    api: &Api,
    principal: &Principal,
    id: AlertId,
    hint: &'static str,
) -> Result<HistoryAlert, ApiError> {
    let api = api.clone();
    let filter = principal.filter()?;
    let search = move || -> Result<HistoryAlert, ApiError> {
        let mut found = Vec::new();
        api.find_alerts(&[id], &filter, &mut found)?;
        if let Some(alert) = found.pop() {
            return Ok(alert);
        }

        // If this member's history has any gaps, the alert could be in one of them.
        let query = Query {
            stale_since: stale_since(&api),
            ..Query::default()
        };
        Err(match api.backend().describe_missing(&query) {
            Some(missing) => ApiError::NotFound {
                message: format!("alert {id} not found, but {missing}"),
                hint: "try another member",
            },
            None => ApiError::NotFound {
                message: format!("alert {id} not found in this member's history"),
                hint,
            },
        })
    };
    run_blocking(search).await?
}

/// Serializes the alert's ID and the given columns, or all columns if `columns` is `None`.
pub(crate) fn columns_json(alert: &HistoryAlert, columns: Option<&[String]>) -> String {
    let Some(columns) = columns else {
        return alert_json(alert);
    };
    let mut alert = alert_map(alert);
    let is_selected = |name: &String| columns.contains(name);
    alert.retain(|name, _| name == "id" || name == "output_fields" || is_selected(name));

    // A column can also be a single output field.
    if !columns.iter().any(|name| name == "output_fields")
        && let Some(Value::Object(fields)) = alert.get_mut("output_fields")
    {
        fields.retain(|name, _| is_selected(name));
    }
    Value::Object(alert).to_string()
}

/// Returns the alert as a JSON object.
pub(crate) fn alert_map(alert: &HistoryAlert) -> Map<String, Value> {
    let stored: Map<String, Value> = serde_json::from_str(&alert.alert_json).unwrap_or_default();
    let mut object = metadata(alert);
    object.extend(stored);
    object
}

pub(crate) fn describe(alert: &HistoryAlert) -> rest::Alert {
    serde_json::from_value(alert_map(alert).into()).unwrap_or_default()
}

/// Serializes an alert as Tiercel's own keys followed by the stored Falco-format JSON.
pub(crate) fn alert_json(alert: &HistoryAlert) -> String {
    let metadata = Value::from(metadata(alert)).to_string();
    let head = metadata
        .strip_suffix('}')
        .expect("the metadata is a JSON object");
    let tail = alert
        .alert_json
        .strip_prefix('{')
        .expect("an alert is a JSON object");
    format!("{head},{tail}")
}

fn metadata(alert: &HistoryAlert) -> Map<String, Value> {
    let always = [
        ("id", alert.alert_id.to_string().into()),
        ("received_at", rfc3339(alert.cursor.received_at).into()),
        ("fingerprint", alert.fingerprint.to_string().into()),
        ("sender", json!(sender(&alert.sender))),
        ("duplicates", alert.seen.saturating_sub(1).into()),
        ("outcome", json!(outcome(&alert.outcome))),
    ];
    let incident = alert.incident.map(|id| ("incident", id.to_string().into()));

    let entries = always.into_iter().chain(incident);
    entries
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

pub(crate) fn sender(sender: &Sender) -> rest::Sender {
    rest::Sender {
        kind: to_rest::sender_kind(sender.kind),
        name: sender.name.to_string(),
    }
}

fn outcome(outcome: &AlertOutcome) -> rest::Outcome {
    match outcome {
        AlertOutcome::Notified { receivers } => rest::Outcome::Notified {
            receivers: receivers.iter().map(ToString::to_string).collect(),
        },
        AlertOutcome::Duplicate { of } => rest::Outcome::Duplicate {
            duplicate_of: of.to_string(),
        },
        AlertOutcome::RateLimited => rest::Outcome::RateLimited,
        AlertOutcome::NoRoute => rest::Outcome::NoRoute,
        AlertOutcome::Acknowledged { by } => rest::Outcome::Acknowledged { by: by.to_string() },
        AlertOutcome::Inhibited { by } => rest::Outcome::Inhibited { by: by.to_string() },
        AlertOutcome::Silenced { by, author } => rest::Outcome::Silenced {
            by: by.to_string(),
            author: author.to_string(),
        },
        AlertOutcome::Muted { by } => rest::Outcome::Muted { by: by.to_string() },
    }
}

/// PID of the host's init process.
const INIT_PID: u32 = 1;

/// Returns an ID shared by all alerts from the same process tree, or `None` if the alert has no
/// processes.
pub(crate) fn tree_id(alert: &HistoryAlert) -> Option<String> {
    if let Some(tree) = &alert.processes.first()?.tree {
        return Some(format!("{}/{tree}", alert.sender.name));
    }
    // Older agents don't send a tree ID, so fall back to the topmost ancestor that isn't shared
    // with unrelated process trees.
    let top = strip_shared_ancestors(&alert.processes).last()?;
    Some(format!(
        "{}/{}/{}",
        alert.sender.name, top.pid, top.started_at.0
    ))
}

/// Strips init and its direct child, such as sshd, from an ancestry chain. Unrelated SSH sessions
/// share these two ancestors, as do all of a runtime's containers. The alert's own process is
/// always kept.
pub(crate) fn strip_shared_ancestors(processes: &[ProcessSummary]) -> &[ProcessSummary] {
    let init = processes.iter().position(|process| process.pid == INIT_PID);
    let end = init.map_or(processes.len(), |init| init.saturating_sub(1));
    &processes[..end.max(1)]
}

/// Returns the error for a request body that isn't a valid alert.
pub(crate) fn invalid_alert(error: impl std::fmt::Display) -> ApiError {
    ApiError::invalid_parameter("body", error, "expected an alert in Falco's JSON format")
}
