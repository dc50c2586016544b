//! Alerts about requests whose result would outlast a stolen session, such as a new API token.

use axum::http::request::Parts;
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};
use tiercel_state::{AuthorKind, Sender, internal_alert};

use crate::auth::Principal;
use crate::{Api, ApiError};

/// Rejects an API token, and raises an alert for a logged-in user. Client certificates are exempt,
/// because `init` and the Helm chart use them. `action` completes "asked to ...".
///
/// Call this before acting, so that the caller can't avoid the alert by disconnecting.
pub(crate) async fn report_sensitive_request(
    api: &Api,
    principal: &Principal,
    request: &Parts,
    action: &str,
) -> Result<(), ApiError> {
    principal.reject_token(action)?;
    if principal.author.kind == AuthorKind::Certificate {
        return Ok(());
    }

    // Without a quorum, storing the alert would block for minutes.
    api.operations.catch_up().await?;

    let now = api.view.now();
    let user = principal.confirmed_author(api)?.name;
    let address = api.auth.client_address(request).to_canonical();
    let message = format!(
        "User {user} at {address} asked to {action}. If you didn't expect this, disable the user \
         and check `tiercelctl cluster audit`."
    );
    let text = |name: &str, value: &str| (Text::from(name), FieldValue::Text(value.into()));
    let rule = InternalRule::SensitiveRequest;
    let alert = Alert {
        // Internal alerts have one quota per hostname. Without a hostname, any user could exhaust
        // the quota for key handovers.
        hostname: Text::from(&*api.member_name),
        fields: vec![
            text("origin.name", &format!("requests by {user}")),
            text("request.action", action),
            text("request.author", &user),
            text("request.source", &address.to_string()),
        ],
        ..internal_alert(rule, Priority::Notice, &message, now)
    };

    let config = api.config.get();
    let alert = config
        .router
        .route((&alert).into(), Sender::cluster(), now)
        .expect("the alert has a rule and a priority");
    Ok(api.alert_store.store(vec![alert]).await?)
}
