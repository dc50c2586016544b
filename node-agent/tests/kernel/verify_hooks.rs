//! Tests that the agent repairs tampered hooks and BPF maps, and that most maps cannot be modified.
//! The lossless hook depends on the kernel, so it is tested in `dev/kernels`.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::RawFd;

use aya::maps::{Array, Map, MapData};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use tiercel_agent_capture::{Backend, HookState, KernelSource, Repair, Source};

use crate::harness::{Workload, capture, capture_with, missing_requirement};
use crate::preemption::{is_preemption_disabled, preempts_syscall_programs};

/// Values of `enum bpf_map_type`.
const HASH: &str = "1";
const ARRAY: &str = "2";
const RINGBUF: &str = "27";

const TRACEFS: &str = "/sys/kernel/tracing";

/// Returns this process's file descriptors whose fdinfo contains `key`, along with the parsed
/// fdinfo.
fn fdinfos_with(key: &str) -> Vec<(RawFd, BTreeMap<String, String>)> {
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
    hide_tracefs();
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    assert_eq!(source.verify_hooks().unwrap(), []);
    // An attacker can close the agent's file descriptors with ptrace.
    nix::unistd::close(sys_exit_links()[0]).unwrap();
    assert_eq!(source.verify_hooks().unwrap(), [Repair::Hook("sys_exit")]);
    assert_eq!(source.verify_hooks().unwrap(), []);
    assert!(
        capture_with(workload, source).path_calls().count() > 10,
        "events should be captured again"
    );
}

/// Returns the `sys_exit` link descriptors in execution order: the main program first, then any
/// standbys. A standby is a backup program that records the event if the kernel skips the main
/// program.
fn sys_exit_links() -> Vec<RawFd> {
    let mut links = fdinfos_with("link_id");
    links.retain(|(_, link)| link["tp_name"] == "sys_exit");
    links.sort_by_key(|(_, link)| link["link_id"].parse::<u32>().unwrap());
    links.into_iter().map(|(link, _)| link).collect()
}

/// Closes the `sys_exit` links chosen by `select` and has the agent repair the hook. Then runs the
/// `paths` workload and returns its path event count.
fn count_path_events_after_repair(select: impl Fn(&[RawFd]) -> &[RawFd]) -> Option<usize> {
    let workload = Workload::start("paths")?;
    let mut source = KernelSource::open(&workload.options()).unwrap();

    for link in select(&sys_exit_links()) {
        nix::unistd::close(*link).unwrap();
    }
    assert_eq!(source.verify_hooks().unwrap(), [Repair::Hook("sys_exit")]);
    Some(capture_with(workload, source).path_calls().count())
}

/// Makes the lossless hook unavailable to this thread and its children.
fn hide_tracefs() {
    if missing_requirement().is_some() {
        return;
    }

    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
    mount(none, TRACEFS, Some("tmpfs"), MsFlags::empty(), none).unwrap();
}

/// Also hides any `preempt=none` boot parameter, so that the agent uses standbys on Linux 7.2 and
/// later.
fn force_standbys() {
    if missing_requirement().is_some() {
        return;
    }

    hide_tracefs();
    let none = None::<&str>;
    mount(
        Some("/dev/null"),
        "/proc/cmdline",
        none,
        MsFlags::MS_BIND,
        none,
    )
    .unwrap();
}

/// Checks the `sys_exit` hook's program count, and the advice in the capability notes.
#[track_caller]
fn check_sys_exit(source: &KernelSource, programs: usize, advice: Option<&str>) {
    let capabilities = source.capabilities();
    let hook = capabilities
        .hooks
        .iter()
        .find(|hook| hook.name == "sys_exit")
        .unwrap();
    assert_eq!(hook.state, HookState::Attached(Backend::Typed));
    assert_eq!(sys_exit_links().len(), programs);

    let note = capabilities
        .notes
        .iter()
        .find_map(|note| note.split_once("to prevent this, "));
    assert_eq!(note.map(|(_, advice)| advice), advice);
}

#[test]
fn fallback_has_standbys_where_programs_can_be_preempted() {
    force_standbys();
    let Some(workload) = Workload::start("paths") else {
        return;
    };

    let source = KernelSource::open(&workload.options()).unwrap();

    if preempts_syscall_programs() {
        check_sys_exit(&source, 4, Some("mount tracefs at /sys/kernel/tracing"));
    } else {
        check_sys_exit(&source, 1, None);
    }
}

