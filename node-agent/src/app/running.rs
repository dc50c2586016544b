//! Starts and stops the pipeline stages. Consumers start before the stages that feed them, and stop
//! after them.

use std::ffi::CStr;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use anyhow::Context as _;
use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_agent_capture::actor::{CaptureActor, SendProbe, StopCapture};
use tiercel_agent_capture::{FIRST_PROBE_TIMEOUT, SharedCapabilities, Source};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, components, report_problem};
use tiercel_agent_host::shutdown::{self, GRACE_PERIOD, ShutdownReport, StopReason};
use tiercel_agent_journal::Journal;
use tiercel_agent_response::ResponderHandle;
use tiercel_agent_uplink::{ConnectionState, UplinkHandle};
use tiercel_alert::Alert;
use tiercel_detection::OutputContext;
use tiercel_health::State;
use tokio::signal::unix::Signal;
use tokio::time::Instant;
use tracing::{error, info};

use super::parts::{Parts, RuleSources};
use super::stop_cause::stop_cause;
use super::supervision::Supervision;
use crate::config::{CaptureSource, Config, ConfigSource};
use crate::detect::Statistics;
use crate::detect::actor::{CaptureSubscription, DetectActor, Finish};
use crate::kubernetes_audit::AuditInputs;
use crate::messages::InternalAlert;
use crate::requests::{Flagger, Requests};
use crate::rules::{Bundles, Reloader};
use crate::self_protection::actor::{SelfProtectionActor, StopSelfProtection};
use crate::self_protection::{Monitor, MonitorOptions, scope_change};
use crate::status::{self, Server};

/// Portion of the shutdown grace period reserved for the steps that follow stopping capture.
/// Capture can be slow to stop because it blocks while detection is busy.
const RESERVE_AFTER_CAPTURE: Duration = Duration::from_secs(6);

/// Portion of the grace period reserved for the steps that follow stopping detection.
const RESERVE_AFTER_DETECT: Duration = Duration::from_secs(3);

/// Portion of the grace period reserved for the steps that follow flushing the uplink.
const RESERVE_AFTER_FLUSH: Duration = Duration::from_secs(1);

/// Handles to the running stages, used to shut them down.
pub(super) struct RunningAgent {
    audit: AuditInputs,
    self_protection: Option<Addr<SelfProtectionActor>>,
    capture: Addr<CaptureActor>,
    detect: Addr<DetectActor>,
    uplink: Option<UplinkHandle>,
    journal: Option<Journal>,
    responder: Option<ResponderHandle>,
    shutdown_report: Arc<ShutdownReport>,
}

