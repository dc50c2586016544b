//! End-to-end uplink tests that use a real connection to a fake cluster. They cover alert delivery,
//! failover, heartbeats and certificates.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use tempfile::TempDir;
use tiercel_alert::{Alert, Priority, Timestamp};
use tiercel_certs::inspect;
use tiercel_proto::v1::goodbye::Cause;
use tiercel_proto::{capability, v1};
use tiercel_tls::Role;

use super::fake_aggregator::{Cluster, FakeAggregator, Pki, ResponseMode};
use crate::{
    ConnectionState, NodeReport, OutgoingAlert, SpoolOptions, StartError, UplinkConfig,
    UplinkHandle, start,
};

const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Setup {
    pki: Pki,
    spool: TempDir,
    cluster: Cluster,
}

impl Setup {
    pub(super) fn new() -> Self {
        Self {
            pki: Pki::new(),
            spool: TempDir::new().unwrap(),
            cluster: Cluster::default(),
        }
    }

    fn start_aggregator(&self, name: &str, mode: ResponseMode) -> FakeAggregator {
        FakeAggregator::start(&self.pki, name, &self.cluster, mode)
    }

    pub(super) fn config(&self, aggregators: &[&str]) -> UplinkConfig {
        UplinkConfig {
            aggregators: aggregators.iter().map(ToString::to_string).collect(),
            server_name: None,
            join: None,
            node_name: "web-7".to_owned(),
            tls: self.pki.issue(
                Role::Agent,
                &format!("web-{}", self.cluster.read(|state| state.agents.len())),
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

    fn start_agent(&self, aggregators: &[&str]) -> UplinkHandle {
        start(self.config(aggregators), None).unwrap()
    }

    #[track_caller]
    fn assert_counted_once(&self, count: u64) {
        let numbers = self.cluster.read(|state| state.alerts.clone());
        let distinct: BTreeSet<_> = numbers.iter().copied().collect();
        assert_eq!(numbers.len(), distinct.len(), "an alert was counted twice");
        assert_eq!(distinct, (0..count).collect());
    }
}

fn alerts(numbers: std::ops::Range<u64>) -> Vec<OutgoingAlert> {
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
        .map(OutgoingAlert::from)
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

pub(super) async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(
            Instant::now() < deadline,
            "timed out after {TIMEOUT:?} waiting for {what}"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Restarts the agent without flushing. Retries until the old agent's threads have exited and
/// released the spool lock.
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
fn assert_counters_balance(agent: &UplinkHandle, produced: u64) {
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
async fn delivers_alerts_under_certificate_identity() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::AlwaysAcks);
    let agent = setup.start_agent(&[&aggregator.address]);
    let report = NodeReport {
        events_total: 42,
        rules_sha256: "abc".to_owned(),
        ..NodeReport::default()
    };
    assert!(agent.try_report(report));

    send(&agent, 0..1000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.assert_counted_once(1000);
    assert_counters_balance(&agent, 1000);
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

    // The cluster identifies the agent by its certificate, which `Setup` issued for `web-0`.
    setup.cluster.read(|state| {
        assert_eq!(state.agents, ["spiffe://tiercel/agent/web-0"]);
        assert_eq!(state.hellos[0].generation, 1);
        assert!(
            state
                .heartbeats
                .iter()
                .all(|heartbeat| heartbeat.time_unix_nanos > 0)
        );
    });
}

#[actix::test]
async fn new_rules_are_announced_before_the_next_regular_heartbeat() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::AlwaysAcks);
    let agent = setup.start_agent(&[&aggregator.address]);
    let heartbeats = || setup.cluster.read(|state| state.heartbeats.clone());
    wait_until("the first heartbeat", || !heartbeats().is_empty()).await;

    assert!(agent.try_report(NodeReport {
        rules_description: "description".into(),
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
    let aggregator = setup.start_aggregator("a1", ResponseMode::AlwaysAcks);
    let tls = setup.pki.issue_renewable("web-7");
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
        matches!(
            agent.certificate_health(),
            Some((tiercel_health::State::Ok, _))
        )
    })
    .await;
}

#[actix::test]
async fn agent_sends_nothing_after_the_goodbye() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::AlwaysAcks);
    let agent = setup.start_agent(&[&aggregator.address]);
    send(&agent, 0..10).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    agent.send_goodbye(Cause::Unspecified).await;

    // Every connection starts with a hello, so a reconnect would show up here.
    let received = || {
        setup
            .cluster
            .read(|state| (state.goodbyes, state.hellos.len(), state.batches))
    };
    let before = received();
    let (goodbyes, hellos, _) = before;
    assert_eq!(
        (goodbyes, hellos),
        (1, 1),
        "the cluster should have received the goodbye"
    );

    // Later alerts trigger neither a reconnect nor a batch.
    send(&agent, 10..20).await;
    assert_eq!(
        agent.flush(Duration::from_secs(1)).await,
        Some(10),
        "the alerts should remain in the spool"
    );
    assert_eq!(received(), before);

    // `send_goodbye` must not hang when no aggregator is reachable.
    let disconnected = Setup::new();
    disconnected
        .start_agent(&["127.0.0.1:1"])
        .send_goodbye(Cause::Unspecified)
        .await;
}

#[actix::test]
async fn replaced_cluster_receives_no_alerts() {
    let setup = Setup::new();

    // `new` lists `old` as an ancestor, which marks `old` as replaced.
    let old = Cluster::with_id("old", &[]);
    let new = Cluster::with_id("new", &["older", "old"]);
    let replaced = FakeAggregator::start(&setup.pki, "a1", &old, ResponseMode::AlwaysAcks);
    let agent = setup.start_agent(&[&replaced.address]);
    send(&agent, 0..10).await;
    assert_eq!(
        agent.flush(TIMEOUT).await,
        Some(0),
        "the old cluster should receive alerts until it is replaced"
    );

    // By connecting to the new cluster, the agent discovers that the old one was replaced.
    let successor = FakeAggregator::start(&setup.pki, "a2", &new, ResponseMode::AlwaysAcks);
    let agent = restart(agent, &setup, &[&successor.address]).await;
    send(&agent, 10..20).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    drop(successor);

    // With only the old cluster available, the agent keeps reconnecting and its alerts remain
    // pending.
    let agent = restart(agent, &setup, &[&replaced.address]).await;
    send(&agent, 20..30).await;
    let connections = || old.read(|state| state.hellos.len());
    let before = connections();
    wait_until("the agent to reconnect", || connections() >= before + 2).await;
    let spool = agent.status().spool;
    assert_eq!((spool.acked, spool.pending), (0, 10));

    // With both clusters available, the pending alerts go to the new one.
    let successor = FakeAggregator::start(&setup.pki, "a2", &new, ResponseMode::AlwaysAcks);
    let agent = restart(agent, &setup, &[&replaced.address, &successor.address]).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    let counted: BTreeSet<u64> = new.read(|state| state.alerts.iter().copied().collect());
    assert_eq!(counted, (10..30).collect());
}

#[actix::test]
async fn alerts_are_counted_once_despite_lost_acks_and_closed_streams() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::ClosesStreams);
    let agent = setup.start_agent(&[&aggregator.address]);
    send(&agent, 0..3000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.assert_counted_once(3000);
    assert_counters_balance(&agent, 3000);
    assert!(agent.status().reconnects > 0);
    assert!(setup.cluster.read(|state| state.retransmitted) > 0);
    assert!(agent.status().retransmitted > 0);
}

#[actix::test]
async fn busy_aggregator_receives_all_alerts() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::Busy);
    let agent = setup.start_agent(&[&aggregator.address]);
    send(&agent, 0..3000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.assert_counted_once(3000);
    assert!(agent.status().rejected_batches > 0);
    assert_eq!(agent.status().reconnects, 0);
}

