//! End-to-end replication tests, from the point of view of agents and peers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tiercel_aggregator::ingest::{MemorySpool, Parser};
use tiercel_api::StoreAlerts as _;
use tiercel_proto::v1;
use tiercel_proto::v1::raft_client::RaftClient;
use tiercel_raft::{Leadership, ProposeError, SnapshotTriggers};
use tiercel_state::{Command, Route, Sender, State, Target, UnixMillis};
use tiercel_tls::{ClientTls, Role};

use crate::agent::{self, Agent, BatchResponse};
use crate::harness::{Harness, encode, file_names, run, wait_until};

#[test]
fn alerts_are_counted_once_and_survive_leader_failure() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;

        // One agent per member sends three alerts and retransmits two of them.
        for id in harness.ids() {
            let name = format!("web-{id}");
            let mut agent = Agent::connect(&harness, id, &name).await.unwrap();
            assert_eq!(
                agent.send(1, &["shell", "read"]).await,
                BatchResponse::Ack(2),
                "through member {id}"
            );
            assert_eq!(
                agent.send(1, &["shell", "read", "write"]).await,
                BatchResponse::Ack(3),
                "with retransmissions"
            );
        }

        // After the leader fails, web-1 retransmits its third alert and adds a fourth.
        harness.kill(leader);
        let new_leader = harness.leader().await;
        let mut agent = Agent::connect(&harness, new_leader, "web-1").await.unwrap();
        let response = agent.send(3, &["write", "exec"]).await;
        assert_eq!(
            response,
            BatchResponse::Ack(4),
            "the new leader should have every acked alert"
        );

        // Expect 3 * 3 + 1 accepted alerts and 3 * 2 + 1 retransmissions.
        let follower = harness
            .ids()
            .into_iter()
            .find(|id| *id != leader && *id != new_leader)
            .unwrap();
        harness.converged_state().await;
        for id in [new_leader, follower] {
            let counters = harness.member(id).cluster.counters();
            assert_eq!(
                (counters.accepted, counters.retransmitted),
                (10, 7),
                "on member {id}"
            );
            assert_eq!(harness.member(id).cluster.read(State::imbalance), 0);
        }
    });
}

/// Alerts from sources other than agents, such as the HTTP input, wait in the member's
/// `MemorySpool`. Every `store` call must succeed across two leader changes without counting any
/// alert twice.
#[test]
fn memory_spool_survives_leader_changes() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;

        // The route doesn't matter here.
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let alert = |rule: &str| {
            parser
                .parse_alert(&agent::alert(rule), Sender::cluster())
                .unwrap()
        };
        let first_leader = harness.leader().await;
        let follower = harness
            .ids()
            .into_iter()
            .find(|id| *id != first_leader)
            .unwrap();

        // The leader and a follower each store 399 alerts in 200 requests. The leader resigns
        // partway through.
        let spools = [first_leader, follower]
            .map(|id| MemorySpool::start(harness.member(id).submitter.clone()));
        let mut requests = Vec::new();
        for number in 0..200 {
            for spool in spools.clone() {
                let alerts = vec![alert(&format!("rule {number}")); 1 + number % 3];
                requests.push(tokio::spawn(async move { spool.store(alerts).await }));
            }
            if number == 50 {
                let leader = harness.member(first_leader).cluster.clone();
                tokio::spawn(async move { leader.resign().await });
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for request in requests.drain(..) {
            assert_eq!(
                request.await.unwrap(),
                Ok(()),
                "after a leadership transfer"
            );
        }

        // A follower stores 100 more alerts. The new leader is killed partway through.
        let second_leader = harness.leader().await;
        let survivor = harness
            .ids()
            .into_iter()
            .find(|id| *id != second_leader)
            .unwrap();
        let spool = MemorySpool::start(harness.member(survivor).submitter.clone());
        for number in 0..100 {
            let (spool, alert) = (spool.clone(), alert("shell"));
            requests.push(tokio::spawn(async move { spool.store(vec![alert]).await }));
            if number == 50 {
                harness.kill(second_leader);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        for request in requests {
            assert_eq!(
                request.await.unwrap(),
                Ok(()),
                "after the leader was killed"
            );
        }

        // The spool is drained, and every alert from both phases was counted once.
        assert_eq!(spool.pending_bytes(), 0);
        harness.converged_state().await;
        assert_eq!(
            harness.member(survivor).cluster.counters().accepted,
            2 * 399 + 100
        );
    });
}

/// These alerts are small, but their receivers make them too large for one log entry.
#[test]
fn memory_spool_splits_requests_by_encoded_size() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;

        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let mut alert = parser
            .parse_alert(&agent::alert("a"), Sender::cluster())
            .unwrap();
        let receivers = (0..100).map(|number| Target::ungrouped(format!("{number:060}")));
        alert.targets = receivers.collect();

        let spool = MemorySpool::start(harness.member(1).submitter.clone());
        let store = spool.store(vec![alert; 1_000]);
        let stored = tokio::time::timeout(Duration::from_secs(60), store).await;

        assert_eq!(stored, Ok(Ok(())));
        assert_eq!(harness.member(1).cluster.counters().accepted, 1_000);
    });
}

