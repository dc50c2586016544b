//! Tests detection of privileges that weren't gained through a documented kernel mechanism.

use tiercel_agent_capture::kernel_event::{Exec, KernelEvent, KernelEventData, Scalar};

use super::test_host::{
    SECOND_NS, TestHost, enricher, exec, fork, kernel_event, snapshot, task, task_mut,
};
use crate::{Enricher, Options};

const ALL_CAPABILITIES: u64 = 0x1ff_ffff_ffff;
const CONTAINER_CAPABILITIES: u64 = 0xa804_25fb;
const HOST_USER_NAMESPACE: u32 = 0xEFFF_FFFD;

fn with_credentials(
    mut kernel_event: KernelEvent,
    uid: u32,
    permitted: u64,
    user_namespace: u32,
) -> KernelEvent {
    let task = task_mut(&mut kernel_event);
    task.uid = uid;
    task.capabilities = [permitted; 3];
    task.namespaces[3] = user_namespace;
    kernel_event
}

fn with_privileged_exe(mut kernel_event: KernelEvent) -> KernelEvent {
    let KernelEventData::Exec(exec) = &mut kernel_event.data else {
        panic!("not an exec event")
    };
    **exec = Exec {
        exe_privileged: true,
        ..std::mem::take(exec)
    };
    kernel_event
}

fn setuid(pid: u32, uid: u32, permitted: u64, user_namespace: u32) -> KernelEvent {
    let mut identity = task(pid, 100, "x");
    (identity.uid, identity.capabilities, identity.namespaces[3]) =
        (uid, [permitted; 3], user_namespace);
    kernel_event(
        pid,
        KernelEventData::Scalar(Scalar {
            syscall: 105,
            task: Some(Box::new(identity)),
            ..Scalar::default()
        }),
    )
}

/// Returns an enricher with a root shell at PID 100.
fn root_shell() -> Enricher {
    let mut enricher = enricher(&TestHost::default());
    enricher.handle(&with_credentials(
        exec(100, 1, "bash"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    ));
    enricher
}

/// Returns whether the last event's process has unexplained privileges.
fn is_flagged(events: impl IntoIterator<Item = KernelEvent>) -> bool {
    let mut enricher = root_shell();
    let last = events
        .into_iter()
        .filter_map(|event| enricher.handle(&event))
        .last();
    last.expect("events should not be filtered")
        .process
        .unexplained_privileges
}

/// Returns the events that start an unprivileged shell at PID 200.
fn user_shell() -> [KernelEvent; 2] {
    [
        with_credentials(
            fork(100, 200, "bash"),
            0,
            ALL_CAPABILITIES,
            HOST_USER_NAMESPACE,
        ),
        with_credentials(exec(200, 100, "bash"), 1000, 0, HOST_USER_NAMESPACE),
    ]
}

#[test]
fn flags_exec_after_kernel_privilege_escalation() {
    let shell = with_credentials(
        exec(200, 100, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );
    assert!(is_flagged(user_shell().into_iter().chain([shell.clone()])));
    let [child, program] = [fork(200, 300, "bash"), exec(300, 200, "sh")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    assert!(is_flagged(user_shell().into_iter().chain([child, program])));
    let [child, program] = [fork(200, 300, "sh"), exec(300, 200, "id")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    assert!(
        !is_flagged(user_shell().into_iter().chain([shell, child, program])),
        "only the first program should be flagged"
    );
}

#[test]
fn setuid_files_and_file_capabilities_explain_privileges() {
    let sudo = with_privileged_exe(with_credentials(
        exec(200, 100, "sudo"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    ));
    let [child, program] = [fork(200, 300, "sudo"), exec(300, 200, "id")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    assert!(!is_flagged(
        user_shell().into_iter().chain([sudo, child, program])
    ));
    let ping = with_credentials(exec(200, 100, "ping"), 1000, 1 << 13, HOST_USER_NAMESPACE);
    assert!(is_flagged(user_shell().into_iter().chain([ping.clone()])));
    assert!(!is_flagged(
        user_shell().into_iter().chain([with_privileged_exe(ping)])
    ));
}

#[test]
fn root_may_regain_dropped_capabilities() {
    let root = [fork(100, 200, "d"), exec(200, 100, "d")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    let child = with_credentials(fork(200, 300, "d"), 0, 1 << 10, HOST_USER_NAMESPACE);
    let program = with_credentials(
        exec(300, 200, "helper"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );
    assert!(!is_flagged(root.into_iter().chain([
        setuid(200, 1000, ALL_CAPABILITIES, HOST_USER_NAMESPACE),
        child,
        program
    ])));
}

/// Being root in a container doesn't explain capabilities beyond those granted to the container.
#[test]
fn flags_container_root_with_host_capabilities() {
    // The runtime forks PID 200 as root with all capabilities.
    let runtime_fork = with_credentials(
        fork(100, 200, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );

    // The process executes a shell with only the default container capabilities.
    let root = with_credentials(
        exec(200, 100, "sh"),
        0,
        CONTAINER_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );

    // The shell's child unexpectedly has all capabilities, and then executes a program.
    let child = with_credentials(
        fork(200, 300, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );
    let program = with_credentials(
        exec(300, 200, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );

    // The flag survives the child's exec.
    assert!(is_flagged([runtime_fork, root, child, program]));
}

#[test]
fn capabilities_are_scoped_to_their_user_namespace() {
    let inside = [
        setuid(200, 1000, ALL_CAPABILITIES, 7),
        with_credentials(exec(200, 100, "sh"), 1000, ALL_CAPABILITIES, 7),
    ];
    assert!(!is_flagged(user_shell().into_iter().chain(inside.clone())));
    let outside = with_credentials(
        exec(200, 100, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );
    assert!(is_flagged(
        user_shell().into_iter().chain(inside).chain([outside])
    ));
}

#[test]
fn dropped_events_do_not_cause_false_positives() {
    let mut enricher = root_shell();
    user_shell()
        .iter()
        .for_each(|event| drop(enricher.handle(event)));
    enricher.report_drops(true);
    let event = enricher
        .handle(&with_credentials(
            exec(200, 100, "id"),
            0,
            ALL_CAPABILITIES,
            HOST_USER_NAMESPACE,
        ))
        .expect("exec should produce an event");
    assert!(!event.process.unexplained_privileges);
}

/// At boot, containers start concurrently with the agent. The snapshot can already show the
/// unprivileged application while the events from the runtime's privileged setup are still queued.
#[test]
fn does_not_flag_events_older_than_the_snapshot() {
    let mut snapshot = snapshot();
    let application = &mut snapshot.processes[0];
    application.uid = 1000;
    application.namespaces[3] = HOST_USER_NAMESPACE;
    let options = Options {
        snapshot_period_ns: 9 * SECOND_NS..11 * SECOND_NS,
        ..Options::default()
    };
    let mut enricher = Enricher::new(&snapshot, Box::new(TestHost::default()), options);

    let runtime_setup = setuid(100, 1000, ALL_CAPABILITIES, HOST_USER_NAMESPACE);
    assert!(enricher.handle(&runtime_setup).is_none());
    let application_exec = with_credentials(exec(100, 1, "shop"), 1000, 0, HOST_USER_NAMESPACE);
    let exec_event = enricher.handle(&application_exec).unwrap();
    assert!(!exec_event.process.unexplained_privileges);

    let after_snapshot = KernelEvent {
        boot_ns: 11 * SECOND_NS,
        ..runtime_setup
    };
    let escalation = enricher.handle(&after_snapshot).unwrap();
    assert!(escalation.process.unexplained_privileges);
}
