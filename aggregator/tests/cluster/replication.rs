//! Replication between whole nodes, as agents and peers observe it.

use std::time::Duration;

use tiercel_aggregator::ingest::{MemorySpool, Parser};
use tiercel_api::StoreAlerts as _;
use tiercel_proto::v1;
use tiercel_proto::v1::raft_client::RaftClient;
use tiercel_raft::{Leadership, ProposeError, SnapshotTriggers};
use tiercel_state::{Command, Route, Sender, State, UnixMillis};
use tiercel_tls::{ClientTls, Role};

use crate::agent::{self, Agent, Answer};
use crate::bench::{Bench, encode, files, run, wait_until};

#[test]
fn alerts_sent_to_any_node_are_counted_once_and_survive_the_leader() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;

        // `send` takes the first sequence and the rule of each alert, and `Ack` has the last stored
        // sequence. One agent at each node sends three alerts, two of them twice.
        for id in bench.ids() {
            let name = format!("web-{id}");
            let mut agent = Agent::connect(&bench, id, &name).await.unwrap();
            assert_eq!(
                agent.send(1, &["shell", "read"]).await,
                Answer::Ack(2),
                "through node {id}"
            );
            assert_eq!(
                agent.send(1, &["shell", "read", "write"]).await,
                Answer::Ack(3),
                "with a repeat"
            );
        }

        // After the leader fails, web-1 repeats its third alert and adds a fourth.
        bench.kill(leader);
        let next = bench.leader().await;
        let mut agent = Agent::connect(&bench, next, "web-1").await.unwrap();
        let answer = agent.send(3, &["write", "exec"]).await;
        assert_eq!(
            answer,
            Answer::Ack(4),
            "what was acknowledged is known to the next leader"
        );

        // That makes 3 * 3 + 1 accepted alerts, and 3 * 2 + 1 repeated ones. An imbalance of 0
        // means that the counters of the state add up.
        let follower = bench
            .ids()
            .into_iter()
            .find(|id| *id != leader && *id != next)
            .unwrap();
        bench.agreed_state().await;
        for id in [next, follower] {
            let counters = bench.node(id).cluster.counters();
            assert_eq!(
                (counters.accepted, counters.retransmitted),
                (10, 7),
                "on node {id}"
            );
            assert_eq!(bench.node(id).cluster.read(State::imbalance), 0);
        }
    });
}

/// Alerts that do not come from an agent, such as those of the HTTP input, wait in a `MemorySpool`
/// of the node. Its `store` returns once the cluster has stored them. Every call must succeed
/// across two changes of the leader, and no alert may be counted twice.
#[test]
fn alerts_without_a_spool_wait_for_the_next_leader_and_are_counted_once() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;

        // `alert` makes a validated alert of this rule. Its route does not matter here.
        let parser = Parser::new(Route::root("hook".into(), Vec::new()));
        let alert = |rule: &str| {
            parser
                .validate(&agent::alert(rule), Sender::cluster())
                .unwrap()
        };
        let first_leader = bench.leader().await;
        let follower = bench
            .ids()
            .into_iter()
            .find(|id| *id != first_leader)
            .unwrap();

        // The leader and a follower each store 200 requests of one to three alerts, 399 alerts in
        // all. Meanwhile the leader resigns.
        let spools =
            [first_leader, follower].map(|id| MemorySpool::start(bench.node(id).submitter.clone()));
        let mut requests = Vec::new();
        for number in 0..200 {
            for spool in spools.clone() {
                let alerts = vec![alert(&format!("rule {number}")); 1 + number % 3];
                requests.push(tokio::spawn(async move { spool.store(alerts).await }));
            }
            if number == 50 {
                let leader = bench.node(first_leader).cluster.clone();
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

        // A follower stores 100 more alerts. Meanwhile the new leader is killed.
        let second_leader = bench.leader().await;
        let survivor = bench
            .ids()
            .into_iter()
            .find(|id| *id != second_leader)
            .unwrap();
        let spool = MemorySpool::start(bench.node(survivor).submitter.clone());
        for number in 0..100 {
            let (spool, alert) = (spool.clone(), alert("shell"));
            requests.push(tokio::spawn(async move { spool.store(vec![alert]).await }));
            if number == 50 {
                bench.kill(second_leader);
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

        // Nothing waits any more, and the cluster has counted each alert of both phases once.
        assert_eq!(spool.pending_bytes(), 0);
        bench.agreed_state().await;
        assert_eq!(
            bench.node(survivor).cluster.counters().accepted,
            2 * 399 + 100
        );
    });
}

#[test]
fn node_that_comes_back_catches_up_from_its_disk_and_the_log() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let away = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, Answer::Ack(1));
        bench.stop(away).await;
        assert_eq!(agent.send(2, &["b", "c"]).await, Answer::Ack(3));
        bench.start(away).await;
        bench.agreed_state().await;
        assert_eq!(bench.node(away).cluster.counters().accepted, 3);
    });
}

