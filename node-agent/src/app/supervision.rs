//! Supervises the pipeline stages: collects failures and lost event counts, polls component health,
//! and pings the systemd watchdog.

use std::collections::BTreeMap;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_agent_capture::{CapabilityMatrix, SharedCapabilities, Verdict};
use tiercel_agent_host::health::{PROGRESS_TIMEOUT, components, report_problem};
use tiercel_agent_host::host_files::is_agent_alone;
use tiercel_agent_host::metrics::{counter, gauge_with};
use tiercel_agent_host::shutdown::{FailureReporter, ShutdownReport};
use tiercel_agent_host::ticker;
use tiercel_agent_uplink::{ConnectionState, UplinkHandle};
use tiercel_health::{Check, CheckResult, Component, OnFailure, State};
use tracing::{info, warn};

use crate::rules::SharedRulesStatus;
use crate::status::Status;

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Number of consecutive health checks with a stalled stage before the agent requests a restart.
/// The delay gives the cluster time to raise an alert first.
const STALLED_CHECKS_MAX: u32 = 20;

/// How long the agent can be out of contact with the cluster before `uplink` is degraded. Long
/// enough to restart a cluster's only member.
const UPLINK_OUTAGE_MAX: Duration = Duration::from_mins(3);

/// Polls a component that doesn't report its own health. Must not block.
type HealthProbe = Box<dyn Fn() + Send + Sync>;

pub(super) struct Supervision {
    pub(super) failure: FailureReporter,
    pub(super) shutdown_report: Arc<ShutdownReport>,
    pub(super) rules: SharedRulesStatus,
    probes: Vec<HealthProbe>,
    uplink: Option<UplinkHandle>,
}

impl Supervision {
    pub(super) fn new(failure: FailureReporter) -> Self {
        Self {
            failure,
            shutdown_report: Arc::default(),
            rules: SharedRulesStatus::default(),
            probes: Vec::new(),
            uplink: None,
        }
    }

    pub(super) fn add_health_probe(&mut self, probe: impl Fn() + Send + Sync + 'static) {
        self.probes.push(Box::new(probe));
    }

    /// Monitors the health of the `capture` component. Event sources other than the kernel have no
    /// BPF hooks and are always reported as healthy.
    pub(super) fn monitor_capture(
        &mut self,
        capabilities: SharedCapabilities,
        engine_name: &'static str,
    ) {
        if capabilities.get().hooks.is_empty() {
            return components().set(Check::Capture, State::Ok, engine_name);
        }

        self.add_health_probe(move || {
            // If the node is itself a container, its other processes can start and exit at any
            // time, so recheck whether the agent is the only process in it.
            let current = CapabilityMatrix {
                sees_only_itself: is_agent_alone(),
                ..capabilities.get()
            };
            let Verdict { state, reason } = current.verdict(Instant::now());
            components().set(Check::Capture, state, &reason);
        });
    }

    pub(super) fn monitor_uplink(&mut self, uplink: &UplinkHandle) {
        self.uplink = Some(uplink.clone());
        let uplink = uplink.clone();
        self.add_health_probe(move || check_uplink(&uplink));
    }

    /// Starts the health check loop. Returns the status server's state, or `None` if metrics are
    /// disabled.
    pub(super) fn start(
        self,
        metrics: Option<PrometheusHandle>,
        engine_name: &'static str,
    ) -> Option<Status> {
        let Self {
            probes,
            rules,
            uplink,
            ..
        } = self;

        let refresh_health = Arc::new(move || probes.iter().for_each(|probe| probe()));
        let is_stuck = Arc::new(AtomicBool::new(false));
        actix_rt::spawn(run_health_checks(
            refresh_health.clone(),
            Arc::clone(&is_stuck),
        ));

        // The status server calls `refresh_metrics` before each metrics scrape.
        let refresh_metrics = Box::new(move || {
            if let Some(uplink) = &uplink {
                uplink.status().publish_metrics();
            }
        });

        Some(Status {
            refresh_health,
            is_stuck,
            metrics: metrics?,
            engine_name,
            refresh_metrics,
            rules,
        })
    }
}

