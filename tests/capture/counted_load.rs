//! Runs programs that make a known number of system calls, under the official rules. The received
//! and the dropped events must add up to exactly that number.
//!
//! The default counts are small; `TIERCEL_LOAD_FULL=1` runs 2,000,000 opens, 5,000 forks with exec
//! and 50,000 connections.

#![cfg(target_arch = "x86_64")]
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tiercel_tests::harness::{
    Agent, AgentSetup, EventCounts, Scope, Scratch, StaticProgram, connect_loop, exec_loop,
    missing_kernel_support, official_rules, open_loop, skip, wait_for,
};

/// Never matches, but requires the system calls of the loads.
const COUNTED_RULE: &str = "
- rule: Counted
  desc: Requires system calls
  condition: evt.type in (openat, socket, bind, listen, connect, accept4) and proc.name = \"never-so-called\"
  output: counted
  priority: DEBUG
";

/// Time limit of a load, and of the start of a program.
const LOAD_LIMIT: Duration = Duration::from_secs(120);

/// A program that makes a known number of system calls.
struct Load {
    name: &'static str,
    /// How often the program repeats its operation.
    count: u64,
    program: StaticProgram,
    /// Expected number of all events other than opens.
    rare: u64,
    /// Expected number of open events, which have the class bulk.
    bulk: u64,
}

#[test]
fn every_call_is_received_or_counted_as_dropped() {
    const NAME: &str = "every_call_is_received_or_counted_as_dropped";
    if let Some(why) = missing_kernel_support() {
        return skip(NAME, &why);
    }
    let scratch = Scratch::new("counted").unwrap();

    // The scope is what the agent monitors. It must be a cgroup with only the loads in it; the
    // fallback, the process tree of this test, would add events.
    let scope = Scope::create("counted").unwrap();
    if matches!(scope, Scope::ProcessTree) {
        return skip(
            NAME,
            "cannot create cgroups (version 2), and this process must not be counted",
        );
    }

    // `COUNTED_RULE` never matches, but makes the agent capture the system calls of the loads.
    let mut rules = vec![scratch.write("00-counted.yaml", COUNTED_RULE).unwrap()];
    match official_rules() {
        Some(official) => rules.extend(official),
        None => skip(NAME, "Falco's rules are missing; run `make compat-data`"),
    }
    println!("{} rule files", rules.len());
    let setup = AgentSetup {
        rules,
        scope: scope.section(),
        uplink: None,
    };
    let agent = Agent::start(&scratch.join("agent"), &setup).unwrap();

    // Each load makes a known number of system calls. `run` asserts that the events which the agent
    // has received or dropped add up to that number.
    for load in loads(&scratch) {
        run(load, &agent, &scope, &scratch);
    }
}

/// Returns the loads, each with the number of events that it must cause.
fn loads(scratch: &Scratch) -> [Load; 3] {
    let is_full = std::env::var_os("TIERCEL_LOAD_FULL").is_some();
    let [opens, execs, connections] = if is_full {
        [2_000_000, 5_000, 50_000]
    } else {
        [100_000, 300, 2_000]
    };

    // `bulk` counts the opens, and `rare` all other events. The exit of the program itself is one
    // rare event.
    [
        Load {
            name: "opens",
            count: opens,
            program: open_loop(opens, "/dev/null"),
            rare: 1,
            bulk: opens,
        },
        // Each round has three events: fork, exec and exit.
        Load {
            name: "execs",
            count: execs,
            program: exec_loop(execs, &scratch.join("nothing")).unwrap(),
            rare: 3 * execs + 1,
            bulk: 0,
        },
        // Each connection has three events: socket, connect and accept4. The other four are the
        // listener's socket, bind and listen, and the exit.
        Load {
            name: "connections",
            count: connections,
            program: connect_loop(connections).unwrap(),
            rare: 3 * connections + 4,
            bulk: 0,
        },
    ]
}

/// Runs a load and compares the event counters before and after.
fn run(load: Load, agent: &Agent, scope: &Scope, scratch: &Scratch) {
    let Load {
        name,
        count,
        program,
        rare,
        bulk,
    } = load;
    let path = scratch.join(name);
    program.write(&path).unwrap();
    let mut process = scope.command(&path).stdin(Stdio::piped()).spawn().unwrap();
    wait_for("the program", LOAD_LIMIT, || {
        is_running(process.id(), &path).then_some(())
    })
    .unwrap();

    // The program waits for a byte on its input, so the events of its start are not counted.
    let before = EventCounts::settled(agent).unwrap();
    let started = Instant::now();
    process.stdin.take().unwrap().write_all(b"!").unwrap();
    let status = wait_for("exit", LOAD_LIMIT, || process.try_wait().unwrap()).unwrap();
    let took = started.elapsed();
    assert!(status.success(), "{name}: {status}");
    let counts = EventCounts::settled(agent).unwrap().since(&before);
    println!(
        "{name}: {count} in {took:?}, {} ns each; {counts:?}",
        took.as_nanos() / u128::from(count)
    );

    // The load must cause `bulk` opens, and `rare` other events.
    assert_eq!(
        counts.captured_rare + counts.captured_bulk,
        rare + bulk,
        "{name}: captured events"
    );
    // Up to 1% of the opens may count as another class: while the bulk ring buffer is nearly full,
    // a few opens use the reserve of another ring buffer.
    assert!(
        (bulk - bulk / 100..=bulk).contains(&counts.captured_bulk),
        "{name}: bulk events"
    );
    assert_eq!(
        counts.received + counts.dropped(),
        rare + bulk,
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