#[test]
fn node_that_was_away_too_long_gets_a_snapshot() {
    run(async {
        // Nodes take a snapshot after 10 log entries, and keep no log behind it.
        let triggers = SnapshotTriggers {
            entries: 10,
            bytes: u64::MAX,
            bytes_kept: 0,
        };
        let mut bench = Bench::new(3).with_triggers(triggers);
        bench.start_all().await;
        let leader = bench.leader().await;
        let away = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        bench.stop(away).await;

        // While the follower is off, an agent sends 30 alerts one by one. The leader takes a
        // snapshot and purges the entries that the follower lacks.
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        for number in 1..=30 {
            assert_eq!(agent.send(number, &["a"]).await, Answer::Ack(number));
        }
        wait_until("a snapshot and a purge", || {
            bench
                .node(leader)
                .cluster
                .status()
                .purged_index
                .filter(|purged| *purged > 10)
        })
        .await;

        // The follower can catch up only through the snapshot. It then knows all alerts, and its
        // folder has the snapshot and no other file.
        bench.start(away).await;
        bench.agreed_state().await;
        assert_eq!(bench.node(away).cluster.counters().accepted, 30);
        let snapshots = files(&bench.snapshots(away));
        assert_eq!(snapshots.len(), 1, "{snapshots:?}");
        assert!(snapshots[0].ends_with(".snapshot"), "{snapshots:?}");
    });
}

/// The only node, whose ID is 1, must rebuild its state byte for byte from its snapshot and its
/// log. `send` takes the first sequence and the rule of each alert, and `Ack` has the last stored
/// sequence.
#[test]
fn single_node_is_the_same_after_a_restart() {
    run(async {
        let mut bench = Bench::new(1).with_triggers(SnapshotTriggers {
            entries: 8,
            bytes: u64::MAX,
            bytes_kept: 0,
        });
        bench.start_all().await;

        // A snapshot is taken after 8 log entries. So part of the state is in a snapshot, and the
        // last alert is only in the log. `agreed_state` returns the encoded state.
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        for number in 1..=12 {
            assert_eq!(agent.send(number, &["a"]).await, Answer::Ack(number));
        }
        wait_until("a snapshot", || {
            bench.node(1).cluster.status().snapshot_index
        })
        .await;
        assert_eq!(agent.send(13, &["b"]).await, Answer::Ack(13));
        let before = bench.agreed_state().await;
        let cluster_id = bench.node(1).cluster.status().cluster_id;

        bench.stop(1).await;
        bench.start(1).await;
        bench.leader().await;
        assert_eq!(bench.node(1).cluster.status().cluster_id, cluster_id);
        wait_until("the state to be rebuilt", || {
            (bench.node(1).cluster.read(encode) == before).then_some(())
        })
        .await;

        // The node still knows sequence 13, so it counts only `c` as new.
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(13, &["b", "c"]).await, Answer::Ack(14));
        assert_eq!(bench.node(1).cluster.counters().accepted, 14);
    });
}

/// Both followers are killed. Once the leader has noticed that, so that `leads` fails, it must
/// accept neither its own commands nor the alerts of an agent.
#[test]
fn leader_without_a_quorum_takes_nothing_in() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        for id in bench.ids().into_iter().filter(|id| *id != leader) {
            bench.kill(id);
        }
        wait_until("the leader to notice", || {
            bench.node(leader).cluster.leads().err()
        })
        .await;

        // The node rejects its own proposals; any command would do. The error depends on whether it
        // has already stepped down.
        let tick = Command::Tick { at: UnixMillis(0) };
        let error = bench.node(leader).cluster.propose(tick).await.unwrap_err();
        assert!(
            matches!(
                error,
                ProposeError::NoQuorum { .. } | ProposeError::NotLeader { .. }
            ),
            "{error:?}"
        );
        wait_until("the status without a leader", || {
            bench
                .node(leader)
                .cluster
                .status()
                .leader
                .is_none()
                .then_some(())
        })
        .await;

        // An agent is told to retry. `expected: 0` means that the retry is not due to a gap in its
        // sequence numbers.
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        let answer = agent.send(1, &["shell"]).await;
        assert!(
            matches!(answer, Answer::Retry { expected: 0, .. }),
            "{answer:?}"
        );
    });
}

