//! Distinguishes an archive that rejects specific alerts from one that rejects everything.
//!
//! Services return 400 both for an oversized value and for a misspelled index name, but it's only
//! safe to skip the alert in the first case. Other status codes are just as ambiguous, since a web
//! application firewall may be blocking a single alert's content.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::anyhow;
use tiercel_alert::{FieldValue, Fingerprint, InternalRule, Priority};
use tiercel_http_client::{SummarizedError, summarize_error};
use tiercel_proto::AlertId;
use tiercel_proto::envelope::SpoolId;
use tiercel_state::{AlertOutcome, ArchiveAlert, Sender, UnixMillis, internal_alert};
use uuid::Uuid;

use crate::{Archive, DeliveryError, RejectedAlert, RejectionKind};

/// The test alert's output fields, which appear in most of the built-in rules and Falco's default
/// rules.
const COMMON_STRING_FIELDS: &str = "container.id container.name evt.type fd.name k8s.ns.name k8s.pod.name proc.cmdline proc.exepath \
    proc.name proc.pname user.name";
const COMMON_NUMERIC_FIELDS: &str = "proc.tty user.loginuid user.uid";

/// Stores the alerts that the archive selects, and returns any that have to be skipped.
///
/// An alert is skipped if the archive rejects it twice but accepts a test alert in between. A later
/// alert can't take the place of the test alert, because alerts must be stored in order. If
/// `distrust_server_errors` is set, a [`RejectionKind::ServerError`] also counts as a rejection,
/// and every rejection takes more retries to confirm.
///
/// # Errors
///
/// Returns [`DeliveryError::Permanent`] if the archive rejects an entire multi-alert batch. A
/// smaller batch may succeed.
pub async fn store_or_skip(
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    distrust_server_errors: bool,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    let mut alerts: Vec<_> = alerts
        .iter()
        .filter(|alert| archive.selects(alert))
        .cloned()
        .collect();
    let rejected = store_once(archive, &alerts, distrust_server_errors).await?;
    let Some(first) = rejected.first() else {
        return Ok(rejected);
    };
    store_test_alert(archive, &alerts[0], first).await?;

    // The archive is healthy, so retry the rejected alerts before giving up on them.
    let mut rejected = rejected;
    for _ in 0..RejectionKind::retries_to_confirm(distrust_server_errors) {
        let ids: BTreeSet<_> = rejected.iter().map(|alert| &alert.alert_id).collect();
        alerts.retain(|alert| ids.contains(&alert.alert_id.to_string()));
        rejected = store_once(archive, &alerts, distrust_server_errors).await?;
    }
    Ok(rejected)
}

/// Stores a test alert that names `rejected`, with an ID derived from that of `template`.
///
/// # Errors
///
/// Returns [`DeliveryError::Retryable`] unless the archive accepts the test alert. In that case,
/// the rejected alert isn't the problem.
pub async fn store_test_alert(
    archive: &dyn Archive,
    template: &ArchiveAlert,
    rejected: &RejectedAlert,
) -> Result<(), DeliveryError> {
    let probe = test_alert(template, &rejected.alert_id);
    if store_out_of_order(archive, &probe).await?.is_some() {
        let error = SummarizedError {
            summary: rejected.summary.clone(),
            message: rejected.reason.clone(),
        };
        return Err(DeliveryError::retryable(false, error));
    }
    Ok(())
}

/// Makes one attempt to store an alert outside the normal batch order. Returns the rejection, if
/// any.
///
/// # Errors
///
/// Returns [`DeliveryError::Retryable`] if the archive neither accepted nor rejected the alert.
pub async fn store_out_of_order(
    archive: &dyn Archive,
    alert: &ArchiveAlert,
) -> Result<Option<RejectedAlert>, DeliveryError> {
    let attempt = archive.store_out_of_order(alert);
    let mut rejected = run_attempt(archive, std::slice::from_ref(alert), attempt).await?;
    Ok(rejected.pop())
}

async fn store_once(
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    distrust_server_errors: bool,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    if alerts.is_empty() {
        return Ok(Vec::new());
    }

    let as_rejection = |error: DeliveryError| match error.rejection_kind() {
        Some(kind) if kind == RejectionKind::ClientError || distrust_server_errors => {
            let (DeliveryError::Permanent { source } | DeliveryError::Retryable { source, .. }) =
                error;
            DeliveryError::Permanent { source }
        }
        Some(_) | None => error,
    };
    let attempt = async { archive.store(alerts).await.map_err(as_rejection) };
    run_attempt(archive, alerts, attempt).await
}

/// Runs `attempt` with the archive's timeout and returns the rejected alerts.
async fn run_attempt(
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    attempt: impl Future<Output = Result<Vec<RejectedAlert>, DeliveryError>>,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    let Ok(result) = tokio::time::timeout(archive.timeout(), attempt).await else {
        return Err(DeliveryError::retryable(
            true,
            anyhow!("archive request timed out"),
        ));
    };

    match (result, alerts) {
        // A permanent failure for a single-alert batch is a rejection of that alert.
        (Err(DeliveryError::Permanent { source }), [alert]) => Ok(vec![RejectedAlert {
            alert_id: alert.alert_id.to_string(),
            reason: format!("{source:#}"),
            summary: summarize_error(&source),
        }]),
        (result, _) => result,
    }
}

