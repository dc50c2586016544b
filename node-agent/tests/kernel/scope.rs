//! Limiting capture to a single cgroup or process tree.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{KernelOptions, KernelSource, RequiredSyscalls, Scope};
use tiercel_detection::event::kinds;

use crate::harness::{Workload, capture_with, drain_until, is_process_exit, skip};

/// A cgroup that is removed on drop.
pub(crate) struct Cgroup(PathBuf);

impl Cgroup {
    /// Creates a cgroup with an `inner` child under the first cgroup2 mount. Returns `None` on
    /// failure.
    pub(crate) fn create(name: &str) -> Option<Self> {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let unified = mounts
            .lines()
            .find(|line| line.split(' ').nth(2) == Some("cgroup2"))?;
        let path = PathBuf::from(unified.split(' ').nth(1)?).join(name);
        fs::create_dir(&path)
            .and_then(|()| fs::create_dir(path.join("inner")))
            .ok()?;
        Some(Self(path))
    }

    /// Moves a process into the `inner` child cgroup.
    pub(crate) fn add(&self, pid: u32) {
        fs::write(self.0.join("inner/cgroup.procs"), pid.to_string()).unwrap();
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for path in [self.0.join("inner"), self.0.clone()] {
            if let Err(error) = fs::remove_dir(&path) {
                eprintln!("failed to remove cgroup {}: {error}", path.display());
            }
        }
    }
}

#[test]
fn only_processes_in_cgroup_are_captured() {
    check_cgroup_scope(Path::to_owned);
}

/// A containerized node mounts only a subtree of the cgroup hierarchy. Bind-mounting the cgroup
/// simulates this.
#[test]
fn cgroup_is_captured_when_hierarchy_root_is_hidden() {
    let mount_point = tempfile::tempdir().unwrap();

    check_cgroup_scope(|cgroup| {
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
        mount(
            Some(cgroup),
            mount_point.path(),
            none,
            MsFlags::MS_BIND,
            none,
        )
        .unwrap();
        mount_point.path().to_owned()
    });

    // Nothing is mounted if the test was skipped.
    _ = umount(mount_point.path());
}

/// Checks that capture is limited to one cgroup, which the sensor accesses at the path returned by
/// `path_for_sensor`. Each workload starts one thread and one child process.
fn check_cgroup_scope(path_for_sensor: impl FnOnce(&Path) -> PathBuf) {
    let (Some(mut inside), Some(mut outside)) =
        (Workload::start("threads"), Workload::start("threads"))
    else {
        return;
    };
    let Some(cgroup) = Cgroup::create(&format!("tiercel-test-{}", std::process::id())) else {
        skip("cgroup scope: no writable cgroup2 mount");
        inside.run();
        outside.run();
        return;
    };

    // Two identical workloads run, but only `inside` is in the captured cgroup.
    cgroup.add(inside.pid());
    let scope = Scope::Cgroup(path_for_sensor(&cgroup.0));
    let mut source = KernelSource::open(&KernelOptions {
        scope,
        ..inside.options()
    })
    .unwrap();
    outside.run();
    inside.run();
    let pid = inside.pid();
    let events = drain_until(&mut source, |all| {
        all.iter().any(|event| is_process_exit(event, pid))
    });

    // All events must come from `inside` or its children. Thread creation is also reported as a
    // fork, so `pids_in_scope` has three entries: the workload, its thread and its child process.
    let mut pids_in_scope = vec![pid];
    for event in &events {
        if let KernelEventData::Fork(fork) = &event.data {
            pids_in_scope.push(fork.child_pid);
        }
    }
    assert!(
        pids_in_scope.len() > 2,
        "the workload should have created a thread and a child"
    );
    assert!(
        events
            .iter()
            .all(|event| pids_in_scope.contains(&event.pid)),
        "captured a process outside the cgroup"
    );
}

#[test]
fn threads_that_exit_together_stay_in_the_process_tree() {
    let Some(workload) = Workload::start("simultaneous exits") else {
        return;
    };
    let syscalls = RequiredSyscalls::for_kinds(&[kinds::PROCEXIT].into_iter().collect());
    let options = KernelOptions {
        syscalls,
        ring_buffer_size: 64 << 20,
        ..workload.options()
    };
    let captured = capture_with(workload, KernelSource::open(&options).unwrap());
    let (mut started, mut running) = (0, BTreeSet::new());
    for event in &captured.events {
        match &event.data {
            KernelEventData::Fork(fork) => started += usize::from(running.insert(fork.child_tid)),
            KernelEventData::Exit(_) => drop(running.remove(&event.tid)),
            _ => {}
        }
    }
    assert_eq!(
        (started, running.len()),
        (2_000, 0),
        "(threads started, threads with no exit event)"
    );
}
