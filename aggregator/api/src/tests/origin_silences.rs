//! The silences that are offered when an incident is resolved as expected.

use tiercel_alert::{Alert, FieldValue, Priority, Timestamp};
use tiercel_detection::search::matcher::Matcher;

use super::incidents::{READ, backup, backups, login, pod_audit_alert};
use super::scenario::{Scenario, alert, each, items, text};
use super::*;

async fn try_propose(
    scenario: &Scenario,
    incidents: &[Value],
    mut options: Value,
) -> (StatusCode, Value) {
    options["incidents"] = each(incidents, "/id");
    scenario.post("/incidents/silence-proposal", options).await
}

async fn propose(scenario: &Scenario, incidents: &[Value], options: Value) -> Value {
    let (status, proposal) = try_propose(scenario, incidents, options).await;
    assert_eq!(status, StatusCode::OK, "{proposal}");
    proposal
}

async fn check_rejected(scenario: &Scenario, options: Value, reason: &str) {
    let (status, error) = try_propose(scenario, &scenario.incidents(&[]).await, options).await;
    assert!(status.is_client_error(), "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

/// Makes the requests of the "This is expected" dialog for all open incidents.
async fn mark_expected(scenario: &Scenario, options: Value) -> Value {
    let incidents = scenario.incidents(&[("status", "open")]).await;
    let proposal = propose(scenario, &incidents, options).await;
    scenario.resolve(&incidents, "benign").await;

    let silence = json!({"matchers": proposal["matchers"], "endsAt": tiercel_rest::NO_END});
    let url = format!("{}/api/v2/silences", scenario.server.url);
    let (status, added) = answer(scenario.server.admin().post(url).json(&silence)).await;
    assert_eq!((status, &added["warnings"]), (StatusCode::OK, &Value::Null));
    proposal
}

fn silences(proposal: &Value, alert: &Alert) -> bool {
    let mut matchers = items(&proposal["matchers"]).iter();
    matchers.all(|matcher| Matcher::parse(text(matcher)).unwrap().matches(alert))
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
    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;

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

    let proposal = mark_expected(&scenario, json!({})).await;
    assert_eq!(
        proposal["description"],
        "Silences \"Sensitive file read\" from scheduled job of root: tar czf /backup/etc.tgz /etc, on db-1, db-2 and web.1."
    );
    assert_eq!(
        proposal["matchers"],
        json!([
            r#"rule = "Sensitive file read""#,
            r#"origin.kind = "job""#,
            r#"origin.user = "root""#,
            r#"origin.address = """#,
            r#"origin.name = "tar czf /backup/etc.tgz /etc""#,
            r#"source = "syscall""#,
            r#"hostname =~ "db-1|db-2|web\\.1""#,
        ])
    );
    let audit = scenario.get("/audit", &[]).await;
    assert!(audit.to_string().contains("until removed"), "{audit}");

    // The next backup neither pages nor enters the queue.
    let pages = scenario.pages();
    scenario.send(&backups(0, &hosts));
    assert_eq!(scenario.pages(), pages);
    assert_eq!(scenario.get("/queue", &[]).await["groups"], json!([]));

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
        each(items(&queue["groups"]), "/name"),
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
        &propose(&scenario, &incidents, json!({})).await,
        on_new_host
    ));
    assert!(silences(
        &propose(&scenario, &incidents, json!({"hosts": ["db-*"]})).await,
        on_new_host
    ));
}

#[tokio::test]
async fn rule_of_one_host_is_not_silenced_on_the_others_of_its_group() {
    let mut scenario = Scenario::new();
    let upload = |host| alert(50, host, "Warning", "Upload", &backup("/backup/etc.tgz"));
    scenario.send(&backups(60, &["db-1", "db-2"]));
    scenario.send(&[upload("db-2")]);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;
    assert!(!silences(&proposal, &upload("db-2")) && !silences(&proposal, &upload("db-1")));
    assert_eq!(
        proposal["warnings"],
        json!(["\"Upload\" is not covered and will still alert"])
    );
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
        &propose(&scenario, &incidents, json!({})).await,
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

    let reason = "cannot silence shop/web: its alerts are not in the history";
    check_rejected(&scenario, json!({}), reason).await;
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

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;

    let are_silenced = [READ, "Upload", "Reverse shell"]
        .map(|rule| silences(&proposal, &in_pod("node-1", "Critical", rule)));
    assert_eq!(are_silenced, [true, true, false]);
}

