//! Tests for silences and their previews.

use super::*;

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
