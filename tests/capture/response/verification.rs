//! Compares what an action reports with what the kernel shows.

use std::path::PathBuf;
use std::time::Duration;

use super::*;
use crate::fleet::{Node, column};

/// Forks and exits as fast as it can for up to a minute, in a new session each time. The file
/// `hops` grows while it runs.
const FORK_LOOP: &str = r#"perl -MPOSIX -e 'open F, ">>hops"; $end = time + 60;
    while (time < $end) { fork and _exit 0; setsid; syswrite F, "x" }'"#;

const LOG_IN: &str = "echo 65534 >/proc/self/loginuid";

/// A node that runs scripts in cgroups of their own.
struct Setup {
    node: Node,
    root: PathBuf,
    children: Vec<Child>,
    fleet: Fleet,
}

impl Setup {
    fn start(test: &str, changes: Value) -> Option<Self> {
        if relaunch_outside_login() {
            return None;
        }
        let fleet = Fleet::start(test, 1)?;
        let scope = Scope::create(test).unwrap();
        let Scope::Cgroup { directory, .. } = &scope else {
            skip(test, "cannot create cgroups");
            return None;
        };
        let root = directory.clone();
        let node = fleet.start_node_with("web", 0, scope, |config| {
            config["response"] = permissive_config(&fleet.scratch, changes);
        });
        for name in ["a", "b"] {
            fs::create_dir(root.join(name)).unwrap();
        }
        Some(Self {
            node,
            root,
            children: Vec::new(),
            fleet,
        })
    }

    /// Runs a script in the cgroup `a` or `b`. It can call `enter` to move to the other.
    fn spawn(&mut self, cgroup: &str, script: &str) -> u32 {
        let root = self.root.display();
        let script =
            format!("enter() {{ echo 0 >{root}/$1/cgroup.procs; }}; enter {cgroup}\n{script}");
        let scratch = &self.fleet.scratch;
        let file = scratch
            .write(&format!("{}.sh", self.children.len()), &script)
            .unwrap();
        let mut shell = self.node.scope.command(Path::new("/bin/bash"));
        self.children
            .push(shell.arg(file).current_dir(scratch.path()).spawn().unwrap());
        self.children.last().unwrap().id()
    }

    fn wait_for_process(&self, command: &str) -> Value {
        wait_for_process(&self.fleet, &self.fleet.wait_for_incident("web"), command)
    }

    #[track_caller]
    fn respond(&self, action: &str, target: &str, expected: &str) -> Value {
        let path = format!(
            "/api/v1/incidents/{}/responses",
            self.fleet.wait_for_incident("web")
        );
        let request =
            json!({ "hostname": "web", "action": action, "target": target, "reason": "a test" });
        let result = self.fleet.cluster.post(0, &path, &request).unwrap();
        assert_eq!(result["result"], expected, "{result:#}");
        result
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.root.join(file)).unwrap()
    }

    fn frozen(&self) -> [bool; 2] {
        ["a", "b"].map(|name| {
            self.read(&format!("{name}/cgroup.events"))
                .contains("frozen 1")
        })
    }

    fn hops(&self) -> u64 {
        fs::metadata(self.fleet.scratch.join("hops")).map_or(0, |metadata| metadata.len())
    }

    /// Waits until the loop's first process has left the fork chain.
    fn wait_for_hops(&self) {
        wait_for("the loop", TIMEOUT, || (self.hops() > 300).then_some(())).unwrap();
    }

    #[track_caller]
    fn assert_loop_has_stopped(&self) {
        let hops = self.hops();
        std::thread::sleep(Duration::from_millis(300));
        assert_eq!(self.hops(), hops);
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        drop(fs::write(self.root.join("cgroup.kill"), "1"));
        for child in &mut self.children {
            drop(child.wait());
        }
        for name in ["a", "b"] {
            drop(wait_for("an empty cgroup", TIMEOUT, || {
                fs::remove_dir(self.root.join(name)).ok()
            }));
        }
    }
}

#[test]
fn fork_loop_in_a_shared_cgroup_is_killed_without_a_pid() {
    let Some(mut setup) = Setup::start("response-hop", json!({})) else {
        return;
    };
    let bystander = setup.spawn("a", "exec sleep 200");
    setup.spawn("a", &format!("{LOG_IN}; /bin/true alarm; {FORK_LOOP}"));
    setup.wait_for_hops();

    setup.respond("kill", "lineage", "applied");
    setup.assert_loop_has_stopped();
    assert_eq!(setup.read("a/cgroup.procs"), format!("{bystander}\n"));
    assert_eq!(setup.frozen(), [false, false]);
}

