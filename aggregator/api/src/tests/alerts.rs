//! Tests for searching, counting, exporting and adding alerts.

use super::*;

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
