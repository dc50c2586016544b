//! Tests for membership changes, including failures during a change.

use std::collections::BTreeSet;

use tiercel_raft::{Failure, MemberId, Operation, OperationError};

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, ada, run};

fn voters(harness: &Harness, member_id: MemberId) -> BTreeSet<MemberId> {
    let members = harness.member(member_id).cluster.status().members;
    members
        .iter()
        .filter(|member| member.is_voter)
        .map(|member| member.member_id)
        .collect()
}

#[test]
fn replacing_leader_loses_no_alerts() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let follower = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&harness, follower, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, BatchResponse::Ack(2));

        let names: Vec<_> = harness
            .member(follower)
            .cluster
            .status()
            .members
            .into_iter()
            .map(|status| status.member.name)
            .collect();
        assert_eq!(names, ["aggregator-1", "aggregator-2", "aggregator-3"]);

        // A new member joins and replaces the leader as a voter. Both requests go through a
        // follower.
        let new = harness.add(follower).await;
        assert_eq!(
            voters(&harness, leader),
            [1, 2, 3].into(),
            "a new member should start as a learner"
        );
        let message = harness
            .operate(
                follower,
                Operation::Replace {
                    old: leader,
                    new,
                    force: false,
                },
            )
            .await;
        assert!(
            message.contains(&format!("member {new} replaced member {leader} as a voter")),
            "{message}"
        );
        let mut expected: BTreeSet<_> = [1, 2, 3, new].into();
        expected.remove(&leader);
        assert_eq!(voters(&harness, harness.leader().await), expected);

        // The old leader detects its removal. The agent keeps sending and receives the new member's
        // address.
        let failure = harness.member(leader).cluster.failed().await;
        assert!(
            matches!(&failure, Failure::Removed(reason) if reason.contains("was removed")),
            "{failure:?}"
        );
        harness.kill(leader);
        harness.settle().await;
        assert_eq!(agent.send(3, &["c"]).await, BatchResponse::Ack(3));
        agent.wait_for_member(harness.ingest_address(new)).await;
        harness.converged_state().await;
        assert_eq!(
            harness.member(new).cluster.counters().accepted,
            3,
            "the new member should have the earlier alerts"
        );

        // The audit log lists each step, newest first. The leader had to transfer leadership before
        // it could be replaced.
        let audit_log: Vec<_> = harness.member(new).cluster.read(|state| {
            state
                .audit_log()
                .map(|entry| entry.change.action.to_string())
                .collect()
        });
        assert_eq!(
            audit_log,
            [
                "replace member",
                "transfer leadership",
                "join",
                "add member"
            ]
        );
    });
}

/// A wiped member has lost its votes and log entries, so it must never count toward a quorum again.
#[test]
fn wiped_member_cannot_rejoin_with_same_id() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let wiped = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, BatchResponse::Ack(2));

        // A follower that restarts with an empty disk must shut itself down.
        harness.stop(wiped).await;
        harness.wipe(wiped).await;
        harness.start(wiped).await;
        let failure = harness.member(wiped).cluster.failed().await;
        assert!(
            matches!(&failure, Failure::Removed(reason) if reason.contains("lost its disk")),
            "{failure:?}"
        );
        assert_eq!(
            harness.member(wiped).cluster.status().last_log_index,
            None,
            "the wiped member should not accept log entries"
        );
        assert_eq!(
            agent.send(3, &["c"]).await,
            BatchResponse::Ack(3),
            "the cluster should remain available"
        );
    });
}

#[test]
fn rejects_change_that_would_lose_quorum() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let others: Vec<_> = harness
            .ids()
            .into_iter()
            .filter(|id| *id != leader)
            .collect();
        let (dead, healthy) = (others[0], others[1]);

        // Removing the healthy follower would leave only the leader and the dead follower as
        // voters, and a quorum would need both.
        harness.kill(dead);
        let remove = |member_id| Operation::Remove {
            member_id,
            force: false,
        };
        let error = harness
            .member(leader)
            .cluster
            .operate(&ada(), remove(healthy))
            .await
            .unwrap_err();
        let OperationError::Rejected { reason, .. } = error else {
            panic!("{error:?}")
        };
        let expected = "the change would need a quorum of 2 out of 2 voters, but only 1 responded";
        assert!(reason.starts_with(expected), "{reason}");

        // Removing the dead follower is safe.
        harness.operate(healthy, remove(dead)).await;
        assert_eq!(
            voters(&harness, leader),
            [leader, healthy].into(),
            "the dead follower should be removed"
        );
    });
}

#[test]
fn member_keeps_id_after_address_change() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let moving = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, BatchResponse::Ack(1));

        // A member cannot move to the leader's addresses.
        let (raft, ingest) = (
            harness.raft_address(leader).to_owned(),
            harness.ingest_address(leader).to_owned(),
        );
        let move_to_leader = Operation::ChangeAddresses {
            member_id: moving,
            raft,
            ingest,
            force: false,
        };
        let error = harness
            .member(leader)
            .cluster
            .operate(&ada(), move_to_leader)
            .await
            .unwrap_err();
        assert!(
            error.to_string().ends_with("already has this address"),
            "{error}"
        );

        // The cluster accepts new addresses for a stopped member, but warns that the member isn't
        // reachable there yet.
        harness.stop(moving).await;
        let (raft, ingest) = harness.assign_new_addresses(moving);
        let message = harness
            .operate(
                leader,
                Operation::ChangeAddresses {
                    member_id: moving,
                    raft,
                    ingest,
                    force: false,
                },
            )
            .await;
        assert!(
            message.ends_with("it is not responding there yet: start it with the new address"),
            "{message}"
        );
        assert_eq!(
            agent.send(2, &["b"]).await,
            BatchResponse::Ack(2),
            "the cluster should remain available"
        );

        // The member rejoins as the same voter, the agent receives the new address, and the change
        // is audited.
        harness.start(moving).await;
        harness.settle().await;
        harness.converged_state().await;
        assert_eq!(voters(&harness, leader), [1, 2, 3].into());
        agent.wait_for_member(harness.ingest_address(moving)).await;
        let latest = harness
            .member(leader)
            .cluster
            .read(|state| state.audit_log().next().cloned())
            .unwrap();
        assert_eq!(&*latest.change.action, "update addresses");
    });
}

#[test]
fn transfers_leadership_gracefully() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;

        let target = harness.ids().into_iter().rfind(|id| *id != leader).unwrap();
        let message = harness
            .operate(target, Operation::TransferLeadership { to: Some(target) })
            .await;
        assert!(
            message.starts_with("leadership transferred from member "),
            "{message}"
        );

        // On a busy machine, a member other than the target may win the election.
        let new_leader = harness.settle().await;
        assert_ne!(new_leader, leader);

        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["a"]).await,
            BatchResponse::Ack(1),
            "the former leader should forward alerts"
        );

        // The new leader resigns, as it would on shutdown.
        harness.member(new_leader).cluster.resign().await;
        assert_ne!(
            harness.leader().await,
            new_leader,
            "resigning should transfer leadership"
        );
    });
}
