//! Tests for restoring a cluster from a backup and recovering it from a surviving member's data.

use std::time::Duration;

use tiercel_raft::{Failure, Operation, SnapshotTriggers};
use tiercel_state::{NotificationId, State, UserAction};

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, ada, run, wait_until};
use crate::receiver::Receiver;

#[test]
fn alerts_survive_resize_restore_and_ca_rotation() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let mut agent = Agent::connect(&harness, 2, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["a", "b"]).await,
            BatchResponse::Ack(2),
            "after bootstrap"
        );

        // Add a fourth voter and remove member 1. The requests go through member 2.
        let fourth = harness.add(2).await;
        harness
            .operate(
                2,
                Operation::Promote {
                    member_id: fourth,
                    force: false,
                },
            )
            .await;
        harness
            .operate(
                2,
                Operation::Remove {
                    member_id: 1,
                    force: false,
                },
            )
            .await;
        assert!(
            matches!(
                harness.member(1).cluster.failed().await,
                Failure::Removed(_)
            ),
            "member 1 should detect its removal"
        );
        harness.kill(1);
        harness.settle().await;
        assert_eq!(
            agent.send(3, &["c"]).await,
            BatchResponse::Ack(3),
            "after the membership change"
        );

        // Stop all members and restore a backup as a new single-member cluster. The three alerts
        // survive, and their undelivered notifications are dead-lettered.
        harness.member(fourth).cluster.catch_up().await.unwrap();
        let backup = harness.member(fourth).cluster.backup().await.unwrap();
        let old_cluster = harness.member(fourth).cluster.status().cluster_id;
        for id in [2, 3, fourth] {
            harness.stop(id).await;
        }
        harness.restore(fourth, &backup).await;
        harness.start(fourth).await;
        harness.leader().await;
        let restored = &harness.member(fourth).cluster;
        assert_ne!(
            restored.status().cluster_id,
            old_cluster,
            "the cluster ID should change"
        );
        assert_eq!(
            (
                restored.counters().accepted,
                restored.read(State::dead_letter_count)
            ),
            (3, 3)
        );

        // Grow to three voters again.
        let fifth = harness.add(fourth).await;
        harness
            .operate(
                fourth,
                Operation::Promote {
                    member_id: fifth,
                    force: false,
                },
            )
            .await;
        let sixth = harness.add(fourth).await;
        harness
            .operate(
                fourth,
                Operation::Promote {
                    member_id: sixth,
                    force: false,
                },
            )
            .await;

        // Rotate the CA and restart one member.
        harness.rotate_certificates();
        harness.stop(fifth).await;
        harness.start(fifth).await;
        harness.settle().await;

        // The agent and the member both present certificates from the new CA.
        let mut agent = Agent::connect(&harness, fifth, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["d"]).await, BatchResponse::Ack(1));
        harness.converged_state().await;

        for id in [fourth, fifth, sixth] {
            let cluster = &harness.member(id).cluster;
            assert_eq!(
                cluster.counters().accepted,
                4,
                "member {id} should have every acked alert"
            );
            assert_eq!(cluster.read(State::imbalance), 0);
        }
    });
}

/// A notification that was pending at backup time may have been delivered since, so a restore
/// dead-letters it. If an operator resends the notification, it is marked as a possible duplicate.
#[test]
fn restore_dead_letters_pending_notifications() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;

        // There is no receiver yet, so the notification for `old` is still pending in the backup.
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["old"]).await, BatchResponse::Ack(1));
        let backup = harness.member(1).cluster.backup().await.unwrap();
        harness.stop(1).await;
        harness.restore(1, &backup).await;

        // The restored cluster has a working receiver, but sends only the notification for `new`.
        let receiver = Receiver::new([]);
        harness.start_with(1, receiver.receivers()).await;
        harness.leader().await;
        let mut agent = Agent::connect(&harness, 1, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["new"]).await, BatchResponse::Ack(1));
        wait_until("the new notification", || {
            receiver.received().first().cloned()
        })
        .await;
        assert_eq!(harness.member(1).cluster.read(State::dead_letter_count), 1);

        // An operator resends the dead letter.
        let resend = UserAction::ResendDeadLetters {
            ids: vec![NotificationId(1)],
        };
        let result = harness
            .member(1)
            .cluster
            .apply_user_action(ada(), resend)
            .await;
        result.unwrap().unwrap();
        wait_until("the old notification", || {
            receiver.received().get(1).cloned()
        })
        .await;
        let duplicate_flags: Vec<_> = receiver
            .received()
            .iter()
            .map(|notification| notification.possible_duplicate)
            .collect();
        assert_eq!(
            duplicate_flags,
            [false, true],
            "the resent notification should be marked as a possible duplicate"
        );
    });
}

