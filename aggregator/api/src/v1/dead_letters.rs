//! `/api/v1/dead-letters`: lists, resends and discards undeliverable notifications and alerts.
//!
//! A dead-lettered notification is stored in full, so resending puts it back in the receiver's
//! outbox. An archive has no outbox, only a cursor that tracks which alerts it has received, so its
//! dead letters are stored as alert IDs. To resend them, the member that handles the request reads
//! the alerts from its own history and sends them directly to the archive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_notify::store_out_of_order;
use tiercel_proto::AlertId;
use tiercel_rest::{self as rest, DeadLetterSelection, FailureReason};
use tiercel_state::{NotificationId, NotificationInfo, UserAction};

use crate::auth::Principal;
use crate::resources::audit::apply_user_action;
use crate::resources::{alerts, to_rest};
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// Maximum number of dead letters in a response or IDs in a request.
const BATCH_SIZE_MAX: usize = 1_000;

/// Timeout for resending alerts to archives. Clients and proxies time out after about a minute.
const RESEND_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only this receiver's dead letters.
    receiver: Option<String>,
    /// Only dead letters with this reason.
    #[schemars(with = "Option<String>", extend("enum" = FailureReason::NAMES))]
    reason: Option<FailureReason>,
}

/// The dead letters selected for one receiver.
#[derive(Default)]
struct DeadLetters {
    notifications: Vec<NotificationInfo>,
    alerts: Vec<AlertId>,
}

impl DeadLetters {
    fn len(&self) -> usize {
        self.notifications.len() + self.alerts.len()
    }

    fn notification_ids(&self) -> Vec<NotificationId> {
        self.notifications.iter().map(|info| info.id).collect()
    }

    fn describe(&self, receiver: &str) -> impl Iterator<Item = rest::DeadLetter> {
        let notifications = self.notifications.iter().map(|info| rest::DeadLetter {
            id: info.id.to_string(),
            receiver: receiver.to_owned(),
            reason: info.reason.map(to_rest::failure_reason).unwrap_or_default(),
            notification: Some(to_rest::notification(info)),
        });
        let alerts = self.alerts.iter().map(|id| rest::DeadLetter {
            id: id.to_string(),
            receiver: receiver.to_owned(),
            reason: FailureReason::Rejected,
            notification: None,
        });
        notifications.chain(alerts)
    }
}

type DeadLettersByReceiver = BTreeMap<Text, DeadLetters>;

/// Lists dead letters.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    UrlQuery(ListQuery { receiver, reason }): UrlQuery<ListQuery>,
) -> Result<Json<rest::DeadLetters>, ApiError> {
    let selection = DeadLetterSelection {
        ids: Vec::new(),
        receiver,
        reason,
        all: true,
    };
    let selected = select(&api, &selection)?;

    Ok(Json(rest::DeadLetters {
        dead_letters: describe(&selected).take(BATCH_SIZE_MAX).collect(),
        total: selected.values().map(DeadLetters::len).sum(),
    }))
}

