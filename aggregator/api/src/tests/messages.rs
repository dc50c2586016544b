//! Tests for triage from a notification, through its action links or PagerDuty.

use ring::hmac;
use tiercel_alert::{IncidentGroupKey, Priority};
use tiercel_notify::{ActionLink, LinkAction};
use tiercel_proto::AlertId;
use tiercel_state::{NotificationId, UnixMillis};

use super::incidents::{READ_RULE, backup_alerts, backup_fields, login_fields, pod_audit_alert};
use super::scenario::{LINK_KEY, Scenario, alert, pluck, text};
use super::*;

/// Returns a signed action link like the ones in notifications.
fn link(scenario: &Scenario, action: LinkAction) -> String {
    let link = ActionLink {
        receiver: "chat".into(),
        notification: NotificationId(17),
        expires_at: NOW.plus_ms(1),
        action,
    };
    format!("{}/actions/{}", scenario.server.url, link.sign(&LINK_KEY))
}

/// Opens a link anonymously and returns the page.
async fn open(scenario: &Scenario, url: &str) -> String {
    let response = scenario.server.anonymous().get(url).send().await.unwrap();
    let policy = response.headers()["content-security-policy"]
        .to_str()
        .unwrap();
    assert!(
        policy.contains("form-action 'self'") && !policy.contains("unsafe"),
        "{policy}"
    );
    response.text().await.unwrap()
}

/// Submits the page's form anonymously, like a browser would.
async fn confirm(scenario: &Scenario, url: &str, page: &str) -> StatusCode {
    let (_, rest) = page.split_once("name=\"seen\" value=\"").expect(page);
    let (seen, _) = rest.split_once('"').unwrap();
    let form = serde_urlencoded::to_string([("seen", seen), ("note", "Ada")]).unwrap();

    let request = scenario.server.anonymous().post(url);
    let request = request.header("content-type", "application/x-www-form-urlencoded");
    request.body(form).send().await.unwrap().status()
}

fn id(incident: &Value) -> AlertId {
    text(&incident["id"]).parse().unwrap()
}

/// Returns the hostnames of all incidents with the given status, sorted.
async fn hosts_with_status(scenario: &Scenario, status: &str) -> Value {
    let mut incidents = scenario.incidents(&[("status", status)]).await;
    incidents.sort_by_key(|incident| incident["name"].to_string());
    pluck(&incidents, "/origin/host")
}

fn silences(scenario: &Scenario) -> Vec<String> {
    let state = scenario.server.cluster.state.lock().unwrap();
    state
        .silences()
        .map(|silence| silence.matchers.to_string())
        .collect()
}

#[tokio::test]
async fn link_requires_confirmation_but_not_login() {
    let mut scenario = Scenario::new();
    scenario.send(&[alert(
        60,
        "db-1",
        "Warning",
        "<b>{content}",
        &login_fields("192.0.2.1", "/etc/shadow"),
    )]);
    let incident = scenario.incident("hostname = db-1").await;
    let url = link(
        &scenario,
        LinkAction::Acknowledge {
            incidents: vec![id(&incident)],
        },
    );

    let page = open(&scenario, &url).await;
    assert!(
        page.contains("<li>db-1, login by alice from 192.0.2.1: &lt;b&gt;{content}</li>"),
        "{page}"
    );
    assert_eq!(
        confirm(&scenario, &format!("{url}A"), &page).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(hosts_with_status(&scenario, "open").await, json!(["db-1"]));

    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::OK);
    let details = scenario.details(&incident).await;
    assert_eq!(
        json!([
            details["incident"]["status"],
            details["log"][1]["author"],
            details["log"][1]["note"]
        ]),
        json!(["acknowledged", "someone in chat (notification 17)", "Ada"])
    );

    // Once the incident is resolved, the link no longer changes it.
    scenario.resolve(&[incident], "benign").await;
    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::CONFLICT);
    assert_eq!(
        hosts_with_status(&scenario, "resolved").await,
        json!(["db-1"])
    );
}

