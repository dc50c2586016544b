//! The flags of `clone` and related syscalls.

use tiercel_agent::rules::builtin;
use tiercel_agent_capture::{KernelOptions, KernelSource};

use crate::harness::{Workload, alert_outputs, capture_with};
use crate::on_demand::detector_for_files;
use crate::workload::call;

/// Flags in Falco's order, with their values on Linux.
const FLAGS: [(&str, i32); 11] = [
    ("CLONE_FILES", libc::CLONE_FILES),
    ("CLONE_IO", libc::CLONE_IO),
    ("CLONE_NEWIPC", libc::CLONE_NEWIPC),
    ("CLONE_NEWNET", libc::CLONE_NEWNET),
    ("CLONE_NEWNS", libc::CLONE_NEWNS),
    ("CLONE_NEWPID", libc::CLONE_NEWPID),
    ("CLONE_NEWUTS", libc::CLONE_NEWUTS),
    ("CLONE_UNTRACED", libc::CLONE_UNTRACED),
    ("CLONE_NEWUSER", libc::CLONE_NEWUSER),
    ("CLONE_VFORK", libc::CLONE_VFORK),
    ("CLONE_NEWCGROUP", libc::CLONE_NEWCGROUP),
];

#[test]
fn clone_events_have_the_flags_that_the_kernel_used() {
    let Some(outputs) = fork_outputs("clone flags", "%evt.type %evt.arg.flags") else {
        return;
    };

    let mut expected = Vec::new();
    for (name, _) in FLAGS {
        expected.extend([format!("clone {name}"), format!("clone3 {name}")]);
    }
    expected.extend([
        format!("clone {}", FLAGS.map(|(name, _)| name).join("|")),
        "clone3 CLONE_PARENT_SETTID|CLONE_NEWUSER".to_owned(),
        "clone CLONE_CHILD_IN_PIDNS".to_owned(),
    ]);
    assert_eq!(outputs, expected);
}

pub(crate) fn clone_with_flags() {
    for (_, flag) in FLAGS {
        reap(clone(flag));
        reap(clone3(flag));
    }
    reap(clone(FLAGS.iter().fold(0, |all, (_, flag)| all | flag)));

    // This combination is invalid, and a failed call has no event.
    assert_eq!(clone(libc::CLONE_NEWUSER | libc::CLONE_FS), -1);

    // Have the kernel overwrite the flags in user memory with the child's ID.
    let mut arguments = clone_args(libc::CLONE_NEWUSER | libc::CLONE_PARENT_SETTID);
    let address = arguments.as_mut_ptr() as usize;
    let parent_tid_index = 3;
    arguments[parent_tid_index] = address;
    reap(call(
        libc::SYS_clone3,
        &[arguments.as_mut_ptr() as usize, size_of_val(&arguments)],
    ));

    assert_eq!(call(libc::SYS_unshare, &[libc::CLONE_NEWPID as usize]), 0);
    reap(clone(0));
}

#[cfg(target_arch = "x86_64")]
#[test]
fn legacy_and_32_bit_forks_are_identified() {
    let Some(outputs) = fork_outputs("legacy forks", "%evt.type %evt.via %evt.arg.flags") else {
        return;
    };
    assert_eq!(
        outputs,
        [
            "fork syscall 0",
            "vfork syscall 0",
            "fork compat 0",
            "clone compat CLONE_NEWUSER"
        ]
    );
}

#[cfg(target_arch = "x86_64")]
pub(crate) fn legacy_forks() {
    use crate::syscall_interfaces::int80;

    const I386_FORK: i64 = 2;
    const I386_CLONE: i64 = 120;

    reap(call(libc::SYS_fork, &[]));

    let mut result = libc::SYS_vfork;
    // SAFETY: the child exits without touching the memory that it shares with its parent.
    unsafe {
        std::arch::asm!(
            "syscall", "test rax, rax", "jnz 2f", "mov eax, {exit}", "syscall", "2:",
            exit = const libc::SYS_exit,
            inout("rax") result, in("rdi") 0_u64, out("rcx") _, out("r11") _,
        );
    }
    reap(result);

    reap(int80(I386_FORK, [0; 6]));
    let flags = (libc::CLONE_NEWUSER | libc::SIGCHLD).cast_unsigned();
    reap(int80(I386_CLONE, [flags, 0, 0, 0, 0, 0]));
}

#[test]
fn each_way_to_create_a_user_namespace_alerts_once() {
    let Some(workload) = Workload::start("user namespaces") else {
        return;
    };
    let mut detector = detector_for_files(&builtin::files());
    let options = KernelOptions {
        syscalls: detector.required_syscalls(),
        ..workload.options()
    };
    let captured = capture_with(workload, KernelSource::open(&options).unwrap());

    let mut alerts = detector.handle(&captured.events);
    alerts.extend(detector.finish());
    let flags: Vec<_> = alerts
        .iter()
        .filter(|alert| &*alert.rule == "User namespace created by unexpected program")
        .filter_map(|alert| {
            alert
                .output
                .split(' ')
                .find_map(|word| word.strip_prefix("flags="))
        })
        .collect();
    assert_eq!(
        flags,
        [
            "CLONE_NEWIPC|CLONE_NEWUSER",
            "CLONE_NEWUTS|CLONE_NEWUSER",
            "CLONE_NEWUSER"
        ]
    );
}

pub(crate) fn create_user_namespaces() {
    reap(clone(libc::CLONE_NEWUSER | libc::CLONE_NEWIPC));
    reap(clone3(libc::CLONE_NEWUSER | libc::CLONE_NEWUTS));

    // Only a single-threaded process can unshare its user namespace.
    let child = clone(0);
    if child == 0 {
        call(libc::SYS_unshare, &[libc::CLONE_NEWUSER as usize]);
        // Inheriting the namespace must not alert again.
        reap(clone(0));
    }
    reap(child);
}

/// Formats the events for the processes that a scenario creates.
fn fork_outputs(scenario: &str, output: &str) -> Option<Vec<String>> {
    let condition =
        "evt.type in (clone, clone3, fork, vfork) and not evt.arg.flags contains CLONE_THREAD";
    Some(alert_outputs(Workload::start(scenario)?, condition, output))
}

fn clone(flags: i32) -> i64 {
    call(
        libc::SYS_clone,
        &[(flags | libc::SIGCHLD).cast_unsigned() as usize],
    )
}

fn clone3(flags: i32) -> i64 {
    let arguments = clone_args(flags);
    call(
        libc::SYS_clone3,
        &[arguments.as_ptr() as usize, size_of_val(&arguments)],
    )
}

fn clone_args(flags: i32) -> [usize; 8] {
    [flags, 0, 0, 0, libc::SIGCHLD, 0, 0, 0].map(|word| word.cast_unsigned() as usize)
}

/// Takes the result of a fork. Exits in the child, and waits for the child in the parent.
fn reap(result: i64) {
    if result == 0 {
        call(libc::SYS_exit_group, &[0]);
    }
    let child = usize::try_from(result).expect("the fork should succeed");
    assert_eq!(call(libc::SYS_wait4, &[child]), result);
}
