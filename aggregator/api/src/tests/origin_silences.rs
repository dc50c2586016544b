//! The silences that are offered when an incident is resolved as expected.

use tiercel_alert::Alert;
use tiercel_detection::search::matcher::Matcher;

use super::incidents::{READ, backup, backups, login};
use super::scenario::{Scenario, alert, each, items, text};
use super::*;

async fn propose(scenario: &Scenario, incidents: &[Value], all_hosts: bool) -> Value {
    let request = json!({"incidents": each(incidents, "/id"), "all_hosts": all_hosts});
    let (status, proposal) = scenario.post("/incidents/silence-proposal", request).await;
    assert_eq!(status, StatusCode::OK, "{proposal}");
    proposal
}

/// Returns whether one of the proposed silences matches the alert.
fn silences(proposal: &Value, alert: &Alert) -> bool {
    items(&proposal["silences"]).iter().any(|silence| {
        let mut matchers = items(&silence["matchers"]).iter();
        matchers.all(|matcher| Matcher::parse(text(matcher)).unwrap().matches(alert))
    })
}

/// Returns a copy of `fields` with some of them added or replaced.
fn with(fields: &Value, changes: &Value) -> Value {
    let mut fields = fields.as_object().unwrap().clone();
    fields.extend(changes.as_object().unwrap().clone());
    fields.into()
}

/// Proposes the silence for an alert with this source and these fields. The silence must match the
/// alert after each of the changes in `same`, and after none of those in `other`.
async fn check(source: &str, fields: &Value, same: &[Value], other: &[Value]) {
    let changed = |changes: &Value| Alert {
        source: source.into(),
        ..alert(1, "node-1", "Warning", READ, &with(fields, changes))
    };
    let original = changed(&json!({}));

    let mut scenario = Scenario::new();
    scenario.post_from_falco(std::slice::from_ref(&original));
    let proposal = propose(&scenario, &scenario.incidents(&[]).await, false).await;

    assert!(silences(&proposal, &original), "{proposal:#}");
    for changes in same {
        assert!(
            silences(&proposal, &changed(changes)),
            "{changes}: {proposal:#}"
        );
    }
    for changes in other {
        assert!(
            !silences(&proposal, &changed(changes)),
            "{changes}: {proposal:#}"
        );
    }

    let other_rule = Alert {
        rule: "Miner".into(),
        ..original.clone()
    };
    let other_source = Alert {
        source: "okta".into(),
        ..original
    };
    assert!(!silences(&proposal, &other_rule) && !silences(&proposal, &other_source));
}

#[tokio::test]
async fn nightly_backup_takes_one_decision_and_the_same_command_in_a_login_still_pages() {
    let mut scenario = Scenario::new();
    let hosts = ["db-1", "db-2", "web.1"];
    scenario.send(&backups(600, &hosts));
    scenario.run_timers(NOW);

    let queue = scenario.get("/queue", &[]).await;
    let row = items(&queue["rows"][0]["incidents"]);
    let proposal = propose(&scenario, row, false).await;
    assert_eq!(
        proposal["silences"],
        json!([{
            "description": "\"Sensitive file read\" from scheduled job of root: tar czf /backup/etc.tgz /etc, on 3 hosts",
            "matchers": [
                r#"rule = "Sensitive file read""#,
                r#"origin.kind = "job""#,
                r#"origin.user = "root""#,
                r#"origin.address = """#,
                r#"origin.name = "tar czf /backup/etc.tgz /etc""#,
                r#"source = "syscall""#,
                r#"hostname =~ "db-1|db-2|web\\.1""#,
            ],
        }])
    );

    scenario.resolve(row, "benign").await;
    let silence =
        json!({"matchers": proposal["silences"][0]["matchers"], "endsAt": proposal["ends_at"]});
    let request = scenario
        .server
        .admin()
        .post(format!("{}/api/v2/silences", scenario.server.url));
    let (status, added) = answer(request.json(&silence)).await;
    assert_eq!((status, &added["warnings"]), (StatusCode::OK, &Value::Null));

    // The next backup neither pages nor enters the queue.
    let pages = scenario.pages();
    scenario.send(&backups(0, &hosts));
    assert_eq!(scenario.pages(), pages);
    assert_eq!(scenario.get("/queue", &[]).await["rows"], json!([]));

    let origin = json!({"origin.kind": "login", "origin.user": "root", "origin.address": "192.0.2.7", "origin.name": null});
    scenario.send(&[alert(
        0,
        "db-1",
        "Warning",
        READ,
        &with(&backup("/etc/shadow"), &origin),
    )]);
    assert_eq!(scenario.pages(), pages + 1);
    let queue = scenario.get("/queue", &[]).await;
    assert_eq!(
        each(items(&queue["rows"]), "/name"),
        json!(["db-1, login of root from 192.0.2.7"])
    );
}

