//! The daemon: builds its parts, runs them until there is a reason to stop, and stops them.

mod parts;
mod running;
mod supervision;

use std::time::Instant;

use actix::System;
use anyhow::Context as _;
use tiercel_agent_enrich::NameService;
use tiercel_agent_host::shutdown::{self, ShutdownSignal, Stop};
use tiercel_agent_host::{helper, host_files, memory, seccomp};
use tokio::runtime::{self, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use self::parts::{Parts, Privileged};
use self::running::Running;
use self::supervision::Supervision;
use crate::config::{CaptureSource, Config, ConfigSource};
use crate::detect::Statistics;
use crate::self_protection::privileges;
use crate::{exporter, status};

/// Threads of the main runtime. The stages have their own threads.
const RUNTIME_THREADS: usize = 2;

/// Runs the agent until a signal or the time limit stops it.
///
/// # Errors
/// If a stage cannot be started, or fails so that nothing is detected any more.
pub fn run(config: &Config, config_source: Box<dyn ConfigSource>) -> anyhow::Result<Statistics> {
    let started = Instant::now();
    shutdown::abort_on_panic();
    memory::configure_allocator();

    let privileged = drop_privileges(config, &*config_source)?;

    System::with_tokio_rt(runtime).block_on(async {
        // A stage reports a fatal error through `failure`, which ends `signals.wait` below.
        let (mut signals, failure) = ShutdownSignal::new().context("failed to register signal handlers")?;
        let hangup = signal(SignalKind::hangup()).context("failed to register a handler for SIGHUP")?;

        let needs_metrics = config.webserver_listen.is_some() || config.snapshots.is_some();
        let metrics = needs_metrics
            .then(exporter::install)
            .transpose()
            .context("failed to install the metrics recorder")?;

        let mut supervision = Supervision::new(failure);

        // `privileged` exists only with capture from the kernel, which also starts the helper.
        if privileged.is_some() {
            supervision.add_probe(helper::report_health);
        }

        let parts = Parts::build(config, privileged, &mut supervision)?;
        let engine_name = parts.engine_name;
        let running = Running::start(config, metrics.as_ref(), config_source, hangup, parts, &mut supervision).await?;

        seccomp::restrict(config.starts_programs());
        let status = supervision.start(metrics, engine_name);
        let server = config
            .webserver_listen
            .zip(status)
            .map(|(listen, status)| status::serve(listen, &config.webserver, status))
            .transpose()?;

        settle_memory();
        info!(node = config.node_name, source = engine_name, took = ?started.elapsed(), "agent has started");
        supervision::report_start();

        let stop = signals.wait(config.time_limit).await;
        let statistics = running.stop(config, &stop, &server.unwrap_or_default()).await;
        match stop {
            Stop::Signal(_) | Stop::TimeLimit => Ok(statistics),
            Stop::Failure(reason) => Err(anyhow::anyhow!(reason)),
        }
    })
}

/// Opens what needs all privileges, and then drops the privileges. Must be called before the first
/// thread is started, because a thread keeps the privileges that it was started with.
///
/// Returns what was opened, if the agent captures from the kernel.
fn drop_privileges(
    config: &Config,
    config_source: &dyn ConfigSource,
) -> anyhow::Result<Option<Privileged>> {
    let is_live = matches!(config.capture.source, CaptureSource::Kernel { .. });
    let privileged = is_live
        .then(|| Privileged::open(config, config_source.files()))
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
    runtime.expect("the kernel grants threads and an epoll instance at the start")
}

/// Releases the memory that was needed only for starting, and keeps the rest from being swapped
/// out.
fn settle_memory() {
    memory::release_free();
    memory::release_startup_code();
    memory::prevent_swapping();
}
