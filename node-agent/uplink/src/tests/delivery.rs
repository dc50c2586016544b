//! Sends alerts over a real connection to a fake cluster, and checks that each one is counted
//! exactly once.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use tempfile::TempDir;
use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_certs::inspect;
use tiercel_tls::Role;

use super::fake_aggregator::{Cluster, FakeAggregator, Pki, ResponseMode};
use crate::{
    ConnectionState, NodeReport, Outgoing, SpoolOptions, StartError, UplinkConfig, UplinkHandle,
    start,
};

/// Longest wait for a condition.
const TIMEOUT: Duration = Duration::from_secs(20);

struct Setup {
    pki: Pki,
    spool: TempDir,
    cluster: Cluster,
}

impl Setup {
    fn new() -> Self {
        Self {
            pki: Pki::new(),
            spool: TempDir::new().unwrap(),
            cluster: Cluster::default(),
        }
    }

    fn aggregator(&self, name: &str, mode: ResponseMode) -> FakeAggregator {
        FakeAggregator::start(&self.pki, name, &self.cluster, mode)
    }

    fn config(&self, aggregators: &[&str]) -> UplinkConfig {
        UplinkConfig {
            aggregators: aggregators.iter().map(ToString::to_string).collect(),
            server_name: None,
            join: None,
            tls: self.pki.issue(
                Role::Agent,
                &format!("web-{}", self.cluster.read(|counts| counts.agents.len())),
            ),
            spool: SpoolOptions {
                directory: self.spool.path().to_owned(),
                bytes_max: 64 * 1024 * 1024,
            },
            agent_version: "0.1.0".to_owned(),
            boot_id: "boot".to_owned(),
            kernel_release: "6.12".to_owned(),
        }
    }

    fn agent(&self, aggregators: &[&str]) -> UplinkHandle {
        start(self.config(aggregators), None).unwrap()
    }

    /// Checks that each alert below `count` was counted exactly once.
    #[track_caller]
    fn check_counted(&self, count: u64) {
        let numbers = self.cluster.read(|counts| counts.alerts.clone());
        let distinct: BTreeSet<_> = numbers.iter().copied().collect();
        assert_eq!(numbers.len(), distinct.len(), "an alert was counted twice");
        assert_eq!(distinct, (0..count).collect());
    }
}

fn alerts(numbers: std::ops::Range<u64>) -> Vec<Outgoing> {
    let priorities = [
        Priority::Critical,
        Priority::Warning,
        Priority::Notice,
        Priority::Debug,
    ];
    numbers
        .map(|number| Alert {
            time: Timestamp(number),
            rule: "rule".into(),
            priority: priorities[usize::try_from(number).unwrap() % priorities.len()],
            source: "syscall".into(),
            hostname: "web-1".into(),
            output: "output".into(),
            fields: Vec::new(),
            tags: [].into(),
            processes: Vec::new(),
        })
        .map(Outgoing::from)
        .collect()
}

async fn send(agent: &UplinkHandle, numbers: std::ops::Range<u64>) {
    for first in numbers.clone().step_by(100) {
        assert!(
            agent
                .send(alerts(first..(first + 100).min(numbers.end)))
                .await
        );
    }
}

