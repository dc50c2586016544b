//! Tests for listing, resending and discarding dead letters.

use tiercel_state::{ArchiveCursor, ArchivedBatch};

use super::*;

/// Starts a server with two dead letters. One is notification 1 for the `audit` receiver,
/// dead-lettered by a restore from backup. The other is an alert rejected by the `logs` archive,
/// which is no longer configured.
fn server() -> TestServer {
    let server = TestServer::with_alerts(1);
    server.cluster.admit(1);
    let batch = ArchivedBatch {
        removed_through: 0,
        receiver: "logs".into(),
        after: None,
        through: ArchiveCursor::default(),
        archived: 0,
        rejected: vec![testing::alert_id(1)],
    };

    let mut state = server.cluster.state.lock().unwrap();
    state.move_pending_to_dead_letters();
    state.apply(Command::AdvanceArchive { at: NOW, batch });
    drop(state);
    server
}

pub(super) async fn post(server: &TestServer, action: &str, body: Value) -> (StatusCode, Value) {
    let url = format!("{}/api/v1/dead-letters/{action}", server.url);
    fetch_json(server.admin().post(url).json(&body)).await
}

async fn listed_receivers(server: &TestServer, query: &str) -> Vec<Value> {
    let (_, list) = server.get(&format!("/api/v1/dead-letters?{query}")).await;
    let dead_letters = list["dead_letters"].as_array().unwrap();
    dead_letters
        .iter()
        .map(|dead_letter| dead_letter["receiver"].clone())
        .collect()
}

#[tokio::test]
async fn lists_notifications_and_archive_alerts_together() {
    let server = server();

    assert_eq!(listed_receivers(&server, "").await, ["audit", "logs"]);
    assert_eq!(
        listed_receivers(&server, "reason=restored").await,
        ["audit"]
    );
    assert_eq!(listed_receivers(&server, "receiver=logs").await, ["logs"]);
    assert_eq!(server.get("/api/v1/notifications").await.1["total"], 0);
}

#[tokio::test]
async fn failed_resend_keeps_dead_letter_and_does_not_block_others() {
    let server = server();

    let (_, response) = post(&server, "resend", json!({"all": true})).await;

    assert_eq!(
        response["error"]["message"],
        "resent 1 of 2: archive `logs` is unavailable or no longer configured"
    );
    assert_eq!(listed_receivers(&server, "").await, ["logs"]);
    assert_eq!(server.get("/api/v1/notifications").await.1["total"], 1);
}

#[tokio::test]
async fn discard_removes_only_the_selection_and_is_audited() {
    let server = server();

    let (_, response) = post(&server, "discard", json!({"ids": ["1"]})).await;
    assert_eq!(response, json!({"discarded": 1}));
    assert_eq!(listed_receivers(&server, "").await, ["logs"]);

    let alert_id = testing::alert_id(1).to_string();
    post(&server, "discard", json!({"ids": [alert_id]})).await;
    assert!(listed_receivers(&server, "").await.is_empty());

    let (_, audit) = server.get("/api/v1/audit?author=admin").await;
    assert_eq!(audit["entries"][0]["action"], "discard dead letters");
    assert!(
        audit["entries"][0].to_string().contains(&alert_id),
        "{audit}"
    );
    assert_eq!(server.get("/api/v1/notifications").await.1["total"], 0);
}

#[tokio::test]
async fn invalid_selection_changes_nothing() {
    let server = server();

    for action in ["resend", "discard"] {
        for (selection, expected) in [
            (json!({}), StatusCode::BAD_REQUEST),
            (json!({"reason": "lost"}), StatusCode::BAD_REQUEST),
            (json!({"ids": ["1", "7"]}), StatusCode::NOT_FOUND),
            (json!({"receiver": "adit"}), StatusCode::NOT_FOUND),
        ] {
            let (status, response) = post(&server, action, selection).await;
            assert_eq!(status, expected, "{action}: {response}");
        }
    }
    assert_eq!(listed_receivers(&server, "").await, ["audit", "logs"]);
}
