//! Tests for the silences proposed when an incident is resolved as expected.

use tiercel_alert::{Alert, FieldValue, Timestamp};
use tiercel_detection::search::matcher::Matcher;
use tiercel_proto::v1::agent_request;

use super::incidents::{READ_RULE, backup_alerts, backup_fields, login_fields, pod_audit_alert};
use super::scenario::{Scenario, alert, items, pluck, text};
use super::*;

async fn try_propose(
    scenario: &Scenario,
    incidents: &[Value],
    mut options: Value,
) -> (StatusCode, Value) {
    options["incidents"] = pluck(incidents, "/id");
    scenario.post("/incidents/silence-proposal", options).await
}

async fn propose(scenario: &Scenario, incidents: &[Value], options: Value) -> Value {
    let (status, proposal) = try_propose(scenario, incidents, options).await;
    assert_eq!(status, StatusCode::OK, "{proposal}");
    proposal
}

async fn assert_rejected(scenario: &Scenario, options: Value, reason: &str) {
    let (status, error) = try_propose(scenario, &scenario.incidents(&[]).await, options).await;
    assert!(status.is_client_error(), "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

/// Sends the same requests as the "Stop alerting on this" dialog, for all open incidents.
pub(super) async fn mark_expected(scenario: &Scenario, options: Value) -> Value {
    let incidents = scenario.incidents(&[("status", "open")]).await;
    let proposal = propose(scenario, &incidents, options).await;
    scenario.resolve(&incidents, "benign").await;

    let silence = json!({"matchers": proposal["matchers"], "endsAt": tiercel_rest::NO_END});
    let url = format!("{}/api/v2/silences", scenario.server.url);
    let (status, added) = fetch_json(scenario.server.admin().post(url).json(&silence)).await;
    assert_eq!((status, &added["warnings"]), (StatusCode::OK, &Value::Null));
    proposal
}

fn proposal_matches(proposal: &Value, alert: &Alert) -> bool {
    let mut matchers = items(&proposal["matchers"]).iter();
    matchers.all(|matcher| Matcher::parse(text(matcher)).unwrap().matches(alert))
}

pub(super) fn with_changes(fields: &Value, changes: &Value) -> Value {
    let mut fields = fields.as_object().unwrap().clone();
    fields.extend(changes.as_object().unwrap().clone());
    fields.into()
}

/// Requests a silence proposal for an alert with `fields`, then tests the proposal against modified
/// copies of the alert. Each entry in `matching` and `non_matching` lists the field changes for one
/// copy.
async fn check_proposal(source: &str, fields: &Value, matching: &[Value], non_matching: &[Value]) {
    let alert_with = |changes: &Value| Alert {
        source: source.into(),
        ..alert(
            1,
            "node-1",
            "Warning",
            READ_RULE,
            &with_changes(fields, changes),
        )
    };
    let original = alert_with(&json!({}));

    let mut scenario = Scenario::new();
    scenario.post_from_falco(std::slice::from_ref(&original));
    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;

    assert!(proposal_matches(&proposal, &original), "{proposal:#}");
    for changes in matching {
        assert!(
            proposal_matches(&proposal, &alert_with(changes)),
            "{changes}: {proposal:#}"
        );
    }
    let other_cluster = json!({"k8s.cluster.name": "other"});
    for changes in non_matching.iter().chain([&other_cluster]) {
        assert!(
            !proposal_matches(&proposal, &alert_with(changes)),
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
    assert!(
        !proposal_matches(&proposal, &other_rule) && !proposal_matches(&proposal, &other_source)
    );
}

#[tokio::test]
async fn silenced_backup_command_still_pages_from_login() {
    let mut scenario = Scenario::new();
    let hosts = ["db-1", "db-2", "web.1"];
    scenario.send(&backup_alerts(600, &hosts));
    scenario.run_timers(NOW);

    let proposal = mark_expected(&scenario, json!({})).await;
    assert_eq!(
        proposal["description"],
        "Silences \"Sensitive file read\" from the scheduled job for root: tar czf /backup/etc.tgz /etc, on db-1, db-2 and web.1."
    );
    assert_eq!(
        proposal["matchers"],
        json!([
            r#"rule = "Sensitive file read""#,
            r#"origin.kind = "job""#,
            r#"origin.user = "root""#,
            r#"origin.address = """#,
            r#"origin.name = "tar czf /backup/etc.tgz /etc""#,
            r#"k8s.cluster.name = """#,
            r#"source = "syscall""#,
            r#"hostname =~ "db-1|db-2|web\\.1""#,
        ])
    );
    let audit = scenario.get("/audit", &[]).await;
    assert!(audit.to_string().contains("until removed"), "{audit}");

    // The next backup neither pages nor enters the queue.
    let pages = scenario.page_count();
    scenario.send(&backup_alerts(0, &hosts));
    assert_eq!(scenario.page_count(), pages);
    assert_eq!(scenario.get("/queue", &[]).await["groups"], json!([]));

    let origin = json!({"origin.kind": "login", "origin.user": "root", "origin.address": "192.0.2.7", "origin.name": null});
    scenario.send(&[alert(
        0,
        "db-1",
        "Warning",
        READ_RULE,
        &with_changes(&backup_fields("/etc/shadow"), &origin),
    )]);
    assert_eq!(scenario.page_count(), pages + 1);
    let queue = scenario.get("/queue", &[]).await;
    assert_eq!(
        pluck(items(&queue["groups"]), "/name"),
        json!(["db-1, login by root from 192.0.2.7"])
    );
}

#[tokio::test]
async fn silence_covers_other_hosts_only_on_request() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(60, &["db-1"]));
    let incidents = scenario.incidents(&[]).await;
    let on_new_host = &backup_alerts(0, &["db-9"])[0];

    assert!(!proposal_matches(
        &propose(&scenario, &incidents, json!({})).await,
        on_new_host
    ));
    assert!(proposal_matches(
        &propose(&scenario, &incidents, json!({"hosts": ["db-*"]})).await,
        on_new_host
    ));
}

#[tokio::test]
async fn rule_seen_on_only_one_host_is_not_silenced() {
    let mut scenario = Scenario::new();
    let upload = |host| {
        alert(
            50,
            host,
            "Warning",
            "Upload",
            &backup_fields("/backup/etc.tgz"),
        )
    };
    scenario.send(&backup_alerts(60, &["db-1", "db-2"]));
    scenario.send(&[upload("db-2")]);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;
    assert!(
        !proposal_matches(&proposal, &upload("db-2"))
            && !proposal_matches(&proposal, &upload("db-1"))
    );
    assert_eq!(
        proposal["warnings"],
        json!(["\"Upload\" is not covered and will still alert"])
    );
}

#[tokio::test]
async fn silence_uses_alert_hostname_not_agent_name() {
    let mut scenario = Scenario::new();
    let alerts = backup_alerts(60, &["localhost"]);
    scenario.admit(&testing::agent("db-1"), &alerts);
    scenario.flush();

    let incidents = scenario.incidents(&[]).await;
    assert_eq!(incidents[0]["origin"]["host"], "localhost (db-1)");
    assert!(proposal_matches(
        &propose(&scenario, &incidents, json!({})).await,
        &alerts[0]
    ));
}

#[tokio::test]
async fn login_silence_matches_user_and_address_but_not_tmux() {
    let non_matching = [
        json!({"origin.address": "192.0.2.10"}),
        json!({"origin.address": null}),
        json!({"origin.user": "bob"}),
        json!({"origin.name": "tmux"}),
    ];
    let matching = [json!({"fd.name": "/etc/sudoers"})];
    check_proposal(
        "syscall",
        &login_fields("192.0.2.1", "/etc/shadow"),
        &matching,
        &non_matching,
    )
    .await;
}

#[tokio::test]
async fn job_silence_matches_full_command() {
    let command =
        |end| json!({"origin.name": format!("sh -c \"a\\|.*{}\n{end}\"", "x".repeat(300))});
    let fields = with_changes(&backup_fields("/etc/shadow"), &command("a"));
    check_proposal("syscall", &fields, &[], &[command("b")]).await;
}

#[tokio::test]
async fn host_silence_excludes_other_programs_and_origins() {
    let fields = json!({
        "proc.exepath": "/usr/bin/tar", "container.id": "host", "container.name": "host", "k8s.ns.name": null,
        "k8s.pod.name": "<NA>",
    });
    let non_matching = [
        json!({"proc.exepath": "/usr/bin/cat"}),
        json!({"origin.kind": "login"}),
        json!({"container.id": "3ad7b26ded6d"}),
        json!({"container.name": "db"}),
        json!({"k8s.ns.name": "shop", "k8s.pod.name": "cart-0"}),
    ];
    check_proposal(
        "syscall",
        &fields,
        &[json!({"fd.name": "/etc/sudoers"})],
        &non_matching,
    )
    .await;
}

#[tokio::test]
async fn container_silence_matches_by_name_not_id_or_image() {
    let fields = json!({"container.name": "db", "container.id": "3ad7b26ded6d", "container.image.repository": "postgres"});
    let non_matching = [
        json!({"container.name": "db2"}),
        json!({"origin.kind": "login"}),
        json!({"k8s.ns.name": "shop", "k8s.pod.name": "db-0"}),
    ];
    check_proposal(
        "syscall",
        &fields,
        &[json!({"container.id": "0123456789ab"})],
        &non_matching,
    )
    .await;
}

#[tokio::test]
async fn workload_silence_covers_new_pods_but_not_other_workloads() {
    for (namespace, pod) in [
        ("k8s.ns.name", "k8s.pod.name"),
        ("k8smeta.ns.name", "k8smeta.pod.name"),
    ] {
        let fields = json!({namespace: "shop", pod: "cart-7d9f6c5b8d-x2kqp"});
        let non_matching = [
            json!({pod: "cart-admin-7d9f6c5b8d-x2kqp"}),
            json!({namespace: "test"}),
            json!({"origin.kind": "login"}),
        ];
        check_proposal(
            "syscall",
            &fields,
            &[json!({pod: "cart-676b6c5bbc-4xc6t"})],
            &non_matching,
        )
        .await;
    }
}

#[tokio::test]
async fn cloud_silence_matches_user_and_account() {
    for field in tiercel_alert::CLOUD_USER_FIELDS {
        let non_matching = [json!({field: "eve"}), json!({"ct.user.accountid": "2"})];
        let matching = [json!({"ct.region": "eu-west-1"})];
        check_proposal("cloud", &json!({field: "kim"}), &matching, &non_matching).await;
    }
}

#[tokio::test]
async fn silence_without_cloud_user_warns_that_it_covers_everybody() {
    let mut scenario = Scenario::new();
    scenario.post_from_falco(&[Alert {
        source: "vault".into(),
        ..alert(
            1,
            "falco-0",
            "Warning",
            READ_RULE,
            &json!({"vault.who": "kim"}),
        )
    }]);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;
    assert!(text(&proposal["warnings"][0]).ends_with("covers everybody"));
}

#[tokio::test]
async fn audit_silence_matches_kubernetes_user() {
    let secret = json!({
        "ka.user.name": "kim", "ka.target.resource": "secrets", "ka.target.namespace": "shop", "ka.target.name": "cart-0",
    });
    let pod = with_changes(
        &secret,
        &json!({"ka.target.resource": "pods", "ka.target.subresource": "exec"}),
    );
    let other_user = json!({"ka.user.name": "eve"});

    let other_name = json!({"ka.target.name": "db-0"});
    check_proposal(
        "k8s_audit",
        &secret,
        std::slice::from_ref(&other_name),
        &[other_user.clone(), pod.clone()],
    )
    .await;
    check_proposal(
        "k8s_audit",
        &pod,
        &[json!({"ka.target.name": "cart-1"})],
        &[other_user, other_name],
    )
    .await;
}

#[tokio::test]
async fn audit_silence_is_limited_to_namespace_and_images() {
    for (field, images, other_images) in [
        ("ka.req.workload.images", json!("csi"), json!("csi,miner")),
        (
            "ka.req.pod.containers.image",
            json!(["csi:1", "registrar:2"]),
            json!(["miner"]),
        ),
    ] {
        let fields = json!({
            "ka.user.name": "kim", "ka.target.resource": "daemonsets", "ka.target.namespace": "storage", field: images,
        });
        let non_matching = [
            json!({"ka.target.namespace": "shop"}),
            json!({"ka.impuser.name": "eve"}),
            json!({field: other_images}),
        ];
        check_proposal("k8s_audit", &fields, &[], &non_matching).await;
    }
}

#[tokio::test]
async fn rejects_incident_missing_from_history() {
    let scenario = Scenario::new();
    scenario.server.cluster.admit(1);

    let reason = "cannot silence shop/web: its alerts are not in the history";
    assert_rejected(&scenario, json!({}), reason).await;
}

#[tokio::test]
async fn low_priority_alert_cannot_add_rule_to_silence() {
    let in_pod = |host, priority, rule| {
        let pod = json!({"k8s.ns.name": "shop", "k8s.pod.name": "pay-0"});
        alert(1, host, priority, rule, &pod)
    };
    let mut scenario = Scenario::new();
    scenario.send(&[
        in_pod("node-1", "Warning", READ_RULE),
        in_pod("node-1", "Notice", "Upload"),
        in_pod("lab-7", "Informational", "Reverse shell"),
    ]);

    let proposal = propose(&scenario, &scenario.incidents(&[]).await, json!({})).await;

    let are_silenced = [READ_RULE, "Upload", "Reverse shell"]
        .map(|rule| proposal_matches(&proposal, &in_pod("node-1", "Critical", rule)));
    assert_eq!(are_silenced, [true, true, false]);
}

#[tokio::test]
async fn silence_for_throwaway_containers_matches_the_next_run() {
    let run = |name_field: &str, name: &str, changes: Value| {
        let mut fields = json!({name_field: name, "container.image.repository": "ci/builder"});
        if name_field == "k8s.pod.name" {
            fields["k8s.ns.name"] = json!("ci");
        }
        alert(
            1,
            "node-1",
            "Warning",
            READ_RULE,
            &with_changes(&fields, &changes),
        )
    };

    for (field, names) in [
        ("container.name", &["happy_turing"][..]),
        ("container.name", &["job-4f2a9c", "job-b81e07"]),
        ("k8s.pod.name", &["job-a0e1u3o8", "job-i1a3e0u7"]),
    ] {
        let mut scenario = Scenario::new();
        scenario.post_from_falco(&Vec::from_iter(
            names.iter().map(|name| run(field, name, json!({}))),
        ));
        let incidents = scenario.incidents(&[]).await;
        assert_eq!(incidents.len(), names.len());
        let proposal = propose(&scenario, &incidents, json!({})).await;

        let matches = |changes| proposal_matches(&proposal, &run(field, "eager_bell", changes));
        assert!(matches(json!({})), "{proposal:#}");
        assert!(!matches(json!({"container.image.repository": "shop"})));
        assert!(!matches(json!({"origin.kind": "exec"})));
        assert!(!matches(
            json!({"k8s.ns.name": "shop", "k8s.pod.name": "a"})
        ));
    }
}

#[tokio::test]
async fn proposal_with_an_oversized_matcher_is_rejected() {
    let prefix = "x".repeat(4_200);
    let alerts =
        (0..101).map(|number| pod_audit_alert("node-1", "Warning", &format!("{prefix}-{number}")));
    let mut scenario = Scenario::new();
    scenario.post_from_falco(&Vec::from_iter(alerts));

    assert_rejected(&scenario, json!({}), "`ka.user.name` matcher would exceed").await;
    assert_rejected(&scenario, json!({}), "match part of the value").await;
}

#[tokio::test]
async fn rejects_options_that_do_not_apply_to_origin() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(60, &["db-1"]));
    assert_rejected(
        &scenario,
        json!({"administration": true}),
        "start with a login",
    )
    .await;
    assert_rejected(
        &scenario,
        json!({"addresses": ["*"]}),
        "start with an SSH login",
    )
    .await;
    assert_rejected(&scenario, json!({"hosts": []}), "empty").await;

    scenario.send(&recorded_alerts("deployment", &[]));
    assert_rejected(&scenario, json!({}), "different ways").await;
}

