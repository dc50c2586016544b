//! HTTP input tests that use a real socket.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::SystemTime;

use metrics_exporter_prometheus::PrometheusHandle;
use reqwest::{Certificate, Client, Identity, Response, StatusCode};
use rustls::ServerConfig;
use tiercel_aggregator_config::{CustomData, InputAuth, SharedConfig};
use tiercel_alert::Alert;
use tiercel_api::InputStats;
use tiercel_api::testing::{self, FakeCluster};
use tiercel_certs::{Ca, DEFAULT_TRUST_DOMAIN, Request, Validity};
use tiercel_notify::{AlertTemplate, Receivers};
use tiercel_raft::ProposeError;
use tiercel_state::Route;
use tiercel_tls::{HttpsFiles, Role};

use tiercel_tls::Rejections;

use super::body::BODY_BYTES_MAX;
use super::{HttpInput, serve};
use crate::ingest::Parser;
use crate::metrics::Metrics;

struct TestServer {
    url: String,
    cluster: Arc<FakeCluster>,
    client: Client,
    inputs: Arc<InputStats>,
    recorder: PrometheusHandle,
    _history: tempfile::TempDir,
}

impl TestServer {
    fn start() -> Self {
        Self::start_with(None, CustomData::default(), InputAuth::Open)
    }

    /// Starts the HTTP input on a free port, backed by a fake cluster that records the alerts.
    fn start_with(tls: Option<ServerConfig>, custom: CustomData, auth: InputAuth) -> Self {
        let cluster = FakeCluster::new();
        let (directory, history) = testing::history(0);
        let metrics = Metrics::fake(&cluster, history, Receivers::default());
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let mut config = SharedConfig::from(Route::root("audit".into(), Vec::new()));
        config.http_input.custom_data = custom;
        config.http_input.auth = auth;
        let parser = Parser::new(config);
        let inputs = metrics.inputs.clone();
        let recorder = metrics.recorder.clone();
        let input = HttpInput {
            spool: cluster.clone(),
            parser,
            metrics,
            requires_client_certificate: false,
        };
        serve(listener, tls, Rejections::default(), input).unwrap();

        // The client needs a crypto provider. Ignore the error if another test already installed
        // one.
        tiercel_tls::install_provider();
        let client = Client::builder().tls_certs_only([]).build().unwrap();
        Self {
            url,
            cluster,
            client,
            inputs,
            recorder,
            _history: directory,
        }
    }

    fn metric_value(&self, series: &str) -> u64 {
        testing::metric_value(&self.recorder.render(), series)
    }

    fn rejected_alerts(&self, reason: &str) -> u64 {
        let name = "tiercel_aggregator_http_input_alerts_rejected_total";
        self.metric_value(&format!("{name}{{reason=\"{reason}\"}}"))
    }

    async fn post(&self, body: impl Into<reqwest::Body>) -> Response {
        self.client.post(&self.url).body(body).send().await.unwrap()
    }

    async fn get(&self, path: &str) -> (StatusCode, String) {
        let response = self
            .client
            .get(format!("{}{path}", self.url))
            .send()
            .await
            .unwrap();
        (response.status(), response.text().await.unwrap())
    }
}

#[tokio::test]
async fn falco_alert_is_accepted_unchanged() {
    let server = TestServer::start();
    let body = testing::falco_json(1, "web-1");
    let response = server.post(body.clone()).await;
    assert_eq!(
        (response.status(), response.text().await.unwrap().as_str()),
        (StatusCode::OK, "")
    );
    assert_eq!(
        server.cluster.stored_alerts.lock().unwrap()[0].to_falco_json(),
        body
    );
}

#[tokio::test]
async fn password_in_an_alert_is_not_stored() {
    let server = TestServer::start();
    let alert = r#"{"rule": "r", "priority": "Error", "time": "2026-01-02T03:04:05Z",
        "output": "command=curl -u ci:hunter2 x", "output_fields": {"proc.cmdline": "curl -u ci:hunter2 x"}}"#;
    assert_eq!(server.post(alert).await.status(), StatusCode::OK);

    let stored = server.cluster.stored_alerts.lock().unwrap()[0].to_falco_json();
    assert_eq!(stored.matches("curl -u ci:*** x").count(), 2, "{stored}");
}

