//! Builds the agent's components from its configuration, without starting the event pipeline.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use tiercel_agent_capture::{KernelOptions, RequiredSyscalls, SelfProtectionLevel, Source};
use tiercel_agent_host::memory;
use tiercel_agent_journal::{Journal, Recorder};
use tiercel_agent_response::{Policies, ResponderHandle, ResponderProcess};
use tiercel_agent_uplink::{Fallback, SpoolOptions, UplinkHandle};
use tiercel_detection::event::KindSet;
use tiercel_detection::{OutputContext, RuleSet};
use tokio::sync::watch;
use tracing::{error, info};

use super::supervision::Supervision;
use crate::config::{CaptureSource, Config, FallbackConfig, ResponseSection, UplinkConfig};
use crate::detect::actor::{AlertForwarder, Dependencies, DetectActor};
use crate::detect::{Detector, default_threads};
use crate::indicators::IndicatorFiles;
use crate::input::Input;
use crate::outputs::Outputs;
use crate::rules::{
    self, Artifacts, Bundles, HighWaterMark, LoadedRules, PulledRules, RuleLoader, RuleWatch,
};
use crate::self_protection::privileges::PrivilegedThread;
use crate::self_protection::{FileWatch, MonitorOptions, RuleWriterWatch, protected_paths};
use crate::status;
use crate::watches::Watches;

/// Resources that must be opened before the agent drops privileges.
pub(super) struct PrivilegedResources {
    config_files: Vec<PathBuf>,
    file_watch: FileWatch,
    rule_writers: RuleWriterWatch,
    /// `None` once the event source has taken it.
    privileged_thread: Option<PrivilegedThread>,
    /// `None` if `response` is disabled or the responder failed to start.
    responder: Option<ResponderProcess>,
}

impl PrivilegedResources {
    pub(super) fn open(config: &Config, config_files: Vec<PathBuf>) -> anyhow::Result<Self> {
        let privileged_thread = PrivilegedThread::start().context("failed to start a thread")?;
        Ok(Self {
            file_watch: FileWatch::open(config, &config_files),
            rule_writers: RuleWriterWatch::open(),
            privileged_thread: Some(privileged_thread),
            responder: start_responder(config),
            config_files,
        })
    }
}

/// Starts the responder if `response` is enabled. Failures are reported but are never fatal.
fn start_responder(config: &Config) -> Option<ResponderProcess> {
    let result = match &config.response {
        ResponseSection::Off => return None,
        ResponseSection::Invalid(errors) => Err(errors.join("; ")),
        ResponseSection::On(config) => {
            ResponderProcess::start(config).map_err(|error| format!("{error:#}"))
        }
    };
    result
        .inspect_err(|problem| tiercel_agent_response::report_disabled(problem))
        .ok()
}

/// The sources from which rules are reloaded.
pub(super) struct RuleSources {
    pub(super) loader: RuleLoader,
    pub(super) watch: RuleWatch,
    pub(super) bundles: Option<Bundles>,
    pub(super) pulled: watch::Receiver<PulledRules>,
}

/// The agent's components, built but not started.
pub(super) struct Parts {
    pub(super) source: Box<dyn Source>,
    pub(super) engine_name: &'static str,
    pub(super) context: OutputContext,
    pub(super) detect: DetectActor,
    pub(super) uplink: Option<UplinkHandle>,
    pub(super) journal: Option<Journal>,
    pub(super) responder: Option<ResponderHandle>,
    pub(super) rule_sources: RuleSources,
    /// Options for the self-protection monitor, or `None` if the agent doesn't capture from the
    /// kernel.
    pub(super) monitor: Option<MonitorOptions>,
}

