//! `/readyz` fails while the thread of an actor hangs.

use nix::sys::wait::{WaitPidFlag, waitpid};

use super::*;

/// Returns the names of the checks that fail. The HTTP status must agree with them.
fn failed_checks(agent: &Agent) -> Vec<String> {
    let answer = agent.get("/readyz");
    let body: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    let failed = body["checks"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|check| check["ok"] == false);
    let names: Vec<_> = failed
        .map(|check| check["name"].as_str().unwrap().to_owned())
        .collect();
    assert!(
        answer.starts_with(if names.is_empty() {
            "HTTP/1.1 200"
        } else {
            "HTTP/1.1 503"
        }),
        "{answer}"
    );
    names
}

fn trace(request: libc::c_uint, thread: i32) {
    // SAFETY: these requests have no pointers as arguments.
    let result = unsafe { libc::ptrace(request, thread, 0_usize, 0_usize) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

#[test]
fn agent_is_not_ready_while_an_actor_hangs() {
    if !can_capture() {
        return;
    }
    let (shell, folder) = (Shell::start(), tempfile::tempdir().unwrap());

    // The uplink has a thread only if it is configured. Nothing listens at the address `nobody`.
    let nobody = free_address().unwrap();
    let tls = issue_identity(folder.path());
    let uplink =
        format!("uplink: {{aggregators: ['{nobody}'], {tls}, spool: {{directory: spool}}}}");
    let agent = Agent::launch(
        Place::Host,
        folder,
        shell.process.id(),
        &uplink,
        NO_COMMANDS,
    );
    let process = procfs::process::Process::new(agent.pid().as_raw()).unwrap();

    // Each pair has the name of a thread and its check in `/readyz`. The threads are stopped with
    // ptrace in turn, and only the check of the stopped thread must fail. `waitpid` returns once
    // the thread has stopped.
    for (name, check) in [
        ("capture", "capture_loop"),
        ("detect", "detect"),
        ("self-protection", "self_protection"),
        ("uplink-spool", "uplink"),
    ] {
        agent.wait("the agent is ready", || failed_checks(&agent).is_empty());
        let thread = process
            .tasks()
            .unwrap()
            .flatten()
            .find(|task| task.stat().is_ok_and(|stat| stat.comm == name));
        let thread = thread.unwrap_or_else(|| panic!("no thread `{name}`")).tid;
        trace(libc::PTRACE_SEIZE, thread);
        trace(libc::PTRACE_INTERRUPT, thread);
        waitpid(
            nix::unistd::Pid::from_raw(thread),
            Some(WaitPidFlag::__WALL),
        )
        .unwrap();
        // A panic is delayed until the thread is released, because the cleanup could not wait for a
        // killed agent while one of its threads is traced.
        let noticed = std::panic::catch_unwind(|| {
            agent.wait(&format!("only the check `{check}` fails"), || {
                failed_checks(&agent) == [check]
            });
        });
        trace(libc::PTRACE_DETACH, thread);
        noticed.unwrap();
    }
    agent.wait("the agent is ready again", || {
        failed_checks(&agent).is_empty()
    });
}
