//! Tests of the daemon: start, status, reload and shutdown. They need root for the BPF programs,
//! and are skipped otherwise. Each agent monitors only processes that the test started.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first failure, and reports that it is skipped"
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

/// The rule of these tests.
const SHADOW_RULE: &str = r#"
- rule: Shadow read
  desc: test
  condition: evt.type in (open, openat, openat2) and evt.is_open_read = true and fd.name = /etc/shadow
  output: Shadow read | file=%fd.name user=%user.name program=%proc.name command=%proc.cmdline parent=%proc.pname gparent=%proc.aname[2] loginuid=%user.loginuid
  priority: WARNING
  tags: [host, T1003.008]
"#;

/// For [`Agent::launch`]: no further lines in `agent.yaml`.
const NO_SETTINGS: &str = "";
/// For [`Agent::launch`]: no shell commands before the agent.
const NO_COMMANDS: &str = "";

/// Returns the time limit for a condition, which is long enough for a loaded machine. On emulated
/// machines, it is multiplied by a slowdown factor.
fn timeout() -> Duration {
    Duration::from_secs(
        30 * std::env::var("TIERCEL_TEST_SLOWDOWN").map_or(1, |factor| factor.parse().unwrap()),
    )
}

/// Where an agent runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Host,
    /// In a container with the mounts of Falco's DaemonSet.
    Pod,
    /// In a container of our Helm chart, which the script in `TIERCEL_TEST_AGENT` starts.
    Chart,
}

/// An agent that is killed when this is dropped.
struct Agent {
    process: Child,
    folder: tempfile::TempDir,
    port: u16,
    place: Place,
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

    /// Starts an agent with additional configuration, in a directory that may contain files.
    fn start_in(folder: tempfile::TempDir, process_tree: u32, more: &str) -> Self {
        let agent = Self::launch(places()[0], folder, process_tree, more, NO_COMMANDS);
        agent.wait("the agent is ready", || {
            agent.get("/readyz").starts_with("HTTP/1.1 200")
        });
        agent
    }

    /// Starts an agent that monitors `process_tree`, and returns when it captures events. `more`
    /// has further lines for `agent.yaml`. The shell `commands` run before the agent, in its
    /// directory and in its new mount namespace.
    fn launch(
        place: Place,
        folder: tempfile::TempDir,
        process_tree: u32,
        more: &str,
        commands: &str,
    ) -> Self {
        let port = free_address().unwrap().port();
        fs::create_dir_all(folder.path().join("rules.d")).unwrap();
        fs::write(folder.path().join("rules.d/shadow.yaml"), SHADOW_RULE).unwrap();
        let shown = folder.path().display();
        let config = format!(
            "rules: {{builtin: false, files: [{shown}/rules.d]}}\n\
             capture: {{ring_buffer_size: 1MiB, scope: {{process_tree: {process_tree}}}}}\n\
             outputs: {{file: {{enabled: true, path: {shown}/alerts.jsonl}}}}\n\
             webserver: {{listen: 127.0.0.1:{port}}}\n\
             {more}"
        );
        fs::write(folder.path().join("agent.yaml"), config).unwrap();
        let log = fs::File::create(folder.path().join("agent.log")).unwrap();

        // `container` has the shell commands that start the agent in a container, if `place` needs
        // one. They get the agent's command line in `$@`. For the Helm chart, the script in
        // `TIERCEL_TEST_AGENT` takes the place of the agent's program.
        let (namespaces, container) = match place {
            Place::Host => ("--mount", ""),
            Place::Pod => ("--mount --pid --kill-child", include_str!("pod.sh")),
            Place::Chart => ("--mount", r#"shift; set -- "$TIERCEL_TEST_AGENT" "$@""#),
        };

        // Within the new namespaces, a shell runs `commands` and `container`, and then executes its
        // arguments, which are the agent's command line. The second `sh` is only the shell's `$0`.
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
                &format!("{shown}/agent.yaml"),
            ])
            .current_dir(&folder)
            .env_remove("RUST_LOG")
            .stdout(fs::File::create(folder.path().join("stdout")).unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let agent = Self {
            process,
            folder,
            port,
            place,
        };
        agent.wait("the agent has started", || {
            agent.read("agent.log").contains("agent has started")
        });
        agent
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn alerts(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.path("alerts.jsonl")).unwrap_or_default();
        // Skip an incomplete last line: the agent may still be writing it.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        lines
            .map(|line| serde_json::from_str(line).expect("every line is whole JSON"))
            .collect()
    }

