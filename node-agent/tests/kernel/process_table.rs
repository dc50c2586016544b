//! Checks the process table built from events against `/proc`.

use std::fs;
use std::path::Path;

use expect_test::expect;
use tiercel_agent_capture::{KernelSource, Source};
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_detection::event::Process;

use crate::harness::{Workload, capture_with};
use crate::on_demand::detector;
use crate::resync::{boot_ns, wait_until};
use crate::workload::STOP;

/// Formats the process attributes that are available from both kernel events and a `/proc` scan.
/// Start times are in ticks, to match the resolution of `/proc`.
fn describe(process: &Process) -> String {
    const TICK_NS: u64 = 10_000_000;
    let Process {
        pid,
        parent_pid,
        virtual_pid,
        session_id,
        group_id,
        virtual_group_id,
        tty,
        ..
    } = process;
    let Process {
        name,
        exe,
        exe_path,
        arguments_text,
        cwd,
        capabilities,
        cgroup,
        ..
    } = process;
    let Process {
        exe_inode,
        exe_changed_at,
        exe_modified_at,
        exe_writable,
        exe_from_memfd,
        ..
    } = process;
    let Process {
        pid_namespace,
        mount_namespace,
        container,
        ..
    } = process;
    let [user, group, login] =
        [&process.user, &process.group, &process.login_user].map(|user| user.id);
    let started = process.key.started_boot_ns / TICK_NS;
    format!(
        "pid={pid} parent={parent_pid} vpid={virtual_pid} sid={session_id} pgid={group_id} vpgid={virtual_group_id} \
         tty={tty} started={started} name={name} exe={exe} path={exe_path} args={arguments_text} cwd={cwd} user={user} \
         group={group} login={login} {capabilities:x?} inode={exe_inode} {exe_changed_at:?} {exe_modified_at:?} \
         writable={exe_writable} memfd={exe_from_memfd} pidns={pid_namespace} mntns={mount_namespace} cgroup={cgroup} \
         container={container:?}\n"
    )
}

fn processes_in(directory: &Path, enricher: &Enricher) -> Vec<String> {
    let cwd = directory.display().to_string();
    let mut descriptions: Vec<_> = enricher
        .processes()
        .filter(|process| process.cwd.starts_with(&cwd))
        .map(|process| describe(process))
        .collect();
    descriptions.sort();
    descriptions
}

/// The workload starts processes with different users, terminals, namespaces and so on, then
/// creates the `complete` file. The process table built from their kernel events must match the
/// table built from `/proc`.
#[test]
fn tracked_processes_match_proc() {
    let Some(mut workload) = Workload::start("process kinds") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let mut enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
    let directory = workload.directory.path().canonicalize().unwrap();
    std::thread::scope(|scope| {
        let workload_thread = scope.spawn(|| workload.run());
        wait_until("all processes to start", || {
            workload_thread.is_finished() || directory.join("complete").exists()
        });

        // Feed events to the enricher until one is newer than `complete_ns`. The workload keeps
        // generating events until the `STOP` file exists, so a newer event is guaranteed to arrive.
        let complete_ns = boot_ns();
        wait_until("the workload's events to arrive", || {
            let mut batch = Vec::new();
            source.next_batch(&mut batch).unwrap();
            batch.iter().for_each(|event| drop(enricher.handle(event)));
            batch
                .last()
                .is_some_and(|event| event.boot_ns > complete_ns)
        });

        // A second enricher is populated only from a fresh `/proc` scan. The workload starts at
        // least eight processes, and both enrichers must describe them identically.
        let scanner = Enricher::new(
            &LinuxHost::new().snapshot().unwrap(),
            Box::new(LinuxHost::new()),
            Options::default(),
        );
        let (tracked, scanned) = (
            processes_in(&directory, &enricher),
            processes_in(&directory, &scanner),
        );
        fs::write(directory.join(STOP), "").unwrap();
        assert!(scanned.len() >= 8, "{scanned:#?}");
        for (tracked, scanned) in tracked.iter().zip(&scanned) {
            assert_eq!(tracked, scanned);
        }
        assert_eq!(tracked.len(), scanned.len());
    });
}

/// The workload starts a shell, which starts a second shell and exits. Only then does the second
/// shell run `cat`, which triggers the alert.
#[test]
fn alert_includes_exited_ancestors() {
    let rule = "
- rule: read
  desc: The orphan reads a file.
  condition: evt.type in (open, openat) and proc.name = cat and fd.name = /dev/null
  output: read
  priority: INFO
";
    let Some(workload) = Workload::start("orphan") else {
        return;
    };
    let source = KernelSource::open(&workload.options()).unwrap();
    let mut detector = detector(rule);
    let captured = capture_with(workload, source);
    let alerts = detector.handle(&captured.events);
    let [alert] = &alerts[..] else {
        panic!("{alerts:?}")
    };

    // The alert lists `cat`, the second shell, the exited shell, the workload and this test, in
    // that order. Escape sequences in arguments are preserved.
    let processes = &alert.processes;
    let commands: Vec<_> = processes
        .iter()
        .map(|process| format!("{:?}\n", process.command_line))
        .take(3)
        .collect();
    expect![[r#"
        "cat /dev/null"
        "sh -c read line; cat /dev/null; : second\u{1b}[31m"
        "sh -c exec 3<&0; sh -c 'read line; cat /dev/null; :' 'second\u{1b}[31m' <&3 & exit first"
    "#]]
    .assert_eq(&commands.concat());
    assert_eq!(processes[3].pid, captured.pid);
    assert!(
        processes[..4].is_sorted_by(|child, parent| child.started_at >= parent.started_at),
        "{processes:?}"
    );

    // Every process from `cat` up to this test runs as root and has an executable path. Skip the
    // test's ancestors, because some machines don't let root read PID 1's executable.
    assert!(
        processes[..5]
            .iter()
            .all(|process| &*process.user == "root" && process.exe_path.starts_with('/')),
        "{processes:?}"
    );
}