#[tokio::test]
async fn silence_reaches_other_hosts_only_on_request() {
    let mut scenario = Scenario::new();
    scenario.send(&backups(60, &["db-1"]));
    let incidents = scenario.incidents(&[]).await;
    let on_new_host = &backups(0, &["db-9"])[0];

    assert!(!silences(
        &propose(&scenario, &incidents, false).await,
        on_new_host
    ));
    assert!(silences(
        &propose(&scenario, &incidents, true).await,
        on_new_host
    ));
}

#[tokio::test]
async fn rule_of_one_host_is_not_silenced_on_the_others_of_its_row() {
    let mut scenario = Scenario::new();
    let upload = |host| alert(50, host, "Warning", "Upload", &backup("/backup/etc.tgz"));
    scenario.send(&backups(60, &["db-1", "db-2"]));
    scenario.send(&[upload("db-2")]);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, false).await;
    assert!(silences(&proposal, &upload("db-2")) && !silences(&proposal, &upload("db-1")));
}

#[tokio::test]
async fn silence_has_the_host_name_of_the_alerts_even_if_the_agent_has_another_name() {
    let mut scenario = Scenario::new();
    let alerts = backups(60, &["localhost"]);
    scenario.admit(&testing::agent("db-1"), &alerts);
    scenario.flush();

    let incidents = scenario.incidents(&[]).await;
    assert_eq!(incidents[0]["origin"]["host"], "localhost (db-1)");
    assert!(silences(
        &propose(&scenario, &incidents, false).await,
        &alerts[0]
    ));
}

#[tokio::test]
async fn silence_of_a_login_needs_its_user_and_address_outside_of_tmux() {
    let other = [
        json!({"origin.address": "192.0.2.10"}),
        json!({"origin.address": null}),
        json!({"origin.user": "bob"}),
        json!({"origin.name": "tmux"}),
    ];
    let same = [json!({"fd.name": "/etc/sudoers"})];
    check("syscall", &login("192.0.2.1", "/etc/shadow"), &same, &other).await;
}

#[tokio::test]
async fn silence_of_a_job_has_its_whole_command() {
    let command =
        |end| json!({"origin.name": format!("sh -c \"a\\|.*{}\n{end}\"", "x".repeat(300))});
    let fields = with(&backup("/etc/shadow"), &command("a"));
    check("syscall", &fields, &[], &[command("b")]).await;
}

#[tokio::test]
async fn silence_of_a_host_names_the_program_and_excludes_the_other_origins_on_that_host() {
    let fields = json!({
        "proc.exepath": "/usr/bin/tar", "container.id": "host", "container.name": "host", "k8s.ns.name": null,
        "k8s.pod.name": "<NA>",
    });
    let other = [
        json!({"proc.exepath": "/usr/bin/cat"}),
        json!({"origin.kind": "login"}),
        json!({"container.id": "3ad7b26ded6d"}),
        json!({"container.name": "db"}),
        json!({"k8s.ns.name": "shop", "k8s.pod.name": "cart-0"}),
    ];
    check(
        "syscall",
        &fields,
        &[json!({"fd.name": "/etc/sudoers"})],
        &other,
    )
    .await;
}