impl RunningAgent {
    /// Starts detection, then the sources that feed it, and finally the rule reloader.
    pub(super) async fn start(
        config: &Config,
        metrics: Option<&PrometheusHandle>,
        config_source: Box<dyn ConfigSource>,
        hangup: Signal,
        parts: Parts,
        supervision: &mut Supervision,
    ) -> anyhow::Result<Self> {
        let Parts {
            source,
            engine_name,
            context,
            detect,
            uplink,
            journal,
            responder,
            rule_sources,
            monitor,
        } = parts;

        // The express lane lets rule reloads bypass the events queued in the detection mailbox.
        let express = detect.express_lane();
        let detect = start_on_arbiter(c"detect", detect);
        let flagger = Flagger::new(context.clone(), detect.clone().recipient());
        let requests = Arc::new(Requests::new(
            config,
            journal.clone(),
            detect.clone().recipient(),
            flagger,
            detect.clone().recipient(),
            responder.clone(),
        ));
        if let Some(responder) = &responder {
            responder.serve_selections(requests.clone(), config.redactor.clone())?;
        }
        if let Some(uplink) = &uplink {
            supervision.monitor_uplink(uplink);
            uplink.set_request_handler(requests);
            report(uplink.status().data_loss_alert(&context, now()), &detect).await?;
        }
        report(scope_change::check(config, now(), &context), &detect).await?;

        if let Some(journal) = journal.clone() {
            supervision.add_health_probe(move || journal.report_health());
        }

        if let Some(responder) = responder.clone() {
            supervision.add_health_probe(move || responder.report_health());
        }

        let capture = start_capture(source, engine_name, &detect, supervision).await?;
        let self_protection =
            monitor.and_then(|monitor| start_self_protection(monitor, &context, &detect, &capture));
        let audit = AuditInputs::start(
            &config.kubernetes_audit,
            &detect.clone().recipient(),
            uplink.as_ref(),
        )?;
        if config.kubernetes_audit.is_enabled() {
            supervision.add_health_probe(audit.health_probe());
        } else if uplink.is_some() && matches!(config.capture.source, CaptureSource::Disabled) {
            // Otherwise, the cluster would count this host as protected.
            let reason = "the agent has no events; set `capture.source` or `kubernetes_audit`";
            components().set(Check::Capture, State::Failed, reason);
        }
        if let Some((snapshots, metrics)) = config.snapshots.clone().zip(metrics) {
            status::start_snapshots(
                snapshots,
                metrics.clone(),
                context.clone(),
                detect.clone().recipient(),
            )?;
        }

        let RuleSources {
            loader,
            watch,
            bundles,
            pulled,
        } = rule_sources;

        // Self-protection tracks which processes wrote the rule files, so the reloader needs a
        // channel to it.
        let reloader = Reloader {
            config_source,
            loader,
            bundles: bundles.zip(uplink.as_ref().map(UplinkHandle::bundles)),
            pulled,
            watch,
            context,
            shared_status: supervision.rules.clone(),
            detect: detect.clone().recipient(),
            alerts: detect.clone().recipient(),
            express,
            self_protection: self_protection.clone().map(Addr::recipient),
        };
        reloader.start(hangup).await?;
        scope_change::save(config);

        let shutdown_report = Arc::clone(&supervision.shutdown_report);
        Ok(Self {
            audit,
            self_protection,
            capture,
            detect,
            uplink,
            journal,
            responder,
            shutdown_report,
        })
    }

    /// Stops reading events, evaluates the events in flight, flushes alerts and closes connections.
    pub(super) async fn stop(
        self,
        config: &Config,
        stop_reason: &StopReason,
        server: &Server,
    ) -> Statistics {
        // If the agent dies during a bundle's canary period, the bundle is blamed at the next
        // startup. End the canary period so that a clean shutdown isn't mistaken for a crash.
        if let (StopReason::Signal(_) | StopReason::TimeLimit, Some(bundles)) =
            (stop_reason, &config.bundles)
        {
            Bundles::clear_canary_marker(bundles);
        }
        self.audit.stop().await;
        if let Some(actor) = self.self_protection {
            // This step runs before the grace period starts. `RESERVE_AFTER_DETECT` is simply
            // reused as its timeout.
            shutdown::step(
                "self_protection",
                Instant::now() + RESERVE_AFTER_DETECT,
                actor.send(StopSelfProtection),
            )
            .await;
        }

        info!(reason = ?stop_reason, "stopping");

        // All remaining steps share one grace period.
        let deadline = Instant::now() + GRACE_PERIOD;
        shutdown::step(
            "capture",
            deadline - RESERVE_AFTER_CAPTURE,
            self.capture.send(StopCapture),
        )
        .await;

        // Stop the responder before detection. It undoes its actions as it stops, and the records
        // of those actions are forwarded through detection.
        if let Some(responder) = &self.responder {
            shutdown::step(
                "responder",
                deadline - RESERVE_AFTER_DETECT,
                responder.stop(),
            )
            .await;
        }

        let finish = Finish {
            deadline: (deadline - RESERVE_AFTER_DETECT).into_std(),
        };
        let statistics = shutdown::step(
            "detect",
            deadline - RESERVE_AFTER_FLUSH,
            self.detect.send(finish),
        )
        .await;

        // Stop the journal and the uplink concurrently, so that a slow journal disk doesn't eat
        // into the time for sending the final alerts.
        let stop_journal = async {
            if let Some(journal) = &self.journal {
                shutdown::step("journal", deadline - RESERVE_AFTER_FLUSH, journal.stop()).await;
            }
        };
        let flush_alerts = async {
            if let Some(uplink) = &self.uplink {
                stop_uplink(uplink, deadline).await;
            }
        };
        tokio::join!(stop_journal, flush_alerts);
        shutdown::step("status", deadline, server.stop()).await;

        self.shutdown_report
            .log(self.uplink.map(|uplink| uplink.status().spool.spooled));
        statistics.and_then(Result::ok).unwrap_or_default()
    }
}

