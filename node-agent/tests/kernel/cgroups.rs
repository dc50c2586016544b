//! Events for created and removed cgroups.

use std::fs;
use std::path::{Path, PathBuf};

use tiercel_agent_capture::kernel_event::{CgroupChange, KernelEventData};

use crate::harness::{capture, skip};

/// Returns the mount point of cgroup v2, which may be below those of v1.
fn unified() -> Option<PathBuf> {
    let places = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(Path::new);
    places
        .into_iter()
        .find(|place| place.join("cgroup.procs").exists())
        .map(Path::to_owned)
}

/// Creates two nested cgroups and removes them.
pub(crate) fn run() {
    let outer = unified()
        .unwrap()
        .join(format!("tiercel-test-{}", std::process::id()));
    let inner = outer.join("inner");
    fs::create_dir(&outer).unwrap();
    fs::create_dir(&inner).unwrap();
    fs::remove_dir(&inner).unwrap();
    fs::remove_dir(&outer).unwrap();
}

/// `capture` runs a scenario in a child process, the workload, and returns its kernel events.
#[test]
fn created_and_removed_cgroups_are_reported() {
    if unified().is_none() {
        return skip("kernel test of `cgroups`: no cgroup2 mount");
    }
    let Some(captured) = capture("cgroups") else {
        return;
    };
    let changes: Vec<&CgroupChange> = captured
        .events
        .iter()
        .filter_map(|event| match &event.data {
            KernelEventData::Cgroup(change) => Some(change),
            _ => None,
        })
        .collect();

    // The workload creates two nested cgroups (`true`), and then removes them (`false`).
    let outer = format!("/tiercel-test-{}", captured.pid);
    let inner = format!("{outer}/inner");
    let reported: Vec<(&str, bool)> = changes
        .iter()
        .map(|change| (&*change.path, change.created))
        .collect();
    assert_eq!(
        reported,
        [
            (&*outer, true),
            (&*inner, true),
            (&*inner, false),
            (&*outer, false)
        ]
    );

    // The removal of a cgroup has the same ID as its creation, and the two cgroups differ.
    let [outer_created, inner_created, inner_removed, outer_removed] =
        [0, 1, 2, 3].map(|position: usize| changes[position].id);
    assert_eq!(
        (outer_created, inner_created),
        (outer_removed, inner_removed)
    );
    assert!(outer_created != 0 && outer_created != inner_created);
}
