//! Tests that exercise the API over real TLS, the way operators, scripts and browsers do.

mod bundles;
mod day;
mod dead_letters;
mod exec_sessions;
mod incidents;
mod messages;
mod origin_silences;
mod scenario;
mod sensitive_requests;

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use expect_test::expect_file;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use tiercel_aggregator_config::{ApiProxy, CurrentConfig, SharedConfig};
use tiercel_alert::Text;
use tiercel_certs::{Ca, Request, SigningRequest, Validity, split_token};
use tiercel_raft::ProposeError;
use tiercel_state::{
    Access, AccountChange, AgentChange, AgentReport, AgentState, AgentUpdate, AgentUpdates,
    ApiToken, Author, AuthorKind, Command, LinkKey, LoginMethod, Policy, Route, RuleSet, State,
    UserAction,
};
use tiercel_tls::{ClientRole, ClientTls, Credentials, PENDING_MAX, Role, TlsFiles};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::auth::{Permission, hash_password, new_secret};
use crate::server::endpoint::Endpoint;
use crate::testing::{self, FakeCluster, NOW};
use crate::{AgentCa, Api, Authenticator, ClusterView as _, StreamPermits, Token, routes, serve};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A running API server and its certificates.
struct TestServer {
    url: String,
    cluster: Arc<FakeCluster>,
    dir: tempfile::TempDir,
    history: Arc<tiercel_history::History>,
    _history_dir: tempfile::TempDir,
}

fn issue_certificate(authority: &Ca, dir: &Path, role: Role, name: &str) -> Credentials {
    let validity = Validity::days(SystemTime::now(), 1);
    let request = Request {
        role,
        name: name.to_owned(),
        dns_names: vec![],
        addresses: vec![],
        validity,
    };
    let pair = authority
        .issue(&request)
        .unwrap()
        .save(dir, role, name)
        .unwrap();
    let files = TlsFiles {
        ca: dir.join("ca.pem"),
        certificate: pair.certificate,
        key: pair.key,
    };
    Credentials::load(files, role).unwrap()
}

fn issue_client_certificate(authority: &Ca, dir: &Path, client_role: ClientRole) {
    let (name, validity) = (
        client_role.to_string(),
        Validity::days(SystemTime::now(), 1),
    );
    let request = Request {
        role: Role::Client,
        name: name.clone(),
        dns_names: vec![],
        addresses: vec![],
        validity,
    };
    authority
        .issue_with_role(&request, client_role)
        .unwrap()
        .save(dir, Role::Client, &name)
        .unwrap();
}

impl TestServer {
    fn with_alerts(alert_count: u64) -> Self {
        Self::start(alert_count, None)
    }

    fn with_alerts_and_viewer_token(alert_count: u64, token: &str) -> Self {
        Self::start(alert_count, Some(token))
    }

    /// Starts a server with a fake cluster and `alert_count` alerts in its history.
    fn start(alert_count: u64, viewer_token: Option<&str>) -> Self {
        // Issue certificates for the server, an agent and one client per role.
        let dir = tempfile::tempdir().unwrap();
        let authority = Ca::create("tiercel", Validity::days(SystemTime::now(), 1)).unwrap();
        authority.save(dir.path()).unwrap();
        let credentials =
            issue_certificate(&authority, dir.path(), Role::Aggregator, "aggregator-1");
        for role in ClientRole::ALL {
            issue_client_certificate(&authority, dir.path(), role);
        }
        issue_certificate(&authority, dir.path(), Role::Agent, "web-1");
        let agent_ca = authority
            .create_agent_ca(dir.path(), Validity::days(SystemTime::now(), 1))
            .unwrap();
        let agent_ca = tiercel_aggregator_config::AgentCaSettings {
            files: agent_ca,
            renewal_grace: Duration::from_secs(90 * 24 * 3600),
            kubernetes: None,
        };
        let agent_ca = AgentCa::new(&agent_ca, dir.path().join("ca.pem"), "tiercel");

        // The `audit` receiver writes all alerts to a file. The `pagerduty` receiver uses one file
        // for both its routing key and its webhook secret.
        let cluster = FakeCluster::new();
        let (history_dir, history) = testing::history(alert_count);
        let path = dir.path().join("alerts.jsonl");
        let secret = dir.path().join("secret");
        std::fs::write(&secret, "webhook-secret-of-a-test\n").unwrap();
        let receivers = testing::receivers(&format!(
            "[{{name: audit, mode: notify, file: {{path: {}}}}},
              {{name: pagerduty, pagerduty: {{routing_key_file: {secret}, webhook_secret_file: {secret}}}}}]",
            path.display(),
            secret = secret.display()
        ));
        let tokens = viewer_token
            .map(|token| Token::new("ci", ClientRole::Viewer, token))
            .into_iter();
        let config = CurrentConfig::from(SharedConfig {
            receivers,
            external_url: Some("http://proxy.example/tiercel/".to_owned()),
            ..Route::root("audit".into(), Vec::new()).into()
        });
        let api = Api {
            notes: Arc::default(),
            member_name: "aggregator-1".into(),
            view: cluster.clone(),
            operations: cluster.clone(),
            agents: cluster.clone(),
            history: history.clone(),
            receivers: Arc::new(config.clone()),
            config,
            alert_store: cluster.clone(),
            inputs: Arc::default(),
            auth: Arc::new(Authenticator::new(tokens.collect(), ApiProxy::default())),
            agent_ca: Some(Arc::new(agent_ca)),
            cluster_keys: None,
            secrets: tiercel_aggregator_config::SecretFiles::new(dir.path()),
            streams: StreamPermits::default(),
        };

        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        serve(listener, &credentials, api).unwrap();
        Self {
            url,
            cluster,
            dir,
            history,
            _history_dir: history_dir,
        }
    }

    fn tls_files(&self, file_stem: &str) -> TlsFiles {
        let dir = self.dir.path();
        TlsFiles {
            ca: dir.join("ca.pem"),
            certificate: dir.join(format!("{file_stem}.pem")),
            key: dir.join(format!("{file_stem}.key")),
        }
    }

    fn client_with_tls(&self, tls: &ClientTls) -> Client {
        Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .build()
            .unwrap()
    }

    fn admin(&self) -> Client {
        self.client(ClientRole::Admin)
    }

    /// Returns a client whose certificate has the given role. The client is named after the role.
    fn client(&self, role: ClientRole) -> Client {
        let files = self.tls_files(&format!("client-{role}"));
        self.client_with_tls(&ClientTls::new(
            &Credentials::load(files, Role::Client).unwrap(),
        ))
    }

    /// Creates an unscoped user and returns a session secret and a token secret.
    fn add_user(&self, role: ClientRole) -> [(&'static str, String); 2] {
        self.add_user_with_access(Access {
            role,
            scope: Text::default(),
        })
    }

    /// Creates or replaces a user named after `access.role`, and returns a session secret and a
    /// token secret.
    fn add_user_with_access(&self, access: Access) -> [(&'static str, String); 2] {
        let user = Text::from(access.role.name());
        let [(session, session_hash), (token, hash)] = [(); 2].map(|()| new_secret(&user));
        let token_data = ApiToken {
            hash,
            access: access.clone(),
            created_at: NOW,
            expires_at: NOW.plus_ms(1_000),
            last_used_at: None,
        };

        // The changes are applied directly to the state, so no password is needed. `RemoveUser` is
        // a no-op if the user doesn't exist.
        let login = LoginMethod::None;
        for change in [
            AccountChange::RemoveUser { user: user.clone() },
            AccountChange::AddUser {
                user: user.clone(),
                access,
                login: login.clone(),
            },
            AccountChange::LogIn {
                user: user.clone(),
                credential: login,
                session_hash,
            },
            AccountChange::AddToken {
                user,
                name: "test".into(),
                token: token_data,
            },
        ] {
            let action = UserAction::ChangeAccount(change);
            let author = Author::new(AuthorKind::Member, "test");
            self.cluster
                .state
                .lock()
                .unwrap()
                .apply(Command::UserAction {
                    at: NOW,
                    author,
                    action,
                });
        }
        [("session", session.0), ("token", token.0)]
    }

    /// Returns a client without a certificate.
    fn anonymous(&self) -> Client {
        self.client_with_tls(&ClientTls::anonymous(&self.dir.path().join("ca.pem")).unwrap())
    }

    /// Returns the method, URL and permission of each route.
    fn routes(&self) -> Vec<(Method, String, Permission)> {
        let all = [(routes::V1, routes::v1()), (routes::V2, routes::v2())];
        let all = all
            .into_iter()
            .flat_map(|(prefix, all)| all.into_iter().map(move |endpoint| (prefix, endpoint)));
        let route = |(prefix, endpoint): (&str, Endpoint)| {
            let path = endpoint
                .path
                .split('/')
                .map(|part| if part.starts_with('{') { "7" } else { part });
            let url = format!("{}{prefix}{}", self.url, path.collect::<Vec<_>>().join("/"));
            (
                endpoint.method.as_str().parse().unwrap(),
                url,
                endpoint.permission,
            )
        };
        all.map(route).collect()
    }

    async fn get(&self, path: &str) -> (StatusCode, Value) {
        fetch_json(self.admin().get(format!("{}{path}", self.url))).await
    }
}

async fn fetch_json(request: RequestBuilder) -> (StatusCode, Value) {
    let response = request.send().await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/json");
    (response.status(), response.json().await.unwrap())
}

#[tokio::test]
async fn lists_alerts_newest_first_with_metadata() {
    let server = TestServer::with_alerts(3);
    let (status, page) = server.get("/api/v1/alerts?limit=2").await;
    assert_eq!(status, StatusCode::OK);

    // The first page starts with alert 3: its Falco JSON plus the keys that Tiercel adds.
    let mut expected: Value = serde_json::from_str(&testing::falco_json(3, "web-1")).unwrap();
    let metadata = json!({
        "id": testing::alert_id(3).to_string(),
        "received_at": "2026-11-23T10:33:20.003Z",
        "fingerprint": "0000000000000000000000000000feed",
        "sender": {"kind": "agent", "name": "web-1"},
        "incident": testing::alert_id(1).to_string(),
        "duplicates": 0,
        "outcome": {"kind": "notified", "receivers": ["audit"]},
    });
    expected
        .as_object_mut()
        .unwrap()
        .extend(metadata.as_object().unwrap().clone());
    assert_eq!(page["alerts"][0], expected);
    assert_eq!(page["alerts"].as_array().unwrap().len(), 2);

    // The second and final page contains the oldest alert.
    let cursor = page["next_cursor"].as_str().unwrap();
    let (_, last) = server
        .get(&format!("/api/v1/alerts?limit=2&cursor={cursor}"))
        .await;
    assert_eq!(
        last["alerts"][0]["id"],
        json!(testing::alert_id(1).to_string())
    );
    assert_eq!(last["next_cursor"], Value::Null);

    // There are no alerts after the first page's `head`.
    let head = page["head"].as_str().unwrap();
    let (_, newer) = server.get(&format!("/api/v1/alerts?after={head}")).await;
    assert_eq!(
        newer,
        json!({"alerts": [], "next_cursor": null, "head": head, "warnings": [], "missing": null})
    );
}

#[tokio::test]
async fn combines_filters() {
    let server = TestServer::with_alerts(12);
    let count = async |query: &str| {
        let (status, page) = server.get(&format!("/api/v1/alerts?{query}")).await;
        assert_eq!(status, StatusCode::OK, "{page}");
        page["alerts"].as_array().unwrap().len()
    };
    assert_eq!(
        count("rule=read*&hostname=WEB-1&priority=warning&source=syscall&text=/etc/shadow").await,
        12
    );
    assert_eq!(count("text=web-12").await, 1);
    assert_eq!(count("priority=error").await, 0);
    assert_eq!(
        count("since=2026-11-23T10:33:20.005Z&until=2026-11-23T10:33:20.007Z").await,
        2
    );
    assert_eq!(
        count("fingerprint=0000000000000000000000000000feed").await,
        12
    );
}

#[tokio::test]
async fn filters_by_condition_and_selects_columns() {
    let server = TestServer::with_alerts(12);
    let query = "condition=proc.pid%20%3E%2010%20and%20shadow&columns=rule,%20proc.pid&limit=1";
    let (status, page) = server.get(&format!("/api/v1/alerts?{query}")).await;
    assert_eq!(status, StatusCode::OK, "{page}");
    let id = testing::alert_id(12).to_string();
    let expected =
        json!({"id": id, "output_fields": {"proc.pid": 12}, "rule": "Read sensitive file"});
    assert_eq!(page["alerts"], json!([expected]));
    let (status, error) = server
        .get("/api/v1/alerts?condition=proc.nmae%20%3D%20cat")
        .await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(
        error["error"],
        json!({
            "code": "invalid_parameter",
            "message": "parameter condition: unknown field proc.nmae at offset 0",
            "hint": "did you mean proc.name?",
        })
    );
}

#[tokio::test]
async fn histogram_and_facets_count_the_same_alerts() {
    let server = TestServer::with_alerts(12);

    // Alerts 1 to 12 arrived just after 10:33:20. Alert `n` has PID `n`, so `proc.pid > 10` matches
    // two.
    let range =
        "since=2026-11-23T10:33:18Z&until=2026-11-23T10:33:22Z&condition=proc.pid%20%3E%2010";
    let (status, histogram) = server
        .get(&format!("/api/v1/histogram?steps=5&{range}"))
        .await;
    assert_eq!(status, StatusCode::OK, "{histogram}");

    // `steps` is an upper bound. Four seconds yield four buckets, and the third starts at 10:33:20.
    let expected = json!({
        "from": "2026-11-23T10:33:18.000Z", "step_ms": 1000, "alerts": {"Warning": [0, 0, 2, 0]},
        "baseline": null, "complete": true, "reason": null,
    });
    assert_eq!(histogram, expected);

    // Both alerts were sent to `audit`. Their PIDs are 11 and 12, but `top=1` returns only the
    // first.
    let (status, facets) = server
        .get(&format!(
            "/api/v1/facets?field=notified&field=proc.pid&top=1&{range}"
        ))
        .await;
    assert_eq!(status, StatusCode::OK, "{facets}");
    let value = |value, alerts| json!([{"value": value, "alerts": alerts, "priority": "Warning", "by": {}}]);
    let expected = json!({
        "alerts": 2,
        "facets": [
            {"field": "notified", "distinct": 1, "values": value("audit", 2)},
            {"field": "proc.pid", "distinct": 2, "values": value("11", 1)},
        ],
        "complete": true, "reason": null,
    });
    assert_eq!(facets, expected);

    // A missing or misspelled field, `top=0` and a misspelled parameter are all rejected.
    for query in [
        "",
        "field=proc.nmae",
        "field=rule&by=hostnme",
        "field=rule&top=0",
        "field=rule&tpo=1",
    ] {
        assert_eq!(
            server.get(&format!("/api/v1/facets?{query}")).await.0,
            StatusCode::BAD_REQUEST,
            "{query}"
        );
    }
}

#[tokio::test]
async fn lists_fields_and_checks_conditions() {
    let server = TestServer::with_alerts(0);

    // Each field is listed with its name and type.
    let url = format!("{}/api/v1/fields", server.url);
    let response = server.admin().get(&url).send().await.unwrap();
    let tag = response.headers()["etag"].clone();
    let fields: Value = response.json().await.unwrap();
    let has_field = |name: &str, kind: &str| {
        fields["fields"]
            .as_array()
            .unwrap()
            .iter()
            .any(|field| field["name"] == name && field["type"] == kind)
    };
    assert!(
        has_field("priority", "priority")
            && has_field("proc.name", "text")
            && has_field("fd.sport", "number")
    );

    // Internal fields are not listed.
    assert!(!has_field("alert.text", "text"));

    // The field list is cacheable.
    let revalidation = server
        .admin()
        .get(&url)
        .header("if-none-match", tag)
        .send()
        .await
        .unwrap();
    assert_eq!(revalidation.status(), StatusCode::NOT_MODIFIED);

    // A bare word such as `shell` is a text search, and an empty condition is valid too.
    let check = async |condition: &str| {
        let request = server
            .admin()
            .post(format!("{}/api/v1/conditions/check", server.url));
        fetch_json(request.json(&json!({"condition": condition})))
            .await
            .1["errors"]
            .clone()
    };
    assert_eq!(check("priority <= warning and shell").await, json!([]));
    assert_eq!(check(" ").await, json!([]));

    // The length limit of 8,192 bytes falls inside a character.
    let errors = check(&format!("rule = {}", "é".repeat(5_000))).await;
    assert_eq!(errors[0]["from"], 4_099, "{errors}");

    // Offsets are in UTF-16 code units, as in browsers, so the emoji counts as two. The range 17 to
    // 26 is `proc.nmae`.
    assert_eq!(
        check("rule = 'é😀' and proc.nmae = x").await,
        json!([{
            "from": 17, "to": 26, "code": "unknown_field", "message": "unknown field proc.nmae",
            "hint": "did you mean proc.name?", "suggestions": ["proc.name"],
        }])
    );
}

#[tokio::test]
async fn export_contains_all_matching_alerts() {
    let server = TestServer::with_alerts(1_200);
    let get = async |query: &str| {
        let request = server
            .admin()
            .get(format!("{}/api/v1/alerts/export?{query}", server.url));
        request
            .header("accept-encoding", "gzip")
            .send()
            .await
            .unwrap()
    };

    // Alert `n` has PID `n`, so `proc.pid > 100` matches 1,100 alerts. They are exported newest
    // first, so alert 101 comes last.
    let response = get("condition=proc.pid%20%3E%20100").await;
    assert_eq!(response.headers()["content-encoding"], "gzip");
    let mut text = String::new();
    let compressed = response.bytes().await.unwrap();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(&*compressed), &mut text)
        .unwrap();
    let alerts: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        (alerts.len(), &alerts[1_099]["output_fields"]["proc.pid"]),
        (1_100, &json!(101))
    );

    // The CSV has the requested columns, and the unknown column `x` is empty. Only alert 1199 comes
    // from pod `web-1199`.
    let url = format!(
        "{}/api/v1/alerts/export?format=csv&columns=proc.pid,tags,outcome,x&text=web-1199",
        server.url
    );
    let csv = server.admin().get(url).send().await.unwrap();
    assert_eq!(csv.headers()["content-type"], "text/csv; charset=utf-8");
    assert_eq!(
        csv.text().await.unwrap(),
        "proc.pid,tags,outcome,x\r\n1199,T1555 host,notified,\r\n"
    );
}

