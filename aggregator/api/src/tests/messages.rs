//! Decisions that come from a notification: through its links, or from PagerDuty.

use ring::hmac;
use tiercel_alert::{IncidentGroupKey, Priority};
use tiercel_notify::{ActionLink, LinkAction};
use tiercel_proto::AlertId;
use tiercel_state::{NotificationId, UnixMillis};

use super::incidents::{READ, backup, backups, login, pod_audit_alert};
use super::scenario::{LINK_KEY, Scenario, alert, each, text};
use super::*;

/// Returns the URL of a signed link, as a notification has it.
fn link(scenario: &Scenario, action: LinkAction) -> String {
    let link = ActionLink {
        receiver: "chat".into(),
        notification: NotificationId(17),
        expires_at: NOW.plus_ms(1),
        action,
    };
    format!("{}/actions/{}", scenario.server.url, link.sign(&LINK_KEY))
}

/// Opens a link without a login, and returns the page.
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

/// Submits the form of a page without a login, as a browser does.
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

/// Returns the hosts of the incidents with this status, in alphabetical order.
async fn hosts(scenario: &Scenario, status: &str) -> Value {
    let mut incidents = scenario.incidents(&[("status", status)]).await;
    incidents.sort_by_key(|incident| incident["name"].to_string());
    each(&incidents, "/origin/host")
}

fn silences(scenario: &Scenario) -> Vec<String> {
    let state = scenario.server.cluster.state.lock().unwrap();
    state
        .silences()
        .map(|silence| silence.matchers.to_string())
        .collect()
}

