//! `record`: writes this machine's events to a capture file.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use tiercel_agent::config::{CaptureSource, Config};
use tiercel_agent::recording::{Recorder, Summary};
use tiercel_agent::rules;
use tiercel_agent_capture::{KernelOptions, Scope};
use tiercel_config::ByteSize;
use tiercel_detection::RuleSet;

use super::shared::{load_rules, stdout};

/// Arguments for `record`.
#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Capture file to write
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Configuration file [default: /etc/tiercel/agent.yaml if it exists]
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Stop after N seconds [default: run until SIGINT or SIGTERM]
    #[arg(long, value_name = "N")]
    seconds: Option<u64>,
    /// Stop when the file reaches this size
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = parse_size)]
    max_size: ByteSize,
    /// Record only this cgroup and its children
    #[arg(long, value_name = "PATH", conflicts_with = "scope_process_tree")]
    scope_cgroup: Option<PathBuf>,
    /// Record only this process and its descendants
    #[arg(long, value_name = "PID")]
    scope_process_tree: Option<u32>,
    /// Record environment variables, which often contain secrets. They are recorded even without
    /// this flag if a rule uses proc.env
    #[arg(long)]
    environment: bool,
}

impl Arguments {
    fn scope(&self, config: &Config) -> Scope {
        match (&self.scope_cgroup, self.scope_process_tree) {
            (Some(path), _) => Scope::Cgroup(path.clone()),
            (None, Some(pid)) => Scope::ProcessTree(pid),
            (None, None) => config.capture.scope.clone(),
        }
    }
}

/// Records until a limit is reached or a signal arrives.
pub(super) fn record(arguments: &Arguments) -> anyhow::Result<bool> {
    let config = Config::load(arguments.config.as_deref())?;
    let ring_buffer_size = match config.capture.source {
        CaptureSource::Kernel { ring_buffer_size } => ring_buffer_size,
        CaptureSource::Recording(_) | CaptureSource::Disabled => {
            KernelOptions::default().ring_buffer_size
        }
    };
    let rules = rule_sets(&config)?;
    let recorder = Recorder {
        ring_buffer_size,
        scope: arguments.scope(&config),
        environment: arguments.environment
            || rules.iter().any(tiercel_agent_capture::reads_environment),
        paths: rules.iter().flat_map(RuleSet::literal_paths).collect(),
        bytes_max: arguments.max_size.0,
    };

    let is_signaled = shutdown_flag()?;
    let deadline = arguments
        .seconds
        .map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut has_started = false;
    let summary = recorder.record(&arguments.file, || {
        // The recorder polls this closure before each read, so by the time of the first call, the
        // BPF programs are attached. Scripts wait for this message.
        if !std::mem::replace(&mut has_started, true) {
            eprintln!("recording to {}", arguments.file.display());
        }
        is_signaled.load(Ordering::Acquire)
            || deadline.is_some_and(|deadline| Instant::now() >= deadline)
    })?;

    let Summary {
        events,
        bytes,
        drops,
    } = summary;
    let dropped = drops.undelivered() + drops.malformed;
    writeln!(
        stdout(),
        "{events} events, {bytes} bytes, {dropped} dropped"
    )?;
    if bytes >= arguments.max_size.0 {
        eprintln!(
            "stopped because the file reached {}; see --max-size",
            arguments.max_size
        );
    }
    Ok(true)
}

fn parse_size(text: &str) -> Result<ByteSize, tiercel_config::ParseUnitError> {
    text.to_owned().try_into()
}

/// Returns both the built-in and the configured rules, since the capture file may be replayed with
/// either. Paths in the rules have to be resolved while recording, because a replay can't resolve
/// them.
fn rule_sets(config: &Config) -> anyhow::Result<Vec<RuleSet>> {
    let (configured, pull_result) = load_rules(config)?;
    if let Err(error) = pull_result {
        tracing::warn!(
            "paths may be missing when this capture is replayed with the pulled rules: {error:#}"
        );
    }

    let mut sets = vec![configured.rules];
    if !config.rules.files.is_empty() || config.rules.pull.is_some() {
        let mut builtin_only = config.rules.clone();
        builtin_only.files.clear();
        sets.push(rules::load(&builtin_only)?.rules);
    }
    Ok(sets)
}

/// Returns a flag that is set on SIGINT or SIGTERM.
fn shutdown_flag() -> anyhow::Result<Arc<AtomicBool>> {
    use tokio::signal::unix::{SignalKind, signal};
    let signaled = Arc::new(AtomicBool::new(false));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let guard = runtime.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    drop(guard);

    let flag = Arc::clone(&signaled);
    let wait_for_signal = move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        flag.store(true, Ordering::Release);
    };
    std::thread::Builder::new()
        .name("signals".to_owned())
        .spawn(wait_for_signal)?;
    Ok(signaled)
}
