//! Manual response actions requested through a real cluster.

use std::time::Instant;

use tiercel_tests::harness::Api;

use super::*;
use crate::fleet::{Node, column};

/// Starts an agent and an implant that triggers an alert. Returns both, along with the incident ID
/// and the implant's entry in the incident's process list.
fn start_implant(fleet: &Fleet, member: usize) -> (Node, Child, String, Value) {
    let test = fleet.scratch.path().file_name().unwrap().to_string_lossy();
    let node = fleet.start_node_with("web", member, Scope::create(&test).unwrap(), |config| {
        config["response"] = permissive_config(&fleet.scratch, json!({}));
    });

    let implant = fleet.scratch.join("implant");
    fs::copy("/bin/sleep", &implant).unwrap();
    let child = node.scope.command(&implant).arg("200").spawn().unwrap();
    let incident = fleet.wait_for_incident("web");
    let process = wait_for_process(fleet, &incident, "implant 200");
    (node, child, incident, process)
}

#[test]
fn request_is_executed_and_audited_once_across_leader_failover() {
    let Some(mut fleet) = Fleet::start("response-failover", 3) else {
        return;
    };
    let leader = fleet.cluster.wait_for_leader(TIMEOUT).unwrap();
    let follower = (leader + 1) % 3;
    let (web, mut implant, incident, process) = start_implant(&fleet, follower);

    let path = format!("/api/v1/incidents/{incident}/responses");
    let mut collect = action_request(&process, "collect", "process");
    collect["request_id"] = "once".into();

    // Pause the responder so that the request is still in flight when the leader is killed. The
    // client then retries, as it would after any error.
    let leader_pid = fleet.cluster.member(leader).daemon().pid().to_string();
    let responder = responder_pid(&web.agent).unwrap().to_string();
    let audit_count = |member| {
        let audit = fleet.cluster.get(member, "/api/v1/audit").ok()?;
        let actions = column(&audit["entries"], "action");
        Some(
            actions
                .iter()
                .filter(|action| action.starts_with("respond"))
                .count(),
        )
    };
    let addresses = fleet.cluster.api_addresses();
    let api = Api::new(fleet.operator.clone()).unwrap();
    command_output("kill", &["-STOP", &responder]);
    std::thread::scope(|scope| {
        let first = scope.spawn(|| api.post(addresses[leader], &path, &collect));

        wait_for("the audit entry", TIMEOUT, || {
            audit_count(follower).filter(|count| *count > 0)
        })
        .unwrap();
        command_output("kill", &["-KILL", &leader_pid]);
        assert!(first.join().unwrap().is_err());
    });
    command_output("kill", &["-CONT", &responder]);

    for _ in 0..2 {
        wait_for("a result", TIMEOUT, || {
            api.post(addresses[follower], &path, &collect).ok()
        })
        .unwrap();
    }
    wait_for_record(&web.agent, "collect", "applied", "implant");
    wait_for_record(
        &web.agent,
        "collect",
        "rejected",
        "already handled this request",
    );
    assert_eq!(
        fs::read_dir(fleet.scratch.join("response/evidence"))
            .unwrap()
            .count(),
        1
    );
    assert_eq!(audit_count(follower), Some(1));

    assert!(!fleet.cluster.member_mut(leader).is_running());
    implant.kill().unwrap();
    implant.wait().unwrap();
}

#[test]
fn flagged_entry_opens_an_incident_that_only_a_user_can_act_on() {
    let Some(fleet) = Fleet::start("response-flag", 1) else {
        return;
    };
    let scope = Scope::create("response-flag").unwrap();
    let web = fleet.start_node_with("web", 0, scope, |config| {
        let policy =
            json!({"rule": "Activity flagged by a user", "do": ["kill"], "dry_run": false});
        config["response"] = permissive_config(&fleet.scratch, json!({"policies": [policy]}));
    });
    fleet.ctl(&["silence", "add", "hostname=web", "--comment", "a test"]);
    let silences = fleet.cluster.get(0, "/api/v2/silences").unwrap();
    assert_eq!(silences[0]["status"]["state"], "active");

    // The flagged process exits, but leaves a child behind.
    fleet.run(&web, "sh -c 'sleep 200 >&- 2>&- & echo $! >pid' dropper");
    let found = fleet.search_until("dropper", "found on 1 host");
    let entry = found["matches"][0]["entry"].as_str().unwrap();
    let shown = fleet.ctl(&["activity", "show", "web", entry]);
    assert!(shown.contains("script.sh"), "{shown}");

    let flag = || fleet.ctl(&["activity", "flag", "web", entry]);
    let flagged = flag();
    let incident = flagged.trim().strip_prefix("flagged; see incident ");
    let incident = incident.expect(&flagged);
    let audit = fleet.cluster.get(0, "/api/v1/audit").unwrap();
    // A member creates the first user in the background, at any point after startup.
    let mut actions = column(&audit["entries"], "action");
    actions.retain(|action| *action != "create user");
    assert_eq!(actions[..2], ["flag activity", "read activity"]);

    wait_for_process(&fleet, incident, "sleep 200");
    assert_eq!(records(&web.agent), [] as [Value; 0]);
    let pid = fs::read_to_string(fleet.scratch.join("pid")).unwrap();
    let pid = pid.trim();
    let killed = fleet.ctl(&[
        "incidents",
        "respond",
        incident,
        "kill",
        "--pid",
        pid,
        "--reason",
        "a test",
    ]);
    assert!(killed.contains("killed"), "{killed}");
    wait_for_exit(pid.parse().unwrap());

    for _ in 1..10 {
        assert_eq!(flag(), flagged);
    }
    assert!(flag().contains("too many entries were flagged"));
}

