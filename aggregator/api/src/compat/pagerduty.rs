//! `/api/v1/receivers/{name}/incidents`: the webhook that PagerDuty calls when a user acknowledges
//! or resolves an incident (https://developer.pagerduty.com/docs/webhooks-overview).

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use ring::hmac;
use serde_json::Value;
use tiercel_notify::Notifier as _;
use tiercel_rest as rest;
use tiercel_state::{
    Author, AuthorKind, Decision, IncidentStatus, SeenIncident, UserAction, UserActionError,
};

use crate::server::body::bounded_text;
use crate::server::extract::{Json, Path, RawBody};
use crate::{Api, ApiError};

/// The header that contains the body's signatures, such as `v1=0a1b...`. There is one signature per
/// active secret, separated by commas.
const SIGNATURE_HEADER: &str = "x-pagerduty-signature";

/// The note added when a resolution is downgraded to an acknowledgment.
const UNSEEN_FINDINGS_NOTE: &str =
    "resolved in PagerDuty before the latest findings were sent there";

/// Acknowledges or resolves the Tiercel incidents that a PagerDuty incident was created for. The
/// decision covers only the findings that were sent to PagerDuty. Other event types are ignored.
pub(crate) async fn handle_webhook(
    State(api): State<Arc<Api>>,
    Path(receiver): Path<String>,
    request: Parts,
    RawBody(body): RawBody,
) -> Result<Json<rest::Empty>, ApiError> {
    let config = api.config.get();
    let key = config
        .receivers
        .notifier(&receiver)
        .and_then(|receiver| receiver.webhook_key());
    let key = key.ok_or_else(|| ApiError::NotFound {
        message: format!("receiver `{receiver}` does not exist or has no `webhook_secret_file`"),
        hint: "run `tiercelctl receiver list` to list receivers",
    })?;

    // This route is public. PagerDuty authenticates by signing the body with the receiver's key.
    let signatures = request
        .headers
        .get(SIGNATURE_HEADER)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    if !has_valid_signature(key, signatures, &body) {
        return Err(ApiError::Forbidden {
            message: "invalid signature".to_owned(),
            hint: "`webhook_secret_file` must contain the webhook subscription's secret".to_owned(),
        });
    }

    let event: Value = serde_json::from_slice(&body).unwrap_or_default();
    let string_at = |pointer| {
        event
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let decision = match string_at("/event/event_type") {
        "incident.acknowledged" => Decision::AcknowledgeFromMessage,
        "incident.resolved" => Decision::Resolve(None),
        _ => return Ok(Json(rest::Empty {})),
    };

    // Ignore events triggered by services, including Tiercel itself.
    if string_at("/event/agent/type") != "user_reference" {
        return Ok(Json(rest::Empty {}));
    }
    let author = Author::new(
        AuthorKind::PagerDuty,
        bounded_text("agent", string_at("/event/agent/summary").to_owned())?,
    );

    let incidents = unresolved_incidents(&api, &receiver, string_at("/event/data/incident_key"));
    if !incidents.is_empty() {
        decide(&api, author, incidents, decision).await?;
    }
    Ok(Json(rest::Empty {}))
}

/// Returns the Tiercel incidents that were sent to `receiver` under `incident_key`, each at the
/// revision that was sent. Skips resolved incidents, whose unseen findings no longer matter.
fn unresolved_incidents(api: &Api, receiver: &str, incident_key: &str) -> Vec<SeenIncident> {
    // The PagerDuty service may also have incidents from other sources, whose keys aren't in our
    // format.
    let Ok(key) = incident_key.parse() else {
        return Vec::new();
    };

    let mut is_known = false;
    let mut incidents = Vec::new();
    api.view.read(&mut |state| {
        incidents = state.incidents_in_message(receiver, key);
        is_known = !incidents.is_empty();
        incidents.retain(|seen| {
            let incident = state.incident(seen.id);
            incident.is_some_and(|incident| incident.status != IncidentStatus::Resolved)
        });
    });

    if !is_known {
        // Only log a warning, because an error response would cause PagerDuty to disable the
        // subscription.
        tracing::warn!(
            receiver,
            incident_key,
            "ignoring PagerDuty event because the notification that it refers to is too old"
        );
    }
    incidents
}

/// Applies the decision. Downgrades a resolution to an acknowledgment if an incident has findings
/// that weren't visible in PagerDuty.
async fn decide(
    api: &Api,
    author: Author,
    incidents: Vec<SeenIncident>,
    decision: Decision,
) -> Result<(), ApiError> {
    let action = |decision, note: &str| UserAction::Decide {
        incidents: incidents.clone(),
        decision,
        note: note.into(),
    };

    let mut result = api
        .view
        .apply_user_action(author.clone(), action(decision, ""))
        .await?;
    if result == Err(UserActionError::UnseenFindings) {
        let acknowledge = action(Decision::AcknowledgeFromMessage, UNSEEN_FINDINGS_NOTE);
        result = api.view.apply_user_action(author, acknowledge).await?;
    }

    // The incidents may have been removed in the meantime.
    if result == Err(UserActionError::NotFound) {
        return Ok(());
    }
    Ok(result?)
}

fn has_valid_signature(key: &hmac::Key, signatures: &str, body: &[u8]) -> bool {
    let mut signatures = signatures
        .split(',')
        .filter_map(|signature| hex::decode(signature.trim().strip_prefix("v1=")?).ok());
    signatures.any(|signature| hmac::verify(key, body, &signature).is_ok())
}
