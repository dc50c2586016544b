//! Injects the same faults into Tiercel and Alertmanager under constant load, and counts lost and
//! duplicate notifications.
//!
//! Each combination of system and fault gets its own virtual network, so that they can all run in
//! parallel. Network faults only separate members from each other, not from the alert producers or
//! the receiver.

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

use super::alertmanager::{self, Alertmanagers, Grouping, numbered_alert};
use super::load::{self, LoadLimits};
use super::report::{Report, Target};

/// Number of alerts; one notification is expected for each.
const ALERTS: u64 = 240;

const ALERTS_PER_SECOND: u64 = 24;

/// Time from the first alert to the fault.
const FAULT_AFTER: Duration = Duration::from_secs(6);

const PARTITION_DURATION: Duration = Duration::from_secs(25);

/// How long Alertmanager needs to send all notifications. Its third instance waits 30s on top of
/// the 5s group wait.
const ALERTMANAGER_RUN_TIME: Duration = Duration::from_secs(55);

/// Timeout for Tiercel to deliver all notifications.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The fault to inject into the member that sends notifications.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Killed,
    Isolated,
}

/// Notifications counted by the receiver.
#[derive(Debug, Clone, Copy)]
struct NotificationCounts {
    lost: u64,
    duplicates: u64,
    /// Notifications that had the `x-possible-duplicate` header set.
    possible_duplicates: u64,
}

/// Runs one system with one fault.
type RunFn = fn(&Path, Fault) -> anyhow::Result<NotificationCounts>;