/// Starts an actor on a dedicated thread called `name`.
fn start_on_arbiter<A: Actor<Context = Context<A>> + Send>(
    name: &'static CStr,
    actor: A,
) -> Addr<A> {
    A::start_in_arbiter(&Arbiter::new().handle(), move |_| {
        rustix::thread::set_name(name).expect("failed to set the thread name");
        actor
    })
}

/// Raises an alert about something that happened while the agent was down.
async fn report(alert: Option<Alert>, detect: &Addr<DetectActor>) -> anyhow::Result<()> {
    let Some(alert) = alert else {
        return Ok(());
    };
    detect
        .send(InternalAlert(Box::new(alert)))
        .await
        .context("detection has stopped")
}

/// Starts the capture actor and subscribes it to rule changes.
async fn start_capture(
    source: Box<dyn Source>,
    engine_name: &'static str,
    detect: &Addr<DetectActor>,
    supervision: &mut Supervision,
) -> anyhow::Result<Addr<CaptureActor>> {
    let event_recipient = detect.clone().recipient();
    let drop_count_recipient = detect.clone().recipient();
    let capture = CaptureActor::new(
        source,
        event_recipient,
        drop_count_recipient,
        supervision.failure.clone(),
    );
    let capabilities = capture.capabilities();
    supervision.monitor_capture(capabilities.clone(), engine_name);

    let capture = start_on_arbiter(
        c"capture",
        capture.with_shutdown_report(Arc::clone(&supervision.shutdown_report)),
    );

    let subscription = CaptureSubscription {
        capture: capture.clone().recipient(),
        capabilities: capabilities.clone(),
    };
    detect
        .send(subscription)
        .await
        .context("detection has stopped")?;

    capture
        .send(SendProbe)
        .await
        .context("capture has stopped")?;
    wait_for_probe(&capabilities).await;
    Ok(capture)
}

/// Waits for capture's first probe (a test event) to reach detection, so that capture isn't
/// reported as failed at startup. Returns immediately if the required hooks aren't attached.
async fn wait_for_probe(capabilities: &SharedCapabilities) {
    let deadline = Instant::now() + FIRST_PROBE_TIMEOUT;
    let is_probe_pending = || {
        let current = capabilities.get();
        !current.hooks.is_empty()
            && !current.is_missing_essential_hook()
            && !current.has_passed_probe(Instant::now().into_std())
    };

    while is_probe_pending() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Starts self-protection. Call this after creating the agent's other BPF objects and threads.
/// Failure isn't fatal.
fn start_self_protection(
    options: MonitorOptions,
    context: &OutputContext,
    detect: &Addr<DetectActor>,
    capture: &Addr<CaptureActor>,
) -> Option<Addr<SelfProtectionActor>> {
    match Monitor::start(options, now(), context) {
        Ok(monitor) => {
            let detect = detect.clone().recipient();
            let capture = capture.clone().recipient();
            let actor = SelfProtectionActor::new(monitor, context.clone(), detect, capture);
            Some(start_on_arbiter(c"self-protection", actor))
        }
        Err(error) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            error!(
                error,
                "self-protection is disabled: failed to load BPF programs"
            );
            report_problem(
                Check::SelfProtection,
                Some(format!(
                    "attacks on the agent will not be reported: {error}"
                )),
            );
            None
        }
    }
}

/// Waits for spooled alerts to be acked, then notifies the cluster that the agent is shutting down.
async fn stop_uplink(uplink: &UplinkHandle, deadline: Instant) {
    let is_connected = matches!(
        uplink.status().connection,
        ConnectionState::Connected { .. }
    );
    let remaining = deadline.saturating_duration_since(Instant::now());
    // Wait only briefly if there is no connection. The alerts are safe on disk, so a longer wait
    // would only delay a restart.
    let flush_timeout = if is_connected {
        remaining.saturating_sub(RESERVE_AFTER_FLUSH)
    } else {
        RESERVE_AFTER_FLUSH
    };
    if let Some(pending) = shutdown::step("uplink", deadline, uplink.flush(flush_timeout)).await {
        info!(?pending, "alerts remain in the spool");
    }
    // Without a goodbye message, the cluster would report the agent as offline.
    shutdown::step("goodbye", deadline, uplink.send_goodbye(stop_cause())).await;
}
