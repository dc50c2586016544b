//! Tests against a real OpenSearch server and a mock Elasticsearch server that can inject errors.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::IntoResponse as _;
use serde_json::{Value, json};
use tiercel_alert::{Alert, FieldValue, Timestamp};
use tiercel_http_server::Json;
use tiercel_state::ArchiveAlert;

use crate::testing::{Server, archive, free_port};
use crate::{DeliveryError, examples, testing};

#[derive(Debug, Default)]
struct MockState {
    authorization: Option<String>,
    templates: BTreeMap<String, Value>,
    /// The stored documents, by index and ID.
    documents: BTreeMap<(String, String), Value>,
    /// Errors (status, type and reason) to inject into upcoming attempts, by alert ID.
    errors: BTreeMap<String, VecDeque<(u16, &'static str, &'static str)>>,
    alerts_per_request: Vec<usize>,
}

type SharedState = Arc<Mutex<MockState>>;

impl MockState {
    /// Returns the status and body that Elasticsearch would respond with.
    fn respond(&mut self, request: &Parts, body: &str) -> (u16, Value) {
        let header = |name: &str| {
            request
                .headers
                .get(name)
                .map(|value| value.to_str().unwrap().to_owned())
        };
        if self.authorization.is_some() && header("authorization") != self.authorization {
            return error(401, "security_exception", "unable to authenticate");
        }
        let content_type = header("content-type").unwrap_or_default();
        let path: Vec<&str> = request.uri.path().split('/').skip(1).collect();
        match (request.method.as_str(), &*path) {
            // Report no existing templates or indices. The OpenSearch test covers those cases.
            ("GET", ["_index_template" | "_template"] | [_, "_settings"]) => (200, json!({})),
            ("POST", ["_index_template", name]) if content_type == "application/json" => {
                let template: Value = serde_json::from_str(body).unwrap();
                let object_type =
                    &template["template"]["mappings"]["properties"]["output_fields"]["type"];
                if object_type != "flattened" {
                    let reason = format!(
                        "No handler for type [{object_type}] declared on field [output_fields]"
                    );
                    return error(400, "mapper_parsing_exception", &reason);
                }
                self.templates.insert((*name).to_owned(), template);
                (200, json!({"acknowledged": true}))
            }
            ("POST", ["_bulk"]) if content_type == "application/x-ndjson" => self.bulk(body),
            _ => error(405, "illegal_argument_exception", "unexpected request"),
        }
    }

    /// Handles a bulk request, which has an action line and a document line per alert. Each alert
    /// is stored unless it has an injected error or already exists.
    fn bulk(&mut self, body: &str) -> (u16, Value) {
        if !body.ends_with('\n') {
            return error(
                400,
                "illegal_argument_exception",
                "The bulk request must be terminated by a newline [\\n]",
            );
        }
        let lines: Vec<Value> = body
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        self.alerts_per_request.push(lines.len() / 2);
        let items = lines.chunks(2).map(|lines| {
            let [action, document] = lines else { panic!("action has no document") };
            let [index, id] = ["_index", "_id"].map(|key| action["create"][key].as_str().unwrap().to_owned());
            let failure = self.errors.get_mut(&id).and_then(VecDeque::pop_front);
            let result = match failure {
                Some((status, kind, reason)) => {
                    let cause = json!({"type": "cause", "reason": "details"});
                    json!({"status": status, "error": {"type": kind, "reason": reason, "caused_by": cause}})
                }
                None if self.documents.contains_key(&(index.clone(), id.clone())) => {
                    let error =
                        json!({"type": "version_conflict_engine_exception", "reason": "document already exists"});
                    json!({"status": 409, "error": error})
                }
                None => {
                    self.documents.insert((index, id), document.clone());
                    json!({"status": 201, "result": "created"})
                }
            };
            json!({"create": result})
        });
        let items: Vec<Value> = items.collect();
        (200, json!({"took": 1, "errors": true, "items": items}))
    }
}

fn error(status: u16, kind: &str, reason: &str) -> (u16, Value) {
    (
        status,
        json!({"error": {"type": kind, "reason": reason}, "status": status}),
    )
}

fn serve(port: u16, state: &SharedState) -> String {
    let state = state.clone();
    testing::serve(port, move |request, body| {
        let (status, body) = state.lock().unwrap().respond(request, body);
        (StatusCode::from_u16(status).unwrap(), Json(body)).into_response()
    })
}

/// Starts a mock server. Returns the receiver options for it and its shared state.
fn start_mock(state: MockState) -> (String, SharedState) {
    let state = Arc::new(Mutex::new(state));
    (format!("url: {}", serve(0, &state)), state)
}

fn id(sequence: u64) -> String {
    examples::archived(sequence).alert_id.to_string()
}

