//! Tests for routes and receivers.

use super::*;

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
