//! Tests against a mock of the documented indexer acknowledgment API.

use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde_json::{Value, json};
use tiercel_http_server::Json;

use crate::testing::{archive, serve, store_examples};

#[tokio::test]
async fn waits_for_indexer_ack() {
    // Responses to ack polls, popped from the end: first the error that a restarted server returns
    // (`None`), then "not yet indexed", then "indexed".
    let responses = Arc::new(Mutex::new(vec![Some(true), Some(false), None]));
    let remaining = responses.clone();
    let url = serve(0, move |request, body| {
        let header = |name| request.headers.get(name).unwrap().to_str().unwrap();
        assert_eq!(header("authorization"), "Splunk secret");
        header("x-splunk-request-channel")
            .parse::<uuid::Uuid>()
            .unwrap();
        let body: Value = serde_json::from_str(body).unwrap();

        // Each batch carries the example alert's timestamp and host, and gets ack ID 7. Any other
        // request must be a poll for that ID.
        if request.uri.path() == "/splunk/services/collector" {
            assert_eq!(
                json!([body["time"], body["host"], body["index"]]),
                json!([1_795_430_033.419, "web-1", "soc"])
            );
            return Json(json!({"text": "Success", "code": 0, "ackId": 7})).into_response();
        }
        assert_eq!(
            (request.uri.path(), body),
            ("/splunk/services/collector/ack", json!({"acks": [7]}))
        );
        match responses.lock().unwrap().pop().unwrap() {
            Some(is_indexed) => Json(json!({"acks": {"7": is_indexed}})).into_response(),
            None => (
                StatusCode::BAD_REQUEST,
                Json(json!({"text": "Invalid data channel", "code": 11})),
            )
                .into_response(),
        }
    });
    let token_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token_file, "secret").unwrap();
    let options = format!(
        "url: {url}/splunk/services/collector, index: soc, token_file: {}",
        token_file.path().display()
    );
    let archive = archive("splunk", &options);

    // The first attempt fails on the restarted server's error. The second polls until the batch is
    // indexed.
    assert!(
        store_examples(&*archive, [1])
            .await
            .unwrap_err()
            .contains("Invalid data channel")
    );
    store_examples(&*archive, [1]).await.unwrap();
    assert_eq!(*remaining.lock().unwrap(), []);
}