#[tokio::test]
async fn stores_retried_batch_once_in_daily_indices() {
    let (url, state) = start_mock(MockState::default());

    // Alert 1 is from 2026-11-23. Move alert 2 to 1970-01-01, then send the batch twice.
    let mut alerts = [examples::archived(1), examples::archived(2)];
    alerts[1].alert = Arc::new(Alert {
        time: Timestamp(1_000_000_000),
        ..Alert::clone(&alerts[1].alert)
    });
    let archive = archive("elasticsearch", &url);
    for _ in 0..2 {
        assert_eq!(archive.store(&alerts).await.unwrap(), []);
    }

    // Each alert is stored once, in the index for its date.
    let state = state.lock().unwrap();
    let stored: Vec<_> = state
        .documents
        .iter()
        .map(|((index, id), alert)| (&**index, id.clone(), alert))
        .collect();
    let [(old_index, old_id, _), (new_index, new_id, alert)] = &stored[..] else {
        panic!("{stored:?}")
    };
    assert_eq!(
        (*old_index, old_id, *new_index, new_id),
        ("falco-1970.01.01", &id(2), "falco-2026.11.23", &id(1))
    );
    assert_eq!(alert["@timestamp"], alert["time"]);
    assert_eq!(alert["output_fields"]["fd.name"], "/etc/shadow");

    // One template covers all daily indices.
    let [(name, template)] = &state.templates.iter().collect::<Vec<_>>()[..] else {
        panic!("expected exactly one template")
    };
    assert_eq!(
        (&***name, &template["index_patterns"]),
        ("tiercel-falco", &json!(["falco-*"]))
    );
}

#[tokio::test]
async fn retries_only_transient_failures() {
    // Alert 1 hits two transient errors and alert 4 hits one. Alert 2 is invalid, and alert 3
    // succeeds.
    let busy = (429, "es_rejected_execution_exception", "queue is full");
    let errors = [
        (
            id(1),
            [
                busy,
                (
                    503,
                    "unavailable_shards_exception",
                    "primary shard is not active",
                ),
            ]
            .into(),
        ),
        (
            id(2),
            [(
                400,
                "document_parsing_exception",
                "failed to parse field [time]",
            )]
            .into(),
        ),
        (id(4), [busy].into()),
    ];
    let (url, state) = start_mock(MockState {
        errors: errors.into(),
        ..MockState::default()
    });

    // Only alert 2 is rejected. The mock appends `cause: details` to every error.
    let alerts = [1, 2, 3, 4].map(examples::archived);
    let rejected = archive("elasticsearch", &url).store(&alerts).await.unwrap();
    let [rejected] = &rejected[..] else {
        panic!("{rejected:?}")
    };
    let reason = "document_parsing_exception: failed to parse field [time]: cause: details";
    assert_eq!((&rejected.alert_id, &*rejected.reason), (&id(2), reason));

    // Three alerts are stored. The requests carried all four alerts, then 1 and 4, then only 1.
    let state = state.lock().unwrap();
    assert_eq!(
        (state.documents.len(), &*state.alerts_per_request),
        (3, &[4, 2, 1][..])
    );
}

/// None of these errors is caused by the alert itself, so the archive must not reject it.
#[tokio::test]
async fn operator_fixable_errors_are_retryable() {
    let check = async |(status, kind, reason): (u16, &'static str, &'static str)| {
        // `store` makes up to four requests. Fail exactly four, so the first call fails and the
        // second succeeds.
        let errors = [(id(1), [(status, kind, reason); 4].into())].into();
        let (url, state) = start_mock(MockState {
            errors,
            ..MockState::default()
        });
        let archive = archive(
            "elasticsearch",
            &format!("{url}, data_stream: falco, pipeline: enrich"),
        );
        let error = archive.store(&[examples::archived(1)]).await.unwrap_err();
        assert!(
            matches!(error, DeliveryError::Retryable { .. }) && error.to_string().contains(reason),
            "{error}"
        );
        assert_eq!(archive.store(&[examples::archived(1)]).await.unwrap(), []);

        // The `data_stream` option also makes the template a data stream template.
        assert_eq!(
            state.lock().unwrap().templates["tiercel-falco"]["data_stream"],
            json!({})
        );
    };
    let errors = [
        (
            400,
            "illegal_argument_exception",
            "pipeline with id [enrich] does not exist",
        ),
        (
            403,
            "cluster_block_exception",
            "index [falco] blocked by: [FORBIDDEN/12/index read-only]",
        ),
        (404, "index_not_found_exception", "no such index [falco]"),
        (
            429,
            "cluster_block_exception",
            "disk usage exceeded flood-stage watermark",
        ),
    ];
    futures::future::join_all(errors.map(check)).await;
}

