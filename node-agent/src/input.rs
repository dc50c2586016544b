//! Opens an event source (the local kernel or a capture file) along with the state needed to
//! interpret its events.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use jiff::tz::TimeZone;
use tiercel_agent_capture::{
    CapabilityMatrix, HookState, KernelOptions, KernelSource, NoEvents, PerfEvents,
    RequiredSyscalls, SelfProtectionError, SelfProtectionPrograms, Source,
};
use tiercel_agent_enrich::containers::Lookups;
use tiercel_agent_enrich::{
    Enricher, HostRecording, LinuxHost, NameService, OnDemandState, Snapshot,
};
use tiercel_agent_host::clock::{boot_ns, now};
use tiercel_agent_host::helper::Supervisor;
use tiercel_detection::{OutputContext, RuleSet};
use tracing::{error, info, warn};

use crate::config::Config;
use crate::recording::Recording;
use crate::self_protection::privileges::PrivilegedThread;

/// An event source and the state of the host that produced the events.
pub struct Input {
    pub source: Box<dyn Source>,
    /// Tracks the host's processes, containers and users.
    pub enricher: Enricher,
    /// The hostname and time zone used in alerts.
    pub context: OutputContext,
    /// `tiercel_ebpf`, `recording` or `nodriver`.
    pub engine_name: &'static str,
    /// Boot time, in nanoseconds since the epoch.
    pub booted_at_ns: u64,
    /// The self-protection BPF programs, if requested.
    pub(crate) self_protection: Option<Result<SelfProtectionPrograms, SelfProtectionError>>,
}

impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Input")
            .field("engine_name", &self.engine_name)
            .finish_non_exhaustive()
    }
}

impl Input {
    /// Captures live events from this host. DNS traffic is captured only if `privileged_thread` is
    /// given.
    ///
    /// # Errors
    /// Returns an error if the BPF programs can't be loaded or `/proc` can't be read.
    pub fn live(
        options: &KernelOptions,
        config: &Config,
        privileged_thread: Option<PrivilegedThread>,
    ) -> anyhow::Result<Self> {
        // The kernel filter depends on container state, so start without the filter and enable it
        // once the existing containers are known.
        let unfiltered = KernelOptions {
            syscalls: options.syscalls.clone().unfiltered(),
            ..options.clone()
        };
        // The hooks are attached before /proc is read, so that no new process is missed.
        let load_start_ns = boot_ns();
        let mut source = match privileged_thread {
            Some(thread) => open_with_privileges(&unfiltered, config, thread)?,
            None => KernelSource::open(&unfiltered)?,
        };
        info!(
            direct_reads = source.has_direct_reads(),
            "loaded BPF programs"
        );
        log_hooks(source.capabilities());

        let runtimes = Lookups::start(config.containers.clone())
            .context("failed to start container metadata lookups")?;
        let host = if options.syscalls.has_environment() {
            LinuxHost::new()
        } else {
            LinuxHost::without_environments()
        };
        let mut host = host
            .with_runtimes(runtimes)
            .with_process_iter(source.take_process_iter());
        let snapshot = host
            .snapshot()
            .context("failed to read running processes")?;
        let snapshot_period_ns = load_start_ns..boot_ns();
        info!(
            processes = snapshot.processes.len(),
            "read running processes"
        );

        let host_state = Some(Arc::new(OnDemandState::default()));
        let enrich_options = tiercel_agent_enrich::Options {
            host_state,
            resolves_names_in_rules: config.dns.resolve_names_in_rules,
            extra_resolvers: config.dns.resolvers.clone(),
            name_service: NameService::get(),
            supervisor_pid: Supervisor::get().map(|supervisor| supervisor.pid),
            responder_pid: tiercel_agent_response::responder_pid(),
            snapshot_period_ns,
            ..tiercel_agent_enrich::Options::for_scope(&options.scope)
        };
        let mut enricher = Enricher::new(&snapshot, Box::new(host), enrich_options);
        // Resync the process table, because a process whose parent exited during the /proc scan may
        // be missing from both the snapshot and the event stream.
        enricher.start_resync();
        source.add_container_processes(&enricher.container_processes_in_host_namespaces())?;

        let self_protection = source.take_self_protection();
        source.set_syscalls(&options.syscalls)?;
        Ok(Self {
            source: Box::new(source),
            enricher,
            context: local_context(&config.node_name),
            engine_name: "tiercel_ebpf",
            booted_at_ns: snapshot.boot_offset_ns,
            self_protection,
        })
    }

    /// Replays a capture file. Timestamps are formatted in UTC to keep the output reproducible
    /// across machines.
    ///
    /// # Errors
    /// Returns an error if the file is unreadable or corrupt.
    pub fn recording(path: &Path) -> anyhow::Result<Self> {
        let Recording {
            snapshot,
            lookups,
            source,
        } = Recording::open(path).with_context(|| format!("failed to open {}", path.display()))?;
        Ok(Self {
            source: Box::new(source),
            enricher: Enricher::new(
                &snapshot,
                Box::new(lookups),
                tiercel_agent_enrich::Options::default(),
            ),
            context: OutputContext::new(snapshot.hostname.as_str().into(), TimeZone::UTC),
            engine_name: "recording",
            booted_at_ns: snapshot.boot_offset_ns,
            self_protection: None,
        })
    }

    /// Captures nothing, for an agent that only evaluates audit events.
    pub fn without_capture(node_name: &str) -> Self {
        Self {
            source: Box::<NoEvents>::default(),
            enricher: Enricher::new(
                &Snapshot::default(),
                Box::<HostRecording>::default(),
                tiercel_agent_enrich::Options::default(),
            ),
            context: local_context(node_name),
            engine_name: "nodriver",
            booted_at_ns: now().0.saturating_sub(boot_ns()),
            self_protection: None,
        }
    }
}

fn local_context(node_name: &str) -> OutputContext {
    OutputContext::new(node_name.into(), TimeZone::system())
}

/// Returns the capture options required by `rules`.
pub fn kernel_options(rules: &RuleSet) -> KernelOptions {
    KernelOptions {
        syscalls: RequiredSyscalls::for_rules(rules),
        ..KernelOptions::default()
    }
}

fn log_hooks(capabilities: &CapabilityMatrix) {
    for hook in &capabilities.hooks {
        let purpose = hook.purpose;
        match &hook.state {
            HookState::Attached(backend) => {
                info!(
                    hook = hook.name,
                    purpose,
                    backend = backend.name(),
                    needed_for = &hook.needed_for,
                    "attached hook"
                );
            }
            HookState::NotNeeded => {
                info!(hook = hook.name, purpose, "hook is not needed by any rule")
            }
            HookState::Unsupported(reason) => {
                warn!(
                    hook = hook.name,
                    purpose, reason, "hook is not available on this node"
                )
            }
            HookState::Failed(_) | HookState::Conflict(_) => {
                let reason = hook.state.to_string();
                error!(hook = hook.name, purpose, reason, "failed to attach hook")
            }
        }
    }
    for note in &capabilities.notes {
        info!("{note}");
    }
    if let Some(hint) = &capabilities.failure_hint {
        error!("{hint}");
    }
}

/// Opens the kernel source, using `thread` for the steps that need dropped capabilities.
fn open_with_privileges(
    options: &KernelOptions,
    config: &Config,
    thread: PrivilegedThread,
) -> anyhow::Result<KernelSource> {
    let mut source =
        KernelSource::open_with_perf_events(options, &|| thread.run(PerfEvents::open))?;
    if config.dns.capture {
        source = thread.run(move || {
            source.capture_dns();
            source
        });
    }
    thread.stop();
    Ok(source)
}
