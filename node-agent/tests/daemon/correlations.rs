//! End-to-end tests for correlations and Sigma rules, and for the `rules test` command.

use serde_json::json;

use super::*;

const CORRELATIONS: &str = "
- {correlation: Pair, desc: d, priority: INFO, within: 1m, by: [fs.key], output: '%step1.proc.key %proc.key %proc.tree %fs.key',
   steps: [{condition: evt.type = openat and evt.is_open_write = true and fd.filename = new}, {condition: evt.type = execve}]}
- {correlation: Many, desc: d, priority: INFO, within: 1m, by: [proc.tree], output: '%fd.name %proc.key',
   steps: [{condition: evt.type = openat and fd.filename startswith many, count: 3, distinct: [fd.name]}]}
- {rule: Keys, desc: d, priority: INFO, condition: evt.type = openat and fd.filename = keys,
   output: '%proc.key %proc.pkey %proc.tree %fs.key'}
";

fn start(dir: tempfile::TempDir, shell: &mut Shell) -> Agent {
    fs::create_dir_all(dir.path().join("rules.d")).unwrap();
    fs::write(dir.path().join("rules.d/correlations.yaml"), CORRELATIONS).unwrap();
    shell.run(&format!("cd {}", dir.path().display()));
    Agent::launch(Deployment::Host, dir, shell.process.id(), "", "")
}

/// Returns an alert's rule and fields without the timestamps, which differ between captures.
fn without_timestamps(alert: &Value) -> Value {
    let mut fields = alert["output_fields"].as_object().unwrap().clone();
    fields.retain(|name, _| {
        ["proc.", "fs.", "fd.", "step"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    });
    json!([alert["rule"], fields])
}

#[test]
fn replay_matches_live_alerts() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(tempfile::tempdir().unwrap(), &mut shell);

    // A recorder watches the same shell as the agent.
    let (recording, tree) = (agent.path("live.tcap"), shell.process.id().to_string());
    let mut recorder = agent_command(&["record", "--scope-process-tree", &tree])
        .arg(&recording)
        .spawn()
        .unwrap();
    agent.wait("the recorder has started", || recording.exists());

    // Each iteration triggers `Pair`, and the `many` files trigger `Many` once, for six alerts in
    // total.
    shell.run("for i in 1 2 3 4 5; do cp /bin/true new; mv new $i; ./$i; touch many$i; done");
    agent.nth_alert("Pair", 5);
    nix::sys::signal::kill(child_pid(&recorder), nix::sys::signal::Signal::SIGINT).unwrap();
    assert!(recorder.wait().unwrap().success());

    // Replaying the recording must produce the same six alerts.
    let replay = agent_command(&["replay", "--output", "json"])
        .arg(recording)
        .arg("--rules")
        .arg(agent.path("rules.d"))
        .output();
    let replayed = String::from_utf8(replay.unwrap().stdout).unwrap();
    let replayed: Vec<_> = replayed
        .lines()
        .map(|line| without_timestamps(&serde_json::from_str(line).unwrap()))
        .collect();
    let live: Vec<_> = agent
        .alerts()
        .iter()
        .filter(|alert| alert["source"] == "syscall")
        .map(without_timestamps)
        .collect();
    assert_eq!((live.len(), &live), (6, &replayed));
}

/// The first agent sees the process being forked, while the restarted agent finds it in /proc. Both
/// must compute the same keys.
#[test]
fn keys_survive_exec_and_agent_restart() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(tempfile::tempdir().unwrap(), &mut shell);
    shell.run(
        "mkfifo go; timeout 100 sh -c ': >> keys; read line < go; exec touch keys' > /dev/null &",
    );
    let before = without_timestamps(&agent.nth_alert("Keys", 1));
    let agent = start(agent.stop().1, &mut shell);
    shell.run("echo > go; wait");
    assert_eq!(without_timestamps(&agent.nth_alert("Keys", 2)), before);
    assert_eq!(
        before[1]
            .as_object()
            .unwrap()
            .values()
            .filter(|key| key.is_string())
            .count(),
        4,
        "{before}"
    );
}

#[test]
fn nested_sigma_rule_change_is_reloaded_and_attributed() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let setup = r#"mkdir -p sigma/linux; sed -i "1s|]}|], sigma: {files: [$PWD/sigma]}}|" agent.yaml
        echo '{title: Sigma, level: high, logsource: {product: linux, category: process_creation},
          detection: {s: {CommandLine: /bin/true old}, condition: s}}' > sigma/linux/a.yml"#;
    let agent = Agent::launch(
        Deployment::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        "",
        setup,
    );
    shell.run(&format!(
        "cd {}; sed s/old/new/ sigma/linux/a.yml > new; cp new sigma/linux/a.yml",
        agent.path("").display()
    ));
    let alert = agent.nth_alert("Tiercel internal: rules changed", 1);
    assert_eq!(alert["output_fields"]["proc.name"], "cp", "{alert}");
    shell.run("/bin/true new");
    agent.nth_alert("Sigma", 1);
}

#[test]
fn runs_examples_for_disabled_rules() {
    let dir = tempfile::tempdir().unwrap();
    let rule = "- {rule: r, desc: d, condition: evt.type = execve, output: o, priority: INFO, enabled: false,
        examples: {fires: [{evt.type: chdir}]}}";
    fs::write(dir.path().join("rules.yaml"), rule).unwrap();
    let output = agent_command(&["rules", "test"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(
        !output.status.success()
            && String::from_utf8_lossy(&output.stdout).contains("0 examples passed, 1 failed")
    );
}
