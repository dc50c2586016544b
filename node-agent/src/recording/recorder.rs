//! Records live events to a file, along with the host data needed to replay them.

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

/// Recording options.
#[derive(Debug)]
pub struct Recorder {
    /// The size of the largest ring buffer.
    pub ring_buffer_size: u32,
    /// The processes to record.
    pub scope: Scope,
    /// Whether to record environment variables, up to 4 KiB per exec. They often contain secrets.
    pub environment: bool,
    /// Paths that the rules refer to. They are resolved during recording, so that a replay can
    /// recognize the same files under other names.
    pub paths: BTreeSet<Text>,
    /// Recording stops when the file reaches this size.
    pub bytes_max: u64,
}

/// Statistics for a finished recording.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The number of events.
    pub events: u64,
    /// The file size.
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
        if source.capabilities().is_missing_essential_hook() {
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
            .context("failed to read running processes")?;
        limit_to_scope(&mut snapshot, &self.scope);

        let mut writer = Writer::create(file, &snapshot)?;

        // Run the enricher to trigger and record the lookups that a replay will make.
        let (recorder, lookups) = HostRecorder::new(Box::new(host));
        let mut enricher = Enricher::new(
            &snapshot,
            Box::new(recorder),
            Options::for_scope(&self.scope),
        );
        enricher.set_paths(self.paths);
        enricher.configure_provenance(|_| true);

        let mut batch = Vec::new();
        loop {
            // Read the ring buffers one last time after `is_finished` returns true.
            let is_last = is_finished();
            let read = source.next_batch(&mut batch)?;
            for kernel_event in batch.drain(..) {
                writer.write_event(&kernel_event)?;
                enricher.handle(&kernel_event);
                for lookup in lookups.take() {
                    writer.write_lookup(&lookup)?;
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
            let relative_path = process.cgroup.trim_start_matches('/');
            !relative_path.is_empty() && path.ends_with(relative_path)
        }),
        Scope::ProcessTree(pid) => snapshot.retain_scope(|process| process.pid == *pid),
    }
}
