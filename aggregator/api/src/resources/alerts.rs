//! Finds alerts in the history, and renders them as JSON.

use serde_json::{Map, Value, json};
use tiercel_alert::ProcessSummary;
use tiercel_history::{HistoryAlert, Query};
use tiercel_proto::AlertId;
use tiercel_rest as rest;
use tiercel_state::{AlertOutcome, Sender, rfc3339};
use tokio::task::spawn_blocking;

use super::search::STOPPING;
use crate::auth::Principal;
use crate::resources::to_rest;
use crate::{Api, ApiError};

/// Splits a list of columns; returns `None` if it is empty.
pub(crate) fn columns(text: &str) -> Option<Vec<String>> {
    let names: Vec<String> = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    (!names.is_empty()).then_some(names)
}

/// Finds the alert whose ID is given in the path of a request.
pub(crate) async fn by_id(
    api: &Api,
    principal: &Principal,
    id: &str,
) -> Result<HistoryAlert, ApiError> {
    let id: AlertId = id.parse().map_err(|error| {
        ApiError::parameter("id", error, "`tiercelctl alerts list --ids` shows the IDs")
    })?;
    let hint = "history.retention_time or retention_size may have removed it; \
                search with GET /api/v1/alerts";
    find(api, principal, id, hint).await
}

/// Finds an alert by its ID, if the sender may see it. `hint` becomes part of the error if the
/// alert is not found.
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

        // If the history of this node has a gap anywhere, the alert may be in that gap.
        Err(match api.backend.missing(&Query::default()) {
            Some(missing) => ApiError::NotFound {
                message: format!("no alert {id}, but {missing}"),
                hint: "ask another member",
            },
            None => ApiError::NotFound {
                message: format!("no alert {id} in the history of this node"),
                hint,
            },
        })
    };
    spawn_blocking(search).await.map_err(|_| STOPPING)?
}

/// Returns the alert with its ID and these columns, or with all columns.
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
    serde_json::from_str(&alert_json(alert)).expect("an alert is a JSON object")
}

pub(crate) fn describe(alert: &HistoryAlert) -> rest::Alert {
    serde_json::from_str(&alert_json(alert)).unwrap_or_default()
}

/// Returns an alert as JSON: Tiercel's own keys, followed by the stored text in Falco's format.
pub(crate) fn alert_json(alert: &HistoryAlert) -> String {
    let mut ours = json!({
        "id": alert.alert_id.to_string(),
        "received_at": rfc3339(alert.cursor.received_at),
        "fingerprint": alert.fingerprint.to_string(),
        "sender": sender(&alert.sender),
        "duplicates": alert.seen.saturating_sub(1),
        "outcome": outcome(&alert.outcome),
    });
    if let Some(id) = alert.incident {
        ours["incident"] = id.to_string().into();
    }

    let ours = ours.to_string();
    let without_end = ours.strip_suffix('}').expect("ours is a JSON object");
    let without_start = alert
        .alert_json
        .strip_prefix('{')
        .expect("an alert is a JSON object");
    format!("{without_end},{without_start}")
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

/// PID of the init process of the host.
const INIT_PID: u32 = 1;

/// Returns what the alerts of one process tree have in common; `None` if the alert contains no
/// processes.
pub(crate) fn tree_id(alert: &HistoryAlert) -> Option<String> {
    if let Some(tree) = &alert.processes.first()?.tree {
        return Some(format!("{}/{tree}", alert.sender.name));
    }
    // Older agents send no tree ID, so the topmost process from `specific` identifies the tree.
    let top = specific(&alert.processes).last()?;
    Some(format!(
        "{}/{}/{}",
        alert.sender.name, top.pid, top.started_at.0
    ))
}

/// Returns a chain of processes without init and without the service that init started. All
/// sessions of an SSH server, and all containers of a runtime, share these two ancestors although
/// they are not related. The alert's own process is always kept.
pub(crate) fn specific(processes: &[ProcessSummary]) -> &[ProcessSummary] {
    let init = processes.iter().position(|process| process.pid == INIT_PID);
    let end = init.map_or(processes.len(), |init| init.saturating_sub(1));
    &processes[..end.max(1)]
}
