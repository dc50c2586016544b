//! Self-protection: accesses to the agent trigger alerts that name the process, independent of
//! rules. Benign accesses do not.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use tiercel_tests::attacks::agent::{self as attacks, ACCESSED, BPF, SIGNAL};
use tiercel_tests::harness::{
    Agent, AgentSetup, Pki, Scratch, free_address, missing_kernel_support, run_bounded, skip,
    wait_for,
};
use tiercel_tls::Role;

const ATTACK_LIMIT: Duration = Duration::from_secs(30);
const ALERT_LIMIT: Duration = Duration::from_secs(20);

const FILES: &str = "Tiercel internal: agent files modified";
const GAP: &str = "Tiercel internal: monitoring gap";

/// CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH, CAP_SYS_PTRACE, CAP_PERFMON, CAP_BPF.
const KEPT: u64 = 1 << 1 | 1 << 2 | 1 << 19 | 1 << 38 | 1 << 39;

/// A rule that never matches, because these alerts do not come from rules.
const RULE: &str = "
- rule: Nothing
  desc: Never matches.
  condition: evt.type = procexit and proc.name = no-such-program
  output: nothing
  priority: DEBUG
";

/// A rule that needs system calls and io_uring requests.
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

    /// Starts an agent without a journal, so that its rules alone decide whether it captures system
    /// calls. With a journal, the agent always captures some system calls.
    fn without_journal(test: &str) -> Option<Self> {
        Self::with_config(test, |config| {
            config["journal"] = json!({ "enabled": false })
        })
    }

    /// Starts an agent with changes to its configuration.
    fn with_config(test: &str, change: impl FnOnce(&mut Value)) -> Option<Self> {
        if let Some(why) = missing_kernel_support() {
            skip(test, &why);
            return None;
        }
        let scratch = Scratch::new("self-protection").unwrap();
        let rules = vec![scratch.write("rule.yaml", RULE).unwrap()];
        let scope = json!({ "process_tree": std::process::id() });
        // Nothing listens here; only the spool is needed.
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
        let agent = Agent::start_with(&scratch.join("agent"), &setup, change).unwrap();
        Some(Self { agent, scratch })
    }

    /// Waits for the alert of a rule that contains this text.
    fn wait_for_alert(&self, rule: &str, text: &str) -> Value {
        let alert = wait_for(&format!("the alert `{text}`"), ALERT_LIMIT, || {
            let matches = |alert: &Value| {
                alert["rule"] == rule && alert["output"].as_str().unwrap().contains(text)
            };
            self.agent.alerts().into_iter().find(matches)
        });
        let alert = alert.unwrap_or_else(|error| panic!("{error}: {:#?}", self.agent.alerts()));
        println!("{}", alert["output"]);
        alert
    }

    /// Changes the rules, and waits until the required hooks are attached or detached.
    fn change_rules(&self, rules: &str, need_syscalls: bool) {
        self.scratch.write("rule.yaml", rules).unwrap();
        self.shell("kill -HUP $AGENT");
        let hook = format!(
            "tiercel_agent_hook_state{{hook=\"io_uring_complete\",state=\"tp_btf\"}} {}",
            u8::from(need_syscalls)
        );
        let changed = || self.agent.metrics().ok()?.contains(&hook).then_some(());
        wait_for("the new rules", ALERT_LIMIT, changed).unwrap();
    }

    /// Returns the number of BPF programs of the agent at sys_exit.
    fn sys_exit_programs(&self) -> usize {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fdinfo", self.pid())).unwrap();
        // Descriptors may be closed while they are listed.
        let texts =
            descriptors.filter_map(|entry| std::fs::read_to_string(entry.ok()?.path()).ok());
        texts
            .filter(|text| text.lines().any(|line| line == "tp_name:\tsys_exit"))
            .count()
    }

    fn pid(&self) -> u32 {
        self.agent.daemon().pid()
    }

    fn alerts(&self) -> Vec<Value> {
        let alerts = self.agent.alerts();
        alerts
            .into_iter()
            .filter(|alert| alert["source"] == "internal")
            .collect()
    }

    /// Runs a Python program against the agent; returns its process ID.
    fn python(&self, program: &str) -> u64 {
        attacks::python(&self.agent, program).unwrap()
    }

    fn shell(&self, script: &str) {
        let mut command = Command::new("sh");
        let output = run_bounded(
            command
                .args(["-ec", script])
                .env("AGENT", self.pid().to_string()),
            ATTACK_LIMIT,
        );
        let output = output.unwrap();
        assert!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// `Setup` runs an agent whose only rule never matches, so all alerts come from self-protection.
/// `wait_for_alert` takes a rule and a part of the output, and `$AGENT` is the PID of the agent.
#[test]
fn accesses_to_the_agent_are_reported() {
    let Some(mut setup) = Setup::new("accesses_to_the_agent_are_reported") else {
        return;
    };

    // Python programs attack the agent as root, and no attack may be missed.
    let report = attacks::run(&setup.agent).unwrap();
    println!("{report}");
    assert_eq!(report.missed(), [""; 0]);

    // Some attacks try to hide in a flood of accesses. The agent also reports that these floods
    // have made it drop events.
    setup.wait_for_alert(
        "Tiercel internal: self-protection overloaded",
        "events were dropped",
    );

    // The alerts name the attacking process and its user.
    for alert in report
        .alerts
        .iter()
        .filter(|alert| alert["rule"] == ACCESSED || alert["rule"] == SIGNAL)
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

    // Even the signal that ends the agent is reported.
    setup.shell("kill -TERM $AGENT");
    wait_for("the agent to exit", ALERT_LIMIT, || {
        (!setup.agent.is_running()).then_some(())
    })
    .unwrap();
    let last = setup.wait_for_alert(SIGNAL, "sent SIGTERM to the agent");
    assert_eq!(last["priority"], "Critical");
}

#[test]
fn benign_accesses_trigger_no_alert() {
    let Some(mut setup) = Setup::new("benign_accesses_trigger_no_alert") else {
        return;
    };

    // These accesses are harmless: reads of `/proc`, signals that do not stop the agent, and system
    // calls that do not aim at the agent: Python calls `bpf`, and reads its own memory. `$AGENT` in
    // the shell and `agent` in Python are the PID of the agent. In Python, `call` makes a system
    // call, and `words()` is 128 zero bytes.
    setup.shell("ps -ef > /dev/null; cat /proc/$AGENT/status /proc/$AGENT/environ /proc/$AGENT/maps > /dev/null");
    setup.shell(
        "ls -l /proc/$AGENT/fd /proc/$AGENT/task > /dev/null; kill -0 $AGENT; kill -HUP $AGENT; kill -USR1 $AGENT",
    );
    setup.python("call(BPF, 0, words(), 128); assert call(READ_MEMORY, os.getpid(), None, 0, None, 0, 0) == 0");

    // Opening the agent's memory is an attack. Alerts are in order, so its alert proves that the
    // harmless accesses were processed.
    setup.python("open(f'/proc/{agent}/mem', 'rb')");
    wait_for("the last alert", ALERT_LIMIT, || {
        (!setup.alerts().is_empty()).then_some(())
    })
    .unwrap();

    // The only alerts are about that attack and about the SIGTERM of this test.
    setup.agent.terminate().unwrap();
    let alerts = setup.alerts();
    let outputs: Vec<_> = alerts.iter().map(|alert| &alert["output"]).collect();
    assert_eq!(alerts.len(), 2, "{outputs:#?}");
    assert_eq!(alerts[0]["output_fields"]["file"], "mem");
    // This test is the agent's parent, which may stop the agent. So the SIGTERM is only a notice.
    assert_eq!(
        (&alerts[1]["rule"], &alerts[1]["priority"]),
        (&json!(SIGNAL), &json!("Notice")),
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
    // Alerts arrive in order. If the open caused an alert, it would precede the alert about
    // SIGSTOP.
    setup.python("open(f'/proc/{agent}/mem', 'r+b'); os.kill(agent, 19); os.kill(agent, 18)");
    setup.wait_for_alert(SIGNAL, "sent SIGSTOP");
    let rules: Vec<_> = setup
        .alerts()
        .iter()
        .map(|alert| alert["rule"].clone())
        .collect();
    assert!(rules.iter().all(|rule| rule == SIGNAL), "{rules:?}");
}

#[test]
fn rules_and_self_protection_share_one_sys_exit_program() {
    // An empty file system hides tracefs, so that the agent cannot use a perf event.
    check_shared_program(
        "rules_and_self_protection_share_one_sys_exit_program",
        "tmpfs",
    );
}

#[test]
fn rules_and_self_protection_share_one_perf_event() {
    check_shared_program("rules_and_self_protection_share_one_perf_event", "tracefs");
}

/// Starts an agent that finds `file_system` in the place of tracefs, and counts its programs.
fn check_shared_program(test: &str, file_system: &str) {
    if missing_kernel_support().is_none() {
        mount_privately(file_system, "/sys/kernel/tracing");
    }
    let Some(setup) = Setup::without_journal(test) else {
        return;
    };

    // On a kernel that can preempt the program, the sensor adds three standbys. Such a kernel has
    // the function below.
    let symbols = std::fs::read_to_string("/proc/kallsyms").unwrap();
    let is_preemptible = symbols.contains(" trace_call_bpf_faultable\n");
    let standbys = if is_preemptible { 3 } else { 0 };

    for (rules, need_syscalls) in [(RULE, false), (READ_HOSTS, true), (RULE, false)] {
        setup.change_rules(rules, need_syscalls);
        assert_eq!(
            setup.sys_exit_programs(),
            1 + standbys,
            "each program adds overhead to every system call"
        );
        let attacker = setup.python("open(f'/proc/{agent}/mem', 'rb')");
        let matches = |alert: &Value| {
            alert["rule"] == ACCESSED && alert["output_fields"]["proc.pid"] == attacker
        };
        wait_for("the alert", ALERT_LIMIT, || {
            setup.alerts().iter().any(matches).then_some(())
        })
        .unwrap();
    }
}

/// The agent watches its rule file, its configuration and its spool. It must report each change
/// with the program that made it, and must ignore other files such as `unrelated`.
#[test]
fn changes_to_files_of_the_agent_are_reported() {
    let Some(setup) = Setup::new("changes_to_files_of_the_agent_are_reported") else {
        return;
    };
    let (rules, agent) = (setup.scratch.join("rule.yaml"), setup.scratch.join("agent"));
    let (rules, agent) = (rules.display(), agent.display());

    // Each row has a script, and the program, action, file and priority of the expected alert. The
    // alert must name the program although it exits before the agent can read `/proc`.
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
        setup.shell(&script);
        let alert = setup.wait_for_alert(FILES, &format!("{action} "));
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

    // The agent records its last signal in a BPF map. Only in a BPF file system does the map
    // outlive the agent.
    if missing_kernel_support().is_none() {
        mount_privately("bpf", "/sys/fs/bpf");
    }
    let Some(mut setup) = Setup::new(TEST) else {
        return;
    };

    // `$AGENT` is the PID of the agent. A killed agent cannot report anything, so its next run
    // reports the monitoring gap, with the shell that sent the signal.
    setup.shell("kill -KILL $AGENT");
    wait_for("the agent to exit", ALERT_LIMIT, || {
        (!setup.agent.is_running()).then_some(())
    })
    .unwrap();
    setup.agent.restart().unwrap();
    let alert = setup.wait_for_alert(GAP, "sent SIGKILL to the agent");
    assert_eq!(
        (&alert["priority"], &alert["output_fields"]["proc.name"]),
        (&json!("Critical"), &json!("sh"))
    );

    // A clean restart adds no such alert. The alert about SIGSTOP only shows that the new run has
    // written its first alerts.
    setup.agent.terminate().unwrap();
    setup.agent.restart().unwrap();
    setup.shell("kill -STOP $AGENT; kill -CONT $AGENT");
    setup.wait_for_alert(SIGNAL, "sent SIGSTOP");
    let count = setup
        .alerts()
        .iter()
        .filter(|alert| alert["rule"] == GAP)
        .count();
    assert_eq!(count, 1, "a clean shutdown must not be reported");
}

/// Mounts a new file system for this thread and its child processes, in the place of the host's.
fn mount_privately(file_system: &str, path: &str) {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();

    // This fails if the host has not mounted anything here.
    _ = umount2(path, MntFlags::MNT_DETACH);
    mount(
        Some(file_system),
        path,
        Some(file_system),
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

    // The agent starts as root, and then drops all capabilities but those in the mask `KEPT`. In
    // every thread, all three sets (permitted, effective and bounding) must equal that mask.
    let threads = capabilities(setup.pid());
    assert!(
        threads.len() > 3 && threads.iter().all(|sets| *sets == [KEPT; 3]),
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

    // The rule `READ_HOSTS` reports opens of `/etc/hosts`. It needs the io_uring hooks, which the
    // agent must attach with its reduced privileges; `change_rules` waits for that.
    let need_syscalls = true;
    setup.change_rules(READ_HOSTS, need_syscalls);

    // The agent can still describe a process of another user: 65534 is `nobody`.
    setup.shell("cd /tmp; setpriv --reuid 65534 --clear-groups cat /etc/hosts > /dev/null");
    let alert = setup.wait_for_alert("Read hosts", "read");
    let fields = &alert["output_fields"];
    assert_eq!(
        (&fields["user.name"], &fields["proc.cwd"]),
        (&json!("nobody"), &json!("/tmp/")),
        "{alert}"
    );
}

/// The agent passes alerts to a program of the operator. That program must not be restricted by the
/// privileges that the agent has dropped.
#[test]
fn output_program_has_the_initial_privileges() {
    let directory = tempfile::tempdir().unwrap();
    let written = directory.path().join("status");

    // The output program discards the alert, and saves its own status with its capabilities.
    let command = format!(
        "cat > /dev/null; cat /proc/self/status > {0}.new; mv {0}.new {0}",
        written.display()
    );
    let with_program = |config: &mut Value| {
        config["outputs"]["program"] = json!({ "enabled": true, "command": command })
    };
    let test = "output_program_has_the_initial_privileges";
    let Some(setup) = Setup::with_config(test, with_program) else {
        return;
    };

    // The agent itself has dropped its privileges: each thread has only the capabilities `KEPT`.
    assert!(
        capabilities(setup.pid())
            .iter()
            .all(|[permitted, effective, _]| (*permitted, *effective) == (KEPT, KEPT))
    );

    // The signal causes an alert, which starts the program. The program must have the capabilities
    // of this test, which has started the agent.
    setup.shell("kill -STOP $AGENT; kill -CONT $AGENT");
    let status = wait_for("the program to run", ALERT_LIMIT, || {
        std::fs::read_to_string(&written).ok()
    })
    .unwrap();
    let own = std::fs::read_to_string("/proc/self/status").unwrap();
    let effective = |status: &str| {
        status
            .lines()
            .find(|line| line.starts_with("CapEff:"))
            .map(str::to_owned)
    };
    assert_eq!(effective(&status), effective(&own));
}

/// (Python expression that must fail, rule, text in the alert).
const DENIED: &[(&str, &str, &str)] = &[
    ("os.kill(agent, 9)", SIGNAL, "sent SIGKILL"),
    ("call(TGKILL, agent, agent, 19)", SIGNAL, "sent SIGSTOP"),
    (
        "call(424, os.pidfd_open(agent), 15, 0, 0)",
        SIGNAL,
        "sent SIGTERM",
    ),
    (
        "call(PTRACE, 0x4206, agent, 0, 0)",
        ACCESSED,
        "attached a debugger",
    ),
    (
        "open(f'/proc/{agent}/mem', 'rb')",
        ACCESSED,
        "a file for debuggers",
    ),
    (
        "call(438, os.pidfd_open(agent), 2, 0)",
        ACCESSED,
        "copied file descriptor",
    ),
    (
        "max(call(BPF, 14, words(id), 128) for id in ids('map_id'))",
        BPF,
        "opened BPF map",
    ),
    (
        "max(call(BPF, 30, words(id), 128) for id in ids('link_id'))",
        BPF,
        "opened BPF link",
    ),
    ("open('rule.yaml', 'a')", FILES, "rule.yaml"),
    ("os.truncate('rule.yaml', 0)", FILES, "rule.yaml"),
    ("os.link('rule.yaml', 'link')", FILES, "rule.yaml"),
    (
        "os.rename('other', 'agent/agent.yaml')",
        FILES,
        "agent.yaml",
    ),
    ("os.remove('agent/agent.yaml')", FILES, "agent.yaml"),
    ("os.rename('agent/spool', 'agent/moved')", FILES, "spool"),
    ("os.rmdir('agent/spool')", FILES, "spool"),
    ("open('agent/spool/new', 'w')", FILES, "spool"),
    (
        "open([f'{at}/{it}' for at, _, files in os.walk('agent/spool') for it in files][-1], 'a')",
        FILES,
        "spool",
    ),
];

/// With `self_protection.enforce`, the kernel denies attacks on the agent. `setup.python` runs a
/// Python program in which `agent` is the PID of the agent, asserts that it succeeds, and returns
/// the program's PID. `setup.shell` asserts that a shell command succeeds.
#[test]
fn enforcement_denies_accesses_except_by_the_parent() {
    let test = "enforcement_denies_accesses_except_by_the_parent";
    let enforce = |config: &mut Value| config["self_protection"] = json!({ "enforce": true });
    let Some(mut setup) = Setup::with_config(test, enforce) else {
        return;
    };

    // Without BPF LSM, the agent cannot enforce anything, but must still report an access. If
    // `TIERCEL_TEST_BPF_LSM` is set, the kernel is known to have BPF LSM, so that is a failure.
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
        setup.python("open(f'/proc/{agent}/mem', 'rb')");
        setup.wait_for_alert(ACCESSED, "mem for reading.");
        return skip(
            test,
            "this kernel runs no BPF LSM programs; `make test-kernels SCENARIOS=rust-tests` runs the test",
        );
    }

    // Harmless accesses still work: writing another file, reading the rules, signal 0 and SIGHUP.
    let enter = format!("os.chdir('{}')", setup.scratch.join("").display());
    setup.python(&format!(
        "{enter}; open('other', 'w'); open('rule.yaml'); os.kill(agent, 0); os.kill(agent, 1)"
    ));

    // The rule file is not writable. The Debian package uses this test to detect enforcement.
    setup.shell(&format!(
        "[ ! -w {} ]",
        setup.scratch.join("rule.yaml").display()
    ));

    // Each row of `DENIED` has an attack in Python, and the rule and text of its alert. The attack
    // must return -1 or raise `PermissionError`, and the alert must say that the kernel denied it.
    for (access, rule, text) in DENIED {
        let attacker = setup.python(&format!(
            "{enter}\ntry: assert {access} == -1\nexcept PermissionError: pass"
        ));
        let by_attacker = |alert: &Value| alert["output_fields"]["proc.pid"] == attacker;
        let alert = wait_for(access, ALERT_LIMIT, || {
            setup.alerts().into_iter().find(by_attacker)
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

    // This test is the parent, so it may stop the agent. That ends the protection of the files.
    setup.agent.terminate().unwrap();
    setup.shell(&format!("rm {}", setup.scratch.join("rule.yaml").display()));
}
