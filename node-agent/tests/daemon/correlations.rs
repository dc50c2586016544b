//! Correlations and Sigma rules through the program: live, replayed, and with `rules eval`.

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

fn start(folder: tempfile::TempDir, shell: &mut Shell) -> Agent {
    fs::create_dir_all(folder.path().join("rules.d")).unwrap();
    fs::write(
        folder.path().join("rules.d/correlations.yaml"),
        CORRELATIONS,
    )
    .unwrap();
    shell.run(&format!("cd {}", folder.path().display()));
    Agent::launch(Place::Host, folder, shell.process.id(), "", "")
}

/// Returns the rule and the fields of an alert, without the times: they differ between sensors.
fn without_times(alert: &Value) -> Value {
    let mut fields = alert["output_fields"].as_object().unwrap().clone();
    fields.retain(|name, _| {
        ["proc.", "fs.", "fd.", "step"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    });
    json!([alert["rule"], fields])
}

#[test]
fn replay_has_the_alerts_of_the_live_run() {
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

    // Each of the five rounds writes and executes a file, which is one alert of the correlation
    // `Pair`. The `many` files together cause one alert of `Many`, so there are six alerts.
    shell.run("for i in 1 2 3 4 5; do cp /bin/true new; mv new $i; ./$i; touch many$i; done");
    agent.nth_alert("Pair", 5);
    nix::sys::signal::kill(pid_of(&recorder), nix::sys::signal::Signal::SIGINT).unwrap();
    assert!(recorder.wait().unwrap().success());

    // A replay of the recording with the same rules must have the same six alerts. Their times
    // differ between the agent and the recorder, so they are not compared.
    let replay = agent_command(&["replay", "--output", "json"])
        .arg(recording)
        .arg("--rules")
        .arg(agent.path("rules.d"))
        .output();
    let replayed = String::from_utf8(replay.unwrap().stdout).unwrap();
    let replayed: Vec<_> = replayed
        .lines()
        .map(|line| without_times(&serde_json::from_str(line).unwrap()))
        .collect();
    let live: Vec<_> = agent
        .alerts()
        .iter()
        .filter(|alert| alert["source"] == "syscall")
        .map(without_times)
        .collect();
    assert_eq!((live.len(), &live), (6, &replayed));
}

/// The first agent sees the fork, and the second one finds the process in /proc.
#[test]
fn keys_survive_an_exec_and_a_restart_of_the_agent() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start(tempfile::tempdir().unwrap(), &mut shell);
    shell.run(
        "mkfifo go; timeout 100 sh -c ': >> keys; read line < go; exec touch keys' > /dev/null &",
    );
    let before = without_times(&agent.nth_alert("Keys", 1));
    let agent = start(agent.stop().1, &mut shell);
    shell.run("echo > go; wait");
    assert_eq!(without_times(&agent.nth_alert("Keys", 2)), before);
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
fn change_in_a_subdirectory_of_sigma_rules_is_loaded_and_names_its_process() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let setup = r#"mkdir -p sigma/linux; sed -i "1s|]}|], sigma: {files: [$PWD/sigma]}}|" agent.yaml
        echo '{title: Sigma, level: high, logsource: {product: linux, category: process_creation},
          detection: {s: {CommandLine: /bin/true old}, condition: s}}' > sigma/linux/a.yml"#;
    let agent = Agent::launch(
        Place::Host,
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

/// Runs `rules eval` and returns the alerts.
fn eval(rules: &str, events: impl Iterator<Item = Value>) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("rules.yaml"), rules).unwrap();
    fs::write(
        folder.path().join("events"),
        events.map(|event| format!("{event}\n")).collect::<String>(),
    )
    .unwrap();
    let arguments = [
        "rules",
        "eval",
        "--events",
        "events",
        "--rules",
        "rules.yaml",
    ];
    let output = agent_command(&arguments)
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn eval_keeps_the_state_from_line_to_line() {
    let rules =
        "- {correlation: c, desc: d, priority: INFO, within: 10s, by: [proc.pid], output: '%step1.evt.num %evt.num',
        steps: [{condition: evt.type = execve}, {condition: evt.type = chdir}]}";
    let events = [
        ("execve", 0_u64),
        ("chdir", 11),
        ("execve", 12),
        ("chdir", 22),
    ]
    .into_iter()
    .enumerate();
    let events = events.map(|(number, (kind, second))| {
        json!({"evt.type": kind, "evt.num": number, "evt.rawtime": second * 1_000_000_000, "proc.pid": 1})
    });
    let numbers = |alert: &Value| {
        ["step1.evt.num", "evt.num"].map(|name| alert["output_fields"][name].to_string())
    };
    assert_eq!(
        Vec::from_iter(eval(rules, events).iter().map(numbers)),
        [["2", "3"]]
    );
}

#[test]
fn examples_of_a_disabled_rule_are_tested() {
    let folder = tempfile::tempdir().unwrap();
    let rule = "- {rule: r, desc: d, condition: evt.type = execve, output: o, priority: INFO, enabled: false,
        examples: {fires: [{evt.type: chdir}]}}";
    fs::write(folder.path().join("rules.yaml"), rule).unwrap();
    let output = agent_command(&["rules", "test"])
        .arg(folder.path())
        .output()
        .unwrap();
    assert!(
        !output.status.success()
            && String::from_utf8_lossy(&output.stdout).contains("0 examples passed, 1 failed")
    );
}
