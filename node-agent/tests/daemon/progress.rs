//! `/readyz` fails while the thread of one of the agent's actors (capture, detection,
//! self-protection or uplink) is hung.

use nix::sys::wait::{WaitPidFlag, waitpid};

use super::*;

/// Returns `NAME: DETAIL` for each failed component, and asserts that the HTTP status is consistent
/// with them.
fn failed_checks(agent: &Agent) -> Vec<String> {
    let response = agent.get("/readyz");
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    let failed = body["checks"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|check| check["ok"] == false);
    let names: Vec<_> = failed
        .map(|check| {
            ["name", "detail"]
                .map(|key| check[key].as_str().unwrap())
                .join(": ")
        })
        .collect();
    assert!(
        response.starts_with(if names.is_empty() {
            "HTTP/1.1 200"
        } else {
            "HTTP/1.1 503"
        }),
        "{response}"
    );
    names
}

fn ptrace(request: libc::c_uint, thread: i32) {
    // SAFETY: these requests take no pointer arguments.
    let result = unsafe { libc::ptrace(request, thread, 0_usize, 0_usize) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

/// Stops a thread if it is in a system call, as a hung thread would be. Elsewhere, it might hold a
/// short-lived lock that `/readyz` needs too.
fn stop_in_system_call(thread: i32) -> bool {
    ptrace(libc::PTRACE_SEIZE, thread);
    ptrace(libc::PTRACE_INTERRUPT, thread);
    waitpid(
        nix::unistd::Pid::from_raw(thread),
        Some(WaitPidFlag::__WALL),
    )
    .unwrap();

    let system_call = fs::read_to_string(format!("/proc/{thread}/syscall")).unwrap();
    let is_in_system_call = !system_call.starts_with("-1");
    if !is_in_system_call {
        ptrace(libc::PTRACE_DETACH, thread);
    }
    is_in_system_call
}

#[test]
fn agent_is_not_ready_while_an_actor_hangs() {
    if !can_capture() {
        return;
    }
    let (shell, dir) = (Shell::start(), tempfile::tempdir().unwrap());

    // The uplink thread only exists if the uplink is configured.
    let unused_address = free_address().unwrap();
    let tls = issue_identity(dir.path());
    let uplink = format!(
        "uplink: {{aggregators: ['{unused_address}'], {tls}, spool: {{directory: spool}}}}"
    );
    let agent = Agent::launch(
        Deployment::Host,
        dir,
        shell.process.id(),
        &uplink,
        NO_COMMANDS,
    );
    let process = procfs::process::Process::new(agent.pid().as_raw()).unwrap();

    // Stop each thread in turn with ptrace. Only that thread's check should fail.
    for (name, check) in [
        ("capture", "pipeline: capture_loop:"),
        ("detect", "pipeline: detect:"),
        ("self-protection", "pipeline: self_protection_loop:"),
        ("uplink-spool", "uplink:"),
    ] {
        agent.wait("the agent is ready", || failed_checks(&agent).is_empty());
        let thread = process
            .tasks()
            .unwrap()
            .flatten()
            .find(|task| task.stat().is_ok_and(|stat| stat.comm == name));
        let thread = thread
            .unwrap_or_else(|| panic!("thread `{name}` not found"))
            .tid;
        agent.wait("the thread is stopped", || stop_in_system_call(thread));
        // Defer any panic until after detaching, because cleanup can't reap the killed agent while
        // one of its threads is being traced.
        let result = std::panic::catch_unwind(|| {
            agent.wait(&format!("only the `{check}` check fails"), || {
                let failed = failed_checks(&agent);
 matches!(&failed[..], [only] if only.starts_with(check) && only.matches("no progress").count() <= 1)
            });
        });
        ptrace(libc::PTRACE_DETACH, thread);
        result.unwrap();
    }
    agent.wait("the agent is ready again", || {
        failed_checks(&agent).is_empty()
    });
}