async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "waited {TIMEOUT:?} for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Restarts the agent without a flush. The threads exit after the last handle was dropped, and
/// release the lock of the spool.
async fn restart(agent: UplinkHandle, setup: &Setup, aggregators: &[&str]) -> UplinkHandle {
    drop(agent);
    let config = setup.config(aggregators);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match start(config.clone(), None) {
            Ok(agent) => return agent,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[track_caller]
fn check_sums(agent: &UplinkHandle, produced: u64) {
    let spool = agent.status().spool;
    let skipped: u64 = spool.skipped.values().sum();
    assert_eq!(spool.spooled, produced);
    assert_eq!(
        spool.recovered + spool.spooled,
        spool.acked + skipped + spool.pending,
        "{spool:?}"
    );
}

#[actix::test]
async fn alerts_reach_the_cluster_under_the_name_in_the_certificate() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::Good);
    let agent = setup.agent(&[&aggregator.address]);
    let report = NodeReport {
        events_total: 42,
        rules_sha256: "abc".to_owned(),
        ..NodeReport::default()
    };
    assert!(agent.try_report(report));

    // The alerts 0 to 999 are all acked, so `flush` reports that none is pending. `check_counted`
    // checks that the cluster has each of them once, and `check_sums` that the counters of the
    // spool add up.
    send(&agent, 0..1000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.check_counted(1000);
    check_sums(&agent, 1000);
    let status = agent.status();
    assert_eq!(
        status.connection,
        ConnectionState::Connected {
            address: aggregator.address.clone()
        }
    );
    assert_eq!(
        (status.sent, status.retransmitted, status.reconnects),
        (1000, 0, 0)
    );

    // The cluster knows the agent by the identity in its certificate. `Setup` has issued it for
    // `web-0`, and the first run of an agent has generation 1.
    setup.cluster.read(|counts| {
        assert_eq!(counts.agents, ["spiffe://tiercel/agent/web-0"]);
        assert_eq!(counts.hellos[0].generation, 1);
        assert!(
            counts
                .heartbeats
                .iter()
                .all(|heartbeat| heartbeat.time_unix_nanos > 0)
        );
    });
}

#[actix::test]
async fn new_rules_are_announced_before_the_next_regular_heartbeat() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::Good);
    let agent = setup.agent(&[&aggregator.address]);
    let heartbeats = || setup.cluster.read(|counts| counts.heartbeats.clone());
    wait_until("the first heartbeat", || !heartbeats().is_empty()).await;

    assert!(agent.try_report(NodeReport {
        rules: "description".into(),
        ..NodeReport::default()
    }));
    let with_rules = || {
        let mut all = heartbeats().into_iter();
        all.find(|heartbeat| !heartbeat.rules_description_sha256.is_empty())
    };
    wait_until("a heartbeat with rules", || with_rules().is_some()).await;

    // Regular heartbeats are ten seconds apart.
    let nanos = with_rules().unwrap().time_unix_nanos - heartbeats()[0].time_unix_nanos;
    assert!(Duration::from_nanos(nanos) < Duration::from_secs(9));
}

#[actix::test]
async fn certificate_is_renewed_before_it_expires() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::Good);
    let tls = setup.pki.join("web-7");
    let agent = start(
        UplinkConfig {
            tls: tls.clone(),
            ..setup.config(&[&aggregator.address])
        },
        None,
    )
    .unwrap();
    let days_left = || {
        inspect(&tls.certificate)
            .unwrap()
            .days_left(SystemTime::now())
    };
    wait_until("the renewal", || days_left() == 89).await;
    wait_until("a healthy certificate", || {
        agent.certificate_health().0 == tiercel_health::State::Ok
    })
    .await;
}

#[actix::test]
async fn agent_sends_nothing_after_the_goodbye() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::Good);
    let agent = setup.agent(&[&aggregator.address]);
    send(&agent, 0..10).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    agent.say_goodbye().await;

    // Returns how many goodbyes, hellos and batches the cluster has received. Each connection
    // begins with one hello.
    let received = || {
        setup
            .cluster
            .read(|counts| (counts.goodbyes, counts.hellos.len(), counts.batches))
    };
    let before = received();
    let (goodbyes, hellos, _) = before;
    assert_eq!(
        (goodbyes, hellos),
        (1, 1),
        "the cluster has received the goodbye"
    );

    // Later alerts cause neither a new connection nor a batch. `flush` returns the pending alerts.
    send(&agent, 10..20).await;
    assert_eq!(
        agent.flush(Duration::from_secs(1)).await,
        Some(10),
        "the alerts stay in the spool"
    );
    assert_eq!(received(), before);

    // The goodbye also returns if no aggregator can be reached.
    let disconnected = Setup::new();
    disconnected.agent(&["127.0.0.1:1"]).say_goodbye().await;
}

