//! Starts workloads and captures their events. A workload is a child process that runs a scenario,
//! which is a named sequence of syscalls.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tiercel_agent_capture::kernel_event::{KernelEventData, Open, PathCall, Scalar};
use tiercel_agent_capture::{
    KernelEvent, KernelOptions, KernelSource, Progress, RequiredSyscalls, Scope, Source,
    syscall_kind,
};
pub(crate) use tiercel_skip::skip;

/// The workload timeout, long enough for emulated machines.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The environment variable that selects the workload's scenario.
pub(crate) const SCENARIO_ENV: &str = "TIERCEL_TEST_SCENARIO";
/// The environment variable that holds the workload's temporary directory.
pub(crate) const DIRECTORY_ENV: &str = "TIERCEL_TEST_DIRECTORY";

/// Returns the reason why kernel tests can't run on this host, if any.
pub(crate) fn missing_requirement() -> Option<&'static str> {
    if !nix::unistd::geteuid().is_root() {
        return Some("not root");
    }
    if !Path::new("/sys/kernel/btf/vmlinux").exists() {
        return Some("no /sys/kernel/btf/vmlinux");
    }
    None
}

/// A child process with its own temporary directory, waiting to run a scenario.
pub(crate) struct Workload {
    pub(crate) directory: TempDir,
    child: Child,
}

impl Workload {
    /// Spawns the process. If the host doesn't meet the requirements, reports the test as skipped
    /// and returns `None`.
    pub(crate) fn start(scenario: &str) -> Option<Self> {
        Self::start_with(scenario, |_| {})
    }

