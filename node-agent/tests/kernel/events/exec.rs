//! Exec, fork and exit events.

use tiercel_agent_capture::kernel_event::{Exec, KernelEventData};
use tiercel_agent_capture::{KernelEvent, KernelSource};

use crate::harness::{CapturedRun, Workload, call_name, capture, capture_with};

fn execs(captured: &CapturedRun) -> Vec<(&KernelEvent, &Exec)> {
    let mut execs = Vec::new();
    for event in &captured.events {
        if let KernelEventData::Exec(exec) = &event.data {
            execs.push((event, &**exec));
        }
    }
    execs
}

fn as_strs(list: &[std::sync::Arc<str>]) -> Vec<&str> {
    list.iter().map(|text| &**text).collect()
}

/// The workload, running as root, executes `/usr/bin/true` through the `$D/link` symlink with four
/// arguments and only `COLOR=blue` in its environment.
#[test]
fn exec_reports_the_executed_program() {
    let Some(workload) = Workload::start("exec") else {
        return;
    };
    let mut options = workload.options();
    options.syscalls = options.syscalls.with_environment(true);
    let source = KernelSource::open(&options).unwrap();
    let captured = capture_with(workload, source);

    // Skip the workload's failed exec.
    let execs = execs(&captured);
    let (event, exec) = execs.iter().find(|(_, exec)| exec.result == 0).unwrap();

    // The event describes the command.
    assert_eq!(
        as_strs(&exec.arguments)[1..],
        ["one", "two three", "", "ünï"]
    );
    assert_eq!(as_strs(&exec.environment), ["COLOR=blue"]);
    assert_eq!(captured.abbreviate(&exec.filename), "$D/link");
    assert_eq!(&*exec.exe_path, "/usr/bin/true");
    assert_eq!(captured.abbreviate(&exec.cwd), "$D");
    assert_eq!(&*exec.task.name, "link");

    // The event describes the process and its parent, the workload. The process doesn't have its
    // own PID namespace, so its virtual PID equals its PID.
    assert_eq!((exec.task.uid, exec.task.gid, event.uid), (0, 0, 0));
    assert_eq!(exec.task.parent_pid, captured.pid);
    assert!(
        exec.task.parent_started_boot_ns > 0
            && event.started_boot_ns > exec.task.parent_started_boot_ns
    );
    assert_eq!(exec.task.virtual_pid, event.pid);

    // The event describes the executed file.
    assert!(exec.exe_writable, "root can write to any file");
    assert!(!exec.exe_from_memfd && !exec.truncated && exec.exe_links > 0);
    let metadata = std::fs::metadata("/usr/bin/true").unwrap();
    use std::os::unix::fs::MetadataExt;
    assert_eq!(
        (exec.exe_device, exec.exe_inode),
        (metadata.dev(), metadata.ino())
    );
    let modified = metadata.mtime() * 1_000_000_000 + metadata.mtime_nsec();
    let changed = metadata.ctime() * 1_000_000_000 + metadata.ctime_nsec();
    assert_eq!(
        (exec.exe_modified_ns as i64, exec.exe_changed_ns as i64),
        (modified, changed)
    );

    // The event reports the inherited cgroup, namespaces and login UID. The workload saved its
    // login UID to the `loginuid` file, if the kernel tracks login UIDs.
    assert_own_cgroup_and_namespaces(exec);
    if let Ok(loginuid) = std::fs::read_to_string(captured.path("loginuid")) {
        assert_eq!(exec.task.login_uid.to_string(), loginuid.trim());
    }
}

/// Asserts that the process inherited the test's cgroup and namespaces.
fn assert_own_cgroup_and_namespaces(exec: &Exec) {
    let own_cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap();
    assert!(
        own_cgroups
            .lines()
            .any(|line| line.ends_with(&format!(":{}", exec.task.cgroup))),
        "{}",
        exec.task.cgroup
    );
    for (name, inode) in ["pid", "mnt", "net", "user"]
        .iter()
        .zip(exec.task.namespaces)
    {
        let link = std::fs::read_link(format!("/proc/self/ns/{name}")).unwrap();
        assert_eq!(link.to_string_lossy(), format!("{name}:[{inode}]"));
    }
}

#[test]
fn failed_exec_reports_path_and_error() {
    let Some(captured) = capture("exec") else {
        return;
    };
    let execs = execs(&captured);
    let (_, failed) = execs.iter().find(|(_, exec)| exec.result != 0).unwrap();
    assert_eq!((call_name(failed.syscall), failed.result), ("execve", -2));
    assert_eq!(captured.abbreviate(&failed.filename), "$D/no-such-program");
    assert!(failed.exe_path.is_empty() && failed.arguments.is_empty());
    assert!(
        execs.iter().all(|(_, exec)| exec.environment.is_empty()),
        "the environment is not captured by default"
    );
}

