//! Hook states and program attachment.

use std::collections::BTreeMap;

use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{
    Attachment, Backend, HookState, KernelEvent, KernelOptions, KernelSource, RequiredSyscalls,
    SelfProtectionLevel, Source,
};
use tiercel_detection::event::kinds;

use crate::harness::{CapturedRun, Workload, capture, capture_with, drain_until, is_process_exit};
use crate::workload::{MISSING_FILE, STOP};

/// Number of rule changes to make while the workload floods the sensor with events.
const RULE_CHANGES: usize = 50;

fn hook_states(source: &KernelSource) -> Vec<(&'static str, HookState)> {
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

    // If the rules only need process exit events, only the process and cgroup hooks are attached.
    let only_exits = RequiredSyscalls::for_kinds(&[kinds::PROCEXIT].into_iter().collect());
    let mut source = KernelSource::open(&KernelOptions {
        syscalls: only_exits.clone(),
        ..workload.options()
    })
    .unwrap();
    for (hook, state) in hook_states(&source) {
        let is_needed = hook == "task_newtask"
            || hook.starts_with("sched_process_")
            || hook.starts_with("cgroup_");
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
        hook_states(&source)
            .iter()
            .all(|(_, state)| matches!(state, HookState::Attached(_))),
        "{:?}",
        hook_states(&source)
    );

    // The hooks still work after being detached and reattached. The workload, which only runs now,
    // makes well over ten path-based syscalls.
    source.set_syscalls(&only_exits).unwrap();
    source.set_syscalls(&RequiredSyscalls::all()).unwrap();
    let captured = capture_with(workload, source);
    assert!(
        captured.path_calls().count() > 10,
        "reattached hooks should capture events"
    );
}

#[test]
fn self_protection_always_needs_the_sys_exit_hook() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let only_exits = RequiredSyscalls::for_kinds(&[kinds::PROCEXIT].into_iter().collect());
    let options = KernelOptions {
        syscalls: only_exits.clone(),
        self_protection: Some(SelfProtectionLevel::Syscalls),
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();
    for calls in [&only_exits, &RequiredSyscalls::all(), &only_exits] {
        source.set_syscalls(calls).unwrap();
        let sys_exit = hook_states(&source)
            .into_iter()
            .find(|(hook, _)| *hook == "sys_exit");
        let Some((_, HookState::Attached(backend))) = sys_exit else {
            panic!("{sys_exit:?}");
        };
        assert_ne!(
            backend,
            Backend::Raw,
            "a raw program cannot call self-protection"
        );
    }
}

#[test]
fn rule_changes_drop_no_events() {
    let Some(mut workload) = Workload::start("flood until stopped") else {
        return;
    };
    // The test can't keep up with the flood while it is also changing the rules, so the ring buffer
    // must be large enough to hold all the events.
    let options = KernelOptions {
        ring_buffer_size: 256 << 20,
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();

    // Both syscall sets need every hook, so no hook is ever detached. Detaching waits for every
    // CPU, which would leave time for only a few changes.
    let all = RequiredSyscalls::all();
    let fewer = RequiredSyscalls::for_kinds(
        &[kinds::OPENAT, kinds::CONNECT, kinds::ASYNCEVENT]
            .into_iter()
            .collect(),
    );

    // Alternate between the two sets, which both include `openat`, while the workload opens a
    // missing file in a loop. Creating the `STOP` file stops the workload.
    let (pid, directory) = (workload.pid(), workload.directory.path().to_owned());
    let mut events = Vec::new();
    std::thread::scope(|scope| {
        let workload_thread = scope.spawn(|| workload.run());
        let mut changes = 0;
        while !workload_thread.is_finished() {
            source.set_syscalls([&fewer, &all][changes % 2]).unwrap();
            source.next_batch(&mut events).unwrap();
            changes += 1;
            if changes == RULE_CHANGES && !workload_thread.is_finished() {
                std::fs::write(directory.join(STOP), "").unwrap();
            }
        }
        assert!(
            changes >= RULE_CHANGES,
            "the workload exited after {changes} changes"
        );
    });

    // Read the remaining events, up to the workload's exit.
    let contains_exit =
        |batch: &[KernelEvent]| batch.iter().any(|event| is_process_exit(event, pid));
    let has_exited = contains_exit(&events);
    events.extend(drain_until(&mut source, |rest| {
        has_exited || contains_exit(rest)
    }));

    // The workload saved its open count to `count`. Every open must have produced an event.
    let is_flood = |event: &&KernelEvent| match &event.data {
        KernelEventData::Open(open) => event.pid == pid && &*open.raw_path == MISSING_FILE,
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
        "captured and attempted opens differ after {RULE_CHANGES} rule changes"
    );
}

/// Counts the events by process and type.
fn event_counts(captured: &CapturedRun) -> BTreeMap<String, usize> {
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
        let is_raw = |(_, state): &(&str, HookState)| *state == HookState::Attached(Backend::Raw);
        assert!(
            hook_states(&source).iter().all(is_raw),
            "{:?}",
            hook_states(&source)
        );
        assert_eq!(
            event_counts(&capture_with(workload, source)),
            event_counts(&typed),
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
    let btf = std::fs::read("/sys/kernel/btf/vmlinux").unwrap();
    let is_supported = btf
        .split(|byte| *byte == 0)
        .any(|name| name == b"bpf_rdonly_cast");
    assert_eq!(
        KernelSource::open(&options).unwrap().has_direct_reads(),
        is_supported
    );
    workload.run();
}

/// The workload produces far too few events to reach the ring buffer's wakeup threshold, but the
/// first event must wake the reader anyway.
#[test]
fn first_event_wakes_the_reader() {
    let Some(mut workload) = Workload::start("exec") else {
        return;
    };
    let options = KernelOptions {
        syscalls: RequiredSyscalls::for_process_table(),
        ..workload.options()
    };
    let mut source = KernelSource::open(&options).unwrap();

    // Drain the ring buffers so that the next event arrives in an empty buffer.
    source.next_batch(&mut Vec::new()).unwrap();

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        // Forks and execs go to the critical ring buffer, which is the last one.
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
        assert!(woken.is_ok(), "the reader wasn't woken below the threshold");
    });
}
