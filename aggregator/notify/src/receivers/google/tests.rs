//! Tests for Google Cloud authentication, Cloud Storage and Pub/Sub.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use flate2::read::GzDecoder;
use ring::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};
use tiercel_http_client::{HttpClient, HttpOptions, Method};
use tiercel_http_server::Json;

use super::client::TokenSource;
use crate::message::percent_encode;
use crate::testing::{Server, environment, free_port};
use crate::{DeliveryError, examples, testing};

const PUBSUB_EMULATOR: &str =
    "/usr/lib/google-cloud-sdk/platform/pubsub-emulator/bin/cloud-pubsub-emulator";

async fn send_request(client: &HttpClient, method: Method, url: String, body: Value) -> Vec<u8> {
    let request = client.request(method, url.parse().unwrap());
    client
        .send(if body.is_null() {
            request
        } else {
            request.json(&body)
        })
        .await
        .unwrap()
        .bytes()
        .await
        .unwrap()
        .to_vec()
}

/// Writes a service account key file and starts a token server for it.
fn mock_service_account(key_file: &Path) {
    let key_path = key_file.with_extension("pem");
    let openssl = Command::new("openssl")
        .args(["genpkey", "-quiet", "-algorithm", "RSA", "-out"])
        .arg(&key_path)
        .status();
    assert!(openssl.unwrap().success());
    let pem = fs::read_to_string(&key_path).unwrap();
    let der: String = pem
        .lines()
        .filter(|line| !line.starts_with("---"))
        .collect();
    let public_key = RsaKeyPair::from_pkcs8(&STANDARD.decode(der).unwrap())
        .unwrap()
        .public_key()
        .as_ref()
        .to_vec();

    // The request carries a JWT (`header.claims.signature`), which must be signed with the key
    // above.
    let url = testing::serve(0, move |_, body| {
        let assertion = body.rsplit_once("&assertion=").unwrap().1;
        let (signing_input, signature) = assertion.rsplit_once('.').unwrap();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, &public_key)
            .verify(signing_input.as_bytes(), &signature)
            .unwrap();
        let claims = URL_SAFE_NO_PAD
            .decode(signing_input.split_once('.').unwrap().1)
            .unwrap();
        let claims: Value = serde_json::from_slice(&claims).unwrap();
        assert_eq!(claims["iss"], "alerts@project.iam.gserviceaccount.com");

        // Requests with an audience get the ID token `for-AUDIENCE`.
        let id_token = claims["target_audience"]
            .as_str()
            .map(|audience| format!("for-{audience}"));
        let token = json!({"access_token": "token", "id_token": id_token, "expires_in": 3600, "token_type": "Bearer"});
        Json(token).into_response()
    });
    let account = json!({
        "type": "service_account", "client_email": "alerts@project.iam.gserviceaccount.com", "private_key_id": "1",
        "private_key": pem, "token_uri": format!("{url}/token"),
    });
    fs::write(key_file, account.to_string()).unwrap();
}

#[tokio::test]
async fn caches_access_token_until_near_expiry() {
    if !tiercel_skip::has_program("openssl") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let key_file = directory.path().join("account.json");

    mock_service_account(&key_file);

    // The metadata server issues a new token for each request. A one-hour token is reused, but a
    // 60-second token is not.
    for (expires_in, is_cached) in [(3600, true), (60, false)] {
        let url = testing::serve(0, move |request, _| {
            assert_eq!(
                request.uri.path(),
                "/computeMetadata/v1/instance/service-accounts/default/token"
            );
            assert_eq!(request.headers.get("metadata-flavor").unwrap(), "Google");
            Json(json!({"access_token": uuid::Uuid::new_v4(), "expires_in": expires_in}))
                .into_response()
        });
        let host = ("GCE_METADATA_HOST", url.trim_start_matches("http://"));
        let metadata_source = TokenSource::new(environment(&[host]), None).unwrap();
        assert_eq!(
            metadata_source.get().await.unwrap() == metadata_source.get().await.unwrap(),
            is_cached
        );

        // A key file takes precedence over the metadata server.
        let variable = ("GOOGLE_APPLICATION_CREDENTIALS", key_file.to_str().unwrap());
        assert_eq!(
            TokenSource::new(environment(&[host, variable]), None)
                .unwrap()
                .get()
                .await
                .unwrap(),
            "token"
        );
    }
}