    fn alerts_of(&self, rule: &str) -> Vec<Value> {
        self.alerts()
            .into_iter()
            .filter(|alert| alert["rule"] == rule)
            .collect()
    }

    fn get(&self, path: &str) -> String {
        let mut answer = String::new();
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.port)) else {
            return answer;
        };
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        if stream.write_all(request.as_bytes()).is_ok()
            && stream.read_to_string(&mut answer).is_err()
        {
            answer.clear();
        }
        answer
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
    fn wait(&self, what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + timeout();
        while !condition() {
            let log = || fs::read_to_string(self.path("agent.log")).unwrap_or_default();
            assert!(
                Instant::now() < deadline,
                "timeout: {what}; log of the agent:\n{}",
                log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until a rule has this number of alerts, and returns the last one of them.
    #[track_caller]
    fn nth_alert(&self, rule: &str, number: usize) -> Value {
        self.wait(&format!("alert {number} of `{rule}`"), || {
            self.alerts_of(rule).len() >= number
        });
        self.alerts_of(rule).swap_remove(number - 1)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn pid(&self) -> nix::unistd::Pid {
        let started = pid_of(&self.process);
        if self.place == Place::Host {
            return started;
        }
        let mut processes = procfs::process::all_processes()
            .unwrap()
            .filter_map(|process| process.ok()?.stat().ok());
        let child = processes.find(|process| process.ppid == started.as_raw());
        child.map_or(started, |child| nix::unistd::Pid::from_raw(child.pid))
    }

    fn signal(&self, signal: nix::sys::signal::Signal) {
        nix::sys::signal::kill(self.pid(), signal).unwrap();
    }

    /// Stops the agent with SIGTERM. Returns its exit status and its directory.
    fn stop(mut self) -> (std::process::ExitStatus, tempfile::TempDir) {
        self.signal(nix::sys::signal::Signal::SIGTERM);
        let status = self.process.wait().unwrap();
        let folder = std::mem::replace(&mut self.folder, tempfile::tempdir().unwrap());
        (status, folder)
    }
}

/// A shell, which is the root of the monitored process tree.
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

    /// Runs commands and waits until they have finished.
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

fn pid_of(process: &Child) -> nix::unistd::Pid {
    nix::unistd::Pid::from_raw(process.id().try_into().unwrap())
}

/// Creates a CA and a certificate of the agent. Returns their configuration.
fn issue_identity(folder: &Path) -> String {
    let now = SystemTime::now();
    let authority = Ca::create("test", Validity::days(now, 1)).unwrap();
    let ca = authority.save(folder).unwrap();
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
        .save(folder, Role::Agent, "web-1")
        .unwrap();
    let (ca, certificate, key) = (
        ca.certificate.display(),
        pair.certificate.display(),
        pair.key.display(),
    );
    format!("tls: {{ca_file: {ca}, cert_file: {certificate}, key_file: {key}}}")
}

/// Returns the places that a test runs in; none if it is skipped.
fn places() -> Vec<Place> {
    match std::env::var_os("TIERCEL_TEST_AGENT") {
        _ if !can_capture() => Vec::new(),
        Some(_) => vec![Place::Chart],
        None => vec![Place::Host, Place::Pod],
    }
}

/// Returns whether BPF programs can be loaded. Otherwise prints that the test is skipped.
fn can_capture() -> bool {
    let able = nix::unistd::geteuid().is_root() && Path::new("/sys/kernel/btf/vmlinux").exists();
    if !able {
        tiercel_skip::skip("needs root and a kernel with BTF");
    }
    able
}

/// This test starts a shell, which runs `cat /etc/shadow`. That triggers the only rule of the
/// agent, `Shadow read`, which has the priority `WARNING` and the tags `host` and `T1003.008`.
#[test]
fn alert_contains_the_process_and_its_ancestors() {
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let agent = Agent::start(shell.process.id());
    shell.run("cat /etc/shadow >/dev/null");
    agent.wait("the alert is written", || {
        !agent.alerts_of("Shadow read").is_empty()
    });
    let alert = &agent.alerts_of("Shadow read")[0];
    let fields = &alert["output_fields"];
    assert_eq!(fields["user.name"], "root");
    assert_eq!(fields["proc.name"], "cat");
    assert_eq!(fields["proc.cmdline"], "cat /etc/shadow");
    assert_eq!(fields["fd.name"], "/etc/shadow");
    assert_eq!(fields["proc.pname"], "sh");
    assert!(
        fields["proc.aname[2]"].is_string(),
        "the test is the grandparent: {alert}"
    );
    assert_eq!(alert["priority"], "Warning");
    assert_eq!(alert["source"], "syscall");

    // Each received event is evaluated, or belongs to a process that is not monitored, or only
    // updates the agent's state.
    agent.wait("the counters add up", || {
        let received = agent.metric("tiercel_agent_events_received_total");
        let evaluated = agent.metric("tiercel_agent_events_evaluated_total");
        let not_evaluated = agent.metric("tiercel_agent_events_out_of_scope_total")
            + agent.metric("tiercel_agent_events_state_only_total");
        evaluated > 0 && received == evaluated + not_evaluated
    });

    // Falco's metric counts the one match. It has the priority as a number, and a label per tag.
    let metrics = agent.get("/metrics");
    assert!(metrics.contains("falcosecurity_falco_rules_matches_total{rule_name=\"Shadow read\",priority=\"4\",source=\"syscall\",tag_T1003_008=\"true\",tag_host=\"true\"} 1"), "{metrics}");

    let (status, _folder) = agent.stop();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn agent_is_not_dumpable() {
    if !can_capture() {
        return;
    }
    let shell = Shell::start();

    // These commands prefix the agent's command line, `$@`, so that the agent runs in group 1. For
    // comparison, `stat` runs in that group too, and saves the group of its own `/proc/PID/mem`.
    let other_group = r#"
        in_group='setpriv --regid 1 --clear-groups'
        $in_group stat -c %g /proc/self/mem >dumpable
        set -- $in_group "$@" "#;
    let agent = Agent::launch(
        Place::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_SETTINGS,
        other_group,
    );

    // The files in `/proc/PID` belong to the process's group while the process is dumpable, and
    // otherwise to group 0. So `stat` is dumpable, and the agent is not.
    assert_eq!(agent.read("dumpable"), "1\n");
    assert_eq!(
        fs::metadata(format!("/proc/{}/mem", agent.pid()))
            .unwrap()
            .gid(),
        0
    );
}

/// The constants are shell commands that run before the agent. The first two hide the real cgroup
/// behind a tmpfs, with and without a ban on swapping. The third lowers the limit for locked
/// memory, and prefixes the agent's command line (`$@`) so that the agent cannot raise that limit.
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

    // Starts an agent that sees this much swap space in a fake `/proc/meminfo`, after further shell
    // commands. Returns whether it has locked its memory, did not need to, or was limited.
    let lock_state = |swap_kb: u32, commands: &str| {
        let swap = format!("sed 's/^SwapTotal:.*/SwapTotal: {swap_kb} kB/' /proc/meminfo >meminfo");
        let commands = format!("{swap}; mount --bind meminfo /proc/meminfo; {commands}");
        let agent = Agent::launch(
            Place::Host,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_SETTINGS,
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
            .contains("RLIMIT_MEMLOCK is limited");
        match (locked_kb, has_logged_limit) {
            (0, false) => "not needed",
            (0, true) => "limited",
            _ => "locked",
        }
    };

    // The agent locks its memory only if its cgroup may use swap space, and if it can raise its
    // limit for locked memory.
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
    let (status, folder) = agent.stop();
    assert_eq!(status.code(), Some(0));
    let text = fs::read_to_string(folder.path().join("alerts.jsonl")).unwrap();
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

    // The agent starts with the rule `Shadow read`, which reports reads of `/etc/shadow`. A valid
    // change of its file, here a new name for the rule, takes effect without a signal.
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
        !agent.alerts_of("Shadow read, renamed").is_empty()
    });
    let alert = &agent.alerts_of("Shadow read, renamed")[0];
    assert_eq!(
        alert["output_fields"]["proc.pname"], "sh",
        "the process table is kept: {alert}"
    );

    // An invalid change is reported, and the previous rules stay active.
    fs::write(
        agent.path("rules.d/shadow.yaml"),
        "- rule: broken\n  condition: evt.type = \n",
    )
    .unwrap();
    agent.wait("the failure is reported", || {
        !agent
            .alerts_of("Tiercel internal: rules reload failed")
            .is_empty()
    });
    let failure = &agent.alerts_of("Tiercel internal: rules reload failed")[0];
    assert_eq!(failure["priority"], "Critical");
    assert_eq!(failure["source"], "internal");
    shell.run("cat /etc/shadow >/dev/null");
    agent.wait("the previous rules are active", || {
        agent.alerts_of("Shadow read, renamed").len() == 2
    });

    // SIGHUP tries the invalid file again, and logs the keys of the configuration that have
    // changed. `1MiB` is the size of the ring buffer.
    let config = fs::read_to_string(agent.path("agent.yaml")).unwrap();
    fs::write(agent.path("agent.yaml"), config.replace("1MiB", "2MiB")).unwrap();
    agent.signal(nix::sys::signal::Signal::SIGHUP);
    agent.wait("SIGHUP reloads the rules", || {
        agent
            .alerts_of("Tiercel internal: rules reload failed")
            .len()
            >= 2
    });
    let log = || fs::read_to_string(agent.path("agent.log")).unwrap();
    agent.wait("changed keys are logged", || {
        log().contains("changed=\"capture.ring_buffer_size\"")
    });
    let (status, _folder) = agent.stop();
    assert_eq!(status.code(), Some(0));
}

/// An attacker can make the kernel kill the agent by giving it a limit of CPU time. The shell
/// command `STATE` lets the agent keep its state in its working directory, where the next agent
/// finds it.
#[test]
fn cpu_limit_that_killed_the_agent_is_reported_after_the_restart() {
    const STATE: &str = "export STATE_DIRECTORY=$PWD";
    if !can_capture() {
        return;
    }
    let mut shell = Shell::start();
    let mut agent = Agent::launch(
        Place::Host,
        tempfile::tempdir().unwrap(),
        shell.process.id(),
        NO_SETTINGS,
        STATE,
    );

    // The agent gets a limit of 8 s more than it has used. It reports the change, and records the
    // limit in its run marker, the file `running`.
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

    // A limit of 0 makes the kernel kill the agent now, so that the test need not use up the limit.
    shell.run(&format!("prlimit --pid {} --cpu=0", agent.pid()));
    agent.wait("the kernel kills the agent", || {
        agent.get("/metrics").is_empty()
    });
    agent.process.wait().unwrap();

    // A new agent in the same directory names the limit as the cause of the gap.
    let folder = std::mem::replace(&mut agent.folder, tempfile::tempdir().unwrap());
    let agent = Agent::launch(Place::Host, folder, shell.process.id(), NO_SETTINGS, STATE);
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

    // The agent has a certificate and a spool, but nothing listens at the address of its
    // aggregator. So the alerts for two reads of `/etc/shadow` are never acked.
    let folder = tempfile::tempdir().unwrap();
    let identity = issue_identity(folder.path());
    let shown = folder.path().display();
    let unreachable = free_address().unwrap();
    let more = format!(
        "uplink: {{aggregators: ['{unreachable}'], {identity}, spool: {{directory: {shown}/spool}}}}"
    );
    let mut shell = Shell::start();
    let agent = Agent::start_in(folder, shell.process.id(), &more);
    shell.run("cat /etc/shadow >/dev/null; cat /etc/shadow >/dev/null");
    agent.wait("both alerts are spooled", || {
        agent.metric("tiercel_agent_alerts_spooled_total") == 2
    });
    assert_eq!(agent.metric("tiercel_agent_alerts_total"), 2);
    assert_eq!(agent.metric("tiercel_agent_spool_alerts_pending"), 2);
    agent.wait("the failed connection is reported", || {
        agent.get("/readyz").contains("not connected (")
    });
    let (status, folder) = agent.stop();
    assert_eq!(status.code(), Some(0));

    let agent = Agent::start_in(folder, shell.process.id(), &more);
    // Besides the two reads, the spool has the alert about the SIGTERM that stopped the agent.
    agent.wait("the alerts are recovered", || {
        agent.metric("tiercel_agent_spool_alerts_recovered_total") == 3
    });
    let (status, _folder) = agent.stop();
    assert_eq!(status.code(), Some(0));
}

#[test]
fn replay_always_produces_the_same_alerts() {
    if !can_capture() {
        return;
    }

    // Record a shell that reads `/etc/shadow` twice, the second time through `/proc/self/root`.
    // `SHADOW_RULE` reports each such read.
    let folder = tempfile::tempdir().unwrap();
    let recording = folder.path().join("shadow.tcap");
    let rules = folder.path().join("rules.yaml");
    fs::write(&rules, SHADOW_RULE).unwrap();
    let mut shell = Shell::start();
    let tree = shell.process.id().to_string();
    let mut recorder = agent_command(&["record", "--scope-process-tree", &tree])
        .arg(&recording)
        .spawn()
        .unwrap();
    // The file is created after the hooks were attached.
    let deadline = Instant::now() + timeout();
    while fs::metadata(&recording).is_err() {
        assert!(Instant::now() < deadline, "the recorder starts in time");
        std::thread::sleep(Duration::from_millis(20));
    }
    shell.run("cat /etc/shadow >/dev/null; (cat /proc/self/root/etc/shadow) >/dev/null");
    nix::sys::signal::kill(pid_of(&recorder), nix::sys::signal::Signal::SIGINT).unwrap();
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

    // A recording with one flipped bit is rejected.
    let damaged = folder.path().join("damaged.tcap");
    let mut bytes = fs::read(&recording).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    let output = agent_command(&["replay"]).arg(&damaged).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("wrong checksum at byte"),
        "{output:?}"
    );
}

/// `dev/demo/record.sh` creates the capture file of the demo.
#[test]
fn capture_file_of_the_demo_produces_its_alerts() {
    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dev/demo/demo.tcap");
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
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("agent.yaml");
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
fn check_and_doctor_warn_of_overrides_that_disable_everything_or_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("agent.yaml");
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
            text.contains("no rule is enabled") && text.contains("no rule has the tag `absent`"),
            "{text}"
        );
    }
}

/// Kernels with backports, such as that of RHEL 8, report an old version.
#[test]
fn doctor_tries_the_kernel_whatever_its_version() {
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
        text.contains(" 2.6.") && text.contains("a test event has passed"),
        "{text}"
    );
}

#[test]
fn unknown_command_exits_with_2() {
    let output = agent_command(&["dance"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
}