#[tokio::test]
async fn exports_streams_and_lookups_report_history_gaps() {
    use tiercel_state::AlertSink as _;
    let server = TestServer::with_alerts(2);
    let get = async |path: &str| {
        server
            .admin()
            .get(format!("{}/api/v1/{path}", server.url))
            .send()
            .await
            .unwrap()
    };

    // The history contains alerts 1 and 2 and has no gaps yet.
    assert!(
        !get("alerts/export")
            .await
            .headers()
            .contains_key("tiercel-missing")
    );

    // Alerts are numbered consecutively, so recording alert 6 while a stream is open reveals that
    // alerts 3 to 5 are missing.
    let mut stream = get("stream").await;
    let log_index = 2;
    let only_alert_6 = testing::records(6).split_off(5);
    server.history.record(log_index, only_alert_6);
    assert!(server.history.flush());

    let gap_message = "this member's history is missing 3 alerts received between ";

    // The export contains the other three alerts and reports the gap in a header and in its
    // filename.
    let export = get("alerts/export").await;
    assert!(
        export.headers()["tiercel-missing"]
            .to_str()
            .unwrap()
            .starts_with(gap_message)
    );
    assert_eq!(
        export.headers()["content-disposition"],
        "attachment; filename=\"alerts-partial.ndjson\""
    );
    assert_eq!(export.text().await.unwrap().lines().count(), 3);

    // Looking up a missing alert also reports the gap.
    assert!(
        get(&format!("alerts/{}", testing::alert_id(4)))
            .await
            .text()
            .await
            .unwrap()
            .contains(gap_message)
    );

    // The stream sends a reload event.
    let mut events = String::new();
    while !events.contains("event: alert") {
        events += &String::from_utf8_lossy(&stream.chunk().await.unwrap().unwrap());
    }
    assert!(events.contains("event: reload"), "{events}");
}

#[tokio::test]
async fn gets_alert_by_id() {
    let server = TestServer::with_alerts(2);
    let id = testing::alert_id(2);
    let (status, alert) = server.get(&format!("/api/v1/alerts/{id}")).await;
    assert_eq!(
        (status, &alert["id"]),
        (StatusCode::OK, &json!(id.to_string()))
    );
    assert_eq!(alert["output_fields"]["proc.pid"], 2);

    let (status, error) = server
        .get(&format!("/api/v1/alerts/{}", testing::alert_id(9)))
        .await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::NOT_FOUND, &json!("not_found"))
    );
    let (status, error) = server.get("/api/v1/alerts/nonsense").await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::BAD_REQUEST, &json!("invalid_parameter"))
    );
}

#[tokio::test]
async fn reports_status_and_counters() {
    let server = TestServer::with_alerts(2);

    // Everything except the history's alert count comes from the fake cluster's canned status.
    let (_, status) = server.get("/api/v1/status").await;
    assert_eq!(
        status["member"],
        json!({"id": 1, "name": "aggregator-1", "version": env!("CARGO_PKG_VERSION")})
    );
    assert_eq!(
        (&status["role"], &status["term"], &status["applied_index"]),
        (&json!("leader"), &json!(3), &json!(41))
    );
    assert_eq!(status["members"][0]["leader"], true);
    assert_eq!(
        (
            &status["members"][2]["voter"],
            &status["members"][1]["match_index"]
        ),
        (&json!(false), &json!(40))
    );
    assert_eq!(status["history"]["alerts"], 2);

    // Each accepted alert is counted as either notified or suppressed.
    let (_, counters) = server.get("/api/v1/counters").await;
    let suppressed: u64 = counters["suppressed"]
        .as_object()
        .unwrap()
        .values()
        .map(|n| n.as_u64().unwrap())
        .sum();
    assert_eq!(
        counters["accepted"].as_u64().unwrap(),
        counters["notified"].as_u64().unwrap() + suppressed
    );
    assert_eq!(counters["dropped"], json!({"spool full": 5}));
    assert_eq!(status["counters"], counters);

    // The fake cluster also reports one pending notification and an error for the `audit` receiver.
    let (_, receivers) = server.get("/api/v1/receivers").await;
    let audit = &receivers["receivers"][0];
    assert_eq!(
        (
            &audit["kind"],
            &audit["pending"],
            &audit["last_error"],
            &audit["last_error_at"]
        ),
        (
            &json!("file"),
            &json!(1),
            &json!("disk full"),
            &json!("2026-11-23T10:33:21.000Z")
        )
    );
}