/// Without standbys, busy processes could make the kernel skip the `sys_enter` program, which would
/// hide a path argument that changes during a syscall.
#[test]
fn sys_enter_has_standbys_where_programs_can_be_preempted() {
    force_standbys();
    let Some(workload) = Workload::start("paths") else {
        return;
    };

    let _source = KernelSource::open(&workload.options()).unwrap();

    let mut links = fdinfos_with("link_id");
    links.retain(|(_, link)| link["tp_name"] == "sys_enter");
    assert_eq!(links.len(), if preempts_syscall_programs() { 4 } else { 1 });
}

#[test]
fn standbys_follow_the_preemption_mode() {
    hide_tracefs();
    let Some(workload) = Workload::start("paths") else {
        return;
    };

    let _source = KernelSource::open(&workload.options()).unwrap();

    let needs_standbys = preempts_syscall_programs() && !is_preemption_disabled();
    assert_eq!(sys_exit_links().len(), if needs_standbys { 4 } else { 1 });
}

/// Checks that the event count is unchanged after repairing the first, the last or all `sys_exit`
/// links. The main program must still run before its standbys, or each event would be recorded
/// twice.
#[test]
fn each_event_is_recorded_once_after_a_repair() {
    force_standbys();
    let Some(expected) = capture("paths").map(|captured| captured.path_calls().count()) else {
        return;
    };

    let first = count_path_events_after_repair(|links| &links[..1]);
    let last = count_path_events_after_repair(|links| &links[links.len() - 1..]);
    let all = count_path_events_after_repair(|links| links);
    assert_eq!([first, last, all], [Some(expected); 3]);
}

#[test]
fn modified_maps_are_restored() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let mut source = KernelSource::open(&workload.options()).unwrap();
    let maps = fdinfos_with("map_id");
    let calls = maps
        .iter()
        .find(|(_, map)| map["max_entries"] == "576" && map["map_type"] == ARRAY)
        .unwrap();
    let map = MapData::from_id(calls.1["map_id"].parse().unwrap()).unwrap();
    let mut array = Array::<_, [u8; 24]>::try_from(Map::Array(map)).unwrap();
    for index in 0..array.len() {
        array.set(index, &[0; 24], 0).unwrap();
    }
    let repairs = source.verify_hooks().unwrap();
    assert!(matches!(repairs[..], [Repair::Maps(100..)]), "{repairs:?}");
    assert!(
        capture_with(workload, source).path_calls().count() > 10,
        "events should be captured again"
    );
}

/// An attacker could blind the sensor by writing to its BPF maps, so every map is frozen except for
/// the ring buffers and the maps that the agent itself needs to write to.
#[test]
fn only_ring_buffers_and_rule_data_are_writable() {
    let Some(workload) = Workload::start("paths") else {
        return;
    };
    let _source = KernelSource::open(&workload.options()).unwrap();

    // fdinfo doesn't include map names, so identify each map by its type and maximum entry count.
    // The list is sorted lexicographically.
    let mut writable: Vec<_> = fdinfos_with("map_id")
        .into_iter()
        .filter(|(_, map)| map["frozen"] == "0")
        .map(|(_, map)| (map["map_type"].clone(), map["max_entries"].clone()))
        .collect();
    writable.sort();
    let expected = [
        (HASH, "16384"), // `joined_host`: processes that left a container for the host
        (HASH, "4096"),  // `named_files`: files named in rules
        (HASH, "65536"), // `scope_tree`: processes in scope
        (ARRAY, "1"),    // `joined_host_states`: whether `joined_host` is used or full
        (ARRAY, "1"),    // `named_inodes`: inode numbers of files named in rules
        (ARRAY, "1"),    // `with_environment`: whether environments are captured
        (ARRAY, "128"),  // `ring_operations`: io_uring operations
        (ARRAY, "16"),   // `path_trigrams`: path fragments from rules
        (ARRAY, "256"),  // `value_filters`: argument value filters
        (ARRAY, "32"),   // `socketcalls`: socketcall subcalls
        (ARRAY, "576"),  // `calls`: system calls
        // The ring buffers for critical, normal and bulk events.
        (RINGBUF, "4194304"),
        (RINGBUF, "4194304"),
        (RINGBUF, "8388608"),
    ];
    assert_eq!(
        writable,
        expected.map(|(kind, entries)| (kind.to_owned(), entries.to_owned()))
    );
}
