//! Tests for the queue, incident details and triage.

use std::time::Instant;

use tiercel_alert::Alert;

use super::agents::{heartbeats, rule_set};
use super::scenario::{Scenario, alert, items, pluck, text};
use super::*;

pub(super) const READ_RULE: &str = "Sensitive file read";

/// Returns the fields for alice running `cat FILE` after logging in from `address`.
pub(super) fn login_fields(address: &str, file: &str) -> Value {
    json!({
        "origin.kind": "login", "origin.user": "alice", "origin.address": address, "user.name": "root",
        "proc.exepath": "/usr/bin/cat", "proc.cmdline": format!("cat {file}"), "fd.name": file,
    })
}

/// Returns a Kubernetes audit alert for a request by `user` to the pod `shop/cart-0`.
pub(super) fn pod_audit_alert(hostname: &str, priority: &str, user: &str) -> Alert {
    let fields = json!({
        "ka.user.name": user, "ka.target.resource": "pods", "ka.target.namespace": "shop", "ka.target.name": "cart-0",
    });
    Alert {
        source: "k8s_audit".into(),
        ..alert(1, hostname, priority, READ_RULE, &fields)
    }
}

/// Returns the fields for a scheduled backup job reading `file`.
pub(super) fn backup_fields(file: &str) -> Value {
    json!({
        "origin.kind": "job", "origin.user": "root", "origin.name": "tar czf /backup/etc.tgz /etc", "user.name": "root",
        "proc.exepath": "/usr/bin/tar", "proc.cmdline": "tar czf /backup/etc.tgz /etc", "fd.name": file,
    })
}

/// Returns the alerts from a nightly backup that reads three files on each host.
pub(super) fn backup_alerts(seconds_ago: u64, hosts: &[&str]) -> Vec<Alert> {
    let files = ["/etc/shadow", "/etc/sudoers", "/etc/gshadow"];
    let on_host = |host| {
        files.map(|file| {
            alert(
                seconds_ago,
                host,
                "Warning",
                READ_RULE,
                &backup_fields(file),
            )
        })
    };
    hosts.iter().copied().flat_map(on_host).collect()
}

fn web_shell(seconds_ago: u64, host: &str) -> Alert {
    let fields = json!({
        "origin.kind": "service", "origin.name": "apache2.service", "origin.entry": "CGI program lookup",
        "user.name": "www-data", "proc.pname": "sh", "proc.exepath": "/usr/bin/id", "proc.cmdline": "id",
    });
    alert(seconds_ago, host, "Critical", "Web shell", &fields)
}

async fn groups(scenario: &Scenario) -> Vec<Value> {
    items(&scenario.get("/queue", &[]).await["groups"]).to_vec()
}

#[tokio::test]
async fn login_from_new_address_opens_new_incident() {
    let mut scenario = Scenario::new();
    let read_from = |address| {
        [alert(
            0,
            "db-1",
            "Warning",
            READ_RULE,
            &login_fields(address, "/etc/shadow"),
        )]
    };

    scenario.send(&read_from("192.0.2.1"));
    let legitimate_login = [scenario.incident("origin.address = 192.0.2.1").await];
    scenario
        .decide(&legitimate_login, json!({"action": "acknowledge"}))
        .await;
    scenario.send(&read_from("192.0.2.2"));
    scenario.resolve(&legitimate_login, "benign").await;
    scenario.send(&read_from("2001:db8::3"));

    assert_eq!(scenario.page_count(), 3);
    for address in ["192.0.2.2", "2001:db8::3"] {
        let attacker = scenario
            .incident(&format!("origin.address = {address}"))
            .await;
        assert_eq!(
            json!([attacker["name"], attacker["status"], attacker["assignee"]]),
            json!([format!("db-1, login by alice from {address}"), "open", null])
        );
    }
}

