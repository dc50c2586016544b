//! Process table resync after dropped events.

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
type ProcessSummary = (i64, i64, String);

/// Returns the processes running in `directory`, according to `/proc`. The directory is private to
/// the test.
fn processes_in_proc(directory: &Path) -> BTreeSet<ProcessSummary> {
    let pids = fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok());
    let summarize = |pid: i64| {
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
    pids.filter_map(summarize).collect()
}

/// Returns the processes running in `directory`, according to the process table.
fn processes_in_table(directory: &Path, enricher: &Enricher) -> BTreeSet<ProcessSummary> {
    let cwd = format!("{}/", directory.display());
    let matching = enricher.processes().filter(|process| *process.cwd == cwd);
    matching
        .map(|process| {
            let command = format!("{} {}", process.exe, process.arguments_text);
            (
                process.pid,
                process.parent_pid,
                command.trim_end().to_owned(),
            )
        })
        .collect()
}

/// Reads the clock used for event timestamps.
pub(crate) fn boot_ns() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME).unwrap();
    u64::try_from(now.tv_sec() * 1_000_000_000 + now.tv_nsec()).unwrap()
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(
            Instant::now() < deadline,
            "timed out after {TIMEOUT:?} waiting for {what}"
        );
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The workload starts 100 processes, creates the `complete` file, and keeps generating events
/// until the `STOP` file exists.
#[test]
fn process_table_matches_proc_after_drops() {
    let Some(mut workload) = Workload::start("long-lived processes") else {
        return;
    };

    // One byte is rounded up to the minimum ring buffer size.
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
    // Handles the available events, and returns the latest timestamp and the drop count.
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
        wait_until("all processes to start", || {
            workload_thread.is_finished() || directory.join("complete").exists()
        });
        let complete_ns = boot_ns();
        wait_until("the workload's events to arrive", || {
            let (handled_ns, _) = handle_batch(&mut enricher);
            handled_ns > complete_ns
        });
        let (_, dropped) = handle_batch(&mut enricher);
        assert!(dropped > 0, "the smallest buffer must overflow");
        let in_proc = processes_in_proc(&directory);
        assert!(in_proc.len() > 50, "{in_proc:?}");
        assert_ne!(
            processes_in_table(&directory, &enricher),
            in_proc,
            "the drops did not affect the table"
        );

        // Reporting the drops makes the enricher resync the table.
        let has_dropped_events = true;
        enricher.report_drops(has_dropped_events);
        wait_until("the resync", || {
            handle_batch(&mut enricher);
            enricher.continue_resync_when_idle();
            processes_in_table(&directory, &enricher) == in_proc
        });
        fs::write(directory.join(STOP), "").unwrap();
    });

    // The resync added the processes whose events were dropped.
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
        .expect("the kernel should support BPF iterators");
    let from_iterator = LinuxHost::new()
        .with_process_iter(Some(iter))
        .running_processes()
        .unwrap();
    let from_proc = LinuxHost::new().running_processes().unwrap();
    let own_pids = [std::process::id(), std::os::unix::process::parent_id()];
    for pid in own_pids {
        let find_in =
            |list: &[RunningProcess]| list.iter().find(|process| process.pid == pid).copied();
        assert!(find_in(&from_iterator.processes).is_some(), "{pid}");
        assert_eq!(
            find_in(&from_iterator.processes),
            find_in(&from_proc.processes)
        );
    }
}

#[test]
fn snapshot_knows_overlay_layers_and_deleted_executables() {
    use std::io::{Read as _, Write as _};
    use std::process::{Command, Stdio};

    if let Some(missing_requirement) = missing_requirement() {
        return skip(format!("process iterator: {missing_requirement}"));
    }
    let directory = tempfile::tempdir().unwrap();
    let setup = "mount -t tmpfs none $0; cd $0; mkdir lower upper work merged; cp /bin/cat lower
        mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none merged";
    let cases = [
        ("exec merged/cat", [true, false, false]),
        ("touch merged/cat; exec merged/cat", [false, true, false]),
        (
            "cp /bin/cat .; exec 3<cat; rm cat; exec -a cat /dev/fd/3",
            [false, false, true],
        ),
    ];
    let children = cases.map(|(script, _)| {
        let mut child = Command::new("unshare")
            .args(["--mount", "bash", "-ec", &format!("{setup}; {script}")])
            .arg(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The echo shows that `cat` is running.
        child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        child
    });

    let iter = tiercel_agent_capture::ProcessIter::load_standalone().unwrap();
    let mut host = LinuxHost::without_environments().with_process_iter(Some(iter));
    let snapshot = host.snapshot().unwrap();
    let enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
    for (mut child, (script, expected)) in children.into_iter().zip(cases) {
        child.wait().unwrap();
        let mut processes = enricher.processes();
        let cat = processes
            .find(|process| process.key.pid == child.id())
            .unwrap();
        let actual = [cat.exe_lower_layer, cat.exe_upper_layer, cat.exe_deleted];
        assert_eq!(actual, expected, "{script}");
    }
}
