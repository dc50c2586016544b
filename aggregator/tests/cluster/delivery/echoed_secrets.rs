//! Checks that only admins can read a receiver's response, which may echo its secrets.

use std::fs;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::{Value, json};
use tiercel_health::Check;
use tiercel_tls::ClientRole;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::agent::{Agent, BatchResponse};
use crate::api::{client, serve};
use crate::harness::{Harness, run, wait_until};

const SECRET: &str = "hunter2";

/// Precedes each echo, so that the test finds it no matter how the secret is encoded.
const ECHO: &str = "ECHOED";

/// Starts an HTTP server that echoes the URL and the credentials, and returns its URL. The first
/// path segment selects the status code.
async fn serve_http_echo() -> String {
    let echo = async |uri: Uri, headers: HeaderMap| {
        let status: StatusCode = uri.path().split('/').nth(1).unwrap().parse().unwrap();
        let error = format!("{ECHO} {uri} {:?}", headers.get("authorization"));
        (status, json!({"ok": false, "error": error}).to_string())
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(echo)).into_future());
    url
}

/// Starts a Redis server that echoes the first command in an error, and returns its address.
async fn serve_redis_echo() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut command = Vec::with_capacity(1024);
            drop(stream.read_buf(&mut command).await);
            let reply = format!("-ERR {ECHO} {}\r\n", command.escape_ascii());
            drop(stream.write_all(reply.as_bytes()).await);
        }
    });
    address
}

/// Starts a member whose receivers all fail with an echo.
async fn start_member() -> Harness {
    let mut harness = Harness::new(1);
    harness.has_history = true;

    let secrets = harness.config_file(1).with_extension("secrets");
    let password_file = secrets.join("password");
    fs::create_dir(&secrets).unwrap();
    fs::write(&password_file, SECRET).unwrap();

    let url = serve_http_echo().await;
    let http = |status: u16| {
        json!({
            "url": format!("{url}/{status}/{SECRET}?key={SECRET}"),
            "basic_auth": {"username": "tiercel", "password_file": password_file},
        })
    };
    let redis = json!({"address": serve_redis_echo().await, "password_file": password_file});
    let shared = json!({
        "route": {
            "receiver": "hook",
            "routes": [{"receiver": "chat", "continue": true}, {"receiver": "hook"}],
        },
        "receivers": [
            {"name": "hook", "webhook": http(401)},
            {"name": "chat", "slack": http(200)},
            {"name": "logs", "mode": "archive", "webhook": http(400)},
            {"name": "stream", "mode": "archive", "redis": redis},
        ],
    });
    let shared_file = harness.config_file(1).with_extension("shared.yaml");
    fs::write(&shared_file, shared.to_string()).unwrap();

    let local = json!({
        "data_dir": harness.data_dir(1),
        "directories": {"secrets": [secrets]},
        "tls": {"ca_file": "a", "cert_file": "b", "key_file": "c"},
        "cluster": {"config_file": shared_file},
    });
    fs::write(harness.config_file(1), local.to_string()).unwrap();

    harness.start_with_file(1).await;
    harness.settle().await;
    let has_config = || (harness.member(1).config().status().version > 0).then_some(());
    wait_until("the configuration", has_config).await;
    harness
}

#[test]
fn only_admins_see_what_a_receiver_echoes() {
    run(async {
        let harness = start_member().await;
        let cluster = &harness.member(1).cluster;
        let url = format!("{}/api/v1", serve(&harness, 1));

        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
        wait_until("every receiver to fail", || {
            let checks = cluster.components().checks();
            let failed = checks
                .iter()
                .filter(|check| check.id.is(Check::Receiver) && !check.reason.is_empty());
            let stored_errors = cluster.read(|state| state.last_errors().len());
            (failed.count() == 4 && stored_errors == 2).then_some(())
        })
        .await;

        // A viewer gets our own words and the status code.
        let viewer = client(&harness, ClientRole::Viewer, "viewer");
        let get = async |path: &str| {
            let response = viewer.get(format!("{url}/{path}")).send().await.unwrap();
            response.error_for_status().unwrap().text().await.unwrap()
        };
        let receivers = get("receivers").await;
        for summary in [
            "returned 401 Unauthorized; see the aggregator's log",
            "returned 400 Bad Request; see the aggregator's log",
            "reported an error; see the aggregator's log",
            "the request failed; see the aggregator's log",
        ] {
            assert!(receivers.contains(summary), "{summary}: {receivers}");
        }
        for path in [
            "alerts",
            "audit",
            "cluster/doctor",
            "dead-letters",
            "findings",
            "notifications",
            "receivers",
            "status",
        ] {
            let text = get(path).await;
            assert!(!text.contains(ECHO) && !text.contains(SECRET), "{text}");
        }

        // Analysts can test a receiver too, but only admins get its response.
        for (role, name) in [(ClientRole::Analyst, "ada"), (ClientRole::Admin, "root")] {
            let request = client(&harness, role, name).post(format!("{url}/receivers/hook/test"));
            let response = request.json(&json!({})).send().await.unwrap();
            let test: Value = response.json().await.unwrap();
            let error = test["members"][0]["error"].as_str().unwrap();
            assert!(error.contains("returned 401 Unauthorized"), "{error}");
            assert_eq!(error.contains(SECRET), role == ClientRole::Admin, "{error}");
        }
    });
}