#[tokio::test]
async fn requests_require_certificate_or_token() {
    let server = TestServer::with_alerts_and_viewer_token(1, TOKEN);
    let url = format!("{}/api/v1/status", server.url);

    let anonymous = server.anonymous();
    let (status, error) = fetch_json(anonymous.get(&url)).await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::UNAUTHORIZED, &json!("unauthorized"))
    );
    assert!(
        error["error"]["hint"]
            .as_str()
            .unwrap()
            .contains("api.tokens")
    );

    for bad_token in ["wrong", TOKEN.get(1..).unwrap(), ""] {
        assert_eq!(
            fetch_json(anonymous.get(&url).bearer_auth(bad_token))
                .await
                .0,
            StatusCode::UNAUTHORIZED,
            "{bad_token}"
        );
    }

    // The token also works as a basic auth password.
    for (password, expected) in [("wrong", StatusCode::UNAUTHORIZED), (TOKEN, StatusCode::OK)] {
        assert_eq!(
            fetch_json(anonymous.get(&url).basic_auth("ada", Some(password)))
                .await
                .0,
            expected
        );
    }
    assert_eq!(
        fetch_json(anonymous.get(&url).bearer_auth(TOKEN)).await.0,
        StatusCode::OK
    );
    assert_eq!(fetch_json(server.admin().get(&url)).await.0, StatusCode::OK);

    // The health probe needs no credentials.
    assert_eq!(
        fetch_json(anonymous.get(format!("{}/healthz", server.url)))
            .await
            .0,
        StatusCode::OK
    );
}

#[tokio::test]
async fn rejects_token_when_none_are_configured() {
    let server = TestServer::with_alerts(0);
    let (status, error) = fetch_json(
        server
            .anonymous()
            .get(format!("{}/api/v1/status", server.url))
            .bearer_auth(TOKEN),
    )
    .await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    assert_eq!(
        error["error"]["message"],
        "unknown or expired token or session"
    );
}

/// Collects the log output.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    async fn wait_for(&self, text: &str) {
        for _ in 0..200 {
            if String::from_utf8_lossy(&self.0.lock().unwrap()).contains(text) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!(
            "{text:?} not found in {}",
            String::from_utf8_lossy(&self.0.lock().unwrap())
        );
    }
}

#[tokio::test]
async fn rejected_client_is_logged_with_address_and_reason() {
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .init();
    let server = TestServer::with_alerts(0);

    // An agent certificate has the wrong role for the API.
    let agent = server.client_with_tls(&ClientTls::new(
        &Credentials::load(server.tls_files("agent-web-1"), Role::Agent).unwrap(),
    ));
    agent
        .get(format!("{}/api/v1/status", server.url))
        .send()
        .await
        .unwrap_err();
    log.wait_for("rejected connection peer=127.0.0.1:").await;
    log.wait_for("kind=\"wrong_role\"").await;

    // Plain HTTP is rejected too.
    server
        .admin()
        .post(server.url.replace("https", "http"))
        .send()
        .await
        .unwrap_err();
    log.wait_for("kind=\"plaintext\"").await;

    // A client from another cluster doesn't trust this server's CA.
    let other_server = TestServer::with_alerts(0);
    let url = server.url.clone();
    let other_client = other_server.admin();
    other_client
        .get(format!("{url}/api/v1/status"))
        .send()
        .await
        .unwrap_err();
    log.wait_for("peer rejected our certificate").await;
}

#[tokio::test]
async fn returns_errors_as_json() {
    let server = TestServer::with_alerts(0);

    // An invalid parameter gets an error with a code, a message and a hint.
    let (status, error) = server.get("/api/v1/alerts?limit=0").await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(
        error,
        json!({"error": {
            "code": "invalid_parameter",
            "message": "parameter limit: `0` is not a number from 1 to 1000",
            "hint": "use a number from 1 to 1000",
        }})
    );

    // Unknown paths and unsupported methods use the same error format.
    let (status, error) = server.get("/api/v1/nothing").await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::NOT_FOUND, &json!("not_found"))
    );
    let (status, error) = fetch_json(
        server
            .admin()
            .delete(format!("{}/api/v1/alerts", server.url)),
    )
    .await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::METHOD_NOT_ALLOWED, &json!("method_not_allowed"))
    );

    // HEAD must not run the GET handler, which would create a backup only to discard it.
    let url = format!("{}/api/v1/cluster/backup", server.url);
    let response = server.admin().head(url).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn silences_api_is_alertmanager_compatible() {
    let server = TestServer::with_alerts(3);
    let url = format!("{}/api/v2/silences", server.url);

    // The first two matchers use Alertmanager's format, where `alertname` means the rule. The third
    // is a string, because Alertmanager has no `<` operator.
    let silence = json!({
        "matchers": [
            {"name": "alertname", "value": "Read sensitive file", "isRegex": false},
            {"name": "proc.name", "value": "tar|rsync", "isRegex": true, "isEqual": true},
            "user.uid < 1000",
        ],
        "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2026-11-23T12:00:00.5Z", "comment": "backup",
        "createdBy": "mallory",
    });
    let (status, created) = fetch_json(server.admin().post(&url).json(&silence)).await;
    assert_eq!(status, StatusCode::OK, "{created}");
    let id = created["silenceID"].as_str().unwrap().to_owned();

    // In the response, `alertname` becomes `rule`, `<` moves into the value, and the start time is
    // clamped to the current time. The author is the authenticated user, not the submitted
    // `createdBy`.
    let (_, list) = server
        .get("/api/v2/silences?filter=rule%3D%22Read%20sensitive%20file%22")
        .await;
    let now = "2026-11-23T10:33:54.000Z";
    assert_eq!(
        list,
        json!([{
            "id": id, "status": {"state": "active"},
            "matchers": [
                {"name": "rule", "value": "Read sensitive file", "isRegex": false, "isEqual": true,
                 "text": "rule = \"Read sensitive file\""},
                {"name": "proc.name", "value": "tar|rsync", "isRegex": true, "isEqual": true,
                 "text": "proc.name =~ \"tar|rsync\""},
                {"name": "user.uid", "value": "< 1000", "isRegex": false, "isEqual": true, "text": "user.uid < 1000"},
            ],
            "description": "Silences \"Read sensitive file\" where proc.name =~ \"tar|rsync\" and user.uid < 1000, on all hosts.",
            "startsAt": now, "endsAt": "2026-11-23T12:00:00.500Z", "updatedAt": now,
            "createdBy": "admin", "comment": "backup", "alerts": 0,
        }])
    );

    // The silence is found by `alertname=~"Read.*"` and by ID, but not by `rule=other`.
    assert_eq!(
        server.get("/api/v2/silences?filter=rule%3Dother").await.1,
        json!([])
    );
    assert_eq!(
        server
            .get("/api/v2/silences?filter=alertname%3D~%22Read.*%22")
            .await
            .1,
        list
    );
    assert_eq!(
        server.get(&format!("/api/v2/silence/{id}")).await.1,
        list[0]
    );

    // Changing the end time keeps the silence's ID. Changing the matchers expires the silence and
    // creates a new one.
    let mut changed = list[0].clone();
    changed["endsAt"] = json!("2026-11-23T13:00:00.000Z");
    let (status, updated) = fetch_json(server.admin().post(&url).json(&changed)).await;
    assert_eq!(
        (status, &updated["silenceID"]),
        (StatusCode::OK, &json!(id)),
        "{updated}"
    );
    changed["matchers"] = json!(["rule = Other"]);
    let (_, replacement) = fetch_json(server.admin().post(&url).json(&changed)).await;
    assert_ne!(replacement["silenceID"], json!(id));
    assert_eq!(
        server.get(&format!("/api/v2/silence/{id}")).await.1["status"]["state"],
        "expired"
    );

    // A silence can be deleted only once.
    let silence_url = format!(
        "{}/api/v2/silence/{}",
        server.url,
        replacement["silenceID"].as_str().unwrap()
    );
    assert_eq!(
        server
            .admin()
            .delete(&silence_url)
            .send()
            .await
            .unwrap()
            .status(),
        StatusCode::OK
    );
    assert_eq!(
        server
            .admin()
            .delete(&silence_url)
            .send()
            .await
            .unwrap()
            .status(),
        StatusCode::NOT_FOUND
    );
}

#[tokio::test]
async fn invalid_silences_are_rejected() {
    let server = TestServer::with_alerts(0);
    let post = async |path: &str, matchers: Value, ends_at: &str| {
        let silence = json!({"matchers": matchers, "endsAt": ends_at});
        fetch_json(
            server
                .admin()
                .post(format!("{}{path}", server.url))
                .json(&silence),
        )
        .await
    };

    // The fake cluster's time falls between these two timestamps.
    let (future, past) = ("2026-11-23T12:00:00Z", "2026-11-23T10:00:00Z");
    for (matchers, ends_at, expected) in [
        (
            json!([]),
            future,
            "would match nearly all alerts; add a matcher such as",
        ),
        (
            json!(["rule =~ .*", "hostname != web-1"]),
            future,
            "would match nearly all alerts",
        ),
        (json!(["rule"]), future, "expected a key, an operator"),
        (
            json!(["rule = x"]),
            past,
            "the end time must be after the start time and in the future",
        ),
        (json!("rule = x"), future, "parameter body"),
    ] {
        let (status, error) = post("/api/v2/silences", matchers, ends_at).await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert!(error.as_str().unwrap().contains(expected), "{error}");
    }

    // With `force`, a silence may match all alerts.
    assert_eq!(
        post("/api/v2/silences?force=true", json!([]), future)
            .await
            .0,
        StatusCode::OK
    );

    // A body without a JSON content type is rejected, because it could come from a cross-site form.
    let text = json!({"matchers": ["rule = x"], "endsAt": future}).to_string();
    let form = server
        .admin()
        .post(format!("{}/api/v2/silences", server.url))
        .header("content-type", "text/plain");
    assert_eq!(fetch_json(form.body(text)).await.0, StatusCode::BAD_REQUEST);

    // A client without credentials is rejected.
    let anonymous_request = server
        .anonymous()
        .post(format!("{}/api/v2/silences", server.url))
        .json(&json!({}));
    assert_eq!(
        fetch_json(anonymous_request).await.0,
        StatusCode::UNAUTHORIZED
    );

    // Without a leader, even a valid silence fails.
    *server.cluster.error.lock().unwrap() = Some(ProposeError::NotLeader { leader: None });
    assert_eq!(
        post("/api/v2/silences", json!(["rule = x"]), future)
            .await
            .0,
        StatusCode::SERVICE_UNAVAILABLE
    );
}

