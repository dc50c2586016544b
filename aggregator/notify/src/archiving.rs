//! Finds out whether an archive rejects single alerts or accepts nothing at all.
//!
//! Services respond with status 400 in both cases: to a value that is too long, and to a typo in
//! the name of an index. Only in the first case may the alerts be skipped. The same goes for any other
//! status, which can come from a web firewall that dislikes the text of one alert.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::anyhow;
use tiercel_alert::{FieldValue, Fingerprint, Priority};
use tiercel_proto::AlertId;
use tiercel_proto::envelope::SpoolId;
use tiercel_state::{AlertOutcome, ArchiveAlert, Sender, UnixMillis, internal_alert};
use uuid::Uuid;

use crate::{Archive, DeliveryError, Refusal, RejectedAlert};

const TEST_RULE: &str = "Tiercel internal: archive test";

/// The output fields of the test alert. Most default rules of Falco and of the agent have them.
const COMMON_TEXTS: &str = "container.id container.name evt.type fd.name k8s.ns.name k8s.pod.name proc.cmdline proc.exepath \
    proc.name proc.pname user.name";
const COMMON_NUMBERS: &str = "proc.tty user.loginuid user.uid";

/// Stores the alerts that the archive selects, and returns the alerts that must be skipped.
///
/// An alert is skipped if the archive has rejected it twice, and has accepted a test alert in
/// between. Later alerts cannot serve as this test, because they must not overtake earlier ones. With
/// `doubts_outage`, a [`Refusal::AsOutage`] counts as a rejection too, but must be repeated more often.
///
/// # Errors
/// [`DeliveryError::Permanent`] if the archive rejects a batch of several alerts as a whole. A
/// smaller batch may succeed.
pub async fn store_or_give_up(
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    doubts_outage: bool,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    let mut alerts: Vec<_> = alerts
        .iter()
        .filter(|alert| archive.selects(alert))
        .cloned()
        .collect();
    let rejected = store_once(archive, &alerts, doubts_outage).await?;
    let Some(RejectedAlert { alert_id, reason }) = rejected.first() else {
        return Ok(rejected);
    };

    // If the archive also rejects the test alert, the fault is not in the alerts.
    let test = test_alert(&alerts[0], alert_id);
    if store_out_of_order(archive, &test).await?.is_some() {
        return Err(DeliveryError::retryable(false, anyhow!("{reason}")));
    }

    // The archive works, so the rejected alerts get their last attempts.
    let mut rejected = rejected;
    for _ in 0..Refusal::repetitions(doubts_outage) {
        let ids: BTreeSet<_> = rejected.iter().map(|alert| &alert.alert_id).collect();
        alerts.retain(|alert| ids.contains(&alert.alert_id.to_string()));
        rejected = store_once(archive, &alerts, doubts_outage).await?;
    }
    Ok(rejected)
}

/// Makes one attempt to store a single alert outside the ordered sequence of batches. Returns the
/// rejection, if the archive rejects the alert.
///
/// # Errors
/// [`DeliveryError::Retryable`] if the archive has neither accepted nor rejected it.
pub async fn store_out_of_order(
    archive: &dyn Archive,
    alert: &ArchiveAlert,
) -> Result<Option<RejectedAlert>, DeliveryError> {
    let attempt = archive.store_out_of_order(alert);
    let mut rejected = rejected_by(archive, std::slice::from_ref(alert), attempt).await?;
    Ok(rejected.pop())
}

async fn store_once(
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    doubts_outage: bool,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    if alerts.is_empty() {
        return Ok(Vec::new());
    }

    let as_rejection = |error: DeliveryError| match error.refusal() {
        Some(refusal) if refusal == Refusal::OfRequest || doubts_outage => {
            let (DeliveryError::Permanent { source } | DeliveryError::Retryable { source, .. }) =
                error;
            DeliveryError::Permanent { source }
        }
        Some(_) | None => error,
    };
    let attempt = async { archive.store(alerts).await.map_err(as_rejection) };
    rejected_by(archive, alerts, attempt).await
}

/// Waits for an attempt to store `alerts`, within the time limit of the archive.
async fn rejected_by(
    archive: &dyn Archive,
    alerts: &[ArchiveAlert],
    attempt: impl Future<Output = Result<Vec<RejectedAlert>, DeliveryError>>,
) -> Result<Vec<RejectedAlert>, DeliveryError> {
    let Ok(result) = tokio::time::timeout(archive.timeout(), attempt).await else {
        return Err(DeliveryError::retryable(
            true,
            anyhow!("the archive did not respond in time"),
        ));
    };

    match (result, alerts) {
        // If a batch of one alert fails for good, that alert is the rejected one.
        (Err(DeliveryError::Permanent { source }), [alert]) => Ok(vec![RejectedAlert {
            alert_id: alert.alert_id.to_string(),
            reason: format!("{source:#}"),
        }]),
        (result, _) => result,
    }
}