/// Resends dead letters. Any that fail again remain dead-lettered. Unless the request selects by ID
/// or reason, also retries pending notifications immediately.
pub(crate) async fn resend(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(selection): Json<DeadLetterSelection>,
) -> Result<Json<rest::ResendResult>, ApiError> {
    api.operations.catch_up().await?;
    api.ensure_not_on_hold()?;
    let mut selected = select(&api, &selection)?;
    add_requested_alerts(&api, &selection, &mut selected);
    ensure_ids_found(&selection, &selected)?;

    let mut response = rest::ResendResult::default();
    if selection.ids.is_empty() && selection.reason.is_none() {
        response.retried = retry_pending(&api, &principal, selection.receiver.as_deref()).await?;
    }

    let ids = Vec::from_iter(selected.values().flat_map(DeadLetters::notification_ids));
    if !ids.is_empty() {
        response.resent = ids.len();
        apply_user_action(&api, &principal, UserAction::ResendDeadLetters { ids }).await?;
    }

    let deadline = Instant::now() + RESEND_TIMEOUT;
    let mut first_failure = None;
    for (receiver, dead_letters) in &selected {
        let author = principal.confirmed_author(&api)?;
        let mut accepted = Vec::new();
        for id in &dead_letters.alerts {
            match send_to_archive(&api, &principal, receiver, *id, deadline).await {
                Ok(()) => accepted.push(*id),
                Err(error) => first_failure = first_failure.or(Some(error)),
            }
        }

        if !accepted.is_empty() {
            response.resent += accepted.len();
            let action = UserAction::ResentToArchive {
                receiver: receiver.clone(),
                alerts: accepted,
            };
            api.view.apply_user_action(author, action).await??;
        }
    }

    let Some(failure) = first_failure else {
        return Ok(Json(response));
    };
    let total: usize = selected.values().map(DeadLetters::len).sum();
    Err(ApiError::Rejected {
        message: format!("resent {} of {total}: {failure}", response.resent),
        hint: "fix the cause and resend the rest, or discard them".to_owned(),
    })
}

/// Discards dead letters. Their alerts remain in the history.
pub(crate) async fn discard(
    State(api): State<Arc<Api>>,
    principal: Principal,
    Json(selection): Json<DeadLetterSelection>,
) -> Result<Json<rest::DiscardResult>, ApiError> {
    api.operations.catch_up().await?;
    let selected = select(&api, &selection)?;
    ensure_ids_found(&selection, &selected)?;

    let discarded = selected.values().map(DeadLetters::len).sum();
    for (receiver, dead_letters) in selected {
        let action = UserAction::DiscardDeadLetters {
            receiver,
            notifications: dead_letters.notification_ids(),
            alerts: dead_letters.alerts,
        };
        apply_user_action(&api, &principal, action).await?;
    }
    Ok(Json(rest::DiscardResult { discarded }))
}

fn describe(selected: &DeadLettersByReceiver) -> impl Iterator<Item = rest::DeadLetter> {
    selected
        .iter()
        .flat_map(|(receiver, dead_letters)| dead_letters.describe(receiver))
}

fn validate(selection: &DeadLetterSelection) -> Result<(), ApiError> {
    let DeadLetterSelection {
        ids,
        receiver,
        reason,
        all,
    } = selection;
    if ids.is_empty() && receiver.is_none() && reason.is_none() && !all {
        let hint = "set ids, receiver, reason, or all: true";
        return Err(ApiError::invalid_parameter(
            "body",
            "no dead letters selected",
            hint,
        ));
    }
    if ids.len() > BATCH_SIZE_MAX {
        let hint = format!("pass at most {BATCH_SIZE_MAX} IDs");
        return Err(ApiError::invalid_parameter("ids", "too many", hint));
    }
    if let Some(FailureReason::Unknown(_)) = reason {
        let hint = format!("expected one of {}", FailureReason::NAMES.join(", "));
        return Err(ApiError::invalid_parameter("reason", "unknown value", hint));
    }
    Ok(())
}

fn select(api: &Api, selection: &DeadLetterSelection) -> Result<DeadLettersByReceiver, ApiError> {
    validate(selection)?;

    let ids = BTreeSet::from_iter(&selection.ids);
    let matches = |id: &dyn ToString, receiver: &str, reason: FailureReason| {
        selection
            .receiver
            .as_ref()
            .is_none_or(|name| name == receiver)
            && selection
                .reason
                .as_ref()
                .is_none_or(|expected| *expected == reason)
            && (ids.is_empty() || ids.contains(&id.to_string()))
    };

    let mut selected = DeadLettersByReceiver::new();
    api.view.read(&mut |state| {
        for info in state.notifications() {
            let reason = info.reason.map(to_rest::failure_reason);
            if reason.is_some_and(|reason| matches(&info.id, &info.receiver, reason)) {
                let dead_letters = selected.entry(info.receiver.clone()).or_default();
                dead_letters.notifications.push(info);
            }
        }
        for (archive, id) in state.archives().dead_letters() {
            if matches(&id, archive, FailureReason::Rejected) {
                selected.entry(archive.clone()).or_default().alerts.push(id);
            }
        }
    });

    // Reject an unknown receiver name, which is probably a typo, but accept a removed receiver that
    // still has dead letters.
    if let Some(name) = &selection.receiver
        && selected.is_empty()
        && !api.config.get().receivers.contains(name)
    {
        return Err(ApiError::NotFound {
            message: format!("unknown receiver `{name}`"),
            hint: "run `tiercelctl receiver list` to see receiver names",
        });
    }
    Ok(selected)
}