#[tokio::test]
async fn origin_fields_support_autocomplete_and_matchers() {
    let mut scenario = Scenario::new();
    scenario.send(&[
        alert(
            2,
            "db-1",
            "Warning",
            READ_RULE,
            &login_fields("192.0.2.1", "/etc/shadow"),
        ),
        web_shell(1, "web-1"),
    ]);
    let fields = pluck(
        items(&scenario.get("/fields", &[]).await["fields"]),
        "/name",
    );

    for (field, value) in [
        ("origin.kind", "login"),
        ("origin.user", "alice"),
        ("origin.address", "192.0.2.1"),
        ("origin.name", "apache2.service"),
        ("origin.entry", "CGI program lookup"),
    ] {
        assert_eq!(
            items(&fields).iter().filter(|name| *name == field).count(),
            1,
            "{field}"
        );

        let facets = scenario.get("/facets", &[("field", field)]).await;
        let values = pluck(items(&facets["facets"][0]["values"]), "/value");
        assert!(items(&values).contains(&json!(value)), "{field}: {values}");

        let matcher = format!("{field} = \"{value}\"");
        let preview = scenario
            .get("/silences/preview", &[("match", &matcher)])
            .await;
        assert_eq!(
            json!([preview["alerts"], preview["warnings"]]),
            json!([1, []]),
            "{field}"
        );
        assert_eq!(
            scenario.list_alerts(&[("condition", &matcher)]).await.len(),
            1,
            "{field}"
        );
    }
}

#[tokio::test]
async fn priority_outranks_recency_and_finding_count() {
    let mut scenario = Scenario::new();
    scenario.send(&[web_shell(600, "web-1")]);
    scenario.send(&backup_alerts(60, &["db-1", "db-2"]));

    assert_eq!(
        pluck(&groups(&scenario).await, "/name"),
        json!([
            "web-1, service apache2",
            "2 hosts, scheduled job for root: tar czf /backup/etc.tgz /etc"
        ])
    );
}

#[tokio::test]
async fn group_ranks_by_the_tactics_and_rules_of_one_incident() {
    let (intruder, administrator) = ("192.0.2.1", "192.0.2.2");
    let alerts = [
        (70, intruder, "db-1", "a", "mitre_discovery"),
        (60, intruder, "db-1", "b", "mitre_persistence"),
        (50, intruder, "db-1", "c", "mitre_persistence"),
        (40, administrator, "db-1", "a", "mitre_discovery"),
        (30, administrator, "db-1", "b", "mitre_persistence"),
        (20, administrator, "db-2", "a", "mitre_discovery"),
        (10, administrator, "db-2", "d", "mitre_execution"),
    ];
    let mut scenario = Scenario::new();
    scenario.send(&alerts.map(|(seconds_ago, address, host, rule, tag)| {
        let fields = login_fields(address, "/etc/shadow");
        Alert {
            tags: [tag.into()].into(),
            ..alert(seconds_ago, host, "Warning", rule, &fields)
        }
    }));

    let groups = groups(&scenario).await;
    assert_eq!(pluck(&groups, "/total"), json!([1, 2]));
    assert_eq!(groups[0]["name"], "db-1, login by alice from 192.0.2.1");
}

#[tokio::test]
async fn queue_sorts_by_tactics_then_time_with_acknowledged_last() {
    let mut scenario = Scenario::new();
    let read = |seconds_ago, address| {
        alert(
            seconds_ago,
            "db-1",
            "Warning",
            READ_RULE,
            &login_fields(address, "/etc/shadow"),
        )
    };
    let with_tactic = Alert {
        tags: ["mitre_credential_access".into()].into(),
        ..read(40, "192.0.2.1")
    };
    let notice = alert(
        10,
        "db-1",
        "Notice",
        READ_RULE,
        &login_fields("192.0.2.4", "/etc/passwd"),
    );
    scenario.send(&[
        with_tactic,
        read(30, "192.0.2.2"),
        read(20, "192.0.2.3"),
        notice,
        web_shell(5, "web-1"),
    ]);

    let shell = [scenario.incident("hostname = web-1").await];
    scenario
        .decide(&shell, json!({"action": "acknowledge"}))
        .await;

    let groups = groups(&scenario).await;
    assert_eq!(
        pluck(&groups, "/name"),
        json!([
            "db-1, login by alice from 192.0.2.1",
            "db-1, login by alice from 192.0.2.3",
            "db-1, login by alice from 192.0.2.2",
            "web-1, service apache2",
        ])
    );
    assert_eq!(
        json!([groups[3]["status"], groups[3]["assignees"]]),
        json!(["acknowledged", ["admin"]])
    );
}