/// Creates an alert that probes whether the archive accepts anything at all. Its message includes
/// `rejected_id` so that anyone reading the archive knows about the gap.
fn test_alert(id_template: &ArchiveAlert, rejected_id: &str) -> ArchiveAlert {
    let message = format!(
        "Failed to archive alert {rejected_id}. If it is missing here, you can find it in the \
         alert history."
    );

    // Use the current time, because some services reject old alerts.
    let now = UnixMillis::from(SystemTime::now());
    let rule = InternalRule::ArchiveTest;
    let mut alert = internal_alert(rule, Priority::Informational, &message, now);

    // Add dummy values for the most common fields. A server that rejects these would reject real
    // alerts too.
    let fields = &mut alert.fields;
    fields.extend(
        COMMON_STRING_FIELDS
            .split(' ')
            .map(|name| (name.into(), FieldValue::Text("tiercel".into()))),
    );
    fields.extend(
        COMMON_NUMERIC_FIELDS
            .split(' ')
            .map(|name| (name.into(), FieldValue::Unsigned(0))),
    );
    fields.push(("evt.time".into(), FieldValue::Unsigned(alert.time.0)));
    fields.sort_by(|(left, _), (right, _)| left.cmp(right));
    alert.hostname = "tiercel".into();
    alert.tags = ["test".into()].into();

    // A random spool ID makes the alert ID unique. This alert was never in the Raft log, so its
    // position, fingerprint and outcome are placeholders.
    ArchiveAlert {
        incident: None,
        alert_id: AlertId {
            spool: SpoolId(Uuid::new_v4().into_bytes()),
            ..id_template.alert_id
        },
        received_at: now,
        log_index: 0,
        log_offset: 0,
        fingerprint: Fingerprint(0),
        seen: 1,
        outcome: AlertOutcome::NoRoute,
        sender: Sender::cluster(),
        alert: alert.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::http::StatusCode;
    use axum::response::IntoResponse as _;

    use super::*;
    use crate::{examples, testing};

    /// Sends alerts 1-3 individually to a server that returns 400 when
    /// `is_rejected(request_number, name, alert)` is true. An alert's name is its number, or `t`
    /// for a test alert. Returns the three outcomes and the names of the stored alerts.
    async fn send_three_alerts(
        is_rejected: fn(usize, &str, &ArchiveAlert) -> bool,
    ) -> (Vec<&'static str>, String) {
        // (request count, stored alert names)
        let state = Arc::new(Mutex::new((0, String::new())));
        let server_state = state.clone();
        let url = testing::serve(0, move |_, body| {
            let (requests, stored) = &mut *server_state.lock().unwrap();
            *requests += 1;
            let alert = ArchiveAlert::from_json(body).unwrap();
            let name = if &*alert.alert.rule == InternalRule::ArchiveTest.name() {
                "t".to_owned()
            } else {
                alert.alert_id.sequence.0.to_string()
            };
            if is_rejected(*requests, &name, &alert) {
                return (StatusCode::BAD_REQUEST, "Incorrect index").into_response();
            }
            stored.push_str(&name);
            StatusCode::OK.into_response()
        });

        let archive = testing::archive("webhook", &format!("url: '{url}'"));
        let mut results = Vec::new();
        for sequence in 1..=3 {
            results.push(
                match store_or_skip(&*archive, &[examples::archived(sequence)], false).await {
                    Ok(rejected) if rejected.is_empty() => "stored",
                    Ok(_) => "skipped",
                    Err(DeliveryError::Retryable { source, .. })
                        if source.to_string().contains("Incorrect index") =>
                    {
                        "pending"
                    }
                    Err(error) => panic!("{error}"),
                },
            );
        }
        (results, state.lock().unwrap().1.clone())
    }

    #[tokio::test]
    async fn skips_alert_only_if_server_accepts_others() {
        assert_eq!(
            send_three_alerts(|_, _, _| true).await,
            (vec!["pending"; 3], String::new())
        );
        assert_eq!(
            send_three_alerts(|_, name, _| name == "2").await,
            (vec!["stored", "skipped", "stored"], "1t3".to_owned())
        );
        // The server rejects only the first request, so the second attempt stores alert 1.
        assert_eq!(
            send_three_alerts(|request, _, _| request == 1).await,
            (vec!["stored"; 3], "t123".to_owned())
        );
        // The server rejects everything after the first request, so alerts 2 and 3 stay pending.
        assert_eq!(
            send_three_alerts(|request, _, _| request > 1).await,
            (vec!["stored", "pending", "pending"], "1".to_owned())
        );
    }

    #[tokio::test]
    async fn flaky_server_is_not_mistaken_for_a_firewall() {
        let requests = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let url = testing::serve(0, move |_, _| {
            let number = requests.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            [StatusCode::SERVICE_UNAVAILABLE, StatusCode::OK][number % 2].into_response()
        });

        let archive = testing::archive("webhook", &format!("url: '{url}'"));
        let rejected = store_or_skip(&*archive, &[examples::archived(1)], true).await;
        assert!(rejected.unwrap().is_empty());
    }

    #[tokio::test]
    async fn skips_old_alerts_but_blocks_on_rejected_common_field() {
        let is_old = |_, _: &str, alert: &ArchiveAlert| {
            (1..=3).any(|n| examples::archived(n).received_at == alert.received_at)
        };
        assert_eq!(
            send_three_alerts(is_old).await,
            (vec!["skipped"; 3], "ttt".to_owned())
        );
        let has_field = |_, _: &str, alert: &ArchiveAlert| alert.to_json().contains("\"fd.name\":");
        assert_eq!(
            send_three_alerts(has_field).await,
            (vec!["pending"; 3], String::new())
        );
    }
}
