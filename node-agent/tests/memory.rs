//! Memory usage of the process table.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use tiercel_agent_capture::kernel_event::{
    Class, Entry, Exec, Fork, KernelEvent, KernelEventData, Open, TaskIdentity,
};
use tiercel_agent_enrich::{Enricher, HostRecording, Options, ScannedProcess, Snapshot};

/// Processes of a large node.
const PROCESSES: u32 = 10_000;

/// The whole agent should need at most 60 MiB with [`PROCESSES`] processes. This limit gives the
/// process table a third of that.
const BYTES_PER_PROCESS_MAX: usize = 2_000;

static BYTES: AtomicUsize = AtomicUsize::new(0);

/// The system's allocator with a counter of the bytes in use.
struct Weighing;

// SAFETY: every call is handed on to the system's allocator as it is; the counter does not
// allocate.
unsafe impl GlobalAlloc for Weighing {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        BYTES.fetch_add(taken(layout), Ordering::Relaxed);
        // SAFETY: the caller keeps the contract of `GlobalAlloc`, which is that of `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        BYTES.fetch_sub(taken(layout), Ordering::Relaxed);
        // SAFETY: `pointer` comes from `alloc` above, that is from `System`, with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Returns the bytes that glibc uses for an allocation: it adds an 8-byte header, and rounds up to
/// a multiple of 16.
fn taken(layout: Layout) -> usize {
    (layout.size() + 8).next_multiple_of(16).max(32)
}

#[global_allocator]
static ALLOCATOR: Weighing = Weighing;

fn started(pid: u32) -> u64 {
    u64::from(pid) * 10_000_000
}

fn kernel_event(pid: u32, data: KernelEventData) -> KernelEvent {
    KernelEvent {
        boot_ns: started(pid) + 1,
        cpu: 0,
        class: Class::Critical,
        sequence: 1,
        pid,
        tid: pid,
        started_boot_ns: started(pid),
        uid: 0,
        gid: 0,
        entry: Entry::Syscall,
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
    let own = format!("--name=worker-{pid}");
    [
        "/usr/local/bin/worker",
        "--listen=0.0.0.0:8080",
        "--config=/etc/service/config.yaml",
        &own,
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

/// Returns the bytes that the enricher needs for each process whose fork, exec and first open it
/// sees.
fn weigh_observed() -> usize {
    let mut enricher = Enricher::new(
        &snapshot(Vec::new()),
        Box::new(HostRecording::default()),
        Options::default(),
    );

    // The allocator of this test counts the bytes in use in `BYTES`.
    let before = BYTES.load(Ordering::Relaxed);

    // PID 1 is the parent. The numbers of the system calls are `clone`, `execve` and `openat`.
    for pid in 2..PROCESSES + 2 {
        let child = worker(pid);
        let fork = Fork {
            syscall: 56,
            child,
            child_pid: pid,
            child_tid: pid,
            child_started_boot_ns: started(pid),
        };
        enricher.handle(&KernelEvent {
            boot_ns: started(pid),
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
                given: "/x".into(),
                ..Open::default()
            }),
        ));
    }

    assert_eq!(enricher.counters().processes, u64::from(PROCESSES) + 1);
    (BYTES.load(Ordering::Relaxed) - before) / PROCESSES as usize
}

/// Returns the bytes that the enricher needs for each process that it knows from a scan of `/proc`.
fn weigh_scanned() -> usize {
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

    // The allocator of this test counts the bytes in use in `BYTES`. The PIDs start at 2, because
    // the snapshot adds PID 1.
    let before = BYTES.load(Ordering::Relaxed);
    let snapshot = snapshot((2..PROCESSES + 2).map(scanned).collect());
    let enricher = Enricher::new(
        &snapshot,
        Box::new(HostRecording::default()),
        Options::default(),
    );
    drop(snapshot);
    assert_eq!(enricher.counters().processes, u64::from(PROCESSES) + 1);
    (BYTES.load(Ordering::Relaxed) - before) / PROCESSES as usize
}

/// All measurements are in one test, because the allocator would also count concurrent tests.
#[test]
fn ten_thousand_processes_leave_most_of_the_memory_to_others() {
    let (observed, scanned) = (weigh_observed(), weigh_scanned());
    let text =
        format!("bytes per process: {observed} when observed, {scanned} when read from /proc");
    assert!(observed.max(scanned) <= BYTES_PER_PROCESS_MAX, "{text}");
    std::io::Write::write_all(&mut std::io::stderr(), format!("{text}\n").as_bytes()).unwrap();
}