#[tokio::test]
async fn backup_on_three_hosts_is_one_group_and_one_thread() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(600, &["db-1", "db-2", "db-3"]));
    scenario.run_timers(NOW);

    let groups = groups(&scenario).await;
    assert_eq!(
        json!([groups.len(), groups[0]["total"], groups[0]["alerts"]]),
        json!([1, 3, 9])
    );
    assert_eq!(
        groups[0]["summary"],
        r#"Scheduled job "tar czf /backup/etc.tgz /etc" on db-1 accessed /etc/shadow."#
    );

    let messages: HashSet<_> = scenario
        .notifications
        .iter()
        .map(|notification| notification.message)
        .collect();
    assert_eq!(messages.len(), 1);
}

#[tokio::test]
async fn group_highlights_incident_with_additional_rules() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(60, &["db-1", "db-2"]));
    scenario.send(&[alert(
        50,
        "db-2",
        "Warning",
        "Login key added",
        &backup_fields("/root/.ssh/authorized_keys"),
    )]);
    scenario.send(&backup_alerts(40, &["db-3"]));

    let group = &groups(&scenario).await[0];
    let incidents = items(&group["incidents"]);
    assert_eq!(
        pluck(incidents, "/location"),
        json!(["db-2", "db-3", "db-1"])
    );
    assert_eq!(
        pluck(incidents, "/additional_rules"),
        json!([["Login key added"], [], []])
    );
}

/// Agent `lab-7` floods the cluster. Half of its alerts have unique job names, so each one creates
/// a separate incident group. The other half spoof hostnames and end up in the same group as the
/// incident on `web-1`. The last few thousand alerts exceed the agent's quota.
#[tokio::test]
async fn flooding_sender_does_not_push_others_off_first_page() {
    const FLOOD_ALERTS: usize = 40_000;

    let mut scenario = Scenario::new();
    let warning = alert(
        900,
        "db-1",
        "Warning",
        READ_RULE,
        &login_fields("192.0.2.1", "/etc/shadow"),
    );
    scenario.send(&[warning, web_shell(800, "web-1")]);

    let flood = (0..FLOOD_ALERTS / 2).flat_map(|number| {
        let job = json!({"origin.kind": "job", "origin.name": format!("job-{number}")});
        [
            alert(60, "lab-7", "Critical", "Miner", &job),
            web_shell(60, &format!("fake-{number}")),
        ]
    });
    for batch in Vec::from_iter(flood).chunks(1_000) {
        scenario.admit(&testing::agent("lab-7"), batch);
    }
    scenario.flush();

    let started = Instant::now();
    let queue = scenario.get("/queue", &[]).await;
    let bytes = queue.to_string().len();
    eprintln!(
        "queue response was {bytes} bytes and took {:?}: {}",
        started.elapsed(),
        queue["open"]
    );
    assert!(bytes < 150_000, "{bytes}");
    assert!(
        queue["open"]["incidents"].as_u64() > Some(30_000),
        "{}",
        queue["open"]
    );

    let groups = items(&queue["groups"]);
    assert_eq!(groups.len(), 50);
    assert_eq!(groups[49]["name"], "db-1, login by alice from 192.0.2.1");
    assert_eq!(
        pluck(items(&queue["omitted"]), "/sender/name"),
        json!(["lab-7"])
    );

    let shared = groups
        .iter()
        .find(|group| group["rule"] == "Web shell")
        .unwrap();
    assert!(items(&pluck(items(&shared["incidents"]), "/location")).contains(&json!("web-1")));
}

#[tokio::test]
async fn resolution_appears_in_details_export_and_audit_log() {
    let mut scenario = Scenario::new();
    scenario.send(&[web_shell(60, "web-1")]);
    let incident = scenario.incident("hostname = web-1").await;
    let id = text(&incident["id"]);

    let resolve =
        json!({"action": "resolve", "classification": "true_positive", "note": "host reinstalled"});
    scenario
        .decide(std::slice::from_ref(&incident), resolve)
        .await;

    let details = scenario.details(&incident).await;
    assert_eq!(
        details["entry_point"],
        "apache2, CGI program lookup, as www-data"
    );
    assert_eq!(details["log"][0]["text"], "pagerduty was notified");
    assert_eq!(
        details["log"][1],
        json!({
            "at": "2026-11-23T10:33:54.000Z", "kind": "resolved", "text": "admin resolved it as an attack",
            "author": "admin", "classification": "true_positive", "note": "host reinstalled",
        })
    );

    let export = scenario.request(Method::GET, &format!("/incidents/{id}/export"), &[]);
    let export = export.send().await.unwrap().text().await.unwrap();
    for line in [
        "- Status: resolved as `true_positive` since 2026-11-23T10:33:54.000Z\n",
        "- 2026-11-23T10:33:54.000Z admin resolved it as an attack: host reinstalled\n",
    ] {
        assert!(export.contains(line), "{export}");
    }

    let audit = scenario.get("/audit", &[]).await.to_string();
    assert!(
        audit.contains(id) && audit.contains("host reinstalled"),
        "{audit}"
    );
}