/// The journal only samples a fork loop, but the alert about its depth can name any of its processes.
#[test]
fn kill_is_confirmed_after_a_fork_loop_reaches_the_ancestor_limit() {
    let Some(mut setup) = Setup::start("response-limit", json!({})) else {
        return;
    };
    // The first generations linger, so that the first exit comes from far beyond the limit.
    let lingering_loop = FORK_LOOP.replace(
        "fork and _exit 0",
        "$n++; if (fork) { sleep 1 if $n < 200; _exit 0 }",
    );
    assert_ne!(lingering_loop, FORK_LOOP);
    setup.spawn("a", &format!("{LOG_IN}; /bin/true alarm; {lingering_loop}"));
    let path = format!("/api/v1/incidents/{}", setup.fleet.wait_for_incident("web"));
    wait_for("the limit alert", TIMEOUT, || {
        let incident = setup.fleet.cluster.get(0, &path).ok()?.to_string();
        incident.contains("capture limit reached").then_some(())
    })
    .unwrap();

    setup.respond("kill", "lineage", "applied");
    setup.assert_loop_has_stopped();
}

#[test]
fn kill_covers_exactly_what_was_checked() {
    let Some(mut setup) = Setup::start("response-checked", json!({})) else {
        return;
    };
    let older = setup.spawn("b", "exec sleep 200");
    std::thread::sleep(Duration::from_secs(2));
    setup.spawn(
        "a",
        &format!("{LOG_IN}; /bin/true alarm; sleep 201 & exec sleep 202"),
    );
    let spared = setup.wait_for_process("sleep 201")["pid"].take();
    let bystander = setup.spawn("b", "exec sleep 203");
    setup.spawn("b", "exec sleep 204");
    for command in ["sleep 202", "sleep 203", "sleep 204"] {
        setup.wait_for_process(command);
    }

    let path = format!("/api/v1/incidents/{}", setup.fleet.wait_for_incident("web"));
    let assessment = setup
        .fleet
        .cluster
        .get(0, &format!("{path}/assessment"))
        .unwrap();
    assert_eq!(
        column(&assessment["others"], "command"),
        ["sleep 203", "sleep 204"]
    );

    let listed = ["tracked", "others"]
        .into_iter()
        .flat_map(|list| assessment[list].as_array().unwrap());
    let choices = listed.map(|process| {
        let checked = process["command"] == "sleep 202" || process["command"] == "sleep 204";
        json!({ "hostname": "web", "id": process["id"], "checked": checked })
    });
    let request = json!({ "processes": Value::from_iter(choices), "reason": "a test" });
    let result = setup
        .fleet
        .cluster
        .post(0, &format!("{path}/kills"), &request)
        .unwrap();

    assert_eq!(
        result["hosts"][0]["response"]["result"], "applied",
        "{result:#}"
    );
    assert_eq!(setup.read("a/cgroup.procs"), format!("{spared}\n"));
    let mut remaining = Vec::from_iter(
        setup
            .read("b/cgroup.procs")
            .lines()
            .flat_map(str::parse::<u32>),
    );
    remaining.sort_unstable();
    assert_eq!(remaining, [older.min(bystander), older.max(bystander)]);
    assert!(
        result["summary"]
            .to_string()
            .contains("1 tracked process is running"),
        "{result:#}"
    );
}

#[test]
fn policy_kills_a_process_that_starts_a_fork_loop() {
    let policies = json!([{ "rule": "Implant", "do": ["kill"], "dry_run": false }]);
    let Some(mut setup) = Setup::start("response-hop-policy", json!({ "policies": policies }))
    else {
        return;
    };
    let bystander = setup.spawn("a", "exec sleep 200");

    // Give the loop a head start.
    setup.node.agent.daemon().pause().unwrap();
    let implant = FORK_LOOP.replacen("perl", "./implant", 1);
    setup.spawn("a", &format!("cp /usr/bin/perl implant; {implant}"));
    setup.wait_for_hops();
    setup.node.agent.daemon().resume().unwrap();

    wait_for_record(&setup.node.agent, "kill", "applied", "implant");
    setup.assert_loop_has_stopped();
    assert_eq!(setup.read("a/cgroup.procs"), format!("{bystander}\n"));
    assert_eq!(setup.frozen(), [false, false]);
}

#[test]
fn fork_loop_is_paused() {
    let Some(mut setup) = Setup::start("response-hop-pause", json!({})) else {
        return;
    };
    setup.spawn("a", &format!("{LOG_IN}; /bin/true alarm; {FORK_LOOP}"));
    setup.wait_for_hops();

    setup.respond("pause", "login", "applied");
    setup.assert_loop_has_stopped();
    assert_eq!(setup.frozen(), [true, false]);
}

