//! Records the events of this machine to a file, with all data about the machine that a replay
//! needs.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use tiercel_agent_capture::{
    DropReport, KernelOptions, KernelSource, Progress, RequiredSyscalls, Scope, Source,
};
use tiercel_agent_enrich::containers::{ContainerOptions, Lookups};
use tiercel_agent_enrich::{Enricher, HostRecorder, LinuxHost, Options, Snapshot};
use tiercel_alert::Text;

use super::Writer;

/// What to record.
#[derive(Debug)]
pub struct Recorder {
    /// The size of the largest ring buffer.
    pub ring_buffer_size: u32,
    /// The processes to record.
    pub scope: Scope,
    /// Whether to record the environment of processes, up to 4 KiB per exec. It often contains
    /// secrets.
    pub environment: bool,
    /// The paths in the rules. A replay recognises a file under another name only if its path was
    /// looked up here.
    pub paths: BTreeSet<Text>,
    /// The recording ends when the file has this size.
    pub bytes_max: u64,
}

/// The content of a capture file.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The number of events.
    pub events: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The events that were dropped.
    pub drops: DropReport,
}

impl Recorder {
    /// Records all supported events until the file is full or `is_finished` returns true.
    /// `is_finished` is called before each read of the ring buffers.
    ///
    /// # Errors
    /// If the BPF programs cannot be attached, or the file cannot be written.
    pub fn record(
        self,
        file: &Path,
        mut is_finished: impl FnMut() -> bool,
    ) -> anyhow::Result<Summary> {
        let options = KernelOptions {
            ring_buffer_size: self.ring_buffer_size,
            syscalls: RequiredSyscalls::all().with_environment(self.environment),
            scope: self.scope.clone(),
            ..KernelOptions::default()
        };
        let mut source = KernelSource::open(&options)?;
        if source.capabilities().lacks_essential_hook() {
            let verdict = source.capabilities().verdict(std::time::Instant::now());
            anyhow::bail!("failed to start capture: {}", verdict.reason);
        }

        source.capture_dns();

        let runtimes = Lookups::start(ContainerOptions::default())
            .context("failed to start container metadata lookups")?;
        let host = if self.environment {
            LinuxHost::new()
        } else {
            LinuxHost::without_environments()
        };
        let mut host = host.with_runtimes(runtimes);
        let mut snapshot = host
            .snapshot()
            .context("failed to read the processes of this host")?;
        limit_to_scope(&mut snapshot, &self.scope);

        let mut writer = Writer::create(file, &snapshot)?;

        // The enricher makes the same lookups as it will in a replay, so that their answers can be
        // recorded.
        let (recorder, answers) = HostRecorder::new(Box::new(host));
        let mut enricher = Enricher::new(
            &snapshot,
            Box::new(recorder),
            Options::for_scope(&self.scope),
        );
        enricher.set_paths(self.paths);

        let mut batch = Vec::new();
        loop {
            // After `is_finished` has returned true, the ring buffers are read one last time.
            let is_last = is_finished();
            let read = source.next_batch(&mut batch)?;
            for kernel_event in batch.drain(..) {
                writer.event(&kernel_event)?;
                enricher.handle(&kernel_event);
                for answer in answers.take() {
                    writer.answer(&answer)?;
                }
            }

            match read.progress {
                _ if is_last || writer.bytes() >= self.bytes_max => break,
                Progress::More => {}
                Progress::CaughtUp => std::thread::sleep(source.poll_interval()),
                Progress::Finished => break,
            }
        }

        let summary = Summary {
            events: writer.events(),
            bytes: writer.bytes(),
            drops: source.drops(),
        };
        writer.finish()?;
        Ok(summary)
    }
}

/// Removes the processes outside the scope.
fn limit_to_scope(snapshot: &mut Snapshot, scope: &Scope) {
    match scope {
        Scope::Host => {}
        Scope::Cgroup(path) => snapshot.retain_scope(|process| {
            let below_mount = process.cgroup.trim_start_matches('/');
            !below_mount.is_empty() && path.ends_with(below_mount)
        }),
        Scope::ProcessTree(pid) => snapshot.retain_scope(|process| process.pid == *pid),
    }
}