#[tokio::test]
async fn group_link_acknowledges_only_displayed_incidents() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(60, &["db-1", "db-2"]));
    scenario.send(&backup_alerts(30, &["after-message"]));

    let late = scenario.incident("hostname = after-message").await;
    let action = LinkAction::AcknowledgeIncidentGroup {
        incident_group: IncidentGroupKey(u128::from_str_radix(text(&late["group"]), 16).unwrap()),
        until: UnixMillis(NOW.0 - 60_000),
    };
    let url = link(&scenario, action);
    let page = open(&scenario, &url).await;
    assert!(
        page.contains("db-1") && page.contains("db-2") && !page.contains("after-message"),
        "{page}"
    );

    // Add a finding to one incident, and tamper with the form to include another incident.
    scenario.send(&[alert(
        0,
        "db-2",
        "Warning",
        "Login key added",
        &backup_fields("/root/.ssh/authorized_keys"),
    )]);
    let page = page.replace(
        "name=\"seen\" value=\"",
        &format!("name=\"seen\" value=\"{}@99,", id(&late)),
    );

    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::OK);
    assert_eq!(
        hosts_with_status(&scenario, "open").await,
        json!(["after-message", "db-2"])
    );
}

#[tokio::test]
async fn link_silences_one_rule_for_incident_origin() {
    let mut scenario = Scenario::new();
    let fields = login_fields("192.0.2.1", "/etc/shadow");
    scenario.send(&[
        alert(60, "db-1", "Warning", READ_RULE, &fields),
        alert(50, "db-1", "Critical", "Miner", &fields),
    ]);
    let silence = |incident| LinkAction::Silence {
        rule: READ_RULE.into(),
        hostname: "db-1".into(),
        priority: Priority::Warning,
        incident,
    };

    let url = link(
        &scenario,
        silence(Some(id(&scenario.incident("rule = Miner").await))),
    );
    let page = open(&scenario, &url).await;
    assert!(
        page.contains("192.0.2.1") && silences(&scenario).is_empty(),
        "{page}"
    );
    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::OK);
    assert_eq!(
        silences(&scenario),
        [concat!(
            r#"rule = "Sensitive file read", origin.kind = "login", origin.user = "alice", "#,
            r#"origin.address = "192.0.2.1", origin.name = "", k8s.cluster.name = "", "#,
            r#"source = "syscall", hostname = "db-1""#
        )]
    );

    // If the incident no longer exists, the link must not fall back to silencing the whole host.
    let stale_link = link(&scenario, silence(Some(testing::alert_id(9))));
    assert_eq!(
        confirm(&scenario, &stale_link, &page).await,
        StatusCode::NOT_FOUND
    );

    let without_incident = link(&scenario, silence(None));
    let page = open(&scenario, &without_incident).await;
    assert_eq!(
        confirm(&scenario, &without_incident, &page).await,
        StatusCode::OK
    );
    assert!(
        silences(&scenario)
            .contains(&r#"rule = "Sensitive file read", hostname = "db-1""#.to_owned())
    );
}

#[tokio::test]
async fn link_does_not_silence_unseen_program() {
    let mut scenario = Scenario::new();
    let read_by = |program| {
        [alert(
            60,
            "db-1",
            "Warning",
            READ_RULE,
            &json!({"proc.exepath": program}),
        )]
    };
    scenario.post_from_falco(&read_by("/usr/bin/tar"));

    let action = LinkAction::Silence {
        rule: READ_RULE.into(),
        hostname: "db-1".into(),
        priority: Priority::Warning,
        incident: Some(id(&scenario.incident("hostname = db-1").await)),
    };
    let url = link(&scenario, action);
    let page = open(&scenario, &url).await;

    scenario.post_from_falco(&read_by("/tmp/x"));
    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::CONFLICT);
    assert_eq!(silences(&scenario), [""; 0]);
}

