//! Tests for errors, static files and connection limits.

use super::*;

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