#[tokio::test]
async fn filters_and_sorts_incident_list() {
    let mut scenario = Scenario::new();
    scenario.send(&[web_shell(7_200, "web-1"), web_shell(60, "web-2")]);
    scenario.send(&backup_alerts(30, &["db-1"]));

    let attack = scenario.incident("hostname = web-1").await;
    let group = text(&attack["group"]).to_owned();
    scenario.resolve(&[attack], "true_positive").await;
    scenario
        .resolve(&[scenario.incident("hostname = db-1").await], "benign")
        .await;
    scenario.server.add_user(ClientRole::Analyst);
    let assign = json!({"action": "assign", "assignee": "analyst"});
    scenario
        .decide(&[scenario.incident("hostname = web-2").await], assign)
        .await;

    for (parameter, hosts) in [
        (("sort", ""), json!(["db-1", "web-2", "web-1"])),
        (("sort", "priority"), json!(["web-2", "web-1", "db-1"])),
        (("status", "resolved"), json!(["db-1", "web-1"])),
        (("status", "open,expired"), json!(["web-2"])),
        (("classification", "true_positive"), json!(["web-1"])),
        (("assignee", "analyst"), json!(["web-2"])),
        (("group", &group), json!(["web-2", "web-1"])),
        (("since", "1h"), json!(["db-1", "web-2"])),
        (("until", "1h"), json!(["web-1"])),
    ] {
        let incidents = scenario.incidents(&[parameter]).await;
        assert_eq!(pluck(&incidents, "/origin/host"), hosts, "{parameter:?}");
    }
}

#[tokio::test]
async fn decision_does_not_cover_unseen_findings() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(60, &["db-1", "db-2"]));
    let seen = items(&groups(&scenario).await[0]["incidents"]).to_vec();
    scenario.send(&[alert(
        0,
        "db-2",
        "Warning",
        "Login key added",
        &backup_fields("/root/.ssh/authorized_keys"),
    )]);

    // The entire resolution fails, and the error names the changed incident.
    let resolve = json!({"action": "resolve", "classification": "benign"});
    let (status, error) = scenario.try_decide(&seen, resolve.clone()).await;
    assert_eq!(
        (status, text(&error["error"]["code"])),
        (StatusCode::CONFLICT, "unseen_findings")
    );
    assert!(text(&error["error"]["message"]).contains("db-2"), "{error}");
    assert_eq!(scenario.incidents(&[("status", "open")]).await.len(), 2);

    // The acknowledgment applies only to the unchanged incident.
    scenario
        .decide(&seen, json!({"action": "acknowledge"}))
        .await;
    let open = scenario.incidents(&[("status", "open")]).await;
    assert_eq!(pluck(&open, "/origin/host"), json!(["db-2"]));

    // A decision without a revision applies to the incident's current state. The response lists the
    // resolved incident's rules, including the rule of the unseen finding.
    let resolved = scenario
        .decide(&[json!({"id": open[0]["id"]})], resolve)
        .await;
    assert_eq!(resolved[0]["status"], "resolved");
    assert_eq!(
        pluck(items(&resolved[0]["rules"]), "/name"),
        json!([READ_RULE, "Login key added"])
    );
}

#[tokio::test]
async fn invalid_decision_changes_nothing() {
    let mut scenario = Scenario::new();
    scenario.send(&[web_shell(60, "web-1")]);
    let incident = scenario.incident("hostname = web-1").await;
    let single = [incident.clone()];
    let acknowledge = json!({"action": "acknowledge"});

    let partly_unknown = [
        incident.clone(),
        json!({"id": testing::alert_id(9).to_string()}),
    ];
    let (status, _) = scenario
        .try_decide(&partly_unknown, acknowledge.clone())
        .await;
    assert_eq!(status, StatusCode::NOT_FOUND);

    for (incidents, decision) in [
        (&[][..], acknowledge.clone()),
        (&[incident.clone(), incident.clone()], acknowledge),
        (&single, json!({"action": "resolve"})),
        (&single, json!({"action": "comment", "note": " "})),
        (&single, json!({"action": "silence"})),
    ] {
        let (status, error) = scenario.try_decide(incidents, decision).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{error}");
    }
    assert_eq!(scenario.incident("hostname = web-1").await, incident);
}

