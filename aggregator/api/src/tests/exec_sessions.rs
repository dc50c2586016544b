//! Tests for exec sessions: their Kubernetes users, groups and silences.

use tiercel_alert::Alert;
use tiercel_state::{Content, UnixMillis};

use super::incidents::READ_RULE;
use super::origin_silences::{mark_expected, with_changes};
use super::scenario::{Scenario, alert, items, pluck, text};
use super::*;

/// When the sessions start, in seconds before [`NOW`].
const START: u64 = 600;

fn session(changes: Value) -> Alert {
    let fields = json!({
        "origin.kind": "exec", "origin.name": "first", "origin.entry": "sh -c id",
        "origin.start_ts": (NOW.0 - START * 1_000) * 1_000_000,
        "k8s.ns.name": "shop", "k8s.pod.name": "cart-0", "container.name": "web",
    });
    alert(
        START,
        "node-1",
        "Warning",
        READ_RULE,
        &with_changes(&fields, &changes),
    )
}

fn request(user: &str, seconds_ago: u64, changes: Value) -> Alert {
    let fields = json!({
        "ka.user.name": user, "ka.target.namespace": "shop", "ka.target.name": "cart-0",
        "ka.target.resource": "pods", "ka.target.subresource": "exec", "ka.response.code": "101",
        "ka.uri.param[container]": "web", "ka.req.exec.command": "sh -c id",
    });
    Alert {
        source: "k8s_audit".into(),
        ..alert(
            seconds_ago,
            "audit",
            "Notice",
            "Exec",
            &with_changes(&fields, &changes),
        )
    }
}

fn users(scenario: &Scenario, pod: &str) -> String {
    let state = scenario.server.cluster.state.lock().unwrap();
    let mut origins = state.incidents().map(|incident| &incident.origin);
    let origin = origins.find(|origin| *origin.name == format!("shop/{pod}"));
    origin.unwrap().user.to_string()
}

#[tokio::test]
async fn names_only_users_who_could_have_started_the_session() {
    let same = || json!({});
    let runs = |command: &str| json!({"origin.entry": command});
    let asks = |command: &str| json!({"ka.req.exec.command": command});
    let first_word = |word| json!({"ka.req.exec.command": null, "ka.uri.param[command]": word});
    let debug = || json!({"origin.is_debug": true});
    let adds = |names: Value| json!({"ka.target.subresource": "ephemeralcontainers", "ka.req.pod.ephemeralContainers.name": names});
    let attach = || json!({"ka.target.subresource": "attach"});

    let cases = [
        (same(), START + 40, same(), "kim"),
        (same(), START + 41, same(), ""),
        (same(), START - 10, same(), "kim"),
        (same(), START - 11, same(), ""),
        (
            same(),
            START,
            json!({"ka.impuser.name": "ada"}),
            "kim as ada",
        ),
        (same(), START, json!({"ka.response.code": "403"}), ""),
        (same(), START, json!({"ka.response.code": 500}), ""),
        (same(), START, json!({"ka.target.name": "db-0"}), ""),
        (same(), START, json!({"ka.target.namespace": "test"}), ""),
        (same(), START, json!({"k8s.cluster.name": "staging"}), ""),
        (same(), START, json!({"ka.uri.param[container]": "log"}), ""),
        (
            same(),
            START,
            json!({"ka.uri.param[container]": null}),
            "kim",
        ),
        (same(), START, asks("sh -c ls"), ""),
        (same(), START, asks("sh"), ""),
        (same(), START, asks("id"), ""),
        (same(), START, asks(""), "kim"),
        (same(), START, first_word("sh"), "kim"),
        (same(), START, first_word("bash"), ""),
        (
            runs("/bin/sh /bin/backup all"),
            START,
            asks("backup all"),
            "kim",
        ),
        (runs("login ***"), START, asks("login x"), "kim"),
        (runs("sh"), START, asks(&"sh ".repeat(100)), "kim"),
        (same(), START, attach(), ""),
        (debug(), START, same(), ""),
        (debug(), START + 900, adds(json!(["web"])), "kim"),
        (debug(), START, adds(json!(["other"])), ""),
        (debug(), START + 60, adds(Value::Null), "kim"),
        (debug(), START - 60, adds(json!(["web", "other"])), ""),
        (debug(), START - 60, attach(), "kim"),
        (debug(), START + 60, attach(), ""),
    ];

    let mut scenario = Scenario::new();
    for (index, (actual, seconds_ago, requested, expected)) in cases.iter().enumerate() {
        for rotation in 0..2 {
            let pod = format!("case{index}-{rotation}");
            let location = json!({"origin.name": pod, "k8s.pod.name": pod, "ka.target.name": pod});
            let mut alerts = [
                session(with_changes(&location, actual)),
                request("kim", *seconds_ago, with_changes(&location, requested)),
            ];
            alerts.rotate_left(rotation);
            scenario.admit(&testing::agent("node-1"), &alerts);
            assert_eq!(
                users(&scenario, &pod),
                *expected,
                "{pod}: {actual} {requested}"
            );
        }
    }
}

