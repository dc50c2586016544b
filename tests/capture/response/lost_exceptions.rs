//! A policy must not kill a program because its exception was lost.

use tiercel_tests::harness::get;

use super::*;

const EXCEPTION: &str = "
- rule: Alarm
  override: {exceptions: append}
  exceptions: [{name: benchmark, fields: [proc.args], comps: [contains], values: [[benchmark]]}]
";

fn policies() -> Value {
    json!([{ "rule": "Alarm", "do": ["kill"], "dry_run": false }])
}

fn survives(scope: &Scope, argument: &str) -> bool {
    let mut perl = scope.command(Path::new("/usr/bin/perl"));
    perl.args(["-e", "sleep 2", argument, "alarm"]);
    perl.status().unwrap().success()
}

#[track_caller]
fn wait_for_enforcement(scope: &Scope) {
    wait_for("a kill", TIMEOUT, || {
        (!survives(scope, "miner")).then_some(())
    })
    .unwrap();
    assert!(survives(scope, "benchmark"));
}

/// Waits until the agent's health and a record both give `reason` for a dry run.
#[track_caller]
fn wait_for_dry_run(agent: &Agent, scope: &Scope, reason: &str) {
    wait_for(reason, TIMEOUT, || {
        assert!(survives(scope, "benchmark"));
        let health = get(agent.status_address(), "/readyz").unwrap().1;
        health.contains(reason).then_some(())
    })
    .unwrap();
    assert!(survives(scope, "benchmark"));
    wait_for_record(agent, "kill", "would_apply", reason);
}

#[test]
fn deleted_file_makes_policies_dry_runs() {
    let rules = Scratch::new("response-lost-rules").unwrap();
    rules.write("a.yaml", RULES).unwrap();
    let exception = rules.write("b.yaml", EXCEPTION).unwrap();
    let Some(mut host) = Host::start("response-lost-file", |config| {
        config["rules"]["files"] = json!([rules.path()]);
        config["rules"]["watch"] = json!(true);
        config["response"]["policies"] = policies();
    }) else {
        return;
    };
    wait_for_enforcement(&host.scope);

    fs::remove_file(&exception).unwrap();
    wait_for_dry_run(&host.agent, &host.scope, "b.yaml is missing");
    host.agent.terminate().unwrap();
    host.agent.restart().unwrap();
    wait_for_dry_run(&host.agent, &host.scope, "b.yaml is missing");

    fs::write(&exception, EXCEPTION).unwrap();
    wait_for_enforcement(&host.scope);
}

#[test]
fn missing_or_rolled_back_bundle_makes_policies_dry_runs() {
    let Some(fleet) = Fleet::start("response-lost-bundle", 1) else {
        return;
    };
    let key = fleet.scratch.join("rules.key").display().to_string();
    let public_key = fleet.ctl(&["rules", "keygen", &key]);
    let scope = Scope::create("response-lost-bundle").unwrap();
    let node = fleet.start_node_with("web", 0, scope, |config| {
        config["response"] = permissive_config(&fleet.scratch, json!({ "policies": policies() }));
        config["rules"]["files"] = json!([fleet.scratch.write("local.yaml", RULES).unwrap()]);
        config["rules"]["public_keys"] = json!([public_key.lines().next().unwrap()]);
    });
    let push = |rules: &str| {
        let file = fleet.scratch.write("bundle.yaml", rules).unwrap();
        let options = [
            "--signing-key",
            &key,
            "--canary-period=0s",
            "--remove-rules",
        ];
        fleet.ctl(&[&["rules", "push", file.to_str().unwrap()], &options[..]].concat());
    };
    wait_for_dry_run(&node.agent, &node.scope, "no signed rule bundle");

    push(RULES);
    wait_for("version 1", TIMEOUT, || {
        (!survives(&node.scope, "benchmark")).then_some(())
    })
    .unwrap();
    push(&format!("{RULES}{EXCEPTION}"));
    wait_for("version 2", TIMEOUT, || {
        survives(&node.scope, "benchmark").then_some(())
    })
    .unwrap();

    fleet.ctl(&["rules", "rollback", "2"]);
    wait_for_dry_run(&node.agent, &node.scope, "bundle 1 replaced bundle 2");

    push(&format!("{RULES}{EXCEPTION}"));
    wait_for_enforcement(&node.scope);
}
