//! `/api/v1/receivers`: the receivers, tests of them, and retries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use tiercel_alert::Priority;
use tiercel_notify::Archive;
use tiercel_notify::{Receiver as _, Receivers, store_out_of_order};
use tiercel_proto::AlertId;
use tiercel_proto::Sequence;
use tiercel_rest::{self as rest, LocalAttempts};
use tiercel_state::{
    ArchiveAlert, Change, Notification, UserAction, direct_id, internal_alert, rfc3339,
};
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::{alerts, audit, components};
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, Path, UrlQuery};
use crate::{Api, ApiError, ReplicatedCounters};

const TEST_RULE: &str = "Tiercel internal: test notification";

/// Limit for the alerts that one request sends again.
const RESENT_MAX: usize = 1_000;

/// After this time, no further alert of a request is sent. Clients and proxies wait for about a
/// minute.
const RESEND_TIMEOUT: Duration = Duration::from_secs(20);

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
        .ok_or_else(|| unknown(format!("no notifying receiver `{name}`")))?;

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
        node: api.node_name.to_string(),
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
        .route_alert((&alert).into(), sender, api.view.now())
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

/// Sends the pending notifications of a receiver now, even if it has failed a moment ago.
pub(crate) async fn retry(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
) -> Result<Json<rest::Resent>, ApiError> {
    Consistency::default().wait(&api).await?;

    let mut pending = 0;
    api.view.read(&mut |state| {
        pending = state
            .backlogs()
            .iter()
            .find(|backlog| *backlog.receiver == *name)
            .map_or(0, |backlog| backlog.pending);
    });
    if pending == 0 {
        return Err(unknown(format!(
            "no notifications are pending for receiver `{name}`"
        )));
    }

    let action = UserAction::RetryNow {
        receiver: name.as_str().into(),
    };
    apply_user_action(&api, &principal, action).await?;
    tracing::info!(
        receiver = %name,
        pending,
        author = %principal.author,
        "retrying pending notifications"
    );
    Ok(Json(rest::Resent {
        resent: usize::try_from(pending).unwrap_or(usize::MAX),
    }))
}

/// Sends alerts of the history to an archive again, from this node. Those that the archive accepts
/// are no longer set aside.
pub(crate) async fn resend(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Path(name): Path<String>,
    Json(posted): Json<rest::ResendAlerts>,
) -> Result<Json<rest::Resent>, ApiError> {
    let config = api.config.get();
    let archive = config
        .receivers
        .archive(&name)
        .ok_or_else(|| unknown(format!("no archive `{name}`")))?;
    let author = principal.confirmed_author(&api)?;

    let Selection {
        alerts,
        mut settled,
    } = if posted.alerts.is_empty() {
        select_set_aside(&api, &principal, &name).await?
    } else {
        select_by_ids(&api, &principal, &name, &**archive, &posted.alerts).await?
    };

    let started = Instant::now();
    let mut resent = 0;
    let mut first_failure = None;
    for alert in &alerts {
        if started.elapsed() > RESEND_TIMEOUT {
            first_failure.get_or_insert_with(|| "it is too slow".to_owned());
            break;
        }

        // `Ok(None)` means that the archive has accepted the alert.
        let reason = match store_out_of_order(&**archive, alert).await {
            Ok(rejected) => rejected.map(|rejected| rejected.reason),
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = reason {
            let id = alert.alert_id;
            first_failure.get_or_insert_with(|| format!("it did not accept alert {id}: {reason}"));
        } else {
            resent += 1;
            settled.push(alert.alert_id);
        }
    }

    // The state is updated so that the settled alerts are no longer set aside. A failure of that
    // update is only logged, because the archive has received the alerts anyway.
    let action = UserAction::ResentToArchive {
        receiver: name.as_str().into(),
        alerts: settled,
    };
    if let Err(error) = api.view.apply_user_action(author, action).await {
        tracing::warn!(%error, "failed to record alerts that were sent again");
    }

    match first_failure {
        Some(failure) => Err(ApiError::Rejected {
            message: format!(
                "`{name}` has got {resent} of {} alerts; {failure}",
                alerts.len()
            ),
            hint: "repair the archive, and send the others again".to_owned(),
        }),
        None => Ok(Json(rest::Resent { resent })),
    }
}

/// What a request sends to an archive again.
#[derive(Default)]
struct Selection {
    alerts: Vec<ArchiveAlert>,
    /// Alerts that need not stay set aside, because they have left the history.
    settled: Vec<AlertId>,
}

async fn select_set_aside(
    api: &Api,
    principal: &Principal,
    archive: &str,
) -> Result<Selection, ApiError> {
    api.operations.catch_up().await?;
    let mut ids = Vec::new();
    api.view
        .read(&mut |state| ids = state.archives().set_aside(archive).to_vec());

    // An alert that is not found has left the history only if the search could see all alerts. That
    // is not the case for a user with a scope, or on a member whose history has gaps.
    let finds_all = principal.access.scope.is_empty() && api.history.stats().totals.missing == 0;

    let mut selection = Selection::default();
    for id in ids {
        match alerts::by_id(api, principal, &id.to_string()).await {
            Ok(alert) => selection.alerts.extend(alert.into_archive_alert()),
            Err(ApiError::NotFound { .. }) => selection.settled.extend(finds_all.then_some(id)),
            Err(error) => return Err(error),
        }
    }
    Ok(selection)
}

/// Reads the alerts with these IDs from the history. All of them are checked here, so that a wrong
/// ID fails the request before any alert is sent.
async fn select_by_ids(
    api: &Api,
    principal: &Principal,
    name: &str,
    archive: &dyn Archive,
    ids: &[String],
) -> Result<Selection, ApiError> {
    if ids.len() > RESENT_MAX {
        return Err(ApiError::parameter(
            "alerts",
            format!("{} IDs", ids.len()),
            format!("at most {RESENT_MAX} IDs"),
        ));
    }

    let mut selection = Selection::default();
    for id in ids {
        let alert = alerts::by_id(api, principal, id).await?;
        let alert = alert.into_archive_alert().ok_or(ApiError::Internal {
            message: "the alert is damaged",
        })?;
        if !archive.selects(&alert) {
            let reason = format!("the matchers of `{name}` exclude {id}");
            return Err(ApiError::parameter(
                "alerts",
                reason,
                "leave this alert out",
            ));
        }
        selection.alerts.push(alert);
    }
    Ok(selection)
}

fn unknown(message: String) -> ApiError {
    ApiError::NotFound {
        message,
        hint: "`tiercelctl receiver list` shows the receivers; archives get each alert, and are \
               retried within 45 s",
    }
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
        let set_aside = sums.set_aside.get(name).into_iter().flatten();
        rest::Receiver {
            name: name.to_string(),
            kind: receivers.kind(name).to_owned(),
            target: archive.target().to_string(),
            mode: rest::ReceiverMode::Archive,
            pending: progress.lag(sums.counters.accepted),
            archived: progress.archived,
            rejected: progress.rejected,
            set_aside: Vec::from_iter(set_aside.map(ToString::to_string)),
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