    /// Like [`Self::start`], but lets `configure` change the command first.
    pub(crate) fn start_with(scenario: &str, configure: impl FnOnce(&mut Command)) -> Option<Self> {
        if let Some(missing_requirement) = missing_requirement() {
            skip(format!("scenario `{scenario}`: {missing_requirement}"));
            return None;
        }
        // On Debian 13, /tmp is mounted with `nosuid`.
        let directory = match scenario {
            "exec of privileged files" => tempfile::tempdir_in("/var/tmp").unwrap(),
            _ => tempfile::tempdir().unwrap(),
        };
        let mut command = Command::new(std::env::current_exe().unwrap());
        configure(&mut command);
        let child = command
            .args(["workload::run", "--exact", "--nocapture"])
            .env(SCENARIO_ENV, scenario)
            .env(DIRECTORY_ENV, directory.path())
            .env_remove("NEXTEST")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Some(Self { directory, child })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns options that capture all events from the process and its descendants.
    pub(crate) fn options(&self) -> KernelOptions {
        KernelOptions {
            syscalls: RequiredSyscalls::all(),
            scope: Scope::ProcessTree(self.pid()),
            ..KernelOptions::default()
        }
    }

    /// Writes to the process's stdin.
    pub(crate) fn send(&mut self, input: &str) {
        self.child
            .stdin
            .as_mut()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
    }

    /// Closes stdin and waits for the process to exit.
    pub(crate) fn finish(mut self) {
        drop(self.child.stdin.take());
        assert!(self.child.wait().unwrap().success(), "the workload failed");
    }

    /// Runs the scenario until the process exits, without reading events.
    pub(crate) fn run(&mut self) {
        self.child.stdin.take().unwrap().write_all(b"go\n").unwrap();
        assert!(self.child.wait().unwrap().success(), "the workload failed");
    }
}

/// Runs a scenario and returns its events.
pub(crate) fn capture(scenario: &str) -> Option<CapturedRun> {
    let workload = Workload::start(scenario)?;
    let source = KernelSource::open(&workload.options()).unwrap();
    Some(capture_with(workload, source))
}

/// Runs a workload's scenario with an already open source.
pub(crate) fn capture_with(mut workload: Workload, mut source: KernelSource) -> CapturedRun {
    assert!(
        source.capabilities().has_no_failed_hooks(),
        "{:?}",
        source.capabilities()
    );
    workload.run();
    let pid = workload.pid();
    let events = drain_until(&mut source, |events| {
        events.iter().any(|event| is_process_exit(event, pid))
    });
    let drops = source.drops();
    assert_eq!(drops.malformed, 0);
    CapturedRun {
        pid,
        directory: workload.directory,
        events,
    }
}

/// Runs a bash script to completion, then evaluates one rule against its events. Returns the alert
/// outputs, or `None` if the test is skipped.
pub(crate) fn script_alert_outputs(
    script: &str,
    condition: &str,
    output: &str,
) -> Option<Vec<String>> {
    if let Some(missing_requirement) = missing_requirement() {
        skip(format!("rule `{condition}`: {missing_requirement}"));
        return None;
    }

    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("/bin/bash");
    // The shell closes any inherited file descriptors, then waits for a line on stdin before
    // running the script.
    command
        .args([
            "-ec",
            &format!("for fd in {{3..255}}; do exec {{fd}}>&-; done; read -r go; {script}"),
        ])
        .current_dir(&directory);
    let child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    Some(alert_outputs(
        Workload { directory, child },
        condition,
        output,
    ))
}

/// Runs a workload, then evaluates one rule against its events. Returns the alert outputs.
pub(crate) fn alert_outputs(workload: Workload, condition: &str, output: &str) -> Vec<String> {
    // The `|` separates the output from the alert's timestamp and priority prefix.
    let rule = format!(
        "- {{rule: r, desc: x, priority: INFO, condition: '{condition}', output: '| {output}'}}"
    );
    let mut detector = crate::on_demand::detector(&rule);
    let options = KernelOptions {
        syscalls: detector.required_syscalls(),
        ..workload.options()
    };

    let alerts =
        detector.handle(&capture_with(workload, KernelSource::open(&options).unwrap()).events);
    alerts
        .iter()
        .map(|alert| alert.output.split_once("| ").unwrap().1.to_owned())
        .collect()
}

/// Reads events until a condition holds.
pub(crate) fn drain_until(
    source: &mut KernelSource,
    is_done: impl Fn(&[KernelEvent]) -> bool,
) -> Vec<KernelEvent> {
    let deadline = Instant::now() + TIMEOUT;
    let mut events = Vec::new();
    loop {
        let read = source.next_batch(&mut events).unwrap();
        if read.progress == Progress::CaughtUp && !source.has_unsettled_events() && is_done(&events)
        {
            return events;
        }
        assert!(
            Instant::now() < deadline,
            "timed out after {TIMEOUT:?} waiting for events"
        );
        std::thread::sleep(source.poll_interval());
    }
}

/// Returns whether the event marks the exit of process `pid`.
pub(crate) fn is_process_exit(kernel_event: &KernelEvent, pid: u32) -> bool {
    kernel_event.pid == pid
        && matches!(&kernel_event.data, KernelEventData::Exit(exit) if exit.last_thread)
}

/// The events captured from a workload.
pub(crate) struct CapturedRun {
    pub(crate) pid: u32,
    pub(crate) directory: TempDir,
    pub(crate) events: Vec<KernelEvent>,
}

impl CapturedRun {
    /// Returns the canonical path of a file in the workload's directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().canonicalize().unwrap().join(name)
    }

    /// Replaces the workload's directory with `$D`.
    pub(crate) fn abbreviate(&self, text: &str) -> String {
        text.replace(
            &*self
                .directory
                .path()
                .canonicalize()
                .unwrap()
                .to_string_lossy(),
            "$D",
        )
    }

    pub(crate) fn opens(&self) -> impl Iterator<Item = (&KernelEvent, &Open)> {
        self.events.iter().filter_map(|event| match &event.data {
            KernelEventData::Open(open) => Some((event, open)),
            _ => None,
        })
    }

    pub(crate) fn path_calls(&self) -> impl Iterator<Item = &PathCall> {
        self.events.iter().filter_map(|event| match &event.data {
            KernelEventData::Path(call) => Some(call),
            _ => None,
        })
    }

    /// Returns the calls to the `name` syscall that were captured as [`Scalar`] events.
    pub(crate) fn scalar_calls<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Scalar> {
        self.events
            .iter()
            .filter_map(move |event| match &event.data {
                KernelEventData::Scalar(call) if call_name(call.syscall) == name => Some(call),
                _ => None,
            })
    }
}

/// Returns the event name for a syscall number.
pub(crate) fn call_name(number: u32) -> &'static str {
    syscall_kind(number).map_or("?", |kind| kind.name())
}