/// Runs each system with each fault in parallel, and reports lost and duplicate notifications.
pub(super) fn measure(directory: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    if let Some(reason) = Network::missing_requirement() {
        report.skip("faults", &reason);
        return Ok(());
    }

    let mut systems: Vec<(&str, RunFn)> = vec![("Tiercel", run_tiercel)];
    match alertmanager::missing_requirement() {
        None => systems.push(("Alertmanager", run_alertmanager)),
        Some(reason) => report.skip("Alertmanager faults", &reason),
    }

    std::thread::scope(|scope| {
        let mut runs = Vec::new();
        for fault in [Fault::Killed, Fault::Isolated] {
            for &(name, run_system) in &systems {
                let directory = directory.join(format!("{name}-{fault:?}"));
                runs.push((
                    fault,
                    name,
                    scope.spawn(move || run_system(&directory, fault)),
                ));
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

/// Prints the results of one run. Lost notifications are a failure only for Tiercel.
fn report_run(report: &Report<'_>, name: &str, fault: Fault, counts: NotificationCounts) {
    let target = if name == "Tiercel" {
        Target::Exactly(0.0)
    } else {
        Target::None
    };
    for (kind, count, target) in [
        ("lost", counts.lost, target),
        ("duplicate", counts.duplicates, Target::None),
    ] {
        let label = format!("{name}, {fault}: {kind} (out of {ALERTS})");
        report.print_result(&label, count as f64, "", target);
    }
    if counts.possible_duplicates > 0 {
        report.print_note(&format!(
            "{} notifications marked as possible duplicates",
            counts.possible_duplicates
        ));
    }
}

/// Sends the load to a Tiercel cluster and injects the fault into the leader.
fn run_tiercel(directory: &Path, fault: Fault) -> anyhow::Result<NotificationCounts> {
    std::fs::create_dir_all(directory)?;
    let network = Network::create(3, directory)?;
    let receiver = WebhookReceiver::start_at((Network::router_address(), 0).into())?;
    let pki = Pki::create(&directory.join("pki"))?;

    // The rate limit is never reached, so each alert causes a notification.
    let setup = ClusterSetup {
        members: 3,
        webhook_url: receiver.url(),
        rate_per_minute: 1_000_000,
    };
    let settings = json!({ "agents": { "offline_after": "1h" } });
    let mut cluster = Cluster::start_on(network.hosts(), directory, &pki, &setup, &settings)?;

    let limits = LoadLimits {
        alerts: ALERTS,
        rate: ALERTS_PER_SECOND,
        duration: TIMEOUT,
    };
    let load = load::start("faults", &cluster, &pki, limits)?;
    sleep(FAULT_AFTER.saturating_sub(load.started_at().elapsed()));
    let leader = cluster.wait_for_leader(TIMEOUT)?;
    let follower = (leader + 1) % cluster.len();
    match fault {
        Fault::Killed => cluster.member_mut(leader).kill()?,
        Fault::Isolated => isolate(&network, leader)?,
    }

    let stats = load.finish()?;
    anyhow::ensure!(
        stats.acked == ALERTS,
        "{} of {ALERTS} alerts were acked",
        stats.acked
    );

    // Read the counters from an unaffected member.
    let all_delivered = || {
        let counters = cluster.get(follower, "/api/v1/counters").ok()?;
        let is_done = counters["accepted"].as_u64() >= Some(ALERTS)
            && counters["notifications"]["pending"] == 0;
        is_done.then_some(())
    };
    watch_for("all notifications", TIMEOUT, all_delivered)?;

    Ok(NotificationCounts::new(&receiver.deliveries(), |body| {
        vec![body["tiercel"]["alert_id"].clone()]
    }))
}

/// Sends the load to three Alertmanagers and injects the fault into the first.
fn run_alertmanager(directory: &Path, fault: Fault) -> anyhow::Result<NotificationCounts> {
    std::fs::create_dir_all(directory)?;
    let network = Network::create(3, directory)?;
    let receiver = WebhookReceiver::start_at((Network::router_address(), 0).into())?;
    let mut alertmanagers = Alertmanagers::start(
        network.hosts(),
        directory,
        &receiver.url(),
        Grouping::PerAlert,
    )?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    let started_at = Instant::now();
    let mut is_fault_injected = false;
    for number in 0..ALERTS {
        let due = Duration::from_secs_f64(number as f64 / ALERTS_PER_SECOND as f64);
        sleep(due.saturating_sub(started_at.elapsed()));
        if !is_fault_injected && started_at.elapsed() >= FAULT_AFTER {
            is_fault_injected = true;
            match fault {
                Fault::Killed => alertmanagers.kill_first()?,
                Fault::Isolated => isolate(&network, 0)?,
            }
        }

        // Each alert is posted to all three instances. One of them may fail to accept it because of
        // the fault.
        let producer = 0;
        let accepted = runtime.block_on(alertmanagers.post(&[numbered_alert(producer, number)]));
        anyhow::ensure!(
            accepted >= 2,
            "only {accepted} Alertmanagers accepted an alert"
        );
    }

    // Heal the partition, then wait for late notifications.
    sleep((FAULT_AFTER + PARTITION_DURATION).saturating_sub(started_at.elapsed()));
    network.restore()?;
    sleep(ALERTMANAGER_RUN_TIME.saturating_sub(started_at.elapsed()));

    Ok(NotificationCounts::new(&receiver.deliveries(), |body| {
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

impl NotificationCounts {
    /// Counts lost and duplicate notifications. `alert_ids` extracts the IDs from a request body.
    fn new(deliveries: &[Delivery], alert_ids: impl Fn(&Value) -> Vec<Value>) -> Self {
        let alerts: Vec<String> = deliveries
            .iter()
            .flat_map(|delivery| alert_ids(&delivery.body))
            .map(|alert| alert.to_string())
            .collect();
        let distinct = alerts.iter().collect::<BTreeSet<_>>().len() as u64;
        let possible_duplicates = deliveries
            .iter()
            .filter(|delivery| delivery.header("x-possible-duplicate") == Some("true"));
        Self {
            lost: ALERTS.saturating_sub(distinct),
            duplicates: alerts.len() as u64 - distinct,
            possible_duplicates: possible_duplicates.count() as u64,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Killed => "notifying member killed",
            Self::Isolated => "notifying member isolated",
        })
    }
}