/// If the request names an archive, selects every alert ID in the request. This lets users resend
/// alerts whose dead letters were evicted.
fn add_requested_alerts(
    api: &Api,
    selection: &DeadLetterSelection,
    selected: &mut DeadLettersByReceiver,
) {
    let alerts = Vec::from_iter(selection.ids.iter().filter_map(|id| id.parse().ok()));
    if let Some(name) = selection.receiver.as_deref()
        && api.config.get().receivers.archive(name).is_some()
        && selection.reason.is_none()
        && !alerts.is_empty()
    {
        selected.entry(name.into()).or_default().alerts = alerts;
    }
}

/// Fails if a requested ID wasn't found, so that a request with a typo has no effect.
fn ensure_ids_found(
    selection: &DeadLetterSelection,
    selected: &DeadLettersByReceiver,
) -> Result<(), ApiError> {
    let found = BTreeSet::from_iter(describe(selected).map(|dead_letter| dead_letter.id));
    match selection.ids.iter().find(|id| !found.contains(*id)) {
        Some(id) => Err(ApiError::NotFound {
            message: format!("unknown dead letter `{id}`"),
            hint: "run `tiercelctl dead-letters list` to see the IDs",
        }),
        None => Ok(()),
    }
}

/// Skips the retry backoff for `receiver`, or for all receivers if it is `None`. Returns the number
/// of notifications affected.
async fn retry_pending(
    api: &Api,
    principal: &Principal,
    receiver: Option<&str>,
) -> Result<u64, ApiError> {
    let mut backlogs = Vec::new();
    api.view.read(&mut |state| backlogs = state.backlogs());
    backlogs.retain(|backlog| receiver.is_none_or(|name| *name == *backlog.receiver));

    let mut retried = 0;
    for backlog in backlogs {
        // The state machine rejects the action if the notifications were sent in the meantime.
        let author = principal.confirmed_author(api)?;
        let action = UserAction::RetryNow {
            receiver: backlog.receiver,
        };
        if api.view.apply_user_action(author, action).await?.is_ok() {
            retried += backlog.pending;
        }
    }
    Ok(retried)
}

async fn send_to_archive(
    api: &Api,
    principal: &Principal,
    name: &str,
    id: AlertId,
    deadline: Instant,
) -> anyhow::Result<()> {
    ensure!(Instant::now() < deadline, "timed out sending to `{name}`");
    let config = api.config.get();
    let Some(archive) = config.receivers.archive(name) else {
        bail!("archive `{name}` is unavailable or no longer configured");
    };

    let alert = alerts::by_id(api, principal, &id.to_string())
        .await?
        .into_archive_alert()
        .with_context(|| format!("alert {id} is corrupt"))?;
    ensure!(
        archive.selects(&alert),
        "the matchers for `{name}` exclude {id}"
    );

    let (summary, reason) = match store_out_of_order(&**archive, &alert).await {
        Ok(None) => return Ok(()),
        Ok(Some(rejected)) => (rejected.summary, rejected.reason),
        Err(error) => (error.summary(), error.to_string()),
    };
    tracing::warn!(receiver = name, alert = %id, reason, "failed to resend alert to archive");
    bail!("`{name}` did not accept alert {id}: {summary}")
}
