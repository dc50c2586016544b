//! Modified hooks and BPF maps are restored, and most maps cannot be modified.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::RawFd;

use aya::maps::{Array, Map, MapData};
use tiercel_agent::capture::{KernelSource, Repair, Source};

use crate::harness::{Workload, capture, capture_with};

/// Values of `enum bpf_map_type`.
const HASH: &str = "1";
const ARRAY: &str = "2";
const RING: &str = "27";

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

/// Returns the number of events with paths in a workload. Before it runs, the selected links of
/// `sys_exit` are closed, and the agent repairs the hook.
fn paths_after_repair(select: impl Fn(&[RawFd]) -> &[RawFd]) -> Option<usize> {
    let workload = Workload::start("paths")?;
    let mut source = KernelSource::open(&workload.options()).unwrap();

    for link in select(&links_of_sys_exit()) {
        nix::unistd::close(*link).unwrap();
    }
    assert_eq!(source.verify_hooks().unwrap(), [Repair::Hook("sys_exit")]);
    Some(capture_with(workload, source).paths().count())
}

/// The main program must run before its standbys, or each event would be recorded twice.
#[test]
fn each_event_is_recorded_once_after_any_program_of_a_hook_was_restored() {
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