/// Creates a test alert, which shows whether an archive accepts any alert at all. Its message names
/// `rejected`, the ID of the rejected alert, so that readers of the archive learn of the gap.
/// `first` only serves as the template for the ID of the test alert.
fn test_alert(first: &ArchiveAlert, rejected: &str) -> ArchiveAlert {
    let message = format!(
        "This archive has rejected alert {rejected}. If it is missing, the history has it."
    );

    // The alert has the current time, because some services reject old alerts.
    let now = UnixMillis::from(SystemTime::now());
    let mut alert = internal_alert(TEST_RULE, Priority::Informational, &message, now);

    // The alert gets the fields that nearly all alerts have, with dummy values. A server that
    // rejects these fields would reject real alerts too.
    let fields = &mut alert.fields;
    fields.extend(
        COMMON_TEXTS
            .split(' ')
            .map(|name| (name.into(), FieldValue::Text("tiercel".into()))),
    );
    fields.extend(
        COMMON_NUMBERS
            .split(' ')
            .map(|name| (name.into(), FieldValue::Unsigned(0))),
    );
    fields.push(("evt.time".into(), FieldValue::Unsigned(alert.time.0)));
    fields.sort_by(|(left, _), (right, _)| left.cmp(right));
    alert.hostname = "tiercel".into();
    alert.tags = ["test".into()].into();

    // A random spool ID makes the ID of the alert unique. The alert was never in the Raft log, so
    // its position, fingerprint and outcome are placeholders.
    ArchiveAlert {
        incident: None,
        alert_id: AlertId {
            spool: SpoolId(Uuid::new_v4().into_bytes()),
            ..first.alert_id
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

    /// Sends alerts 1 to 3 one by one to a server that answers 400 if `is_rejected` says so. That
    /// function gets the number of the request (from 1), the name of the alert, and the alert. The
    /// name is the alert's number, or `t` for a test alert. Returns what happened to each of the
    /// three alerts, and the names of all alerts that the server has stored.
    async fn check(
        is_rejected: fn(usize, &str, &ArchiveAlert) -> bool,
    ) -> (Vec<&'static str>, String) {
        // The server keeps the number of its requests, and the names of the stored alerts.
        let seen = Arc::new(Mutex::new((0, String::new())));
        let keep = seen.clone();
        let url = testing::serve(0, move |_, body| {
            let (requests, stored) = &mut *keep.lock().unwrap();
            *requests += 1;
            let alert = ArchiveAlert::from_json(body).unwrap();
            let name = if &*alert.alert.rule == TEST_RULE {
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
                match store_or_give_up(&*archive, &[examples::archived(sequence)], false).await {
                    Ok(rejected) if rejected.is_empty() => "stored",
                    Ok(_) => "given up",
                    Err(DeliveryError::Retryable { source, .. })
                        if source.to_string().contains("Incorrect index") =>
                    {
                        "waits"
                    }
                    Err(error) => panic!("{error}"),
                },
            );
        }
        (results, seen.lock().unwrap().1.clone())
    }

    #[tokio::test]
    async fn alert_is_given_up_only_if_the_server_accepts_others() {
        assert_eq!(
            check(|_, _, _| true).await,
            (vec!["waits"; 3], String::new())
        );
        assert_eq!(
            check(|_, name, _| name == "2").await,
            (vec!["stored", "given up", "stored"], "1t3".to_owned())
        );
        // The server rejects only the first request, so the second attempt stores alert 1.
        assert_eq!(
            check(|request, _, _| request == 1).await,
            (vec!["stored"; 3], "t123".to_owned())
        );
        // The server breaks after the first request, so alerts 2 and 3 wait and are not skipped.
        assert_eq!(
            check(|request, _, _| request > 1).await,
            (vec!["stored", "waits", "waits"], "1".to_owned())
        );
    }

    #[tokio::test]
    async fn server_that_fails_every_second_request_is_not_taken_for_a_firewall() {
        let requests = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let url = testing::serve(0, move |_, _| {
            let number = requests.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            [StatusCode::SERVICE_UNAVAILABLE, StatusCode::OK][number % 2].into_response()
        });

        let archive = testing::archive("webhook", &format!("url: '{url}'"));
        let rejected = store_or_give_up(&*archive, &[examples::archived(1)], true).await;
        assert!(rejected.unwrap().is_empty());
    }

    #[tokio::test]
    async fn old_alerts_block_nothing_but_a_rejected_common_field_does() {
        let is_old = |_, _: &str, alert: &ArchiveAlert| {
            (1..=3).any(|n| examples::archived(n).received_at == alert.received_at)
        };
        assert_eq!(check(is_old).await, (vec!["given up"; 3], "ttt".to_owned()));
        let has_field = |_, _: &str, alert: &ArchiveAlert| alert.to_json().contains("\"fd.name\":");
        assert_eq!(check(has_field).await, (vec!["waits"; 3], String::new()));
    }
}
