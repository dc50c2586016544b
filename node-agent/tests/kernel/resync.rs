//! Resynchronisation of the process table after dropped events.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use tiercel_agent_capture::{KernelOptions, KernelSource, Source};
use tiercel_agent_enrich::{Enricher, Host, LinuxHost, Options, RunningProcess};

use crate::harness::{TIMEOUT, Workload, missing_requirement, skip};
use crate::workload::STOP;

/// Process ID, parent process ID and command line.
type Row = (i64, i64, String);

/// Returns the processes in a directory according to /proc. Only the test uses the directory.
fn proc_rows(directory: &Path) -> BTreeSet<Row> {
    let pids = fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok());
    let row = |pid: i64| {
        let proc = Path::new("/proc").join(pid.to_string());
        let stat = fs::read_to_string(proc.join("stat")).ok()?;
        let parent = stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?;
        let command = fs::read(proc.join("cmdline")).ok()?;
        let words = command
            .strip_suffix(b"\0")?
            .split(|byte| *byte == 0)
            .map(String::from_utf8_lossy);
        (fs::read_link(proc.join("cwd")).ok()? == directory)
            .then(|| (pid, parent, words.collect::<Vec<_>>().join(" ")))
    };
    pids.filter_map(row).collect()
}

/// Returns the processes in a directory according to the process table.
fn table_rows(directory: &Path, enricher: &Enricher) -> BTreeSet<Row> {
    let cwd = format!("{}/", directory.display());
    let here = enricher.processes().filter(|process| *process.cwd == cwd);
    here.map(|process| {
        let command = format!("{} {}", process.exe, process.arguments_text);
        (
            process.pid,
            process.parent_pid,
            command.trim_end().to_owned(),
        )
    })
    .collect()
}

/// Returns the current time of the clock that timestamps the events.
pub(crate) fn boot_ns() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME).unwrap();
    u64::try_from(now.tv_sec() * 1_000_000_000 + now.tv_nsec()).unwrap()
}

/// Waits until a condition holds.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(
            Instant::now() < deadline,
            "{what} did not happen within {TIMEOUT:?}"
        );
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The workload starts 100 processes, creates the file `complete`, and keeps causing events until
/// the file `STOP` exists. `proc_rows` and `table_rows` list PID, parent and command of the
/// processes in its directory, according to `/proc` and to the enricher's process table.
#[test]
fn process_table_matches_proc_after_drops() {
    let Some(mut workload) = Workload::start("long-lived processes") else {
        return;
    };

    // The size of one byte is rounded up to the smallest ring buffer.
    let mut source = KernelSource::open(&KernelOptions {
        ring_buffer_size: 1,
        ..workload.options()
    })
    .unwrap();
    let mut host = LinuxHost::new().with_process_iter(source.take_process_iter());
    let snapshot = host.snapshot().unwrap();
    let mut enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
    let directory = workload.directory.path().canonicalize().unwrap();

    let mut latest_ns = 0;
    // Handles the available events. Returns the time of the last one and the number of dropped
    // events.
    let mut handle_batch = |enricher: &mut Enricher| {
        let mut batch = Vec::new();
        source.next_batch(&mut batch).unwrap();
        batch.iter().for_each(|event| drop(enricher.handle(event)));
        latest_ns = batch.last().map_or(latest_ns, |event| event.boot_ns);
        (latest_ns, source.drops().dropped())
    };
    std::thread::scope(|scope| {
        // Nothing reads the ring buffer while the workload starts 100 processes, so events are
        // dropped and the process table differs from `/proc`.
        let workload_thread = scope.spawn(|| workload.run());
        wait_until("start of all processes", || {
            workload_thread.is_finished() || directory.join("complete").exists()
        });
        let complete_ns = boot_ns();
        wait_until("delivery of their events", || {
            let (handled_ns, _) = handle_batch(&mut enricher);
            handled_ns > complete_ns
        });
        let (_, dropped) = handle_batch(&mut enricher);
        assert!(dropped > 0, "the smallest buffer must overflow");
        let in_proc = proc_rows(&directory);
        assert!(in_proc.len() > 50, "{in_proc:?}");
        assert_ne!(
            table_rows(&directory, &enricher),
            in_proc,
            "the drops did not affect the table"
        );

        // Once the enricher knows about the drops, it repairs the table.
        let has_dropped_events = true;
        enricher.report_drops(has_dropped_events);
        wait_until("resynchronisation", || {
            handle_batch(&mut enricher);
            enricher.continue_resync_when_idle();
            table_rows(&directory, &enricher) == in_proc
        });
        fs::write(directory.join(STOP), "").unwrap();
    });

    // The repair has added processes whose events were dropped.
    let corrections = enricher.counters().corrections;
    assert!(corrections.added > 0, "{corrections:?}");
}

#[test]
fn process_iterator_matches_proc() {
    if let Some(missing_requirement) = missing_requirement() {
        return skip(format!("process iterator: {missing_requirement}"));
    }
    let mut source = KernelSource::open(&KernelOptions::default()).unwrap();
    let iter = source
        .take_process_iter()
        .expect("the kernel supports BPF iterators");
    let listed = LinuxHost::new()
        .with_process_iter(Some(iter))
        .running()
        .unwrap();
    let shown = LinuxHost::new().running().unwrap();
    let own = [std::process::id(), std::os::unix::process::parent_id()];
    for pid in own {
        let of = |list: &[RunningProcess]| list.iter().find(|process| process.pid == pid).copied();
        assert!(of(&listed.processes).is_some(), "{pid}");
        assert_eq!(of(&listed.processes), of(&shown.processes));
    }
}
