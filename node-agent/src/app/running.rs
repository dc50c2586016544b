//! Starts the stages from the last to the first, and stops them in the opposite order.

use std::ffi::CStr;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use anyhow::Context as _;
use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_agent_capture::actor::{CaptureActor, SendProbe, StopCapture};
use tiercel_agent_capture::{FIRST_PROBE_TIMEOUT, SharedCapabilities, Source};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Stage, report_problem};
use tiercel_agent_host::metrics::gauge;
use tiercel_agent_host::shutdown::{self, GRACE_PERIOD, ShutdownReport, Stop};
use tiercel_agent_journal::Journal;
use tiercel_agent_response::ResponderHandle;
use tiercel_agent_uplink::{ConnectionState, UplinkHandle};
use tiercel_detection::OutputContext;
use tokio::signal::unix::Signal;
use tokio::time::Instant;
use tracing::{error, info};

use super::parts::{Parts, RuleSources};
use super::supervision::Supervision;
use crate::config::{Config, ConfigSource};
use crate::detect::Statistics;
use crate::detect::actor::{DetectActor, Finish, RuleSubscribers};
use crate::kubernetes_audit::{self, Webhook};
use crate::messages::InternalAlert;
use crate::requests::Requests;
use crate::rules::{Bundles, Reloader};
use crate::self_protection::actor::{SelfProtectionActor, StopSelfProtection};
use crate::self_protection::{Monitor, MonitorOptions};
use crate::status::{self, Server};

/// Part of the grace period that is reserved for the steps after capture. Stopping capture can take
/// long, because it waits while detection is busy.
const AFTER_CAPTURE: Duration = Duration::from_secs(6);

/// Part of the grace period that is reserved for the steps after detection.
const AFTER_DETECT: Duration = Duration::from_secs(3);

/// Part of the grace period that is reserved for the steps after the flush of the uplink.
const AFTER_FLUSH: Duration = Duration::from_secs(1);

/// The stages of a running agent, kept in order to stop them.
pub(super) struct Running {
    audit: Option<Webhook>,
    self_protection: Option<Addr<SelfProtectionActor>>,
    capture: Addr<CaptureActor>,
    detect: Addr<DetectActor>,
    uplink: Option<UplinkHandle>,
    journal: Option<Journal>,
    responder: Option<ResponderHandle>,
    shutdown_report: Arc<ShutdownReport>,
}

impl Running {
    /// Starts detection first, then the sources that send to it, and last the reloader of rules.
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

        // `express` lets the reloader pass rules to detection ahead of the events in its mailbox.
        let express = detect.express();
        let detect = start_on_arbiter(c"detect", detect);
        if let Some(uplink) = &uplink {
            supervision.check_uplink(uplink);
            let requests = Requests::new(config, detect.clone().recipient(), responder.clone());
            uplink.set_request_handler(Arc::new(requests));
            report_lost_alerts(uplink, &context, &detect).await?;
        }

        if let Some(journal) = journal.clone() {
            supervision.add_probe(move || journal.report_health());
        }

        if let Some(responder) = responder.clone() {
            supervision.add_probe(move || responder.report_health());
        }

        let capture = start_capture(source, engine_name, &detect, supervision).await?;
        let self_protection =
            monitor.and_then(|monitor| start_self_protection(monitor, &context, &detect, &capture));
        let audit = kubernetes_audit::start(&config.kubernetes_audit, &detect.clone().recipient())?;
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

        // The reloader sends new rules and its own alerts to detection. `writers` is its channel to
        // self-protection, which knows the processes that have written the rule files.
        let reloader = Reloader {
            config_source,
            loader,
            bundles: bundles.zip(uplink.as_ref().map(UplinkHandle::bundles)),
            pulled,
            watch,
            context,
            state: supervision.rules.clone(),
            detect: detect.clone().recipient(),
            alerts: detect.clone().recipient(),
            express,
            writers: self_protection.clone().map(Addr::recipient),
        };
        reloader.start(hangup).await?;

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

