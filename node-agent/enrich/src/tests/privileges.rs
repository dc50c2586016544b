//! Detection of privileges that a process did not get through a documented kernel mechanism.

use tiercel_agent_capture::kernel_event::{Exec, KernelEvent, KernelEventData, Scalar};

use super::test_host::{
    SECOND_NS, TestHost, enricher, exec, fork, kernel_event, snapshot, task, task_of,
};
use crate::{Enricher, Options};

const ALL_CAPABILITIES: u64 = 0x1ff_ffff_ffff;
const CONTAINER_DEFAULT: u64 = 0xa804_25fb;
const HOST_USER_NAMESPACE: u32 = 0xEFFF_FFFD;

/// Returns the event with other credentials of its task.
fn with_credentials(
    mut kernel_event: KernelEvent,
    uid: u32,
    permitted: u64,
    users: u32,
) -> KernelEvent {
    let task = task_of(&mut kernel_event);
    task.uid = uid;
    task.capabilities = [permitted; 3];
    task.namespaces[3] = users;
    kernel_event
}

fn of_privileged_file(mut kernel_event: KernelEvent) -> KernelEvent {
    let KernelEventData::Exec(exec) = &mut kernel_event.data else {
        panic!("only executed files can grant privileges")
    };
    **exec = Exec {
        exe_privileged: true,
        ..std::mem::take(exec)
    };
    kernel_event
}

fn setuid(pid: u32, uid: u32, permitted: u64, users: u32) -> KernelEvent {
    let mut identity = task(pid, 100, "x");
    (identity.uid, identity.capabilities, identity.namespaces[3]) = (uid, [permitted; 3], users);
    kernel_event(
        pid,
        KernelEventData::Scalar(Scalar {
            syscall: 105,
            task: Some(Box::new(identity)),
            ..Scalar::default()
        }),
    )
}

/// The shell 100 runs as root.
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

/// Returns whether the process of the last event has unexplained privileges.
fn is_marked(events: impl IntoIterator<Item = KernelEvent>) -> bool {
    let mut enricher = root_shell();
    let last = events
        .into_iter()
        .filter_map(|event| enricher.handle(&event))
        .last();
    last.expect("no event is filtered")
        .process
        .unexplained_privileges
}

/// The shell 200 runs as an unprivileged user.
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
fn exec_after_a_privilege_escalation_in_the_kernel_is_marked() {
    let shell = with_credentials(
        exec(200, 100, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );
    assert!(is_marked(user_shell().into_iter().chain([shell.clone()])));
    let [child, program] = [fork(200, 300, "bash"), exec(300, 200, "sh")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    assert!(is_marked(user_shell().into_iter().chain([child, program])));
    let [child, program] = [fork(200, 300, "sh"), exec(300, 200, "id")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    assert!(
        !is_marked(user_shell().into_iter().chain([shell, child, program])),
        "only the first program is marked"
    );
}

#[test]
fn setuid_files_and_file_capabilities_explain_privileges() {
    let sudo = of_privileged_file(with_credentials(
        exec(200, 100, "sudo"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    ));
    let [child, program] = [fork(200, 300, "sudo"), exec(300, 200, "id")]
        .map(|event| with_credentials(event, 0, ALL_CAPABILITIES, HOST_USER_NAMESPACE));
    assert!(!is_marked(
        user_shell().into_iter().chain([sudo, child, program])
    ));
    let ping = with_credentials(exec(200, 100, "ping"), 1000, 1 << 13, HOST_USER_NAMESPACE);
    assert!(is_marked(user_shell().into_iter().chain([ping.clone()])));
    assert!(!is_marked(
        user_shell().into_iter().chain([of_privileged_file(ping)])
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
    assert!(!is_marked(root.into_iter().chain([
        setuid(200, 1000, ALL_CAPABILITIES, HOST_USER_NAMESPACE),
        child,
        program
    ])));
}

/// A process is marked if it has capabilities that it cannot have got legitimately. Being root in a
/// container does not explain more capabilities than the container has.
#[test]
fn container_root_with_capabilities_of_the_host_is_marked() {
    // Process 200 is forked as root (UID 0) with all capabilities. `fork` takes the parent and the
    // child, whereas `exec` takes the process and its parent.
    let runtime_fork = with_credentials(
        fork(100, 200, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );

    // It executes a shell, which has only the default capabilities of a container.
    let root = with_credentials(
        exec(200, 100, "sh"),
        0,
        CONTAINER_DEFAULT,
        HOST_USER_NAMESPACE,
    );

    // Its child 300 has all capabilities without an explanation, and then executes a program.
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

    // `is_marked` handles the events, and checks the process of the last one, which is the child.
    // The mark survives its exec.
    assert!(is_marked([runtime_fork, root, child, program]));
}

#[test]
fn capabilities_of_a_user_namespace_are_valid_only_inside() {
    let inside = [
        setuid(200, 1000, ALL_CAPABILITIES, 7),
        with_credentials(exec(200, 100, "sh"), 1000, ALL_CAPABILITIES, 7),
    ];
    assert!(!is_marked(user_shell().into_iter().chain(inside.clone())));
    let outside = with_credentials(
        exec(200, 100, "sh"),
        0,
        ALL_CAPABILITIES,
        HOST_USER_NAMESPACE,
    );
    assert!(is_marked(
        user_shell().into_iter().chain(inside).chain([outside])
    ));
}

#[test]
fn dropped_events_cause_no_marks() {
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
        .expect("an exec is an event");
    assert!(!event.process.unexplained_privileges);
}

/// At the boot of a node, containers start together with the agent. The snapshot then shows the
/// unprivileged application, and the waiting events show how the runtime has prepared it as root.
#[test]
fn events_from_before_the_snapshot_are_not_blamed_on_the_program_in_it() {
    let mut snapshot = snapshot();
    let application = &mut snapshot.processes[0];
    application.uid = 1000;
    application.namespaces[3] = HOST_USER_NAMESPACE;
    let options = Options {
        snapshot_period_ns: 9 * SECOND_NS..11 * SECOND_NS,
        ..Options::default()
    };
    let mut enricher = Enricher::new(&snapshot, Box::new(TestHost::default()), options);

    let preparation = setuid(100, 1000, ALL_CAPABILITIES, HOST_USER_NAMESPACE);
    assert!(enricher.handle(&preparation).is_none());
    let start = with_credentials(exec(100, 1, "shop"), 1000, 0, HOST_USER_NAMESPACE);
    let started = enricher.handle(&start).unwrap();
    assert!(!started.process.unexplained_privileges);

    let after_snapshot = KernelEvent {
        boot_ns: 11 * SECOND_NS,
        ..preparation
    };
    let escalated = enricher.handle(&after_snapshot).unwrap();
    assert!(escalated.process.unexplained_privileges);
}
