//! Webhook tests over real sockets.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use axum::response::Response;
use tiercel_http_client::HttpOptions;
use tiercel_state::{LinkKey, Notification, NotificationEvent};

use super::WebhookConfig;
use super::send::{NotificationBody, Webhook};
use crate::message::document;
use crate::{DeliveryError, DeliveryGuarantee, Notifier, Receivers, examples, testing};

/// The headers and body of each received request.
type RequestLog = Arc<Mutex<Vec<(Vec<(String, String)>, String)>>>;

fn http(url: &str) -> HttpOptions {
    HttpOptions {
        url: Some(url.to_owned()),
        timeout: Some("2s".to_owned()),
        ..HttpOptions::default()
    }
}

fn notifier(url: &str) -> Webhook<NotificationBody> {
    WebhookConfig::default().notifier(&http(url), None).unwrap()
}

/// Starts a server on a free port. Returns its URL and request log.
fn serve(respond: fn() -> Response) -> (String, RequestLog) {
    let requests = RequestLog::default();
    let server_requests = requests.clone();
    let url = testing::serve(0, move |request, body| {
        let headers = request.headers.iter();
        let headers =
            headers.map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        server_requests
            .lock()
            .unwrap()
            .push((headers.collect(), body.to_owned()));
        respond()
    });
    (format!("{url}/hook?token=hidden"), requests)
}

#[tokio::test]
async fn sends_body_and_headers() {
    let directory = tempfile::tempdir().unwrap();
    let secret_path = directory.path().join("secret");
    fs::write(&secret_path, "0123456789abcdef\n").unwrap();
    let (url, requests) = serve(|| StatusCode::NO_CONTENT.into_response());
    let mut http = http(&url);
    http.headers.insert("X-Team".to_owned(), "blue".to_owned());
    let notifier = WebhookConfig {
        secret_file: Some(secret_path),
        ..WebhookConfig::default()
    }
    .notifier(&http, None)
    .unwrap();
    notifier.deliver(&examples::finding()).await.unwrap();

    // The example notification has the key 0x1234, and is a second attempt that may be a duplicate.
    let (headers, body) = requests.lock().unwrap().pop().unwrap();
    assert_eq!(body, document::render(&examples::finding()));
    let header = |name: &str| {
        headers
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    };
    assert_eq!(
        header("webhook-id"),
        Some("00000000-0000-0000-0000-000000001234")
    );
    assert_eq!(header("x-attempt"), Some("2"));
    assert_eq!(header("x-possible-duplicate"), Some("true"));
    assert_eq!(header("content-type"), Some("application/json"));
    assert_eq!(header("x-team"), Some("blue"));

    // The request is signed, with the current Unix time as its timestamp.
    assert!(header("webhook-timestamp").unwrap().parse::<u64>().unwrap() > 1_700_000_000);
    assert!(header("webhook-signature").unwrap().starts_with("v1,"));
}

#[tokio::test]
async fn status_code_determines_retry() {
    // A 429 is retried after the `Retry-After` delay.
    let busy = || {
        (
            StatusCode::TOO_MANY_REQUESTS,
            [("retry-after", "7")],
            "slow down",
        )
            .into_response()
    };
    let (url, _) = serve(busy);
    let error = notifier(&url)
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("returned 429 Too Many Requests: slow down"),
        "{error}"
    );
    let seven_seconds = Some(Duration::from_secs(7));
    assert!(
        matches!(error, DeliveryError::Retryable { after, may_have_arrived: false, .. } if after == seven_seconds),
        "{error:?}"
    );

    // A 410 is permanent.
    let (url, _) = serve(|| StatusCode::GONE.into_response());
    let error = notifier(&url)
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    assert!(
        matches!(error, DeliveryError::Permanent { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn body_can_be_a_template() {
    let (url, requests) = serve(|| StatusCode::NO_CONTENT.into_response());
    let config = WebhookConfig {
        title: Some("{{ priority | upper }} {{ rule }}".to_owned()),
        body: Some(r#"{"content": {{ title }}, "url": {{ link }}}"#.to_owned()),
        ..WebhookConfig::default()
    };
    let notifier = config.notifier(&http(&url), Some("https://ui")).unwrap();
    notifier.deliver(&examples::finding()).await.unwrap();
    let (_, body) = requests.lock().unwrap().pop().unwrap();
    let expected = r#"{"content": "WARNING Read sensitive file", "url": "https://ui/alerts/5Dw8mHX2wYZfADG6WaEB0l-3-1-42"}"#;
    assert_eq!(body, expected);
}

#[tokio::test]
async fn action_links_are_optional_and_updates_are_skipped() {
    let (url, requests) = serve(|| StatusCode::NO_CONTENT.into_response());
    let notification = Notification {
        link_key: Some(LinkKey([7; 32])),
        ..examples::finding()
    };
    for action_links in [true, false] {
        let config = WebhookConfig {
            body: Some(r#"{"links": {{ links }}}"#.to_owned()),
            ..WebhookConfig::default()
        };
        let notifier = Box::new(config.notifier(&http(&url), Some("https://ui")).unwrap());
        let mut receivers = Receivers::default();
        receivers.insert_notifier_with(
            "test".to_owned(),
            notifier,
            DeliveryGuarantee::AtLeastOnce,
            action_links,
        );
        receivers
            .notifier("test")
            .unwrap()
            .deliver(&notification)
            .await
            .unwrap();

        // The alert link is always sent. Action links are sent only if enabled.
        let (_, body) = requests.lock().unwrap().pop().unwrap();
        assert!(
            body.contains("https://ui/alerts/") && body.contains("/actions/") == action_links,
            "{body}"
        );

        // Status updates are skipped, because a plain webhook can't edit messages.
        let update = Notification {
            event: NotificationEvent::Open,
            ..notification.clone()
        };
        receivers
            .notifier("test")
            .unwrap()
            .deliver(&update)
            .await
            .unwrap();
        assert!(
            requests.lock().unwrap().is_empty(),
            "a plain webhook should not send updates"
        );
    }
}

#[tokio::test]
async fn only_a_subscriber_gets_incident_changes() {
    let change = tiercel_state::IncidentChange {
        status: tiercel_state::IncidentStatus::Resolved,
        assignee: Some("zoe".into()),
        classification: None,
        by: Some("ada".into()),
        note: "done".into(),
    };
    let notification = Notification {
        event: NotificationEvent::Changed(Box::new(change)),
        ..examples::finding()
    };
    let (url, requests) = serve(|| StatusCode::NO_CONTENT.into_response());
    assert!(!notifier(&url).sends(&notification));

    let config = WebhookConfig {
        incident_changes: Some(true),
        ..WebhookConfig::default()
    };
    let subscriber = config.notifier(&http(&url), None).unwrap();
    assert!(subscriber.sends(&notification));
    subscriber.deliver(&notification).await.unwrap();

    let (_, body) = requests.lock().unwrap().pop().unwrap();
    let envelope = &serde_json::from_str::<serde_json::Value>(&body).unwrap()["tiercel"];
    assert_eq!(envelope["kind"], "incident_change");
    assert_eq!(envelope["incident"], "5Dw8mHX2wYZfADG6WaEB0l-3-1-1");
    assert_eq!(
        envelope["change"].to_string(),
        r#"{"status":"resolved","assignee":"zoe","classification":null,"by":"ada","note":"done"}"#
    );
}