#[test]
fn daemon_is_killed_after_an_agent_restart() {
    let Some(mut setup) = Setup::start("response-restarted", json!({})) else {
        return;
    };
    let bystander = setup.spawn("a", "exec sleep 200");
    setup.spawn(
        "a",
        &format!("{LOG_IN}; /bin/true alarm; setsid --fork sleep 201"),
    );
    setup.wait_for_process("sleep 201");

    setup.node.agent.terminate().unwrap();
    setup.node.agent.restart().unwrap();
    setup.wait_for_process("sleep 201");

    // The login could have started something else while the agent was down.
    let killed = setup.respond("kill", "login", "incomplete");
    assert_eq!(killed["survivors"], json!([]));
    assert_eq!(setup.read("a/cgroup.procs"), format!("{bystander}\n"));
}

#[test]
fn survivors_are_listed_and_a_bystander_is_not_paused() {
    let Some(mut setup) = Setup::start("response-survivor", json!({})) else {
        return;
    };
    let bystander = setup.spawn("b", "exec sleep 200");
    setup.spawn(
        "a",
        &format!("{LOG_IN}; /bin/true alarm; (enter b; exec sleep 201) & wait"),
    );
    let pid = setup.wait_for_process("sleep 201")["pid"].take();

    let paused = setup.respond("pause", "login", "incomplete");
    assert_eq!(column(&paused["survivors"], "command"), ["sleep 201"]);
    assert_eq!(setup.frozen(), [true, false]);
    wait_for_record(
        &setup.node.agent,
        "pause",
        "incomplete",
        &format!("still running: PID {pid} (sleep)"),
    );

    setup.respond("isolate", "login", "rejected");
    setup.respond("kill", "login", "applied");
    assert_eq!(setup.read("b/cgroup.procs"), format!("{bystander}\n"));
    let active = run_agent_command(&setup.node.agent, &["response", "list"]);
    assert!(active.starts_with("nothing is paused"), "{active}");
}

#[test]
fn kill_is_incomplete_if_the_process_is_restarted() {
    let Some(mut setup) = Setup::start("response-respawn", json!({})) else {
        return;
    };
    setup.spawn(
        "a",
        &format!("{LOG_IN}; /bin/true alarm; for _ in 1 2 3; do sleep 201; done"),
    );
    let request = action_request(&setup.wait_for_process("sleep 201"), "kill", "process");

    let path = format!(
        "/api/v1/incidents/{}/responses",
        setup.fleet.wait_for_incident("web")
    );
    let result = setup.fleet.cluster.post(0, &path, &request).unwrap();
    assert_eq!(result["result"], "incomplete", "{result:#}");
    assert_eq!(column(&result["survivors"], "command"), ["sleep 201"]);

    setup.respond("kill", "lineage", "applied");
    assert_eq!(setup.read("a/cgroup.procs"), "");
}

#[test]
fn pause_is_extended_and_each_outside_change_is_recorded() {
    let changes = json!({ "budget": { "active": 1 } });
    let Some(mut setup) = Setup::start("response-extend", changes) else {
        return;
    };
    setup.spawn(
        "a",
        &format!("{LOG_IN}; /bin/true alarm; (enter b; exec sleep 201) & wait"),
    );
    setup.wait_for_process("sleep 201");
    let path = format!(
        "/api/v1/incidents/{}/assessment",
        setup.fleet.wait_for_incident("web")
    );
    let pause = || {
        setup.respond("pause", "login", "applied");
        assert_eq!(setup.frozen(), [true, true]);
        let running = setup.fleet.cluster.get(0, &path).unwrap();
        let expirations = column(&running["hosts"][0]["active"], "expires_at");
        assert_eq!(expirations.len(), 1);
        expirations[0].to_owned()
    };
    let first_expiration = pause();
    std::thread::sleep(Duration::from_secs(2));
    assert!(pause() > first_expiration);

    let stale = json!({ "hostname": "web", "action": "pause", "target": "login", "reason": "a test", "extends": "ended" });
    let result = setup
        .fleet
        .cluster
        .post(0, &path.replace("assessment", "responses"), &stale);
    assert_eq!(result.unwrap()["result"], "gone");

    let agent = &setup.node.agent;
    fs::write(setup.root.join("b/cgroup.freeze"), "0").unwrap();
    let thawed = wait_for_record(agent, "pause", "expired", "another program thawed");
    assert_eq!(thawed["response.author"], Value::Null);
    assert_eq!(setup.frozen(), [true, false]);

    fs::write(
        setup.root.join("b/cgroup.procs"),
        setup.read("a/cgroup.procs"),
    )
    .unwrap();
    wait_for_record(agent, "pause", "expired", "left its cgroup");
    assert_eq!(
        column(&json!(records(agent)), "response.result"),
        ["applied", "applied", "expired", "expired"]
    );
}
