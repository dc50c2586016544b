//! `tiercel-agent falco` with the files of an installation of Falco.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;

use super::rules::rule;
use super::*;

const NO_DRIVER: &str = "engine: {kind: nodriver}";

/// Starts `tiercel-agent falco` for one process tree, and returns when it is ready. `more` has
/// further lines for `falco.yaml`. The caller may have put further rules into `more.yaml` in
/// `folder`; otherwise that file is missing, which the agent accepts.
fn start_falco(folder: tempfile::TempDir, process_tree: u32, more: &str, flags: &[&str]) -> Agent {
    let port = free_address().unwrap().port();
    fs::write(folder.path().join("shadow.yaml"), SHADOW_RULE).unwrap();
    let config = format!(
        "rules_files: [shadow.yaml, more.yaml]\n\
         json_output: true\n\
         file_output: {{enabled: true, filename: alerts.jsonl}}\n\
         webserver: {{enabled: true, listen_address: 127.0.0.1, listen_port: {port}}}\n\
         {more}\n"
    );
    fs::write(folder.path().join("falco.yaml"), config).unwrap();
    let process = agent_command(&["falco", "-c", "falco.yaml"])
        .args(flags)
        .env(
            "TIERCEL_AGENT__CAPTURE__SCOPE__PROCESS_TREE",
            process_tree.to_string(),
        )
        .current_dir(&folder)
        .stdout(fs::File::create(folder.path().join("stdout")).unwrap())
        .stderr(fs::File::create(folder.path().join("agent.log")).unwrap())
        .spawn()
        .unwrap();
    let agent = Agent {
        process,
        folder,
        port,
        place: Place::Host,
    };
    agent.wait("the agent is ready", || {
        agent.get("/readyz").starts_with("HTTP/1.1 200")
    });
    agent
}

/// Returns the different lines about privileges in the status files of all threads.
fn privileges(agent: &Agent) -> BTreeSet<String> {
    let threads = fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap();
    // Threads that were needed only during startup may still be exiting.
    let status: String = threads
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok())
        .collect();
    let is_privilege = |line: &&str| {
        ["Cap", "NoNewPrivs", "Seccomp"]
            .iter()
            .any(|key| line.starts_with(key))
    };
    status
        .lines()
        .filter(is_privilege)
        .map(str::to_owned)
        .collect()
}

/// `tiercel-agent falco` must restrict itself exactly as `tiercel-agent run` does.
#[test]
fn all_threads_have_the_same_privileges_as_with_run() {
    if !can_capture() {
        return;
    }
    let shell = Shell::start();
    let run = Agent::launch(
        Place::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_SETTINGS,
        NO_COMMANDS,
    );

    // `privileges` returns the distinct lines about capabilities, `NoNewPrivs` and seccomp in the
    // `/proc` status of all threads, each as key, tab and value. If the threads of
    // `tiercel-agent run` agree, each key has only one line. Seccomp mode 2 means an active filter.
    let expected = privileges(&run);
    let keys: BTreeSet<_> = expected
        .iter()
        .map(|line| line.split('\t').next())
        .collect();
    assert_eq!(
        keys.len(),
        expected.len(),
        "the threads differ: {expected:#?}"
    );
    assert!(
        expected.contains("NoNewPrivs:\t1") && expected.contains("Seccomp:\t2"),
        "{expected:#?}"
    );

    // `tiercel-agent falco` has the same lines, with and without capturing events.
    for engine in ["engine: {kind: modern_ebpf}", NO_DRIVER] {
        let falco = start_falco(
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            engine,
            &[],
        );
        assert_eq!(privileges(&falco), expected, "{engine}");
    }
}

#[test]
fn self_protection_reports_accesses_and_changes_of_the_configuration() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start_falco(tempfile::tempdir().unwrap(), shell.process.id(), "", &[]);
    shell.run(&format!(
        "true </proc/{}/mem; echo >>{}",
        agent.pid(),
        agent.path("falco.yaml").display()
    ));
    agent.nth_alert("Tiercel internal: agent process accessed", 1);
    let alert = agent.nth_alert("Tiercel internal: agent files modified", 1);
    assert!(
        alert["output"].as_str().unwrap().contains("falco.yaml"),
        "{alert}"
    );
}

