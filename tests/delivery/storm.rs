//! An event storm in one cgroup must not hide the critical events of a victim process in another
//! cgroup. The agent must report all of the victim's execs and privileged syscalls ("probes"),
//! count the dropped events, and identify the offending cgroup.

#![cfg(target_arch = "x86_64")]

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use nix::libc;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, EventCounts, Scope, Scratch, StaticProgram, missing_kernel_support, skip,
    wait_for,
};

const RULES: &str = "
- rule: Marked exec
  desc: An exec by the victim
  condition: evt.type = execve and proc.name = marked
  output: \"%proc.args\"
  priority: WARNING
- rule: Probe ptrace
  desc: A probe by the victim
  condition: evt.type = ptrace and proc.name = victim
  output: probe
  priority: WARNING
- rule: Probe bpf
  desc: A probe by the victim
  condition: evt.type = bpf and proc.name = victim
  output: probe
  priority: WARNING
- rule: Probe module
  desc: A probe by the victim
  condition: evt.type = finit_module and proc.name = victim
  output: probe
  priority: WARNING
- rule: Probe mount
  desc: A probe by the victim
  condition: evt.type = mount and proc.name = victim
  output: probe
  priority: WARNING
- rule: Opens
  desc: Enables the syscalls that the storm makes
  condition: evt.type in (open, openat) and proc.name = victim and fd.name = /never/opened
  output: open
  priority: DEBUG
";

/// Small enough for the storm to fill, no matter how fast the agent is.
const RING_BUFFER_SIZE: &str = "256KiB";

const PROBES: [&str; 4] = ["Probe ptrace", "Probe bpf", "Probe module", "Probe mount"];
/// Number of rounds the victim runs. Each round makes each probe syscall once.
const ROUNDS: u64 = 25;
const EXECS_PER_ROUND: u64 = 40;

/// Number of storm processes that open files.
const OPENERS: u64 = 3;
const OPENS_PER_OPENER: u64 = 400_000;
/// Number of storm processes that fork.
const FORKERS: u64 = 2_000;
const FORKS_PER_FORKER: u64 = 4;
/// Maximum number of concurrent storm processes, if the pids controller is available.
const PROCESSES_MAX: &str = "256";

/// How long the agent's detection thread is paused. This is long enough for the victim to generate
/// more exec events than the ring buffer for critical events can hold.
const DETECTION_PAUSE: Duration = Duration::from_secs(2);

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn storm_does_not_hide_events_from_another_cgroup() {
    const NAME: &str = "storm_does_not_hide_events_from_another_cgroup";
    if let Some(reason) = missing_kernel_support() {
        return skip(NAME, &reason);
    }
    let scratch = Scratch::new("storm").unwrap();

    let scope = Scope::create("storm").unwrap();
    let (Some(storm_scope), Some(victim_scope)) =
        (child_scope(&scope, "stormy"), child_scope(&scope, "quiet"))
    else {
        return skip(NAME, "cannot create a v2 cgroup");
    };
    let rules = vec![scratch.write("storm.yaml", RULES).unwrap()];
    let setup = AgentSetup {
        rules,
        scope: scope.config_section(),
        uplink: None,
    };

    // The storm must overflow a small ring buffer. Disable kernel filtering, which would discard
    // the storm's opens before they reach the buffer.
    let small_ring = |config: &mut Value| {
        config["capture"]["ring_buffer_size"] = json!(RING_BUFFER_SIZE);
        config["capture"]["kernel_filtering"] = json!(false);
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, small_ring).unwrap();

    // The storm floods the agent with opens while the victim, in another cgroup, makes execs and
    // privileged syscalls. Both wait for a byte on stdin before they start.
    let storm = start(storm_program(), &scratch.join("storm"), &storm_scope);
    let victim = start(
        victim_program(&scratch),
        &scratch.join("victim"),
        &victim_scope,
    );
    let mut children = [storm, victim];

    // A storm can briefly stall the detection thread. Pause the thread to make that deterministic.
    let pause_guard = agent.daemon().pause_thread("detect").unwrap();
    for child in &mut children {
        child.stdin.take().unwrap().write_all(b"!").unwrap();
    }
    std::thread::sleep(DETECTION_PAUSE);
    drop(pause_guard);
    for mut child in children {
        assert!(
            wait_for("exit", TIMEOUT, || child.try_wait().unwrap())
                .unwrap()
                .success()
        );
    }

    // Each of the victim's actions raised an alert, even though storm events were dropped.
    let counts = EventCounts::wait_until_settled(&agent).unwrap();
    println!("{counts:?}");
    check_victim(&agent.alerts());
    assert!(
        counts.dropped_other + counts.rate_limited > 0,
        "the storm must fill the bulk ring buffer: {counts:?}"
    );

    check_drops(agent);
}

/// Creates a child cgroup inside the agent's scope.
fn child_scope(scope: &Scope, name: &str) -> Option<Scope> {
    let Scope::Cgroup {
        directory,
        name: parent,
    } = scope
    else {
        return None;
    };
    let directory = directory.join(name);
    std::fs::create_dir(&directory).ok()?;
    // Cap the number of storm processes if the pids controller is enabled for this cgroup.
    if name == "stormy" && directory.join("pids.max").exists() {
        std::fs::write(directory.join("pids.max"), PROCESSES_MAX).unwrap();
    }
    Some(Scope::Cgroup {
        directory,
        name: format!("{parent}/{name}"),
    })
}

