//! The state of the hooks, and which programs are attached.

use std::collections::BTreeMap;

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{
    Attachment, BackEnd, HookState, KernelEvent, KernelOptions, KernelSource, RequiredSyscalls,
    SelfProtectionLevel, Source,
};
use tiercel_detection::event::kinds;

use crate::harness::{Captured, Workload, capture, capture_with, drain_until, is_exit_of};
use crate::workload::{MISSING_FILE, STOP};

/// Number of rule changes during the flood.
const CHANGES: usize = 50;

fn states(source: &KernelSource) -> Vec<(&'static str, HookState)> {
    source
        .capabilities()
        .hooks
        .iter()
        .map(|hook| (hook.name, hook.state.clone()))
        .collect()
}

#[test]
fn syscall_hooks_are_attached_if_rules_need_them() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };

    // If the rules need only exits, only the hooks for processes and cgroups are attached.
    let only_exits = RequiredSyscalls::for_kinds(&[kinds::PROCEXIT].into_iter().collect());
    let mut source = KernelSource::open(&KernelOptions {
        syscalls: only_exits.clone(),
        ..workload.options()
    })
    .unwrap();
    for (hook, state) in states(&source) {
        let is_needed = hook.starts_with("sched_process_") || hook.starts_with("cgroup_");
        assert_eq!(
            matches!(state, HookState::Attached(_)),
            is_needed,
            "{hook}: {state}"
        );
        assert!(
            is_needed || state == HookState::NotNeeded,
            "{hook}: {state}"
        );
    }

    // If the rules need all system calls, all hooks are attached.
    source.set_syscalls(&RequiredSyscalls::all()).unwrap();
    assert!(
        states(&source)
            .iter()
            .all(|(_, state)| matches!(state, HookState::Attached(_))),
        "{:?}",
        states(&source)
    );

    // The hooks still work after they were detached and attached again. Only now does the workload
    // run; it makes far more than ten system calls with paths.
    source.set_syscalls(&only_exits).unwrap();
    source.set_syscalls(&RequiredSyscalls::all()).unwrap();
    let captured = capture_with(workload, source);
    assert!(
        captured.paths().count() > 10,
        "reattached hooks capture events"
    );
}

#[test]
fn self_protection_always_needs_the_sys_exit_hook() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let nothing = RequiredSyscalls::for_kinds(&[kinds::PROCEXIT].into_iter().collect());
    let options = KernelOptions {
        syscalls: nothing.clone(),
        self_protection: Some(SelfProtectionLevel::Syscalls),
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();
    for calls in [&nothing, &RequiredSyscalls::all(), &nothing] {
        source.set_syscalls(calls).unwrap();
        let sys_exit = states(&source)
            .into_iter()
            .find(|(hook, _)| *hook == "sys_exit");
        let Some((_, HookState::Attached(back_end))) = sys_exit else {
            panic!("{sys_exit:?}");
        };
        assert_ne!(
            back_end,
            BackEnd::Raw,
            "a raw program cannot call self-protection"
        );
    }
}