#[tokio::test]
async fn late_audit_event_is_reported_in_chat_but_does_not_page() {
    for (reference, reply_count) in [("chat message", 1), ("", 0)] {
        let mut scenario = Scenario::new();
        scenario.reference = reference;
        scenario.send(&[session(json!({}))]);
        let at = UnixMillis(NOW.0 - (START - 300) * 1_000);
        scenario
            .server
            .cluster
            .state
            .lock()
            .unwrap()
            .apply(Command::Tick { at });
        scenario.send(&[START, START + 1].map(|time| request("kim", time, json!({}))));

        let queue = scenario.get("/queue", &[]).await;
        assert_eq!(
            pluck(items(&queue["groups"]), "/name"),
            json!(["node-1, exec session by kim in shop/cart-0"])
        );
        let replies = scenario.notifications.iter().filter(|notification| {
            notification.thread.is_some()
                && matches!(&notification.content, Content::Finding(finding) if finding.alert.output.ends_with("by kim in shop/cart-0"))
        });
        assert_eq!(replies.count(), reply_count);
    }
}

#[tokio::test]
async fn silenced_audit_alert_names_the_user_for_a_scoped_analyst() {
    let mut scenario = Scenario::new();
    let silence = json!({"matchers": ["rule = Exec"], "endsAt": tiercel_rest::NO_END});
    let url = format!("{}/api/v2/silences", scenario.server.url);
    fetch_json(scenario.server.admin().post(url).json(&silence)).await;
    scenario.send(&[request("kim", START, json!({})), session(json!({}))]);
    assert_eq!(scenario.page_count(), 1);

    let incident = scenario.incident("origin.kind = exec").await;
    assert_eq!(
        scenario.details(&incident).await["log"][0]["text"],
        "agent audit reported a matching API request by kim"
    );

    scenario.use_scope("hostname = node-1");
    let details = scenario.details(&incident).await;
    assert_eq!(details["incident"]["origin"]["user"], "kim");
    assert_eq!(pluck(items(&details["log"]), "/kind"), json!(["notified"]));
}

#[tokio::test]
async fn second_user_invalidates_a_decision_about_the_first() {
    let mut scenario = Scenario::new();
    scenario.send(&[session(json!({})), request("kim", START, json!({}))]);
    let seen = scenario.incidents(&[]).await;
    scenario.post_from_falco(&["kim", "ada"].map(|user| request(user, START, json!({}))));

    assert_eq!(users(&scenario, "cart-0"), "kim or ada (unverified)");
    let decision = json!({"action": "resolve", "classification": "benign"});
    let (status, _) = scenario.try_decide(&seen, decision).await;
    assert_eq!(status, StatusCode::CONFLICT);
}

#[tokio::test]
async fn forged_requests_cannot_displace_the_real_user() {
    let forged =
        Vec::from_iter((0..502).map(|number| request(&format!("u{number}"), START, json!({}))));
    let real = request("kim", START, json!({}));

    let mut scenario = Scenario::new();
    scenario.send(std::slice::from_ref(&real));
    scenario.admit(&testing::agent("node-2"), &forged);
    scenario.send(&[session(json!({}))]);
    assert_eq!(
        users(&scenario, "cart-0"),
        "kim or u2 or u3 or u4 or others"
    );
    assert_eq!(
        scenario
            .server
            .cluster
            .state
            .lock()
            .unwrap()
            .counters()
            .execs_evicted,
        2
    );

    let mut scenario = Scenario::new();
    scenario.admit(&testing::agent("node-2"), &forged[..10]);
    scenario.send(&[session(json!({})), real]);
    assert_eq!(
        users(&scenario, "cart-0"),
        "kim or u0 or u1 or u2 or others"
    );
}

#[tokio::test]
async fn requests_are_remembered_for_a_day() {
    for (hours, expected) in [(23, "kim"), (25, "")] {
        let mut scenario = Scenario::new();
        scenario.send(&[request("kim", START, json!({}))]);
        scenario.run_timers(NOW.plus_ms(hours * 3_600_000));
        scenario.send(&[session(json!({}))]);
        assert_eq!(users(&scenario, "cart-0"), expected);
    }
}

#[tokio::test]
async fn only_identical_noninteractive_sessions_are_grouped() {
    let mut scenario = Scenario::new();
    scenario.send(&[
        request("kim", START, json!({})),
        session(json!({})),
        session(json!({"origin.name": "b", "k8s.pod.name": "cart-1"})),
        session(json!({"origin.name": "c", "origin.entry": "sh -c ls"})),
        session(json!({"origin.name": "d", "origin.has_tty": true})),
        session(json!({"origin.name": "e", "origin.has_tty": true})),
    ]);

    let queue = scenario.get("/queue", &[]).await;
    let groups = items(&queue["groups"]);
    assert_eq!(groups.len(), 4);
    let name = "2 exec sessions by an unknown user and kim in shop/cart-";
    assert!(
        groups
            .iter()
            .any(|group| text(&group["name"]).starts_with(name))
    );
}

#[tokio::test]
async fn sessions_and_the_application_are_silenced_separately() {
    let alerts = [
        session(json!({})),
        session(json!({"origin.name": "second"})),
        session(json!({"origin.kind": null, "origin.name": null})),
    ];

    for expected in &alerts {
        let mut scenario = Scenario::new();
        scenario.send(std::slice::from_ref(expected));
        mark_expected(&scenario, json!({})).await;

        scenario.send(std::slice::from_ref(expected));
        assert!(scenario.incidents(&[("status", "open")]).await.is_empty());
        scenario.send(&alerts);
        assert_eq!(scenario.incidents(&[("status", "open")]).await.len(), 2);
    }
}
