//! Runs programs that make a known number of syscalls, with Falco's official rules loaded. Received
//! and dropped events must add up to exactly that number.
//!
//! The default counts are small. Set `TIERCEL_LOAD_FULL=1` to run 2,000,000 opens, 5,000 fork/exec
//! pairs and 50,000 connections.

#![cfg(target_arch = "x86_64")]

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tiercel_tests::harness::{
    Agent, AgentSetup, EventCounts, Scope, Scratch, StaticProgram, connect_loop, exec_loop,
    falco_rule_files, missing_kernel_support, open_loop, skip, wait_for,
};

/// Never matches, but makes the agent capture the workloads' syscalls.
const COUNTED_RULE: &str = "
- rule: Counted
  desc: Enables the syscalls being counted
  condition: evt.type in (openat, socket, bind, listen, connect, accept4) and proc.name = \"no-such-program\"
  output: counted
  priority: DEBUG
";

/// How long to wait for a workload to start or finish.
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// A program that makes a known number of system calls.
struct Workload {
    name: &'static str,
    /// How many times the program repeats its operation.
    count: u64,
    program: StaticProgram,
    /// The expected number of events in the agent's two low-volume classes, critical and normal. In
    /// these workloads, that's everything except opens.
    rare_events: u64,
    /// The expected number of events in the agent's bulk class. In these workloads, that's only
    /// opens.
    bulk_events: u64,
}

#[test]
fn every_call_is_received_or_counted_as_dropped() {
    const NAME: &str = "every_call_is_received_or_counted_as_dropped";
    if let Some(reason) = missing_kernel_support() {
        return skip(NAME, &reason);
    }
    let scratch = Scratch::new("counted").unwrap();

    // The agent must monitor a cgroup that contains only the workloads. The fallback scope, this
    // test's process tree, would add events.
    let scope = Scope::create("counted").unwrap();
    if matches!(scope, Scope::ProcessTree) {
        return skip(
            NAME,
            "cannot create a v2 cgroup, which is needed to exclude this process from the counts",
        );
    }

    let mut rules = vec![scratch.write("00-counted.yaml", COUNTED_RULE).unwrap()];
    match falco_rule_files() {
        Some(official) => rules.extend(official),
        None => skip(NAME, "Falco's rules are missing; run `make compat-data`"),
    }
    println!("{} rule files", rules.len());
    let setup = AgentSetup {
        rules,
        scope: scope.config_section(),
        uplink: None,
    };
    let agent = Agent::start(&scratch.join("agent"), &setup).unwrap();

    for workload in workloads(&scratch) {
        check_workload(workload, &agent, &scope, &scratch);
    }
}

fn workloads(scratch: &Scratch) -> [Workload; 3] {
    let is_full = std::env::var_os("TIERCEL_LOAD_FULL").is_some();
    let [opens, execs, connections] = if is_full {
        [2_000_000, 5_000, 50_000]
    } else {
        [100_000, 300, 2_000]
    };

    // Each `rare_events` count includes the program's own exit.
    [
        Workload {
            name: "opens",
            count: opens,
            program: open_loop(opens, "/dev/null"),
            rare_events: 1,
            bulk_events: opens,
        },
        // Each iteration produces three events: fork, exec and exit.
        Workload {
            name: "execs",
            count: execs,
            program: exec_loop(execs, &scratch.join("nothing")).unwrap(),
            rare_events: 3 * execs + 1,
            bulk_events: 0,
        },
        // Each connection produces three events: socket, connect and accept4. There are four more
        // events: the listener's socket, bind and listen, plus the program's exit.
        Workload {
            name: "connections",
            count: connections,
            program: connect_loop(connections).unwrap(),
            rare_events: 3 * connections + 4,
            bulk_events: 0,
        },
    ]
}

/// Runs a workload and compares the event counters before and after.
fn check_workload(workload: Workload, agent: &Agent, scope: &Scope, scratch: &Scratch) {
    let Workload {
        name,
        count,
        program,
        rare_events,
        bulk_events,
    } = workload;
    let path = scratch.join(name);
    program.write(&path).unwrap();
    let mut process = scope.command(&path).stdin(Stdio::piped()).spawn().unwrap();
    wait_for("the program", WORKLOAD_TIMEOUT, || {
        is_running(process.id(), &path).then_some(())
    })
    .unwrap();

    // The program waits for a byte on stdin. Read the counters before sending that byte, so that
    // the program's startup events are part of the baseline and aren't counted.
    let before = EventCounts::wait_until_settled(agent).unwrap();
    let started = Instant::now();
    process.stdin.take().unwrap().write_all(b"!").unwrap();
    let status = wait_for("exit", WORKLOAD_TIMEOUT, || process.try_wait().unwrap()).unwrap();
    let elapsed = started.elapsed();
    assert!(status.success(), "{name}: {status}");
    let counts = EventCounts::wait_until_settled(agent)
        .unwrap()
        .since(&before);
    println!(
        "{name}: {count} in {elapsed:?}, {}ns each; {counts:?}",
        elapsed.as_nanos() / u128::from(count)
    );

    assert_eq!(
        counts.captured_non_bulk + counts.captured_bulk,
        rare_events + bulk_events,
        "{name}: captured events"
    );
    // Up to 1% of the opens may not be counted as bulk events. When the bulk ring buffer is nearly
    // full, a few opens spill into space reserved in another ring buffer.
    assert!(
        (bulk_events - bulk_events / 100..=bulk_events).contains(&counts.captured_bulk),
        "{name}: bulk events"
    );
    assert_eq!(
        counts.received + counts.dropped(),
        rare_events + bulk_events,
        "{name}: received and dropped events"
    );
    assert_eq!(
        counts.dropped_critical, 0,
        "{name}: critical events must not be dropped"
    );
}

fn is_running(pid: u32, program: &Path) -> bool {
    fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| exe == program)
}
