//! Daemon tests: startup, status, reload and shutdown. They need root to load BPF programs and are
//! skipped without it. Each agent monitors only the processes its test started.

#![expect(
    clippy::unwrap_used,
    reason = "tests should panic on the first failure"
)]

mod containers;
mod correlations;
mod dns;
mod falco;
mod hashes;
mod host;
mod hung_mount;
mod nested;
mod outputs;
mod programs;
mod progress;
mod rules;
mod scan;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use serde_json::Value;
use tiercel_certs::{Ca, Request, Validity};
use tiercel_ports::free_address;
use tiercel_tls::Role;

/// The rule that every test agent loads.
const SHADOW_RULE: &str = r#"
- rule: Shadow read
  desc: test
  condition: evt.type in (open, openat, openat2) and evt.is_open_read = true and fd.name = /etc/shadow
  output: Shadow read | file=%fd.name user=%user.name program=%proc.name command=%proc.cmdline parent=%proc.pname gparent=%proc.aname[2] loginuid=%user.loginuid
  priority: WARNING
  tags: [host, T1003.008]
"#;

const NO_EXTRA_CONFIG: &str = "";
const NO_COMMANDS: &str = "";

/// Returns a timeout long enough for a busy machine, scaled up under emulation.
fn timeout() -> Duration {
    Duration::from_secs(
        30 * std::env::var("TIERCEL_TEST_SLOWDOWN").map_or(1, |factor| factor.parse().unwrap()),
    )
}

/// Where an agent runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deployment {
    Host,
    /// In a container with the same mounts as Falco's DaemonSet.
    Pod,
    /// In our Helm chart's container, started by the `TIERCEL_TEST_AGENT` script.
    Chart,
}

/// An agent process that is killed on drop.
struct Agent {
    process: Child,
    dir: tempfile::TempDir,
    port: u16,
    deployment: Deployment,
}

impl Drop for Agent {
    fn drop(&mut self) {
        if self.process.try_wait().is_ok_and(|status| status.is_none()) {
            self.signal(nix::sys::signal::Signal::SIGKILL);
            self.process.wait().unwrap();
        }
    }
}

