//! Against a server that requires indexer acknowledgement as the API describes it.

use std::sync::{Arc, Mutex};

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde_json::{Value, json};

use crate::testing::{archive, serve, store};

#[tokio::test]
async fn batch_is_stored_when_the_indexer_has_confirmed_it() {
    // The server answers the queries for an ack from the end of this list: it has restarted
    // (`None`), the batch is not indexed yet, and the batch is indexed.
    let answers = Arc::new(Mutex::new(vec![Some(true), Some(false), None]));
    let remaining = answers.clone();
    let url = serve(0, move |request, body| {
        let header = |name| request.headers.get(name).unwrap().to_str().unwrap();
        assert_eq!(header("authorization"), "Splunk secret");
        header("x-splunk-request-channel")
            .parse::<uuid::Uuid>()
            .unwrap();
        let body: Value = serde_json::from_str(body).unwrap();

        // A batch has the time and the host of the example alert, and gets the ack ID 7. Every
        // other request must ask whether the batch with that ID is indexed.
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
        match answers.lock().unwrap().pop().unwrap() {
            Some(is_indexed) => Json(json!({"acks": {"7": is_indexed}})).into_response(),
            None => (
                StatusCode::BAD_REQUEST,
                Json(json!({"text": "Invalid data channel", "code": 11})),
            )
                .into_response(),
        }
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "secret").unwrap();
    let options = format!(
        "url: {url}/splunk/services/collector, index: soc, token_file: {}",
        token.path().display()
    );
    let archive = archive("splunk", &options);

    // The first attempt fails because of the restart. The second one asks until the batch is
    // indexed.
    assert!(
        store(&*archive, [1])
            .await
            .unwrap_err()
            .contains("Invalid data channel")
    );
    store(&*archive, [1]).await.unwrap();
    assert_eq!(*remaining.lock().unwrap(), []);
}
