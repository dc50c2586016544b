//! Kills the leader of three aggregators under load: no acked alert is lost or counted twice, and
//! repeated notifications are marked.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests print their results and panic on errors"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use tiercel_loadtest::storm::Counters;
use tiercel_tests::harness::{
    Cluster, ClusterSetup, Daemon, Delivery, Pki, Scratch, WebhookReceiver, binary, wait_for,
    wait_for_success, watch_for,
};
use tiercel_tls::{Role, TlsFiles};

/// Number of alerts.
const ALERTS: u64 = 12_000;

/// Alerts per second, low enough that alerts are still sent when the leader is killed.
const RATE: u64 = 3_000;

/// The leader is killed after this number of acked alerts.
const KILL_AFTER: u64 = 3_000;

const STORM_LIMIT: Duration = Duration::from_secs(90);
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn killed_leader_loses_nothing_and_counts_nothing_twice() {
    let scratch = Scratch::new("failover").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook: receiver.url(),
        rate_per_minute: 60,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let leader = cluster.wait_for_leader(SETTLE_LIMIT).unwrap();

    // The storm is a simulated agent that sends numbered alerts. It connects to the leader first,
    // so that the kill breaks its connection.
    let mut addresses = cluster.ingest_addresses();
    addresses.rotate_left(leader);
    let mut storm = start_storm(
        &scratch,
        &addresses,
        &pki.issue(Role::Agent, "storm").unwrap(),
    );

    // Kill the leader while the storm is still sending. The acks must resume under a new leader.
    wait_for_acked(&cluster, &storm, KILL_AFTER);
    let before = acked(&storm);
    cluster.node_mut(leader).kill().unwrap();
    let killed_at = Instant::now();
    println!(
        "killed node {} (the leader) with {before} alerts acked",
        cluster.node(leader).id()
    );
    wait_for_acked(&cluster, &storm, before + 1);
    println!("time until the next ack: {:?}", killed_at.elapsed());
    let new_leader = cluster.wait_for_leader(SETTLE_LIMIT).unwrap();
    assert_ne!(new_leader, leader);

    // The storm ends when it has sent all its `ALERTS`, and then prints its counters.
    let sums = wait_for_sums(&mut storm);
    println!("storm: {sums:?}");
    assert_eq!(sums.acked, ALERTS, "not all alerts were acked");
    assert!(
        sums.reconnections > 0,
        "the agent was not connected to the leader"
    );

    // Every member, including the restarted one, must have each alert exactly once. A notification
    // may be repeated only if it is marked as a possible duplicate.
    cluster.node_mut(leader).restart().unwrap();
    for position in 0..cluster.len() {
        check_node(&cluster, position, &sums);
    }
    check_deliveries(&cluster, new_leader, &receiver);
}

/// Starts `tiercel-loadtest storm`, a simulated agent that sends numbered alerts to these members.
fn start_storm(scratch: &Scratch, addresses: &[SocketAddr], tls: &TlsFiles) -> Daemon {
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let mut arguments = vec![
        "storm".to_owned(),
        "--server-name".to_owned(),
        "localhost".to_owned(),
    ];
    for (name, value) in [
        ("--ca", text(&tls.ca)),
        ("--certificate", text(&tls.certificate)),
        ("--key", text(&tls.key)),
    ] {
        arguments.extend([name.to_owned(), value]);
    }
    for (name, value) in [
        ("--alerts", ALERTS),
        ("--rate", RATE),
        ("--timeout", STORM_LIMIT.as_secs()),
    ] {
        arguments.extend([name.to_owned(), value.to_string()]);
    }
    arguments.extend(
        addresses
            .iter()
            .flat_map(|address| ["--aggregator".to_owned(), address.to_string()]),
    );
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    Daemon::start(
        "storm",
        &binary("tiercel-loadtest").unwrap(),
        &arguments,
        scratch.path(),
    )
    .unwrap()
}

/// Returns the progress reported by the agent.
fn acked(storm: &Daemon) -> u64 {
    let output = storm.output();
    let numbers = output
        .lines()
        .filter_map(|line| line.strip_prefix("acked ")?.parse().ok());
    numbers.max().unwrap_or_default()
}

fn wait_for_acked(cluster: &Cluster, storm: &Daemon, count: u64) {
    let reached = watch_for("acks", STORM_LIMIT, || {
        (acked(storm) >= count).then_some(())
    });
    reached.unwrap_or_else(|error| {
        let logs = (0..cluster.len()).map(|position| cluster.node(position).daemon().log_tail());
        panic!(
            "{error}: {} of {count}{}{}",
            acked(storm),
            storm.log_tail(),
            logs.collect::<String>()
        )
    });
}