    /// Stops reading events, evaluates those that were read, sends the alerts, and closes the
    /// connections.
    pub(super) async fn stop(self, config: &Config, stop: &Stop, server: &Server) -> Statistics {
        // A new rule bundle is in its canary period: if the agent dies meanwhile, the next start blames the
        // bundle. A clean shutdown is no crash, so it ends the canary period.
        if let (Stop::Signal(_) | Stop::TimeLimit, Some(bundles)) = (stop, &config.bundles) {
            Bundles::end_canary_period(bundles);
        }
        if let Some(audit) = self.audit {
            audit.stop().await;
        }
        if let Some(actor) = self.self_protection {
            // `shutdown::step` waits for a step until its deadline. This step precedes the grace
            // period, and only borrows the length of `AFTER_DETECT` as its timeout.
            shutdown::step(
                "self_protection",
                Instant::now() + AFTER_DETECT,
                actor.send(StopSelfProtection),
            )
            .await;
        }

        info!(reason = ?stop, "stopping");

        // All remaining steps share one grace period. Each `AFTER_` constant is the time that a
        // step must leave for the later steps.
        let deadline = Instant::now() + GRACE_PERIOD;
        shutdown::step(
            "capture",
            deadline - AFTER_CAPTURE,
            self.capture.send(StopCapture),
        )
        .await;

        // The responder undoes its actions while detection can still send their records.
        if let Some(responder) = &self.responder {
            shutdown::step("responder", deadline - AFTER_DETECT, responder.stop()).await;
        }

        let finish = Finish {
            deadline: (deadline - AFTER_DETECT).into_std(),
        };
        let statistics =
            shutdown::step("detect", deadline - AFTER_FLUSH, self.detect.send(finish)).await;

        // The journal and the uplink stop concurrently, so that a slow disk of the journal does not
        // shorten the time that the uplink has for sending the last alerts.
        let stop_journal = async {
            if let Some(journal) = &self.journal {
                shutdown::step("journal", deadline - AFTER_FLUSH, journal.stop()).await;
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

/// Starts an actor on its own thread with this name.
fn start_on_arbiter<A: Actor<Context = Context<A>> + Send>(
    name: &'static CStr,
    actor: A,
) -> Addr<A> {
    A::start_in_arbiter(&Arbiter::new().handle(), move |_| {
        rustix::thread::set_name(name).expect("a thread may name itself");
        actor
    })
}

/// Reports the alerts that the spool has lost while the agent was not running.
async fn report_lost_alerts(
    uplink: &UplinkHandle,
    context: &OutputContext,
    detect: &Addr<DetectActor>,
) -> anyhow::Result<()> {
    let Some(alert) = uplink.status().lost_alerts(context, now()) else {
        return Ok(());
    };
    detect
        .send(InternalAlert(Box::new(alert)))
        .await
        .context("detection has stopped")
}

/// Starts the capture actor, and subscribes it to the changes of the rules in detection.
async fn start_capture(
    source: Box<dyn Source>,
    engine_name: &'static str,
    detect: &Addr<DetectActor>,
    supervision: &mut Supervision,
) -> anyhow::Result<Addr<CaptureActor>> {
    let recipient_of_events = detect.clone().recipient();
    let recipient_of_drop_counts = detect.clone().recipient();
    let capture = CaptureActor::new(
        source,
        recipient_of_events,
        recipient_of_drop_counts,
        supervision.failure.clone(),
    );
    let capabilities = capture.capabilities();
    supervision.check_capture(capabilities.clone(), engine_name);

    let capture = start_on_arbiter(
        c"capture",
        capture.with_shutdown_report(Arc::clone(&supervision.shutdown_report)),
    );

    let subscribers = RuleSubscribers {
        capture: capture.clone().recipient(),
        capabilities: capabilities.clone(),
    };
    detect
        .send(subscribers)
        .await
        .context("detection has stopped")?;

    capture
        .send(SendProbe)
        .await
        .context("capture has stopped")?;
    wait_for_probe(&capabilities).await;
    Ok(capture)
}

/// Waits until the first probe has reached detection, so that the agent does not begin with failed
/// capture. Returns at once if no probe can arrive.
async fn wait_for_probe(capabilities: &SharedCapabilities) {
    let deadline = Instant::now() + FIRST_PROBE_TIMEOUT;
    let is_expected = || {
        let current = capabilities.get();
        !current.hooks.is_empty()
            && !current.lacks_essential_hook()
            && !current.has_passed_probe(Instant::now().into_std())
    };

    while is_expected() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Starts self-protection after all other BPF objects and threads of the agent exist. A failure
/// does not stop the agent.
fn start_self_protection(
    options: MonitorOptions,
    context: &OutputContext,
    detect: &Addr<DetectActor>,
    capture: &Addr<CaptureActor>,
) -> Option<Addr<SelfProtectionActor>> {
    let monitor = Monitor::start(options, now(), context);
    gauge(
        "tiercel_agent_self_protection_active",
        "1 if the BPF programs of self-protection are loaded.",
    )
    .set(if monitor.is_ok() { 1.0 } else { 0.0 });

    match monitor {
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
                Stage::SelfProtection.name(),
                Some(format!("attacks on the agent are not reported: {error}")),
            );
            None
        }
    }
}

/// Waits for the acks of the spooled alerts, and then tells the cluster that the agent stops.
async fn stop_uplink(uplink: &UplinkHandle, deadline: Instant) {
    let is_connected = matches!(
        uplink.status().connection,
        ConnectionState::Connected { .. }
    );
    let remaining = deadline.saturating_duration_since(Instant::now());
    // Without a connection, waiting would only delay a restart: the alerts are safe on disk.
    let grace = if is_connected {
        remaining.saturating_sub(AFTER_FLUSH)
    } else {
        AFTER_FLUSH
    };
    if let Some(pending) = shutdown::step("uplink", deadline, uplink.flush(grace)).await {
        info!(?pending, "alerts remain in the spool");
    }
    // Without a goodbye the cluster would report the agent as offline.
    shutdown::step("goodbye", deadline, uplink.say_goodbye()).await;
}
