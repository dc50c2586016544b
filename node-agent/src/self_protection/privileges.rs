//! Drops the privileges that the agent does not need after the start.
//!
//! Capabilities belong to a thread and are inherited by new threads, so they are dropped before the
//! agent starts any thread. The agent keeps the capabilities for loading BPF programs, because
//! changed rules may need other programs. Only the programs for DNS need more, and are attached by
//! a [`PrivilegedThread`].

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use anyhow::Context as _;
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, capability_is_in_bounding_set,
    clear_ambient_capability_set, remove_capability_from_bounding_set, set_capabilities,
    set_no_new_privs,
};

use crate::config::{Config, GrpcOutput};

/// The lowest port on which a process can listen without a capability.
const UNPRIVILEGED_PORTS: u16 = 1024;

/// The capabilities for BPF programs, for data of other users' processes in /proc, and for files
/// and sockets of other users.
const NEEDED: CapabilitySet = CapabilitySet::BPF
    .union(CapabilitySet::PERFMON)
    .union(CapabilitySet::SYS_PTRACE)
    .union(CapabilitySet::DAC_READ_SEARCH)
    .union(CapabilitySet::DAC_OVERRIDE);

/// A thread that was started before the capabilities were dropped, and so still has all of them.
/// It does one job and then exits.
#[derive(Debug)]
pub struct PrivilegedThread {
    jobs: SyncSender<Box<dyn FnOnce() + Send>>,
    thread: JoinHandle<()>,
}

impl PrivilegedThread {
    /// Starts the thread. Must be called before [`restrict`].
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start() -> std::io::Result<Self> {
        let (jobs, received) = sync_channel::<Box<dyn FnOnce() + Send>>(1);
        let thread = std::thread::Builder::new().name("privileged".to_owned());
        let thread = thread.spawn(move || {
            if let Ok(job) = received.recv() {
                job();
            }
        })?;
        Ok(Self { jobs, thread })
    }

    /// Runs a job, and returns its result after the thread has exited.
    pub fn run<T: Send + 'static>(self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (results, result) = sync_channel(1);
        let job = Box::new(move || drop(results.send(job())));
        self.jobs.send(job).expect("the thread waits for its job");
        self.thread.join().expect("a panic ends the agent");
        result.recv().expect("the job has sent its result")
    }
}

/// Returns the capabilities to keep with this configuration.
fn kept(config: &Config) -> CapabilitySet {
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
        .any(|address| address.port() < UNPRIVILEGED_PORTS);

    if has_low_port {
        NEEDED | CapabilitySet::NET_BIND_SERVICE
    } else {
        NEEDED
    }
}

/// Drops the capabilities that the agent does not need, for this thread and all threads that it
/// starts.
///
/// An output program may need any capability, for example to block an address. If one is
/// configured, programs that the agent starts keep the privileges of root.
///
/// # Errors
/// If a capability cannot be dropped.
pub fn restrict(config: &Config) -> anyhow::Result<()> {
    let held = capabilities(None).context("failed to read the capabilities of the agent")?;

    let mut kept = kept(config);
    // Some container engines, such as Docker of Debian 12, cannot grant CAP_BPF and CAP_PERFMON.
    // BPF programs then need CAP_SYS_ADMIN.
    let has_bpf_capabilities = held
        .permitted
        .contains(CapabilitySet::BPF | CapabilitySet::PERFMON);
    kept.set(CapabilitySet::SYS_ADMIN, !has_bpf_capabilities);

    if !config.starts_programs() {
        restrict_programs(kept, held.effective)?;
    }

    let own = held.permitted & kept;
    let sets = CapabilitySets {
        effective: own,
        permitted: own,
        inheritable: CapabilitySet::empty(),
    };
    set_capabilities(None, sets).context("failed to drop capabilities")?;
    tracing::info!(capabilities = names(own), "dropped privileges");
    Ok(())
}

/// Restricts all programs that are started later to the capabilities of the agent.
fn restrict_programs(kept: CapabilitySet, effective: CapabilitySet) -> anyhow::Result<()> {
    if effective.contains(CapabilitySet::SETPCAP) {
        for capability in CapabilitySet::all().difference(kept).iter() {
            // An older kernel does not know all capabilities.
            if capability_is_in_bounding_set(capability).unwrap_or(false) {
                remove_capability_from_bounding_set(capability)
                    .with_context(|| format!("failed to drop {}", names(capability)))?;
            }
        }
    }
    clear_ambient_capability_set().context("failed to drop ambient capabilities")?;
    set_no_new_privs(true).context("failed to set no_new_privs")
}

fn names(set: CapabilitySet) -> String {
    let names: Vec<String> = set
        .iter_names()
        .map(|(name, _)| format!("CAP_{name}"))
        .collect();
    names.join(" ")
}
