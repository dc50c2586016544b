//! Injects the same faults into Tiercel and Alertmanager during a constant load, and counts lost
//! and duplicate notifications.
//!
//! Each run has its own network, so that all run in parallel. Producers and the receiver can always
//! reach all nodes.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Delivery, Network, Pki, WebhookReceiver, watch_for,
};

use super::alertmanager::{self, Alertmanagers, Grouping, alert};
use super::load::{self, Amount};
use super::report::{Goal, Report};

/// Number of alerts; one notification is expected for each.
const ALERTS: u64 = 240;

/// Alerts per second.
const RATE: u64 = 24;

/// Time from the first alert to the fault.
const FAULT_AFTER: Duration = Duration::from_secs(6);

/// Duration of the network partition.
const CUT: Duration = Duration::from_secs(25);

/// Time until Alertmanager has sent all notifications. Its third node waits for 30 s after the
/// group wait of 5 s.
const OVER_AFTER: Duration = Duration::from_secs(55);

/// Time limit for Tiercel to deliver all notifications.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// What happens to the node that sends the notifications.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Killed,
    Isolated,
}

/// Notifications counted by the receiver.
#[derive(Debug, Clone, Copy)]
struct Notifications {
    lost: u64,
    duplicates: u64,
    /// Duplicates marked as possible duplicates.
    marked: u64,
}

/// Runs one system with one fault.
type System = fn(&Path, Fault) -> anyhow::Result<Notifications>;

/// Runs each system with each fault in parallel, and reports lost and duplicate notifications.
pub(super) fn measure(directory: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    if let Some(why) = Network::missing_requirement() {
        report.skip("faults", &why);
        return Ok(());
    }

    let mut systems: Vec<(&str, System)> = vec![("Tiercel", run_tiercel)];
    match alertmanager::missing_requirement() {
        None => systems.push(("Alertmanager", run_alertmanager)),
        Some(why) => report.skip("faults of Alertmanager", &why),
    }

    std::thread::scope(|scope| {
        let mut runs = Vec::new();
        for fault in [Fault::Killed, Fault::Isolated] {
            for &(name, system) in &systems {
                let directory = directory.join(format!("{name}-{fault:?}"));
                runs.push((fault, name, scope.spawn(move || system(&directory, fault))));
            }
        }

        for (fault, name, run) in runs {
            let counts = run.join().map_err(|_| anyhow::anyhow!("a run panicked"))?;
            let counts = counts.with_context(|| format!("{name}, {fault}"))?;
            report_run(report, name, fault, counts);
        }
        Ok(())
    })
}

/// Prints the result of one system with one fault. Only Tiercel fails if it loses a notification.
fn report_run(report: &Report<'_>, name: &str, fault: Fault, counts: Notifications) {
    let goal = if name == "Tiercel" {
        Goal::Exactly(0.0)
    } else {
        Goal::None
    };
    for (what, count, goal) in [
        ("lost", counts.lost, goal),
        ("duplicate", counts.duplicates, Goal::None),
    ] {
        let what = format!("{fault}: {what} of {ALERTS} notifications, {name}");
        report.result(&what, count as f64, "", goal);
    }
    if counts.marked > 0 {
        report.note(&format!(
            "{} notifications marked as possible duplicates",
            counts.marked
        ));
    }
}