#[test]
fn restarted_member_catches_up_from_log() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let lagging = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, BatchResponse::Ack(1));
        harness.stop(lagging).await;
        assert_eq!(agent.send(2, &["b", "c"]).await, BatchResponse::Ack(3));
        harness.start(lagging).await;
        harness.converged_state().await;
        assert_eq!(harness.member(lagging).cluster.counters().accepted, 3);
    });
}

#[test]
fn lagging_member_catches_up_from_snapshot() {
    run(async {
        // Take a snapshot every 10 log entries and purge all the entries it covers.
        let triggers = SnapshotTriggers {
            entries: 10,
            bytes: u64::MAX,
            bytes_kept: 0,
        };
        let mut harness = Harness::new(3).with_triggers(triggers);
        harness.start_all().await;
        let leader = harness.leader().await;
        let lagging = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        harness.stop(lagging).await;

        // While the follower is down, the leader takes a snapshot and purges entries that the
        // follower is missing.
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        for number in 1..=30 {
            assert_eq!(agent.send(number, &["a"]).await, BatchResponse::Ack(number));
        }
        wait_until("a snapshot and a purge", || {
            harness
                .member(leader)
                .cluster
                .status()
                .purged_index
                .filter(|purged| *purged > 10)
        })
        .await;

        // The follower can only catch up from the snapshot. The transfer must not leave any other
        // files behind.
        harness.start(lagging).await;
        harness.converged_state().await;
        assert_eq!(harness.member(lagging).cluster.counters().accepted, 30);
        let snapshots = file_names(&harness.snapshot_dir(lagging));
        assert_eq!(snapshots.len(), 1, "{snapshots:?}");
        assert!(snapshots[0].ends_with(".snapshot"), "{snapshots:?}");
    });
}

/// The state must be rebuilt byte for byte from the snapshot and the log.
#[test]
fn single_member_state_survives_restart() {
    run(async {
        let mut harness = Harness::new(1).with_triggers(SnapshotTriggers {
            entries: 8,
            bytes: u64::MAX,
            bytes_kept: 0,
        });
        harness.start_all().await;

        // Leave part of the state in a snapshot, and the last alert only in the log.
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        for number in 1..=12 {
            assert_eq!(agent.send(number, &["a"]).await, BatchResponse::Ack(number));
        }
        wait_until("a snapshot", || {
            harness.member(1).cluster.status().snapshot_index
        })
        .await;
        assert_eq!(agent.send(13, &["b"]).await, BatchResponse::Ack(13));
        let before = harness.converged_state().await;
        let cluster_id = harness.member(1).cluster.status().cluster_id;

        harness.stop(1).await;
        harness.start(1).await;
        harness.leader().await;
        assert_eq!(harness.member(1).cluster.status().cluster_id, cluster_id);
        wait_until("the state to be rebuilt", || {
            (harness.member(1).cluster.read(encode) == before).then_some(())
        })
        .await;

        // The member already has alert 13, so only `c` is new.
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(13, &["b", "c"]).await, BatchResponse::Ack(14));
        assert_eq!(harness.member(1).cluster.counters().accepted, 14);
    });
}