fn wait_for_sums(storm: &mut Daemon) -> Counters {
    let ended = wait_for("the agent to finish", STORM_LIMIT, || {
        (!storm.is_running()).then_some(())
    });
    ended.unwrap_or_else(|error| panic!("{error}{}", storm.log_tail()));
    let output = storm.output();
    let sums = output
        .lines()
        .find_map(|line| serde_json::from_str(line).ok());
    sums.unwrap_or_else(|| panic!("the agent printed no counters{}", storm.log_tail()))
}

/// Checks that the member at `position` has each alert exactly once. `sums` are the final counters
/// of the simulated agent, which has numbered its alerts from 1 to `sums.alerts`.
fn check_node(cluster: &Cluster, position: usize, sums: &Counters) {
    let counters = wait_for("a member to catch up", SETTLE_LIMIT, || {
        let counters = cluster.get(position, "/api/v1/counters").ok()?;
        (counters["accepted"] == sums.alerts).then_some(counters)
    });
    let counters = counters.unwrap_or_else(|error| {
        panic!(
            "{error}: {:?}{}",
            cluster.get(position, "/api/v1/counters"),
            cluster.node(position).daemon().log_tail()
        )
    });
    println!("node {} counts {counters}", cluster.node(position).id());

    // The imbalance is the difference between counters of the cluster that must be equal.
    assert_eq!(
        counters["imbalance"], 0,
        "inconsistent counters: {counters}"
    );
    assert_eq!(
        counters["dropped"]
            .as_object()
            .map_or(0, serde_json::Map::len),
        0,
        "{counters}"
    );

    // `number` reads the number of an alert. With as many distinct numbers as alerts, and the right
    // highest one, each alert is there exactly once.
    let history = wait_for_success("the history of a member", SETTLE_LIMIT, || {
        let history = cluster.history(position)?;
        let length = history.len() as u64;
        anyhow::ensure!(length >= sums.alerts, "it has {length} alerts");
        Ok(history)
    });
    let history = history
        .unwrap_or_else(|error| panic!("{error}{}", cluster.node(position).daemon().log_tail()));
    let numbers: BTreeSet<u64> = history.iter().filter_map(number).collect();
    assert_eq!(
        history.len() as u64,
        sums.alerts,
        "duplicate alerts in the history"
    );
    assert_eq!(
        numbers.len() as u64,
        sums.alerts,
        "missing alerts in the history"
    );
    assert_eq!(numbers.last(), Some(&sums.alerts));
}

/// Returns the sequence in the output of an alert.
fn number(alert: &Value) -> Option<u64> {
    alert["output"]
        .as_str()?
        .rsplit_once("number=")?
        .1
        .parse()
        .ok()
}

/// Waits until all notifications are delivered, and checks that repeated deliveries are marked as
/// possible duplicates.
fn check_deliveries(cluster: &Cluster, leader: usize, receiver: &WebhookReceiver) {
    wait_for("all notifications to be delivered", SETTLE_LIMIT, || {
        let counters = cluster.get(leader, "/api/v1/counters").ok()?;
        let notifications = &counters["notifications"];
        (notifications["total"].as_u64()? > 0
            && notifications["total"] == notifications["delivered"])
            .then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:?}", cluster.get(leader, "/api/v1/counters")));
    let mut by_id: BTreeMap<String, Vec<Delivery>> = BTreeMap::new();
    for delivery in receiver.deliveries() {
        let id = delivery
            .header("webhook-id")
            .expect("notifications have an ID")
            .to_owned();
        by_id.entry(id).or_default().push(delivery);
    }
    let repeated: Vec<_> = by_id
        .iter()
        .filter(|(_, deliveries)| deliveries.len() > 1)
        .collect();
    println!(
        "{} notifications delivered, {} of them repeated and marked",
        by_id.len(),
        repeated.len()
    );
    for (id, deliveries) in repeated {
        let unmarked = deliveries
            .iter()
            .skip(1)
            .filter(|delivery| delivery.header("x-possible-duplicate") != Some("true"));
        assert_eq!(
            unmarked.count(),
            0,
            "notification {id} was repeated without mark: {deliveries:?}"
        );
    }
    assert!(!by_id.is_empty(), "no notification was delivered");
}