#[tokio::test]
async fn proposal_with_an_oversized_matcher_is_rejected() {
    let prefix = "x".repeat(4_200);
    let alerts =
        (0..101).map(|number| pod_audit_alert("node-1", "Warning", &format!("{prefix}-{number}")));
    let mut scenario = Scenario::new();
    scenario.post_from_falco(&Vec::from_iter(alerts));

    check_rejected(&scenario, json!({}), "`ka.user.name` matcher would exceed").await;
    check_rejected(&scenario, json!({}), "match part of the value").await;
}

#[tokio::test]
async fn options_must_suit_the_origin() {
    let mut scenario = Scenario::new();
    scenario.send(&backups(60, &["db-1"]));
    check_rejected(&scenario, json!({"administration": true}), "not a login").await;
    check_rejected(&scenario, json!({"addresses": ["*"]}), "not an SSH login").await;
    check_rejected(&scenario, json!({"hosts": []}), "empty").await;

    scenario.send(&recorded("deployment", &[]));
    check_rejected(&scenario, json!({}), "different origins").await;
}

#[tokio::test]
async fn mistyped_addresses_and_hosts_are_reported() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded("deployment", &[]));
    for address in ["*", "**", "laptop.example.org", "192.0.2.0/24"] {
        check_rejected(
            &scenario,
            json!({"addresses": [address]}),
            "invalid address",
        )
        .await;
    }

    let incidents = scenario.incidents(&[]).await;
    let proposal = propose(&scenario, &incidents, json!({"hosts": ["wbe-1"]})).await;
    assert!(
        items(&proposal["warnings"])
            .iter()
            .any(|it| text(it).starts_with("host ")),
        "{proposal}"
    );
}

#[tokio::test]
async fn job_that_names_its_host_takes_one_silence() {
    let run = |host: &str, target: &str| {
        let name = json!({"origin.name": format!("backup --to /srv/{target}")});
        alert(
            1,
            host,
            "Warning",
            READ,
            &with(&backup("/etc/shadow"), &name),
        )
    };
    let mut scenario = Scenario::new();
    let runs = [run("db-1", "db-1"), run("db-2", "db-2")];
    scenario.send(&runs);

    let proposal = mark_expected(&scenario, json!({})).await;
    assert!(runs.iter().all(|run| silences(&proposal, run)));
    assert!(!silences(&proposal, &run("db-1", "www")));
}

const AS_ALICE: [(&str, &str); 2] = [("origin.user", "alice"), ("origin.address", "192.0.2.10")];

/// Returns the recorded alerts of a lab scenario as if they happened now, with some fields replaced.
fn recorded(name: &str, changes: &[(&str, &str)]) -> Vec<Alert> {
    let mut alerts = Vec::from_iter(tiercel_loadtest::recorded::scenario(name).cloned());
    assert!(!alerts.is_empty(), "{name} is not recorded");

    for alert in &mut alerts {
        alert.time = Timestamp(NOW.0 * 1_000_000);
        for (field, value) in &mut alert.fields {
            if let Some((_, text)) = changes.iter().find(|(name, _)| **name == **field) {
                *value = FieldValue::Text((*text).into());
            }
        }

        // The recording predates the separate rule for sudoers files.
        if alert.rule.starts_with("Account database") && alert.output.contains("/etc/sudoers.d/") {
            alert.rule = "Sudo policy changed".into();
            alert.priority = Priority::Warning;
        }
    }
    alerts
}

/// Marks the backup as expected, and then Alice's work on web-1, for all hosts.
async fn quieted_lab() -> Scenario {
    let mut scenario = Scenario::new();
    scenario.send(&recorded("backup", &[]));
    assert_eq!(
        mark_expected(&scenario, json!({})).await["days"],
        Value::Null
    );

    let mut work = recorded("administration", &[]);
    work.retain(|alert| &*alert.hostname == "web-1");
    scenario.send(&work);
    let proposal = mark_expected(&scenario, json!({"hosts": ["*"]})).await;
    assert_eq!(
        proposal["description"],
        "Silences routine administration (11 rules) from login of alice from 192.0.2.10, on all hosts."
    );
    assert_eq!(proposal["days"], 30);
    scenario
}

#[tokio::test]
async fn one_decision_each_quiets_the_recorded_backup_administration_and_deployment() {
    let mut scenario = quieted_lab().await;
    scenario.send(&recorded("deployment", &[]));
    mark_expected(&scenario, json!({})).await;
    let pages = scenario.pages();

    for name in ["backup", "administration", "deployment"] {
        scenario.send(&recorded(name, &[]));
    }

    assert_eq!(scenario.pages(), pages);
    assert_eq!(scenario.get("/queue", &[]).await["groups"], json!([]));
}