#[test]
fn recovered_cluster_rejects_previous_members() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, BatchResponse::Ack(2));
        harness.converged_state().await;
        for id in [1, 2, 3] {
            harness.stop(id).await;
        }

        // Member 1 becomes a new single-member cluster and keeps both alerts.
        harness.recover(1).await;
        harness.start(1).await;
        harness.leader().await;
        assert_eq!(harness.member(1).cluster.counters().accepted, 2);

        // The other two members could form a quorum of the old cluster, so they must shut
        // themselves down.
        for id in [2, 3] {
            harness.start(id).await;
        }
        for id in [2, 3] {
            let failure = harness.member(id).cluster.failed().await;
            assert!(
                matches!(&failure, Failure::Removed(reason) if reason.contains("was restored or recovered without")),
                "{failure:?}"
            );
            assert!(
                harness.member(id).cluster.ensure_leader().is_err(),
                "member {id} should not be the leader"
            );
        }

        // The agent resumes at its next sequence number.
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(3, &["c"]).await, BatchResponse::Ack(3));
    });
}

#[test]
fn rejects_recovery_if_quorum_may_exist() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        harness.stop(1).await;
        let error = recovery_error(&harness, "still has a quorum with this member").await;
        assert!(
            error.contains("member 2 (aggregator-2 at ") && error.contains("member 3 ("),
            "{error}"
        );
        for id in [2, 3] {
            harness.stop(id).await;
        }
        let error = recovery_error(&harness, "keep operating as a second").await;
        assert!(error.ends_with("--lost-members 2,3"), "{error}");
        harness.start_all().await;
    });
}

/// Tries to recover member 1 until the error contains `reason`, and returns that error. Earlier
/// attempts can fail because one of the stopped member's tasks still holds the directory lock.
async fn recovery_error(harness: &Harness, reason: &str) -> String {
    let mut error = String::new();
    for _ in 0..400 {
        error = harness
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

#[test]
fn recovery_without_log_requires_confirmation() {
    run(async {
        let mut harness = Harness::new(1);
        harness.start_all().await;

        // The snapshot has `a` and `b`. `c` is only in the log, which is then deleted.
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, BatchResponse::Ack(2));
        harness.member(1).cluster.snapshot().await.unwrap();
        assert_eq!(agent.send(3, &["c"]).await, BatchResponse::Ack(3));
        harness.stop(1).await;
        std::fs::remove_file(harness.snapshot_dir(1).with_file_name("log.redb")).unwrap();

        // Recovery fails unless the operator confirms that the log is lost.
        let is_log_lost = true;
        let error = harness
            .try_recover(1, &[], !is_log_lost)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("log.redb is missing or empty"), "{error}");

        // With aggregator-9's certificate, the recovering aggregator isn't member 1, even though it
        // uses that ID. Member 1 is treated as another voter, so the operator must confirm that it
        // is lost.
        let error = harness
            .try_recover_as("aggregator-9", 1, &[], is_log_lost)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.ends_with("--lost-members 1"), "{error}");

        // The recovered member is missing `c`, so it requests alert 3 instead of acking alert 4.
        harness.try_recover(1, &[], is_log_lost).await.unwrap();
        harness.start(1).await;
        harness.leader().await;
        assert_eq!(harness.member(1).cluster.counters().accepted, 2);
        let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        let response = agent.send(4, &["d"]).await;
        assert!(
            matches!(response, BatchResponse::Retry { expected: 3, .. }),
            "expected a request for the missing alerts: {response:?}"
        );
    });
}

