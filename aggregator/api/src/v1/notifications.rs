//! `/api/v1/notifications`: pending and failed notifications.

use actix_web::web;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_rest::{
    AlertNotification, AlertNotifications, Attempt, Notification, Notifications, Resend, Resent,
    Step,
};
use tiercel_state::{
    self as triage, AlertOutcome, LoggedNotification, NotificationId, NotificationInfo,
    NotificationState, UserAction, rfc3339,
};

use crate::auth::Sender;
use crate::resources::alerts;
use crate::resources::audit::apply_user_action;
use crate::{Api, ApiError};

/// Limit for the notifications in a response.
const NOTIFICATIONS_MAX: usize = 1_000;

/// Query of the list.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only notifications to this receiver.
    receiver: Option<String>,
    /// Only notifications in this state.
    #[schemars(with = "Option<String>", extend("enum" = ["pending", "sending", "failed"]))]
    state: Option<NotificationState>,
}

/// Lists notifications, pending ones first.
pub(crate) async fn list(
    api: web::Data<Api>,
    query: web::Query<ListQuery>,
) -> Result<web::Json<Notifications>, ApiError> {
    let (notifications, total) = notifications(&api, &query, NOTIFICATIONS_MAX);
    Ok(web::Json(Notifications {
        notifications: notifications.iter().map(notification).collect(),
        total,
    }))
}

/// Sends failed notifications again.
pub(crate) async fn resend(
    api: web::Data<Api>,
    principal: Sender,
    resend: web::Json<Resend>,
) -> Result<web::Json<Resent>, ApiError> {
    let Resend { ids, all, receiver } = resend.into_inner();
    if ids.is_empty() && !all && receiver.is_none() {
        return Err(ApiError::parameter(
            "body",
            "selects no notifications",
            "set ids, receiver, or all: true",
        ));
    }
    let failed = notifications(
        &api,
        &ListQuery {
            receiver,
            state: Some(NotificationState::Failed),
        },
        usize::MAX,
    )
    .0;
    let chosen = failed
        .iter()
        .map(|notification| notification.id)
        .filter(|id| ids.is_empty() || ids.contains(&id.0));
    let ids: Vec<NotificationId> = chosen.collect();
    let count = ids.len();
    if count == 0 {
        return Err(ApiError::NotFound {
            message: "no such failed notification".to_owned(),
            hint: "`tiercelctl notifications list --failed` shows the IDs",
        });
    }
    apply_user_action(&api, &principal, UserAction::Resend { ids }).await?;
    tracing::info!(count, author = %principal.author, "resending failed notifications");
    Ok(web::Json(Resent { resent: count }))
}

/// Shows how an alert was processed, and the notifications about it.
pub(crate) async fn about(
    api: web::Data<Api>,
    principal: Sender,
    id: web::Path<String>,
) -> Result<web::Json<AlertNotifications>, ApiError> {
    let alert = alerts::by_id(&api, &principal, &id).await?;
    // A duplicate triggered no notification, so those about the first alert are shown.
    let since = match alert.outcome {
        AlertOutcome::Duplicate { of } => alerts::find(&api, &principal, of, "")
            .await
            .map_or(alert.cursor, |first| first.cursor),
        AlertOutcome::Notified { .. }
        | AlertOutcome::RateLimited
        | AlertOutcome::NoRoute
        | AlertOutcome::Acknowledged { .. }
        | AlertOutcome::Inhibited { .. }
        | AlertOutcome::Muted { .. }
        | AlertOutcome::Expected { .. }
        | AlertOutcome::Silenced { .. } => alert.cursor,
    };
    let mut notifications = Vec::new();
    api.view.read(&mut |state| {
        let found = state.notifications_about(&alert.rule, alert.fingerprint, since.received_at);
        notifications = found
            .iter()
            .map(|(id, it)| logged(*id, it, state.receiver_of(*id).is_some()))
            .collect();
    });
    Ok(web::Json(AlertNotifications {
        steps: steps(&alert.outcome),
        notifications,
    }))
}

/// Returns the steps up to the one that decided, in the order of their evaluation.
fn steps(outcome: &AlertOutcome) -> Vec<Step> {
    const KINDS: [&str; 8] = [
        "silence",
        "acknowledgement",
        "resolution",
        "inhibition",
        "time_interval",
        "duplicate",
        "rate_limit",
        "route",
    ];
    let (decided, by, id) = match outcome {
        AlertOutcome::Silenced { by, author } => {
            ("silence", author.to_string(), Some(by.to_string()))
        }
        AlertOutcome::Acknowledged { by } => ("acknowledgement", by.to_string(), None),
        AlertOutcome::Expected { by } => ("resolution", by.to_string(), None),
        AlertOutcome::Inhibited { by } => ("inhibition", String::new(), Some(by.to_string())),
        AlertOutcome::Muted { by } => ("time_interval", by.to_string(), None),
        AlertOutcome::Duplicate { of } => ("duplicate", String::new(), Some(of.to_string())),
        AlertOutcome::RateLimited => ("rate_limit", String::new(), None),
        AlertOutcome::NoRoute => ("route", String::new(), None),
        AlertOutcome::Notified { receivers } => ("route", receivers.join(", "), None),
    };
    let before = KINDS.iter().take_while(|kind| **kind != decided);
    let before = before.map(|kind| Step {
        kind: (*kind).to_owned(),
        ..Step::default()
    });
    before
        .chain([Step {
            kind: decided.to_owned(),
            decided: true,
            by,
            id,
        }])
        .collect()
}

fn logged(
    id: NotificationId,
    notification: &LoggedNotification,
    is_pending: bool,
) -> AlertNotification {
    let state = match notification.attempts.back().map(|attempt| &attempt.result) {
        Some(None) => "sending",
        Some(Some((_, None))) => "delivered",
        Some(Some((_, Some(_)))) if !is_pending => "failed",
        Some(Some((_, Some(_)))) | None => "pending",
    };
    let attempt = |attempt: &triage::Attempt| Attempt {
        started_at: rfc3339(attempt.started_at),
        ended_at: attempt.result.as_ref().map(|(at, _)| rfc3339(*at)),
        error: attempt
            .result
            .as_ref()
            .and_then(|(_, error)| error.as_deref().map(str::to_owned)),
    };
    AlertNotification {
        id: id.0,
        receiver: notification.receiver.to_string(),
        about: notification.about.to_string(),
        state: state.to_owned(),
        created_at: rfc3339(notification.created_at),
        attempts: notification.attempts.iter().map(attempt).collect(),
    }
}

/// Returns the first matching notifications, and the number of all.
fn notifications(
    api: &Api,
    query: &ListQuery,
    notifications_max: usize,
) -> (Vec<NotificationInfo>, usize) {
    let mut found = Vec::new();
    let mut total = 0;
    api.view.read(&mut |state| {
        let wanted = state.notifications().filter(|notification| {
            query.state.is_none_or(|state| state == notification.state)
                && query
                    .receiver
                    .as_deref()
                    .is_none_or(|name| name == &*notification.receiver)
        });
        for notification in wanted {
            total += 1;
            if found.len() < notifications_max {
                found.push(notification);
            }
        }
    });
    (found, total)
}

fn notification(info: &NotificationInfo) -> Notification {
    Notification {
        id: info.id.0,
        receiver: info.receiver.to_string(),
        about: info.about.clone(),
        state: info.state.name().to_owned(),
        reason: info.reason.map(|reason| reason.name().to_owned()),
        created_at: rfc3339(info.created_at),
        at: rfc3339(info.at),
        attempts: info.attempts,
        error: info.error.as_deref().map(str::to_owned),
    }
}
