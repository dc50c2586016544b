//! Self-protection tests. Tampering with the agent triggers an alert that identifies the attacking
//! process, regardless of which rules are loaded. Benign access triggers no alert.

use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use tiercel_tests::attacks::agent::{
    self as attacks, BPF_ACCESS_RULE, PROCESS_ACCESS_RULE, SIGNAL_RULE,
};
use tiercel_tests::harness::{
    Agent, AgentSetup, Pki, Scratch, free_address, missing_kernel_support, run_with_timeout, skip,
    wait_for,
};
use tiercel_tls::Role;

use crate::preemption::{is_preemption_disabled, preempts_syscall_programs};

const ATTACK_TIMEOUT: Duration = Duration::from_secs(30);
const ALERT_TIMEOUT: Duration = Duration::from_secs(20);

const FILES_MODIFIED: &str = "Tiercel internal: agent files modified";
const MONITORING_GAP: &str = "Tiercel internal: monitoring gap";

/// CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH, CAP_SYS_PTRACE, CAP_PERFMON, CAP_BPF.
const RETAINED_CAPABILITIES: u64 = 1 << 1 | 1 << 2 | 1 << 19 | 1 << 38 | 1 << 39;

/// A rule that never matches, so that all alerts come from self-protection.
const NEVER_MATCHES: &str = "
- rule: Nothing
  desc: Never matches.
  condition: evt.type = procexit and proc.name = no-such-program
  output: nothing
  priority: DEBUG
";

/// A rule that makes the agent capture syscalls and io_uring requests.
const READ_HOSTS: &str = "
- rule: Read hosts
  desc: test
  condition: evt.type in (open, openat, openat2) and fd.name = /etc/hosts
  output: read | user=%user.name directory=%proc.cwd command=%proc.cmdline
  priority: NOTICE
";

struct Setup {
    agent: Agent,
    scratch: Scratch,
}

impl Setup {
    fn new(test: &str) -> Option<Self> {
        Self::with_config(test, |_| ())
    }

    /// Starts an agent with the journal disabled, so that only the rules determine whether the
    /// agent captures syscalls. With the journal enabled, some syscalls are always captured.
    fn without_journal(test: &str) -> Option<Self> {
        Self::with_config(test, |config| {
            config["journal"] = json!({ "enabled": false })
        })
    }

    /// Starts an agent with a modified configuration.
    fn with_config(test: &str, edit_config: impl FnOnce(&mut Value)) -> Option<Self> {
        if let Some(reason) = missing_kernel_support() {
            skip(test, &reason);
            return None;
        }
        let scratch = Scratch::new("self-protection").unwrap();
        let rules = vec![scratch.write("rule.yaml", NEVER_MATCHES).unwrap()];
        let scope = json!({ "process_tree": std::process::id() });
        // The uplink is configured only so that the agent has a spool. Nothing listens on its
        // address.
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let uplink = Some((
            vec![free_address().unwrap()],
            pki.issue(Role::Agent, "web-1").unwrap(),
        ));
        let setup = AgentSetup {
            rules,
            scope,
            uplink,
        };
        let agent = Agent::start_with(&scratch.join("agent"), &setup, edit_config).unwrap();
        Some(Self { agent, scratch })
    }

    /// Waits for an alert from `rule` whose output contains `text`.
    fn wait_for_alert(&self, rule: &str, text: &str) -> Value {
        let alert = wait_for(&format!("the alert `{text}`"), ALERT_TIMEOUT, || {
            let matches = |alert: &Value| {
                alert["rule"] == rule && alert["output"].as_str().unwrap().contains(text)
            };
            self.agent.alerts().into_iter().find(matches)
        });
        let alert = alert.unwrap_or_else(|error| panic!("{error}: {:#?}", self.agent.alerts()));
        println!("{}", alert["output"]);
        alert
    }

    /// Reloads the agent with new rules and waits for the syscall hooks to be attached or detached.
    fn reload_rules(&self, rules: &str, need_syscalls: bool) {
        self.scratch.write("rule.yaml", rules).unwrap();
        self.run_shell("kill -HUP $AGENT");
        let hook_metric = format!(
            "tiercel_agent_hook_state{{hook=\"io_uring_complete\",state=\"not_needed\"}} {}",
            u8::from(!need_syscalls)
        );
        let changed = || {
            self.agent
                .metrics()
                .ok()?
                .contains(&hook_metric)
                .then_some(())
        };
        wait_for("the new rules", ALERT_TIMEOUT, changed).unwrap();
    }