#[tokio::test]
async fn incident_log_records_each_triage_step() {
    let mut scenario = Scenario::new();
    scenario.server.add_user(ClientRole::Analyst);
    scenario.send(&[web_shell(60, "web-1")]);
    let incident = [scenario.incident("hostname = web-1").await];

    for (decision, expected) in [
        (
            json!({"action": "acknowledge"}),
            json!(["acknowledged", "admin"]),
        ),
        (
            json!({"action": "assign", "assignee": "analyst"}),
            json!(["acknowledged", "analyst"]),
        ),
        (
            json!({"action": "comment", "note": "isolated"}),
            json!(["acknowledged", "analyst"]),
        ),
        (json!({"action": "reopen"}), json!(["open", null])),
    ] {
        let after = &scenario.decide(&incident, decision).await[0];
        assert_eq!(json!([after["status"], after["assignee"]]), expected);
    }

    let details = scenario.details(&incident[0]).await;
    assert_eq!(
        pluck(items(&details["log"]), "/kind"),
        json!([
            "notified",
            "acknowledged",
            "assigned",
            "commented",
            "reopened"
        ])
    );
}

/// The workload has a warning on a node in the user's scope, and a critical alert on a node outside
/// it.
#[tokio::test]
async fn scoped_user_cannot_read_or_triage_hidden_alerts() {
    let mut scenario = Scenario::new();
    let in_pod = |pod| json!({"k8s.ns.name": "shop", "k8s.pod.name": pod, "proc.cmdline": pod});
    scenario.send(&[alert(60, "node-1", "Warning", READ_RULE, &in_pod("cart-0"))]);

    let incident = [scenario.incident("hostname = node-1").await];
    scenario
        .decide(
            &incident,
            json!({"action": "acknowledge", "note": "hidden note"}),
        )
        .await;
    scenario.send(&[alert(
        0,
        "hidden-node",
        "Critical",
        "hidden rule",
        &in_pod("cart-1"),
    )]);

    scenario.use_scope("hostname = node-1");
    let details = scenario.details(&incident[0]).await;
    assert_eq!(
        pluck(items(&details["log"]), "/kind"),
        json!(["notified", "acknowledged", "new_findings"])
    );
    assert_eq!(
        json!([
            details["incident"]["priority"],
            details["incident"]["alerts"]
        ]),
        json!(["Warning", 1])
    );

    let mut responses = vec![details.clone()];
    for path in ["/queue", "/incidents", "/findings"] {
        responses.push(scenario.get(path, &[]).await);
    }
    for response in responses.iter().map(Value::to_string) {
        assert!(
            response.contains("shop/cart") && !response.contains("hidden"),
            "{response}"
        );
    }

    let current = [details["incident"].clone()];
    for decision in [
        json!({"action": "acknowledge"}),
        json!({"action": "resolve", "classification": "true_positive"}),
    ] {
        let (status, error) = scenario.try_decide(&current, decision).await;
        assert_eq!(
            (status, text(&error["error"]["code"])),
            (StatusCode::CONFLICT, "rejected")
        );
    }

    // A scoped user who can see every alert can triage the incident, but sees only their own notes.
    scenario.use_scope("k8s.ns.name = shop");
    scenario
        .decide(&current, json!({"action": "acknowledge", "note": "mine"}))
        .await;
    let details = scenario.details(&current[0]).await;
    assert_eq!(
        pluck(items(&details["log"]), "/note"),
        json!(["", "", "", "mine"])
    );
}

/// Applies a heartbeat with the given addresses for each agent.
fn report_addresses(scenario: &Scenario, agents: &[(&str, &[&str])]) {
    let names: Vec<_> = agents.iter().map(|(name, _)| (*name, "")).collect();
    let Command::UpdateAgents(mut command) = heartbeats(&names) else {
        unreachable!("`heartbeats` returns `UpdateAgents`");
    };

    for (update, (_, addresses)) in command.updates.iter_mut().zip(agents) {
        update.change = AgentChange::Heartbeat(AgentReport {
            addresses: addresses.iter().map(|address| (*address).into()).collect(),
            ..AgentReport::default()
        });
    }
    scenario
        .server
        .cluster
        .state
        .lock()
        .unwrap()
        .apply(Command::UpdateAgents(command));
}