#[tokio::test]
async fn finding_search_reflects_incident_status() {
    let server = TestServer::with_alerts(3);
    server.cluster.admit(3);
    let count = async |query: &str| {
        let (status, page) = server.get(&format!("/api/v1/findings?{query}")).await;
        assert_eq!(status, StatusCode::OK, "{page}");
        page["total"].as_u64().unwrap()
    };

    // The three alerts, with PIDs 1 to 3, form a single finding in an open incident.
    let (_, page) = server.get("/api/v1/findings?status=open").await;
    let finding = &page["findings"][0];
    assert_eq!(
        (&finding["rule"], &finding["alerts"]),
        (&json!("Read sensitive file"), &json!(3)),
        "{page}"
    );
    assert_eq!(
        finding["latest"]["id"],
        json!(testing::alert_id(3).to_string())
    );

    // A finding matches if any of its alerts does.
    assert_eq!(
        (
            count("match=rule=x").await,
            count("condition=proc.pid%20=%202&sort=alerts").await
        ),
        (0, 1)
    );

    // All the alerts arrived before 10:40. Paging past the only finding doesn't change the total.
    assert_eq!(
        (
            count("since=2026-11-23T10:40:00Z").await,
            count("cursor=1").await
        ),
        (0, 1)
    );

    // Resolving the incident updates the finding's status.
    let id = testing::alert_id(1).to_string();
    let resolve =
        json!({"incidents": [{"id": id}], "action": "resolve", "classification": "benign"});
    let request = server
        .admin()
        .post(format!("{}/api/v1/incidents/decisions", server.url));
    assert_eq!(fetch_json(request.json(&resolve)).await.0, StatusCode::OK);
    assert_eq!(
        (
            count("status=open").await,
            count("status=open,resolved").await
        ),
        (0, 1)
    );

    let (_, page) = server.get("/api/v1/findings").await;
    assert_eq!(
        page["findings"][0]["incident"],
        json!({
            "id": id, "name": "shop/web", "status": "resolved", "assignee": "admin", "classification": "benign",
            "undelivered": ["audit"],
        })
    );

    // Alert searches can use the incident's assignee and status. The condition is
    // `assignee = admin and proc.pid = 2`.
    let (_, facets) = server
        .get("/api/v1/facets?field=status&condition=assignee%20=%20admin%20and%20proc.pid%20=%202")
        .await;
    assert_eq!(
        (
            &facets["alerts"],
            &facets["facets"][0]["values"][0]["value"]
        ),
        (&json!(1), &json!("resolved"))
    );
}

#[tokio::test]
async fn alert_shows_who_was_notified() {
    let server = TestServer::with_alerts(1);
    server.cluster.admit(1);
    let (status, body) = server
        .get(&format!(
            "/api/v1/alerts/{}/notifications",
            testing::alert_id(1)
        ))
        .await;
    assert_eq!(status, StatusCode::OK, "{body}");
    assert_eq!(
        body["steps"][6],
        json!({"kind": "route", "decided": true, "by": "audit", "id": null})
    );
    assert_eq!(
        (
            &body["notifications"][0]["receiver"],
            &body["notifications"][0]["state"]
        ),
        (&json!("audit"), &json!("pending"))
    );
}