/// Follows https://google.aip.dev/auth/4117.
#[tokio::test]
async fn exchanges_workload_token() {
    // The server issues an access token only in exchange for the workload token `pod-token`.
    let url = testing::serve(0, |_, body| {
        if body.contains("token-exchange") && body.contains("pod-token") {
            return Json(json!({"access_token": "federated", "expires_in": 3600})).into_response();
        }
        (
            StatusCode::BAD_REQUEST,
            Json(json!({"error": "invalid_grant"})),
        )
            .into_response()
    });
    let directory = tempfile::tempdir().unwrap();
    let [token_file, config_file] =
        ["token", "configuration"].map(|name| directory.path().join(name));
    let account = json!({
        "type": "external_account", "token_url": format!("{url}/v1/token"), "credential_source": {"file": token_file},
        "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/pool/providers/cluster",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
    });
    fs::write(&config_file, account.to_string()).unwrap();
    let source = TokenSource::new(environment(&[]), Some(config_file)).unwrap();
    let error = async || format!("{:#}", source.get().await.unwrap_err());

    // Try a missing token file, then a rejected token, then a valid one.
    assert!(
        error()
            .await
            .contains(&format!("failed to read {}", token_file.display())),
        "{}",
        error().await
    );
    fs::write(&token_file, "expired").unwrap();
    assert!(
        error()
            .await
            .contains(r#"400 Bad Request: {"error":"invalid_grant"}"#),
        "{}",
        error().await
    );
    fs::write(&token_file, "pod-token").unwrap();
    assert_eq!(source.get().await.unwrap(), "federated");
}

#[tokio::test]
async fn key_file_errors_do_not_leak_key() {
    if !tiercel_skip::has_program("openssl") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("account.json");

    mock_service_account(&path);
    let valid: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();

    // Each case corrupts one field of the valid file. `SECRET` must not appear in the error.
    for (key, value, expected) in [
        (
            "type",
            "SECRET",
            "account.json: expected JSON of type service_account or external_account",
        ),
        (
            "private_key",
            "SECRET",
            "account.json: private_key is not an RSA key",
        ),
        (
            "token_uri",
            "http://127.0.0.1:1",
            "to http://127.0.0.1:1: Connection refused (os error 111)",
        ),
    ] {
        let mut account = valid.clone();
        account[key] = value.into();
        fs::write(&path, account.to_string()).unwrap();
        let token = async {
            TokenSource::new(environment(&[]), Some(path.clone()))?
                .get()
                .await
        };
        let error = format!("{:#}", token.await.unwrap_err());
        assert!(
            error.ends_with(expected) && !error.contains("SECRET"),
            "{error}"
        );
    }
}

/// Tests `gcp_storage` against an emulator (gcp-storage-emulator).
#[tokio::test]
async fn stores_each_batch_once_with_server() {
    if !tiercel_skip::has_program("openssl") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let key_file = directory.path().join("account.json");
    mock_service_account(&key_file);
    let port = free_port();

    // The emulator doesn't support TLS, so put a TLS-terminating proxy in front of it.
    let HttpOptions {
        ca_file, proxy_url, ..
    } = testing::proxy_with_tls(directory.path(), "storage.googleapis.com", port).await;
    let options = json!({
        "proxy_url": proxy_url, "ca_file": ca_file, "credentials_file": key_file, "bucket": "alerts", "prefix": "a b",
    });
    let archive = testing::archive_from_json("gcp_storage", &options);
    let alerts = [1, 2].map(examples::archived);

    // The emulator isn't running yet.
    let error = archive.store(&alerts).await.unwrap_err();
    assert!(
        matches!(
            error,
            DeliveryError::Retryable {
                may_have_arrived: false,
                ..
            }
        ),
        "{error:?}"
    );

    // The emulator is running, but the bucket doesn't exist yet.
    let arguments = [
        "start",
        "--host",
        "127.0.0.1",
        "--in-memory",
        "--quiet",
        "--port",
        &port.to_string(),
    ];
    let Some(_server) = Server::start("gcp-storage-emulator", arguments, port) else {
        return;
    };
    let error = archive.store(&alerts).await.unwrap_err();
    assert!(
        matches!(error, DeliveryError::Retryable { .. }),
        "{error:?}"
    );

    // Create the bucket and store the batch. Then store it again through a second archive, as a new
    // leader would.
    let url = format!("http://127.0.0.1:{port}");
    let client = HttpOptions {
        url: Some(url.clone()),
        ..HttpOptions::default()
    }
    .client(&[])
    .unwrap();
    send_request(
        &client,
        Method::POST,
        format!("{url}/storage/v1/b?project=p"),
        json!({"name": "alerts"}),
    )
    .await;
    assert_eq!(archive.store(&alerts).await.unwrap(), []);
    assert_eq!(
        testing::archive_from_json("gcp_storage", &options)
            .store(&alerts)
            .await
            .unwrap(),
        []
    );

    // Both alerts are in one object, whose name is the prefix plus the first alert's date, hour and
    // ID.
    let objects = send_request(
        &client,
        Method::GET,
        format!("{url}/storage/v1/b/alerts/o"),
        Value::Null,
    )
    .await;
    let objects: Value = serde_json::from_slice(&objects).unwrap();
    assert_eq!(objects["items"].as_array().unwrap().len(), 1);
    let name = objects["items"][0]["name"].as_str().unwrap();
    assert_eq!(
        name,
        "a b/2026/11/23/10/5Dw8mHX2wYZfADG6WaEB0l-3-1-1.json.gz"
    );
    let name = percent_encode(name);
    let object = send_request(
        &client,
        Method::GET,
        format!("{url}/storage/v1/b/alerts/o/{name}?alt=media"),
        Value::Null,
    )
    .await;
    let mut text = String::new();
    GzDecoder::new(&*object).read_to_string(&mut text).unwrap();
    assert_eq!(
        text.lines().collect::<Vec<_>>(),
        alerts.each_ref().map(tiercel_state::ArchiveAlert::to_json)
    );
}

/// CI doesn't install Google's emulator, so the receiver reference doesn't count this test.
#[tokio::test]
async fn topic_gets_each_alert_once_with_server() {
    if !Path::new(PUBSUB_EMULATOR).exists() {
        return tiercel_skip::skip(format!(
            "{PUBSUB_EMULATOR} does not exist; install the google-cloud-cli-pubsub-emulator \
             package"
        ));
    }
    let port = free_port();
    let url = format!("http://127.0.0.1:{port}");
    let _server = Server::start(
        PUBSUB_EMULATOR,
        ["--host=127.0.0.1".to_owned(), format!("--port={port}")],
        port,
    );
    let options = json!({"url": url, "project_id": "p", "topic": "alerts", "timeout": "60s"});
    let archive = testing::archive_from_json("gcp_pubsub", &options);
    let alerts = [1, 2, 3].map(examples::archived);

    // The topic does not exist yet.
    let error = archive.store(&alerts).await.unwrap_err();
    assert!(
        matches!(error, DeliveryError::Retryable { .. }),
        "{error:?}"
    );

    // Create the topic and a subscription, then store the same batch twice.
    let client = HttpOptions {
        url: Some(url.clone()),
        timeout: Some("60s".to_owned()),
        ..HttpOptions::default()
    }
    .client(&[])
    .unwrap();
    let (topic, subscription) = (
        "projects/p/topics/alerts",
        format!("{url}/v1/projects/p/subscriptions/archive"),
    );
    send_request(&client, Method::PUT, format!("{url}/v1/{topic}"), json!({})).await;
    send_request(
        &client,
        Method::PUT,
        subscription.clone(),
        json!({"topic": topic}),
    )
    .await;
    assert_eq!(archive.store(&alerts).await.unwrap(), []);
    assert_eq!(archive.store(&alerts).await.unwrap(), []);

    // The subscription receives each alert once, with its ID as an attribute.
    let pulled = send_request(
        &client,
        Method::POST,
        format!("{subscription}:pull"),
        json!({"maxMessages": 100}),
    )
    .await;
    let pulled: Value = serde_json::from_slice(&pulled).unwrap();
    let messages = pulled["receivedMessages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|received| {
            let data = STANDARD
                .decode(received["message"]["data"].as_str().unwrap())
                .unwrap();
            (
                received["message"]["attributes"]["id"]
                    .as_str()
                    .unwrap()
                    .to_owned(),
                String::from_utf8(data).unwrap(),
            )
        });
    let mut messages: Vec<_> = messages.collect();
    messages.sort();
    let expected = alerts
        .each_ref()
        .map(|alert| (alert.alert_id.to_string(), alert.to_json()));
    assert_eq!(messages, expected);
}

