//! Tests for the status, readiness and cluster operations.

use super::*;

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