impl Agent {
    /// Starts an agent that monitors one process tree and writes alerts to a file. Returns when it
    /// is ready.
    fn start(process_tree: u32) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), process_tree, "")
    }

    /// Starts an agent with extra configuration in an existing directory.
    fn start_in(dir: tempfile::TempDir, process_tree: u32, extra_config: &str) -> Self {
        let agent = Self::launch(
            deployments()[0],
            dir,
            process_tree,
            extra_config,
            NO_COMMANDS,
        );
        agent.wait("the agent is ready", || {
            agent.get("/readyz").starts_with("HTTP/1.1 200")
        });
        agent
    }

    /// Starts an agent that monitors `process_tree` and waits until it is capturing. `extra_config`
    /// is appended to `agent.yaml`. The shell `commands` run first, in the agent's directory and
    /// mount namespace.
    fn launch(
        deployment: Deployment,
        dir: tempfile::TempDir,
        process_tree: u32,
        extra_config: &str,
        commands: &str,
    ) -> Self {
        let port = free_address().unwrap().port();
        fs::create_dir_all(dir.path().join("rules.d")).unwrap();
        fs::write(dir.path().join("rules.d/shadow.yaml"), SHADOW_RULE).unwrap();
        let root = dir.path().display();
        let config = format!(
            "rules: {{builtin: false, files: [{root}/rules.d]}}\n\
             capture: {{ring_buffer_size: 1MiB, scope: {{process_tree: {process_tree}}}}}\n\
             outputs: {{file: {{enabled: true, path: {root}/alerts.jsonl}}}}\n\
             webserver: {{listen: 127.0.0.1:{port}}}\n\
             {extra_config}"
        );
        fs::write(dir.path().join("agent.yaml"), config).unwrap();
        let log = fs::File::create(dir.path().join("agent.log")).unwrap();

        // The container setup script receives the agent's command line in `$@`. For the Helm chart,
        // the setup script replaces the agent binary in that command line with
        // `$TIERCEL_TEST_AGENT`.
        let (namespaces, container) = match deployment {
            Deployment::Host => ("--mount", ""),
            Deployment::Pod => ("--mount --pid --kill-child", include_str!("pod.sh")),
            Deployment::Chart => ("--mount", r#"shift; set -- "$TIERCEL_TEST_AGENT" "$@""#),
        };

        // Run the setup scripts in the new namespaces, then exec the agent. The second `sh` is just
        // `$0`.
        let process = Command::new("unshare")
            .args(namespaces.split(' '))
            .args([
                "sh",
                "-ec",
                &format!("{commands}\n{container}\nexec \"$@\""),
                "sh",
            ])
            .args([
                env!("CARGO_BIN_EXE_tiercel-agent"),
                "run",
                "--config",
                &format!("{root}/agent.yaml"),
            ])
            .current_dir(&dir)
            .env_remove("RUST_LOG")
            .stdout(fs::File::create(dir.path().join("stdout")).unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let agent = Self {
            process,
            dir,
            port,
            deployment,
        };
        agent.wait("the agent has started", || {
            agent.read("agent.log").contains("agent started")
        });
        agent
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn alerts(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.path("alerts.jsonl")).unwrap_or_default();
        // Skip an incomplete last line: the agent may still be writing it.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        lines
            .map(|line| serde_json::from_str(line).expect("every line should be valid JSON"))
            .collect()
    }

    fn alerts_for(&self, rule: &str) -> Vec<Value> {
        self.alerts()
            .into_iter()
            .filter(|alert| alert["rule"] == rule)
            .collect()
    }

    fn get(&self, path: &str) -> String {
        let mut response = String::new();
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.port)) else {
            return response;
        };
        stream.set_read_timeout(Some(timeout())).unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        if stream.write_all(request.as_bytes()).is_ok()
            && let Err(error) = stream.read_to_string(&mut response)
        {
            let has_timed_out = error.kind() == std::io::ErrorKind::WouldBlock;
            assert!(!has_timed_out, "the agent didn't answer GET {path}");
            response.clear();
        }
        response
    }

    /// Returns the value of a metric without labels, or 0 if it is missing.
    fn metric(&self, name: &str) -> u64 {
        let body = self.get("/metrics");
        let line = body
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.map_or(0, |value| value.parse().unwrap())
    }

    #[track_caller]
    fn wait(&self, description: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + timeout();
        while !condition() {
            let log = || fs::read_to_string(self.path("agent.log")).unwrap_or_default();
            assert!(
                Instant::now() < deadline,
                "timed out waiting for: {description}; agent log:\n{}",
                log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits for a rule's nth alert, counting from 1, and returns it.
    #[track_caller]
    fn nth_alert(&self, rule: &str, number: usize) -> Value {
        self.wait(&format!("alert {number} of `{rule}`"), || {
            self.alerts_for(rule).len() >= number
        });
        self.alerts_for(rule).swap_remove(number - 1)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn pid(&self) -> nix::unistd::Pid {
        let launcher_pid = child_pid(&self.process);
        if self.deployment == Deployment::Host {
            return launcher_pid;
        }
        let mut processes = procfs::process::all_processes()
            .unwrap()
            .filter_map(|process| process.ok()?.stat().ok());
        let child = processes.find(|process| process.ppid == launcher_pid.as_raw());
        child.map_or(launcher_pid, |child| nix::unistd::Pid::from_raw(child.pid))
    }

    fn signal(&self, signal: nix::sys::signal::Signal) {
        nix::sys::signal::kill(self.pid(), signal).unwrap();
    }

    /// Stops the agent with SIGTERM. Returns its exit status and its directory.
    fn stop(mut self) -> (std::process::ExitStatus, tempfile::TempDir) {
        self.signal(nix::sys::signal::Signal::SIGTERM);
        let status = self.process.wait().unwrap();
        let dir = std::mem::replace(&mut self.dir, tempfile::tempdir().unwrap());
        (status, dir)
    }
}

/// The shell at the root of the monitored process tree.
struct Shell {
    process: Child,
}

impl Shell {
    fn start() -> Self {
        let process = Command::new("sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self { process }
    }

    /// Runs commands and waits for them to finish.
    fn run(&mut self, commands: &str) {
        let input = self.process.stdin.as_mut().unwrap();
        writeln!(input, "{commands}\necho done").unwrap();
        let mut line = String::new();
        BufReader::with_capacity(1, self.process.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "done\n");
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        self.process.wait().unwrap();
    }
}

fn agent_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tiercel-agent"));
    command.args(arguments).env_remove("RUST_LOG");
    command
}

fn child_pid(process: &Child) -> nix::unistd::Pid {
    nix::unistd::Pid::from_raw(process.id().try_into().unwrap())
}

/// Creates a CA and an agent certificate, and returns the matching `tls` setting.
fn issue_identity(dir: &Path) -> String {
    let now = SystemTime::now();
    let authority = Ca::create("test", Validity::days(now, 1)).unwrap();
    let ca = authority.save(dir).unwrap();
    let request = Request {
        role: Role::Agent,
        name: "web-1".to_owned(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        validity: Validity::days(now, 1),
    };
    let pair = authority
        .issue(&request)
        .unwrap()
        .save(dir, Role::Agent, "web-1")
        .unwrap();
    let (ca, certificate, key) = (
        ca.certificate.display(),
        pair.certificate.display(),
        pair.key.display(),
    );
    format!("tls: {{ca_file: {ca}, cert_file: {certificate}, key_file: {key}}}")
}

/// Returns the deployments to test, or none if the test is skipped.
fn deployments() -> Vec<Deployment> {
    match std::env::var_os("TIERCEL_TEST_AGENT") {
        _ if !can_capture() => Vec::new(),
        Some(_) => vec![Deployment::Chart],
        None => vec![Deployment::Host, Deployment::Pod],
    }
}

/// Returns whether BPF programs can be loaded, and reports the test as skipped if not.
fn can_capture() -> bool {
    let is_supported =
        nix::unistd::geteuid().is_root() && Path::new("/sys/kernel/btf/vmlinux").exists();
    if !is_supported {
        tiercel_skip::skip("needs root and a kernel with BTF");
    }
    is_supported
}

#[test]
fn alert_contains_the_process_and_its_ancestors() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::start(shell.process.id());
    shell.run("cat /etc/shadow >/dev/null");
    agent.wait("the alert is written", || {
        !agent.alerts_for("Shadow read").is_empty()
    });
    let alert = &agent.alerts_for("Shadow read")[0];
    let fields = &alert["output_fields"];
    assert_eq!(fields["user.name"], "root");
    assert_eq!(fields["proc.name"], "cat");
    assert_eq!(fields["proc.cmdline"], "cat /etc/shadow");
    assert_eq!(fields["fd.name"], "/etc/shadow");
    assert_eq!(fields["proc.pname"], "sh");
    assert!(
        fields["proc.aname[2]"].is_string(),
        "the test process should be the grandparent: {alert}"
    );
    assert_eq!(alert["priority"], "Warning");
    assert_eq!(alert["source"], "syscall");

    // Every received event is counted as evaluated, out of scope, or used only to update state.
    agent.wait("the counters add up", || {
        let received = agent.metric("tiercel_agent_events_received_total");
        let evaluated = agent.metric("tiercel_agent_events_evaluated_total");
        let not_evaluated = agent.metric("tiercel_agent_events_out_of_scope_total")
            + agent.metric("tiercel_agent_events_state_only_total");
        evaluated > 0 && received == evaluated + not_evaluated
    });

    // Falco's metric uses a numeric priority and one label per tag.
    let metrics = agent.get("/metrics");
    assert!(metrics.contains("falcosecurity_falco_rules_matches_total{rule_name=\"Shadow read\",priority=\"4\",source=\"syscall\",tag_T1003_008=\"true\",tag_host=\"true\"} 1"), "{metrics}");

    let (status, _dir) = agent.stop();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn agent_is_not_dumpable() {
    if !can_capture() {
        return;
    }
    let shell = Shell::start();

    // Run the agent with GID 1. As a control, run `stat` the same way and save the group that owns
    // its `/proc/PID/mem`.
    let other_group = r#"
        in_group='setpriv --regid 1 --clear-groups'
        $in_group stat -c %g /proc/self/mem >dumpable
        set -- $in_group "$@" "#;
    let agent = Agent::launch(
        Deployment::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_EXTRA_CONFIG,
        other_group,
    );

    // Files in `/proc/PID` are owned by the process's group if it is dumpable, and by GID 0
    // otherwise.
    assert_eq!(agent.read("dumpable"), "1\n");
    assert_eq!(
        fs::metadata(format!("/proc/{}/mem", agent.pid()))
            .unwrap()
            .gid(),
        0
    );
}

/// Fakes the cgroup's swap setting by mounting a tmpfs over `/sys/fs/cgroup`.
#[test]
fn memory_is_locked_on_machines_with_swap_space() {
    const SWAP_FORBIDDEN: &str =
        "mount -t tmpfs none /sys/fs/cgroup; echo 0 >/sys/fs/cgroup/memory.swap.max";
    const SWAP_ALLOWED: &str = "mount -t tmpfs none /sys/fs/cgroup";
    const LOW_MEMLOCK_LIMIT: &str =
        r#"ulimit -l 64; set -- setpriv --bounding-set -sys_resource "$@""#;
    if !can_capture() {
        return;
    }
    let shell = Shell::start();

    // Start an agent with a fake `/proc/meminfo` and check whether it locked its memory.
    let lock_state = |swap_kb: u32, commands: &str| {
        let swap = format!("sed 's/^SwapTotal:.*/SwapTotal: {swap_kb} kB/' /proc/meminfo >meminfo");
        let commands = format!("{swap}; mount --bind meminfo /proc/meminfo; {commands}");
        let agent = Agent::launch(
            Deployment::Host,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_EXTRA_CONFIG,
            &commands,
        );
        let locked_kb = procfs::process::Process::new(agent.pid().as_raw())
            .unwrap()
            .status()
            .unwrap()
            .vmlck
            .unwrap();
        let has_logged_limit = agent
            .read("agent.log")
            .contains("RLIMIT_MEMLOCK is not unlimited");
        match (locked_kb, has_logged_limit) {
            (0, false) => "not needed",
            (0, true) => "limited",
            _ => "locked",
        }
    };

    // The agent locks its memory only if its cgroup can swap and it can raise RLIMIT_MEMLOCK.
    let can_raise_limit = Command::new("sh")
        .args(["-c", "ulimit -l unlimited"])
        .status()
        .unwrap()
        .success();
    assert_eq!(
        lock_state(1024, SWAP_ALLOWED),
        if can_raise_limit { "locked" } else { "limited" }
    );
    assert_eq!(lock_state(0, SWAP_ALLOWED), "not needed");
    assert_eq!(lock_state(1024, SWAP_FORBIDDEN), "not needed");
    assert_eq!(
        lock_state(1024, &format!("{SWAP_ALLOWED}; {LOW_MEMLOCK_LIMIT}")),
        "limited"
    );
}

#[test]
fn events_before_sigterm_are_evaluated() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::start(shell.process.id());
    shell.run("for i in 1 2 3 4 5 6 7 8 9 10; do cat /etc/shadow >/dev/null; done");
    let (status, dir) = agent.stop();
    assert_eq!(status.code(), Some(0));
    let text = fs::read_to_string(dir.path().join("alerts.jsonl")).unwrap();
    assert_eq!(
        text.lines()
            .filter(|line| line.contains("\"Shadow read\""))
            .count(),
        10,
        "{text}"
    );
}

#[test]
fn valid_rules_are_reloaded_and_invalid_ones_are_not() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::start(shell.process.id());

    // A valid change takes effect without a signal.
    fs::write(
        agent.path("rules.d/shadow.yaml"),
        SHADOW_RULE.replace("Shadow read", "Shadow read, renamed"),
    )
    .unwrap();
    agent.wait("the rules are reloaded", || {
        agent
            .get("/metrics")
            .contains("tiercel_agent_rule_reloads_total{result=\"loaded\"} 1")
    });
    shell.run("cat /etc/shadow >/dev/null");
    agent.wait("the new rule matches", || {
        !agent.alerts_for("Shadow read, renamed").is_empty()
    });
    let alert = &agent.alerts_for("Shadow read, renamed")[0];
    assert_eq!(
        alert["output_fields"]["proc.pname"], "sh",
        "the process table should survive a reload: {alert}"
    );

    // Earlier versions of a file don't accumulate in the metrics.
    let metrics = agent.get("/metrics");
    let versions = metrics.matches("shadow.yaml\",sha256=").count();
    assert_eq!(versions, 1, "{metrics}");

    // An invalid change is reported, and the previous rules stay active.
    fs::write(
        agent.path("rules.d/shadow.yaml"),
        "- rule: broken\n  condition: evt.type = \n",
    )
    .unwrap();
    agent.wait("the failure is reported", || {
        !agent
            .alerts_for("Tiercel internal: rules reload failed")
            .is_empty()
    });
    let failure = &agent.alerts_for("Tiercel internal: rules reload failed")[0];
    assert_eq!(failure["priority"], "Critical");
    assert_eq!(failure["source"], "internal");
    shell.run("cat /etc/shadow >/dev/null");
    agent.wait("the previous rules are active", || {
        agent.alerts_for("Shadow read, renamed").len() == 2
    });

    // SIGHUP retries the invalid file and logs which configuration keys changed.
    let config = fs::read_to_string(agent.path("agent.yaml")).unwrap();
    fs::write(agent.path("agent.yaml"), config.replace("1MiB", "2MiB")).unwrap();
    agent.signal(nix::sys::signal::Signal::SIGHUP);
    agent.wait("SIGHUP reloads the rules", || {
        agent
            .alerts_for("Tiercel internal: rules reload failed")
            .len()
            >= 2
    });
    let log = || fs::read_to_string(agent.path("agent.log")).unwrap();
    agent.wait("changed keys are logged", || {
        log().contains("changed=\"capture.ring_buffer_size\"")
    });
    let (status, _dir) = agent.stop();
    assert_eq!(status.code(), Some(0));
}

/// An attacker can make the kernel kill the agent by lowering the agent's CPU time limit.
#[test]
fn reports_cpu_limit_kill_after_restart() {
    const PERSIST_STATE: &str = "export STATE_DIRECTORY=$PWD";
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let mut agent = Agent::launch(
        Deployment::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_EXTRA_CONFIG,
        PERSIST_STATE,
    );

    // Set the limit 8 seconds above current usage. The agent reports the change and records it in
    // its run marker (`running`).
    let stat = procfs::process::Process::new_with_root(format!("/proc/{}", agent.pid()).into())
        .unwrap()
        .stat()
        .unwrap();
    let limit = (stat.utime + stat.stime) / procfs::ticks_per_second() + 8;
    shell.run(&format!("prlimit --pid {} --cpu={limit}", agent.pid()));
    let alert = agent.nth_alert("Tiercel internal: agent process accessed", 1);
    let fields = &alert["output_fields"];
    assert_eq!(
        (&fields["limit"], &fields["proc.name"]),
        (&"RLIMIT_CPU".into(), &"prlimit".into()),
        "{alert}"
    );
    agent.wait("the limit is recorded", || {
        agent
            .read("running")
            .contains(&format!("\"cpu_seconds_max\":{limit}"))
    });

    // Drop the limit to 0 to kill the agent now instead of waiting.
    shell.run(&format!("prlimit --pid {} --cpu=0", agent.pid()));
    agent.wait("the kernel kills the agent", || {
        agent.get("/metrics").is_empty()
    });
    agent.process.wait().unwrap();

    // After a restart, the monitoring gap alert names the limit as the probable cause.
    let dir = std::mem::replace(&mut agent.dir, tempfile::tempdir().unwrap());
    let agent = Agent::launch(
        Deployment::Host,
        dir,
        shell.process.id(),
        NO_EXTRA_CONFIG,
        PERSIST_STATE,
    );
    let alert = agent.nth_alert("Tiercel internal: monitoring gap", 1);
    assert!(
        alert["output"]
            .as_str()
            .unwrap()
            .contains("its CPU time limit of"),
        "{alert}"
    );
    agent.stop();
}

#[test]
fn unacked_alerts_survive_a_restart() {
    if !can_capture() {
        return;
    }

    // Nothing is listening on the aggregator address, so the two alerts are never acked.
    let dir = tempfile::tempdir().unwrap();
    let identity = issue_identity(dir.path());
    let root = dir.path().display();
    let unreachable = free_address().unwrap();
    let extra_config = format!(
        "uplink: {{aggregators: ['{unreachable}'], {identity}, spool: {{directory: {root}/spool}}}}"
    );
    let mut shell = Shell::start();
    let agent = Agent::start_in(dir, shell.process.id(), &extra_config);
    shell.run("cat /etc/shadow >/dev/null; cat /etc/shadow >/dev/null");
    agent.wait("both alerts are spooled", || {
        agent.metric("tiercel_agent_alerts_spooled_total") == 2
    });
    assert_eq!(agent.metric("tiercel_agent_alerts_total"), 2);
    assert_eq!(agent.metric("tiercel_agent_spool_alerts_pending"), 2);
    agent.wait("the failed connection is reported", || {
        agent.get("/readyz").contains("not connected (")
    });
    let (status, dir) = agent.stop();
    assert_eq!(status.code(), Some(0));

    let agent = Agent::start_in(dir, shell.process.id(), &extra_config);
    // The third alert is for the SIGTERM that stopped the agent.
    agent.wait("the alerts are recovered", || {
        agent.metric("tiercel_agent_spool_alerts_recovered_total") == 3
    });
    let (status, _dir) = agent.stop();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn replay_is_deterministic() {
    if !can_capture() {
        return;
    }

    // Record two reads of `/etc/shadow`, the second through `/proc/self/root`.
    let dir = tempfile::tempdir().unwrap();
    let recording = dir.path().join("shadow.tcap");
    let rules = dir.path().join("rules.yaml");
    fs::write(&rules, SHADOW_RULE).unwrap();
    let mut shell = Shell::start();
    let tree = shell.process.id().to_string();
    let mut recorder = agent_command(&["record", "--scope-process-tree", &tree])
        .arg(&recording)
        .spawn()
        .unwrap();
    // The file appears once the hooks are attached.
    let deadline = Instant::now() + timeout();
    while fs::metadata(&recording).is_err() {
        assert!(
            Instant::now() < deadline,
            "timed out waiting for the recorder to start"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    shell.run("cat /etc/shadow >/dev/null; (cat /proc/self/root/etc/shadow) >/dev/null");
    nix::sys::signal::kill(child_pid(&recorder), nix::sys::signal::Signal::SIGINT).unwrap();
    assert!(recorder.wait().unwrap().success());

    // A replay finds both reads, and a second replay has the same output.
    let replay = || {
        let output = agent_command(&["replay", "--output", "json"])
            .arg(&recording)
            .arg("--rules")
            .arg(&rules)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    };
    let first = replay();
    assert_eq!(
        first
            .lines()
            .filter(|line| line.contains("\"fd.name\":\"/etc/shadow\""))
            .count(),
        2,
        "{first}"
    );
    assert_eq!(replay(), first);

    // A recording with one flipped bit is rejected. The last byte is always part of a payload.
    let corrupt = dir.path().join("corrupt.tcap");
    let mut bytes = fs::read(&recording).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&corrupt, bytes).unwrap();
    let output = agent_command(&["replay"]).arg(&corrupt).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("checksum mismatch at byte"),
        "{output:?}"
    );
}

/// The capture is generated by `dev/record.sh`.
#[test]
fn stored_capture_produces_expected_alerts() {
    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/support/shadow.tcap");
    let output = agent_command(&["replay", "--output", "json"])
        .arg(recording)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let alerts = String::from_utf8(output.stdout).unwrap();
    assert_eq!(
        alerts
            .lines()
            .filter(|line| line.contains("\"fd.name\":\"/etc/shadow\""))
            .count(),
        2,
        "{alerts}"
    );
}

#[test]
fn all_configuration_errors_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("agent.yaml");
    fs::write(&config, "rules: {matching: frist}\nwebservr: {}\n").unwrap();
    for command in ["run", "check"] {
        let output = agent_command(&[command, "--config"])
            .arg(&config)
            .output()
            .unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(
            text.contains("expected `first` or `all`, found `frist`")
                && text.contains("agent.yaml:1:19"),
            "{text}"
        );
        assert!(
            text.contains("unknown key `webservr`") && text.contains("did you mean `webserver`?"),
            "{text}"
        );
    }
}

#[test]
fn check_and_doctor_warn_about_suspicious_overrides() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("agent.yaml");
    fs::write(
        &config,
        "rules: {overrides: [{disable: {rule: '*'}}, {enable: {tag: absent}}]}",
    )
    .unwrap();
    for command in ["check", "doctor"] {
        let output = agent_command(&[command, "--config"])
            .arg(&config)
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(
            text.contains("no rules are enabled") && text.contains("no rule has the tag `absent`"),
            "{text}"
        );
    }
}

/// Kernels with backported BPF features, such as RHEL 8's, report an old version, so `doctor` can't
/// rely on the version number.
#[test]
fn doctor_probes_kernel_regardless_of_version() {
    if !can_capture() {
        return;
    }

    let output = Command::new("setarch")
        .args(["--uname-2.6", env!("CARGO_BIN_EXE_tiercel-agent"), "doctor"])
        .output()
        .unwrap();

    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    assert!(
        text.contains(" 2.6.") && text.contains("a test event from the kernel reached detection"),
        "{text}"
    );
}

#[test]
fn unknown_command_exits_with_2() {
    let output = agent_command(&["dance"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
}
