//! Stdout receiver tests, using an in-memory pipe.

use std::time::Duration;

use tokio::io::AsyncReadExt;

use super::send::StdoutNotifier;
use crate::message::document;
use crate::{DeliveryError, Notifier, examples};

/// Kept short because one test waits for it to expire.
const TIMEOUT: Duration = Duration::from_millis(100);

#[tokio::test]
async fn each_notification_is_one_line() {
    let (writer, mut reader) = tokio::io::duplex(1 << 20);
    let notifier = StdoutNotifier::with_writer(writer, TIMEOUT);
    notifier.deliver(&examples::finding()).await.unwrap();
    notifier.deliver(&examples::summary()).await.unwrap();
    drop(notifier);
    let mut text = String::new();
    reader.read_to_string(&mut text).await.unwrap();
    let expected = [
        document::render(&examples::finding()),
        document::render(&examples::summary()),
    ];
    assert_eq!(text.lines().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn closed_pipe_is_retryable() {
    let (writer, reader) = tokio::io::duplex(16);
    drop(reader);
    let error = StdoutNotifier::with_writer(writer, TIMEOUT)
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    assert!(
        matches!(error, DeliveryError::Retryable { after: None, .. }),
        "{error}"
    );
}

#[tokio::test]
async fn full_pipe_times_out() {
    let (writer, _reader) = tokio::io::duplex(16);
    let error = StdoutNotifier::with_writer(writer, TIMEOUT)
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("timed out"), "{error}");
}