#[test]
fn gap_and_foreign_spool_are_answered_with_what_to_do() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, Answer::Ack(1));
        let answer = agent.send(4, &["d"]).await;
        assert!(
            matches!(&answer, Answer::Retry { expected: 2, .. }),
            "{answer:?}"
        );
        // Batches in flight are acked in order.
        for number in 2..=40 {
            agent.submit(number, &["x"]).await;
        }
        for number in 2..=40 {
            assert_eq!(agent.answer().await, Answer::Ack(number));
        }
    });
}

/// Invalid and skipped alerts must be acked like others. Otherwise the agent would send them for
/// ever, and the later alerts of their lane would wait behind them.
#[test]
fn item_that_is_no_alert_does_not_wedge_the_lane() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();

        // An invalid alert without a rule and five skipped alerts use up sequences 1 to 6. A
        // skipped range stands for alerts that the agent has dropped. The batch begins at sequence
        // 1.
        let nameless = v1::Alert {
            priority: 4,
            ..v1::Alert::default()
        };
        let skip = v1::SkippedRange {
            count: 5,
            reason: "spool full".to_owned(),
            ..v1::SkippedRange::default()
        };
        let items = [
            v1::item::Kind::Alert(nameless),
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
        assert_eq!(agent.answer().await, Answer::Ack(6));
        let counters = bench.node(1).cluster.counters();
        assert_eq!(
            (
                counters.invalid,
                counters.dropped_total(),
                counters.accepted
            ),
            (1, 5, 0)
        );

        // Sequences start at 1, and a batch with an invalid sequence ends the stream.
        agent.submit_items(0, Vec::new()).await;
        let end = agent.try_answer().await.unwrap_err();
        assert_eq!(end, "failed to read batch: invalid sequence 0");
    });
}

/// The Raft port accepts the certificate of an aggregator, but not that of an agent. The agent may
/// be rejected either in the TLS handshake or at its request.
#[test]
fn each_door_opens_only_for_its_role() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;

        // Both clients send an empty vote to the Raft port. `InvalidArgument` shows that a client
        // got past the check of its role, which the agent must not.
        let agent = ClientTls::new(&bench.credentials(Role::Agent, "web-1"));
        let vote = v1::RaftRequest {
            body: Vec::new().into(),
        };
        let rejected = match agent.connect(bench.raft_address(1), None).await {
            Ok(channel) => RaftClient::new(channel)
                .vote(vote)
                .await
                .is_err_and(|status| status.code() != tonic::Code::InvalidArgument),
            Err(_) => true,
        };
        assert!(rejected, "an agent was accepted on the Raft port");

        // The same empty vote from an aggregator gets as far as being decoded.
        let peer = ClientTls::new(&bench.credentials(Role::Aggregator, "aggregator-1"));
        let channel = peer.connect(bench.raft_address(1), None).await.unwrap();
        let status = RaftClient::new(channel)
            .vote(v1::RaftRequest {
                body: Vec::new().into(),
            })
            .await
            .unwrap_err();
        assert_eq!(
            status.code(),
            tonic::Code::InvalidArgument,
            "the member is accepted, its message is invalid"
        );
    });
}

#[test]
fn stopped_node_answers_what_it_took_and_hands_leadership_on() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();

        // The agent sends sequences 1 to 20 without waiting for responses, and the leader shuts
        // down meanwhile. The agent then reads the acks that it has got, and keeps the last
        // sequence, which is the number of acked alerts.
        for number in 1..=20 {
            agent.submit(number, &["x"]).await;
        }
        wait_until("something to be taken", || {
            (bench.node(leader).cluster.counters().accepted > 0).then_some(())
        })
        .await;
        bench.stop(leader).await;
        let mut acknowledged = 0;
        while let Ok(Answer::Ack(sequence)) = agent.try_answer().await {
            acknowledged = sequence;
        }

        // The next leader has every alert that was acknowledged.
        let next = bench.leader().await;
        assert_ne!(next, leader);
        let accepted = wait_until("the next leader to apply", || {
            Some(bench.node(next).cluster.counters().accepted)
                .filter(|accepted| *accepted >= acknowledged)
        })
        .await;
        assert!(acknowledged > 0 && acknowledged <= accepted);

        // The next leader leads in a later term than the first, whose term was at least 1.
        let next_term = wait_until("the others to follow", || {
            match bench.node(next).leadership() {
                Leadership::Here { term } => Some(term),
                Leadership::Elsewhere { .. } | Leadership::Nowhere => None,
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

/// Counts the connections of this process to an address, including those closed recently.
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
fn questions_to_the_quorum_do_not_need_a_handshake_each() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let follower = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let before = connections_to(bench.raft_address(follower));
        for _ in 0..100 {
            bench.node(leader).cluster.catch_up().await.unwrap();
        }
        let made = connections_to(bench.raft_address(follower)).saturating_sub(before);
        assert!(made < 20, "{made} connections for 100 questions");
    });
}