impl Parts {
    /// Loads the rules and opens the event source, outputs and uplink.
    pub(super) fn build(
        config: &Config,
        mut privileged: Option<PrivilegedResources>,
        supervision: &mut Supervision,
    ) -> anyhow::Result<Self> {
        let (rules, rule_sources) = load_rules(config)?;
        let privileged_thread = privileged
            .as_mut()
            .and_then(|resources| resources.privileged_thread.take());
        let Input {
            source,
            enricher,
            context,
            engine_name,
            booted_at_ns,
            self_protection,
        } = open_input(config, &rules.rules, privileged_thread)?;
        if let Some(state) = enricher.host_state() {
            IndicatorFiles::read(config.indicator_files.clone())
                .watch(state)
                .context("failed to watch the indicator lists")?;
        }
        let context = OutputContext {
            hostname: config.node_name.as_str().into(),
            time_format: config.time_format,
            include_origin: config.uplink.is_some(),
            ..context
        };

        // The kernel maps each ring buffer twice, so the buffers count double in the agent's
        // reported memory usage. The duplicate mappings must be unmapped now, before capture moves
        // to its own thread.
        memory::unmap_ring_copies();
        status::publish_info_metrics(&config.node_name, engine_name, booted_at_ns);

        let outputs =
            Outputs::start(&config.outputs).context("failed to open the local outputs")?;
        let uplink = config
            .uplink
            .as_ref()
            .map(|uplink| open_uplink(uplink, &config.node_name))
            .transpose()?;
        if let (Some(bundles), Some(uplink)) = (&rule_sources.bundles, &uplink) {
            // The first heartbeat must already include the bundle status.
            uplink.bundles().report(bundles.status());
        }

        let journal = start_journal(config, uplink.as_ref())?;
        let dependencies = Dependencies {
            context: context.clone(),
            redactor: config.redactor.clone(),
            outputs,
            forwarder: uplink
                .clone()
                .map(|uplink| AlertForwarder::new(uplink, &rules)),
            drop_policy: config.capture.event_drops.clone(),
            failure: supervision.failure.clone(),
            shutdown_report: Arc::clone(&supervision.shutdown_report),
        };
        let threads = config.threads.unwrap_or_else(default_threads);
        let mut detector = Detector::with_threads(enricher, rules.rules, context.clone(), threads);
        detector.set_metadata_timeout(config.containers.metadata_timeout);
        detector.set_hash_timeout(config.hash_timeout);
        if let Some(journal) = &journal {
            detector.set_journal(journal.recorder());
        }
        if let Some(uplink) = &config.uplink {
            let watches = Watches::load(&uplink.spool.directory);
            detector.set_watches(watches, config.redactor.clone());
        }
        let responder = connect_responder(config, privileged.as_mut())?;
        if let Some(responder) = responder.clone() {
            let policies = Policies::new(
                responder,
                config.capture.scope.clone(),
                config.redactor.clone(),
                context.clone(),
            );
            detector.set_response_policies(policies, rules.enforcement);
        }
        if responder.is_none() && privileged.is_some() {
            let directory = &config.response_directory;
            detector.queue_records(tiercel_agent_response::undo_leftovers(
                directory,
                &context,
                config.redactor.as_ref(),
            ));
        }
        let detect = DetectActor::new(detector, dependencies);

        // Self-protection needs both its BPF programs and its file watches.
        let monitor = self_protection
            .zip(privileged)
            .map(|(programs, resources)| MonitorOptions {
                programs,
                files: resources.file_watch,
                rule_writers: resources.rule_writers,
                enforce: config
                    .self_protection
                    .enforce
                    .then(|| protected_paths(config, &resources.config_files)),
                state_directory: config.state_directory(),
            });

        Ok(Self {
            source,
            engine_name,
            context,
            detect,
            uplink,
            journal,
            responder,
            rule_sources,
            monitor,
        })
    }
}

/// Loads the saved bundle if there is one, otherwise the configured rules.
fn load_rules(config: &Config) -> anyhow::Result<(LoadedRules, RuleSources)> {
    let watch = RuleWatch::new(&config.rules);
    let captured_kinds = rules::kinds_captured_by(&config.capture.source);

    let mut pulled = match config.rules.pull.clone() {
        Some(pull) => Artifacts::open(pull, config.state_directory()).start()?,
        // Rule pulling is disabled, so use a channel that never updates.
        None => watch::channel(PulledRules::NotConfigured).1,
    };

    let state_directory = config.state_directory();
    let mut loader = RuleLoader::new(config.rules.clone(), captured_kinds, state_directory)
        .with_pulled(pulled.borrow_and_update().clone())
        .with_high_water_mark(HighWaterMark::for_config(config))
        .with_kubernetes_api(config.containers.kubernetes_api.is_some());

    let mut bundles = config.bundles.clone().map(Bundles::new);
    let saved_bundle = bundles
        .as_mut()
        .and_then(|bundles| bundles.start(&mut loader));
    let rules = match saved_bundle {
        Some(rules) => rules,
        None => loader.start()?,
    };

    let sources = RuleSources {
        loader,
        watch,
        bundles,
        pulled,
    };
    Ok((rules, sources))
}