#[tokio::test]
async fn mistyped_addresses_and_hosts_are_reported() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded_alerts("deployment", &[]));
    for address in ["*", "**", "laptop.example.org", "192.0.2.0/24"] {
        assert_rejected(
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
            .any(|warning| text(warning).starts_with("host ")),
        "{proposal}"
    );
}

#[tokio::test]
async fn one_silence_covers_host_specific_job_commands() {
    let run = |host: &str, target: &str| {
        let name = json!({"origin.name": format!("backup --to /srv/{target}")});
        alert(
            1,
            host,
            "Warning",
            READ_RULE,
            &with_changes(&backup_fields("/etc/shadow"), &name),
        )
    };
    let mut scenario = Scenario::new();
    let runs = [run("db-1", "db-1"), run("db-2", "db-2")];
    scenario.send(&runs);

    let proposal = mark_expected(&scenario, json!({})).await;
    assert!(runs.iter().all(|run| proposal_matches(&proposal, run)));
    assert!(!proposal_matches(&proposal, &run("db-1", "www")));
}

const AS_ALICE: [(&str, &str); 2] = [("origin.user", "alice"), ("origin.address", "192.0.2.10")];

/// Returns the alerts in the recording `name`, with their timestamps set to [`NOW`] and `changes`
/// applied to their fields.
fn recorded_alerts(name: &str, changes: &[(&str, &str)]) -> Vec<Alert> {
    let mut alerts = Vec::from_iter(tiercel_loadtest::recorded::scenario(name).cloned());
    assert!(!alerts.is_empty(), "no recording named {name}");

    for alert in &mut alerts {
        alert.time = Timestamp(NOW.0 * 1_000_000);
        for (field, value) in &mut alert.fields {
            if let Some((_, text)) = changes.iter().find(|(name, _)| **name == **field) {
                *value = FieldValue::Text((*text).into());
            }
        }
    }
    alerts
}