#[tokio::test]
async fn silence_of_a_container_outlasts_its_id_and_excludes_other_containers_of_its_image() {
    let fields = json!({"container.name": "db", "container.id": "3ad7b26ded6d", "container.image.repository": "postgres"});
    let other = [
        json!({"container.name": "db2"}),
        json!({"origin.kind": "login"}),
        json!({"k8s.ns.name": "shop", "k8s.pod.name": "db-0"}),
    ];
    check(
        "syscall",
        &fields,
        &[json!({"container.id": "0123456789ab"})],
        &other,
    )
    .await;
}

#[tokio::test]
async fn silence_of_a_workload_covers_its_next_pods_and_no_other_workload() {
    for (namespace, pod) in [
        ("k8s.ns.name", "k8s.pod.name"),
        ("k8smeta.ns.name", "k8smeta.pod.name"),
    ] {
        let fields = json!({namespace: "shop", pod: "cart-7d9f6c5b8d-x2kqp"});
        let other = [
            json!({pod: "cart-admin-7d9f6c5b8d-x2kqp"}),
            json!({namespace: "test"}),
            json!({"origin.kind": "login"}),
        ];
        check(
            "syscall",
            &fields,
            &[json!({pod: "cart-676b6c5bbc-4xc6t"})],
            &other,
        )
        .await;
    }
}

#[tokio::test]
async fn silence_of_audit_events_names_the_kubernetes_user() {
    let secret = json!({
        "ka.user.name": "kim", "ka.target.resource": "secrets", "ka.target.namespace": "shop", "ka.target.name": "cart-0",
    });
    let pod = with(
        &secret,
        &json!({"ka.target.resource": "pods", "ka.target.subresource": "exec"}),
    );
    let other_user = json!({"ka.user.name": "eve"});

    let other_name = json!({"ka.target.name": "db-0"});
    check(
        "k8s_audit",
        &secret,
        std::slice::from_ref(&other_name),
        &[other_user.clone(), pod.clone()],
    )
    .await;
    check(
        "k8s_audit",
        &pod,
        &[json!({"ka.target.name": "cart-1"})],
        &[other_user, other_name],
    )
    .await;
}

#[tokio::test]
async fn incident_without_alerts_in_the_history_gets_no_silence() {
    let scenario = Scenario::new();
    scenario.server.cluster.admit(1);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, false).await;
    assert_eq!(
        json!([proposal["silences"], proposal["omissions"]]),
        json!([
            [],
            ["no silence for shop/web: its alerts are not in the history"]
        ])
    );
}

#[tokio::test]
async fn sender_cannot_slip_a_rule_into_a_silence_without_changing_the_revision() {
    let in_pod = |host, priority, rule| {
        let pod = json!({"k8s.ns.name": "shop", "k8s.pod.name": "pay-0"});
        alert(1, host, priority, rule, &pod)
    };
    let mut scenario = Scenario::new();
    scenario.send(&[
        in_pod("node-1", "Warning", READ),
        in_pod("node-1", "Notice", "Upload"),
        in_pod("lab-7", "Informational", "Reverse shell"),
    ]);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, false).await;

    let are_silenced = [READ, "Upload", "Reverse shell"]
        .map(|rule| silences(&proposal, &in_pod("node-1", "Critical", rule)));
    assert_eq!(are_silenced, [true, true, false]);
}

#[tokio::test]
async fn proposal_with_too_many_activities_is_rejected_even_if_none_fits_into_a_silence() {
    let alerts = (0..101).map(|number| {
        let fields = json!({
            "ka.user.name": format!("{}-{number}", "x".repeat(4_200)),
            "ka.target.resource": "pods", "ka.target.namespace": "shop", "ka.target.name": "cart-0",
        });
        Alert {
            source: "k8s_audit".into(),
            ..alert(1, "node-1", "Warning", READ, &fields)
        }
    });
    let mut scenario = Scenario::new();
    scenario.post_from_falco(&Vec::from_iter(alerts));

    let request = json!({"incidents": each(&scenario.incidents(&[]).await, "/id")});
    let (status, error) = scenario.post("/incidents/silence-proposal", request).await;

    assert!(status.is_client_error(), "{error}");
    assert!(
        error.to_string().contains("more than 100 silences"),
        "{error}"
    );
}
