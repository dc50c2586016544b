//! Every receiver type in every mode, built from the examples in the configuration schema.

use std::io::{self, Write as _};
use std::net::Shutdown;
use std::path::Path;

use axum::body::Bytes;
use axum::http::{Method, StatusCode, Uri};
use futures::{FutureExt as _, StreamExt as _, stream};
use serde_json::{Value, json};
use tempfile::TempDir;
use tiercel_config::{Document, Section};
use tiercel_http_server::Server;
use tiercel_notify::{Notifier as _, Receivers};

use super::member::{Member, listen};

const SCHEMA: &str = include_str!("../../../../deploy/config/shared.schema.json");

/// For the receivers that render before they connect.
const CLOSED_PORT: &str = "127.0.0.1:1";

const AWS_CREDENTIALS: &str = "[default]\naws_access_key_id = id\naws_secret_access_key = secret\n";

pub(super) fn build_all() -> (TempDir, Vec<Receivers>) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("aws"), AWS_CREDENTIALS).unwrap();
    std::fs::write(directory.path().join("secret"), "0123456789abcdef").unwrap();
    let url = serve_http();

    let schema: Value = serde_json::from_str(SCHEMA).unwrap();
    let kinds = schema["properties"]["receivers"]["items"]["properties"]
        .as_object()
        .unwrap();
    let mut all = Vec::new();
    for (kind, schema) in kinds {
        // `stdout` would flood the test's output, and writes the same documents as `file`.
        if schema["examples"].is_null() || kind == "stdout" {
            continue;
        }
        let options = local_options(kind, schema, &url, directory.path());
        let results = ["notify", "archive"].map(|mode| {
            let text = json!([{"name": kind, "mode": mode, kind: options}]).to_string();
            let mut document = Document::parse("receivers.yaml", &text, "RECEIVERS__", []);
            let entries: Vec<Section> = document.read(&document.root()).unwrap();
            let (receivers, _) = tiercel_notify::build(
                &mut document,
                &entries,
                Some("https://example.org"),
                &tiercel_notify::CustomFields::default(),
            );
            document.finish(Some(receivers))
        });
        assert!(results.iter().any(Result::is_ok), "{kind}: {results:?}");
        all.extend(results.into_iter().flatten());
    }
    assert!(all.len() > 50, "found only {} receivers", all.len());
    (directory, all)
}

/// Points a receiver's example options at loopback servers and temporary files.
fn local_options(kind: &str, schema: &Value, url: &str, directory: &Path) -> Value {
    let address = match kind {
        // These render only after the handshake: `AuthenticationOk` and `ReadyForQuery`, or the
        // replies to `AUTH` and `SELECT`.
        "postgresql" => serve_greeting(b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I"),
        "redis" => serve_greeting(b"+OK\r\n+OK\r\n"),
        _ => CLOSED_PORT.to_owned(),
    };

    let mut options = schema["examples"][0].clone();
    let map = options.as_object_mut().unwrap();
    map.retain(|key, _| !["url_file", "tls", "credentials_file"].contains(&key.as_str()));
    for (key, value) in map {
        match key.as_str() {
            "address" | "smarthost" => *value = json!(address),
            "brokers" | "servers" => *value = json!([address]),
            "path" => *value = json!(directory.join("alerts")),
            "basic_auth" => value["password_file"] = json!(directory.join("secret")),
            _ if key.ends_with("_file") => *value = json!(directory.join("secret")),
            _ => {}
        }
    }

    let has_option = |key| schema["properties"].get(key).is_some();
    if has_option("url") {
        options["url"] = json!(url);
    }
    if has_option("region") && has_option("credentials_file") {
        options["credentials_file"] = json!(directory.join("aws"));
    }
    options
}

/// Starts a server that accepts every request, and returns its URL.
fn serve_http() -> String {
    let respond = async |method: Method, uri: Uri, _: Bytes| {
        // `policy_report` creates a report if Kubernetes doesn't have one.
        let is_missing = method == Method::GET && uri.path().starts_with("/apis/");
        (
            if is_missing {
                StatusCode::NOT_FOUND
            } else {
                StatusCode::OK
            },
            "{}",
        )
    };
    let (listener, address) = listen();
    let router = axum::Router::new().fallback(respond);
    let server = Server::new("sink", tiercel_api::LIMITS, router, Default::default());
    server.start(listener.into(), 1).unwrap();
    format!("http://{address}")
}

/// Starts a server that sends only `greeting`, and returns its address.
fn serve_greeting(greeting: &'static [u8]) -> String {
    let (listener, address) = listen();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            drop(stream.write_all(greeting));
            drop(stream.shutdown(Shutdown::Write));
            drop(io::copy(&mut stream, &mut io::sink()));
        }
    });
    address
}

/// Makes one attempt with each receiver. The results don't matter, since the servers aren't real.
pub(super) async fn send_all(all: &[Receivers], member: &Member) {
    let [alerts, activity] = &member.archived().await;
    let mut attempts = Vec::new();
    for receivers in all {
        for (_, archive) in receivers.archives() {
            let feeds = [
                (Some(archive.clone()), alerts),
                (archive.activity(), activity),
            ];
            for (archive, batch) in feeds {
                if let Some(archive) = archive.filter(|_| !batch.is_empty()) {
                    attempts.push(async move { drop(archive.store(batch).await) }.boxed());
                }
            }
        }

        for (name, notifier) in receivers.notifiers() {
            let is_for_people = receivers.is_human_facing(name);
            for notification in &member.notifications {
                if (&*notification.receiver == "people") == is_for_people {
                    attempts.push(notifier.deliver(notification).map(drop).boxed());
                }
            }
        }
    }
    stream::iter(attempts)
        .for_each_concurrent(8, |attempt| attempt)
        .await;
}