#[tokio::test]
async fn link_silences_only_kubernetes_users_from_matching_alerts() {
    for (priority, expected) in [
        (Priority::Warning, &["kim"][..]),
        (Priority::Informational, &["ivy", "kim"]),
    ] {
        let mut scenario = Scenario::new();
        scenario.post_from_falco(&[
            pod_audit_alert("api-1", "Warning", "kim"),
            pod_audit_alert("api-1", "Informational", "ivy"),
            pod_audit_alert("api-1", "Debug", "eve"),
            pod_audit_alert("lab-7", "Warning", "mallory"),
        ]);
        let action = LinkAction::Silence {
            rule: READ_RULE.into(),
            hostname: "api-1".into(),
            priority,
            incident: Some(id(&scenario.incident("hostname = api-1").await)),
        };

        let url = link(&scenario, action);
        let page = open(&scenario, &url).await;
        assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::OK);

        let silences = silences(&scenario).join("\n");
        let mut users = vec!["eve", "ivy", "kim", "mallory"];
        users.retain(|user| silences.contains(&format!("ka.user.name = \"{user}\"")));
        assert_eq!(users, expected, "{silences}");
    }
}

#[tokio::test]
async fn link_refuses_to_create_more_than_100_silences() {
    let alerts =
        (0..101).map(|number| pod_audit_alert("api-1", "Warning", &format!("user-{number}")));
    let mut scenario = Scenario::new();
    scenario.post_from_falco(&Vec::from_iter(alerts));
    let action = LinkAction::Silence {
        rule: READ_RULE.into(),
        hostname: "api-1".into(),
        priority: Priority::Warning,
        incident: Some(id(&scenario.incident("hostname = api-1").await)),
    };

    let request = scenario.server.anonymous().get(link(&scenario, action));
    let page = request.send().await.unwrap().text().await.unwrap();

    assert!(page.contains("more than 100 silences"), "{page}");
}

/// Returns the webhook body that PagerDuty sends when a user acknowledges or resolves an incident.
fn pagerduty_event(event: &str, key: &str) -> String {
    let body = r#"{"event":{"id":"01","event_type":"incident.EVENT","resource_type":"incident","agent":{"id":"P1","summary":"Ada Lovelace","type":"user_reference"},"client":{"name":"PagerDuty"},"data":{"id":"P2","type":"incident","incident_key":"KEY"}}}"#;
    body.replace("EVENT", event).replace("KEY", key)
}

async fn post_event(server: &TestServer, body: &str, signatures: &str) -> StatusCode {
    let request = server.anonymous().post(format!(
        "{}/api/v1/receivers/pagerduty/incidents",
        server.url
    ));
    let request = request
        .header("content-type", "application/json")
        .header("x-pagerduty-signature", signatures);
    request.body(body.to_owned()).send().await.unwrap().status()
}

/// Posts a signed webhook event for the first message sent to PagerDuty.
async fn send_webhook(scenario: &Scenario, event: &str) {
    let body = pagerduty_event(event, &scenario.notifications[0].message.to_string());
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"webhook-secret-of-a-test");
    let signature = format!("v1={}", hex::encode(hmac::sign(&key, body.as_bytes())));
    assert_eq!(
        post_event(&scenario.server, &body, &signature).await,
        StatusCode::OK
    );
}

/// The signature was computed with Python's `hmac` module, using the test server's webhook secret.
#[tokio::test]
async fn pagerduty_webhook_requires_one_valid_signature() {
    let server = TestServer::with_alerts(0);
    let body = pagerduty_event("acknowledged", "0000000000000000000000000000feed");
    let valid = "v1=acd60cc84c4dde81e94187a6b60bf7906c98afc768a2e673e220ae1f98392abc";
    let invalid = format!("v1={}", "0".repeat(64));

    assert_eq!(
        post_event(&server, &body, &invalid).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        post_event(&server, &format!("{body} "), valid).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        post_event(&server, &body, &format!("{invalid},{valid}")).await,
        StatusCode::OK
    );
}

