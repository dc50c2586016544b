//! Kills the leader of a three-member cluster under load. No acked alert may be lost or counted
//! twice, and redelivered notifications must be marked as possible duplicates.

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

const ALERTS: u64 = 12_000;

/// Low enough that the agent is still sending alerts when the leader is killed.
const ALERTS_PER_SECOND: u64 = 3_000;

const ALERTS_ACKED_BEFORE_KILL: u64 = 3_000;

const STORM_TIMEOUT: Duration = Duration::from_secs(90);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn failover_does_not_lose_or_duplicate_alerts() {
    let scratch = Scratch::new("failover").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let mut cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    let leader = cluster.wait_for_leader(SETTLE_TIMEOUT).unwrap();

    // Put the leader's address first, so that the agent connects to the leader and the kill breaks
    // its connection.
    let mut addresses = cluster.ingest_addresses();
    addresses.rotate_left(leader);
    let mut storm = start_storm(
        &scratch,
        &addresses,
        &pki.issue(Role::Agent, "storm").unwrap(),
    );

    // Kill the leader while the agent is still sending. Acks must resume under a new leader.
    wait_for_acked(&cluster, &storm, ALERTS_ACKED_BEFORE_KILL);
    let before = acked(&storm);
    cluster.member_mut(leader).kill().unwrap();
    let killed_at = Instant::now();
    println!(
        "killed member {} (the leader) with {before} alerts acked",
        cluster.member(leader).id()
    );
    wait_for_acked(&cluster, &storm, before + 1);
    println!("time until the next ack: {:?}", killed_at.elapsed());
    let new_leader = cluster.wait_for_leader(SETTLE_TIMEOUT).unwrap();
    assert_ne!(new_leader, leader);

    let totals = wait_for_totals(&mut storm);
    println!("storm: {totals:?}");
    assert_eq!(totals.acked, ALERTS, "not all alerts were acked");
    assert!(
        totals.reconnections > 0,
        "the agent was not connected to the leader"
    );

    // Every member, including the restarted one, must have each alert exactly once. A notification
    // may be repeated only if it is marked as a possible duplicate.
    cluster.member_mut(leader).restart().unwrap();
    for index in 0..cluster.len() {
        check_member(&cluster, index, &totals);
    }
    check_deliveries(&cluster, new_leader, &receiver);
}

/// Starts `tiercel-loadtest storm`, a simulated agent that sends numbered alerts to the members at
/// `addresses`.
fn start_storm(scratch: &Scratch, addresses: &[SocketAddr], tls: &TlsFiles) -> Daemon {
    let path_string = |path: &Path| path.to_str().unwrap().to_owned();
    let mut arguments = vec![
        "storm".to_owned(),
        "--server-name".to_owned(),
        "localhost".to_owned(),
    ];
    for (name, value) in [
        ("--ca", path_string(&tls.ca)),
        ("--certificate", path_string(&tls.certificate)),
        ("--key", path_string(&tls.key)),
    ] {
        arguments.extend([name.to_owned(), value]);
    }
    for (name, value) in [
        ("--alerts", ALERTS),
        ("--rate", ALERTS_PER_SECOND),
        ("--timeout", STORM_TIMEOUT.as_secs()),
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

/// Returns the number of acked alerts that the agent has reported so far.
fn acked(storm: &Daemon) -> u64 {
    let output = storm.output();
    let numbers = output
        .lines()
        .filter_map(|line| line.strip_prefix("acked ")?.parse().ok());
    numbers.max().unwrap_or_default()
}

fn wait_for_acked(cluster: &Cluster, storm: &Daemon, count: u64) {
    let reached = watch_for("acks", STORM_TIMEOUT, || {
        (acked(storm) >= count).then_some(())
    });
    reached.unwrap_or_else(|error| {
        let logs = (0..cluster.len()).map(|index| cluster.member(index).daemon().log_tail());
        panic!(
            "{error}: {} of {count}{}{}",
            acked(storm),
            storm.log_tail(),
            logs.collect::<String>()
        )
    });
}

fn wait_for_totals(storm: &mut Daemon) -> Counters {
    let exited = wait_for("the agent to finish", STORM_TIMEOUT, || {
        (!storm.is_running()).then_some(())
    });
    exited.unwrap_or_else(|error| panic!("{error}{}", storm.log_tail()));
    let output = storm.output();
    let totals = output
        .lines()
        .find_map(|line| serde_json::from_str(line).ok());
    totals.unwrap_or_else(|| panic!("the agent printed no counters{}", storm.log_tail()))
}

/// Checks that the member at `index` has each alert exactly once. Alerts are numbered from 1 to
/// `totals.alerts`.
fn check_member(cluster: &Cluster, index: usize, totals: &Counters) {
    let counters = wait_for("a member to catch up", SETTLE_TIMEOUT, || {
        let counters = cluster.get(index, "/api/v1/counters").ok()?;
        (counters["accepted"] == totals.alerts).then_some(counters)
    });
    let counters = counters.unwrap_or_else(|error| {
        panic!(
            "{error}: {:?}{}",
            cluster.get(index, "/api/v1/counters"),
            cluster.member(index).daemon().log_tail()
        )
    });
    println!("member {} counters: {counters}", cluster.member(index).id());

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

    // Each alert appears exactly once if the history length, the count of distinct sequence numbers
    // and the highest sequence number all match the total.
    let history = wait_for_success("the member's history", SETTLE_TIMEOUT, || {
        let history = cluster.history(index)?;
        let length = history.len() as u64;
        anyhow::ensure!(length >= totals.alerts, "found only {length} alerts");
        Ok(history)
    });
    let history = history
        .unwrap_or_else(|error| panic!("{error}{}", cluster.member(index).daemon().log_tail()));
    let numbers: BTreeSet<u64> = history.iter().filter_map(sequence_number).collect();
    assert_eq!(
        history.len() as u64,
        totals.alerts,
        "duplicate alerts in the history"
    );
    assert_eq!(
        numbers.len() as u64,
        totals.alerts,
        "missing alerts in the history"
    );
    assert_eq!(numbers.last(), Some(&totals.alerts));
}

fn sequence_number(alert: &Value) -> Option<u64> {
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
    wait_for("all notifications to be delivered", SETTLE_TIMEOUT, || {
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
        "{} notifications delivered, {} of them more than once",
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
            "notification {id} was redelivered without the duplicate header: {deliveries:?}"
        );
    }
    assert!(!by_id.is_empty(), "no notification was delivered");
}
