//! Lists pending notifications (`/api/v1/notifications`), and shows how an individual alert was
//! routed and delivered.

use std::sync::Arc;

use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_rest::{AlertNotification, AlertNotifications, Attempt, Notifications, Step, StepKind};
use tiercel_state::{
    AlertOutcome, LoggedNotification, NotificationId, NotificationInfo, NotificationState, rfc3339,
};

use crate::auth::Principal;
use crate::resources::alerts;
use crate::resources::to_rest;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError};

/// Maximum number of notifications in a response.
const NOTIFICATIONS_MAX: usize = 1_000;

/// Query parameters for listing notifications.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only notifications to this receiver.
    receiver: Option<String>,
}

/// Lists pending notifications, oldest first.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<ListQuery>,
) -> Result<Json<Notifications>, ApiError> {
    let receiver = query.receiver.as_deref();
    let is_selected = |info: &NotificationInfo| {
        info.state != NotificationState::Failed
            && receiver.is_none_or(|name| *name == *info.receiver)
    };

    let mut response = Notifications::default();
    api.view.read(&mut |state| {
        for info in state.notifications().filter(is_selected) {
            response.total += 1;
            if response.notifications.len() < NOTIFICATIONS_MAX {
                response.notifications.push(to_rest::notification(&info));
            }
        }
    });
    Ok(Json(response))
}

/// Returns an alert's processing steps and notifications.
pub(crate) async fn for_alert(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(id): Path<String>,
) -> Result<Json<AlertNotifications>, ApiError> {
    let alert = alerts::by_id(&api, &principal, &id).await?;

    // A duplicate doesn't trigger notifications, so show the notifications for the original alert
    // instead.
    let mut since = alert.cursor;
    let unused_hint = "";
    if let AlertOutcome::Duplicate { of } = alert.outcome
        && let Ok(original) = alerts::find(&api, &principal, of, unused_hint).await
    {
        since = original.cursor;
    }

    let mut notifications = Vec::new();
    api.view.read(&mut |state| {
        let found = state.notifications_about(&alert.rule, alert.fingerprint, since.received_at);
        notifications = found
            .iter()
            .map(|(id, notification)| {
                // The state only tracks a notification's receiver while delivery is pending.
                let is_pending = state.notification_receiver(*id).is_some();
                describe(*id, notification, is_pending)
            })
            .collect();
    });
    Ok(Json(AlertNotifications {
        steps: steps(&alert.outcome),
        notifications,
    }))
}

/// Returns the steps that an alert went through, in evaluation order. The last step determined the
/// outcome.
fn steps(outcome: &AlertOutcome) -> Vec<Step> {
    const KINDS: [StepKind; 7] = [
        StepKind::Silence,
        StepKind::Acknowledgment,
        StepKind::Inhibition,
        StepKind::TimeInterval,
        StepKind::Duplicate,
        StepKind::RateLimit,
        StepKind::Route,
    ];

    let (final_step, by, id) = match outcome {
        AlertOutcome::Silenced { by, author } => {
            (StepKind::Silence, author.to_string(), Some(by.to_string()))
        }
        AlertOutcome::Acknowledged { by } => (StepKind::Acknowledgment, by.to_string(), None),
        AlertOutcome::Inhibited { by } => {
            (StepKind::Inhibition, String::new(), Some(by.to_string()))
        }
        AlertOutcome::Muted { by } => (StepKind::TimeInterval, by.to_string(), None),
        AlertOutcome::Duplicate { of } => {
            (StepKind::Duplicate, String::new(), Some(of.to_string()))
        }
        AlertOutcome::RateLimited => (StepKind::RateLimit, String::new(), None),
        AlertOutcome::NoRoute => (StepKind::Route, String::new(), None),
        AlertOutcome::Notified { receivers } => (StepKind::Route, receivers.join(", "), None),
    };

    let mut steps: Vec<Step> = KINDS
        .into_iter()
        .take_while(|kind| *kind != final_step)
        .map(|kind| Step {
            kind,
            ..Step::default()
        })
        .collect();
    steps.push(Step {
        kind: final_step,
        decided: true,
        by,
        id,
    });
    steps
}

/// Converts a logged notification and its delivery attempts to their REST representation.
fn describe(
    id: NotificationId,
    notification: &LoggedNotification,
    is_pending: bool,
) -> AlertNotification {
    // The latest attempt determines the state. It has no result while it is in flight.
    let state = match notification.attempts.back() {
        None => tiercel_rest::NotificationState::Pending,
        Some(latest) => match &latest.result {
            None => tiercel_rest::NotificationState::Sending,
            Some((_, None)) => tiercel_rest::NotificationState::Delivered,
            Some((_, Some(_error))) if is_pending => tiercel_rest::NotificationState::Pending,
            Some((_, Some(_error))) => tiercel_rest::NotificationState::Failed,
        },
    };

    let describe_attempt = |attempt: &tiercel_state::Attempt| Attempt {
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
        summary: notification.summary.to_string(),
        state,
        created_at: rfc3339(notification.created_at),
        attempts: notification.attempts.iter().map(describe_attempt).collect(),
    }
}