#[tokio::test]
async fn link_shows_its_incident_and_needs_a_confirmation_but_no_login() {
    let mut scenario = Scenario::new();
    scenario.send(&[alert(
        60,
        "db-1",
        "Warning",
        "<b>{content}",
        &login("192.0.2.1", "/etc/shadow"),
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
        page.contains("<li>db-1, login of alice from 192.0.2.1: &lt;b&gt;{content}</li>"),
        "{page}"
    );
    assert_eq!(
        confirm(&scenario, &format!("{url}A"), &page).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(hosts(&scenario, "open").await, json!(["db-1"]));

    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::OK);
    let details = scenario.details(&incident).await;
    assert_eq!(
        json!([
            details["incident"]["status"],
            details["log"][1]["author"],
            details["log"][1]["note"]
        ]),
        json!(["acknowledged", "link in notification 17 to chat", "Ada"])
    );

    // Once the incident is resolved, the link no longer changes it.
    scenario.resolve(&[incident], "benign").await;
    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::CONFLICT);
    assert_eq!(hosts(&scenario, "resolved").await, json!(["db-1"]));
}

#[tokio::test]
async fn link_of_a_group_acknowledges_only_what_its_page_has_shown() {
    let mut scenario = Scenario::new();
    scenario.send(&backups(60, &["db-1", "db-2"]));
    scenario.send(&backups(30, &["after-message"]));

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

    // One incident gets a new finding, and somebody adds another incident to the form.
    scenario.send(&[alert(
        0,
        "db-2",
        "Warning",
        "Login key added",
        &backup("/root/.ssh/authorized_keys"),
    )]);
    let page = page.replace(
        "name=\"seen\" value=\"",
        &format!("name=\"seen\" value=\"{}@99,", id(&late)),
    );

    assert_eq!(confirm(&scenario, &url, &page).await, StatusCode::OK);
    assert_eq!(
        hosts(&scenario, "open").await,
        json!(["after-message", "db-2"])
    );
}

#[tokio::test]
async fn link_silences_one_rule_of_the_origin_of_its_incident() {
    let mut scenario = Scenario::new();
    let fields = login("192.0.2.1", "/etc/shadow");
    scenario.send(&[
        alert(60, "db-1", "Warning", READ, &fields),
        alert(50, "db-1", "Critical", "Miner", &fields),
    ]);
    let silence = |incident| LinkAction::Silence {
        rule: READ.into(),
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
            r#"origin.address = "192.0.2.1", origin.name = "", source = "syscall", hostname = "db-1""#
        )]
    );

    // A link whose incident is gone must not silence the whole host instead.
    let gone = link(&scenario, silence(Some(testing::alert_id(9))));
    assert_eq!(
        confirm(&scenario, &gone, &page).await,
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
async fn link_does_not_silence_a_program_that_its_page_has_not_shown() {
    let mut scenario = Scenario::new();
    let read_by = |program| {
        [alert(
            60,
            "db-1",
            "Warning",
            READ,
            &json!({"proc.exepath": program}),
        )]
    };
    scenario.post_from_falco(&read_by("/usr/bin/tar"));

    let action = LinkAction::Silence {
        rule: READ.into(),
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
async fn link_silences_only_the_kubernetes_users_of_alerts_like_those_of_its_message() {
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
            rule: READ.into(),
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
        rule: READ.into(),
        hostname: "api-1".into(),
        priority: Priority::Warning,
        incident: Some(id(&scenario.incident("hostname = api-1").await)),
    };

    let request = scenario.server.anonymous().get(link(&scenario, action));
    let page = request.send().await.unwrap().text().await.unwrap();

    assert!(page.contains("more than 100 silences"), "{page}");
}

/// Returns the body with which PagerDuty reports that a person has acknowledged or resolved the
/// incident with this key.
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

/// Reports an event about the first message that PagerDuty has received.
async fn report(scenario: &Scenario, event: &str) {
    let body = pagerduty_event(event, &scenario.notifications[0].message.to_string());
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"webhook-secret-of-a-test");
    let signature = format!("v1={}", hex::encode(hmac::sign(&key, body.as_bytes())));
    assert_eq!(
        post_event(&scenario.server, &body, &signature).await,
        StatusCode::OK
    );
}

/// The signature was computed with Python's `hmac`, from the webhook secret of the test server.
#[tokio::test]
async fn event_from_pagerduty_needs_one_right_signature() {
    let server = TestServer::with_alerts(0);
    let body = pagerduty_event("acknowledged", "0000000000000000000000000000feed");
    let right = "v1=acd60cc84c4dde81e94187a6b60bf7906c98afc768a2e673e220ae1f98392abc";
    let wrong = format!("v1={}", "0".repeat(64));

    assert_eq!(
        post_event(&server, &body, &wrong).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        post_event(&server, &format!("{body} "), right).await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        post_event(&server, &body, &format!("{wrong},{right}")).await,
        StatusCode::OK
    );
}

#[tokio::test]
async fn pagerduty_decides_about_the_incidents_of_its_message_but_replaces_no_verdict() {
    let mut scenario = Scenario::new();
    scenario.send(&backups(600, &["db-1", "db-2"]));
    scenario.run_timers(NOW);

    report(&scenario, "acknowledged").await;
    let acknowledged = scenario
        .incidents(&[("assignee", "Ada Lovelace (PagerDuty)")])
        .await;
    assert_eq!(
        each(&acknowledged, "/status"),
        json!(["acknowledged", "acknowledged"])
    );

    scenario
        .resolve(&[scenario.incident("hostname = db-1").await], "benign")
        .await;
    report(&scenario, "resolved").await;
    for (host, verdict) in [("db-1", "benign"), ("db-2", "true_positive")] {
        let incident = scenario.incident(&format!("hostname = {host}")).await;
        assert_eq!(incident["classification"], verdict, "{host}");
    }
}

#[tokio::test]
async fn resolution_in_pagerduty_leaves_an_incident_with_an_unsent_finding_in_the_queue() {
    let mut scenario = Scenario::new();
    let read = |file| alert(0, "db-1", "Warning", READ, &login("192.0.2.1", file));
    scenario.send(&[read("/etc/shadow"), read("/etc/sudoers")]);
    assert_eq!(
        scenario.pages(),
        1,
        "the second finding waits for the next reply"
    );

    report(&scenario, "resolved").await;
    let incident = scenario.incident("hostname = db-1").await;
    assert_eq!(
        json!([incident["status"], incident["assignee"]]),
        json!(["open", "Ada Lovelace (PagerDuty)"])
    );
}