#[actix::test]
async fn agent_fails_over_to_the_next_address() {
    let setup = Setup::new();
    let first = setup.start_aggregator("a1", ResponseMode::AlwaysAcks);
    let second = setup.start_aggregator("a2", ResponseMode::AlwaysAcks);
    let agent = setup.start_agent(&[&first.address, &second.address]);
    send(&agent, 0..500).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));

    let address = first.address.clone();
    let (used, spare) = if agent.status().connection == (ConnectionState::Connected { address }) {
        (first, second)
    } else {
        (second, first)
    };
    drop(used);
    let killed_at = Instant::now();
    send(&agent, 500..1000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    assert!(
        killed_at.elapsed() < Duration::from_secs(4),
        "failover took {:?}",
        killed_at.elapsed()
    );
    setup.assert_counted_once(1000);
    assert_eq!(
        agent.status().connection,
        ConnectionState::Connected {
            address: spare.address.clone()
        }
    );
}

#[actix::test]
async fn killed_agent_sends_pending_alerts_after_the_restart() {
    let setup = Setup::new();
    let silent = setup.start_aggregator("a1", ResponseMode::NeverAcks);
    let agent = setup.start_agent(&[&silent.address]);
    send(&agent, 0..2000).await;
    wait_until("each lane's first batch to arrive", || {
        setup.cluster.read(|state| state.batches >= 3)
    })
    .await;
    wait_until("all alerts to be spooled", || {
        agent.status().spool.spooled == 2000
    })
    .await;
    let healthy = setup.start_aggregator("a2", ResponseMode::AlwaysAcks);
    let agent = restart(agent, &setup, &[&healthy.address]).await;
    assert_eq!(agent.status().spool.recovered, 2000);
    send(&agent, 2000..2500).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    setup.assert_counted_once(2500);
    assert_counters_balance(&agent, 500);
    let generations: BTreeSet<_> = setup
        .cluster
        .read(|state| state.hellos.iter().map(|hello| hello.generation).collect());
    assert_eq!(generations, BTreeSet::from([1, 2]));
}