/// Replays the `backup` recording and marks it as expected. Then replays Alice's work on `web-1`
/// from the `administration` recording and marks it as expected on all hosts.
async fn scenario_with_silences() -> Scenario {
    let mut scenario = Scenario::new();
    scenario.send(&recorded_alerts("backup", &[]));
    assert_eq!(
        mark_expected(&scenario, json!({})).await["days"],
        Value::Null
    );

    let mut work = recorded_alerts("administration", &[]);
    work.retain(|alert| &*alert.hostname == "web-1");
    scenario.send(&work);
    let proposal = mark_expected(&scenario, json!({"hosts": ["*"]})).await;
    assert_eq!(
        proposal["description"],
        "Silences routine administration (12 rules) during any login by alice from 192.0.2.10, on all hosts."
    );
    assert_eq!(proposal["days"], 30);
    scenario
}

#[tokio::test]
async fn one_decision_silences_each_routine_scenario() {
    let mut scenario = scenario_with_silences().await;
    scenario.send(&recorded_alerts("deployment", &[]));
    mark_expected(&scenario, json!({})).await;
    let pages = scenario.page_count();

    for name in ["backup", "administration", "deployment"] {
        scenario.send(&recorded_alerts(name, &[]));
    }

    assert_eq!(scenario.page_count(), pages);
    assert_eq!(scenario.get("/queue", &[]).await["groups"], json!([]));
}

