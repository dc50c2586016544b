//! Modified hooks and BPF maps are restored, and most maps cannot be modified.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::RawFd;

use aya::maps::{Array, Map, MapData};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use tiercel_agent_capture::{BackEnd, HookState, KernelSource, Repair, Source};

use crate::harness::{Workload, capture, capture_with, missing_requirement};

/// Values of `enum bpf_map_type`.
const HASH: &str = "1";
const ARRAY: &str = "2";
const RING: &str = "27";

const TRACEFS: &str = "/sys/kernel/tracing";

/// Returns the descriptors of this process whose fdinfo has this key, with the fdinfo.
fn objects(key: &str) -> Vec<(RawFd, BTreeMap<String, String>)> {
    let descriptors = fs::read_dir("/proc/self/fdinfo")
        .unwrap()
        .filter_map(|entry| {
            let entry = entry.unwrap();
            let text = fs::read_to_string(entry.path()).ok()?;
            let pairs = text.lines().filter_map(|line| line.split_once(':'));
            let pairs: BTreeMap<_, _> = pairs
                .map(|(key, value)| (key.to_owned(), value.trim().to_owned()))
                .collect();
            Some((entry.file_name().to_str()?.parse().ok()?, pairs))
        });
    descriptors
        .filter(|(_, pairs)| pairs.contains_key(key))
        .collect()
}

#[test]
fn detached_hooks_are_reattached() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    assert_eq!(source.verify_hooks().unwrap(), []);
    let links = objects("link_id");
    let (link, _) = links
        .iter()
        .find(|(_, pairs)| pairs["tp_name"] == "sys_exit")
        .unwrap();
    // With ptrace, an attacker can close the descriptors of the agent.
    nix::unistd::close(*link).unwrap();
    assert_eq!(source.verify_hooks().unwrap(), [Repair::Hook("sys_exit")]);
    assert_eq!(source.verify_hooks().unwrap(), []);
    assert!(
        capture_with(workload, source).paths().count() > 10,
        "events are captured again"
    );
}

/// Returns the descriptors of the links on `sys_exit`, in the order in which their programs run:
/// the main program, and then its standbys if the kernel needs any.
fn links_of_sys_exit() -> Vec<RawFd> {
    let mut links = objects("link_id");
    links.retain(|(_, link)| link["tp_name"] == "sys_exit");
    links.sort_by_key(|(_, link)| link["link_id"].parse::<u32>().unwrap());
    links.into_iter().map(|(link, _)| link).collect()
}

/// Closes the links of `sys_exit` that `select` returns, and lets the agent repair the hook. Then
/// runs the workload `paths`, and returns the number of its events that have paths.
fn paths_after_repair(select: impl Fn(&[RawFd]) -> &[RawFd]) -> Option<usize> {
    let workload = Workload::start("paths")?;
    let mut source = KernelSource::open(&workload.options()).unwrap();

    for link in select(&links_of_sys_exit()) {
        nix::unistd::close(*link).unwrap();
    }
    assert_eq!(source.verify_hooks().unwrap(), [Repair::Hook("sys_exit")]);
    Some(capture_with(workload, source).paths().count())
}

/// Mounts a file system of this type where the agent looks for tracefs. Only this thread and what
/// it starts see the mount.
fn mount_for_tracing(file_system: &str) {
    if missing_requirement().is_some() {
        return;
    }

    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();

    // The kernel does not mount tracefs on top of itself, and the host may have mounted it.
    _ = umount2(TRACEFS, MntFlags::MNT_DETACH);
    mount(
        Some(file_system),
        TRACEFS,
        Some(file_system),
        MsFlags::empty(),
        none,
    )
    .unwrap();
}

/// Returns whether this kernel can preempt programs for system calls, as Linux 7.2 and newer do.
fn preempts_syscall_programs() -> bool {
    let symbols = fs::read_to_string("/proc/kallsyms").unwrap();
    symbols.contains(" trace_call_bpf_faultable\n")
}

/// Checks how `sys_exit` is attached, with how many programs, and whether the agent gives advice.
#[track_caller]
fn check_sys_exit(source: &KernelSource, back_end: BackEnd, programs: usize, advice: Option<&str>) {
    let capabilities = source.capabilities();
    let hook = capabilities
        .hooks
        .iter()
        .find(|hook| hook.name == "sys_exit")
        .unwrap();
    assert_eq!(hook.state, HookState::Attached(back_end));
    assert_eq!(links_of_sys_exit().len(), programs);

    let note = capabilities
        .notes
        .iter()
        .find_map(|note| note.split_once("to prevent that, "));
    assert_eq!(note.map(|(_, advice)| advice), advice);
}

#[test]
fn perf_event_is_used_where_programs_can_be_preempted() {
    mount_for_tracing("tracefs");
    let Some(workload) = Workload::start("paths") else {
        return;
    };

    let source = KernelSource::open(&workload.options()).unwrap();

    if preempts_syscall_programs() {
        check_sys_exit(&source, BackEnd::PerfEvent, 4, None);
    } else {
        check_sys_exit(&source, BackEnd::Typed, 1, None);
    }
}