/// Periodically runs `probe`, logging and publishing any health changes. If a stage is stalled for
/// too long, sets `is_stuck` and requests a restart from systemd.
async fn run_health_checks(probe: Arc<dyn Fn() + Send + Sync>, is_stuck: Arc<AtomicBool>) {
    let mut previous_states = BTreeMap::new();
    let mut stalled_checks = 0;
    let panics = counter(
        "tiercel_agent_panics_total",
        "Panics that failed a single request, alert or other input.",
    );
    let ticks = ticker::every(HEALTH_CHECK_INTERVAL);
    loop {
        probe();
        panics.increment(components().report_panics());
        let checks = components().checks();
        let snapshot = Component::merge(&checks);
        snapshot.iter().for_each(publish);
        for check in &checks {
            let previous = previous_states.insert(check.id.clone(), check.state);
            if previous.unwrap_or_default() != check.state {
                log_change(check);
            }
        }

        let is_stalled = |component: &Component| component.causes(OnFailure::Restart);
        stalled_checks = if snapshot.iter().any(is_stalled) {
            stalled_checks + 1
        } else {
            0
        };
        is_stuck.store(stalled_checks >= STALLED_CHECKS_MAX, Ordering::Relaxed);

        // `WATCHDOG=1` is a keepalive. `WATCHDOG=trigger` makes systemd restart the agent.
        let message = if stalled_checks < STALLED_CHECKS_MAX {
            "WATCHDOG=1"
        } else {
            "WATCHDOG=trigger"
        };
        if let Err(error) = notify_systemd(message) {
            warn!(%error, "failed to notify the systemd watchdog");
        }
        ticks.notified().await;
    }
}

fn publish(component: &Component) {
    for possible_state in State::ALL {
        let labels = [
            ("component", component.name.clone()),
            ("state", possible_state.name().to_owned()),
        ];
        gauge_with(
            "tiercel_agent_component_state",
            "Component health: 1 for the current state, 0 for the others.",
            &labels,
        )
        .set(u8::from(possible_state == component.state));
    }
}

fn log_change(result: &CheckResult) {
    let (component, check) = (result.id.component_name(), &result.id);
    if result.state == State::Ok {
        info!(component, %check, "health check recovered");
    } else {
        let (state, reason) = (result.state.name(), &result.reason);
        warn!(component, %check, state, reason, "component is unhealthy");
    }
}

/// Signals readiness to systemd. `systemctl start` blocks until this notification, so the agent is
/// already capturing events when that command returns.
pub(super) fn notify_ready() {
    if let Err(error) = notify_systemd("READY=1") {
        warn!(%error, "failed to notify systemd of readiness");
    }
}

/// Sends a message to systemd; see sd_notify(3). This is a no-op if `NOTIFY_SOCKET` is unset.
fn notify_systemd(message: &str) -> std::io::Result<()> {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };

    let address = match path.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&path),
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(message.as_bytes(), &address?).map(drop)
}

/// Updates the health of the `uplink` and `certificate` components. An uplink that can spool alerts
/// to disk never fails, because that would make every agent unready during a cluster outage.
fn check_uplink(uplink: &UplinkHandle) {
    let status = uplink.status();
    let connection = match status.connection {
        ConnectionState::Connected { address } => format!("connected to {address}"),
        ConnectionState::Connecting { address } => format!("connecting to {address}"),
        ConnectionState::Disconnected { reason } => {
            format!(
                "not connected ({})",
                reason.as_deref().unwrap_or("no attempt yet")
            )
        }
    };

    let summary = format!("{connection}, alerts pending: {}", status.spool.pending);
    let outage = status.last_contact_at.elapsed();
    let is_stalled = !uplink.is_running() || status.last_progress_at.elapsed() > PROGRESS_TIMEOUT;
    let (state, reason) = if is_stalled {
        (
            State::Failed,
            "the spool is stalled, so alerts are not being sent; check its disk".to_owned(),
        )
    } else if status.spool.is_disk_failing {
        (
            State::Failed,
            format!("{connection}; the spool cannot be written to disk"),
        )
    } else if outage >= UPLINK_OUTAGE_MAX {
        let minutes = outage.as_secs() / 60;
        (
            State::Degraded,
            format!("no contact with the cluster for {minutes} minutes; {summary}"),
        )
    } else {
        (State::Ok, summary)
    };
    components().set(Check::Uplink, state, &reason);

    let certificate = uplink.certificate_health();
    let not_joined = "the agent has not joined yet; alerts are queued in the spool";
    report_problem(
        Check::Enrollment,
        certificate.is_none().then(|| not_joined.to_owned()),
    );
    report_problem(Check::NodeName, uplink.name_mismatch());
    let (state, reason) = certificate.unwrap_or_default();
    components().set(Check::Certificate, state, &reason);
}
