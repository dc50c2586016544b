//! An event storm in one cgroup hides no critical event in another: each exec and probe there is
//! reported, dropped events are counted, and the cgroup of the storm is named.

#![cfg(target_arch = "x86_64")]
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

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
  desc: An exec of the victim
  condition: evt.type = execve and proc.name = marked
  output: \"%proc.args\"
  priority: WARNING
- rule: Probe ptrace
  desc: A probe of the victim
  condition: evt.type = ptrace and proc.name = victim
  output: probe
  priority: WARNING
- rule: Probe bpf
  desc: A probe of the victim
  condition: evt.type = bpf and proc.name = victim
  output: probe
  priority: WARNING
- rule: Probe module
  desc: A probe of the victim
  condition: evt.type = finit_module and proc.name = victim
  output: probe
  priority: WARNING
- rule: Probe mount
  desc: A probe of the victim
  condition: evt.type = mount and proc.name = victim
  output: probe
  priority: WARNING
- rule: Opens
  desc: Requires the system calls of the storm
  condition: evt.type in (open, openat) and proc.name = victim and fd.name = /never/opened
  output: open
  priority: DEBUG
";

/// Small enough for the storm to fill, regardless of the speed of the agent.
const RING: &str = "256KiB";

const PROBES: [&str; 4] = ["Probe ptrace", "Probe bpf", "Probe module", "Probe mount"];
/// Number of rounds of the victim. Each round makes every privileged system call once.
const ROUNDS: u64 = 25;
const EXECS_PER_ROUND: u64 = 40;

/// Number of storm processes that open files.
const OPENERS: u64 = 3;
/// Opens per such process.
const OPENS: u64 = 400_000;
/// Number of storm processes that fork.
const FORKERS: u64 = 2_000;
/// Forks per such process.
const FORKS: u64 = 4;
/// Limit for concurrent processes of the storm, if the pids controller is available.
const PROCESSES_MAX: &str = "256";

/// How long detection is paused. In this time, the victim makes more execs than the critical ring
/// buffer holds.
const DETECTION_PAUSE: Duration = Duration::from_secs(2);

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn storm_does_not_hide_events_of_another_cgroup() {
    const NAME: &str = "storm_does_not_hide_events_of_another_cgroup";
    if let Some(why) = missing_kernel_support() {
        return skip(NAME, &why);
    }
    let scratch = Scratch::new("storm").unwrap();

    // The agent monitors the cgroup `scope`, and `below` creates two cgroups within it.
    let scope = Scope::create("storm").unwrap();
    let (Some(stormy), Some(quiet)) = (below(&scope, "stormy"), below(&scope, "quiet")) else {
        return skip(NAME, "cannot create cgroups (version 2)");
    };
    let rules = vec![scratch.write("storm.yaml", RULES).unwrap()];
    let setup = AgentSetup {
        rules,
        scope: scope.section(),
        uplink: None,
    };

    // The storm must overflow a small ring buffer. Kernel filtering is off, because it would
    // discard the opens of the storm before they reach the buffer.
    let small_ring = |config: &mut Value| {
        config["capture"]["ring_buffer_size"] = json!(RING);
        config["capture"]["kernel_filtering"] = json!(false);
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, small_ring).unwrap();

    // In separate cgroups, the storm floods the agent with opens, and the victim makes execs and
    // privileged calls. Both wait for a byte on their input.
    let storm = start(storm(), &scratch.join("storm"), &stormy);
    let victim = start(victim(&scratch), &scratch.join("victim"), &quiet);
    let mut children = [storm, victim];

    // A storm can keep detection from reading for a moment. Pausing the thread makes that certain.
    let busy = agent.daemon().pause_thread("detect").unwrap();
    for child in &mut children {
        child.stdin.take().unwrap().write_all(b"!").unwrap();
    }
    std::thread::sleep(DETECTION_PAUSE);
    drop(busy);
    for mut child in children {
        assert!(
            wait_for("exit", LIMIT, || child.try_wait().unwrap())
                .unwrap()
                .success()
        );
    }

    // Every action of the victim has its alert, although events of the storm were dropped.
    let records = EventCounts::settled(&agent).unwrap();
    println!("{records:?}");
    check_victim(&agent.alerts());
    assert!(
        records.dropped_other + records.rate_limited > 0,
        "the storm must fill the bulk ring buffer: {records:?}"
    );

    // The agent's alerts account for each dropped event, and blame only the cgroup of the storm.
    check_drops(agent);
}

/// Creates a child cgroup in the scope of the agent.
fn below(scope: &Scope, name: &str) -> Option<Scope> {
    let Scope::Cgroup {
        directory,
        name: parent,
    } = scope
    else {
        return None;
    };
    let directory = directory.join(name);
    std::fs::create_dir(&directory).ok()?;
    // Limit the processes of the storm, if the pids controller is enabled for its cgroup.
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
    wait_for("a program", LIMIT, || {
        (std::fs::read_link(&exe).ok()? == path).then_some(())
    })
    .unwrap();
    child
}

