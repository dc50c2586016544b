//! Credential changes, other syscalls with numeric arguments, and file descriptor duplication.

use expect_test::expect;
use tiercel_agent_capture::kernel_event::{Address, KernelEventData, Scalar};

use crate::harness::{CapturedRun, call_name, capture};
use crate::numbers::check_calls;

fn scalar_calls(captured: &CapturedRun) -> Vec<&Scalar> {
    let mut calls = Vec::new();
    for event in &captured.events {
        if let (true, KernelEventData::Scalar(call)) = (event.pid == captured.pid, &event.data) {
            calls.push(call);
        }
    }
    calls
}

#[test]
fn identity_changes_report_the_new_credentials() {
    let Some(captured) = capture("identity") else {
        return;
    };
    let mut text = String::new();
    for call in scalar_calls(&captured) {
        let task = call.task.as_ref().unwrap();
        let leader = if task.session_id == captured.pid {
            " leader"
        } else {
            ""
        };
        // Positive results, such as a new session ID, vary between runs, so clamp them to 1.
        text += &format!(
            "{} = {}: {} {} {}{leader}\n",
            call_name(call.syscall),
            call.result.min(1),
            task.uid,
            task.gid,
            task.name
        );
    }

    // Format: `CALL = RESULT: UID GID THREAD_NAME`, with the values after the call. The workload
    // switches its effective UID to 7 and back, then its effective GID to 8 and back. `setsid`
    // fails with EPERM (1) because `setpgid` made the workload a group leader, so it never becomes
    // a session leader. `capset` is passed null pointers and fails with EFAULT (14).
    expect![[r#"
        setresuid = 0: 7 0 workload::run
        setresuid = 0: 0 0 workload::run
        setresgid = 0: 0 8 workload::run
        setregid = 0: 0 0 workload::run
        setreuid = 0: 0 0 workload::run
        setuid = 0: 0 0 workload::run
        setgid = 0: 0 0 workload::run
        setpgid = 0: 0 0 workload::run
        setsid = -1: 0 0 workload::run
        capset = -14: 0 0 workload::run
        prctl = 0: 0 0 renamed
        unshare = 0: 0 0 renamed
        setns = 0: 0 0 renamed
    "#]]
    .assert_eq(&text);

    // The `setns` event also identifies the target namespace.
    let setns = captured.scalar_calls("setns").next().unwrap();
    let namespace = std::fs::read_link("/proc/self/ns/net").unwrap();
    let inode = namespace.to_string_lossy().replace("net:", "ns:");
    assert_eq!(&*setns.file.as_ref().unwrap().path, inode);
}

#[test]
fn dropped_root_privileges_are_reported() {
    let Some(captured) = capture("identity") else {
        return;
    };
    let exec = captured.events.iter().find_map(|event| match &event.data {
        KernelEventData::Exec(exec) if exec.result == 0 => Some((event, exec)),
        _ => None,
    });
    let (exec_event, exec) = exec.unwrap();
    assert_eq!(
        (exec.task.uid, exec.task.gid, exec_event.uid, exec_event.gid),
        (65534, 65534, 65534, 65534)
    );
    assert_eq!(
        exec.task.capabilities[1], 0,
        "an unprivileged user has no effective capabilities"
    );
    assert!(!exec.exe_writable);
    assert!(captured.events.iter().any(|event| event.pid == exec_event.pid
        && matches!(&event.data, KernelEventData::Scalar(call) if call_name(call.syscall) == "setuid" && call.arguments[0] == 65534)));
}

/// The workload makes each privileged syscall once, with harmless arguments.
#[test]
fn privileged_syscalls_are_reported_even_if_they_fail() {
    let Some(captured) = capture("privileged calls") else {
        return;
    };
    let mut text = String::new();
    for call in scalar_calls(&captured) {
        let outcome = if call.result < 0 { "failed" } else { "ok" };
        text += &format!("{} {outcome} {}\n", call_name(call.syscall), call.text);
    }

    // The failing calls are deliberately passed invalid arguments. `quiet` is an arbitrary string,
    // used as the memfd name and as the module parameters.
    expect![[r#"
        ptrace failed 
        memfd_create ok quiet
        kill ok 
        tkill ok 
        tgkill ok 
        bpf failed 
        init_module failed quiet
        finit_module failed quiet
        delete_module failed no_such_module
        userfaultfd failed 
        io_uring_setup failed 
        process_vm_writev ok 
        perf_event_open failed 
        pidfd_getfd failed 
    "#]]
    .assert_eq(&text);
}

/// The workload duplicates a file descriptor for `$D/file` in four ways, three of which target
/// descriptors 100 to 102. It then duplicates a listening socket and saves the socket's port to the
/// `port` file.
#[test]
fn duplicated_descriptors_report_their_file_or_socket() {
    let Some(captured) = capture("descriptors") else {
        return;
    };
    let port: u16 = std::fs::read_to_string(captured.path("port"))
        .unwrap()
        .parse()
        .unwrap();
    let mut text = String::new();
    for event in &captured.events {
        let KernelEventData::Dup(dup) = &event.data else {
            continue;
        };
        let target = match (&dup.file, &dup.socket) {
            (Some(file), None) => captured.abbreviate(&file.path),
            (None, Some(socket)) => match &socket.local {
                Some(Address::Ip(ip, local_port)) if *local_port == port => {
                    format!("{ip}:port state {}", socket.state)
                }
                other => format!("{other:?}"),
            },
            other => format!("{other:?}"),
        };
        text += &format!(
            "{} = {} {target}\n",
            call_name(dup.syscall),
            if dup.result < 0 {
                dup.result
            } else {
                dup.result.max(99)
            }
        );
    }

    // Descriptors below 100 are shown as 99, because the result of `dup` varies. State 10 is
    // TCP_LISTEN. The last call fails with EBADF (9), so it has no file or socket.
    let expected = expect![[r#"
        dup = 99 $D/file
        dup2 = 100 $D/file
        dup3 = 101 $D/file
        fcntl = 102 $D/file
        dup2 = 99 127.0.0.1:port state 10
        dup = -9 (None, None)
    "#]];
    check_calls(&expected, &text);
}