#[tokio::test]
async fn recorded_intrusions_still_page() {
    let from_her_network = [("origin.user", "alice"), ("origin.address", "192.0.2.20")];
    for name in ["stolen-key", "quiet-intruder", "long-intrusion"] {
        for changes in [&[][..], &from_her_network, &AS_ALICE] {
            let mut scenario = quieted_lab().await;
            let pages = scenario.pages();

            scenario.send(&recorded(name, changes));

            let queue = scenario.get("/queue", &[]).await;
            assert_eq!(queue["open"]["groups"], 1, "{name} {changes:?}");
            assert!(scenario.pages() > pages, "{name} {changes:?}");
            let silenced = scenario
                .list_alerts(&[("condition", "outcome = silenced")])
                .await;
            assert_eq!(
                !silenced.is_empty(),
                changes == AS_ALICE,
                "{name} {changes:?}"
            );
        }
    }
}

#[tokio::test]
async fn administration_leaves_out_strong_evidence_in_the_resolved_incident() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded("web-shell", &[]));
    let incidents = [scenario.incident("origin.kind = login").await];
    let download = "Downloaded file executed";

    let routine = propose(&scenario, &incidents, json!({})).await;
    assert!(!items(&routine["rules"]).contains(&json!(download)));
    assert!(routine["warnings"].to_string().contains(download));
    assert!(routine["rule_file"].is_string());

    // That rule is a correlation, which the rule file can't change.
    let explicit = propose(&scenario, &incidents, json!({"administration": false})).await;
    assert!(items(&explicit["rules"]).contains(&json!(download)));
    assert!(explicit["rule_file"].is_null());
}

#[tokio::test]
async fn login_reaches_other_addresses_only_on_request() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded("deployment", &[]));
    let options = json!({"addresses": ["203.0.113.1", " 192.0.2.*"]});
    let proposal = mark_expected(&scenario, options).await;

    let is_silenced = |address| {
        silences(
            &proposal,
            &recorded("deployment", &[("origin.address", address)])[0],
        )
    };
    assert!(is_silenced("192.0.2.99") && !is_silenced("192.0.20.1"));
}

#[tokio::test]
async fn timeline_includes_the_silenced_alerts_of_its_own_origin() {
    let mut scenario = quieted_lab().await;
    scenario.send(&recorded("backup", &[]));
    scenario.admit(
        &testing::agent("impostor"),
        &recorded("deployment", &AS_ALICE),
    );
    scenario.send(&recorded("stolen-key", &AS_ALICE));

    let incident = scenario.incident("priority = critical").await;
    let details = scenario.details(&incident).await;

    let timeline = items(&details["timeline"]).iter();
    assert_eq!(
        Value::from_iter(timeline.map(|it| json!([it["alert"]["rule"], it["silenced"]]))),
        json!([
            ["SSH authorized keys changed", true],
            ["Sudo policy changed", true],
            ["Sensitive file read by unexpected program", true],
            ["Dynamic loader preload file changed", false],
            ["Login or audit log cleared", false],
        ])
    );
    assert_eq!(incident["alerts"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn amtool_updates_and_expires_a_silence_without_an_end() {
    if !tiercel_skip::has_program("amtool") {
        return;
    }
    let scenario = quieted_lab().await;
    let server = &scenario.server;

    let [_, (_, token)] = server.add_user_with(Access {
        role: ClientRole::Analyst,
        scope: "".into(),
    });
    let config = json!({
        "authorization": {"credentials": token},
        "tls_config": {"ca_file": server.folder.path().join("ca.pem")},
    });
    let config_file = server.folder.path().join("amtool.yaml");
    std::fs::write(&config_file, config.to_string()).unwrap();

    let amtool = |arguments: &str| {
        let output = std::process::Command::new("amtool")
            .arg(format!("--alertmanager.url={}", server.url))
            .arg(format!("--http.config.file={}", config_file.display()))
            .args(arguments.split(' '))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    let ids = amtool("silence query --quiet");
    let id = ids.lines().next().unwrap();
    amtool(&format!("silence update --comment=reviewed {id}"));
    let listed = amtool("silence query");
    let line = listed.lines().find(|line| line.starts_with(id)).unwrap();
    assert!(
        line.contains("9999-01-01") && line.contains("reviewed"),
        "{line}"
    );

    amtool(&format!("silence expire {id}"));
    assert!(!amtool("silence query --quiet").contains(id));
}
