//! Cgroup creation and removal events.

use std::fs;
use std::path::{Path, PathBuf};

use tiercel_agent_capture::kernel_event::{CgroupChange, KernelEventData};

use crate::harness::{capture, skip};

/// Returns the cgroup v2 mount point, which is a subdirectory on hosts that also mount v1.
fn cgroup2_mount() -> Option<PathBuf> {
    let candidates = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(Path::new);
    candidates
        .into_iter()
        .find(|path| path.join("cgroup.procs").exists())
        .map(Path::to_owned)
}

/// The `cgroups` workload: creates two nested cgroups and removes them.
pub(crate) fn run() {
    let outer = cgroup2_mount()
        .unwrap()
        .join(format!("tiercel-test-{}", std::process::id()));
    let inner = outer.join("inner");
    fs::create_dir(&outer).unwrap();
    fs::create_dir(&inner).unwrap();
    fs::remove_dir(&inner).unwrap();
    fs::remove_dir(&outer).unwrap();
}

#[test]
fn created_and_removed_cgroups_are_reported() {
    if cgroup2_mount().is_none() {
        return skip("`cgroups` kernel test: cgroup2 is not mounted");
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

    // Each cgroup has a distinct ID, which is the same in its creation and removal events.
    let [outer_created, inner_created, inner_removed, outer_removed] =
        [0, 1, 2, 3].map(|position: usize| changes[position].id);
    assert_eq!(
        (outer_created, inner_created),
        (outer_removed, inner_removed)
    );
    assert!(outer_created != 0 && outer_created != inner_created);
}