#[tokio::test]
async fn pagerduty_triage_keeps_existing_classification() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(600, &["db-1", "db-2"]));
    scenario.run_timers(NOW);

    send_webhook(&scenario, "acknowledged").await;
    let acknowledged = scenario
        .incidents(&[("assignee", "Ada Lovelace (PagerDuty)")])
        .await;
    assert_eq!(
        pluck(&acknowledged, "/status"),
        json!(["acknowledged", "acknowledged"])
    );

    scenario
        .resolve(&[scenario.incident("hostname = db-1").await], "benign")
        .await;
    send_webhook(&scenario, "resolved").await;
    for (host, classification) in [("db-1", json!("benign")), ("db-2", Value::Null)] {
        let incident = scenario.incident(&format!("hostname = {host}")).await;
        assert_eq!(incident["status"], "resolved", "{host}");
        assert_eq!(incident["classification"], classification, "{host}");
    }
}

#[tokio::test]
async fn pagerduty_cannot_resolve_incident_with_unsent_finding() {
    let mut scenario = Scenario::new();
    let read = |file| {
        alert(
            0,
            "db-1",
            "Warning",
            READ_RULE,
            &login_fields("192.0.2.1", file),
        )
    };
    scenario.send(&[read("/etc/shadow"), read("/etc/sudoers")]);
    assert_eq!(
        scenario.page_count(),
        1,
        "the second finding should be held for the next reply"
    );

    send_webhook(&scenario, "resolved").await;
    let incident = scenario.incident("hostname = db-1").await;
    assert_eq!(
        json!([incident["status"], incident["assignee"]]),
        json!(["open", "Ada Lovelace (PagerDuty)"])
    );
}

#[tokio::test]
async fn link_names_a_logged_in_user_and_keeps_the_assignee() {
    let anonymous = "someone in chat (notification 17)";
    for (site, assignee, expected) in [
        ("same-origin", "", json!(["analyst", "analyst"])),
        ("same-origin", "admin", json!(["analyst", "admin"])),
        ("cross-site", "", json!([anonymous, null])),
        ("cross-site", "admin", json!([anonymous, "admin"])),
    ] {
        let mut scenario = Scenario::new();
        scenario.send(&backup_alerts(60, &["db-1"]));
        let [(_, session), _] = scenario.server.add_user(ClientRole::Analyst);
        let incident = scenario.incident("hostname = db-1").await;
        let assign = json!({"action": "assign", "assignee": assignee});
        scenario
            .decide(std::slice::from_ref(&incident), assign)
            .await;

        let incidents = vec![id(&incident)];
        let url = link(&scenario, LinkAction::Acknowledge { incidents });
        let request = scenario.server.anonymous().post(&url);
        let request = request
            .header("cookie", format!("__Host-tiercel-session={session}"))
            .header("sec-fetch-site", site);
        let page = request.send().await.unwrap().text().await.unwrap();

        let href = format!("href=\"../incidents/{}\"", id(&incident));
        assert!(page.contains("Done") && page.contains(&href), "{page}");
        assert!(open(&scenario, &url).await.contains(&href));

        let details = scenario.details(&incident).await;
        let last = details["log"].as_array().unwrap().last().unwrap();
        assert_eq!(
            json!([last["author"], details["incident"]["assignee"]]),
            expected
        );
    }
}

#[tokio::test]
async fn pagerduty_keeps_the_assignee_and_leaves_the_verdict_to_a_user() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(600, &["db-1"]));
    scenario.run_timers(NOW);
    let incidents = scenario.incidents(&[]).await;
    scenario
        .decide(&incidents, json!({"action": "assign", "assignee": "admin"}))
        .await;

    for status in ["acknowledged", "resolved"] {
        send_webhook(&scenario, status).await;
        let incident = scenario.incident("hostname = db-1").await;
        assert_eq!(
            json!([
                incident["status"],
                incident["assignee"],
                incident["classification"]
            ]),
            json!([status, "admin", null])
        );
    }

    scenario.resolve(&incidents, "benign").await;
    assert_eq!(
        scenario.incident("hostname = db-1").await["classification"],
        "benign"
    );
}
