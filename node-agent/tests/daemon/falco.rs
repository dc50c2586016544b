//! Tests `tiercel-agent falco`, which runs the agent with Falco's configuration format and flags.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;

use super::rules::rule;
use super::*;

const NO_DRIVER: &str = "engine: {kind: nodriver}";

/// Starts `tiercel-agent falco` for one process tree and waits until it is ready. `extra_config` is
/// appended to `falco.yaml`. Additional rules are loaded from `more.yaml` in `dir`, if it exists.
fn start_falco(
    dir: tempfile::TempDir,
    process_tree: u32,
    extra_config: &str,
    flags: &[&str],
) -> Agent {
    let port = free_address().unwrap().port();
    fs::write(dir.path().join("shadow.yaml"), SHADOW_RULE).unwrap();
    let config = format!(
        "rules_files: [shadow.yaml, more.yaml]\n\
         json_output: true\n\
         file_output: {{enabled: true, filename: alerts.jsonl}}\n\
         webserver: {{enabled: true, listen_address: 127.0.0.1, listen_port: {port}}}\n\
         {extra_config}\n"
    );
    fs::write(dir.path().join("falco.yaml"), config).unwrap();
    let process = agent_command(&["falco", "-c", "falco.yaml"])
        .args(flags)
        .env(
            "TIERCEL_AGENT__CAPTURE__SCOPE__PROCESS_TREE",
            process_tree.to_string(),
        )
        .current_dir(&dir)
        .stdout(fs::File::create(dir.path().join("stdout")).unwrap())
        .stderr(fs::File::create(dir.path().join("agent.log")).unwrap())
        .spawn()
        .unwrap();
    let agent = Agent {
        process,
        dir,
        port,
        deployment: Deployment::Host,
    };
    agent.wait("the agent is ready", || {
        agent.get("/readyz").starts_with("HTTP/1.1 200")
    });
    agent
}

/// Returns the distinct privilege-related lines from every thread's `/proc` status.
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
fn privileges_match_run_command() {
    if !can_capture() {
        return;
    }
    let shell = Shell::start();
    let run = Agent::launch(
        Deployment::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_EXTRA_CONFIG,
        NO_COMMANDS,
    );

    // If all threads have the same privileges, each key appears only once. Seccomp mode 2 means a
    // filter is active.
    let expected = privileges(&run);
    let keys: BTreeSet<_> = expected
        .iter()
        .map(|line| line.split('\t').next())
        .collect();
    assert_eq!(
        keys.len(),
        expected.len(),
        "threads have different privileges: {expected:#?}"
    );
    assert!(
        expected.contains("NoNewPrivs:\t1") && expected.contains("Seccomp:\t2"),
        "{expected:#?}"
    );

    // `tiercel-agent falco` must match, with or without event capture.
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
fn self_protection_reports_process_access_and_config_changes() {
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

    // Add a program output alongside the file output. Falco's `-P` flag writes a PID file.
    let extra_config =
        "program_output: {enabled: true, program: 'cat >>program'}\ntime_format_iso_8601: true";
    let agent = start_falco(
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        extra_config,
        &["-P", "pid"],
    );
    assert_eq!(agent.read("pid"), format!("{}\n", agent.pid()));

    // The alert reaches the file (with an ISO 8601 timestamp), the program and the metrics.
    shell.run("cat /etc/shadow >/dev/null");
    let alert = agent.nth_alert("Shadow read", 1);
    assert!(
        alert["output"]
            .as_str()
            .unwrap()
            .contains("+0000: Warning Shadow read"),
        "{alert}"
    );
    agent.wait("the program receives the alert", || {
        agent.read("program").contains("Shadow read")
    });
    assert!(
        agent
            .get("/metrics")
            .contains("falcosecurity_falco_rules_matches_total{rule_name=\"Shadow read\"")
    );

    // The agent prints Falco's statistics on exit.
    let (status, dir) = agent.stop();
    assert_eq!(status.code(), Some(0));
    let statistics = fs::read_to_string(dir.path().join("stdout")).unwrap();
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
        !agent.alerts_for("Directory").is_empty()
    });
}

