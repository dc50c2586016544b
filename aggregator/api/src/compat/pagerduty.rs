//! `/api/v1/receivers/{name}/incidents`: PagerDuty reports which incidents people have acknowledged
//! or resolved there (https://developer.pagerduty.com/docs/webhooks-overview).

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use ring::hmac;
use serde_json::Value;
use tiercel_alert::Fingerprint;
use tiercel_notify::{GROUP_KEY_PREFIX, Notifier as _};
use tiercel_rest as rest;
use tiercel_state::{
    Author, AuthorKind, Classification, GroupKey, NewStatus, UserAction, UserActionError,
};

use crate::resources::findings::{UNTIL_RESOLVED_MS, parse_fingerprint, unresolved};
use crate::server::body::bounded_text;
use crate::server::extract::{Json, Path, RawBody};
use crate::{Api, ApiError};

/// Signatures of the body such as `v1=0a1b...`, one for each secret in use, separated by commas.
const SIGNATURE: &str = "x-pagerduty-signature";

/// Acknowledges or resolves the findings of an incident. All other events are ignored.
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
    let status = match text("/event/event_type") {
        "incident.acknowledged" => NewStatus::Acknowledged {
            note: "".into(),
            idle_timeout_ms: UNTIL_RESOLVED_MS,
        },
        // PagerDuty has no classifications. A true positive is the safe choice, because it does not
        // suggest an exception from the rule.
        "incident.resolved" => NewStatus::Resolved {
            classification: Classification::TruePositive,
            note: "".into(),
        },
        _ => return Ok(Json(rest::Empty {})),
    };

    let fingerprints = findings_of(&api, &receiver, text("/event/data/incident_key"));
    // Only decisions of people count. Other events come from services, such as Tiercel itself.
    if fingerprints.is_empty() || text("/event/agent/type") != "user_reference" {
        return Ok(Json(rest::Empty {}));
    }

    let author = Author::new(
        AuthorKind::PagerDuty,
        bounded_text("agent", text("/event/agent/summary").to_owned())?,
    );
    let action = UserAction::SetStatus {
        fingerprints,
        status,
    };
    match api.view.apply_user_action(author, action).await? {
        // The finding was removed meanwhile.
        Err(UserActionError::Unknown) => {}
        result => result?,
    }
    Ok(Json(rest::Empty {}))
}

/// Returns the findings that a PagerDuty incident is about. `incident_key` is either the key of a
/// notification group, or the fingerprint of the finding that opened the incident.
fn findings_of(api: &Api, receiver: &str, incident_key: &str) -> Vec<Fingerprint> {
    let group_key = incident_key.strip_prefix(GROUP_KEY_PREFIX);
    let Some(Ok(Fingerprint(key))) = group_key.map(parse_fingerprint) else {
        let Ok(root) = parse_fingerprint(incident_key) else {
            return Vec::new();
        };
        let mut replies = Vec::new();
        api.view
            .read(&mut |state| replies.extend(state.replies_to(root, receiver)));
        return [vec![root], unresolved(api, replies)].concat();
    };

    let mut fingerprints = Vec::new();
    api.view
        .read(&mut |state| fingerprints = state.findings_in_message(receiver, GroupKey(key)));
    if fingerprints.is_empty() {
        // This is only logged: an error response would make PagerDuty disable the subscription.
        tracing::warn!(
            receiver,
            incident_key,
            "incident is too old, the status of its findings is not changed"
        );
    }
    unresolved(api, fingerprints)
}

fn is_signed(key: &hmac::Key, signatures: &str, body: &[u8]) -> bool {
    let mut signatures = signatures
        .split(',')
        .filter_map(|signature| hex::decode(signature.trim().strip_prefix("v1=")?).ok());
    signatures.any(|signature| hmac::verify(key, body, &signature).is_ok())
}