/// Sends the load to a Tiercel cluster whose leader suffers the fault.
fn run_tiercel(directory: &Path, fault: Fault) -> anyhow::Result<Notifications> {
    std::fs::create_dir_all(directory)?;
    let network = Network::create(3, directory)?;
    let receiver = WebhookReceiver::start_at((Network::router(), 0).into())?;
    let pki = Pki::create(&directory.join("pki"))?;

    // The rate limit is never reached, so each alert causes a notification.
    let setup = ClusterSetup {
        members: 3,
        webhook: receiver.url(),
        rate_per_minute: 1_000_000,
    };
    let settings = json!({ "agents": { "offline_after": "1h" } });
    let mut cluster = Cluster::start_on(network.hosts(), directory, &pki, &setup, &settings)?;

    let amount = Amount {
        alerts: ALERTS,
        rate: RATE,
        duration: TIME_LIMIT,
    };
    let load = load::start("faults", &cluster, &pki, amount)?;
    sleep(FAULT_AFTER.saturating_sub(load.started_at().elapsed()));
    let leader = cluster.wait_for_leader(TIME_LIMIT)?;
    let follower = (leader + 1) % cluster.len();
    match fault {
        Fault::Killed => cluster.node_mut(leader).kill()?,
        Fault::Isolated => isolate(&network, leader)?,
    }

    let taken = load.finish()?;
    anyhow::ensure!(
        taken.acked == ALERTS,
        "{} of {ALERTS} alerts were acked",
        taken.acked
    );

    // The counters come from a member that has not suffered the fault.
    let all_delivered = || {
        let counters = cluster.get(follower, "/api/v1/counters").ok()?;
        let is_over = counters["accepted"].as_u64() >= Some(ALERTS)
            && counters["notifications"]["pending"] == 0;
        is_over.then_some(())
    };
    watch_for("all notifications", TIME_LIMIT, all_delivered)?;

    // Lost and duplicate notifications are counted by the alert ID in each body.
    Ok(Notifications::new(&receiver.deliveries(), |body| {
        vec![body["tiercel"]["alert_id"].clone()]
    }))
}

/// Sends the load to three Alertmanagers, of which the first suffers the fault.
fn run_alertmanager(directory: &Path, fault: Fault) -> anyhow::Result<Notifications> {
    std::fs::create_dir_all(directory)?;
    let network = Network::create(3, directory)?;
    let receiver = WebhookReceiver::start_at((Network::router(), 0).into())?;
    let mut alertmanagers =
        Alertmanagers::start(network.hosts(), directory, &receiver.url(), Grouping::Alone)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    let started_at = Instant::now();
    let mut is_fault_injected = false;
    for number in 0..ALERTS {
        let due = Duration::from_secs_f64(number as f64 / RATE as f64);
        sleep(due.saturating_sub(started_at.elapsed()));
        if !is_fault_injected && started_at.elapsed() >= FAULT_AFTER {
            is_fault_injected = true;
            match fault {
                Fault::Killed => alertmanagers.kill_first()?,
                Fault::Isolated => isolate(&network, 0)?,
            }
        }

        // Each alert is posted to all three nodes, and only the faulty one may fail to accept it.
        let producer = 0;
        let taken = runtime.block_on(alertmanagers.post(&[alert(producer, number)]));
        anyhow::ensure!(taken >= 2, "only {taken} Alertmanagers accepted an alert");
    }

    // End the network partition after `CUT`, and then wait for late notifications.
    sleep((FAULT_AFTER + CUT).saturating_sub(started_at.elapsed()));
    network.restore()?;
    sleep(OVER_AFTER.saturating_sub(started_at.elapsed()));

    // Lost and duplicate notifications are counted by the label `number` of each alert.
    Ok(Notifications::new(&receiver.deliveries(), |body| {
        let alerts = body["alerts"].as_array().into_iter().flatten();
        alerts
            .map(|alert| alert["labels"]["number"].clone())
            .collect()
    }))
}

/// Isolates a host from the other two.
fn isolate(network: &Network, host: usize) -> anyhow::Result<()> {
    (0..network.hosts().len())
        .filter(|other| *other != host)
        .try_for_each(|other| {
            network.cut(host, other)?;
            network.cut(other, host)
        })
}

impl Notifications {
    /// Counts lost and duplicate notifications. `alerts` returns the IDs of the alerts in a body.
    fn new(deliveries: &[Delivery], alerts: impl Fn(&Value) -> Vec<Value>) -> Self {
        let alerts: Vec<String> = deliveries
            .iter()
            .flat_map(|delivery| alerts(&delivery.body))
            .map(|alert| alert.to_string())
            .collect();
        let distinct = alerts.iter().collect::<BTreeSet<_>>().len() as u64;
        let marked = deliveries
            .iter()
            .filter(|delivery| delivery.header("x-possible-duplicate") == Some("true"));
        Self {
            lost: ALERTS.saturating_sub(distinct),
            duplicates: alerts.len() as u64 - distinct,
            marked: marked.count() as u64,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Killed => "notifying node killed",
            Self::Isolated => "notifying node isolated",
        })
    }
}