/// Returns `HOST: REASON` for each incident related to the incident that matches `condition`.
async fn related(scenario: &Scenario, condition: &str) -> Vec<String> {
    let details = scenario.details(&scenario.incident(condition).await).await;
    let related = items(&details["related"]).iter();
    related
        .map(|relation| {
            format!(
                "{}: {}",
                text(&relation["incident"]["origin"]["host"]),
                text(&relation["reason"])
            )
        })
        .collect()
}

/// An attacker compromises the web server on `web-1`, then logs in to `db-1` and `db-2`.
#[tokio::test]
async fn lateral_movement_links_incidents_both_ways() {
    let mut scenario = Scenario::new();
    let read = |seconds_ago, host, address| {
        alert(
            seconds_ago,
            host,
            "Warning",
            READ_RULE,
            &login_fields(address, "/etc/shadow"),
        )
    };
    scenario.send(&[
        read(3 * 24 * 3_600, "long-ago", "192.0.2.10"),
        web_shell(100, "web-1"),
        read(90, "db-1", "192.0.2.10"),
        read(80, "db-2", "::ffff:192.0.2.10"),
        // Both `web-1` and `db-3` have this address on a local bridge, so this login didn't come
        // from `web-1`.
        read(70, "db-3", "172.17.0.1"),
    ]);
    report_addresses(
        &scenario,
        &[
            ("web-1", &["192.0.2.10", "172.17.0.1"]),
            ("db-3", &["172.17.0.1"]),
        ],
    );

    assert_eq!(
        related(&scenario, "hostname = web-1").await,
        [
            "db-2: login from web-1 (192.0.2.10)",
            "db-1: login from web-1 (192.0.2.10)"
        ]
    );
    assert_eq!(
        related(&scenario, "hostname = db-1").await,
        [
            "web-1: this login came from web-1 (192.0.2.10)",
            "db-2: another login from 192.0.2.10"
        ]
    );

    let details = scenario
        .details(&scenario.incident("hostname = db-1").await)
        .await;
    let others = pluck(items(&details["related"]), "/incident");
    scenario
        .resolve(
            &[items(&others), &[details["incident"].clone()]].concat(),
            "true_positive",
        )
        .await;
    let open = scenario.incidents(&[("status", "open")]).await;
    assert_eq!(pluck(&open, "/origin/host"), json!(["db-3", "long-ago"]));

    scenario.use_scope("hostname glob db-*");
    assert_eq!(
        related(&scenario, "hostname = db-1").await,
        ["db-2: another login from 192.0.2.10"]
    );
}

#[tokio::test]
async fn concurrent_activity_on_another_host_is_related() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(3 * 3_600, &["db-1"]));
    scenario.send(&backup_alerts(60, &["db-2", "db-3"]));

    assert_eq!(
        related(&scenario, "hostname = db-2").await,
        ["db-3: started with the same rule and program"]
    );
}

#[tokio::test]
async fn container_entry_point_is_nearest_non_shell_ancestor() {
    let mut scenario = Scenario::new();
    let fields = json!({
        "k8s.ns.name": "shop", "k8s.pod.name": "cart-0", "user.name": "app", "proc.pname": "sh", "proc.aname[2]": "java",
    });
    scenario.post_from_falco(&[alert(1, "node-1", "Warning", READ_RULE, &fields)]);

    let details = scenario
        .details(&scenario.incident("hostname = node-1").await)
        .await;
    assert_eq!(
        details["entry_point"],
        "java, as app, in pod cart-0 on node-1"
    );
}

