//! Tests resynchronizing the process table after dropped events.

use expect_test::{Expect, expect};
use tiercel_agent_capture::KernelEvent;

use super::test_host::*;
use crate::{Enricher, RunningProcess, RunningProcesses, ScannedProcess};

/// Builds a process list from `(pid, parent_pid, exe_inode)` tuples.
fn process_list(at_ns: u64, processes: &[(u32, u32, u64)]) -> RunningProcesses {
    let process = |&(pid, parent_pid, exe_inode): &(u32, u32, u64)| RunningProcess {
        pid,
        start_ticks: u64::from(pid),
        parent_pid,
        exe_inode,
    };
    RunningProcesses {
        scan_start_ns: at_ns,
        scan_end_ns: at_ns,
        processes: processes.iter().map(process).collect(),
    }
}

/// Checks the process table after a resync. The shell (PID 100) forks `children`, events are
/// dropped, and the host lists the processes in `running`. The processes in `exited` exit during
/// the resync.
#[track_caller]
fn check(children: &[u32], exited: &[u32], running: &RunningProcesses, expected: Expect) {
    let host = TestHost::default();
    let mut enricher = enricher(&host);
    for child in children {
        enricher.handle(&fork(100, *child, "bash"));
    }

    // Add each process to the fake `/proc`. Naming executables after their inodes shows which one
    // ends up in the table.
    for process in &running.processes {
        let scanned = ScannedProcess {
            pid: process.pid,
            start_ticks: process.start_ticks,
            parent_pid: process.parent_pid,
            exe_inode: process.exe_inode,
            exe_path: format!("/usr/bin/{}", process.exe_inode).into(),
            ..snapshot().processes[0].clone()
        };
        host.edit(|data| data.processes.insert(process.pid, scanned));
    }
    host.edit(|data| data.running = Some(running.clone()));

    // Start with no drops, then report some.
    enricher.report_drops(false);
    enricher.report_drops(true);
    for pid in exited {
        let reaper_pid = 1;
        enricher.handle(&exit(*pid, reaper_pid));
    }

    // The earlier events were at t=10s. Each later event advances the resync by one step, and ten
    // steps are enough to finish it.
    let later = KernelEvent {
        boot_ns: 12 * SECOND_NS,
        ..open(100, "/x")
    };
    (0..10).for_each(|_| drop(enricher.handle(&later)));
    expected.assert_eq(&format_table(&enricher));
}

fn format_table(enricher: &Enricher) -> String {
    let mut rows: Vec<_> = enricher
        .processes()
        .map(|process| (process.pid, process.parent_pid, process.exe_path.clone()))
        .collect();
    rows.sort();
    let rows: String = rows
        .iter()
        .map(|(pid, parent, exe)| format!("{pid} < {parent} {exe}\n"))
        .collect();
    let counts = enricher
        .counters()
        .corrections
        .by_kind()
        .map(|(kind, count)| format!("{kind} {count}"));
    format!("{rows}{}\n", counts.join(", "))
}

const BEFORE_EVENTS_NS: u64 = 9 * SECOND_NS;

#[test]
fn missed_starts_and_exits_are_corrected() {
    check(
        &[200],
        &[],
        &process_list(BEFORE_EVENTS_NS, &[(1, 0, 0), (100, 1, 0), (300, 100, 3)]),
        expect![[r#"
        1 < 0 /usr/sbin/init
        100 < 1 /usr/bin/bash
        300 < 100 /usr/bin/3
        added 1, removed 1, parent 0, program 0
    "#]],
    );
}

#[test]
fn missed_execs_and_new_parents_are_corrected() {
    let running = process_list(
        BEFORE_EVENTS_NS,
        &[(1, 0, 0), (100, 1, 0), (200, 100, 7), (300, 200, 0)],
    );
    check(
        &[200, 300],
        &[],
        &running,
        expect![[r#"
        1 < 0 /usr/sbin/init
        100 < 1 /usr/bin/bash
        200 < 100 /usr/bin/7
        300 < 200 /usr/bin/bash
        added 0, removed 0, parent 1, program 1
    "#]],
    );
}

#[test]
fn unlisted_init_still_adopts_orphans() {
    check(
        &[200],
        &[],
        &process_list(BEFORE_EVENTS_NS, &[(100, 1, 0), (200, 1, 0)]),
        expect![[r#"
        1 < 0 /usr/sbin/init
        100 < 1 /usr/bin/bash
        200 < 1 /usr/bin/bash
        added 0, removed 0, parent 1, program 0
    "#]],
    );
}

#[test]
fn process_list_is_not_applied_until_events_catch_up() {
    check(
        &[200],
        &[],
        &process_list(13 * SECOND_NS, &[(1, 0, 0)]),
        expect![[r#"
        1 < 0 /usr/sbin/init
        100 < 1 /usr/bin/bash
        200 < 100 /usr/bin/bash
        added 0, removed 0, parent 0, program 0
    "#]],
    );
}

#[test]
fn processes_that_exited_after_the_listing_are_not_restored() {
    check(
        &[200],
        &[200],
        &process_list(10 * SECOND_NS, &[(1, 0, 0), (100, 1, 0), (200, 100, 0)]),
        expect![[r#"
        1 < 0 /usr/sbin/init
        100 < 1 /usr/bin/bash
        added 0, removed 0, parent 0, program 0
    "#]],
    );
}