/// A leader that has lost its quorum must reject both its own commands and agents' alerts.
#[test]
fn leader_without_quorum_rejects_writes() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        for id in harness.ids().into_iter().filter(|id| *id != leader) {
            harness.kill(id);
        }
        wait_until("the leader to detect quorum loss", || {
            harness.member(leader).cluster.ensure_leader().err()
        })
        .await;

        // Any command will do. The error depends on whether the leader has already stepped down.
        let tick = Command::Tick { at: UnixMillis(0) };
        let error = harness
            .member(leader)
            .cluster
            .propose(tick)
            .await
            .unwrap_err();
        assert!(
            matches!(
                error,
                ProposeError::NoQuorum { .. } | ProposeError::NotLeader { .. }
            ),
            "{error:?}"
        );
        wait_until("the status to show no leader", || {
            harness
                .member(leader)
                .cluster
                .status()
                .leader
                .is_none()
                .then_some(())
        })
        .await;

        // The agent gets a retry response. `expected: 0` means that the cause isn't a sequence gap.
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        let response = agent.send(1, &["shell"]).await;
        assert!(
            matches!(response, BatchResponse::Retry { expected: 0, .. }),
            "{response:?}"
        );
    });
}

#[test]
fn sequence_gap_triggers_retry() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, BatchResponse::Ack(1));
        let response = agent.send(4, &["d"]).await;
        assert!(
            matches!(&response, BatchResponse::Retry { expected: 2, .. }),
            "{response:?}"
        );
        // Batches in flight are acked in order.
        for number in 2..=40 {
            agent.submit(number, &["x"]).await;
        }
        for number in 2..=40 {
            assert_eq!(agent.batch_response().await, BatchResponse::Ack(number));
        }
    });
}

/// Invalid and skipped alerts must be acked too. Otherwise the agent would retransmit them forever,
/// blocking all later alerts in the same spool lane.
#[test]
fn invalid_and_skipped_alerts_do_not_block_lane() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();

        // One invalid alert (no rule) and five alerts dropped by the agent take up sequence numbers
        // 1 to 6.
        let without_rule = v1::Alert {
            priority: 4,
            ..v1::Alert::default()
        };
        let skip = v1::SkippedRange {
            count: 5,
            reason: "spool full".to_owned(),
            ..v1::SkippedRange::default()
        };
        let items = [
            v1::item::Kind::Alert(without_rule),
            v1::item::Kind::SkippedRange(skip),
        ];
        agent
            .submit_items(
                1,
                items
                    .into_iter()
                    .map(|kind| v1::Item { kind: Some(kind) })
                    .collect(),
            )
            .await;
        assert_eq!(agent.batch_response().await, BatchResponse::Ack(6));
        let counters = harness.member(1).cluster.counters();
        assert_eq!(
            (
                counters.invalid,
                counters.dropped_total(),
                counters.accepted
            ),
            (1, 5, 0)
        );

        // Sequence numbers start at 1. An invalid sequence number closes the stream.
        agent.submit_items(0, Vec::new()).await;
        let error = agent.try_batch_response().await.unwrap_err();
        assert_eq!(error, "failed to read batch: invalid sequence number 0");
    });
}

/// The agent may be rejected either during the TLS handshake or when it sends a request.
#[test]
fn raft_port_rejects_agent_certificates() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;

        // Send an empty vote request as an agent. `InvalidArgument` would mean that the request
        // passed the role check and then failed to decode.
        let agent = ClientTls::new(&harness.credentials(Role::Agent, "web-1"));
        let vote = v1::RaftRequest {
            body: Vec::new().into(),
        };
        let rejected = match agent.connect(harness.raft_address(1), None).await {
            Ok(channel) => RaftClient::new(channel)
                .vote(vote)
                .await
                .is_err_and(|status| status.code() != tonic::Code::InvalidArgument),
            Err(_) => true,
        };
        assert!(rejected, "an agent was accepted on the Raft port");

        // The same request from an aggregator passes the role check.
        let peer = ClientTls::new(&harness.credentials(Role::Aggregator, "aggregator-1"));
        let channel = peer.connect(harness.raft_address(1), None).await.unwrap();
        let status = RaftClient::new(channel)
            .vote(v1::RaftRequest {
                body: Vec::new().into(),
            })
            .await
            .unwrap_err();
        assert_eq!(
            status.code(),
            tonic::Code::InvalidArgument,
            "a member should pass the role check"
        );
    });
}