#[test]
fn alerts_reach_the_outputs_and_the_statistics() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();

    // Besides its file of alerts, the agent gets an output program that appends each alert to the
    // file `program`. Falco's flag `-P pid` writes the PID to the file `pid`.
    let more =
        "program_output: {enabled: true, program: 'cat >>program'}\ntime_format_iso_8601: true";
    let agent = start_falco(
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        more,
        &["-P", "pid"],
    );
    assert_eq!(agent.read("pid"), format!("{}\n", agent.pid()));

    // Reading `/etc/shadow` triggers the only rule. The alert reaches the file, with an ISO 8601
    // time (which ends in `+0000`), and also the program and the metrics.
    shell.run("cat /etc/shadow >/dev/null");
    let alert = agent.nth_alert("Shadow read", 1);
    assert!(
        alert["output"]
            .as_str()
            .unwrap()
            .contains("+0000: Warning Shadow read"),
        "{alert}"
    );
    agent.wait("the program has the alert", || {
        agent.read("program").contains("Shadow read")
    });
    assert!(
        agent
            .get("/metrics")
            .contains("falcosecurity_falco_rules_matches_total{rule_name=\"Shadow read\"")
    );

    // At its exit, the agent prints Falco's statistics.
    let (status, folder) = agent.stop();
    assert_eq!(status.code(), Some(0));
    let statistics = fs::read_to_string(folder.path().join("stdout")).unwrap();
    assert!(
        statistics.starts_with("Events detected: 1\n")
            && statistics.ends_with("   Shadow read: 1\n"),
        "{statistics}"
    );
}

#[test]
fn log_rotation_and_new_rules_work_with_the_seccomp_filter() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = start_falco(tempfile::tempdir().unwrap(), shell.process.id(), "", &[]);
    assert_eq!(agent.metric("tiercel_agent_seccomp_active"), 1);
    shell.run("cat /etc/shadow >/dev/null");
    agent.nth_alert("Shadow read", 1);
    fs::rename(agent.path("alerts.jsonl"), agent.path("alerts.1")).unwrap();
    agent.signal(Signal::SIGUSR1);
    // Create a rule file that was missing when the agent started.
    fs::write(
        agent.path("more.yaml"),
        rule("Directory", "evt.type = chdir", "%evt.args"),
    )
    .unwrap();
    let shell = std::cell::RefCell::new(shell);
    agent.wait("the new rule raises an alert in the new file", || {
        shell.borrow_mut().run("cd /");
        !agent.alerts_of("Directory").is_empty()
    });
}

#[test]
fn sighup_applies_the_settings_of_rules_and_names_the_other_changes() {
    // The agent captures nothing and does not watch its files, so only SIGHUP causes a reload.
    // `reload` appends lines to the original `falco.yaml` and sends that signal.
    let more = format!("{NO_DRIVER}\nwatch_config_files: false");
    let agent = start_falco(tempfile::tempdir().unwrap(), std::process::id(), &more, &[]);
    let config = agent.read("falco.yaml");
    let reload = |more: &str| {
        fs::write(agent.path("falco.yaml"), format!("{config}{more}")).unwrap();
        agent.signal(Signal::SIGHUP);
    };

    // An invalid setting is reported, and the only rule stays enabled.
    reload("priority: loud");
    let alert = agent.nth_alert("Tiercel internal: rules reload failed", 1);
    assert!(
        alert["output"]
            .as_str()
            .unwrap()
            .contains("Unknown priority"),
        "{alert}"
    );
    assert_eq!(agent.metric("tiercel_agent_rules_enabled"), 1);

    // A changed rule setting takes effect: the only rule has the tag `host`, so none stays enabled.
    // A changed output has no effect, and is only logged. The log says `KEY has changed` only about
    // keys that were not applied.
    reload("rules: [{disable: {tag: host}}]\nstdout_output: {enabled: true}");
    agent.nth_alert("Tiercel internal: rules changed", 1);
    assert_eq!(agent.metric("tiercel_agent_rules_enabled"), 0);
    let log = agent.read("agent.log");
    assert!(
        log.contains("stdout_output has changed") && !log.contains("rules has changed"),
        "{log}"
    );
}