#[test]
fn exec_from_memfd_is_reported() {
    let Some(captured) = capture("exec from memfd") else {
        return;
    };
    let execs = execs(&captured);
    let (_, exec) = execs.iter().find(|(_, exec)| exec.result == 0).unwrap();
    assert!(exec.exe_from_memfd);
    assert_eq!((&*exec.exe_path, exec.exe_links), ("memfd:quiet", 0));
    assert_eq!(
        captured
            .scalar_calls("memfd_create")
            .map(|call| &*call.text)
            .collect::<Vec<_>>(),
        ["quiet"]
    );
}

#[test]
fn privileged_executables_are_reported() {
    let Some(captured) = capture("exec of privileged files") else {
        return;
    };
    let execs = execs(&captured);
    let reported: Vec<_> = execs
        .iter()
        .map(|(_, exec)| {
            (
                &*exec.task.name,
                exec.exe_privileged,
                exec.task.uid,
                exec.task.capabilities[0] != 0,
            )
        })
        .collect();
    let expected = [
        ("plain", false, 65534, false),
        ("setuid", true, 0, true),
        ("capable", true, 65534, true),
    ];
    assert_eq!(reported, expected);
}

/// The workload executes and opens two files on an overlay filesystem: `below` in the lower layer
/// and `above` in the upper layer.
#[test]
fn overlay_layers_are_reported() {
    let Some(captured) = capture("overlay") else {
        return;
    };
    let layers = execs(&captured).into_iter().map(|(_, exec)| {
        (
            captured.abbreviate(&exec.exe_path),
            exec.exe_upper_layer,
            exec.exe_lower_layer,
        )
    });

    let expected = [
        ("$D/merged/below".to_owned(), false, true),
        ("$D/merged/above".to_owned(), true, false),
    ];
    assert_eq!(layers.collect::<Vec<_>>(), expected);

    // The last open of each file reports the same layer.
    for (name, upper) in [("below", false), ("above", true)] {
        let path = captured.path(&format!("merged/{name}"));
        let (_, last_open) = captured
            .opens()
            .filter(|(_, open)| *open.raw_path == *path.to_string_lossy())
            .last()
            .unwrap();
        let file = last_open.file.clone();
        assert_eq!(
            file.map(|file| (file.upper_layer, file.lower_layer)),
            Some((upper, !upper)),
            "{name}"
        );
    }
}

#[test]
fn pids_are_reported_for_both_namespaces() {
    let Some(captured) = capture("pid namespace") else {
        return;
    };
    let execs = execs(&captured);
    let (event, exec) = execs[0];
    assert_eq!((exec.task.virtual_pid, exec.task.virtual_tid), (1, 1));
    assert!(event.pid > 1);
    assert_eq!(
        exec.task.session_id, 0,
        "the session leader is outside the namespace"
    );
    assert_eq!(
        exec.task.pid_namespace_started_boot_ns, event.started_boot_ns,
        "the process is its namespace's init"
    );
}

#[test]
fn long_arguments_are_truncated_and_marked() {
    let Some(captured) = capture("exec with long arguments") else {
        return;
    };
    let execs = execs(&captured);
    let (_, exec) = execs.iter().find(|(_, exec)| exec.result == 0).unwrap();
    assert!(exec.truncated);
    assert_eq!(
        exec.arguments
            .iter()
            .map(|argument| argument.len() + 1)
            .sum::<usize>(),
        4097
    );
    assert_eq!(
        as_strs(&exec.arguments)[..2],
        ["/usr/bin/true", "0123456789"]
    );
}

/// The workload starts one thread, and then a child process that exits with code 3.
#[test]
fn threads_and_processes_are_tracked_until_exit() {
    let Some(captured) = capture("threads") else {
        return;
    };
    let pid = captured.pid;
    let mut thread_id = None;
    let mut child_pid = None;
    let mut exits = 0;
    for event in &captured.events {
        match &event.data {
            // A new thread shares the workload's PID.
            KernelEventData::Fork(fork) if fork.child_pid == pid => {
                assert_ne!(fork.child_tid, pid);
                assert!(
                    ["clone", "clone3"].contains(&fork_syscall_name(fork.syscall)),
                    "{}",
                    fork.syscall
                );
                thread_id = Some(fork.child_tid);
            }
            // Any other fork creates the child process.
            KernelEventData::Fork(fork) => {
                assert_eq!(
                    (event.pid, fork.child.parent_pid, fork.child_tid),
                    (pid, pid, fork.child_pid)
                );
                assert!(fork.child_started_boot_ns > event.started_boot_ns);
                child_pid = Some(fork.child_pid);
            }
            KernelEventData::Exit(exit) if Some(event.tid) == thread_id => {
                assert!(!exit.last_thread, "the process outlives its thread");
                exits += 1;
            }
            KernelEventData::Exit(exit) if Some(event.pid) == child_pid => {
                // As in a `wait` status, the exit code is in the second byte.
                assert_eq!((exit.status, exit.last_thread), (3 << 8, true));
                assert!(exit.reaper_pid > 0);
                exits += 1;
            }
            _ => {}
        }
    }
    assert!(thread_id.is_some() && child_pid.is_some());
    assert_eq!(exits, 2);
}

fn fork_syscall_name(number: u32) -> &'static str {
    match number {
        56 => "clone",
        57 => "fork",
        58 => "vfork",
        435 => "clone3",
        _ => "unknown",
    }
}