fn start(program: StaticProgram, path: &Path, scope: &Scope) -> Child {
    program.write(path).unwrap();
    let child = scope.command(path).stdin(Stdio::piped()).spawn().unwrap();
    let exe = format!("/proc/{}/exe", child.id());
    wait_for("a program", TIMEOUT, || {
        (std::fs::read_link(&exe).ok()? == path).then_some(())
    })
    .unwrap();
    child
}

/// Returns a program whose processes open files and fork in loops.
fn storm_program() -> StaticProgram {
    let mut program = StaticProgram::default();
    let path = program.add_string("/dev/null");
    program.wait_for_start();
    program.repeat(OPENERS, |program| {
        program.fork(|program| {
            program.repeat(OPENS_PER_OPENER, |program| {
                program.syscall(libc::SYS_openat, &[u64::MAX - 99, path, 0, 0]);
                program.syscall(libc::SYS_close, &[3]);
            });
        });
    });
    program.repeat(FORKERS, |program| {
        program.fork(|program| program.repeat(FORKS_PER_FORKER, |program| program.fork(|_| ())));
        program.wait_for_child(libc::WNOHANG);
    });
    program.repeat(OPENERS + FORKERS, |program| program.wait_for_child(0));
    program
}

/// Returns a program that performs 1,000 numbered execs, interleaved with privileged syscalls.
fn victim_program(scratch: &Scratch) -> StaticProgram {
    // The exec target exits immediately.
    let marked = scratch.join("marked");
    StaticProgram::default().write(&marked).unwrap();
    let mut program = StaticProgram::default();
    let (path, missing_path) = (
        program.add_string(marked.to_str().unwrap()),
        program.add_string("/no/such/path"),
    );
    let environment = program.add_pointer_array(&[]);

    // A `struct timespec`: seconds, then nanoseconds.
    let millisecond = program.add_bytes(&[[0; 8], 1_000_000_u64.to_le_bytes()].concat());

    program.wait_for_start();
    for round in 0..ROUNDS {
        // Each call fails but still triggers an alert. The calls pass a nonexistent PID to
        // PTRACE_ATTACH (16), no attributes to `bpf`, an invalid file descriptor to `finit_module`
        // and a nonexistent path to `mount`.
        program.syscall(libc::SYS_ptrace, &[16, 0x7fff_ffff, 0, 0]);
        program.syscall(libc::SYS_bpf, &[1, 0, 0]);
        program.syscall(libc::SYS_finit_module, &[u64::MAX, missing_path, 0]);
        program.syscall(
            libc::SYS_mount,
            &[missing_path, missing_path, missing_path, 0, 0],
        );
        for exec in 0..EXECS_PER_ROUND {
            let number = program.add_string(&(round * EXECS_PER_ROUND + exec).to_string());
            let arguments = program.add_pointer_array(&[path, number]);
            program
                .fork(|program| program.syscall(libc::SYS_execve, &[path, arguments, environment]));
            let no_flags = 0;
            program.wait_for_child(no_flags);
            program.syscall(libc::SYS_nanosleep, &[millisecond, 0]);
        }
    }
    program
}

fn check_victim(alerts: &[Value]) {
    let alerts_for = |rule: &str| {
        alerts
            .iter()
            .filter(|alert| alert["rule"] == rule)
            .collect::<Vec<_>>()
    };
    let reported: BTreeSet<u64> = alerts_for("Marked exec")
        .iter()
        .filter_map(|alert| alert["output_fields"]["proc.args"].as_str()?.parse().ok())
        .collect();
    let missing: Vec<u64> = (0..ROUNDS * EXECS_PER_ROUND)
        .filter(|number| !reported.contains(number))
        .collect();
    assert!(
        missing.is_empty(),
        "execs that were not reported: {missing:?}"
    );
    for rule in PROBES {
        assert_eq!(alerts_for(rule).len() as u64, ROUNDS, "{rule}");
    }
}

/// Stops the agent and checks that its alerts account for every dropped event and blame only the
/// storm's cgroup for exceeding the rate limit.
fn check_drops(mut agent: Agent) {
    agent.terminate().unwrap();
    let alerts = agent.alerts();
    let alerts_for = |rule: &str| {
        alerts
            .iter()
            .filter(|alert| alert["rule"] == rule)
            .collect::<Vec<_>>()
    };

    // Each drop alert has the count since the previous alert and a running total.
    let drops = alerts_for("Tiercel internal: syscall event drop");
    let reported: u64 = drops
        .iter()
        .filter_map(|alert| alert["output_fields"]["n_drops"].as_u64())
        .sum();
    let since_start = drops.last().unwrap()["output_fields"]["n_drops_since_start"].as_u64();
    println!(
        "reported {reported} of {since_start:?} dropped events in {} alerts",
        drops.len()
    );
    assert_eq!(
        Some(reported),
        since_start,
        "each drop should be reported exactly once"
    );

    let blamed_cgroups = alerts_for("Tiercel internal: event rate limit exceeded")
        .iter()
        .filter_map(|alert| alert["output_fields"]["cgroup.path"].as_str())
        .collect::<BTreeSet<_>>();
    assert!(
        !blamed_cgroups.is_empty() && blamed_cgroups.iter().all(|path| path.ends_with("/stormy")),
        "{blamed_cgroups:?}"
    );
}