/// Without standbys, busy processes could hide that a path was changed during a system call.
#[test]
fn sys_enter_has_standbys_where_programs_can_be_preempted() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };

    let _source = KernelSource::open(&workload.options()).unwrap();

    let mut links = objects("link_id");
    links.retain(|(_, link)| link["tp_name"] == "sys_enter");
    assert_eq!(links.len(), if preempts_syscall_programs() { 4 } else { 1 });
}

#[test]
fn typed_tracepoint_replaces_a_perf_event_that_cannot_be_restored() {
    mount_for_tracing("tracefs");
    let Some(expected) = capture("paths").map(|captured| captured.paths().count()) else {
        return;
    };
    let workload = Workload::start("paths").unwrap();
    let mut source = KernelSource::open(&workload.options()).unwrap();

    mount_for_tracing("tmpfs");
    nix::unistd::close(links_of_sys_exit()[0]).unwrap();
    assert_eq!(source.verify_hooks().unwrap(), [Repair::Hook("sys_exit")]);

    if preempts_syscall_programs() {
        let advice = "mount tracefs at /sys/kernel/tracing";
        check_sys_exit(&source, BackEnd::Typed, 4, Some(advice));
    } else {
        check_sys_exit(&source, BackEnd::Typed, 1, None);
    }
    assert_eq!(capture_with(workload, source).paths().count(), expected);
}

#[test]
fn each_event_is_recorded_once_after_a_repair_with_tracefs() {
    mount_for_tracing("tracefs");
    check_repairs_of_each_program();
}

#[test]
fn each_event_is_recorded_once_after_a_repair_without_tracefs() {
    mount_for_tracing("tmpfs");
    check_repairs_of_each_program();
}

/// The main program must run before its standbys, or each event would be recorded twice.
fn check_repairs_of_each_program() {
    let Some(expected) = capture("paths").map(|captured| captured.paths().count()) else {
        return;
    };

    let first = paths_after_repair(|links| &links[..1]);
    let last = paths_after_repair(|links| &links[links.len() - 1..]);
    let all = paths_after_repair(|links| links);
    assert_eq!([first, last, all], [Some(expected); 3]);
}

#[test]
fn modified_maps_are_restored() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    let maps = objects("map_id");
    let calls = maps
        .iter()
        .find(|(_, map)| map["max_entries"] == "576" && map["map_type"] == ARRAY)
        .unwrap();
    let map = MapData::from_id(calls.1["map_id"].parse().unwrap()).unwrap();
    let mut rows = Array::<_, [u8; 24]>::try_from(Map::Array(map)).unwrap();
    for row in 0..rows.len() {
        rows.set(row, [0; 24], 0).unwrap();
    }
    let repairs = source.verify_hooks().unwrap();
    assert!(matches!(repairs[..], [Repair::Maps(100..)]), "{repairs:?}");
    assert!(
        capture_with(workload, source).paths().count() > 10,
        "events are captured again"
    );
}

/// An attacker could blind the sensor by writing to its BPF maps. So all maps are frozen, except
/// those that the agent itself must still write to. This test fails if another map is writable.
#[test]
fn only_ring_buffers_and_data_of_rules_are_writable() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let _source = KernelSource::open(&workload.options()).unwrap();

    // `objects` returns the `/proc/self/fdinfo` of each BPF map of this process. It has no names,
    // so a map that is not frozen is identified by its type and its maximum number of entries. The
    // list is sorted as text.
    let mut writable: Vec<_> = objects("map_id")
        .into_iter()
        .filter(|(_, map)| map["frozen"] == "0")
        .map(|(_, map)| (map["map_type"].clone(), map["max_entries"].clone()))
        .collect();
    writable.sort();
    let expected = [
        (HASH, "16384"), // `joined_host`: processes that left a container for the host
        (HASH, "4096"),  // `named_files`: files that rules name
        (HASH, "65536"), // `scope_tree`: processes in scope
        (ARRAY, "1"),    // `joined_host_states`: whether `joined_host` is used or full
        (ARRAY, "1"),    // `with_environment`: whether environments are captured
        (ARRAY, "128"),  // `ring_operations`: operations of io_uring
        (ARRAY, "16"),   // `path_trigrams`: parts of paths in rules
        (ARRAY, "256"),  // `value_filters`: tests of argument values
        (ARRAY, "32"),   // `socketcalls`: functions of socketcall
        (ARRAY, "576"),  // `calls`: system calls
        // The ring buffers for critical, normal and bulk events.
        (RING, "4194304"),
        (RING, "4194304"),
        (RING, "8388608"),
    ];
    assert_eq!(
        writable,
        expected.map(|(kind, rows)| (kind.to_owned(), rows.to_owned()))
    );
}
