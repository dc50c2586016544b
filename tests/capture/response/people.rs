//! Response actions that people request through a real cluster.

use std::time::Instant;

use tiercel_tests::harness::Api;

use super::*;
use crate::fleet::{Node, column};

/// Starts an agent and an implant that has alerted. Returns them with the incident and the process.
fn start_implant(fleet: &Fleet, member: usize) -> (Node, Child, String, Value) {
    let test = fleet.scratch.path().file_name().unwrap().to_string_lossy();
    let node = fleet.node_with("web", member, Scope::create(&test).unwrap(), |config| {
        config["response"] = permitting_all(&fleet.scratch, json!({}));
    });

    let implant = fleet.scratch.join("implant");
    fs::copy("/bin/sleep", &implant).unwrap();
    let child = node.scope.command(&implant).arg("200").spawn().unwrap();
    let incident = fleet.incident_of("web");
    let process = running_process(fleet, &incident, "implant 200");
    (node, child, incident, process)
}

#[test]
fn request_is_carried_out_and_audited_once_although_the_leader_is_killed() {
    let Some(mut fleet) = Fleet::start("response-failover", 3) else {
        return;
    };
    let leader = fleet.cluster.wait_for_leader(LIMIT).unwrap();
    let follower = (leader + 1) % 3;
    let (web, mut implant, incident, process) = start_implant(&fleet, follower);

    let path = format!("/api/v1/incidents/{incident}/responses");
    let mut collect = request(&process, "collect", "process");
    collect["request_id"] = "once".into();

    // The agent is held up, so that the leader dies while the request is under way. The client then sends
    // the request again, as it would after any error.
    let leader_pid = fleet.cluster.node(leader).daemon().pid().to_string();
    let responder = responder_of(&web.agent).unwrap().to_string();
    let audited = |member| {
        let audit = fleet.cluster.get(member, "/api/v1/audit").ok()?;
        let actions = column(&audit["entries"], "action");
        Some(
            actions
                .iter()
                .filter(|it| it.starts_with("respond"))
                .count(),
        )
    };
    let addresses = fleet.cluster.api_addresses();
    let api = Api::new(fleet.operator.clone()).unwrap();
    output_of("kill", &["-STOP", &responder]);
    std::thread::scope(|scope| {
        let first = scope.spawn(|| api.post(addresses[leader], &path, &collect));

        wait_for("the audit entry", LIMIT, || {
            audited(follower).filter(|count| *count > 0)
        })
        .unwrap();
        output_of("kill", &["-KILL", &leader_pid]);
        assert!(first.join().unwrap().is_err());
    });
    output_of("kill", &["-CONT", &responder]);

    for _ in 0..2 {
        wait_for("a result", LIMIT, || {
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
    assert_eq!(audited(follower), Some(1));

    assert!(!fleet.cluster.node_mut(leader).is_running());
    implant.kill().unwrap();
    implant.wait().unwrap();
}

#[test]
fn suspension_reaches_an_agent_that_was_offline_and_outlasts_its_restart() {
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
        suspended.contains("follows when it is connected: web"),
        "{suspended}"
    );
    web.agent.restart().unwrap();
    let is_suspended = |agent: &Agent| {
        run_agent(agent, &["response", "list"])
            .contains("suspended")
            .then_some(())
    };
    wait_for("the suspension", LIMIT, || is_suspended(&web.agent)).unwrap();

    web.agent.terminate().unwrap();
    assert!(is_suspended(&web.agent).is_some());
    web.agent.restart().unwrap();
    running_process(&fleet, &incident, "implant 200");
    let dry_run = kill();
    assert!(
        dry_run.contains("would kill") && dry_run.contains("suspended in the cluster"),
        "{dry_run}"
    );
    assert!(is_running(implant.id()));

    assert!(
        fleet
            .ctl(&["response", "resume"])
            .ends_with("what its configuration says\n")
    );
    assert!(kill().starts_with(&format!("killed process {pid} (implant 200)")));
    assert!(!implant.wait().unwrap().success());

    // The records of the actions are in the log of the incident. They are not findings, so they do
    // not keep a person who has not seen them from resolving the incident.
    let details = || {
        let details = fleet
            .cluster
            .get(0, &format!("/api/v1/incidents/{incident}"))
            .ok()?;
        let kinds = column(&details["log"], "kind");
        (kinds.iter().filter(|it| **it == "response").count() == 2).then(|| details.clone())
    };
    let details = wait_for("the records", LIMIT, details).unwrap();
    assert_eq!(column(&details["incident"]["rules"], "name"), ["Implant"]);
}

#[test]
fn responder_with_a_scope_reaches_nothing_outside_of_it() {
    let Some(fleet) = Fleet::start("response-scope", 1) else {
        return;
    };
    let (_web, mut implant, incident, process) = start_implant(&fleet, 0);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    drop(rustls::crypto::ring::default_provider().install_default());
    let client = reqwest::Client::builder()
        .danger_accept_invalid_certs(true)
        .no_proxy()
        .build()
        .unwrap();
    let url = |path: &str| format!("https://{}/api/v1{path}", fleet.cluster.api_addresses()[0]);

    // Creates a user with this scope, and returns the status and the text of the answer to a request.
    let post_as = |scope: &str, path: &str, body: &Value| {
        let login = json!({ "name": format!("u{}", rand::random::<u32>()), "password": "password of a test" });
        let mut user = login.clone();
        (user["role"], user["scope"]) = ("responder".into(), scope.into());
        fleet.cluster.post(0, "/api/v1/users", &user).unwrap();

        runtime.block_on(async {
            let session = client
                .post(url("/session"))
                .json(&login)
                .send()
                .await
                .unwrap();
            let cookie = session.headers()["set-cookie"]
                .to_str()
                .unwrap()
                .split(';')
                .next()
                .unwrap();
            let request = client
                .post(url(path))
                .header("cookie", cookie)
                .header("sec-fetch-site", "same-origin");
            let response = request.json(body).send().await.unwrap();
            (response.status().as_u16(), response.text().await.unwrap())
        })
    };

    let path = format!("/incidents/{incident}/responses");
    let kill = request(&process, "kill", "process");
    let mut elsewhere = kill.clone();
    elsewhere["hostname"] = "database".into();
    assert_eq!(post_as("hostname = database", &path, &kill).0, 404);
    assert_eq!(post_as("not user.name = nobody", &path, &kill).0, 403);
    assert_eq!(post_as("hostname = web", &path, &elsewhere).0, 400);
    assert_eq!(
        post_as("hostname = web", "/response/suspension", &json!({})).0,
        403
    );
    assert!(is_running(implant.id()));

    let (status, text) = post_as("hostname = web", &path, &kill);
    assert!(
        status == 200 && text.contains("applied") && text.contains("[\"implant 200\"]"),
        "{text}"
    );
    assert!(!implant.wait().unwrap().success());
}

/// Prints the time from a request to its result.
#[test]
fn time_from_the_request_to_the_result_is_measured() {
    const RUNS: usize = 30;
    let Some(fleet) = Fleet::start("response-click", 3) else {
        return;
    };
    let (web, mut implant, incident, _) = start_implant(&fleet, 1);

    let mut millis = Vec::new();
    for run in 0..RUNS {
        let seconds = (300 + run).to_string();
        let mut child = web
            .scope
            .command(&fleet.scratch.join("implant"))
            .arg(&seconds)
            .spawn()
            .unwrap();
        let process = running_process(&fleet, &incident, &format!("implant {seconds}"));

        let started = Instant::now();
        let path = format!("/api/v1/incidents/{incident}/responses");
        let result = fleet
            .cluster
            .post(0, &path, &request(&process, "kill", "process"))
            .unwrap();
        millis.push(started.elapsed().as_millis());
        assert_eq!(result["result"], "applied", "{result}");
        child.wait().unwrap();
    }

    millis.sort_unstable();
    println!(
        "from the request to the result: median {} ms, at most {} ms",
        millis[RUNS / 2],
        millis[RUNS - 1]
    );
    implant.kill().unwrap();
    implant.wait().unwrap();
}