#[test]
fn shutdown_acks_accepted_alerts_and_transfers_leadership() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();

        // The leader shuts down with up to 20 alerts in flight. The last acked sequence number is
        // also the number of acked alerts.
        for number in 1..=20 {
            agent.submit(number, &["x"]).await;
        }
        wait_until("an alert to be accepted", || {
            (harness.member(leader).cluster.counters().accepted > 0).then_some(())
        })
        .await;
        harness.stop(leader).await;
        let mut acked = 0;
        while let Ok(BatchResponse::Ack(sequence)) = agent.try_batch_response().await {
            acked = sequence;
        }

        // The new leader has every acked alert.
        let new_leader = harness.leader().await;
        assert_ne!(new_leader, leader);
        let accepted = wait_until("the new leader to apply the log", || {
            Some(harness.member(new_leader).cluster.counters().accepted)
                .filter(|accepted| *accepted >= acked)
        })
        .await;
        assert!(acked > 0 && acked <= accepted);

        // The first leader's term was at least 1, and the next term must be higher.
        let next_term = wait_until("the new leader to report its term", || {
            match harness.member(new_leader).leadership() {
                Leadership::Local { term } => Some(term),
                Leadership::Remote { .. } | Leadership::Unknown => None,
            }
        });
        assert!(
            tokio::time::timeout(Duration::from_secs(10), next_term)
                .await
                .unwrap()
                > 1
        );
    });
}

/// Counts the TCP connections to the port of `address`, including recently closed ones.
fn connections_to(address: &str) -> usize {
    let port = address.rsplit_once(':').unwrap().1.parse::<u16>().unwrap();
    let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
    let remote = format!(":{port:04X}");
    table
        .lines()
        .skip(1)
        .filter(|line| line.split_whitespace().nth(2).unwrap().ends_with(&remote))
        .count()
}

#[test]
fn quorum_reads_reuse_connections() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let before = connections_to(harness.raft_address(follower));
        for _ in 0..100 {
            harness.member(leader).cluster.catch_up().await.unwrap();
        }
        let new_connections = connections_to(harness.raft_address(follower)).saturating_sub(before);
        assert!(
            new_connections < 20,
            "{new_connections} connections for 100 reads"
        );
    });
}

const ALERTS_DURING_SNAPSHOT: u64 = 40;

/// Starts a member and a snapshot that can't complete yet, and then commits more entries. Returns
/// the index of the last one.
async fn commit_during_snapshot(harness: &mut Harness) -> u64 {
    harness.start_all().await;
    let sink = &harness.null_sink;
    sink.is_failing.store(true, Ordering::Relaxed);
    sink.flushes.store(0, Ordering::Relaxed);

    let cluster = harness.member(1).cluster.clone();
    tokio::spawn(async move { cluster.snapshot().await });
    wait_until("the snapshot to start", || {
        (sink.flushes.load(Ordering::Relaxed) > 0).then_some(())
    })
    .await;

    let mut agent = Agent::connect(harness, 1, "web-1").await.unwrap();
    for number in 1..=ALERTS_DURING_SNAPSHOT {
        assert_eq!(agent.send(number, &["a"]).await, BatchResponse::Ack(number));
    }
    harness.member(1).cluster.status().applied_index.unwrap()
}

/// Lets the snapshot complete once the scheduler, which polls every second, has had its turn.
async fn complete_snapshot_later(harness: &Harness) {
    tokio::time::sleep(Duration::from_secs(3)).await;
    harness.null_sink.is_failing.store(false, Ordering::Relaxed);
}

#[test]
fn request_during_a_snapshot_gets_a_newer_one() {
    run(async {
        let mut harness = Harness::new(1);
        let applied = commit_during_snapshot(&mut harness).await;

        let request = harness.member(1).cluster.snapshot();
        let (snapshot_index, ()) = tokio::join!(request, complete_snapshot_later(&harness));

        assert!(snapshot_index.unwrap() >= applied);
    });
}

#[test]
fn log_is_purged_if_a_snapshot_was_due_during_a_requested_one() {
    run(async {
        let triggers = SnapshotTriggers {
            entries: ALERTS_DURING_SNAPSHOT / 2,
            bytes: u64::MAX,
            bytes_kept: 0,
        };
        let mut harness = Harness::new(1).with_triggers(triggers);
        commit_during_snapshot(&mut harness).await;

        complete_snapshot_later(&harness).await;

        wait_until("the log to be purged", || {
            let status = harness.member(1).cluster.status();
            status
                .purged_index
                .filter(|index| *index >= ALERTS_DURING_SNAPSHOT / 2)
        })
        .await;
    });
}
