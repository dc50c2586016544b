//! Drops the privileges that the agent doesn't need after startup.
//!
//! Capabilities are per-thread and inherited by new threads, so they are dropped before the agent
//! spawns its worker threads. The agent keeps the capabilities needed to load BPF programs, because
//! a rule change may require different programs. Opening perf events and attaching the DNS programs
//! need additional capabilities, so a [`PrivilegedThread`] does both during startup.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use anyhow::Context as _;
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, capability_is_in_bounding_set,
    clear_ambient_capability_set, remove_capability_from_bounding_set, set_capabilities,
    set_no_new_privs,
};

use crate::config::{Config, GrpcOutput};

/// The lowest port that can be bound without a capability.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// Needed to load BPF programs and to access other users' /proc entries, files and sockets.
const BASE_CAPABILITIES: CapabilitySet = CapabilitySet::BPF
    .union(CapabilitySet::PERFMON)
    .union(CapabilitySet::SYS_PTRACE)
    .union(CapabilitySet::DAC_READ_SEARCH)
    .union(CapabilitySet::DAC_OVERRIDE);

/// A thread spawned before capabilities are dropped, so it retains all of them.
#[derive(Debug)]
pub struct PrivilegedThread {
    jobs: SyncSender<Box<dyn FnOnce() + Send>>,
    thread: JoinHandle<()>,
}

impl PrivilegedThread {
    /// Starts the thread. Must be called before [`restrict`].
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start() -> std::io::Result<Self> {
        let (jobs, jobs_rx) = sync_channel::<Box<dyn FnOnce() + Send>>(1);
        let thread = std::thread::Builder::new().name("privileged".to_owned());
        let thread = thread.spawn(move || {
            for job in jobs_rx {
                job();
            }
        })?;
        Ok(Self { jobs, thread })
    }

    /// Runs a job on the thread and returns its result.
    pub fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (result_tx, result_rx) = sync_channel(1);
        let job = Box::new(move || drop(result_tx.send(job())));
        self.jobs
            .send(job)
            .expect("thread should be waiting for its job");
        result_rx.recv().expect("job should have sent its result")
    }

    /// Waits for the thread to exit, which gives up the capabilities for good.
    pub fn stop(self) {
        drop(self.jobs);
        self.thread.join().expect("panics abort the process");
    }
}

/// Returns the capabilities to keep with this configuration.
fn required_capabilities(config: &Config) -> CapabilitySet {
    let webhook = config
        .kubernetes_audit
        .webhook
        .as_ref()
        .map(|webhook| webhook.listen);
    let grpc = config
        .outputs
        .grpc
        .iter()
        .filter_map(|output| match output {
            GrpcOutput::Tcp { address, .. } => Some(*address),
            GrpcOutput::Unix(_) => None,
        });
    let has_low_port = grpc
        .chain(config.webserver_listen)
        .chain(webhook)
        .any(|address| address.port() < UNPRIVILEGED_PORT_MIN);

    if has_low_port {
        BASE_CAPABILITIES | CapabilitySet::NET_BIND_SERVICE
    } else {
        BASE_CAPABILITIES
    }
}

/// Drops unneeded capabilities from this thread and any threads it spawns.
///
/// If the configuration sends alerts to an external program, child processes keep full root
/// privileges. We can't know which capabilities the program needs; it might block an IP address,
/// for example.
///
/// # Errors
/// If a capability cannot be dropped.
pub fn restrict(config: &Config) -> anyhow::Result<()> {
    let current = capabilities(None).context("failed to read the agent's capabilities")?;

    let mut required = required_capabilities(config);
    // Some container engines, such as Docker on Debian 12, can't grant CAP_BPF and CAP_PERFMON.
    // Fall back to CAP_SYS_ADMIN there.
    let has_bpf_capabilities = current
        .permitted
        .contains(CapabilitySet::BPF | CapabilitySet::PERFMON);
    required.set(CapabilitySet::SYS_ADMIN, !has_bpf_capabilities);

    if !config.spawns_processes() {
        restrict_children(required, current.effective)?;
    }

    let retained = current.permitted & required;
    let sets = CapabilitySets {
        effective: retained,
        permitted: retained,
        inheritable: CapabilitySet::empty(),
    };
    set_capabilities(None, sets).context("failed to drop capabilities")?;
    tracing::info!(
        capabilities = capability_names(retained),
        "dropped privileges"
    );
    Ok(())
}

/// Limits future child processes to the agent's own capabilities.
fn restrict_children(required: CapabilitySet, effective: CapabilitySet) -> anyhow::Result<()> {
    if effective.contains(CapabilitySet::SETPCAP) {
        for capability in CapabilitySet::all().difference(required).iter() {
            // Older kernels don't support every capability.
            if capability_is_in_bounding_set(capability).unwrap_or(false) {
                remove_capability_from_bounding_set(capability)
                    .with_context(|| format!("failed to drop {}", capability_names(capability)))?;
            }
        }
    }
    clear_ambient_capability_set().context("failed to drop ambient capabilities")?;
    set_no_new_privs(true).context("failed to set no_new_privs")
}

fn capability_names(set: CapabilitySet) -> String {
    let names: Vec<String> = set
        .iter_names()
        .map(|(name, _)| format!("CAP_{name}"))
        .collect();
    names.join(" ")
}