/// Follows https://google.aip.dev/auth/4116.
#[tokio::test]
async fn loads_id_token_from_each_credential_source() {
    if !tiercel_skip::has_program("openssl") {
        return;
    }

    // One server mocks the webhook (`/alerts`), both steps of the workload token exchange, and the
    // metadata server. The webhook requires an ID token whose audience is the webhook's URL. Mock
    // ID tokens have the form `for-AUDIENCE`.
    let url = testing::serve(0, |request, body| {
        let header = |name| {
            request
                .headers
                .get(name)
                .map_or("", |value| value.to_str().unwrap())
        };
        let webhook_url = format!("http://{}/alerts", header("host"));
        match (request.uri.path(), header("authorization")) {
            ("/alerts", token) if token == format!("Bearer for-{webhook_url}") => {
                StatusCode::OK.into_response()
            }
            ("/v1/token", "") => {
                Json(json!({"access_token": "federated", "expires_in": 3600})).into_response()
            }
            ("/v1/alerts:generateIdToken", "Bearer federated") => {
                let audience = serde_json::from_str::<Value>(body).unwrap()["audience"].take();
                Json(json!({"token": format!("for-{}", audience.as_str().unwrap())}))
                    .into_response()
            }
            ("/computeMetadata/v1/instance/service-accounts/default/identity", "") => format!(
                "{} {}",
                header("metadata-flavor"),
                request.uri.query().unwrap_or_default()
            )
            .into_response(),
            _ => StatusCode::FORBIDDEN.into_response(),
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let [key_file, workload_config_file] =
        ["account.json", "workload.json"].map(|name| directory.path().join(name));

    mock_service_account(&key_file);

    // The server accepts any workload token, so any non-empty file works as the source.
    let account = json!({
        "type": "external_account", "token_url": format!("{url}/v1/token"), "credential_source": {"file": "/proc/self/comm"},
        "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/pool/providers/cluster",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "service_account_impersonation_url": format!("{url}/v1/alerts:generateAccessToken"),
    });
    fs::write(&workload_config_file, account.to_string()).unwrap();

    // Both a key file and a workload identity can authenticate to the webhook.
    for file in [key_file, workload_config_file] {
        let options = format!(
            "url: '{url}/alerts?a=b', google_id_token: {{credentials_file: {}}}",
            file.display()
        );
        testing::store_examples(&*testing::archive("webhook", &options), [1])
            .await
            .unwrap();
    }

    // The mock metadata server echoes the header and query string as the token.
    let metadata_source = TokenSource::new(
        environment(&[("GCE_METADATA_HOST", url.trim_start_matches("http://"))]),
        None,
    );
    let tokens = super::IdTokenSource::new(metadata_source.unwrap(), "https://a".to_owned());
    assert_eq!(
        tokens.get().await.unwrap(),
        "Google audience=https%3A%2F%2Fa"
    );
}