#[tokio::test]
async fn recorded_intrusions_still_page() {
    let from_same_subnet = [("origin.user", "alice"), ("origin.address", "192.0.2.20")];
    for name in ["stolen-key", "quiet-intruder", "long-intrusion"] {
        for changes in [&[][..], &from_same_subnet, &AS_ALICE] {
            let mut scenario = scenario_with_silences().await;
            let pages = scenario.page_count();

            scenario.send(&recorded_alerts(name, changes));

            let queue = scenario.get("/queue", &[]).await;
            assert_eq!(queue["open"]["groups"], 1, "{name} {changes:?}");
            assert!(scenario.page_count() > pages, "{name} {changes:?}");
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
async fn administration_silence_excludes_strong_attack_evidence() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded_alerts("web-shell", &[]));
    let incidents = [scenario.incident("origin.kind = login").await];
    let download_rule = "Downloaded file executed";

    let routine = propose(&scenario, &incidents, json!({})).await;
    assert!(!items(&routine["rules"]).contains(&json!(download_rule)));
    assert!(routine["warnings"].to_string().contains(download_rule));
    assert!(routine["rule_file"].is_string());

    // This proposal includes the download rule, which is a correlation rule. A generated rule file
    // can't change correlation rules, so the proposal has no rule file.
    let explicit = propose(&scenario, &incidents, json!({"administration": false})).await;
    assert!(items(&explicit["rules"]).contains(&json!(download_rule)));
    assert!(explicit["rule_file"].is_null());
}

#[tokio::test]
async fn login_silence_covers_requested_addresses() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded_alerts("deployment", &[]));
    let options = json!({"addresses": ["203.0.113.1", " 192.0.2.*"]});
    let proposal = mark_expected(&scenario, options).await;

    let is_silenced = |address| {
        proposal_matches(
            &proposal,
            &recorded_alerts("deployment", &[("origin.address", address)])[0],
        )
    };
    assert!(is_silenced("192.0.2.99") && !is_silenced("192.0.20.1"));
}

