//! Watches raise alerts on every node, whatever its rules, and never affect response.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use super::*;
use crate::fleet::{Node, column};

const WATCH_RULE: &str = "Watched indicator seen again";
const ADDRESS: &str = "203.0.113.80";

/// Tries to connect from a network namespace that has no routes.
const CONNECT: &str = "unshare -n bash -c ': </dev/tcp/203.0.113.80/80' 2>/dev/null";

/// Runs a copy of `sleep`, and a command with a URL. Returns the incident and the copy's hash.
fn attack(fleet: &Fleet, node: &Node) -> (String, String) {
    fleet.run(
        node,
        &format!("cp /bin/sleep implant; ./implant 1; /bin/true alarm http://{ADDRESS}/a"),
    );
    let incident = fleet.wait_for_incident("web");
    let hash = command_output("sha256sum", &["/bin/sleep"])[..64].to_owned();
    wait_for("the candidates", TIMEOUT, || {
        let candidates = fleet.ctl(&["watch", "candidates", &incident]);
        (candidates.contains(&hash) && candidates.contains(ADDRESS)).then_some(())
    })
    .unwrap();
    (incident, hash)
}

/// Runs a script, and returns the names of the programs that matched a watch.
fn matches(fleet: &Fleet, node: &Node, script: &str) -> Vec<String> {
    let marker = format!("alarm-{}", rand::random::<u32>());
    fleet.run(
        node,
        &format!("/bin/true {marker}; sleep 1; {script}; sleep 1; /bin/true {marker}"),
    );
    wait_for("the markers", TIMEOUT, || {
        let alerts = node.agent.alerts();
        let parts = Vec::from_iter(
            alerts.split(|alert| alert["output"].as_str().unwrap().contains(&marker)),
        );
        let [_, between, after] = parts[..] else {
            return None;
        };
        let watched = between
            .iter()
            .chain(after)
            .filter(|alert| alert["rule"] == WATCH_RULE);
        Some(
            watched
                .map(|alert| {
                    alert["output_fields"]["proc.name"]
                        .as_str()
                        .unwrap()
                        .to_owned()
                })
                .collect(),
        )
    })
    .unwrap()
}

#[test]
fn watch_reaches_a_later_node_and_neither_triggers_nor_hides_a_policy() {
    let Some(fleet) = Fleet::start("watch-policies", 1) else {
        return;
    };
    let web = fleet.start_node("web", 0, json!({}));
    let (incident, hash) = attack(&fleet, &web);
    fleet.ctl(&["watch", "start", &incident, &hash]);

    let rules = format!(
        "- {{rule: {WATCH_RULE}, desc: d, condition: evt.type = execve and indicator.list exists, output: o, priority: ERROR}}
- {{rule: Alarm, desc: d, condition: evt.type = execve and proc.args startswith alarm, output: o %proc.cmdline, priority: WARNING}}
- {{rule: Implant, desc: d, condition: evt.type = execve and proc.name = implant, output: o, priority: WARNING}}"
);
    let policies = [WATCH_RULE, "Implant"]
        .map(|rule| json!({ "rule": rule, "do": ["kill"], "dry_run": false }));
    let scope = Scope::create("watch-policies-later").unwrap();
    let later = fleet.start_node_with("later", 0, scope, |config| {
        fleet.scratch.write("rules.yaml", &rules).unwrap();
        config["journal"] = json!({ "enabled": false });
        config["response"] = permissive_config(&fleet.scratch, json!({ "policies": policies }));
    });
    let saved = fleet.scratch.join("later/spool/watches");
    wait_for("the watches", TIMEOUT, || saved.exists().then_some(())).unwrap();

    // The installed program has the same hash, but only the copy matches.
    let script = "sleep 1; cp implant renamed; ./renamed 3 || exit";
    assert_eq!(matches(&fleet, &later, script), ["renamed"]);
    assert!(records(&later.agent).is_empty());

    let path = format!("/api/v1/incidents/{}", fleet.wait_for_incident("later"));
    wait_for("the link to the earlier incident", TIMEOUT, || {
        let details = fleet.cluster.get(0, &path).ok()?;
        (details["related"][0]["incident"]["id"] == incident
            && details["related"][0]["reason"]
                .as_str()?
                .contains("watched"))
        .then_some(())
    })
    .unwrap();

    fleet.run(&later, "! ./implant 100");
    wait_for_record(&later.agent, "kill", "applied", "implant");
}

#[test]
fn watch_survives_a_restart_and_expires_without_the_cluster() {
    let Some(mut fleet) = Fleet::start("watch-expiry", 1) else {
        return;
    };
    let mut web = fleet.start_node("web", 0, json!({}));
    let (incident, hash) = attack(&fleet, &web);
    fleet.ctl(&["watch", "start", &incident, ADDRESS]);
    let started = fleet.ctl(&["watch", "start", &incident, &hash, "--duration", "10s"]);
    assert!(
        started.contains(&hash) && !started.contains("warning"),
        "{started}"
    );

    fleet.cluster.member_mut(0).kill().unwrap();
    web.agent.terminate().unwrap();
    web.agent.restart().unwrap();
    let script = format!("sleep 10; ./implant 1; {CONNECT}");
    assert_eq!(matches(&fleet, &web, &script), ["bash"]);
}

#[test]
fn watch_stays_within_its_scope_and_can_be_ended() {
    let Some(fleet) = Fleet::start("watch-scope", 1) else {
        return;
    };
    let [web, database] = ["web", "database"].map(|name| fleet.start_node(name, 0, json!({})));
    let (incident, _) = attack(&fleet, &web);

    let path = format!("/incidents/{incident}/watches");
    for (scope, value, duration, status) in [
        ("hostname = database", ADDRESS, "1day", 404),
        ("hostname = web", "192.0.2.1", "1day", 400),
        ("hostname = web", ADDRESS, "91days", 400),
        ("hostname = web", ADDRESS, "1day", 200),
    ] {
        let body = json!({ "values": [value], "duration": duration });
        assert_eq!(
            post_with_scope(&fleet, scope, &path, &body).0,
            status,
            "{scope}: {body}"
        );
    }
    assert_eq!(matches(&fleet, &web, CONNECT), ["bash"]);
    assert!(matches(&fleet, &database, CONNECT).is_empty());
    assert!(fleet.ctl(&["watch", "list"]).contains(ADDRESS));

    fleet.ctl(&["watch", "end", &incident]);
    assert!(matches(&fleet, &web, CONNECT).is_empty());
    assert!(!fleet.ctl(&["watch", "list"]).contains(ADDRESS));
    let audit = fleet.cluster.get(0, "/api/v1/audit").unwrap();
    let actions = column(&audit["entries"], "action");
    assert!(actions.contains(&"start watches") && actions.contains(&"end watches"));
}