#[actix::test]
async fn replaced_cluster_receives_no_alerts() {
    let setup = Setup::new();

    // The cluster `new` names `old` among its ancestors, so it has replaced `old`. `send` takes the
    // numbers of the alerts, and `flush` returns how many are still pending. `restart` keeps the
    // spool, and gives the agent other addresses.
    let old = Cluster::named("old", &[]);
    let new = Cluster::named("new", &["older", "old"]);
    let replaced = FakeAggregator::start(&setup.pki, "a1", &old, ResponseMode::Good);
    let agent = setup.agent(&[&replaced.address]);
    send(&agent, 0..10).await;
    assert_eq!(
        agent.flush(TIMEOUT).await,
        Some(0),
        "the cluster is not replaced yet"
    );

    // The agent delivers to the new cluster, and so learns that the old one is replaced.
    let successor = FakeAggregator::start(&setup.pki, "a2", &new, ResponseMode::Good);
    let agent = restart(agent, &setup, &[&successor.address]).await;
    send(&agent, 10..20).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    drop(successor);

    // With only the old cluster, the agent keeps reconnecting, and its ten alerts stay pending.
    let agent = restart(agent, &setup, &[&replaced.address]).await;
    send(&agent, 20..30).await;
    let connections = || old.read(|counts| counts.hellos.len());
    let before = connections();
    wait_until("the agent to reconnect", || connections() >= before + 2).await;
    let spool = agent.status().spool;
    assert_eq!((spool.acked, spool.pending), (0, 10));

    // With both clusters, the pending alerts reach the new one.
    let successor = FakeAggregator::start(&setup.pki, "a2", &new, ResponseMode::Good);
    let agent = restart(agent, &setup, &[&replaced.address, &successor.address]).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    let counted: BTreeSet<u64> = new.read(|counts| counts.alerts.iter().copied().collect());
    assert_eq!(counted, (10..30).collect());
}

#[actix::test]
async fn alerts_are_counted_once_despite_lost_acks_and_closed_streams() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::ClosesStreams);
    let agent = setup.agent(&[&aggregator.address]);
    send(&agent, 0..3000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.check_counted(3000);
    check_sums(&agent, 3000);
    assert!(agent.status().reconnects > 0);
    assert!(setup.cluster.read(|counts| counts.retransmitted) > 0);
    assert!(agent.status().retransmitted > 0);
}

#[actix::test]
async fn busy_aggregator_receives_all_alerts() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::Busy);
    let agent = setup.agent(&[&aggregator.address]);
    send(&agent, 0..3000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.check_counted(3000);
    assert!(agent.status().rejected > 0);
    assert_eq!(agent.status().reconnects, 0);
}