#[tokio::test]
async fn timeline_includes_silenced_alerts_from_same_origin() {
    let mut scenario = scenario_with_silences().await;
    scenario.send(&recorded_alerts("backup", &[]));
    scenario.admit(
        &testing::agent("impostor"),
        &recorded_alerts("deployment", &AS_ALICE),
    );
    scenario.send(&recorded_alerts("stolen-key", &AS_ALICE));

    let incident = scenario.incident("priority = critical").await;
    let details = scenario.details(&incident).await;

    let timeline = items(&details["timeline"]).iter();
    assert_eq!(
        Value::from_iter(timeline.map(|entry| json!([entry["alert"]["rule"], entry["silenced"]]))),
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

#[tokio::test]
async fn assessment_includes_the_selected_incidents() {
    let mut scenario = Scenario::new();
    scenario.send(&recorded_alerts("web-shell", &[]));
    let id = async |condition| text(&scenario.incident(condition).await["id"]).to_owned();
    let path = format!(
        "/incidents/{}/assessment",
        id("origin.kind = service").await
    );

    let gaps = async |with| scenario.get(&path, &[("with", with)]).await["gaps"].to_string();
    let login = id("hostname = db-1").await;
    assert!(!gaps("").await.contains("db-1"));
    assert!(gaps(&login).await.contains("Couldn't check db-1"));
}

#[tokio::test]
async fn assessment_covers_a_host_whose_alerts_arrived_in_another_order() {
    let mut scenario = Scenario::new();
    let mut alerts = recorded_alerts("stolen-key", &[]);
    scenario.send(&alerts);
    alerts.reverse();
    for alert in &mut alerts {
        alert.hostname = "other-1".into();
    }
    scenario.send(&alerts);
    assert_eq!(scenario.get("/queue", &[]).await["open"]["groups"], 2);

    let incident = scenario.incident("hostname != other-1").await;
    let path = format!("/incidents/{}/assessment", text(&incident["id"]));
    let gaps = scenario.get(&path, &[]).await["gaps"].to_string();
    assert!(gaps.contains("Couldn't check other-1"), "{gaps}");
}

#[tokio::test]
async fn silenced_alerts_are_not_lineage_roots() {
    let mut scenario = scenario_with_silences().await;
    let alerts = recorded_alerts("stolen-key", &AS_ALICE);
    scenario.send(&alerts);

    let incident = scenario.incident("priority = critical").await;
    let path = format!("/incidents/{}/assessment", text(&incident["id"]));
    scenario.get(&path, &[]).await;

    let request = scenario.server.cluster.agent_requests.lock().unwrap().pop();
    let Some(agent_request::Kind::Assess(listing)) = request else {
        panic!("the agent was not asked for its processes");
    };
    let roots = listing.roots.unwrap().alerted;

    // The first three alerts are silenced.
    assert_eq!(
        Vec::from_iter(roots.iter().map(|root| root.pid)),
        Vec::from_iter(alerts[3..].iter().map(|alert| alert.processes[0].pid))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn amtool_updates_and_expires_indefinite_silence() {
    if !tiercel_skip::has_program("amtool") {
        return;
    }
    let scenario = scenario_with_silences().await;
    let server = &scenario.server;

    let [_, (_, token)] = server.add_user_with_access(Access {
        role: ClientRole::Analyst,
        scope: "".into(),
    });
    let config = json!({
        "authorization": {"credentials": token},
        "tls_config": {"ca_file": server.dir.path().join("ca.pem")},
    });
    let config_file = server.dir.path().join("amtool.yaml");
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
    let listing = amtool("silence query");
    let line = listing.lines().find(|line| line.starts_with(id)).unwrap();
    assert!(
        line.contains("9999-01-01") && line.contains("reviewed"),
        "{line}"
    );

    amtool(&format!("silence expire {id}"));
    assert!(!amtool("silence query --quiet").contains(id));
}