#[tokio::test]
async fn route_test_reports_route_and_silence() {
    let server = TestServer::with_alerts(1);

    // The stored alert would be sent to `audit` through the root route, whose path is `[""]`.
    let path = format!("/api/v1/routes/test?alert={}", testing::alert_id(1));
    let (status, notified) = server.get(&path).await;
    assert_eq!(
        (status, &notified["outcome"]),
        (StatusCode::OK, &json!("notified")),
        "{notified}"
    );
    assert_eq!(
        notified["routes"],
        json!([{"receiver": "audit", "path": [""], "notified_at": "2026-11-23T10:33:54.000Z", "group": null}])
    );

    // The route list attributes the history's only alert to the root route.
    let (_, routes) = server.get("/api/v1/routes").await;
    let route = json!({"path": [""], "receiver": "audit", "group_by": null, "continue": false, "alerts": 1});
    assert_eq!(
        routes,
        json!({"routes": [route], "alerts": 1, "complete": true})
    );

    // Testing an alert that matches a silence reports the silence's ID.
    let silence = json!({"matchers": ["fd.name = /etc/shadow"], "endsAt": "2026-11-23T12:00:00Z"});
    let (_, created) = fetch_json(
        server
            .admin()
            .post(format!("{}/api/v2/silences", server.url))
            .json(&silence),
    )
    .await;
    let alert: Value = serde_json::from_str(&testing::falco_json(7, "web-7")).unwrap();
    let (_, silenced) = fetch_json(
        server
            .admin()
            .post(format!("{}/api/v1/routes/test", server.url))
            .json(&alert),
    )
    .await;
    assert_eq!(silenced["outcome"], "silenced");
    assert_eq!(silenced["silences"], json!([created["silenceID"]]));

    // A body that isn't an alert is rejected.
    let empty_request = server
        .admin()
        .post(format!("{}/api/v1/routes/test", server.url))
        .json(&json!({}));
    assert_eq!(fetch_json(empty_request).await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn tests_receiver_and_retries_its_notifications() {
    let server = TestServer::with_alerts(0);
    let post = async |path: &str| {
        fetch_json(
            server
                .admin()
                .post(format!("{}/api/v1/receivers/{path}", server.url))
                .json(&json!({})),
        )
        .await
    };

    // The `audit` receiver writes the test notification to its file.
    let (status, test) = post("audit/test").await;
    let test = &test["members"][0];
    assert_eq!(
        (status, &test["delivered"], &test["member"]),
        (StatusCode::OK, &json!(true), &json!("aggregator-1"))
    );
    let path = server.dir.path().join("alerts.jsonl");
    let sent = std::fs::read_to_string(&path).unwrap();
    assert!(
        sent.contains("admin sent this test notification to audit"),
        "{sent}"
    );

    // Replacing the file with a directory makes the next test notification fail. An unknown
    // receiver returns 404.
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    let (_, test) = post("audit/test").await;
    assert!(
        test["members"][0]["error"]
            .as_str()
            .unwrap()
            .contains("alerts.jsonl"),
        "{test}"
    );
    assert_eq!(post("pager/test").await.0, StatusCode::NOT_FOUND);

    // Resending a receiver's dead letters also retries its pending notifications. `admit(1)`
    // creates one pending notification.
    let retry = || dead_letters::post(&server, "resend", json!({"receiver": "audit"}));
    assert_eq!(retry().await.1, json!({"resent": 0, "retried": 0}));
    server.cluster.admit(1);
    assert_eq!(retry().await.1, json!({"resent": 0, "retried": 1}));

    // The audit log lists the retry and both receiver tests, newest first, and can be filtered by
    // author.
    let (_, audit) = server.get("/api/v1/audit?author=admin&since=1h").await;
    let actions = audit["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["action"].as_str().unwrap());
    assert_eq!(
        actions.collect::<Vec<_>>(),
        ["retry notifications", "test receiver", "test receiver"]
    );
    assert_eq!(
        server.get("/api/v1/audit?author=ada").await.1["entries"],
        json!([])
    );
}

#[tokio::test]
async fn analyst_adds_alert_with_basic_auth() {
    let server = TestServer::with_alerts(0);
    let user = json!({"name": "ada", "role": "analyst", "password": "correct horse battery"});
    let add_user = server.admin().post(format!("{}/api/v1/users", server.url));
    assert_eq!(fetch_json(add_user.json(&user)).await.0, 200);

    let alert: Value = serde_json::from_str(&testing::falco_json(7, "web-7")).unwrap();
    let add = server
        .anonymous()
        .post(format!("{}/api/v1/alerts", server.url))
        .basic_auth("ada", Some("correct horse battery"));
    assert_eq!(
        fetch_json(add.json(&alert)).await,
        (StatusCode::OK, json!({}))
    );
    assert_eq!(
        &*server.cluster.stored_alerts.lock().unwrap()[0].hostname,
        "web-7"
    );
}

/// Returns a command with one heartbeat per `(agent name, rules digest)` pair. Each agent reports 7
/// dropped events.
fn heartbeats(agents: &[(&str, &str)]) -> Command {
    let update = |(agent, rules): &(&str, &str)| {
        let report = AgentReport {
            rules_sha256: (*rules).into(),
            rules_description_sha256: (*rules).into(),
            dropped: 7,
            ..AgentReport::default()
        };
        let change = AgentChange::Heartbeat(report);
        AgentUpdate {
            agent: (*agent).into(),
            last_heartbeat_at: testing::NOW,
            change,
            alert: None,
        }
    };

    // These updates don't raise any alerts, so the policy values are arbitrary.
    let policy = Policy {
        dedup_window_ms: 1,
        rule_rate_per_minute: 1,
        rule_burst: 1,
        summary_interval_ms: 1,
    };
    let updates = agents.iter().map(update).collect();
    Command::UpdateAgents(AgentUpdates {
        at: testing::NOW,
        policy,
        updates,
    })
}

#[tokio::test]
async fn starting_agents_are_excluded_from_differences() {
    let server = TestServer::with_alerts(0);
    let command = heartbeats(&[("a", ""), ("b", ""), ("c", "one")]);
    server.cluster.state.lock().unwrap().apply(command);

    let (_, list) = server.get("/api/v1/agents").await;

    let agents = list["agents"].as_array().unwrap();
    let differences = Vec::from_iter(agents.iter().map(|agent| &agent["differences"]));
    assert_eq!(json!(differences), json!([[], [], []]));
}

#[tokio::test]
async fn lists_agents_needing_attention_first() {
    let server = TestServer::with_alerts(0);

    // Agent `c` runs different rules from the majority, and `d` misses its heartbeats and goes
    // offline.
    let mut command = heartbeats(&[("a", "one"), ("b", "one"), ("c", "two"), ("d", "one")]);
    if let Command::UpdateAgents(AgentUpdates { updates, .. }) = &mut command {
        let change = AgentChange::Missed {
            previous_state: AgentState::Connected,
        };
        updates.push(AgentUpdate {
            agent: "d".into(),
            last_heartbeat_at: testing::NOW,
            change,
            alert: None,
        });
    }
    server.cluster.state.lock().unwrap().apply(command);

    // The offline agent sorts first, then the agent with different rules, then the rest by name.
    let (status, list) = server.get("/api/v1/agents?limit=3").await;
    assert_eq!(status, StatusCode::OK, "{list}");
    let names: Vec<_> = list["agents"]
        .as_array()
        .unwrap()
        .iter()
        .map(|agent| agent["name"].as_str().unwrap())
        .collect();
    assert_eq!((names, &list["total"]), (vec!["d", "c", "a"], &json!(4)));
    assert_eq!(
        list["counts"],
        json!({"offline": 1, "rejected": 0, "pending": 0, "stopped": 0, "connected": 3})
    );
    assert_eq!(
        (
            &list["agents"][1]["differences"],
            &list["agents"][2]["differences"]
        ),
        (&json!(["rules"]), &json!([]))
    );

    // The dropped event total includes the agent that isn't on this page.
    assert_eq!(list["dropped"], 4 * 7);

    // The second page has only the remaining agent.
    let next = list["next_cursor"].as_str().unwrap();
    let (_, last) = server
        .get(&format!("/api/v1/agents?limit=3&cursor={next}"))
        .await;
    assert_eq!(
        (
            &last["agents"][0]["name"],
            &last["agents"][1],
            &last["next_cursor"]
        ),
        (&json!("b"), &json!(null), &json!(null))
    );

    // The list can be filtered by name, ignoring case, and by state. Invalid values are rejected.
    assert_eq!(
        server.get("/api/v1/agents?cursor=x").await.0,
        StatusCode::BAD_REQUEST
    );
    assert_eq!(server.get("/api/v1/agents?q=B").await.1["total"], 1);
    assert_eq!(
        server.get("/api/v1/agents?state=offline").await.1["total"],
        1
    );
    assert_eq!(
        server.get("/api/v1/agents?state=dead").await.0,
        StatusCode::BAD_REQUEST
    );

    // Get and remove a single agent.
    let (_, agent) = server.get("/api/v1/agents/d").await;
    assert_eq!(
        (&agent["last_heartbeat_at"], &agent["dropped"]),
        (&json!("2026-11-23T10:33:54.000Z"), &json!(7))
    );
    let agent_url = format!("{}/api/v1/agents/d", server.url);
    assert_eq!(
        fetch_json(server.admin().delete(&agent_url)).await.0,
        StatusCode::OK
    );
    assert_eq!(
        fetch_json(server.admin().delete(&agent_url)).await.0,
        StatusCode::NOT_FOUND
    );
    assert_eq!(
        server.get("/api/v1/agents/d").await.0,
        StatusCode::NOT_FOUND
    );
}

/// Builds an agent's rule set description from `(name, line, condition)` tuples. Every rule uses
/// the `outer` macro, which uses `inner`. The `other` macro is unused.
fn rule_set(sha256: &str, rules: &[(&str, usize, &str)]) -> RuleSet {
    let describe = |(name, line, condition): &(&str, usize, &str)| {
        json!({
            "info": {"name": name, "condition": condition, "priority": "Warning", "output": "o", "description": format!("Bad. What to do: check\n {name}. Then relax."),
                "enabled": true, "source": "syscall", "tags": ["T1"], "capture": false},
            "details": {"macros": ["outer"], "condition_compiled": "evt.type = open"},
            "position": {"file": "r.yaml", "line": line},
        })
    };
    let define = |name: &str, macros: &[&str]| {
        let info = json!({"name": name, "condition": format!("is {name}")});
        json!({"info": info, "details": {"macros": macros}})
    };
    let macros = [
        define("outer", &["inner"]),
        define("inner", &[]),
        define("other", &[]),
    ];

    // Agents send the description as gzipped JSON.
    let document = json!({"rules": rules.iter().map(describe).collect::<Vec<_>>(), "macros": macros, "lists": []});
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    serde_json::to_writer(&mut gzip, &document).unwrap();
    RuleSet {
        sha256: sha256.into(),
        description: gzip.finish().unwrap().into(),
    }
}

#[tokio::test]
async fn rules_show_how_agents_differ() {
    let server = TestServer::with_alerts(3);
    let name = "Read sensitive file";
    let author = Author::new(AuthorKind::Agent, "web-1");

    // Between the two rule sets, one rule differs in its condition and the other only in its line
    // number.
    for rules in [
        rule_set("one", &[(name, 7, "a and outer"), ("STDIN/STDOUT", 9, "b")]),
        rule_set(
            "two",
            &[("STDIN/STDOUT", 3, "b"), (name, 20, "changed and outer")],
        ),
    ] {
        server
            .cluster
            .apply_user_action(author.clone(), UserAction::StoreRules(rules))
            .await
            .unwrap()
            .unwrap();
    }

    // Agent `d`'s rule set isn't stored, so the list covers three agents and is marked incomplete.
    let agents = [("a", "one"), ("b", "one"), ("c", "two"), ("d", "unknown")];
    server
        .cluster
        .state
        .lock()
        .unwrap()
        .apply(heartbeats(&agents));

    let (status, list) = server.get("/api/v1/rules").await;
    assert_eq!(status, StatusCode::OK, "{list}");
    assert_eq!(
        (&list["agents"], &list["complete"]),
        (&json!(3), &json!(false))
    );

    // All three agents have both rules. The first rule has two definitions and three alerts. The
    // second has one definition, because line numbers are ignored.
    let rules = list["rules"].as_array().unwrap();
    let summarize =
        |rule: &Value| ["name", "agents", "definitions", "alerts"].map(|key| rule[key].clone());
    let expected = [json!([name, 3, 2, 3]), json!(["STDIN/STDOUT", 3, 1, 0])];
    assert_eq!(
        rules
            .iter()
            .map(|rule| json!(summarize(rule)))
            .collect::<Vec<_>>(),
        expected
    );

    // The most common definition is listed first, along with the macros that it uses directly or
    // indirectly.
    let (_, details) = server.get("/api/v1/rules/Read%20sensitive%20file").await;
    let [most_common, other] = &details["definitions"].as_array().unwrap()[..] else {
        panic!("{details}")
    };
    assert_eq!(
        (
            &most_common["line"],
            &most_common["condition"],
            &most_common["agents"]
        ),
        (&json!(7), &json!("a and outer"), &json!(["a", "b"]))
    );
    assert_eq!(
        (&other["condition"], &other["rules_sha256"]),
        (&json!("changed and outer"), &json!(["two"]))
    );
    let macros = json!([{"name": "inner", "condition": "is inner"}, {"name": "outer", "condition": "is outer"}]);
    assert_eq!(most_common["macros"], macros);

    // Rule names can contain slashes.
    assert_eq!(
        server.get("/api/v1/rules/STDIN%2FSTDOUT").await.0,
        StatusCode::OK
    );
    assert_eq!(
        server.get("/api/v1/rules/none").await.0,
        StatusCode::NOT_FOUND
    );
}

#[tokio::test]
async fn preview_counts_alerts_that_would_be_silenced() {
    let server = TestServer::with_alerts(12);
    server.cluster.admit(12);

    // The matchers `rule =~ Read.*` and `proc.pid > 10` select the last 2 of the 12 alerts.
    let (status, mut preview) =
        server.get("/api/v1/silences/preview?since=24h&match=rule%20%3D~%20Read.*&match=proc.pid%20%3E%2010").await;
    assert_eq!(status, StatusCode::OK, "{preview}");

    // Check `histogram` and `top_incidents` separately, leaving `null` in their place. The
    // histogram covers 24 hours in 15-minute steps.
    let (histogram, incidents) = (preview["histogram"].take(), preview["top_incidents"].take());
    let counts = histogram["alerts"]["Warning"]
        .as_array()
        .unwrap()
        .iter()
        .map(|count| count.as_u64().unwrap());
    assert_eq!(
        (counts.sum::<u64>(), &histogram["step_ms"]),
        (2, &json!(900_000))
    );
    assert_eq!(
        (&incidents[0]["name"], &incidents[0]["status"]),
        (&json!("shop/web"), &json!("open"))
    );
    assert_eq!(
        preview,
        json!({
            "alerts": 2, "notified": 2, "receivers": {"audit": 2}, "histogram": null,
            "rules": 1, "top_rules": [{"rule": "Read sensitive file", "alerts": 2}],
            "resources": 1, "top_resources": [{"resource": "shop/web", "alerts": 2}],
            "open_incidents": 1, "top_incidents": null, "complete": true, "selective": true, "warnings": [],
        })
    );

    // `hostname != x` matches every alert, so it isn't selective.
    let (_, all) = server
        .get("/api/v1/silences/preview?match=hostname%20!%3D%20x")
        .await;
    assert_eq!(
        (&all["alerts"], &all["selective"]),
        (&json!(12), &json!(false))
    );
}

#[tokio::test]
async fn warns_about_unknown_matcher_labels() {
    let server = TestServer::with_alerts(1);
    let expected = json!(["unknown label `hostnme`; did you mean `hostname`?"]);
    for path in ["/api/v1/alerts", "/api/v1/silences/preview"] {
        let (status, body) = server
            .get(&format!("{path}?match=hostnme%3Dweb-1&match=ct.user%3Dada"))
            .await;
        assert_eq!((status, &body["warnings"]), (StatusCode::OK, &expected));
    }
    let silence = json!({"matchers": ["hostnme = web-1"], "endsAt": "2026-11-23T12:00:00Z"});
    let (_, created) = fetch_json(
        server
            .admin()
            .post(format!("{}/api/v2/silences", server.url))
            .json(&silence),
    )
    .await;
    assert_eq!(created["warnings"], expected);
}

#[tokio::test]
async fn leaderless_member_is_live_but_not_ready() {
    let server = TestServer::with_alerts(0);
    server
        .cluster
        .fail_check(tiercel_health::Check::Commits, "no leader");
    assert_eq!(
        server.get("/healthz").await,
        (StatusCode::OK, json!({"status": "ok"}))
    );
    assert_eq!(
        server.get("/readyz").await,
        (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({"status": "not ready"})
        )
    );

    // The member is ready only if the failed component is excluded.
    let without_disk = server.get("/readyz?exclude=disk").await.0;
    assert_eq!(without_disk, StatusCode::SERVICE_UNAVAILABLE);
    let without_commits = server.get("/readyz?exclude=commits").await.0;
    assert_eq!(without_commits, StatusCode::OK);
}

#[tokio::test]
async fn web_ui_is_public_with_strict_csp() {
    let server = TestServer::with_alerts(0);
    let get = |url: String| {
        server
            .anonymous()
            .get(url)
            .header("accept-encoding", "gzip")
            .send()
    };

    // Every web UI page is served without a login and with a strict content security policy.
    for path in ["/", "/agents", "/alerts/spool-7-1-42"] {
        let url = reqwest::Url::parse(&format!("{}{path}", server.url)).unwrap();
        let page = get(url.to_string()).await.unwrap();
        assert_eq!(page.status(), StatusCode::OK);
        assert_eq!(page.headers()["cache-control"], "no-store");
        assert_eq!(page.headers()["x-content-type-options"], "nosniff");
        let policy = page.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"));

        // The page's assets are compressed and can be cached indefinitely.
        let text = page.text().await.unwrap();
        let asset_urls: Vec<_> = text
            .split('"')
            .filter(|quoted| quoted.contains("assets/"))
            .collect();
        assert!(asset_urls.len() >= 3, "{text}");
        for asset_url in asset_urls {
            // URLs must be relative so that a proxy can serve the UI under a path prefix.
            assert!(asset_url.starts_with("./"), "{asset_url}");
            let asset = get(url.join(asset_url).unwrap().to_string()).await.unwrap();
            assert_eq!(asset.status(), StatusCode::OK, "{asset_url} on {path}");
            assert!(
                asset.headers()["cache-control"]
                    .to_str()
                    .unwrap()
                    .contains("immutable")
            );
            assert_eq!(asset.headers()["content-encoding"], "gzip");
        }
    }

    // Unknown assets and API routes don't fall back to `index.html`.
    for path in ["/assets/none.js", "/api/none"] {
        assert_eq!(
            get(format!("{}{path}", server.url)).await.unwrap().status(),
            StatusCode::NOT_FOUND
        );
    }
}

#[tokio::test]
async fn cluster_operations_record_author() {
    let server = TestServer::with_alerts_and_viewer_token(0, TOKEN);
    let url = format!("{}/api/v1/cluster", server.url);

    // The fake cluster echoes each operation and its author.
    let (status, outcome) = fetch_json(
        server
            .admin()
            .post(format!("{url}/transfer-leadership"))
            .json(&json!({"to": 2})),
    )
    .await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(
        outcome["message"],
        "admin: TransferLeadership { to: Some(2) }"
    );
    let (_, outcome) =
        fetch_json(server.admin().delete(format!("{url}/members/3?force=true"))).await;
    assert_eq!(
        outcome["message"],
        "admin: Remove { member_id: 3, force: true }"
    );

    // A viewer's token cannot change the cluster.
    let with_token = server
        .anonymous()
        .post(format!("{url}/transfer-leadership"))
        .bearer_auth(TOKEN)
        .json(&json!({}));
    let (status, error) = fetch_json(with_token).await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::FORBIDDEN, &json!("forbidden"))
    );

    // A new member's address must include a port.
    let new_member = json!({"name": "four", "raft": "four", "ingest": "four:5050"});
    let (status, error) = fetch_json(
        server
            .admin()
            .post(format!("{url}/members"))
            .json(&new_member),
    )
    .await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(
        error["error"]["message"],
        "parameter raft: expected host:port, found `four`"
    );
}

#[tokio::test]
async fn stale_reads_are_opt_in() {
    let server = TestServer::with_alerts(0);
    *server.cluster.error.lock().unwrap() = Some(ProposeError::NoQuorum {
        last_contact_ms: 9_000,
    });
    let (status, error) = server.get("/api/v1/counters").await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::SERVICE_UNAVAILABLE, &json!("unavailable"))
    );
    assert_eq!(
        server.get("/api/v1/counters?consistency=stale").await.0,
        StatusCode::OK
    );
    assert_eq!(
        server.get("/api/v1/status").await.0,
        StatusCode::OK,
        "status should be available without a quorum"
    );
}

