//! The lifecycle of a cluster, from the first node to recovery: no acked alert may be missing at
//! the end.

use std::time::Duration;

use tiercel_raft::{Failure, Operation};
use tiercel_state::{NotificationId, State, UserAction};

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, ada, run, wait_until};
use crate::receiver::Receiver;

/// A cluster goes through its whole life cycle, and must keep the four alerts that agents send
/// along the way. `send` takes the first sequence and the rule of each alert, and `Ack` has the
/// last stored sequence. The first argument of `add` and `operate` is the member that gets the
/// request.
#[test]
fn cluster_grows_shrinks_is_destroyed_and_restored_and_changes_its_certificates() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let mut agent = Agent::connect(&bench, 2, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["a", "b"]).await,
            Answer::Ack(2),
            "three nodes from nothing"
        );

        // Through member 2, add a fourth voter and remove the first.
        let fourth = bench.add(2).await;
        bench
            .operate(
                2,
                Operation::Promote {
                    node: fourth,
                    force: false,
                },
            )
            .await;
        bench
            .operate(
                2,
                Operation::Remove {
                    node: 1,
                    force: false,
                },
            )
            .await;
        assert!(
            matches!(bench.node(1).cluster.failed().await, Failure::Removed(_)),
            "the first one learns of it"
        );
        bench.kill(1);
        bench.settle().await;
        assert_eq!(
            agent.send(3, &["c"]).await,
            Answer::Ack(3),
            "with the fourth, without the first"
        );

        // Stop all members, and restore a backup as a new cluster of one. It has the three alerts.
        // Their three notifications were never delivered, and are now dead letters.
        bench.node(fourth).cluster.catch_up().await.unwrap();
        let backup = bench.node(fourth).cluster.backup().await.unwrap();
        let old_cluster = bench.node(fourth).cluster.status().cluster_id;
        for id in [2, 3, fourth] {
            bench.stop(id).await;
        }
        bench.restore(fourth, &backup).await;
        bench.start(fourth).await;
        bench.leader().await;
        let restored = &bench.node(fourth).cluster;
        assert_ne!(restored.status().cluster_id, old_cluster, "another cluster");
        assert_eq!(
            (
                restored.counters().accepted,
                restored.read(State::dead_letters_len)
            ),
            (3, 3)
        );

        // Grow to three voters again.
        let fifth = bench.add(fourth).await;
        bench
            .operate(
                fourth,
                Operation::Promote {
                    node: fifth,
                    force: false,
                },
            )
            .await;
        let sixth = bench.add(fourth).await;
        bench
            .operate(
                fourth,
                Operation::Promote {
                    node: sixth,
                    force: false,
                },
            )
            .await;

        // Change the CA, and restart one member.
        bench.rotate_certificates();
        bench.stop(fifth).await;
        bench.start(fifth).await;
        bench.settle().await;

        // The agent and the node both present certificates of the new CA.
        let mut agent = Agent::connect(&bench, fifth, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["d"]).await, Answer::Ack(1));
        bench.agreed_state().await;

        // An imbalance of 0 means that the counters of the state add up.
        for id in [fourth, fifth, sixth] {
            let cluster = &bench.node(id).cluster;
            assert_eq!(
                cluster.counters().accepted,
                4,
                "every acknowledged alert is known to node {id}"
            );
            assert_eq!(cluster.read(State::imbalance), 0);
        }
    });
}

/// A notification that was pending in a backup may have been delivered since. So a restore
/// dead-letters it, and marks it as a possible duplicate once it is resent.
#[test]
fn what_was_owed_when_the_backup_was_made_is_not_sent_until_somebody_says_so() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;

        // An agent sends an alert of the rule `old` to the only node, whose ID is 1. The node has
        // no receiver yet, so the notification is still pending in the backup.
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["old"]).await, Answer::Ack(1));
        let backup = bench.node(1).cluster.backup().await.unwrap();
        bench.stop(1).await;
        bench.restore(1, &backup).await;

        // The restored cluster has a receiver that accepts everything. It sends the notification
        // about `new`, but not the old one.
        let receiver = Receiver::new([]);
        bench.start_with(1, receiver.receivers()).await;
        bench.leader().await;
        let mut agent = Agent::connect(&bench, 1, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["new"]).await, Answer::Ack(1));
        wait_until("the new one", || receiver.seen().first().cloned()).await;
        assert_eq!(bench.node(1).cluster.read(State::dead_letters_len), 1);

        // An operator resends the dead letter.
        let resend = UserAction::Resend {
            ids: vec![NotificationId(1)],
        };
        let applied = bench.node(1).cluster.apply_user_action(ada(), resend).await;
        applied.unwrap().unwrap();
        wait_until("the old one", || receiver.seen().get(1).cloned()).await;
        let marks: Vec<_> = receiver
            .seen()
            .iter()
            .map(|seen| seen.possible_duplicate)
            .collect();
        assert_eq!(
            marks,
            [false, true],
            "the old one says that it may be a repeat"
        );
    });
}