    /// Returns the number of BPF programs that the agent has attached to `sys_exit`.
    fn count_sys_exit_programs(&self) -> usize {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fdinfo", self.pid())).unwrap();
        // File descriptors may be closed while we iterate.
        let fd_infos =
            descriptors.filter_map(|entry| std::fs::read_to_string(entry.ok()?.path()).ok());
        fd_infos
            .filter(|text| text.lines().any(|line| line == "tp_name:\tsys_exit"))
            .count()
    }

    fn pid(&self) -> u32 {
        self.agent.daemon().pid()
    }

    fn internal_alerts(&self) -> Vec<Value> {
        let alerts = self.agent.alerts();
        alerts
            .into_iter()
            .filter(|alert| alert["source"] == "internal")
            .collect()
    }

    /// Runs a Python program against the agent and returns the program's PID.
    fn run_python(&self, program: &str) -> u64 {
        attacks::run_python(&self.agent, program).unwrap()
    }

    fn run_shell(&self, script: &str) {
        let mut command = Command::new("sh");
        let output = run_with_timeout(
            command
                .args(["-ec", script])
                .env("AGENT", self.pid().to_string()),
            ATTACK_TIMEOUT,
        );
        let output = output.unwrap();
        assert!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

#[test]
fn accesses_to_the_agent_are_reported() {
    let Some(mut setup) = Setup::new("accesses_to_the_agent_are_reported") else {
        return;
    };

    // Attack the agent as root. Every attack must be reported.
    let report = attacks::run(&setup.agent).unwrap();
    println!("{report}");
    assert_eq!(report.missed(), [""; 0]);

    // Some attacks try to hide in a flood of events, so the agent also reports that it dropped
    // events.
    setup.wait_for_alert(
        "Tiercel internal: self-protection overloaded",
        "events because too many processes accessed the agent",
    );

    // The alerts identify the attacking process and its user.
    for alert in report
        .alerts
        .iter()
        .filter(|alert| alert["rule"] == PROCESS_ACCESS_RULE || alert["rule"] == SIGNAL_RULE)
    {
        let fields = &alert["output_fields"];
        assert!(
            fields["proc.name"].as_str().unwrap().starts_with("python3"),
            "{alert}"
        );
        assert_eq!(
            (&fields["user.name"], &fields["user.uid"]),
            (&json!("root"), &json!(0)),
            "{alert}"
        );
    }

    // Even the signal that terminates the agent is reported.
    setup.run_shell("kill -TERM $AGENT");
    wait_for("the agent to exit", ALERT_TIMEOUT, || {
        (!setup.agent.is_running()).then_some(())
    })
    .unwrap();
    let last = setup.wait_for_alert(SIGNAL_RULE, "sent SIGTERM to the agent");
    assert_eq!(last["priority"], "Critical");
}

/// Calls are checked when they return, so the call that removes `own_objects` from its own list of
/// protected maps isn't reported.
#[test]
fn change_to_the_list_of_protected_objects_is_reported() {
    let Some(setup) = Setup::new("change_to_the_list_of_protected_objects_is_reported") else {
        return;
    };

    setup.run_python(
        "
DELETE, OPEN, DESCRIBE, OWN_MAP = 3, 14, 15, 3
request = lambda header, data: (ctypes.c_uint64 * 16)(header, ctypes.addressof(data))
for id in set(ids('map_id')):
    fd, description, key = call(BPF, OPEN, words(id), 128), words(), words(OWN_MAP, id)
    call(BPF, DESCRIBE, request(fd | 64 << 32, description), 128)
    if b'own_objects' in bytes(description):
        assert call(BPF, DELETE, request(fd, key), 128) == 0",
    );

    let alert = setup.wait_for_alert("Tiercel internal: agent BPF objects restored", "modified");
    assert_eq!(alert["output_fields"]["entries"], 1);
}

#[test]
fn benign_accesses_trigger_no_alert() {
    let Some(mut setup) = Setup::new("benign_accesses_trigger_no_alert") else {
        return;
    };

    // These are all harmless: `/proc` reads, signals that don't stop the agent, and syscalls that
    // don't target it (Python calls `bpf` and reads its own memory).
    setup.run_shell("ps -ef > /dev/null; cat /proc/$AGENT/status /proc/$AGENT/environ /proc/$AGENT/maps > /dev/null");
    setup.run_shell(
        "ls -l /proc/$AGENT/fd /proc/$AGENT/task > /dev/null; kill -0 $AGENT; kill -HUP $AGENT; kill -USR1 $AGENT",
    );
    setup.run_python("call(BPF, 0, words(), 128); assert call(READ_MEMORY, os.getpid(), None, 0, None, 0, 0) == 0");

    // Opening the agent's memory is an attack. Alerts arrive in order, so this alert proves that
    // the harmless events were processed.
    setup.run_python("open(f'/proc/{agent}/mem', 'rb')");
    wait_for("the last alert", ALERT_TIMEOUT, || {
        (!setup.internal_alerts().is_empty()).then_some(())
    })
    .unwrap();

    // The only alerts are for that attack and for this test's SIGTERM.
    setup.agent.terminate().unwrap();
    let alerts = setup.internal_alerts();
    let outputs: Vec<_> = alerts.iter().map(|alert| &alert["output"]).collect();
    assert_eq!(alerts.len(), 2, "{outputs:#?}");
    assert_eq!(alerts[0]["output_fields"]["file"], "mem");
    // This test is the agent's parent and is allowed to stop it, so the SIGTERM is only a notice.
    assert_eq!(
        (&alerts[1]["rule"], &alerts[1]["priority"]),
        (&json!(SIGNAL_RULE), &json!("Notice")),
        "{outputs:#?}"
    );
}

#[test]
fn without_syscalls_only_signals_are_reported() {
    let without_syscalls =
        |config: &mut Value| config["self_protection"] = json!({ "syscalls": false });
    let test = "without_syscalls_only_signals_are_reported";
    let Some(setup) = Setup::with_config(test, without_syscalls) else {
        return;
    };
    // Alerts arrive in order, so an alert for the open would precede the SIGSTOP alert.
    setup.run_python("open(f'/proc/{agent}/mem', 'r+b'); os.kill(agent, 19); os.kill(agent, 18)");
    setup.wait_for_alert(SIGNAL_RULE, "sent SIGSTOP");
    let rules: Vec<_> = setup
        .internal_alerts()
        .iter()
        .map(|alert| alert["rule"].clone())
        .collect();
    assert!(rules.iter().all(|rule| rule == SIGNAL_RULE), "{rules:?}");
}

/// Checks that the agent uses a single `sys_exit` program (not counting standby programs) and
/// reports tampering, whether or not its rules need syscalls.
#[test]
fn rules_and_self_protection_share_one_sys_exit_program() {
    let test = "rules_and_self_protection_share_one_sys_exit_program";
    // Without tracefs, the agent can't use the lossless hook, which is tested in `dev/kernels`.
    if missing_kernel_support().is_none() {
        mount_privately("tmpfs", "/sys/kernel/tracing");
    }
    let Some(setup) = Setup::without_journal(test) else {
        return;
    };

    // On kernels that can preempt the `sys_exit` program, the agent also attaches three standby
    // programs, which record an event if the kernel skips the main program.
    let is_preemptible = preempts_syscall_programs() && !is_preemption_disabled();
    let standbys = if is_preemptible { 3 } else { 0 };

    for (rules, need_syscalls) in [
        (NEVER_MATCHES, false),
        (READ_HOSTS, true),
        (NEVER_MATCHES, false),
    ] {
        setup.reload_rules(rules, need_syscalls);
        assert_eq!(
            setup.count_sys_exit_programs(),
            1 + standbys,
            "each program adds overhead to every system call"
        );
        let attacker = setup.run_python("open(f'/proc/{agent}/mem', 'rb')");
        let matches = |alert: &Value| {
            alert["rule"] == PROCESS_ACCESS_RULE && alert["output_fields"]["proc.pid"] == attacker
        };
        wait_for("the alert", ALERT_TIMEOUT, || {
            setup.internal_alerts().iter().any(matches).then_some(())
        })
        .unwrap();
    }
}

/// The agent watches its rule file, configuration and spool. It must report each change along with
/// the program that made it, and ignore unrelated files.
#[test]
fn changes_to_agent_files_are_reported() {
    let Some(setup) = Setup::new("changes_to_agent_files_are_reported") else {
        return;
    };
    let (rules, agent) = (setup.scratch.join("rule.yaml"), setup.scratch.join("agent"));
    let (rules, agent) = (rules.display(), agent.display());

    // Each alert must identify the program even though it exits before the agent can read `/proc`.
    let changes = [
        (
            format!("touch {agent}/unrelated; truncate -s +1 {rules}"),
            "truncate",
            "wrote to",
            "rule.yaml",
            "Warning",
        ),
        (
            format!("sed -i s/nothing/Nothing/ {rules}"),
            "sed",
            "replaced",
            "rule.yaml",
            "Warning",
        ),
        (
            format!("chmod 600 {agent}/agent.yaml"),
            "chmod",
            "changed the attributes of",
            "agent.yaml",
            "Warning",
        ),
        (
            format!("rm {agent}/spool/running"),
            "rm",
            "removed",
            "spool/",
            "Critical",
        ),
    ];
    for (script, program, action, file, priority) in changes {
        setup.run_shell(&script);
        let alert = setup.wait_for_alert(FILES_MODIFIED, &format!("{action} "));
        let fields = &alert["output_fields"];
        assert_eq!(
            (&fields["proc.name"], &alert["priority"]),
            (&json!(program), &json!(priority)),
            "{alert}"
        );
        assert!(
            fields["fd.name"].as_str().unwrap().contains(file),
            "{alert}"
        );
    }
}

#[test]
fn sigkill_is_reported_after_restart() {
    const TEST: &str = "sigkill_is_reported_after_restart";

    // The agent records the last signal it received in a BPF map, which only outlives the agent if
    // bpffs is mounted.
    if missing_kernel_support().is_none() {
        mount_privately("bpf", "/sys/fs/bpf");
    }
    let Some(mut setup) = Setup::new(TEST) else {
        return;
    };

    // A killed agent can't report anything, so the next run reports the monitoring gap and the
    // shell that sent the signal.
    setup.run_shell("kill -KILL $AGENT");
    wait_for("the agent to exit", ALERT_TIMEOUT, || {
        (!setup.agent.is_running()).then_some(())
    })
    .unwrap();
    setup.agent.restart().unwrap();
    let alert = setup.wait_for_alert(MONITORING_GAP, "sent SIGKILL to the agent");
    assert_eq!(
        (&alert["priority"], &alert["output_fields"]["proc.name"]),
        (&json!("Critical"), &json!("sh"))
    );

    // A clean restart doesn't report a gap. The SIGSTOP alert is just a marker: once it arrives,
    // the new run has written its startup alerts.
    setup.agent.terminate().unwrap();
    setup.agent.restart().unwrap();
    setup.run_shell("kill -STOP $AGENT; kill -CONT $AGENT");
    setup.wait_for_alert(SIGNAL_RULE, "sent SIGSTOP");
    let count = setup
        .internal_alerts()
        .iter()
        .filter(|alert| alert["rule"] == MONITORING_GAP)
        .count();
    assert_eq!(count, 1, "a clean shutdown must not be reported");
}

#[test]
fn restart_with_a_narrower_scope_is_reported() {
    const RULE: &str = "Tiercel internal: capture scope changed";

    let Some(mut setup) = Setup::new("restart_with_a_narrower_scope_is_reported") else {
        return;
    };
    setup.agent.terminate().unwrap();
    setup.agent.restart().unwrap();

    // The file changes while the agent is stopped, so nothing else notices.
    setup.agent.terminate().unwrap();
    let mut decoy = Command::new("sleep").arg("60").spawn().unwrap();
    let path = setup.scratch.join("agent/agent.yaml");
    let mut config: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    config["capture"]["scope"] = json!({ "process_tree": decoy.id() });
    std::fs::write(&path, config.to_string()).unwrap();
    setup.agent.restart().unwrap();

    let alert = setup.wait_for_alert(RULE, &format!("captures only process {} ", decoy.id()));
    assert_eq!(alert["priority"], "Critical");
    let alerts = setup.internal_alerts();
    let count = alerts.iter().filter(|alert| alert["rule"] == RULE).count();
    assert_eq!(count, 1, "an unchanged scope must not be reported");
    decoy.kill().unwrap();
    decoy.wait().unwrap();
}

/// Replaces the host's mount at `path` with a new filesystem, visible only to this thread and its
/// child processes.
fn mount_privately(filesystem: &str, path: &str) {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();

    // Fails harmlessly if nothing is mounted here.
    _ = umount2(path, MntFlags::MNT_DETACH);
    mount(
        Some(filesystem),
        path,
        Some(filesystem),
        MsFlags::empty(),
        none,
    )
    .unwrap();
}

/// Returns the permitted, effective and bounding capabilities of each thread.
fn capabilities(pid: u32) -> Vec<[u64; 3]> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let statuses = threads
        .filter_map(|thread| std::fs::read_to_string(thread.unwrap().path().join("status")).ok());
    let sets = statuses.map(|status| {
        let set = |key: &str| {
            let value = status
                .lines()
                .find_map(|line| line.strip_prefix(key))
                .unwrap();
            u64::from_str_radix(value.trim(), 16).unwrap()
        };
        [set("CapPrm:"), set("CapEff:"), set("CapBnd:")]
    });
    sets.collect()
}

#[test]
fn agent_works_with_reduced_privileges() {
    let Some(setup) = Setup::without_journal("agent_works_with_reduced_privileges") else {
        return;
    };

    // The agent starts as root and then drops capabilities. This must apply to the permitted,
    // effective and bounding sets of every thread.
    let threads = capabilities(setup.pid());
    assert!(
        threads.len() > 3
            && threads
                .iter()
                .all(|sets| *sets == [RETAINED_CAPABILITIES; 3]),
        "{threads:x?}"
    );

    // Mode 2 means that a seccomp filter is active.
    let status = std::fs::read_to_string(format!("/proc/{}/status", setup.pid())).unwrap();
    assert!(
        status.contains("Seccomp:\t2")
            && setup
                .agent
                .metrics()
                .unwrap()
                .contains("agent_seccomp_active 1")
    );

    // `READ_HOSTS` needs the io_uring hooks, which the agent must be able to attach with reduced
    // privileges.
    let need_syscalls = true;
    setup.reload_rules(READ_HOSTS, need_syscalls);

    // The agent can still inspect another user's process. UID 65534 is `nobody`.
    setup.run_shell("cd /tmp; setpriv --reuid 65534 --clear-groups cat /etc/hosts > /dev/null");
    let alert = setup.wait_for_alert("Read hosts", "read");
    let fields = &alert["output_fields"];
    assert_eq!(
        (&fields["user.name"], &fields["proc.cwd"]),
        (&json!("nobody"), &json!("/tmp/")),
        "{alert}"
    );
}

/// The operator's output program must not inherit the agent's reduced privileges.
#[test]
fn output_program_has_the_initial_privileges() {
    let directory = tempfile::tempdir().unwrap();
    let status_file = directory.path().join("status");

    // The output program discards the alert and saves its own process status, which lists its
    // capabilities.
    let command = format!(
        "cat > /dev/null; cat /proc/self/status > {0}.new; mv {0}.new {0}",
        status_file.display()
    );
    let with_program = |config: &mut Value| {
        config["outputs"]["program"] = json!({ "enabled": true, "command": command })
    };
    let test = "output_program_has_the_initial_privileges";
    let Some(setup) = Setup::with_config(test, with_program) else {
        return;
    };

    // The agent itself has dropped its privileges.
    assert!(
        capabilities(setup.pid())
            .iter()
            .all(|[permitted, effective, _]| (*permitted, *effective)
                == (RETAINED_CAPABILITIES, RETAINED_CAPABILITIES))
    );

    // The signal triggers an alert, which runs the program. The program must have the same
    // capabilities as this test, which started the agent.
    setup.run_shell("kill -STOP $AGENT; kill -CONT $AGENT");
    let status = wait_for("the program to run", ALERT_TIMEOUT, || {
        std::fs::read_to_string(&status_file).ok()
    })
    .unwrap();
    let own_status = std::fs::read_to_string("/proc/self/status").unwrap();
    let effective = |status: &str| {
        status
            .lines()
            .find(|line| line.starts_with("CapEff:"))
            .map(str::to_owned)
    };
    assert_eq!(effective(&status), effective(&own_status));
}

/// Each entry is (Python expression that must fail, expected rule, expected substring of the
/// alert).
const DENIED_ACCESSES: &[(&str, &str, &str)] = &[
    ("os.kill(agent, 9)", SIGNAL_RULE, "sent SIGKILL"),
    (
        "call(TGKILL, agent, agent, 19)",
        SIGNAL_RULE,
        "sent SIGSTOP",
    ),
    (
        "call(424, os.pidfd_open(agent), 15, 0, 0)",
        SIGNAL_RULE,
        "sent SIGTERM",
    ),
    (
        "call(PTRACE, 0x4206, agent, 0, 0)",
        PROCESS_ACCESS_RULE,
        "attached a debugger",
    ),
    (
        "open(f'/proc/{agent}/mem', 'rb')",
        PROCESS_ACCESS_RULE,
        "a debugging file",
    ),
    (
        "call(438, os.pidfd_open(agent), 2, 0)",
        PROCESS_ACCESS_RULE,
        "copied the agent's file descriptor",
    ),
    (
        "max(call(BPF, 14, words(id), 128) for id in ids('map_id'))",
        BPF_ACCESS_RULE,
        "opened the agent's BPF map",
    ),
    (
        "max(call(BPF, 30, words(id), 128) for id in ids('link_id'))",
        BPF_ACCESS_RULE,
        "opened the agent's BPF link",
    ),
    ("open('rule.yaml', 'a')", FILES_MODIFIED, "rule.yaml"),
    ("os.truncate('rule.yaml', 0)", FILES_MODIFIED, "rule.yaml"),
    ("os.link('rule.yaml', 'link')", FILES_MODIFIED, "rule.yaml"),
    (
        "os.rename('other', 'agent/agent.yaml')",
        FILES_MODIFIED,
        "agent.yaml",
    ),
    (
        "os.remove('agent/agent.yaml')",
        FILES_MODIFIED,
        "agent.yaml",
    ),
    (
        "os.rename('agent/spool', 'agent/moved')",
        FILES_MODIFIED,
        "spool",
    ),
    ("os.rmdir('agent/spool')", FILES_MODIFIED, "spool"),
    ("open('agent/spool/new', 'w')", FILES_MODIFIED, "spool"),
    (
        "open([f'{root}/{name}' for root, _, files in os.walk('agent/spool') for name in files][-1], 'a')",
        FILES_MODIFIED,
        "spool",
    ),
];

/// With `self_protection.enforce`, the kernel blocks attacks on the agent.
#[test]
fn enforcement_denies_accesses_except_by_the_parent() {
    let test = "enforcement_denies_accesses_except_by_the_parent";
    let enforce = |config: &mut Value| config["self_protection"] = json!({ "enforce": true });
    let Some(mut setup) = Setup::with_config(test, enforce) else {
        return;
    };

    // Without BPF LSM, the agent can't enforce anything but must still report attempts to access
    // it. `TIERCEL_TEST_BPF_LSM` means that the kernel is known to support BPF LSM, so enforcement
    // is required.
    if setup
        .agent
        .metrics()
        .unwrap()
        .contains("tiercel_agent_self_protection_enforced 0")
    {
        assert!(
            std::env::var_os("TIERCEL_TEST_BPF_LSM").is_none(),
            "{}",
            setup.agent.daemon().log_tail()
        );
        setup.run_python("open(f'/proc/{agent}/mem', 'rb')");
        setup.wait_for_alert(PROCESS_ACCESS_RULE, "mem for reading.");
        return skip(
            test,
            "this kernel doesn't support BPF LSM; run this test with `make test-kernels \
             SCENARIOS=rust-tests`",
        );
    }

    // Harmless operations still work: writing another file, reading the rules, and sending signal 0
    // or SIGHUP.
    let chdir = format!("os.chdir('{}')", setup.scratch.join("").display());
    setup.run_python(&format!(
        "{chdir}; open('other', 'w'); open('rule.yaml'); os.kill(agent, 0); os.kill(agent, 1)"
    ));

    // The rule file is not writable. The Debian package uses the same check to detect enforcement.
    setup.run_shell(&format!(
        "[ ! -w {} ]",
        setup.scratch.join("rule.yaml").display()
    ));

    // Each attack must return -1 or raise `PermissionError`, and its alert must state that the
    // kernel denied it.
    for (access, rule, text) in DENIED_ACCESSES {
        let attacker = setup.run_python(&format!(
            "{chdir}\ntry: assert {access} == -1\nexcept PermissionError: pass"
        ));
        let by_attacker = |alert: &Value| alert["output_fields"]["proc.pid"] == attacker;
        let alert = wait_for(access, ALERT_TIMEOUT, || {
            setup.internal_alerts().into_iter().find(by_attacker)
        })
        .unwrap();
        let output = alert["output"].as_str().unwrap();
        assert!(
            alert["rule"] == *rule
                && output.contains(text)
                && output.contains("(denied by the kernel)"),
            "{alert}"
        );
    }

    // As the agent's parent, this test is allowed to stop it. Once the agent has stopped, its files
    // are no longer protected.
    setup.agent.terminate().unwrap();
    setup.run_shell(&format!("rm {}", setup.scratch.join("rule.yaml").display()));
}
