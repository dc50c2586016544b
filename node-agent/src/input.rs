//! Opens a source of events with everything that is needed to interpret them: the kernel of this
//! machine, or a capture file.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use jiff::tz::TimeZone;
use tiercel_agent_capture::{
    CapabilityMatrix, HookState, KernelOptions, KernelSource, NoEvents, RequiredSyscalls,
    SelfProtectionError, SelfProtectionPrograms, Source,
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

/// A source with the state of the machine that its events come from.
pub struct Input {
    pub source: Box<dyn Source>,
    /// The processes, containers and users of the machine.
    pub enricher: Enricher,
    /// The host name and the time zone of the machine, for alerts.
    pub context: OutputContext,
    /// `tiercel_ebpf`, `recording` or `nodriver`.
    pub engine_name: &'static str,
    /// When the machine was booted, in nanoseconds since the epoch.
    pub boot_ns: u64,
    /// The BPF programs of self-protection, if they were requested.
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
    /// Captures the events of this machine. With `dns_thread`, DNS is captured too.
    ///
    /// # Errors
    /// If the BPF programs cannot be loaded, or /proc cannot be read.
    pub fn live(
        options: &KernelOptions,
        config: &Config,
        dns_thread: Option<PrivilegedThread>,
    ) -> anyhow::Result<Self> {
        // The kernel filter depends on containers, so it is enabled only at the end of this
        // function, when the existing containers are known.
        let unfiltered = KernelOptions {
            syscalls: options.syscalls.clone().unfiltered(),
            ..options.clone()
        };
        // The hooks are attached before /proc is read, so that no new process is missed.
        let loading_from_ns = boot_ns();
        let mut source = KernelSource::open(&unfiltered)?;
        if let Some(thread) = dns_thread {
            source = thread.run(move || {
                source.capture_dns();
                source
            });
        }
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
            .context("failed to read the processes of this host")?;
        let snapshot_period_ns = loading_from_ns..boot_ns();
        info!(
            processes = snapshot.processes.len(),
            "read running processes"
        );

        let host_state = Some(Arc::new(OnDemandState::default()));
        let enrich_options = tiercel_agent_enrich::Options {
            host_state,
            resolves_names_in_rules: config.dns.resolve_names_in_rules,
            further_resolvers: config.dns.resolvers.clone(),
            name_service: NameService::get(),
            supervisor_pid: Supervisor::get().map(|supervisor| supervisor.pid),
            responder_pid: tiercel_agent_response::responder_pid(),
            snapshot_period_ns,
            ..tiercel_agent_enrich::Options::for_scope(&options.scope)
        };
        let mut enricher = Enricher::new(&snapshot, Box::new(host), enrich_options);
        // A process whose parent exited while /proc was read may be missing in both the snapshot
        // and the events.
        enricher.start_resync();
        source.add_container_processes(&enricher.container_processes_in_host_namespaces())?;

        let self_protection = source.take_self_protection();
        source.set_syscalls(&options.syscalls)?;
        Ok(Self {
            source: Box::new(source),
            enricher,
            context: local_context(&config.node_name),
            engine_name: "tiercel_ebpf",
            boot_ns: snapshot.boot_offset_ns,
            self_protection,
        })
    }

    /// Replays a capture file. Times are formatted in UTC, so that the output is the same on every
    /// machine.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn recording(path: &Path) -> anyhow::Result<Self> {
        let Recording {
            snapshot,
            answers,
            source,
        } = Recording::open(path).with_context(|| format!("failed to open {}", path.display()))?;
        Ok(Self {
            source: Box::new(source),
            enricher: Enricher::new(
                &snapshot,
                Box::new(answers),
                tiercel_agent_enrich::Options::default(),
            ),
            context: OutputContext::new(snapshot.hostname.as_str().into(), TimeZone::UTC),
            engine_name: "recording",
            boot_ns: snapshot.boot_offset_ns,
            self_protection: None,
        })
    }

    /// Captures nothing, for an agent that only evaluates audit events.
    pub fn nothing(node_name: &str) -> Self {
        Self {
            source: Box::<NoEvents>::default(),
            enricher: Enricher::new(
                &Snapshot::default(),
                Box::<HostRecording>::default(),
                tiercel_agent_enrich::Options::default(),
            ),
            context: local_context(node_name),
            engine_name: "nodriver",
            boot_ns: now().0.saturating_sub(boot_ns()),
            self_protection: None,
        }
    }
}

fn local_context(node_name: &str) -> OutputContext {
    OutputContext::new(node_name.into(), TimeZone::system())
}

/// Returns the options for capturing what the rules need.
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
            HookState::Attached(back_end) => {
                info!(
                    hook = hook.name,
                    purpose,
                    back_end = back_end.name(),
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
            HookState::Failed(reason) => {
                error!(hook = hook.name, purpose, reason, "failed to attach hook")
            }
        }
    }
    for note in &capabilities.notes {
        info!("{note}");
    }
    if let Some(obstacle) = &capabilities.obstacle {
        error!("{obstacle}");
    }
}
