//! File receiver tests.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::LineFile;
use crate::message::document;
use crate::{Archive, DeliveryError, Notifier, examples};

fn notifier(path: &Path) -> LineFile {
    LineFile::new(path.to_owned())
}

#[tokio::test]
async fn lines_are_appended_to_a_group_readable_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("alerts.jsonl");
    notifier(&path).deliver(&examples::finding()).await.unwrap();
    notifier(&path).deliver(&examples::summary()).await.unwrap();
    let text = fs::read_to_string(&path).unwrap();
    let expected = [
        document::render(&examples::finding()),
        document::render(&examples::summary()),
    ];
    assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o640
    );
}

#[tokio::test]
async fn recreates_renamed_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("alerts.jsonl");
    let notifier = notifier(&path);
    notifier.deliver(&examples::finding()).await.unwrap();
    fs::rename(&path, directory.path().join("alerts.jsonl.1")).unwrap();
    notifier.deliver(&examples::summary()).await.unwrap();
    assert_eq!(
        fs::read_to_string(&path).unwrap(),
        document::render(&examples::summary()) + "\n"
    );
}

#[tokio::test]
async fn terminates_torn_line_after_crash() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("alerts.jsonl");
    fs::write(&path, "{\"half").unwrap();
    notifier(&path).deliver(&examples::finding()).await.unwrap();
    let text = fs::read_to_string(&path).unwrap();
    assert_eq!(
        text,
        format!("{{\"half\n{}\n", document::render(&examples::finding()))
    );
}

#[tokio::test]
async fn concurrent_writes_do_not_interleave() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("alerts.jsonl");
    let notifier = notifier(&path);
    let notification = examples::finding();
    let deliveries = (0..20).map(|_| notifier.deliver(&notification));
    for result in futures::future::join_all(deliveries).await {
        result.unwrap();
    }
    let line = document::render(&notification);
    let text = fs::read_to_string(&path).unwrap();
    assert_eq!(text.lines().filter(|actual| *actual == line).count(), 20);
    assert_eq!(text.lines().count(), 20);
}

#[tokio::test]
async fn failed_write_may_have_arrived() {
    let error = notifier(Path::new("/dev/full"))
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            DeliveryError::Retryable {
                may_have_arrived: true,
                ..
            }
        ),
        "{error}"
    );
}

#[tokio::test]
async fn missing_directory_is_retryable() {
    let error = notifier(Path::new("/nowhere/alerts.jsonl"))
        .deliver(&examples::finding())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            DeliveryError::Retryable {
                after: None,
                may_have_arrived: false,
                ..
            }
        ),
        "{error}"
    );
}

/// Each line has Falco's keys, such as `rule`, plus our metadata under `tiercel`.
#[tokio::test]
async fn archived_alerts_round_trip_in_falco_format() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("alerts.jsonl");
    let rejected = notifier(&path)
        .store(&[examples::archived(1), examples::archived(2)])
        .await
        .unwrap();
    assert_eq!(rejected, []);
    let text = fs::read_to_string(&path).unwrap();
    let lines: Vec<serde_json::Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 2);
    assert_eq!(lines[1]["rule"], "Read sensitive file");
    let expected = serde_json::json!({
        "alert_id": "5Dw8mHX2wYZfADG6WaEB0l-3-1-2",
        "fingerprint": "0000000000000000000000000000feed",
        "received_at": "2026-11-23T10:33:53.500Z",
        "log_index": 7,
        "log_offset": 2,
        "duplicates": 0,
        "outcome": "no_route",
        "sender": {"kind": "agent", "name": "web-1"},
    });
    assert_eq!(lines[1]["tiercel"], expected);
    assert_eq!(
        crate::ArchiveAlert::from_json(text.lines().last().unwrap()).unwrap(),
        examples::archived(2)
    );
}