/// A cluster stores two alerts and stops, and one of its nodes is recovered as a new cluster.
/// `send` takes the first sequence and the rule of each alert, and `Ack` has the last stored
/// sequence.
#[test]
fn recovered_cluster_rejects_previous_members() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, Answer::Ack(2));
        bench.agreed_state().await;
        for id in [1, 2, 3] {
            bench.stop(id).await;
        }

        // Node 1 alone becomes a new cluster, which keeps both alerts.
        bench.recover(1).await;
        bench.start(1).await;
        bench.leader().await;
        assert_eq!(bench.node(1).cluster.counters().accepted, 2);

        // The other two were a quorum of the previous cluster, and must not continue it. They stop
        // by themselves, and `failed` returns the reason.
        for id in [2, 3] {
            bench.start(id).await;
        }
        for id in [2, 3] {
            let failure = bench.node(id).cluster.failed().await;
            assert!(
                matches!(&failure, Failure::Removed(reason) if reason.contains("was restored or recovered without")),
                "{failure:?}"
            );
            assert!(
                bench.node(id).cluster.leads().is_err(),
                "node {id} leads nobody"
            );
        }

        // The agent continues with its next sequence.
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(3, &["c"]).await, Answer::Ack(3));
    });
}

#[test]
fn cluster_that_may_have_a_quorum_is_not_recovered() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        bench.stop(1).await;
        let error = recovery_error(&bench, "still has a quorum with this node").await;
        assert!(
            error.contains("node 2 (aggregator-2 at ") && error.contains("node 3 ("),
            "{error}"
        );
        for id in [2, 3] {
            bench.stop(id).await;
        }
        let error = recovery_error(&bench, "continue as a second").await;
        assert!(error.ends_with("--lost-members 2,3"), "{error}");
        bench.start_all().await;
    });
}

/// Retries the recovery of node 1 until it fails with `reason`, and returns the error. Earlier
/// attempts can fail because a task of the stopped node still locks the folder.
async fn recovery_error(bench: &Bench, reason: &str) -> String {
    let mut error = String::new();
    for _ in 0..400 {
        error = bench
            .try_recover(1, &[], false)
            .await
            .unwrap_err()
            .to_string();
        if error.contains(reason) {
            return error;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{error}");
}

/// A single node, whose ID is 1, loses its log and is recovered. `send` takes the first sequence
/// and the rule of each alert, and `Ack` has the last stored sequence.
#[test]
fn node_without_its_log_continues_from_the_snapshot_only_on_request() {
    run(async {
        let mut bench = Bench::new(1);
        bench.start_all().await;

        // The snapshot has `a` and `b`. `c` is only in the log, which is then deleted.
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, Answer::Ack(2));
        bench.node(1).cluster.snapshot().await.unwrap();
        assert_eq!(agent.send(3, &["c"]).await, Answer::Ack(3));
        bench.stop(1).await;
        std::fs::remove_file(bench.snapshots(1).with_file_name("log.redb")).unwrap();

        // Recovery fails unless the operator confirms that the log is lost. `try_recover` takes the
        // node, the other members that are confirmed as lost, and that confirmation.
        let is_log_lost = true;
        let error = bench
            .try_recover(1, &[], !is_log_lost)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("log.redb is missing or empty"), "{error}");

        // With the certificate of aggregator-9, the recovering node is not the member aggregator-1,
        // although it uses its ID. Member 1 then counts as another voter, and the error asks the
        // operator to confirm that it is lost.
        let error = bench
            .try_recover_as("aggregator-9", 1, &[], is_log_lost)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.ends_with("--lost-members 1"), "{error}");

        // The recovered node lacks `c`. So it does not ack sequence 4, and asks the agent for
        // sequence 3.
        bench.try_recover(1, &[], is_log_lost).await.unwrap();
        bench.start(1).await;
        bench.leader().await;
        assert_eq!(bench.node(1).cluster.counters().accepted, 2);
        let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        let answer = agent.send(4, &["d"]).await;
        assert!(
            matches!(answer, Answer::Retry { expected: 3, .. }),
            "the agent must report what is missing: {answer:?}"
        );
    });
}

/// After a recovery, the other old members can still form a quorum unless the operator keeps them
/// off. So agents must be able to tell the old cluster from the recovered one. `send` takes the
/// first sequence and the rule of each alert, and `Ack` has the last stored sequence.
#[test]
fn previous_quorum_runs_until_it_meets_the_recovered_cluster() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        for id in [1, 2, 3] {
            bench.stop(id).await;
        }

        // Node 1 is recovered as a new cluster, but stays off. Nodes 2 and 3 continue the old one.
        bench.recover(1).await;
        for id in [2, 3] {
            bench.start(id).await;
        }
        let leader = bench.leader().await;
        let mut old_agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(
            old_agent.send(1, &["a"]).await,
            Answer::Ack(1),
            "it takes what the new cluster never sees"
        );

        // The old members stop as soon as they meet the new cluster. `failed` returns the reason.
        bench.start(1).await;
        for id in [2, 3] {
            let failure = bench.node(id).cluster.failed().await;
            assert!(
                matches!(&failure, Failure::Removed(reason) if reason.contains("was restored or recovered without"))
            );
        }

        wait_until("node 1 to lead", || bench.node(1).cluster.leads().ok()).await;

        // In the list of members that each agent receives, the new cluster names the old one as its
        // ancestor. It never saw sequence 1 of web-1, so it asks for that before it accepts
        // sequence 2.
        let mut agent = Agent::connect(&bench, 1, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["b"]).await, Answer::Ack(1));
        assert_eq!(agent.members.ancestors, [old_agent.members.cluster_id]);
        let mut old_agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
        let answer = old_agent.send(2, &["c"]).await;
        assert!(
            matches!(answer, Answer::Retry { expected: 1, .. }),
            "the agent must report what is missing: {answer:?}"
        );
    });
}