#[actix::test]
async fn backlog_stays_in_the_spool_until_an_ack_opens_the_window() {
    let setup = Setup::new();
    let silent = setup.start_aggregator("a1", ResponseMode::NeverAcks);
    let agent = setup.start_agent(&[&silent.address]);

    send(&agent, 0..4000).await;
    wait_until("the agent to send", || {
        let status = agent.status();
        status.spool.spooled == 4000 && status.sent > 0
    })
    .await;

    // Each alert is larger than 20 bytes, so fewer than 100 fit in a lane's initial window.
    assert!(agent.status().sent < 300);
}

#[actix::test]
async fn alerts_stay_in_the_spool_without_an_aggregator() {
    let setup = Setup::new();
    let agent = setup.start_agent(&["127.0.0.1:1"]);
    send(&agent, 0..100).await;
    assert_eq!(agent.flush(Duration::from_millis(50)).await, Some(100));
    wait_until("a disconnect reason", || {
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
        panic!("expected a disconnect reason")
    };
    assert!(
        reason.contains("failed to connect to 127.0.0.1:1: Connection refused"),
        "{reason}"
    );
    assert_counters_balance(&agent, 100);
}

#[actix::test]
async fn untrusted_aggregator_receives_nothing() {
    // Each `Setup` has its own CA, so the agent doesn't trust `other`'s aggregator.
    let setup = Setup::new();
    let other = Setup::new();
    let untrusted = other.start_aggregator("a1", ResponseMode::AlwaysAcks);
    let agent = setup.start_agent(&[&untrusted.address]);
    send(&agent, 0..10).await;
    wait_until("a disconnect reason", || {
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
        panic!("expected a disconnect reason")
    };
    assert!(
        reason.contains("certificate was issued by an unknown CA"),
        "{reason}"
    );
    assert_eq!(other.cluster.read(|state| state.batches), 0);
    assert_eq!(agent.status().spool.pending, 10);
}

#[actix::test]
async fn renewed_certificate_is_used_for_the_next_connection() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::ClosesStreams);
    let config = setup.config(&[&aggregator.address]);
    let agent = start(config.clone(), None).unwrap();
    wait_until("a connection", || {
        setup.cluster.read(|state| !state.agents.is_empty())
    })
    .await;
    let renewed = setup.pki.issue(Role::Agent, "web-renewed");
    std::fs::copy(&renewed.key, &config.tls.key).unwrap();
    std::fs::copy(&renewed.certificate, &config.tls.certificate).unwrap();
    send(&agent, 0..3000).await;
    assert_eq!(agent.flush(TIMEOUT).await, Some(0));
    let agents = setup.cluster.read(|state| state.agents.clone());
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
async fn agent_starts_and_reports_missing_certificate() {
    let setup = Setup::new();
    let mut config = setup.config(&["127.0.0.1:1"]);
    config.tls.certificate = Path::new("/nonexistent.pem").to_owned();
    let (state, error) = start(config, None).unwrap().certificate_health().unwrap();
    assert_eq!(state, tiercel_health::State::Failed);
    assert!(
        error.starts_with("failed to read certificate /nonexistent.pem: "),
        "{error}"
    );
}

#[actix::test]
async fn unknown_messages_are_counted_and_unknown_requests_get_an_error() {
    let setup = Setup::new();
    let aggregator = setup.start_aggregator("a1", ResponseMode::NewerRelease);
    let agent = setup.start_agent(&[&aggregator.address]);
    for number in 0..3 {
        send(&agent, number..number + 1).await;
        wait_until("an ack", || agent.status().spool.acked > number).await;
    }

    setup.assert_counted_once(3);
    let status = agent.status();
    assert_eq!((status.unknown_messages, status.reconnects), (6, 0));

    let responses = || setup.cluster.read(|state| state.responses.clone());
    wait_until("the responses", || responses().len() == 3).await;
    let reason = "this agent version does not support the request".to_owned();
    let kind = Some(v1::agent_response::Kind::Error(reason));
    assert_eq!(responses()[2], v1::AgentResponse { id: 3, kind });
}

#[actix::test]
async fn activity_waits_for_a_member_with_the_capability() {
    let setup = Setup {
        cluster: Cluster::with_id("a", &[]),
        ..Setup::new()
    };
    let aggregator = setup.start_aggregator("a1", ResponseMode::ClosesStreams);
    let agent = setup.start_agent(&[&aggregator.address]);
    let activities = || setup.cluster.read(|state| state.activities);
    let _ack = agent.send_activity(v1::Activity::default());
    for number in 0..5 {
        send(&agent, number..number + 1).await;
        wait_until("an ack", || agent.status().spool.acked > number).await;
    }
    assert_eq!(activities(), 0);

    // The sixth batch makes the agent reconnect.
    setup.cluster.update(|state| {
        assert_eq!(state.hellos[0].capabilities, capability::supported());
        state.members.as_mut().unwrap().capabilities = capability::supported();
    });
    send(&agent, 5..6).await;
    wait_until("the activity", || activities() == 1).await;
}
