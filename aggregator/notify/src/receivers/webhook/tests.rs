//! Requests and responses over real sockets.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use axum::response::Response;
use tiercel_http_client::HttpOptions;
use tiercel_state::{LinkKey, Notification, NotificationEvent};

use super::WebhookConfig;
use super::send::{Notifications, Webhook};
use crate::message::document;
use crate::{DeliveryError, DeliveryGuarantee, Notifier, Receivers, examples, testing};

/// Requests that arrived: headers that interest us, and the body.
type Seen = Arc<Mutex<Vec<(Vec<(String, String)>, String)>>>;

fn http(url: &str) -> HttpOptions {
    HttpOptions {
        url: Some(url.to_owned()),
        timeout: Some("2s".to_owned()),
        ..HttpOptions::default()
    }
}

fn notifier(url: &str) -> Webhook<Notifications> {
    WebhookConfig::default().notifier(&http(url), None).unwrap()
}

/// Serves `answer` on a free port and returns its URL.
fn serve(answer: fn() -> Response) -> (String, Seen) {
    let seen = Seen::default();
    let keep = seen.clone();
    let url = testing::serve(0, move |request, body| {
        let headers = request.headers.iter();
        let headers =
            headers.map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        keep.lock()
            .unwrap()
            .push((headers.collect(), body.to_owned()));
        answer()
    });
    (format!("{url}/hook?token=hidden"), seen)
}

#[tokio::test]
async fn the_endpoint_gets_body_and_headers() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    fs::write(&secret, "0123456789abcdef\n").unwrap();
    let (url, seen) = serve(|| StatusCode::NO_CONTENT.into_response());
    let mut http = http(&url);
    http.headers.insert("X-Team".to_owned(), "blue".to_owned());
    let notifier = WebhookConfig {
        secret_file: Some(secret),
        ..WebhookConfig::default()
    }
    .notifier(&http, None)
    .unwrap();
    notifier.deliver(&examples::finding()).await.unwrap();

    // The example notification has the key 0x1234, and is a second attempt that may be a duplicate.
    let (headers, body) = seen.lock().unwrap().pop().unwrap();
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

    // The secret adds a signature. Its time is the present in seconds, so it is later than 2023.
    assert!(header("webhook-timestamp").unwrap().parse::<u64>().unwrap() > 1_700_000_000);
    assert!(header("webhook-signature").unwrap().starts_with("v1,"));
}

#[tokio::test]
async fn a_response_decides_about_the_next_attempt() {
    // A busy endpoint gets a retry after the time that it has asked for.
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

    // An endpoint that is gone gets no retry.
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
    let (url, seen) = serve(|| StatusCode::NO_CONTENT.into_response());
    let config = WebhookConfig {
        title: Some("{{ priority | upper }} {{ rule }}".to_owned()),
        body: Some(r#"{"content": {{ title }}, "url": {{ link }}}"#.to_owned()),
        ..WebhookConfig::default()
    };
    let notifier = config.notifier(&http(&url), Some("https://ui")).unwrap();
    notifier.deliver(&examples::finding()).await.unwrap();
    let (_, body) = seen.lock().unwrap().pop().unwrap();
    let expected = r#"{"content": "WARNING Read sensitive file", "url": "https://ui/alerts/5Dw8mHX2wYZfADG6WaEB0l-3-1-42"}"#;
    assert_eq!(body, expected);
}

#[tokio::test]
async fn links_with_actions_can_be_omitted_and_updates_are_not_sent() {
    let (url, seen) = serve(|| StatusCode::NO_CONTENT.into_response());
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
        receivers.insert_with(
            "test".to_owned(),
            notifier,
            DeliveryGuarantee::AtLeastOnce,
            action_links,
        );
        receivers
            .get("test")
            .unwrap()
            .deliver(&notification)
            .await
            .unwrap();

        // The link to the alert is always sent, and links with actions only if they are enabled.
        let (_, body) = seen.lock().unwrap().pop().unwrap();
        assert!(
            body.contains("https://ui/alerts/") && body.contains("/actions/") == action_links,
            "{body}"
        );

        // An update of the finding causes no request, because a webhook cannot change a message.
        let update = Notification {
            event: NotificationEvent::Open,
            ..notification.clone()
        };
        receivers
            .get("test")
            .unwrap()
            .deliver(&update)
            .await
            .unwrap();
        assert!(
            seen.lock().unwrap().is_empty(),
            "its messages cannot be updated"
        );
    }
}