#[test]
fn rule_changes_drop_no_events() {
    let Some(mut workload) = Workload::start("flood until stopped") else {
        return;
    };
    // The flood is faster than a reader that also changes the rules, so it has to fit into the ring
    // buffer.
    let options = KernelOptions {
        ring_buffer_size: 256 << 20,
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();

    // The test switches between two sets of system calls that both need all hooks, so that no hook
    // is detached. Detaching waits for every CPU, and would leave time for only a few changes.
    let all = RequiredSyscalls::all();
    let fewer = RequiredSyscalls::for_kinds(
        &[kinds::OPENAT, kinds::CONNECT, kinds::ASYNCEVENT]
            .into_iter()
            .collect(),
    );

    // While the workload opens a missing file in a loop, switch between the two sets, which both
    // include `openat`. After `CHANGES` switches, creating the file `STOP` ends the workload.
    let (pid, directory) = (workload.pid(), workload.directory.path().to_owned());
    let mut events = Vec::new();
    std::thread::scope(|scope| {
        let workload_thread = scope.spawn(|| workload.run());
        let mut changes = 0;
        while !workload_thread.is_finished() {
            source.set_syscalls([&fewer, &all][changes % 2]).unwrap();
            source.next_batch(&mut events).unwrap();
            changes += 1;
            if changes == CHANGES && !workload_thread.is_finished() {
                std::fs::write(directory.join(STOP), "").unwrap();
            }
        }
        assert!(
            changes >= CHANGES,
            "the workload exited after {changes} changes"
        );
    });

    // Read the remaining events, up to the exit of the workload.
    let contains_exit = |some: &[KernelEvent]| some.iter().any(|event| is_exit_of(event, pid));
    let has_exited = contains_exit(&events);
    events.extend(drain_until(&mut source, |rest| {
        has_exited || contains_exit(rest)
    }));

    // The workload has written the number of its opens to `count`. Each open must be an event.
    let is_flood = |event: &&KernelEvent| match &event.data {
        KernelEventData::Open(open) => event.pid == pid && &*open.given == MISSING_FILE,
        _ => false,
    };
    let count: usize = std::fs::read_to_string(workload.directory.path().join("count"))
        .unwrap()
        .parse()
        .unwrap();
    assert_eq!(
        (source.drops().dropped(), source.drops().rate_limited()),
        (0, 0)
    );
    assert_eq!(
        events.iter().filter(is_flood).count(),
        count,
        "captured and attempted opens during {CHANGES} changes"
    );
}

/// Counts the events by process and type.
fn counts(captured: &Captured) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for KernelEvent { pid, data, .. } in &captured.events {
        let name = format!("{data:?}")
            .split(['(', ' '])
            .next()
            .unwrap_or_default()
            .to_owned();
        *counts
            .entry(format!(
                "{} {name}",
                if *pid == captured.pid {
                    "workload"
                } else {
                    "child"
                }
            ))
            .or_default() += 1;
    }
    counts
}

#[test]
fn raw_tracepoints_report_the_same_events() {
    for scenario in ["exec", "paths", "network", "identity"] {
        let (Some(typed), Some(workload)) = (capture(scenario), Workload::start(scenario)) else {
            return;
        };
        let options = KernelOptions {
            attachment: Attachment::RawOnly,
            ..workload.options()
        };
        let source = KernelSource::open(&options).unwrap();
        let is_raw = |(_, state): &(&str, HookState)| *state == HookState::Attached(BackEnd::Raw);
        assert!(states(&source).iter().all(is_raw), "{:?}", states(&source));
        assert_eq!(
            counts(&capture_with(workload, source)),
            counts(&typed),
            "{scenario}"
        );
    }
}

#[test]
fn direct_reads_are_used_if_the_kernel_supports_them() {
    let Some(mut workload) = Workload::start("exec") else {
        return;
    };
    let options = KernelOptions {
        self_protection: Some(SelfProtectionLevel::Syscalls),
        ..workload.options()
    };
    let types = std::fs::read("/sys/kernel/btf/vmlinux").unwrap();
    let is_supported = types
        .split(|byte| *byte == 0)
        .any(|name| name == b"bpf_rdonly_cast");
    assert_eq!(
        KernelSource::open(&options).unwrap().has_direct_reads(),
        is_supported
    );
    workload.run();
}

/// The few events of the workload stay far below the fill level at which a ring buffer wakes its
/// reader. The first event must wake the reader anyway.
#[test]
fn first_event_wakes_the_reader() {
    let Some(mut workload) = Workload::start("exec") else {
        return;
    };
    let options = KernelOptions {
        syscalls: RequiredSyscalls::state(),
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();

    // Empty the ring buffers, so that the next event is the first one.
    source.next_batch(&mut Vec::new()).unwrap();

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        // Forks and execs go to the ring buffer for critical events, which is the last one.
        let critical = source
            .wake_descriptors()
            .pop()
            .unwrap()
            .try_clone_to_owned()
            .unwrap();
        // SAFETY: the `AsyncFd` owns the descriptor.
        let critical = unsafe { tokio::io::unix::AsyncFd::register(critical) }.unwrap();
        workload.run();
        let woken = tokio::time::timeout(crate::harness::TIMEOUT, critical.readable()).await;
        assert!(woken.is_ok(), "no wake-up below the threshold");
    });
}