fn open_input(
    config: &Config,
    rules: &RuleSet,
    privileged_thread: Option<PrivilegedThread>,
) -> anyhow::Result<Input> {
    match &config.capture.source {
        CaptureSource::Kernel { ring_buffer_size } => {
            let journal_kinds = match config.journal {
                Some(_) => Recorder::required_kinds(),
                None => KindSet::EMPTY,
            };
            let options = KernelOptions {
                syscalls: RequiredSyscalls::for_rules_and_kinds(rules, journal_kinds),
                ring_buffer_size: *ring_buffer_size,
                kernel_filtering: config.capture.kernel_filtering,
                cgroup_rate_limit: config.capture.cgroup_rate_limit,
                scope: config.capture.scope.clone(),
                self_protection: Some(if config.self_protection.syscalls {
                    SelfProtectionLevel::Syscalls
                } else {
                    SelfProtectionLevel::Signals
                }),
                enforce: config.self_protection.enforce,
                ..KernelOptions::default()
            };
            Input::live(&options, config, privileged_thread)
        }
        CaptureSource::Recording(path) => Input::recording(path),
        CaptureSource::Disabled => Ok(Input::without_capture(&config.node_name)),
    }
}

fn connect_responder(
    config: &Config,
    privileged: Option<&mut PrivilegedResources>,
) -> anyhow::Result<Option<ResponderHandle>> {
    if privileged.is_none() && config.response != ResponseSection::Off {
        tiercel_agent_response::report_disabled(
            "the agent is not capturing events from the kernel",
        );
    }
    let process = privileged.and_then(|resources| resources.responder.take());
    let handle = process.map(ResponderProcess::connect).transpose();
    handle.context("failed to start the response threads")
}

fn start_journal(
    config: &Config,
    uplink: Option<&UplinkHandle>,
) -> anyhow::Result<Option<Journal>> {
    let Some(settings) = config.active_journal() else {
        return Ok(None);
    };
    let dependencies = tiercel_agent_journal::Dependencies {
        redactor: config.redactor.clone(),
        uplink: uplink.cloned(),
    };
    let journal = Journal::start(settings, dependencies).context("failed to start the journal")?;
    Ok(Some(journal))
}

/// Opens the spool and the fallback output, and starts connecting to the aggregators.
fn open_uplink(config: &UplinkConfig, node_name: &str) -> anyhow::Result<UplinkHandle> {
    let fallback = config.fallback.as_ref().map(open_fallback).transpose()?;
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .context("failed to read the boot ID")?;
    let kernel = nix::sys::utsname::uname().context("failed to read the kernel release")?;

    let uplink_config = tiercel_agent_uplink::UplinkConfig {
        aggregators: config.aggregators.clone(),
        server_name: config.server_name.clone(),
        tls: config.tls.clone(),
        join: config.join.clone(),
        node_name: node_name.to_owned(),
        spool: SpoolOptions {
            directory: config.spool.directory.clone(),
            bytes_max: config.spool.max_size,
        },
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        boot_id: boot_id.trim().to_owned(),
        kernel_release: kernel.release().to_string_lossy().into_owned(),
    };

    let handle = tiercel_agent_uplink::start(uplink_config, fallback)
        .context("failed to start the uplink")?;

    if let Some((tiercel_health::State::Failed, reason)) = handle.certificate_health() {
        error!(
            error = reason,
            "alerts will be spooled until the certificate is replaced"
        );
    }
    info!(aggregators = config.aggregators.join(","), spool = %config.spool.directory.display(), "started uplink");
    Ok(handle)
}

fn open_fallback(config: &FallbackConfig) -> anyhow::Result<Fallback> {
    let output =
        Outputs::start_fallback(&config.output).context("failed to open the fallback output")?;
    Ok(Fallback::new(config.after, output, Instant::now()))
}