/// Returns a program whose processes open files and fork in loops.
fn storm() -> StaticProgram {
    let mut program = StaticProgram::default();
    let path = program.text("/dev/null");
    program.wait_for_start();
    program.repeat(OPENERS, |program| {
        program.child(|program| {
            program.repeat(OPENS, |program| {
                program.call(libc::SYS_openat, &[u64::MAX - 99, path, 0, 0]);
                program.call(libc::SYS_close, &[3]);
            });
        });
    });
    program.repeat(FORKERS, |program| {
        program.child(|program| program.repeat(FORKS, |program| program.child(|_| ())));
        program.wait_for_child(libc::WNOHANG);
    });
    program.repeat(OPENERS + FORKERS, |program| program.wait_for_child(0));
    program
}

/// Returns a program that makes a thousand execs, each with another number, and privileged system
/// calls in between. `program.text`, `list` and `bytes` add data to the program and return its
/// address.
fn victim(scratch: &Scratch) -> StaticProgram {
    // `marked` is the executed program, which exits at once.
    let marked = scratch.join("marked");
    StaticProgram::default().write(&marked).unwrap();
    let mut program = StaticProgram::default();
    let (path, nowhere) = (
        program.text(marked.to_str().unwrap()),
        program.text("/no/such/place"),
    );
    let environment = program.list(&[]);

    // This is a `struct timespec`, which has seconds and nanoseconds.
    let millisecond = program.bytes(&[[0; 8], 1_000_000_u64.to_le_bytes()].concat());

    program.wait_for_start();
    for round in 0..ROUNDS {
        // These calls fail, but each is an alert. They name a missing process for PTRACE_ATTACH
        // (16), no attributes for `bpf`, an invalid descriptor, and a missing path.
        program.call(libc::SYS_ptrace, &[16, 0x7fff_ffff, 0, 0]);
        program.call(libc::SYS_bpf, &[1, 0, 0]);
        program.call(libc::SYS_finit_module, &[u64::MAX, nowhere, 0]);
        program.call(libc::SYS_mount, &[nowhere, nowhere, nowhere, 0, 0]);
        for exec in 0..EXECS_PER_ROUND {
            let number = program.text(&(round * EXECS_PER_ROUND + exec).to_string());
            let arguments = program.list(&[path, number]);
            program
                .child(|program| program.call(libc::SYS_execve, &[path, arguments, environment]));
            let no_flags = 0;
            program.wait_for_child(no_flags);
            program.call(libc::SYS_nanosleep, &[millisecond, 0]);
        }
    }
    program
}

fn check_victim(alerts: &[Value]) {
    let of = |rule: &str| {
        alerts
            .iter()
            .filter(|alert| alert["rule"] == rule)
            .collect::<Vec<_>>()
    };
    let marks: BTreeSet<u64> = of("Marked exec")
        .iter()
        .filter_map(|alert| alert["output_fields"]["proc.args"].as_str()?.parse().ok())
        .collect();
    let missing: Vec<u64> = (0..ROUNDS * EXECS_PER_ROUND)
        .filter(|mark| !marks.contains(mark))
        .collect();
    assert!(
        missing.is_empty(),
        "execs that were not reported: {missing:?}"
    );
    for rule in PROBES {
        assert_eq!(of(rule).len() as u64, ROUNDS, "{rule}");
    }
}

/// Stops the agent, and checks that its alerts have reported each dropped event and blame only the
/// cgroup of the storm.
fn check_drops(mut agent: Agent) {
    agent.terminate().unwrap();
    let alerts = agent.alerts();
    let of = |rule: &str| {
        alerts
            .iter()
            .filter(|alert| alert["rule"] == rule)
            .collect::<Vec<_>>()
    };

    // Each alert about drops has the number since the previous such alert, and the total.
    let drops = of("Tiercel internal: syscall event drop");
    let reported: u64 = drops
        .iter()
        .filter_map(|alert| alert["output_fields"]["n_drops"].as_u64())
        .sum();
    let since_start = drops.last().unwrap()["output_fields"]["n_drops_since_start"].as_u64();
    println!(
        "reported {reported} of {since_start:?} dropped events in {} alerts",
        drops.len()
    );
    assert_eq!(Some(reported), since_start, "each drop is reported once");

    // The cgroup of the storm is named `stormy`.
    let named = of("Tiercel internal: event rate limit exceeded")
        .iter()
        .filter_map(|alert| alert["output_fields"]["cgroup.path"].as_str())
        .collect::<BTreeSet<_>>();
    assert!(
        !named.is_empty() && named.iter().all(|path| path.ends_with("/stormy")),
        "{named:?}"
    );
}
