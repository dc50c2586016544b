//! Process table memory usage.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use tiercel_agent_capture::kernel_event::{
    Class, EntryPoint, Exec, Fork, KernelEvent, KernelEventData, Open, TaskIdentity,
};
use tiercel_agent_enrich::{Enricher, HostRecording, Options, ScannedProcess, Snapshot};

/// The process count on a large node.
const PROCESS_COUNT: u32 = 10_000;

/// The whole agent should need at most 60 MiB with [`PROCESS_COUNT`] processes. This limit gives
/// the process table a third of that.
const BYTES_PER_PROCESS_MAX: usize = 2_000;

static ALLOCATED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Wraps the system allocator to track the bytes in use.
struct CountingAllocator;

// SAFETY: every call is forwarded unchanged to the system allocator, and the counter doesn't
// allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED_BYTES.fetch_add(chunk_size(layout), Ordering::Relaxed);
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED_BYTES.fetch_sub(chunk_size(layout), Ordering::Relaxed);
        // SAFETY: `pointer` was allocated by `System` with this layout, in `alloc` above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Returns an allocation's actual size in glibc, which adds an 8-byte header and rounds up to a
/// multiple of 16.
fn chunk_size(layout: Layout) -> usize {
    (layout.size() + 8).next_multiple_of(16).max(32)
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn start_time_ns(pid: u32) -> u64 {
    u64::from(pid) * 10_000_000
}

fn kernel_event(pid: u32, data: KernelEventData) -> KernelEvent {
    KernelEvent {
        boot_ns: start_time_ns(pid) + 1,
        cpu: 0,
        class: Class::Critical,
        sequence: 1,
        pid,
        tid: pid,
        started_boot_ns: start_time_ns(pid),
        uid: 0,
        gid: 0,
        entry_point: EntryPoint::Syscall,
        data,
    }
}

/// Returns a worker process in a pod. Each pod has fifty workers and its own cgroup.
fn worker(pid: u32) -> TaskIdentity {
    let pod = pid / 50;
    TaskIdentity {
        parent_pid: 1,
        virtual_pid: pid,
        namespaces: [1, 2, 3, 4],
        cgroup: format!(
            "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{pod:036}.slice"
        )
        .into(),
        name: "worker".into(),
        ..TaskIdentity::default()
    }
}

fn arguments(pid: u32) -> Vec<std::sync::Arc<str>> {
    let name_flag = format!("--name=worker-{pid}");
    [
        "/usr/local/bin/worker",
        "--listen=0.0.0.0:8080",
        "--config=/etc/service/config.yaml",
        &name_flag,
    ]
    .map(Into::into)
    .into()
}

fn snapshot(processes: Vec<ScannedProcess>) -> Snapshot {
    let init = ScannedProcess {
        pid: 1,
        name: "init".into(),
        exe_path: "/sbin/init".into(),
        ..ScannedProcess::default()
    };
    Snapshot {
        namespaces: [1, 2, 3, 4],
        processes: [vec![init], processes].concat(),
        ..Snapshot::default()
    }
}

/// Measures the enricher's memory per process when it observes each fork, exec and first open.
fn bytes_per_observed_process() -> usize {
    let mut enricher = Enricher::new(
        &snapshot(Vec::new()),
        Box::new(HostRecording::default()),
        Options::default(),
    );

    let before = ALLOCATED_BYTES.load(Ordering::Relaxed);

    // PID 1 is the parent. Syscalls 56, 59 and 257 are `clone`, `execve` and `openat`.
    for pid in 2..PROCESS_COUNT + 2 {
        let child = worker(pid);
        let fork = Fork {
            syscall: 56,
            child,
            child_pid: pid,
            child_tid: pid,
            child_started_boot_ns: start_time_ns(pid),
            ..Fork::default()
        };
        enricher.handle(&KernelEvent {
            boot_ns: start_time_ns(pid),
            ..kernel_event(1, KernelEventData::Fork(fork))
        });
        let exec = Exec {
            syscall: 59,
            task: worker(pid),
            exe_path: "/usr/local/bin/worker".into(),
            arguments: arguments(pid),
            cwd: "/srv/service/current".into(),
            ..Exec::default()
        };
        enricher.handle(&kernel_event(pid, KernelEventData::Exec(Box::new(exec))));
        enricher.handle(&kernel_event(
            pid,
            KernelEventData::Open(Open {
                syscall: 257,
                raw_path: "/x".into(),
                ..Open::default()
            }),
        ));
    }

    assert_eq!(enricher.counters().processes, u64::from(PROCESS_COUNT) + 1);
    (ALLOCATED_BYTES.load(Ordering::Relaxed) - before) / PROCESS_COUNT as usize
}

/// Measures the enricher's memory per process when it is populated from a `/proc` scan.
fn bytes_per_scanned_process() -> usize {
    let scanned = |pid: u32| {
        let TaskIdentity {
            namespaces,
            cgroup,
            name,
            ..
        } = worker(pid);
        ScannedProcess {
            pid,
            start_ticks: u64::from(pid),
            parent_pid: 1,
            virtual_pid: pid,
            name,
            arguments: arguments(pid),
            cwd: "/srv/service/current".into(),
            exe_path: "/usr/local/bin/worker".into(),
            namespaces,
            cgroup,
            ..ScannedProcess::default()
        }
    };

    // PIDs start at 2 because the snapshot adds PID 1.
    let before = ALLOCATED_BYTES.load(Ordering::Relaxed);
    let snapshot = snapshot((2..PROCESS_COUNT + 2).map(scanned).collect());
    let enricher = Enricher::new(
        &snapshot,
        Box::new(HostRecording::default()),
        Options::default(),
    );
    drop(snapshot);
    assert_eq!(enricher.counters().processes, u64::from(PROCESS_COUNT) + 1);
    (ALLOCATED_BYTES.load(Ordering::Relaxed) - before) / PROCESS_COUNT as usize
}

/// Both measurements are in one test, because the allocator would also count allocations made by
/// tests running concurrently.
#[test]
fn ten_thousand_processes_fit_memory_budget() {
    let (observed, scanned) = (bytes_per_observed_process(), bytes_per_scanned_process());
    let text =
        format!("bytes per process: {observed} when observed, {scanned} when read from /proc");
    assert!(observed.max(scanned) <= BYTES_PER_PROCESS_MAX, "{text}");
    std::io::Write::write_all(&mut std::io::stderr(), format!("{text}\n").as_bytes()).unwrap();
}