#[actix::test]
async fn agent_fails_over_to_the_next_address() {
    let setup = Setup::new();
    let first = setup.aggregator("a1", ResponseMode::Good);
    let second = setup.aggregator("a2", ResponseMode::Good);
    let agent = setup.agent(&[&first.address, &second.address]);
    send(&agent, 0..500).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    drop(first);
    let killed_at = Instant::now();
    send(&agent, 500..1000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    assert!(
        killed_at.elapsed() < Duration::from_secs(4),
        "fail-over took {:?}",
        killed_at.elapsed()
    );
    setup.check_counted(1000);
    assert_eq!(
        agent.status().connection,
        ConnectionState::Connected {
            address: second.address.clone()
        }
    );
}

#[actix::test]
async fn killed_agent_sends_pending_alerts_after_the_restart() {
    let setup = Setup::new();
    let silent = setup.aggregator("a1", ResponseMode::NeverAcks);
    let agent = setup.agent(&[&silent.address]);
    send(&agent, 0..2000).await;
    wait_until("some batches to arrive", || {
        setup.cluster.read(|counts| counts.batches >= 4)
    })
    .await;
    wait_until("all alerts to be spooled", || {
        agent.status().spool.spooled == 2000
    })
    .await;
    let good = setup.aggregator("a2", ResponseMode::Good);
    let agent = restart(agent, &setup, &[&good.address]).await;
    assert_eq!(agent.status().spool.recovered, 2000);
    send(&agent, 2000..2500).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.check_counted(2500);
    check_sums(&agent, 500);
    let generations: BTreeSet<_> = setup
        .cluster
        .read(|counts| counts.hellos.iter().map(|hello| hello.generation).collect());
    assert_eq!(generations, BTreeSet::from([1, 2]));
}

#[actix::test]
async fn alerts_stay_in_the_spool_without_an_aggregator() {
    let setup = Setup::new();
    let agent = setup.agent(&["127.0.0.1:1"]);
    send(&agent, 0..100).await;
    assert_eq!(agent.flush(Duration::from_millis(50)).await, Some(100));
    wait_until("a reason", || {
        matches!(
            agent.status().connection,
            ConnectionState::Disconnected { reason: Some(_) }
        )
    })
    .await;
    let ConnectionState::Disconnected {
        reason: Some(reason),
    } = agent.status().connection
    else {
        panic!("the state was just checked")
    };
    assert!(
        reason.contains("failed to connect to 127.0.0.1:1: Connection refused"),
        "{reason}"
    );
    check_sums(&agent, 100);
}

#[actix::test]
async fn aggregator_with_a_foreign_certificate_receives_nothing() {
    // Each `Setup` has its own CA, so the agent does not trust the aggregator of `other`. The agent
    // must report why it is disconnected, and keep its ten alerts.
    let setup = Setup::new();
    let other = Setup::new();
    let foreign = other.aggregator("a1", ResponseMode::Good);
    let agent = setup.agent(&[&foreign.address]);
    send(&agent, 0..10).await;
    wait_until("a reason", || {
        matches!(
            agent.status().connection,
            ConnectionState::Disconnected { reason: Some(_) }
        )
    })
    .await;
    let ConnectionState::Disconnected {
        reason: Some(reason),
    } = agent.status().connection
    else {
        panic!("the state was just checked")
    };
    assert!(
        reason.contains("certificate was issued by an unknown CA"),
        "{reason}"
    );
    assert_eq!(other.cluster.read(|counts| counts.batches), 0);
    assert_eq!(agent.status().spool.pending, 10);
}

#[actix::test]
async fn renewed_certificate_is_used_for_the_next_connection() {
    let setup = Setup::new();
    let aggregator = setup.aggregator("a1", ResponseMode::ClosesStreams);
    let config = setup.config(&[&aggregator.address]);
    let agent = start(config.clone(), None).unwrap();
    wait_until("a connection", || {
        setup.cluster.read(|counts| !counts.agents.is_empty())
    })
    .await;
    let renewed = setup.pki.issue(Role::Agent, "web-renewed");
    std::fs::copy(&renewed.key, &config.tls.key).unwrap();
    std::fs::copy(&renewed.certificate, &config.tls.certificate).unwrap();
    send(&agent, 0..3000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    let agents = setup.cluster.read(|counts| counts.agents.clone());
    assert_eq!(
        agents.last().map(String::as_str),
        Some("spiffe://tiercel/agent/web-renewed")
    );
}

#[actix::test]
async fn second_agent_cannot_use_the_spool() {
    let setup = Setup::new();
    let config = setup.config(&["127.0.0.1:1"]);
    let _agent = start(config.clone(), None).unwrap();
    let busy = start(config, None).map(|_| ()).unwrap_err();
    assert!(matches!(busy, StartError::Spool(_)), "{busy}");
}

#[actix::test]
async fn agent_starts_without_its_certificate_and_names_the_cause() {
    let setup = Setup::new();
    let mut config = setup.config(&["127.0.0.1:1"]);
    config.tls.certificate = Path::new("/nonexistent.pem").to_owned();
    let (state, error) = start(config, None).unwrap().certificate_health();
    assert_eq!(state, tiercel_health::State::Failed);
    assert!(
        error.starts_with("failed to read certificate /nonexistent.pem: "),
        "{error}"
    );
}
