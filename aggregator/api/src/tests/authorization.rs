//! Tests for permissions, tokens and scopes.

use super::*;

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