/// After a recovery, the remaining old members can still form a quorum unless the operator keeps
/// them offline. Agents must be able to distinguish the old cluster from the recovered one.
#[test]
fn old_quorum_stops_on_contact_with_recovered_cluster() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        for id in [1, 2, 3] {
            harness.stop(id).await;
        }

        // Member 1 is recovered as a new cluster but isn't started. Members 2 and 3 keep running
        // the old cluster.
        harness.recover(1).await;
        for id in [2, 3] {
            harness.start(id).await;
        }
        let leader = harness.leader().await;
        let mut old_agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(
            old_agent.send(1, &["a"]).await,
            BatchResponse::Ack(1),
            "the old cluster should still accept alerts"
        );

        // The old members shut down as soon as they make contact with the new cluster.
        harness.start(1).await;
        for id in [2, 3] {
            let failure = harness.member(id).cluster.failed().await;
            assert!(
                matches!(&failure, Failure::Removed(reason) if reason.contains("was restored or recovered without"))
            );
        }

        wait_until("member 1 to become the leader", || {
            harness.member(1).cluster.ensure_leader().ok()
        })
        .await;

        // The member list sent to agents names the old cluster as an ancestor of the new one. The
        // new cluster never saw web-1's first alert, so it requests that alert before accepting the
        // second.
        let mut agent = Agent::connect(&harness, 1, "web-2").await.unwrap();
        assert_eq!(agent.send(1, &["b"]).await, BatchResponse::Ack(1));
        assert_eq!(agent.members.ancestors, [old_agent.members.cluster_id]);
        let mut old_agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
        let response = old_agent.send(2, &["c"]).await;
        assert!(
            matches!(response, BatchResponse::Retry { expected: 1, .. }),
            "expected a request for the missing alerts: {response:?}"
        );
    });
}

/// The new leader has purged its log, so it tries to overwrite the survivor with a snapshot.
#[test]
fn member_keeps_committed_entries_that_the_others_lost() {
    run(async {
        let mut harness = Harness::new(3).with_triggers(SnapshotTriggers {
            entries: 5,
            bytes: u64::MAX,
            bytes_kept: 0,
        });
        harness.start_all().await;
        let survivor = harness.settle().await;
        let reverted = survivor % 3 + 1;
        let absent = reverted % 3 + 1;

        let data = harness.data_dir(reverted);
        let copy = data.with_extension("copy");
        harness.stop(reverted).await;
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.arg("-a")
                .args([&data, &copy])
                .status()
                .unwrap()
                .success()
        );
        harness.start(reverted).await;
        harness.settle().await;

        // Two members store the alerts, and then one of them is reverted.
        harness.stop(absent).await;
        harness.settle().await;
        let mut agent = Agent::connect(&harness, survivor, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, BatchResponse::Ack(2));
        harness.converged_state().await;
        let committed = harness.member(survivor).cluster.status().applied_index;
        drop(agent);
        harness.stop(survivor).await;
        harness.stop(reverted).await;
        harness.wipe(reverted).await;
        std::fs::rename(copy, data).unwrap();

        // The others move on, far beyond the end of the survivor's log.
        harness.start(reverted).await;
        harness.start(absent).await;
        let leader = harness.member(harness.settle().await).cluster.clone();
        while leader.status().purged_index < committed.map(|index| index + 10) {
            let tick = tiercel_state::Command::Tick { at: leader.now() };
            leader.propose(tick).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        harness.start(survivor).await;
        let cluster = &harness.member(survivor).cluster;
        let Failure::Removed(reason) = cluster.failed().await else {
            panic!("a restart can't help")
        };
        assert!(
            reason.starts_with("the other members lack committed"),
            "{reason}"
        );
        assert_eq!(cluster.counters().accepted, 2);
        assert!(leader.check_health().await.warnings.contains(&reason));
    });
}

#[test]
fn reverted_leader_stops_after_all_members_restart() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        for id in harness.ids() {
            harness.stop(id).await;
        }
        for id in harness.ids() {
            let data = harness.data_dir(id);
            let mut cp = std::process::Command::new("cp");
            cp.arg("-a").arg(&data).arg(data.with_extension("copy"));
            assert!(cp.status().unwrap().success());
        }

        harness.start_all().await;
        let leader = harness.settle().await;
        for _ in 0..20 {
            let cluster = &harness.member(leader).cluster;
            let tick = tiercel_state::Command::Tick { at: cluster.now() };
            cluster.propose(tick).await.unwrap();
        }
        let applied = |id| harness.member(id).cluster.status().applied_index;
        let follower = leader % 3 + 1;
        wait_until("the follower to apply the entries", || {
            (applied(follower) >= applied(leader)).then_some(())
        })
        .await;
        for id in [follower, follower % 3 + 1, leader] {
            harness.stop(id).await;
        }

        let data = harness.data_dir(leader);
        harness.wipe(leader).await;
        std::fs::rename(data.with_extension("copy"), &data).unwrap();
        harness.start(follower).await;
        harness.start(leader).await;

        let failed = harness.member(leader).cluster.failed();
        let failure = tokio::time::timeout(Duration::from_secs(30), failed).await;
        assert!(
            matches!(&failure, Ok(Failure::Removed(reason)) if reason.contains("its log ends at")),
            "{failure:?}"
        );
    });
}