#[tokio::test]
async fn searches_are_partial_while_the_member_is_behind() {
    let server = TestServer::with_alerts(1);
    assert!(server.get("/api/v1/alerts").await.1["missing"].is_null());

    server.cluster.status.lock().unwrap().lag = tiercel_raft::Lag::Behind(tiercel_raft::LAG_MAX);
    let (_, page) = server.get("/api/v1/alerts").await;
    assert_eq!(page["alerts"].as_array().unwrap().len(), 1);
    let missing = page["missing"].as_str().unwrap();
    assert!(
        missing.starts_with("this member is not up to date"),
        "{missing}"
    );
}

#[tokio::test]
async fn quarantined_member_serves_only_health_endpoints() {
    let server = TestServer::with_alerts(1);
    server.cluster.health.lock().unwrap().quarantine = Some("state diverged".to_owned());
    server
        .cluster
        .fail_check(tiercel_health::Check::Commits, "entries are pending");
    server.cluster.fail_check(
        tiercel_health::Check::State,
        "this member is quarantined: state diverged",
    );
    for path in [
        "/api/v1/counters?consistency=stale",
        "/api/v1/alerts",
        "/api/v2/silences",
    ] {
        assert_eq!(
            server.get(path).await.0,
            StatusCode::SERVICE_UNAVAILABLE,
            "{path}"
        );
    }
    assert_eq!(server.get("/api/v1/cluster/doctor").await.0, StatusCode::OK);
    let (status, body) = server.get("/api/v1/status").await;
    assert_eq!(
        (status, &body["not_ready"]),
        (
            StatusCode::OK,
            &json!(
                "state: failed since 2026-11-23T10:33:54.000Z: this member is quarantined: state diverged"
            )
        )
    );
}

/// Calls every route anonymously, then with a certificate, a session and a token for each role.
/// Most of the requests are invalid, so the test checks only whether the status is 401 or 403.
#[tokio::test]
async fn every_route_requires_its_permission() {
    let server = TestServer::with_alerts(0);
    let anonymous = server.anonymous();
    for (method, url, permission) in server.routes() {
        let status = async |client: Client| {
            client
                .request(method.clone(), &url)
                .json(&json!({}))
                .send()
                .await
                .unwrap()
                .status()
        };

        // Without credentials, only public routes can be used.
        let is_public = permission == Permission::Public;
        assert_eq!(
            status(server.anonymous()).await == StatusCode::UNAUTHORIZED,
            !is_public,
            "{url}"
        );

        // The lowest role that has the permission. Tokens can never create credentials or download
        // an unencrypted backup.
        let required_role = match permission {
            Permission::Public | Permission::Read | Permission::ManageOwnAccount => {
                ClientRole::Viewer
            }
            Permission::Silence
            | Permission::Acknowledge
            | Permission::SearchActivity
            | Permission::AddAlerts
            | Permission::ManageNotifications => ClientRole::Analyst,
            Permission::Respond => ClientRole::Responder,
            Permission::ManageUsers
            | Permission::ManageAgents
            | Permission::CreateJoinTokens
            | Permission::ManageMembers
            | Permission::RevokeCertificates
            | Permission::ManageConfig
            | Permission::ManageRules
            | Permission::Backup
            | Permission::FinalizeUpgrade => ClientRole::Admin,
        };
        let excludes_tokens = matches!(
            permission,
            Permission::ManageOwnAccount | Permission::ManageUsers | Permission::CreateJoinTokens
        ) || url.ends_with("/cluster/backup");
        for role in ClientRole::ALL {
            let is_forbidden = status(server.client(role)).await == StatusCode::FORBIDDEN;
            assert_eq!(
                is_forbidden,
                role < required_role,
                "{method} {url} as {role}"
            );
            for (credential, secret) in server.add_user(role) {
                let request = anonymous.request(method.clone(), &url).json(&json!({}));
                let is_forbidden = request.bearer_auth(secret).send().await.unwrap().status()
                    == StatusCode::FORBIDDEN;
                let must_be_forbidden =
                    role < required_role || (credential == "token" && excludes_tokens);
                assert_eq!(
                    is_forbidden, must_be_forbidden,
                    "{method} {url} as {role} with {credential}"
                );
            }
        }
    }
}