#[tokio::test]
async fn incidents_show_advice_and_rules_show_classifications() {
    let mut scenario = Scenario::new();
    scenario.send(&backup_alerts(60, &["db-1", "db-2", "db-3"]));
    scenario.send(&[alert(
        50,
        "db-1",
        "Critical",
        "Miner",
        &backup_fields("/tmp/x"),
    )]);

    let cluster = &scenario.server.cluster;
    let rules = UserAction::StoreRules(rule_set("one", &[(READ_RULE, 1, "a"), ("Miner", 2, "b")]));
    let stored = cluster.apply_user_action(Author::new(AuthorKind::Agent, "db-1"), rules);
    stored.await.unwrap().unwrap();
    cluster
        .state
        .lock()
        .unwrap()
        .apply(heartbeats(&[("db-1", "one")]));

    let attack = scenario.incident("rule = Miner").await;
    assert_eq!(
        pluck(items(&scenario.details(&attack).await["advice"]), "/text"),
        json!([
            "check Miner. Then relax.",
            "check Sensitive file read. Then relax."
        ])
    );

    scenario
        .resolve(&scenario.incidents(&[]).await, "benign")
        .await;
    scenario.resolve(&[attack], "true_positive").await;
    let rules = scenario.get("/rules", &[]).await;
    assert_eq!(
        pluck(items(&rules["rules"]), "/verdicts"),
        json!([
            {"true_positive": 1, "benign": 0, "false_positive": 0},
            {"true_positive": 1, "benign": 2, "false_positive": 0},
        ])
    );
}

#[tokio::test]
async fn stream_reports_a_decision() {
    let mut scenario = Scenario::new();
    scenario.send(&[web_shell(60, "web-1")]);
    let head = scenario.get("/findings", &[]).await["head"].take();
    scenario
        .decide(
            &scenario.incidents(&[]).await,
            json!({"action": "acknowledge"}),
        )
        .await;

    let stream = scenario.request(Method::GET, "/stream", &[("after", text(&head))]);
    let mut stream = stream
        .timeout(Duration::from_secs(10))
        .send()
        .await
        .unwrap();
    let mut events = String::new();
    while !events.contains("open_incidents") {
        events += &String::from_utf8_lossy(&stream.chunk().await.unwrap().unwrap());
    }

    let data = events.strip_prefix("event: incident\ndata: ").unwrap();
    let incident: Value = serde_json::from_str(data.lines().next().unwrap()).unwrap();
    assert_eq!(incident["status"], "acknowledged");
}

#[tokio::test]
async fn dismissed_incident_keeps_its_evidence_for_a_day() {
    for (classification, expected) in [
        ("benign", [true, false]),
        ("false_positive", [true, false]),
        ("true_positive", [true, true]),
    ] {
        let mut scenario = Scenario::new();
        scenario.send(&[alert(60, "web-1", "Warning", "Shell", &json!({}))]);
        let incidents = scenario.incidents(&[]).await;
        scenario.resolve(&incidents, classification).await;

        let state = scenario.server.cluster.state.lock().unwrap();
        let incident = state.incidents().next().unwrap();
        let is_held_after = |hours: u64| {
            tiercel_history::Hold::for_incident(incident, NOW.plus_ms(hours * 3_600_000)).is_some()
        };
        assert_eq!([23, 25].map(is_held_after), expected, "{classification}");
    }
}

#[tokio::test]
async fn assignee_must_identify_one_user() {
    let mut scenario = Scenario::new();
    scenario.send(&[web_shell(60, "web-1")]);
    let incidents = scenario.incidents(&[]).await;

    scenario.server.add_user(ClientRole::Analyst);
    for (account, name) in [
        ("zoe~1", "zoe"),
        ("kim~1", "kim"),
        ("kim~2", "kim"),
        ("eve~1", "analyst"),
    ] {
        let change = AccountChange::AddUser {
            user: account.into(),
            access: Access::default(),
            login: LoginMethod::Oidc(tiercel_state::OidcIdentity {
                issuer: "https://sso.example.org".into(),
                subject: account.into(),
                name: name.into(),
            }),
        };
        let mut state = scenario.server.cluster.state.lock().unwrap();
        state.apply(Command::UserAction {
            at: NOW,
            author: Author::new(AuthorKind::Certificate, "admin"),
            action: UserAction::ChangeAccount(change),
        });
    }

    for (name, expected) in [
        ("zoe", Some("zoe~1")),
        ("kim~2", Some("kim~2")),
        ("analyst", Some("analyst")),
        ("admin", Some("admin")),
        ("kim", None),
        ("nobody", None),
    ] {
        let assign = json!({"action": "assign", "assignee": name});
        let (status, body) = scenario.try_decide(&incidents, assign).await;
        assert_eq!(status.is_success(), expected.is_some(), "{body}");
        assert_eq!(body["incidents"][0]["assignee"].as_str(), expected);
    }
}