/// The alert has no team label, so the `team` template falls back to "none". Tags are merged and
/// sorted.
#[tokio::test]
async fn custom_fields_and_tags_are_added_to_each_alert() {
    let fields = [
        ("cluster", "production"),
        ("proc.name", "replaced"),
        ("a", "first"),
    ];
    let template = |source| Arc::new(AlertTemplate::compile(source).unwrap());
    let templates = [
        (
            "team",
            template(
                "{{ output_fields['k8s.ns.labels.team'] or 'none' }} {{ output_fields.cluster }}",
            ),
        ),
        ("title", template("{{ rule }} at {{ priority }}")),
    ];
    let custom = CustomData {
        fields: fields
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        templated_fields: templates
            .map(|(name, template)| (name.into(), template))
            .into(),
        tags: vec!["team-a".into(), "host".into()],
        bracket_replacer: Some("_".to_owned()),
    };
    let server = TestServer::start_with(None, custom, InputAuth::Open);
    let alert = r#"{"rule": "r", "priority": "Error", "time": "2026-01-02T03:04:05Z", "output_fields": {"proc.name": "sh", "proc.aname[2]": "init"}, "tags": ["z", "host"]}"#;
    assert_eq!(server.post(alert).await.status(), StatusCode::OK);
    assert_eq!(server.get("/test").await.0, StatusCode::OK);

    // The custom `proc.name` overrides the alert's value, and brackets in field names are replaced.
    // Test alerts get the custom fields too.
    let stored = server.cluster.stored_alerts.lock().unwrap();
    let documents = stored
        .iter()
        .map(|alert| serde_json::from_str::<serde_json::Value>(&alert.to_falco_json()).unwrap());
    let [posted, test] = documents.collect::<Vec<_>>().try_into().unwrap();
    let fields = r#"{"a":"first","cluster":"production","proc.aname_2":"init","proc.name":"replaced","team":"none production","title":"r at Error"}"#;
    assert_eq!(posted["output_fields"].to_string(), fields);
    assert_eq!(posted["tags"].to_string(), r#"["host","team-a","z"]"#);
    assert_eq!(test["output_fields"]["cluster"], "production");
}

/// The token is accepted as a bearer token or a password, but not as a username. The health check
/// doesn't require it.
#[tokio::test]
async fn requires_token() {
    let secret = "0123456789abcdef";
    let server = TestServer::start_with(None, CustomData::default(), InputAuth::with_token(secret));
    let post = |url: &str| {
        server
            .client
            .post(url)
            .body(testing::falco_json(1, "web-1"))
    };

    // Falco can send the token only as the password in its URL.
    let falco_url = server
        .url
        .replace("http://", &format!("http://falco:{secret}@"));
    for (request, expected) in [
        (post(&server.url), StatusCode::UNAUTHORIZED),
        (
            post(&server.url).bearer_auth("wrong"),
            StatusCode::UNAUTHORIZED,
        ),
        (
            post(&server.url).basic_auth(secret, Some("wrong")),
            StatusCode::UNAUTHORIZED,
        ),
        (post(&server.url).bearer_auth(secret), StatusCode::OK),
        (post(&falco_url), StatusCode::OK),
    ] {
        assert_eq!(request.send().await.unwrap().status(), expected);
    }
    assert_eq!(server.get("/test").await.0, StatusCode::UNAUTHORIZED);
    assert_eq!(server.get("/healthz").await.0, StatusCode::OK);

    // Three POSTs and the `/test` request failed authentication. The other two POSTs were stored.
    assert_eq!(server.rejected_alerts("token"), 4);
    assert_eq!(server.cluster.stored_alerts.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn unconfigured_input_serves_only_probes_and_metrics() {
    let server = TestServer::start_with(None, CustomData::default(), InputAuth::Unconfigured);

    for path in [
        "/", "/other", "/test", "/ping", "/healthz", "/readyz", "/metrics",
    ] {
        let request = server.client.post(format!("{}{path}", server.url));
        let response = request
            .body(testing::falco_json(1, "web-1"))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{path}");
        assert!(
            response
                .text()
                .await
                .unwrap()
                .contains("set `http_input.token_file`")
        );
    }
    assert_eq!(server.get("/test").await.0, StatusCode::FORBIDDEN);
    assert!(server.cluster.stored_alerts.lock().unwrap().is_empty());

    for path in ["/ping", "/healthz", "/readyz", "/metrics"] {
        assert_eq!(server.get(path).await.0, StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn web_pages_cannot_send_alerts() {
    let server = TestServer::start();
    for (name, value) in [
        ("origin", "https://evil.example"),
        ("origin", "null"),
        ("sec-fetch-site", "cross-site"),
    ] {
        for request in [
            server.client.post(&server.url),
            server.client.get(format!("{}/test", server.url)),
        ] {
            let response = request
                .header(name, value)
                .body(testing::falco_json(1, "web-1"))
                .send()
                .await
                .unwrap();
            assert_eq!(response.status(), StatusCode::FORBIDDEN, "{name}: {value}");
        }
    }
    assert!(server.cluster.stored_alerts.lock().unwrap().is_empty());
}

#[tokio::test]
async fn serves_tls_with_optional_client_auth() {
    let directory = tempfile::tempdir().unwrap();
    let validity = Validity::days(SystemTime::now(), 1);
    let authority = Ca::create(DEFAULT_TRUST_DOMAIN, validity).unwrap();
    let issue = |role, name: &str| {
        let addresses = vec![Ipv4Addr::LOCALHOST.into()];
        let request = Request {
            role,
            name: name.to_owned(),
            dns_names: Vec::new(),
            addresses,
            validity,
        };
        authority
            .issue(&request)
            .unwrap()
            .save(directory.path(), role, name)
            .unwrap()
    };
    let server_files = issue(Role::Aggregator, "aggregator-1");
    let falco_files = issue(Role::Client, "falco");
    let ca = directory.path().join("ca.pem");
    std::fs::write(&ca, authority.certificate_pem()).unwrap();
    let certificate = Certificate::from_pem(authority.certificate_pem().as_bytes()).unwrap();
    let client = || Client::builder().tls_certs_only([certificate.clone()]);
    let identity = [falco_files.certificate, falco_files.key]
        .map(|file| std::fs::read_to_string(file).unwrap())
        .concat();
    let identity = Identity::from_pem(identity.as_bytes()).unwrap();

    // A client certificate is required only if the server has a client CA.
    for client_ca in [None, Some(&*ca)] {
        let tls =
            HttpsFiles::new(&server_files.certificate, &server_files.key, client_ca).into_config();
        let server = TestServer::start_with(Some(tls), CustomData::default(), InputAuth::Open);
        let post = |client: Client| {
            client
                .post(&server.url)
                .body(testing::falco_json(1, "web-1"))
                .send()
        };
        let anonymous = post(client().build().unwrap()).await;
        assert_eq!(anonymous.is_ok(), client_ca.is_none(), "{anonymous:?}");
        let authenticated = post(client().identity(identity.clone()).build().unwrap())
            .await
            .unwrap();
        assert_eq!(authenticated.status(), StatusCode::OK);
    }
}

/// Even paths that serve something else on GET, such as `/metrics`, accept a POSTed alert.
#[tokio::test]
async fn any_path_accepts_an_alert() {
    let server = TestServer::start();
    let paths = [
        "/",
        "//",
        "/falco/",
        "/falco?cluster=a",
        "/api/v1/events",
        "/%20",
        "/healthz",
        "/metrics",
        "/ping",
    ];
    for path in paths {
        let request = server
            .client
            .post(format!("{}{path}", server.url))
            .body(testing::falco_json(1, "web-1"));
        assert_eq!(
            request.send().await.unwrap().status(),
            StatusCode::OK,
            "{path}"
        );
    }
    assert_eq!(
        server.cluster.stored_alerts.lock().unwrap().len(),
        paths.len()
    );

    // Methods other than POST fail, but only the PUT counts as a rejected alert.
    for path in ["/", "/falco/", "/api/v1/events"] {
        let expected = (
            StatusCode::BAD_REQUEST,
            "Please send with post http method\n".to_owned(),
        );
        assert_eq!(server.get(path).await, expected, "{path}");
    }
    assert!(
        server.inputs.recent_rejections().is_empty(),
        "a GET should not count as a rejected alert"
    );
    let put = server
        .client
        .put(&server.url)
        .body("{}")
        .send()
        .await
        .unwrap();
    assert_eq!(put.status(), StatusCode::BAD_REQUEST);
    let (_at, _sender, rejection) = server.inputs.recent_rejections().remove(0);
    assert_eq!(rejection.message, "method PUT, expected POST");
}

#[tokio::test]
async fn defaults_match_falcosidekick() {
    let server = TestServer::start();
    for rule in ["r", "Test rule"] {
        let response = server
            .post(format!(r#"{{"priority":"info","rule":"{rule}"}}"#))
            .await;
        assert_eq!(response.status(), StatusCode::OK);
    }
    let stored = server.cluster.stored_alerts.lock().unwrap();
    let sources: Vec<&str> = stored.iter().map(|alert| alert.source.as_ref()).collect();
    assert_eq!(sources, ["syscalls", "internal"]);
    assert_eq!(
        stored[0].time.0,
        testing::NOW.0 * 1_000_000,
        "the timestamp should default to the request time"
    );
}

#[tokio::test]
async fn accepts_ndjson_array_and_gzip_batches() {
    let alert = |number| testing::falco_json(number, "web-1");
    let lines = format!("{}\n{}\n{}\n", alert(1), alert(2), alert(3));
    let array = format!("[{},\n{}, {}]", alert(1), alert(2), alert(3));
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(lines.as_bytes()).unwrap();
    for (encoding, body) in [
        ("identity", lines.into_bytes()),
        ("identity", array.into_bytes()),
        ("gzip", gzip.finish().unwrap()),
    ] {
        let server = TestServer::start();
        let request = server
            .client
            .post(&server.url)
            .header("content-encoding", encoding)
            .body(body);
        assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
        let stored: Vec<String> = server
            .cluster
            .stored_alerts
            .lock()
            .unwrap()
            .iter()
            .map(Alert::to_falco_json)
            .collect();
        assert_eq!(stored, [alert(1), alert(2), alert(3)]);
    }
}

#[tokio::test]
async fn rejected_alerts_are_reported() {
    let server = TestServer::start();

    for (body, reason, error) in [
        ("", "body", "the body is empty"),
        ("[]", "body", "the body is empty"),
        (
            "text",
            "json",
            "failed to parse alert: expected ident at line 1 column 2 in: text",
        ),
        ("[1]", "alert", "expected a JSON object"),
        (
            r#"{"priority":"loud\n","rule":"r","hostname":"web-1"}"#,
            "alert",
            "unknown priority 'loud', expected emergency",
        ),
    ] {
        let response = server.post(body).await;
        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{body}");
        let text = response.text().await.unwrap();
        assert!(
            text.starts_with("Please send a valid request body\n") && text.contains(error),
            "{text}"
        );
        let (_at, _sender, newest) = server.inputs.recent_rejections().remove(0);
        assert_eq!(newest.reason.name(), reason, "{body}");
    }
    assert!(server.cluster.stored_alerts.lock().unwrap().is_empty());

    // The valid alerts before and after a malformed line are stored.
    let partly_valid = format!(
        "{}\n{{\"rule\":\n{}",
        testing::falco_json(1, "web-1"),
        testing::falco_json(2, "web-1")
    );
    let text = server.post(partly_valid).await.text().await.unwrap();
    assert!(text.contains("stored 2 alerts, rejected 1"), "{text}");
    assert_eq!(server.cluster.stored_alerts.lock().unwrap().len(), 2);

    // The counts include the cases above plus a `json` error for the malformed line.
    assert_eq!(
        ["method", "body", "json", "alert"].map(|reason| server.rejected_alerts(reason)),
        [0, 2, 2, 2]
    );

    // The two `json` errors are the plain text body and the malformed line.
    let metrics = server.get("/metrics").await.1;
    assert!(
        metrics.contains("tiercel_aggregator_http_input_alerts_rejected_total{reason=\"json\"} 2"),
        "{metrics}"
    );
}

#[tokio::test]
async fn alert_with_invalid_values_is_stored() {
    let server = TestServer::start();
    let deep = format!("{}1{}", "[".repeat(200), "]".repeat(200));
    for value in [
        "NaN",
        "-Infinity",
        "[1,]",
        "\"\\udcff\"",
        "18446744073709551616",
        &deep,
    ] {
        let alert = format!(
            r#"{{"output_fields":{{"a":{value},"b":1}},"priority":"Critical","rule":"r"}}"#
        );
        assert_eq!(server.post(alert).await.status(), StatusCode::OK, "{value}");
        let stored = server.cluster.stored_alerts.lock().unwrap().pop().unwrap();
        assert_eq!(
            stored.field("tiercel.invalid_json").unwrap().to_string(),
            "(a)",
            "{value}"
        );
        assert_eq!(stored.field("b").unwrap().to_string(), "1");
    }
    assert_eq!(
        server.metric_value("tiercel_aggregator_http_input_alerts_corrected_total"),
        6
    );
}

#[tokio::test]
async fn large_alerts_are_truncated() {
    let server = TestServer::start();
    let alert = |bytes: usize| {
        let value = "x".repeat(bytes);
        format!(
            r#"{{"output_fields":{{"ka.req.configmap.obj":"{value}"}},"priority":"Critical","rule":"Large"}}"#
        )
    };

    // Large fields are truncated and listed in `tiercel.truncated`.
    for bytes in [300_000, 1_500_000, 6 << 20] {
        assert_eq!(server.post(alert(bytes)).await.status(), StatusCode::OK);
        let stored = server.cluster.stored_alerts.lock().unwrap().pop().unwrap();
        assert_eq!(
            stored.field("tiercel.truncated").unwrap().to_string(),
            "(ka.req.configmap.obj)"
        );
    }

    // A body over the limit is rejected. The server may close the connection without responding.
    let response = server
        .client
        .post(&server.url)
        .body(alert(BODY_BYTES_MAX))
        .send()
        .await;
    assert!(
        response.is_err()
            || response.is_ok_and(|response| response.status() == StatusCode::BAD_REQUEST)
    );
    let (_at, _sender, rejection) = server.inputs.recent_rejections().remove(0);
    assert_eq!(
        rejection.message,
        "request body is larger than 8388608 bytes"
    );
}

#[tokio::test]
async fn returns_retry_after_without_quorum() {
    let server = TestServer::start();
    *server.cluster.error.lock().unwrap() = Some(ProposeError::NoQuorum {
        last_contact_ms: 9000,
    });
    let response = server.post(testing::falco_json(1, "web-1")).await;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(response.headers()["retry-after"], "3");
    let text = response.text().await.unwrap();
    assert_eq!(
        text,
        "no quorum for 9000ms\nthe alert may have been stored; retrying may create a duplicate\n"
    );

    let rejection = &server.inputs.recent_rejections()[0].2;
    assert_eq!(
        (rejection.reason.name(), &*rejection.rule),
        ("not_stored", "Read sensitive file")
    );
}

#[tokio::test]
async fn health_and_test_endpoints_match_falcosidekick() {
    let server = TestServer::start();
    assert_eq!(
        server.get("/ping").await,
        (StatusCode::OK, "pong\n".to_owned())
    );
    assert_eq!(
        server.get("/healthz").await,
        (StatusCode::OK, "{\"status\": \"ok\"}".to_owned())
    );
    assert_eq!(server.get("/readyz").await.0, StatusCode::OK);
    assert_eq!(server.get("/test").await, (StatusCode::OK, String::new()));
    assert_eq!(
        server.cluster.stored_alerts.lock().unwrap()[0]
            .rule
            .as_ref(),
        "Test rule"
    );

    // Without a leader, the member is healthy but not ready.
    server
        .cluster
        .fail_check(tiercel_health::Check::Commits, "no leader");
    let (status, text) = server.get("/readyz").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(text.contains("no leader"), "{text}");
    assert_eq!(server.get("/healthz").await.0, StatusCode::OK);
}

#[tokio::test]
async fn request_metrics_match_falcosidekick() {
    let server = TestServer::start();
    server.post(testing::falco_json(1, "web-1")).await;
    server.post("no alert").await;
    let (_, text) = server.get("/metrics").await;
    for line in [
        "falcosecurity_falcosidekick_inputs_total{source=\"requests\",status=\"accepted\"} 1",
        "falcosecurity_falcosidekick_inputs_total{source=\"requests\",status=\"rejected\"} 1",
    ] {
        assert!(
            text.lines().any(|actual| actual == line),
            "{line} is not in\n{text}"
        );
    }
}