#[test]
fn suspension_reaches_offline_agent_and_survives_restart() {
    let Some(fleet) = Fleet::start("response-suspend", 1) else {
        return;
    };
    let (mut web, mut implant, incident, process) = start_implant(&fleet, 0);
    let pid = process["pid"].to_string();
    let kill = || {
        fleet.ctl(&[
            "incidents",
            "respond",
            &incident,
            "kill",
            "--pid",
            &pid,
            "--reason",
            "a test",
        ])
    };

    web.agent.terminate().unwrap();
    let suspended = fleet.ctl(&["response", "suspend"]);
    assert!(
        suspended.contains("takes effect on reconnect: web"),
        "{suspended}"
    );
    web.agent.restart().unwrap();
    let is_suspended = |agent: &Agent| {
        run_agent_command(agent, &["response", "list"])
            .contains("suspended")
            .then_some(())
    };
    wait_for("the suspension", TIMEOUT, || is_suspended(&web.agent)).unwrap();

    web.agent.terminate().unwrap();
    assert!(is_suspended(&web.agent).is_some());
    web.agent.restart().unwrap();
    wait_for_process(&fleet, &incident, "implant 200");
    let dry_run = kill();
    assert!(
        dry_run.contains("would kill") && dry_run.contains("suspended in the cluster"),
        "{dry_run}"
    );
    assert!(is_running(implant.id()));

    assert!(
        fleet
            .ctl(&["response", "resume"])
            .ends_with("follows its own configuration\n")
    );
    assert!(kill().starts_with(&format!("killed process {pid} (implant 200)")));
    assert!(!implant.wait().unwrap().success());

    // Response records appear in the incident log but aren't findings, so they don't add to the
    // incident's rules, and a user can resolve the incident without having seen the records.
    let details = || {
        let details = fleet
            .cluster
            .get(0, &format!("/api/v1/incidents/{incident}"))
            .ok()?;
        let kinds = column(&details["log"], "kind");
        (kinds.iter().filter(|kind| **kind == "response").count() == 2).then(|| details.clone())
    };
    let details = wait_for("the records", TIMEOUT, details).unwrap();
    assert_eq!(column(&details["incident"]["rules"], "name"), ["Implant"]);
}

#[test]
fn scoped_responder_cannot_act_outside_scope() {
    let Some(fleet) = Fleet::start("response-scope", 1) else {
        return;
    };
    let (_web, mut implant, incident, process) = start_implant(&fleet, 0);
    let post_as =
        |scope: &str, path: &str, body: &Value| post_with_scope(&fleet, scope, path, body);

    let path = format!("/incidents/{incident}/responses");
    let kill = action_request(&process, "kill", "process");
    let mut other_host = kill.clone();
    other_host["hostname"] = "database".into();
    assert_eq!(post_as("hostname = database", &path, &kill).0, 404);
    assert_eq!(post_as("not user.name = nobody", &path, &kill).0, 403);
    assert_eq!(post_as("hostname = web", &path, &other_host).0, 400);
    assert_eq!(
        post_as("hostname = web", "/response/suspension", &json!({})).0,
        403
    );
    assert!(is_running(implant.id()));

    let (status, text) = post_as("hostname = web", &path, &kill);
    assert!(
        status == 200 && text.contains("applied") && text.contains("\"command\":\"implant 200\""),
        "{text}"
    );
    assert!(!implant.wait().unwrap().success());
}

/// Prints the latency from request to result.
#[test]
fn measure_request_latency() {
    const RUNS: usize = 30;
    let Some(fleet) = Fleet::start("response-click", 3) else {
        return;
    };
    let (web, mut implant, incident, _) = start_implant(&fleet, 1);

    let mut latencies_ms = Vec::new();
    for run in 0..RUNS {
        let seconds = (300 + run).to_string();
        let mut child = web
            .scope
            .command(&fleet.scratch.join("implant"))
            .arg(&seconds)
            .spawn()
            .unwrap();
        let process = wait_for_process(&fleet, &incident, &format!("implant {seconds}"));

        let started = Instant::now();
        let path = format!("/api/v1/incidents/{incident}/responses");
        let result = fleet
            .cluster
            .post(0, &path, &action_request(&process, "kill", "process"))
            .unwrap();
        latencies_ms.push(started.elapsed().as_millis());
        assert_eq!(result["result"], "applied", "{result}");
        child.wait().unwrap();
    }

    latencies_ms.sort_unstable();
    println!(
        "request latency: median {}ms, max {}ms",
        latencies_ms[RUNS / 2],
        latencies_ms[RUNS - 1]
    );
    implant.kill().unwrap();
    implant.wait().unwrap();
}