#[test]
fn audit_events_are_read_from_the_webhook_and_from_the_start_of_a_file() {
    const RULE: &str = "- {rule: Audit, desc: d, condition: ka.verb = get, output: '%ka.verb', priority: INFO, source: k8s_audit}";
    const EVENT: &str = r#"{"kind": "Event", "verb": "get", "auditID": "1", "stageTimestamp": "2026-01-01T00:00:00.000000Z"}"#;

    // Starts an agent whose plugin `k8saudit` reads from a file name or listens at a URL. `RULE`
    // matches `EVENT`, and the file `audit.log` contains that event once.
    let start = |parameters: &str| {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("more.yaml"), RULE).unwrap();
        fs::write(folder.path().join("audit.log"), format!("{EVENT}\n")).unwrap();
        let more =
            format!("{NO_DRIVER}\nplugins: [{{name: k8saudit, open_params: '{parameters}'}}]");
        start_falco(folder, std::process::id(), &more, &[])
    };

    // An event that is in the file before the agent starts causes an alert.
    let agent = start("audit.log");
    agent.nth_alert("Audit", 1);

    // With the file as its only source, the agent exits by itself and prints its statistics.
    let only_audit = ["falco", "-c", "falco.yaml", "--enable-source", "k8s_audit"];
    let output = agent_command(&only_audit)
        .current_dir(&agent.folder)
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stdout.ends_with(b"   Audit: 1\n"),
        "{output:?}"
    );

    // An event that is posted to the webhook causes an alert.
    let address = free_address().unwrap();
    let agent = start(&format!("http://{address}/audit"));
    let mut stream = TcpStream::connect(address).unwrap();
    let headers = format!(
        "Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}",
        EVENT.len()
    );
    write!(stream, "POST /audit HTTP/1.1\r\n{headers}\r\n\r\n{EVENT}").unwrap();
    agent.nth_alert("Audit", 1);
}

#[test]
fn time_limit_stops_the_agent() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("shadow.yaml"), SHADOW_RULE).unwrap();
    let flags = [
        "falco",
        "-c",
        "/dev/null",
        "-r",
        "shadow.yaml",
        "-o",
        "engine.kind=nodriver",
        "-M",
        "1",
    ];
    let started = Instant::now();
    let output = agent_command(&flags).current_dir(&folder).output().unwrap();
    assert!(
        output.status.success() && output.stdout.starts_with(b"Events detected: 0\n"),
        "{output:?}"
    );
    assert!(started.elapsed() >= Duration::from_secs(1));
}

#[test]
fn configured_rule_files_may_be_missing() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("present.yaml"), SHADOW_RULE).unwrap();
    std::os::unix::fs::symlink("nowhere", folder.path().join("link.yaml")).unwrap();
    for (files, starts) in [
        ("present.yaml, rules.d", true),
        ("falco_rules.local.yaml, present.yaml", true),
        ("present.yaml, link.yaml", true),
        ("present.yaml, present.yaml/below.yaml", true),
        ("rules.d", false),
    ] {
        fs::write(
            folder.path().join("falco.yaml"),
            format!("rules_files: [{files}]"),
        )
        .unwrap();
        let output = agent_command(&["falco", "-c", "falco.yaml", "--dry-run"])
            .current_dir(&folder)
            .output()
            .unwrap();
        assert_eq!(output.status.success(), starts, "{files}: {output:?}");
    }
}

#[test]
fn unsupported_plugin_disables_only_its_rules_and_further_keys_are_in_force() {
    if !can_capture() {
        return;
    }

    // The agent has the rule `Shadow read` for system calls, and this one rule for Falco's plugin
    // `cloudtrail`, which Tiercel does not support.
    let (mut shell, folder) = (Shell::start(), tempfile::tempdir().unwrap());
    let rules = "- required_plugin_versions: [{name: cloudtrail, version: 0.8.0}]\n\
        - {rule: Trail, desc: d, condition: ct.name = x, output: x, priority: NOTICE, source: aws_cloudtrail}\n";
    fs::write(folder.path().join("more.yaml"), rules).unwrap();

    // Besides the unsupported plugin, the configuration has a misspelt key, a static field that is
    // appended to each alert, and snapshots of the metrics.
    let more = "plugins: [{name: cloudtrail, library_path: libcloudtrail.so}]\nload_plugins: [cloudtrail]\njsn_output: true\n\
        static_fields: {cluster: shop}\nappend_output: [{extra_output: in %static.cluster}]\n\
        metrics: {enabled: true, interval: 200ms, output_rule: true, output_file: metrics.jsonl}";
    let agent = start_falco(folder, shell.process.id(), more, &[]);

    // The rule for system calls still works, and its alert has the static field. The alert about
    // the plugin counts the one rule that is disabled.
    shell.run("cat /etc/shadow >/dev/null");
    let alert = agent.nth_alert("Shadow read", 1);
    assert!(
        alert["output"].as_str().unwrap().contains(" in shop"),
        "{alert}"
    );
    assert_eq!(
        agent.nth_alert("Tiercel internal: plugin not supported", 1)["output_fields"]["rules"],
        1
    );

    // Snapshots arrive repeatedly as alerts, and in their file.
    agent.nth_alert("Falco internal: metrics snapshot", 2);
    agent.wait("the file has a snapshot", || {
        agent.read("metrics.jsonl").contains("output_fields")
    });

    let log = agent.read("agent.log");
    assert!(
        log.contains("plugin cloudtrail is not supported")
            && log.contains("jsn_output has no effect"),
        "{log}"
    );
}
