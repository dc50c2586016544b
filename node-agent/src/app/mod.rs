//! The daemon's lifecycle, from startup to shutdown.

mod parts;
mod running;
mod stop_cause;
mod supervision;

use std::time::{Duration, Instant};

use actix::System;
use anyhow::Context as _;
use tiercel_agent_enrich::NameService;
use tiercel_agent_host::health::components;
use tiercel_agent_host::shutdown::{ShutdownSignal, StopReason};
use tiercel_agent_host::{helper, host_files, memory, seccomp};
use tiercel_health::RestartLog;
use tokio::runtime::{self, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use self::parts::{Parts, PrivilegedResources};
use self::running::RunningAgent;
use self::supervision::Supervision;
use crate::config::{CaptureSource, Config, ConfigSource};
use crate::detect::Statistics;
use crate::self_protection::privileges;
use crate::{exporter, status};

/// Number of worker threads in the main runtime. The pipeline stages run on dedicated threads.
const RUNTIME_THREADS: usize = 2;

const HEAP_TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// Runs the agent until it receives a shutdown signal or the configured run time elapses.
///
/// # Errors
/// Returns an error if a stage fails to start, or fails in a way that stops detection.
pub fn run(config: &Config, config_source: Box<dyn ConfigSource>) -> anyhow::Result<Statistics> {
    let started = Instant::now();
    memory::configure_allocator();

    let restarts = config.state_directory().as_deref().map(RestartLog::open);
    if let Some(restarts) = &restarts {
        restarts.report(components());
    }

    let privileged = drop_privileges(config, &*config_source)?;

    System::with_tokio_rt(runtime).block_on(async {
        // Stages report fatal errors through `failure`, which wakes `signals.wait` below.
        let (mut signals, failure) = ShutdownSignal::new().context("failed to register signal handlers")?;
        let hangup = signal(SignalKind::hangup()).context("failed to register the SIGHUP handler")?;

        let needs_metrics = config.webserver_listen.is_some() || config.snapshots.is_some();
        let metrics = needs_metrics
            .then(exporter::install)
            .transpose()
            .context("failed to install the metrics recorder")?;

        let mut supervision = Supervision::new(failure);

        // The helper process, `tiercel-helper`, runs only when the agent captures from the kernel,
        // which is when `privileged` is set.
        if privileged.is_some() {
            supervision.add_health_probe(helper::report_health);
        }

        let parts = Parts::build(config, privileged, &mut supervision)?;
        let engine_name = parts.engine_name;
        let running = RunningAgent::start(config, metrics.as_ref(), config_source, hangup, parts, &mut supervision).await?;

        seccomp::restrict(config.spawns_processes());
        let status = supervision.start(metrics, engine_name);
        let server = config
            .webserver_listen
            .zip(status)
            .map(|(listen, status)| status::serve(listen, &config.webserver, status))
            .transpose()?;

        trim_and_lock_memory();
        tokio::spawn(memory::trim_heap_every(HEAP_TRIM_INTERVAL));
        info!(node = config.node_name, source = engine_name, took = ?started.elapsed(), "agent started");
        supervision::notify_ready();

        let stop_reason = signals.wait(config.time_limit).await;
        let statistics = running.stop(config, &stop_reason, &server.unwrap_or_default()).await;
        match stop_reason {
            StopReason::Signal(_) | StopReason::TimeLimit => {
                restarts.into_iter().for_each(RestartLog::close);
                Ok(statistics)
            }
            StopReason::Failure(reason) => Err(anyhow::anyhow!(reason)),
        }
    })
}

/// Opens the resources that require full privileges, then drops privileges. Must be called before
/// spawning any threads, because a thread keeps the privileges it started with.
///
/// Returns `None` unless the agent captures from the kernel.
fn drop_privileges(
    config: &Config,
    config_source: &dyn ConfigSource,
) -> anyhow::Result<Option<PrivilegedResources>> {
    let is_live = matches!(config.capture.source, CaptureSource::Kernel { .. });
    let privileged = is_live
        .then(|| PrivilegedResources::open(config, config_source.files()))
        .transpose()?;
    if is_live && let Err(error) = helper::start(tiercel_agent_enrich::LOOKUPS) {
        warn!(%error, "failed to start tiercel-helper");
    }

    memory::raise_locked_memory_limit();
    privileges::restrict(config)?;

    if is_live {
        host_files::check_access();
        NameService::start();
    }
    Ok(privileged)
}

fn runtime() -> Runtime {
    let runtime = runtime::Builder::new_multi_thread()
        .worker_threads(RUNTIME_THREADS)
        .enable_all()
        .build();
    runtime.expect("failed to build the Tokio runtime")
}

/// Releases memory that was only needed during startup, and prevents the rest from being swapped
/// out.
fn trim_and_lock_memory() {
    memory::trim_heap();
    memory::release_startup_code();
    memory::prevent_swapping();
}
