//! `/api/v1/receivers`: listing and testing receivers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use tiercel_alert::Priority;
use tiercel_notify::{Receiver as _, Receivers};
use tiercel_proto::Sequence;
use tiercel_rest::{self as rest, LocalAttempts};
use tiercel_state::{Change, Notification, direct_id, internal_alert, rfc3339};
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::auth::Principal;
use crate::resources::{audit, components};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError, ReplicatedCounters};

const TEST_RULE: &str = "Tiercel internal: test notification";

/// Permits one test at a time, because receivers often have rate limits.
static TESTS: Semaphore = Semaphore::const_new(1);

/// Lists receivers with their pending notifications and the attempts of this node.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<Consistency>,
) -> Result<Json<rest::Receivers>, ApiError> {
    query.wait(&api).await?;

    // The receivers from the configuration are completed with their health on this node, and with
    // their recent deliveries.
    let mut listed = describe(&api.config.get().receivers, &api.view.replicated_counters());
    let now = api.view.now();
    let mut delivered = Default::default();
    api.view
        .read(&mut |state| delivered = state.deliveries(now));

    let health = api.view.health();
    for receiver in &mut listed {
        let component = health
            .components
            .iter()
            .find(|component| component.receiver() == Some(&receiver.name));
        receiver.health = component.map(|component| components::describe(None, component));

        // The replicated state has no errors of archives, so their health provides the last error.
        if let Some(health) = &receiver.health
            && receiver.mode != rest::ReceiverMode::Notify
            && health.state != rest::ComponentState::Ok
        {
            receiver.last_error = Some(health.reason.clone());
            receiver.last_error_at = Some(health.since.clone());
        }

        let Some(deliveries) = delivered.get(&*receiver.name) else {
            continue;
        };
        receiver.delivered = deliveries.trend.iter().sum();
        receiver.trend = deliveries.trend.into();
        receiver.latency_p99_ms = Some(deliveries.latency_p99_ms);
    }
    Ok(Json(rest::Receivers { receivers: listed }))
}

/// Sends a test notification from this node, and returns the response of the receiver.
pub(crate) async fn test(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
) -> Result<Json<rest::ReceiverTest>, ApiError> {
    let config = api.config.get();
    let notifier = config
        .receivers
        .get(&name)
        .ok_or_else(|| ApiError::NotFound {
            message: format!("no notifying receiver `{name}`"),
            hint: "`tiercelctl receiver list` shows the receivers; archives cannot be tested",
        })?;

    let _permit = TESTS.try_acquire().map_err(|_| ApiError::Rejected {
        message: "another test is in progress".to_owned(),
        hint: "retry when it has ended".to_owned(),
    })?;

    let notification = test_notification(&api, &principal, &name)?;

    // The entry in the audit log has no values before and after the change.
    let change = Change::new("test receiver", &name, "", "");
    audit::record(&api, &principal.author, change).await;

    // The time limit of the receiver itself still applies.
    let started = Instant::now();
    let response = notifier.deliver_within(Duration::MAX, &notification).await;
    Ok(Json(rest::ReceiverTest {
        member: api.node_name.to_string(),
        delivered: response.is_ok(),
        duration_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        error: response.as_ref().err().map(ToString::to_string),
        reference: response
            .ok()
            .flatten()
            .map(|reference| reference.to_string()),
    }))
}

/// Creates a notification for the receiver `name`, about an invented alert that says who tests it.
fn test_notification(
    api: &Api,
    principal: &Principal,
    name: &str,
) -> Result<Notification, ApiError> {
    let failed = || ApiError::Internal {
        message: "failed to create the test notification",
    };

    let author = principal.confirmed_author(api)?;
    let text = format!("{author} tests the receiver {name}. No action is required.");
    let alert = internal_alert(TEST_RULE, Priority::Informational, &text, api.view.now());
    let sender = tiercel_state::Sender::cluster();
    let alert = api
        .config
        .get()
        .router
        .route((&alert).into(), sender, api.view.now())
        .map_err(|_| failed())?;

    // The alert is not stored, so it has no sequence number.
    let id = direct_id(&alert, Sequence(0));
    let notification =
        Notification::about(id, &alert, name.into(), api.view.now()).map_err(|_| failed())?;

    // Without a new key, receivers that detect duplicates would ignore the second test.
    Ok(Notification {
        key: Uuid::new_v4(),
        ..notification
    })
}

/// Converts the receivers for a response: those that notify, then archives, then unavailable ones.
fn describe(receivers: &Receivers, sums: &ReplicatedCounters) -> Vec<rest::Receiver> {
    let notifying = receivers.iter().map(|(name, notifier)| {
        let stats = notifier.stats();
        let backlog = sums
            .backlogs
            .iter()
            .find(|backlog| backlog.receiver.as_ref() == name);
        let last_error = sums.last_errors.get(name);
        rest::Receiver {
            name: name.to_string(),
            kind: receivers.kind(name).to_owned(),
            target: notifier.target().to_string(),
            mode: rest::ReceiverMode::Notify,
            pending: backlog.map_or(0, |backlog| backlog.pending),
            sending: backlog.map_or(0, |backlog| backlog.sending),
            oldest_at: backlog.map(|backlog| rfc3339(backlog.oldest_at)),
            next_attempt_at: backlog
                .and_then(|backlog| backlog.next_attempt_at)
                .map(rfc3339),
            last_error: last_error.map(|last_error| last_error.error.to_string()),
            last_error_at: last_error.map(|last_error| rfc3339(last_error.at)),
            local_attempts: LocalAttempts {
                delivered: stats.delivered,
                retryable: stats.retryable,
                permanent: stats.permanent,
            },
            ..rest::Receiver::default()
        }
    });

    let archives = receivers.archives().map(|(name, archive)| {
        let progress = sums.archives.get(name).copied().unwrap_or_default();
        rest::Receiver {
            name: name.to_string(),
            kind: receivers.kind(name).to_owned(),
            target: archive.target().to_string(),
            mode: rest::ReceiverMode::Archive,
            pending: progress.lag(sums.counters.accepted),
            archived: progress.archived,
            rejected: progress.rejected,
            missed: progress.missed,
            ..rest::Receiver::default()
        }
    });

    let unavailable = receivers.unavailable().map(|name| rest::Receiver {
        name: name.to_owned(),
        ..Default::default()
    });

    notifying.chain(archives).chain(unavailable).collect()
}