#[tokio::test]
async fn join_token_is_single_use() {
    let server = TestServer::with_alerts(0);
    let url = |path: &str| format!("{}/api/v1/{path}", server.url);

    // A new token contains a secret and the CA certificate.
    let (_, created) = fetch_json(server.admin().post(url("agent-tokens")).json(&json!({}))).await;
    let (secret, ca) = split_token(created["token"].as_str().unwrap());
    assert_eq!(
        ca,
        std::fs::read_to_string(server.dir.path().join("ca.pem")).ok()
    );

    // The node generates a key and sends a signing request along with its token.
    let request = SigningRequest::create().unwrap();
    let join = async |name: &str, token: &str| {
        let agent = json!({"name": name, "token": token, "signing_request": request.request_pem});
        fetch_json(server.anonymous().post(url("agents")).json(&agent)).await
    };

    // A wrong secret or invalid name is rejected without consuming the token.
    assert_eq!(
        join("web-9", &secret.replace('.', ".0")).await.0,
        StatusCode::FORBIDDEN
    );
    assert_eq!(join("../x", secret).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(join("web-9@prod", secret).await.0, StatusCode::FORBIDDEN);

    // The node gets a valid agent certificate for its name.
    let (status, joined) = join("web-9", secret).await;
    assert_eq!(status, StatusCode::OK, "{joined}");

    // Save the key and certificate to one file, then load and verify them the way an agent would.
    let path = server.dir.path().join("web-9");
    let files = TlsFiles {
        ca: server.dir.path().join("ca.pem"),
        certificate: path.clone(),
        key: path,
    };
    request
        .save(joined["certificate"].as_str().unwrap(), &files)
        .unwrap();
    let credentials = Credentials::load(files, Role::Agent).unwrap();
    assert_eq!(credentials.identity().name(), "web-9");
    credentials.verify(None).unwrap();

    // A second node cannot use the token.
    let (status, error) = join("web-10", secret).await;
    assert_eq!(
        (status, &error["error"]["message"]),
        (
            StatusCode::FORBIDDEN,
            &json!("unknown, used, revoked or expired agent token")
        )
    );
}

#[tokio::test]
async fn forbidden_error_names_permission_and_role() {
    let server = TestServer::with_alerts(0);
    let request = server
        .client(ClientRole::Viewer)
        .post(format!("{}/api/v1/incidents/decisions", server.url))
        .json(&json!({}));
    let (status, error) = fetch_json(request).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert_eq!(
        error["error"]["message"],
        "this operation requires the analyst role (`acknowledge` permission)"
    );
}

/// Calls every route the way a malicious page could from an admin's browser.
#[tokio::test]
async fn rejects_cross_origin_writes() {
    let server = TestServer::with_alerts(1);

    // Use the replicated state's `Debug` output to detect any change.
    let state = || format!("{:#?}", server.cluster.state.lock().unwrap());
    let before = state();
    for (method, url, _) in server.routes() {
        let request = || server.admin().request(method.clone(), &url);

        // Cross-origin requests are forbidden for every method other than GET.
        for (name, value) in [
            ("origin", "https://evil.example"),
            ("origin", "http://proxy.example.evil.example"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
        ] {
            let status = request()
                .json(&json!({}))
                .header(name, value)
                .send()
                .await
                .unwrap()
                .status();
            assert!(
                method == Method::GET || status == StatusCode::FORBIDDEN,
                "{method} {url} {name}: {value}: {status}"
            );
        }

        // Every content type that a cross-site form can send is rejected.
        for content_type in [
            "application/x-www-form-urlencoded",
            "multipart/form-data; boundary=x",
            "text/plain",
        ] {
            if method == Method::POST {
                let form = request().header("content-type", content_type).body("{}");
                assert_eq!(
                    form.send().await.unwrap().status(),
                    StatusCode::BAD_REQUEST,
                    "{url} {content_type}"
                );
            }
        }
    }
    assert_eq!(state(), before);

    // Writes are allowed from the server's own origin and from its external URL.
    let same_origin_headers = [
        ("origin", &*server.url),
        ("origin", "http://proxy.example"),
        ("sec-fetch-site", "same-origin"),
    ];
    for (name, value) in same_origin_headers {
        let request = server
            .admin()
            .post(format!("{}/api/v1/cluster/snapshot", server.url))
            .json(&json!({}));
        assert_eq!(
            request.header(name, value).send().await.unwrap().status(),
            StatusCode::OK,
            "{name}: {value}"
        );
    }
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_operators() {
    // The usual soft limit of 1,024 open files is too low for this test.
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit).unwrap();

    let server = TestServer::with_alerts(0);
    let address = server.url.strip_prefix("https://").unwrap();

    // Exceed the pending connection limit with connections that never start a TLS handshake.
    let mut idle = Vec::new();
    for _ in 0..PENDING_MAX + 100 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }

    // Open more connections that complete the handshake without a certificate but never send a
    // request.
    let tls = TlsConnector::from(Arc::new(
        ClientTls::anonymous(&server.dir.path().join("ca.pem"))
            .unwrap()
            .web_config(),
    ));
    let mut anonymous = Vec::new();
    for _ in 0..20 {
        let socket = TcpStream::connect(address).await.unwrap();
        anonymous.push(
            tls.connect("127.0.0.1".try_into().unwrap(), socket)
                .await
                .unwrap(),
        );
    }

    // An operator still gets a response within a second.
    let status = tokio::time::timeout(Duration::from_secs(1), server.get("/api/v1/status"))
        .await
        .unwrap()
        .0;
    assert_eq!(status, StatusCode::OK);
}

/// Checks the session cookie's attributes and returns it as `name=value`.
fn session_cookie(response: &reqwest::Response) -> String {
    let cookie = response.headers()["set-cookie"].to_str().unwrap();
    assert!(
        cookie.starts_with("__Host-")
            && cookie.contains("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{cookie}"
    );
    cookie.split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn short_initial_password_must_be_changed() {
    let server = TestServer::with_alerts(0);

    let login = LoginMethod::Password(hash_password("admin").unwrap());
    let add = UserAction::ChangeAccount(AccountChange::AddFirstUser {
        user: "admin".into(),
        login,
    });
    server
        .cluster
        .apply_user_action(Author::new(AuthorKind::Member, "one"), add)
        .await
        .unwrap()
        .unwrap();

    // The initial password is too short to authenticate a request.
    let url = format!("{}/api/v1/session", server.url);
    let (_, basic) = fetch_json(
        server
            .anonymous()
            .get(&url)
            .basic_auth("admin", Some("admin")),
    )
    .await;
    assert_eq!(basic["error"]["code"], "password_change_required");

    // Order matters: the fifth login sets the long password, after which the initial one stops
    // working.
    let long_password = "correct horse battery";
    for (password, new_password, error) in [
        ("wrong", None, Some("login_failed")),
        ("wrong", Some(long_password), Some("login_failed")),
        ("admin", None, Some("password_change_required")),
        ("admin", Some("short"), Some("invalid_parameter")),
        ("admin", Some(long_password), None),
        ("admin", Some(long_password), Some("login_failed")),
        (long_password, None, None),
    ] {
        let login = json!({"name": "admin", "password": password, "new_password": new_password});
        let (_, response) = fetch_json(server.anonymous().post(&url).json(&login)).await;
        assert_eq!(response["error"]["code"].as_str(), error, "{login}");
    }
}

#[tokio::test]
async fn user_sets_password_via_link_then_logs_in_and_out() {
    let server = TestServer::with_alerts(0);
    let (url, browser) = (format!("{}/api/v1", server.url), server.anonymous());

    // Adding a user without a password returns a one-time link.
    let new_user = json!({"name": "ada@example.org", "role": "analyst"});
    let (status, added) =
        fetch_json(server.admin().post(format!("{url}/users")).json(&new_user)).await;
    assert_eq!(status, StatusCode::OK, "{added}");
    let link = added["link"]
        .as_str()
        .unwrap()
        .strip_prefix("login#link=")
        .unwrap();

    // The link enforces the minimum password length, logs the user in, and works only once.
    let set_password = |password: &str| {
        browser
            .post(format!("{url}/session/link"))
            .json(&json!({"link": link, "password": password}))
    };
    assert_eq!(
        fetch_json(set_password("short")).await.0,
        StatusCode::BAD_REQUEST
    );
    let response = set_password("correct horse battery").send().await.unwrap();
    let session = session_cookie(&response);
    assert_eq!(response.json::<Value>().await.unwrap()["role"], "analyst");
    assert_eq!(
        fetch_json(set_password("correct horse battery")).await.0,
        StatusCode::UNAUTHORIZED,
        "the link should work only once"
    );

    // The session cookie is recognized alongside other cookies.
    let show = |session: &str| {
        browser
            .get(format!("{url}/session"))
            .header("cookie", format!("a=b; {session}"))
    };
    let (_, body) = fetch_json(show(&session)).await;
    assert_eq!(
        (&body["kind"], &body["name"]),
        (&json!("user"), &json!("ada@example.org"))
    );
    assert!(
        body["permissions"]
            .as_array()
            .unwrap()
            .contains(&json!("silence"))
    );

    // Changing the password starts a new session and invalidates the old one.
    let change =
        json!({"current_password": "correct horse battery", "password": "another horse battery"});
    let change = browser
        .post(format!("{url}/session/password"))
        .header("cookie", &session)
        .json(&change);
    let new_session = session_cookie(&change.send().await.unwrap());
    assert_eq!(
        fetch_json(show(&session)).await.0,
        StatusCode::UNAUTHORIZED,
        "other sessions should be invalidated"
    );

    // Logging out invalidates only the current session.
    let log_in = json!({"name": "ada@example.org", "password": "another horse battery"});
    let other_session = session_cookie(
        &browser
            .post(format!("{url}/session"))
            .json(&log_in)
            .send()
            .await
            .unwrap(),
    );
    browser
        .delete(format!("{url}/session"))
        .header("cookie", &new_session)
        .send()
        .await
        .unwrap();
    assert_eq!(
        fetch_json(show(&new_session)).await.0,
        StatusCode::UNAUTHORIZED
    );
    assert_eq!(fetch_json(show(&other_session)).await.0, StatusCode::OK);

    // Logging out everywhere invalidates the remaining session.
    browser
        .delete(format!("{url}/session?everywhere=true"))
        .header("cookie", &other_session)
        .send()
        .await
        .unwrap();
    assert_eq!(
        fetch_json(show(&other_session)).await.0,
        StatusCode::UNAUTHORIZED
    );
}

#[tokio::test]
async fn failed_logins_back_off_without_revealing_usernames() {
    let server = TestServer::with_alerts(0);
    let (url, browser) = (format!("{}/api/v1", server.url), server.anonymous());
    for name in ["ada", "bob"] {
        let new_user = json!({"name": name, "role": "viewer", "password": "correct horse battery"});
        assert_eq!(
            fetch_json(server.admin().post(format!("{url}/users")).json(&new_user))
                .await
                .0,
            StatusCode::OK
        );
    }
    let log_in = async |name: &str, password: &str| {
        let login = json!({"name": name, "password": password});
        fetch_json(browser.post(format!("{url}/session")).json(&login)).await
    };

    // The first five failures are not delayed. An unknown user gets the same response as a known
    // one.
    for _ in 0..5 {
        let failure = log_in("ada", "wrong horse battery").await;
        assert_eq!(failure.0, StatusCode::UNAUTHORIZED);
        assert_eq!(failure, log_in("nobody", "wrong horse battery").await);
    }

    // Check that both names are throttled, even with the correct password. On a busy machine,
    // hashing can take longer than the initial one-second delay, so first fail twice more to raise
    // the delay to four seconds.
    for name in ["ada", "nobody"] {
        for _ in 0..2 {
            while log_in(name, "wrong horse battery").await.0 != StatusCode::UNAUTHORIZED {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        }

        let (status, error) = log_in(name, "correct horse battery").await;
        assert_eq!(
            (status, &error["error"]["code"]),
            (StatusCode::TOO_MANY_REQUESTS, &json!("too_many_logins"))
        );
    }
    assert_eq!(
        log_in("bob", "correct horse battery").await.0,
        StatusCode::OK,
        "other users should not be locked out"
    );
}

#[tokio::test]
async fn token_cannot_create_credentials() {
    let server = TestServer::with_alerts(0);
    let (url, client) = (format!("{}/api/v1", server.url), server.anonymous());

    // Use an admin session to create a working token. Session secrets are also accepted as bearer
    // tokens.
    let [(_, session), _] = server.add_user(ClientRole::Admin);
    let new_token = json!({"name": "ci", "role": "admin", "expires_in": "1h"});
    let (_, added) = fetch_json(
        client
            .post(format!("{url}/tokens"))
            .bearer_auth(&session)
            .json(&new_token),
    )
    .await;
    let token = added["token"].as_str().unwrap();
    assert_eq!(
        fetch_json(client.get(format!("{url}/counters")).bearer_auth(token))
            .await
            .0,
        StatusCode::OK
    );

    // Even an admin token can't create tokens or users.
    for (path, body) in [
        ("tokens", &new_token),
        ("users", &json!({"name": "mallory", "role": "admin"})),
    ] {
        let (status, _) = fetch_json(
            client
                .post(format!("{url}/{path}"))
                .bearer_auth(token)
                .json(body),
        )
        .await;
        assert_eq!(status, StatusCode::FORBIDDEN);
    }

    // Revoking the token is therefore enough to cut off access.
    let revoke = client
        .delete(format!("{url}/tokens/admin/ci"))
        .bearer_auth(&session);
    assert_eq!(fetch_json(revoke).await.0, StatusCode::OK);
    assert_eq!(
        fetch_json(client.get(format!("{url}/counters")).bearer_auth(token))
            .await
            .0,
        StatusCode::UNAUTHORIZED
    );
}

#[tokio::test]
async fn token_cannot_exceed_owner_role_or_scope() {
    let server = TestServer::with_alerts(0);
    let url = format!("{}/api/v1", server.url);

    let [(_, session), _] = server.add_user_with_access(Access {
        role: ClientRole::Analyst,
        scope: "rule = a".into(),
    });
    let create_token = |client: Client, role: &str| {
        client
            .post(format!("{url}/tokens"))
            .json(&json!({"name": "ci", "user": "analyst", "role": role}))
    };

    // Neither the analyst nor an admin can create an admin token for the analyst.
    assert_eq!(
        fetch_json(create_token(server.anonymous(), "admin").bearer_auth(&session))
            .await
            .0,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        fetch_json(create_token(server.admin(), "admin")).await.0,
        StatusCode::FORBIDDEN
    );

    // A client certificate named `analyst` can't create tokens for the user with the same name.
    let certificate_client = server.client(ClientRole::Analyst);
    assert_eq!(
        fetch_json(create_token(certificate_client, "viewer"))
            .await
            .0,
        StatusCode::NOT_FOUND,
        "a certificate should not act as the user with the same name"
    );

    // A token keeps its role and scope when its user is promoted.
    let (_, added) =
        fetch_json(create_token(server.anonymous(), "analyst").bearer_auth(&session)).await;
    let promote = server
        .admin()
        .patch(format!("{url}/users/analyst"))
        .json(&json!({"role": "admin", "scope": ""}));
    assert_eq!(fetch_json(promote).await.0, StatusCode::OK);
    let (_, body) = fetch_json(
        server
            .anonymous()
            .get(format!("{url}/session"))
            .bearer_auth(added["token"].as_str().unwrap()),
    )
    .await;
    assert_eq!(
        (&body["role"], &body["scope"]),
        (&json!("analyst"), &json!("rule = a"))
    );
}

#[tokio::test]
async fn recreated_user_does_not_inherit_credentials() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let server = TestServer::with_alerts(0);
    let (url, client) = (format!("{}/api/v1", server.url), server.anonymous());

    let old_secrets = server.add_user(ClientRole::Viewer);

    // Start a request to create a token, but withhold the body. `100 Continue` confirms that the
    // server has authenticated the caller.
    let mut tls = ClientTls::anonymous(&server.dir.path().join("ca.pem"))
        .unwrap()
        .web_config();
    let socket = TcpStream::connect(server.url.strip_prefix("https://").unwrap())
        .await
        .unwrap();

    // Without ALPN, the connection uses HTTP/1.1, which the test can write by hand.
    tls.alpn_protocols.clear();
    let mut delayed = TlsConnector::from(Arc::new(tls))
        .connect("127.0.0.1".try_into().unwrap(), socket)
        .await
        .unwrap();
    let body = r#"{"name": "late"}"#;
    let (_, session) = &old_secrets[0];
    let head = format!(
        "POST /api/v1/tokens HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\nconnection: close\r\nexpect: 100-continue\r\n\r\n",
        session,
        body.len()
    );
    delayed.write_all(head.as_bytes()).await.unwrap();
    delayed
        .read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()])
        .await
        .unwrap();

    // Delete and recreate the user. The in-flight request must now fail.
    let new_secrets = server.add_user(ClientRole::Viewer);
    delayed.write_all(body.as_bytes()).await.unwrap();
    let mut response = String::new();
    delayed.read_to_string(&mut response).await.unwrap();
    assert!(
        response.contains("permissions changed during the request"),
        "{response}"
    );

    // Only the new user's secrets work.
    let show_session =
        |secret| fetch_json(client.get(format!("{url}/session")).bearer_auth(secret));
    for ((_, old), (_, new)) in old_secrets.iter().zip(&new_secrets) {
        assert_eq!(show_session(old).await.0, StatusCode::UNAUTHORIZED);
        assert_eq!(show_session(new).await.0, StatusCode::OK);
    }
}

/// Checks that the routes available to a scoped user don't leak alerts outside the scope.
#[tokio::test]
async fn scoped_user_sees_only_alerts_in_scope() {
    let server = TestServer::with_alerts(3);
    let client = server.anonymous();

    let [(_, session), _] = server.add_user(ClientRole::Viewer);
    let set_scope = async |scope: &str| {
        let change = server
            .admin()
            .patch(format!("{}/api/v1/users/viewer", server.url));
        fetch_json(change.json(&json!({"scope": scope}))).await
    };

    // A scope must be a valid condition. Changing it invalidates the user's session.
    assert_eq!(set_scope("k8s.pod.name =").await.0, StatusCode::BAD_REQUEST);
    assert_eq!(
        set_scope("k8s.pod.name = web-2 or k8s.pod.name = web-9")
            .await
            .0,
        StatusCode::OK
    );
    assert_eq!(
        fetch_json(
            client
                .get(format!("{}/api/v1/alerts", server.url))
                .bearer_auth(&session)
        )
        .await
        .0,
        StatusCode::UNAUTHORIZED
    );

    // Recreate the user with that scope to get a new session and token. Alert `n` comes from pod
    // `web-n`, so only alert 2 is visible.
    let access = Access {
        role: ClientRole::Viewer,
        scope: "k8s.pod.name = web-2 or k8s.pod.name = web-9".into(),
    };
    let [(_, session), (_, token)] = server.add_user_with_access(access);
    let get = async |path: &str| {
        fetch_json(
            client
                .get(format!("{}/api/v1{path}", server.url))
                .bearer_auth(&session),
        )
        .await
    };

    // The other alerts can't be listed, searched for or fetched by ID.
    let (_, page) = get("/alerts").await;
    let alerts = page["alerts"].as_array().unwrap();
    assert_eq!(
        alerts.iter().map(|alert| &alert["id"]).collect::<Vec<_>>(),
        [&json!(testing::alert_id(2).to_string())]
    );
    assert_eq!(
        get("/alerts?match=k8s.pod.name%3Dweb-1").await.1["alerts"],
        json!([])
    );
    assert_eq!(
        get(&format!("/alerts/{}", testing::alert_id(2))).await.0,
        StatusCode::OK
    );
    assert_eq!(
        get(&format!("/alerts/{}", testing::alert_id(1))).await.0,
        StatusCode::NOT_FOUND
    );
    assert_eq!(
        get(&format!("/routes/test?alert={}", testing::alert_id(1)))
            .await
            .0,
        StatusCode::NOT_FOUND
    );

    // Routes that cannot be limited to a scope are forbidden.
    for path in ["/notifications", "/agents", "/audit"] {
        assert_eq!(get(path).await.0, StatusCode::FORBIDDEN, "{path}");
    }

    // Facets count only the visible alert's pod.
    let (status, facets) = get("/facets?field=k8s.pod.name").await;
    let facets = facets.to_string();
    assert_eq!(status, StatusCode::OK, "{facets}");
    assert!(
        facets.contains("web-2") && !facets.contains("web-1") && !facets.contains("web-3"),
        "{facets}"
    );

    // No GET route leaks a hidden alert. An alert can be recognized by the number in its output.
    // Skip `/stream`, because it never finishes.
    let is_checked = |(method, url, _): &(Method, String, Permission)| {
        method == Method::GET && !url.ends_with("/stream")
    };
    let mut routes_with_alerts = 0;
    for (method, url, _) in server.routes().into_iter().filter(is_checked) {
        let response = client.request(method, &url).bearer_auth(&session).send();
        let text = response.await.unwrap().text().await.unwrap();
        assert!(
            !text.contains("number=1") && !text.contains("number=3") && !text.contains("web-3"),
            "{url}: {text}"
        );
        routes_with_alerts += usize::from(text.contains("number=2"));
    }
    assert!(routes_with_alerts >= 3, "{routes_with_alerts}");

    // `/routes/test` accepts only alerts within the scope.
    for (number, expected) in [(1, StatusCode::BAD_REQUEST), (2, StatusCode::OK)] {
        let alert: Value =
            serde_json::from_str(&testing::falco_json(number, &format!("web-{number}"))).unwrap();
        let test = client
            .post(format!("{}/api/v1/routes/test", server.url))
            .bearer_auth(&session)
            .json(&alert);
        assert_eq!(fetch_json(test).await.0, expected);
    }

    // Changing the scope closes open streams.
    let stream = client
        .get(format!("{}/api/v1/stream", server.url))
        .timeout(Duration::from_secs(10));
    let stream = stream.bearer_auth(&token).send().await.unwrap();
    assert_eq!(set_scope("k8s.pod.name = web-9").await.0, StatusCode::OK);
    assert!(
        stream.text().await.is_ok(),
        "the stream should close even though the token is still valid"
    );

    // A scoped admin can't create a token for another user.
    let scoped_admin = Access {
        role: ClientRole::Admin,
        scope: "k8s.pod.name = web-2".into(),
    };
    let [(_, session), _] = server.add_user_with_access(scoped_admin);
    let token = json!({"name": "all", "user": "viewer"});
    let add = client
        .post(format!("{}/api/v1/tokens", server.url))
        .bearer_auth(&session)
        .json(&token);
    assert_eq!(
        fetch_json(add).await.0,
        StatusCode::NOT_FOUND,
        "another user's token could expose all alerts"
    );
}

#[tokio::test]
async fn finding_counts_only_alerts_in_scope() {
    let server = TestServer::with_alerts(3);
    server.cluster.admit(3);
    let [(_, session), _] = server.add_user_with_access(Access {
        role: ClientRole::Viewer,
        scope: "k8s.pod.name = web-2".into(),
    });

    // Only alert 2 is in the user's scope. An admin sees all three of the finding's alerts.
    let url = format!("{}/api/v1/findings", server.url);
    let scoped = fetch_json(server.anonymous().get(url).bearer_auth(&session))
        .await
        .1["findings"][0]
        .take();
    assert_eq!(
        server.get("/api/v1/findings").await.1["findings"][0]["alerts"],
        3
    );

    // The scoped user's count, hourly trend and timestamps reflect only alert 2.
    let trend: u64 = scoped["trend"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_u64)
        .sum();
    assert_eq!(
        (&scoped["alerts"], trend, &scoped["hostnames"]),
        (&json!(1), 1, &json!(["web-1"])),
        "{scoped}"
    );
    assert_eq!(
        [&scoped["first_seen"], &scoped["last_seen"]],
        ["2026-11-23T10:33:20.002Z"; 2]
    );
}

#[tokio::test]
async fn openapi_document_contains_every_route() {
    let server = TestServer::with_alerts(0);
    let (status, document) = server.get("/api/v1/openapi.json").await;
    assert_eq!(status, StatusCode::OK);

    // The document and the router list the same routes.
    let documented = document["paths"]
        .as_object()
        .unwrap()
        .iter()
        .flat_map(|(path, methods)| {
            methods
                .as_object()
                .unwrap()
                .keys()
                .map(move |method| format!("{} {path}", method.to_uppercase()))
        });
    let mut registered: Vec<_> = routes::v1()
        .iter()
        .map(|endpoint| format!("{} {}{}", endpoint.method, routes::V1, endpoint.path))
        .collect();
    registered.sort();
    let mut documented: Vec<_> = documented.collect();
    documented.sort();
    assert_eq!(documented, registered);

    // The document matches the checked-in file that the web UI's types are generated from.
    let text = serde_json::to_string_pretty(&document).unwrap() + "\n";
    expect_file!["../../../web/openapi.json"].assert_eq(&text);

    // Every schema is referenced.
    for name in document["components"]["schemas"]
        .as_object()
        .unwrap()
        .keys()
    {
        assert!(
            text.contains(&format!("\"#/components/schemas/{name}\"")),
            "{name} is not used"
        );
    }

    // Spot-check one route's request body schema.
    let add_member = &document["paths"]["/api/v1/cluster/members"]["post"];
    assert_eq!(
        add_member["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/NewMember"
    );
}

/// Checks that the OpenAPI document is complete. Also sends every documented enum value, to make
/// sure that the handler accepts it.
#[tokio::test]
async fn every_operation_and_parameter_is_described() {
    let server = TestServer::with_alerts(0);
    let (_, document) = server.get("/api/v1/openapi.json").await;
    let is_nonempty = |value: &Value| value.as_str().is_some_and(|text| !text.is_empty());
    let mut ids = HashSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            assert!(
                is_nonempty(&operation["summary"]) && is_nonempty(&operation["tags"][0]),
                "{method} {path}: use `route`"
            );

            // Operation IDs are derived from the summaries and must be unique.
            assert!(
                ids.insert(&operation["operationId"]),
                "{method} {path}: another route has this summary"
            );
            for parameter in operation["parameters"].as_array().unwrap() {
                let name = parameter["name"].as_str().unwrap();
                assert!(
                    is_nonempty(&parameter["description"]),
                    "{path}: document `{name}` on its field or in PATH_PARAMETERS"
                );
                let reference = parameter["schema"]["$ref"].as_str();

                // A reference is `#` followed by a JSON pointer into the document.
                let schema = reference.map_or(&parameter["schema"], |reference| {
                    document
                        .pointer(reference.strip_prefix('#').unwrap())
                        .unwrap()
                });
                assert!(
                    is_nonempty(&schema["type"]),
                    "{path}: `{name}` needs a single type"
                );

                // Try every enum value, substituting an arbitrary alert ID for `{id}`.
                for value in schema["enum"].as_array().into_iter().flatten() {
                    let concrete_path = path.replace("{id}", &testing::alert_id(7).to_string());
                    let url = format!(
                        "{}{concrete_path}?{name}={}",
                        server.url,
                        value.as_str().unwrap()
                    );
                    // `/facets` requires the `field` parameter, which other routes reject.
                    let url = if path.ends_with("/facets") {
                        format!("{url}&field=rule")
                    } else {
                        url
                    };

                    // The history is empty, so paths with an ID return 404. A rejected value would
                    // return 400.
                    let expected = if concrete_path == *path {
                        StatusCode::OK
                    } else {
                        StatusCode::NOT_FOUND
                    };
                    assert_eq!(
                        server.admin().get(&url).send().await.unwrap().status(),
                        expected,
                        "{url}"
                    );
                }
            }
        }
    }
}
