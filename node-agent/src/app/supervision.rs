//! Supervises the stages: collects their failures and lost events, polls the health of all
//! components, and feeds the watchdog of systemd.

use std::collections::BTreeMap;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use metrics_exporter_prometheus::PrometheusHandle;
use tiercel_agent_capture::{CapabilityMatrix, SharedCapabilities, Verdict};
use tiercel_agent_host::health::{PROGRESS_TIMEOUT, Stage, components};
use tiercel_agent_host::host_files::is_agent_alone;
use tiercel_agent_host::metrics::gauge_with;
use tiercel_agent_host::shutdown::{Failure, ShutdownReport};
use tiercel_agent_uplink::{ConnectionState, UplinkHandle, UplinkMetrics};
use tiercel_health::{Component, State};
use tracing::{info, warn};

use crate::rules::RulesState;
use crate::status::Status;

/// Time between two rounds of health checks.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// Rounds with a stalled stage after which the agent asks to be restarted. The cluster has raised
/// its alert by then.
const STALLED_ROUNDS_MAX: u32 = 20;

/// Updates the health of a component that cannot report it by itself. A probe must not block.
type Probe = Box<dyn Fn() + Send + Sync>;

pub(super) struct Supervision {
    pub(super) failure: Failure,
    pub(super) shutdown_report: Arc<ShutdownReport>,
    pub(super) rules: RulesState,
    probes: Vec<Probe>,
    uplink: Option<UplinkHandle>,
}

impl Supervision {
    pub(super) fn new(failure: Failure) -> Self {
        Self {
            failure,
            shutdown_report: Arc::default(),
            rules: RulesState::default(),
            probes: Vec::new(),
            uplink: None,
        }
    }

    pub(super) fn add_probe(&mut self, probe: impl Fn() + Send + Sync + 'static) {
        self.probes.push(Box::new(probe));
    }

    /// Keeps the health of the component `capture` up to date. A source other than the kernel has
    /// no hooks, and is always reported as healthy.
    pub(super) fn check_capture(
        &mut self,
        capabilities: SharedCapabilities,
        engine_name: &'static str,
    ) {
        if capabilities.get().hooks.is_empty() {
            return components().set("capture", State::Ok, engine_name);
        }

        self.add_probe(move || {
            // If the node is itself a container, its other processes can start and end at any time.
            // So each check finds out again whether the agent is alone there.
            let current = CapabilityMatrix {
                sees_only_itself: is_agent_alone(),
                ..capabilities.get()
            };
            let Verdict { state, reason } = current.verdict(Instant::now());
            components().set("capture", state, &reason);
        });
    }

    pub(super) fn check_uplink(&mut self, uplink: &UplinkHandle) {
        self.uplink = Some(uplink.clone());
        let uplink = uplink.clone();
        self.add_probe(move || check_uplink(&uplink));
    }

    /// Starts watching the components. Returns the data of the status server, if there are metrics.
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

        // Each probe updates the health of one component. `watch` runs them all at intervals, and
        // sets `is_stuck` if only a restart can help.
        let probe = Arc::new(move || probes.iter().for_each(|probe| probe()));
        let is_stuck = Arc::new(AtomicBool::new(false));
        actix_rt::spawn(watch(probe.clone(), Arc::clone(&is_stuck)));

        // The status server calls `refresh` before each scrape of the metrics.
        let uplink = uplink.map(|uplink| (uplink, UplinkMetrics::default()));
        let refresh = Box::new(move || {
            if let Some((uplink, metrics)) = &uplink {
                metrics.publish(&uplink.status());
            }
        });

        Some(Status {
            probe,
            is_stuck,
            metrics: metrics?,
            engine_name,
            refresh,
            rules: Box::new(move || rules.to_json()),
        })
    }
}

/// Runs `probe` at intervals to update the health of all components, and logs and publishes each
/// change. If a stage stays stalled for too many rounds, sets `is_stuck` and asks systemd for a
/// restart.
async fn watch(probe: Arc<dyn Fn() + Send + Sync>, is_stuck: Arc<AtomicBool>) {
    let mut previous_states = BTreeMap::new();
    let mut stalled_rounds = 0;
    loop {
        probe();
        let all = components().all();
        for component in &all {
            let previous = previous_states.insert(component.name.clone(), component.state);
            if previous != Some(component.state) {
                publish(component, previous);
            }
        }

        stalled_rounds = if all.iter().any(is_stalled_stage) {
            stalled_rounds + 1
        } else {
            0
        };
        is_stuck.store(stalled_rounds >= STALLED_ROUNDS_MAX, Ordering::Relaxed);

        // For systemd, `1` means that the agent is alive, and `trigger` that it must be restarted.
        let message = if stalled_rounds < STALLED_ROUNDS_MAX {
            "WATCHDOG=1"
        } else {
            "WATCHDOG=trigger"
        };
        if let Err(error) = notify_systemd(message) {
            warn!(%error, "failed to notify the watchdog of systemd");
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

fn is_stalled_stage(component: &Component) -> bool {
    component.state == State::Failed && Stage::ALL.map(Stage::name).contains(&&*component.name)
}

/// Updates the metrics of a component whose state has changed, and logs the change.
fn publish(component: &Component, previous: Option<State>) {
    let Component {
        name,
        state,
        reason,
        ..
    } = component;
    for other in State::ALL {
        let labels = [
            ("component", name.clone()),
            ("state", other.name().to_owned()),
        ];
        gauge_with(
            "tiercel_agent_component_state",
            "1 for the current state of each component.",
            &labels,
        )
        .set(u8::from(other == *state));
    }

    if *state != State::Ok {
        warn!(
            component = name,
            state = state.name(),
            reason,
            "component needs attention"
        );
    } else if previous.is_some() {
        info!(component = name, "component has recovered");
    }
}

/// Ends the wait of `systemctl start`, so that whatever runs after that command is watched.
pub(super) fn report_start() {
    if let Err(error) = notify_systemd("READY=1") {
        warn!(%error, "failed to tell systemd that the agent has started");
    }
}

/// Sends a message to systemd: see sd_notify(3). Does nothing outside of a unit that expects messages.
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

/// Updates the health of the components `uplink` and `certificate`. The uplink is healthy even
/// without a connection, as long as it can store alerts on disk.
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

    let is_stalled = !uplink.is_running() || status.progress_at.elapsed() > PROGRESS_TIMEOUT;
    let (state, reason) = if is_stalled {
        (
            State::Failed,
            "the spool makes no progress, so no alert is sent; check its disk".to_owned(),
        )
    } else if status.spool.is_degraded {
        (
            State::Failed,
            format!("{connection}, spool cannot be written to disk"),
        )
    } else {
        (
            State::Ok,
            format!("{connection}, {} alerts pending", status.spool.pending),
        )
    };
    components().set("uplink", state, &reason);

    let (state, reason) = uplink.certificate_health();
    components().set("certificate", state, &reason);
}