#[tokio::test]
async fn outages_and_bad_credentials_are_retryable() {
    let directory = tempfile::tempdir().unwrap();
    let key_file = directory.path().join("key");
    std::fs::write(&key_file, "old\n").unwrap();
    let port = free_port();
    let options = format!(
        "url: http://127.0.0.1:{port}, api_key_file: {}",
        key_file.display()
    );
    let archive = archive("elasticsearch", &options);
    let alerts: [ArchiveAlert; 1] = [examples::archived(1)];
    let assert_retryable = |error: DeliveryError, expected: &str| {
        assert!(
            matches!(error, DeliveryError::Retryable { .. })
                && error.to_string().contains(expected),
            "{error}"
        );
    };

    // Nothing is listening yet.
    assert_retryable(
        archive.store(&alerts).await.unwrap_err(),
        "Connection refused",
    );

    // The server is up but requires the key `new`, which isn't in the file yet.
    let state = MockState {
        authorization: Some("ApiKey new".to_owned()),
        ..MockState::default()
    };
    let state = Arc::new(Mutex::new(state));
    serve(port, &state);
    assert_retryable(
        archive.store(&alerts).await.unwrap_err(),
        "unable to authenticate",
    );
    std::fs::write(&key_file, "new\n").unwrap();
    assert_eq!(archive.store(&alerts).await.unwrap(), []);
    assert_eq!(state.lock().unwrap().documents.len(), 1);
}

/// Tests `elasticsearch` against a real server (OpenSearch).
#[tokio::test]
async fn opensearch_stores_each_alert_once_with_server() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let arguments = [directory.path().display().to_string(), port.to_string()];
    let Some(_server) = Server::start("opensearch", arguments, port) else {
        return;
    };
    let url = format!("http://127.0.0.1:{port}");

    // These fields are hard to index: `container.image` is a prefix of `container.image.tag`, its
    // values have mixed types, and one value exceeds Lucene's term limit.
    let values = [
        FieldValue::Unsigned(1),
        FieldValue::Missing,
        FieldValue::Text("x".repeat(40_000).into()),
    ];
    let alerts = (1..).zip(values).map(|(sequence, value)| {
        let example = examples::archived(sequence);
        let fields = vec![
            ("container.image".into(), value),
            ("container.image.tag".into(), FieldValue::Text("v1".into())),
        ];
        ArchiveAlert {
            alert: Arc::new(Alert {
                fields,
                ..Alert::clone(&example.alert)
            }),
            ..example
        }
    });
    let alerts: Vec<_> = alerts.collect();
    testing::get(format!("{url}/_cluster/health?wait_for_status=yellow"))
        .await
        .unwrap();

    // Sending the batch twice yields three searchable documents, in both an index and a data
    // stream.
    for (option, name) in [("index", "security"), ("data_stream", "alerts")] {
        let archive = archive(
            "elasticsearch",
            &format!("url: {url}, timeout: 60s, {option}: {name}"),
        );
        for _ in 0..2 {
            assert_eq!(archive.store(&alerts).await.unwrap(), []);
        }
        testing::get(format!("{url}/{name}/_refresh"))
            .await
            .unwrap();
        let response = testing::get(format!(
            "{url}/{name}/_count?q=output_fields.container.image.tag:v1"
        ))
        .await
        .unwrap();
        assert!(response.starts_with(r#"{"count":3,"#), "{name}: {response}");

        // The long value is truncated with `…`.
        let stored = testing::get(format!("{url}/{name}/_search")).await.unwrap();
        assert!(
            stored.contains("x…"),
            "{name}: OpenSearch accepted the oversized value"
        );
    }

    // Simulate an operator's existing setup: templates with the `mine` alias for prefixes `a` and
    // `b`, an index for `c`, and a template for `d-audit`.
    let operator_template = |pattern| json!({"index_patterns": [pattern], "priority": 1, "template": {"aliases": {"mine": {}}}});
    let client = tiercel_http_client::HttpOptions {
        url: Some(url.clone()),
        ..Default::default()
    }
    .client(&[])
    .unwrap();
    for (path, body) in [
        ("_index_template/composable", operator_template("a-*")),
        (
            "_template/legacy",
            json!({"index_patterns": ["b-*"], "aliases": {"mine": {}}}),
        ),
        ("c-2026.11.22/_doc", json!({"rule": "yesterday"})),
        ("_index_template/longer", operator_template("d-audit-*")),
    ] {
        client
            .send(client.post_to(client.endpoint_url(path)).json(&body))
            .await
            .unwrap();
    }

    // The operator's templates must remain in effect for `a` and `b`. `c` already has an index, and
    // our `d-*` would conflict with `d-audit-*`. The prefixes that start with `e` or `f` overlap
    // only with our own templates, so they are the only ones that get our template, identified by
    // `flat_object`. The example alert is from 2026-11-23.
    for prefix in ["a", "b", "c", "d", "e", "e-audit", "f-audit", "f"] {
        let archive = archive(
            "elasticsearch",
            &format!("url: {url}, timeout: 60s, index: {prefix}-%Y.%m.%d"),
        );
        assert_eq!(archive.store(&[examples::archived(1)]).await.unwrap(), []);
        let index = testing::get(format!("{url}/{prefix}-2026.11.23"))
            .await
            .unwrap();
        let has_operator_template = index.contains("\"mine\"");
        let has_our_template = index.contains("flat_object");
        assert_eq!(has_operator_template, prefix <= "b", "{prefix}: {index}");
        assert_eq!(has_our_template, prefix >= "e", "{prefix}: {index}");
    }
}
