//! `/api/v1/receivers/{name}/incidents`: PagerDuty reports which incidents people have acknowledged
//! or resolved there (https://developer.pagerduty.com/docs/webhooks-overview).

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use ring::hmac;
use serde_json::Value;
use tiercel_notify::Notifier as _;
use tiercel_rest as rest;
use tiercel_state::{
    Author, AuthorKind, Classification, Decision, IncidentStatus, SeenIncident, UserAction,
    UserActionError,
};

use crate::server::body::bounded_text;
use crate::server::extract::{Json, Path, RawBody};
use crate::{Api, ApiError};

/// Signatures of the body such as `v1=0a1b...`, one for each secret in use, separated by commas.
const SIGNATURE: &str = "x-pagerduty-signature";

/// The note of the acknowledgement that takes the place of a resolution.
const UNSEEN_NOTE: &str =
    "resolved in PagerDuty, which had not been told about the newest findings";

/// Acknowledges or resolves the incidents of a message, as far as PagerDuty was told about them.
/// All other events are ignored.
pub(crate) async fn report(
    State(api): State<Arc<Api>>,
    Path(receiver): Path<String>,
    request: Parts,
    RawBody(body): RawBody,
) -> Result<Json<rest::Empty>, ApiError> {
    let config = api.config.get();
    let key = config
        .receivers
        .get(&receiver)
        .and_then(|receiver| receiver.webhook_key());
    let key = key.ok_or_else(|| ApiError::NotFound {
        message: format!("no receiver `{receiver}` with `webhook_secret_file`"),
        hint: "`tiercelctl receiver list` shows the receivers",
    })?;

    // The route needs no login. Instead, PagerDuty signs the body with the key of the receiver.
    let signatures = request
        .headers
        .get(SIGNATURE)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    if !is_signed(key, signatures, &body) {
        return Err(ApiError::Forbidden {
            message: "the signature is wrong".to_owned(),
            hint: "`webhook_secret_file` must contain the secret of the webhook subscription"
                .to_owned(),
        });
    }

    let event: Value = serde_json::from_slice(&body).unwrap_or_default();
    let text = |pointer| {
        event
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let decision = match text("/event/event_type") {
        "incident.acknowledged" => Decision::Acknowledge,
        // PagerDuty has no classifications. A true positive is the safe choice, because it does not
        // mark the activity as expected.
        "incident.resolved" => Decision::Resolve(Classification::TruePositive),
        _ => return Ok(Json(rest::Empty {})),
    };

    // Only decisions of people count. Other events come from services, such as Tiercel itself.
    if text("/event/agent/type") != "user_reference" {
        return Ok(Json(rest::Empty {}));
    }
    let author = Author::new(
        AuthorKind::PagerDuty,
        bounded_text("agent", text("/event/agent/summary").to_owned())?,
    );

    let incidents = unresolved_incidents(&api, &receiver, text("/event/data/incident_key"));
    if !incidents.is_empty() {
        decide(&api, author, incidents, decision).await?;
    }
    Ok(Json(rest::Empty {}))
}

/// Returns the incidents of the message with this key, at the revisions that the receiver was told.
/// Resolved incidents are left out, so that PagerDuty does not replace the verdict of a person.
fn unresolved_incidents(api: &Api, receiver: &str, incident_key: &str) -> Vec<SeenIncident> {
    // The service in PagerDuty can also have incidents from other programs.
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
        // This is only logged: an error response would make PagerDuty disable the subscription.
        tracing::warn!(
            receiver,
            incident_key,
            "message is too old, its incidents are not changed"
        );
    }
    incidents
}

/// Applies the decision. A resolution becomes an acknowledgement if an incident has findings that
/// the person could not see in PagerDuty.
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
        let acknowledge = action(Decision::Acknowledge, UNSEEN_NOTE);
        result = api.view.apply_user_action(author, acknowledge).await?;
    }

    // The incidents may have been removed meanwhile.
    if result == Err(UserActionError::Unknown) {
        return Ok(());
    }
    Ok(result?)
}

fn is_signed(key: &hmac::Key, signatures: &str, body: &[u8]) -> bool {
    let mut signatures = signatures
        .split(',')
        .filter_map(|signature| hex::decode(signature.trim().strip_prefix("v1=")?).ok());
    signatures.any(|signature| hmac::verify(key, body, &signature).is_ok())
}