#[test]
fn sighup_applies_rule_settings_and_logs_other_changes() {
    // File watching is off, so only SIGHUP triggers a reload.
    let extra_config = format!("{NO_DRIVER}\nwatch_config_files: false");
    let agent = start_falco(
        tempfile::tempdir().unwrap(),
        std::process::id(),
        &extra_config,
        &[],
    );
    let config = agent.read("falco.yaml");
    let reload = |settings: &str| {
        fs::write(agent.path("falco.yaml"), format!("{config}{settings}")).unwrap();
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

    // The rule setting takes effect and disables the only rule, which is tagged `host`. The output
    // change isn't applied, so it is logged instead.
    reload("rules: [{disable: {tag: host}}]\nstdout_output: {enabled: true}");
    agent.nth_alert("Tiercel internal: rules changed", 1);
    assert_eq!(agent.metric("tiercel_agent_rules_enabled"), 0);
    let log = agent.read("agent.log");
    assert!(
        log.contains("stdout_output changed, but") && !log.contains("rules changed, but"),
        "{log}"
    );
}

#[test]
fn reads_audit_events_from_file_and_webhook() {
    const RULE: &str = "- {rule: Audit, desc: d, condition: ka.verb = get, output: '%ka.verb', priority: INFO, source: k8s_audit}";
    const EVENT: &str = r#"{"kind": "Event", "verb": "get", "auditID": "1", "stageTimestamp": "2026-01-01T00:00:00.000000Z"}"#;

    // Start an agent whose `k8saudit` plugin reads a file or listens on a URL.
    let start = |parameters: &str| {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("more.yaml"), RULE).unwrap();
        fs::write(dir.path().join("audit.log"), format!("{EVENT}\n")).unwrap();
        let extra_config =
            format!("{NO_DRIVER}\nplugins: [{{name: k8saudit, open_params: '{parameters}'}}]");
        start_falco(dir, std::process::id(), &extra_config, &[])
    };

    // Events already in the file at startup raise alerts.
    let agent = start("audit.log");
    agent.nth_alert("Audit", 1);

    // When the file is the only source, the agent exits at EOF and prints its statistics.
    let only_audit = ["falco", "-c", "falco.yaml", "--enable-source", "k8s_audit"];
    let output = agent_command(&only_audit)
        .current_dir(&agent.dir)
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stdout.ends_with(b"   Audit: 1\n"),
        "{output:?}"
    );

    // Events posted to the webhook raise alerts too.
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
fn duration_flag_stops_the_agent() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("shadow.yaml"), SHADOW_RULE).unwrap();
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
    let output = agent_command(&flags).current_dir(&dir).output().unwrap();
    assert!(
        output.status.success() && output.stdout.starts_with(b"Events detected: 0\n"),
        "{output:?}"
    );
    assert!(started.elapsed() >= Duration::from_secs(1));
}

#[test]
fn configured_rule_files_may_be_missing() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("present.yaml"), SHADOW_RULE).unwrap();
    std::os::unix::fs::symlink("nowhere", dir.path().join("link.yaml")).unwrap();
    for (files, should_start) in [
        ("present.yaml, rules.d", true),
        ("falco_rules.local.yaml, present.yaml", true),
        ("present.yaml, link.yaml", true),
        ("present.yaml, present.yaml/below.yaml", true),
        ("rules.d", false),
    ] {
        fs::write(
            dir.path().join("falco.yaml"),
            format!("rules_files: [{files}]"),
        )
        .unwrap();
        let output = agent_command(&["falco", "-c", "falco.yaml", "--dry-run"])
            .current_dir(&dir)
            .output()
            .unwrap();
        assert_eq!(output.status.success(), should_start, "{files}: {output:?}");
    }
}

#[test]
fn unsupported_plugin_does_not_affect_other_rules_or_settings() {
    if !can_capture() {
        return;
    }

    // Add a rule for Falco's `cloudtrail` plugin, which Tiercel doesn't support.
    let (mut shell, dir) = (Shell::start(), tempfile::tempdir().unwrap());
    let rules = "- required_plugin_versions: [{name: cloudtrail, version: 0.8.0}]\n\
        - {rule: Trail, desc: d, condition: ct.name = x, output: x, priority: NOTICE, source: aws_cloudtrail}\n";
    fs::write(dir.path().join("more.yaml"), rules).unwrap();

    // The configuration also has a misspelled key, a static field appended to each alert, and
    // metrics snapshots.
    let extra_config = "plugins: [{name: cloudtrail, library_path: libcloudtrail.so}]\nload_plugins: [cloudtrail]\njsn_output: true\n\
        static_fields: {cluster: shop}\nappend_output: [{extra_output: in %static.cluster}]\n\
        metrics: {enabled: true, interval: 200ms, output_rule: true, output_file: metrics.jsonl}";
    let agent = start_falco(dir, shell.process.id(), extra_config, &[]);

    // The syscall rule still fires and includes the static field. The plugin alert reports one
    // disabled rule.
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

    // Snapshots are emitted periodically, both as alerts and to the file.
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
