//! Changes of the membership, and failures during them.

use std::collections::BTreeSet;

use tiercel_raft::{Failure, NodeId, Operation, OperationError};

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, ada, run};

fn voters(bench: &Bench, node: NodeId) -> BTreeSet<NodeId> {
    let members = bench.node(node).cluster.status().members;
    members
        .iter()
        .filter(|member| member.is_voter)
        .map(|member| member.node)
        .collect()
}

/// An agent sends two alerts before the leader is replaced, and one afterwards. The new node must
/// know all three. `send` takes the first sequence and the rule of each alert, and `Ack` has the
/// last stored sequence.
#[test]
fn new_node_takes_the_place_of_the_leader_and_nothing_is_lost() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let follower = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&bench, follower, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, Answer::Ack(2));

        let names: Vec<_> = bench
            .node(follower)
            .cluster
            .status()
            .members
            .into_iter()
            .map(|it| it.member.name)
            .collect();
        assert_eq!(names, ["aggregator-1", "aggregator-2", "aggregator-3"]);

        // A new node joins, and takes over the vote of the leader. Both requests are sent to the
        // follower, and `operate` returns the message for the operator.
        let new = bench.add(follower).await;
        assert_eq!(
            voters(&bench, leader),
            [1, 2, 3].into(),
            "a new node has no vote"
        );
        let done = bench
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
            done.contains(&format!("node {new} replaced node {leader} as voter")),
            "{done}"
        );
        let mut expected: BTreeSet<_> = [1, 2, 3, new].into();
        expected.remove(&leader);
        assert_eq!(voters(&bench, bench.leader().await), expected);

        // The old leader learns that it was removed. The agent continues, and receives the address
        // of the new node.
        let failure = bench.node(leader).cluster.failed().await;
        assert!(
            matches!(&failure, Failure::Removed(reason) if reason.contains("was removed")),
            "{failure:?}"
        );
        bench.kill(leader);
        bench.settle().await;
        assert_eq!(agent.send(3, &["c"]).await, Answer::Ack(3));
        agent.wait_for_member(bench.ingest_address(new)).await;
        bench.agreed_state().await;
        assert_eq!(
            bench.node(new).cluster.counters().accepted,
            3,
            "the new node has what came before it"
        );

        // The audit log has each step, the newest first. The leader had to transfer its leadership
        // before it could be replaced.
        let audit_log: Vec<_> = bench.node(new).cluster.read(|state| {
            state
                .audit_log()
                .map(|it| it.change.action.to_string())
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

/// A node without its disk has forgotten its votes and log entries, so it must not count towards a
/// quorum again. `send` takes the first sequence and the rule of each alert, and `Ack` has the last
/// stored sequence.
#[test]
fn node_that_lost_its_disk_must_not_come_back_under_its_id() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let wiped = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a", "b"]).await, Answer::Ack(2));

        // A follower restarts with an empty disk, and must stop by itself. `failed` waits until it
        // does, and returns the reason.
        bench.stop(wiped).await;
        bench.wipe(wiped).await;
        bench.start(wiped).await;
        let failure = bench.node(wiped).cluster.failed().await;
        assert!(
            matches!(&failure, Failure::Removed(reason) if reason.contains("lost its disk")),
            "{failure:?}"
        );
        assert_eq!(
            bench.node(wiped).cluster.status().last_log_index,
            None,
            "it took nothing and voted for nobody"
        );
        assert_eq!(
            agent.send(3, &["c"]).await,
            Answer::Ack(3),
            "the others go on"
        );
    });
}

#[test]
fn change_that_would_leave_no_quorum_is_rejected_with_the_reason() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let others: Vec<_> = bench.ids().into_iter().filter(|id| *id != leader).collect();
        let (dead, living) = (others[0], others[1]);

        // One follower is dead. The operator ada asks to remove the living follower. That would
        // leave the leader and the dead follower as voters, and both would be needed for a quorum.
        bench.kill(dead);
        let remove = |node| Operation::Remove { node, force: false };
        let rejected = bench
            .node(leader)
            .cluster
            .operate(&ada(), remove(living))
            .await
            .unwrap_err();
        let OperationError::Rejected { reason, .. } = rejected else {
            panic!("{rejected:?}")
        };
        let expected = "the change would need a quorum of 2 of 2 voters, but only 1 respond";
        assert!(reason.starts_with(expected), "{reason}");

        // Removing the dead follower works, here through the living one.
        bench.operate(living, remove(dead)).await;
        assert_eq!(
            voters(&bench, leader),
            [leader, living].into(),
            "the dead one may go"
        );
    });
}

/// A follower moves while an agent keeps sending to the leader. `send` takes the first sequence and
/// the rule of each alert, and `Ack` has the last stored sequence.
#[test]
fn member_moves_to_other_addresses_and_keeps_its_id() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let moving = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, Answer::Ack(1));

        // A member cannot move to the leader's addresses.
        let (raft, ingest) = (
            bench.raft_address(leader).to_owned(),
            bench.ingest_address(leader).to_owned(),
        );
        let move_to_leader = Operation::ChangeAddresses {
            node: moving,
            raft,
            ingest,
            force: false,
        };
        let rejected = bench
            .node(leader)
            .cluster
            .operate(&ada(), move_to_leader)
            .await
            .unwrap_err();
        assert!(
            rejected.to_string().ends_with("already has this address"),
            "{rejected}"
        );

        // The member stops, and gets unused addresses. The cluster accepts them although nothing
        // responds there yet, and its message to the operator says so.
        bench.stop(moving).await;
        let (raft, ingest) = bench.assign_new_addresses(moving);
        let done = bench
            .operate(
                leader,
                Operation::ChangeAddresses {
                    node: moving,
                    raft,
                    ingest,
                    force: false,
                },
            )
            .await;
        assert!(
            done.ends_with("it does not respond there yet: start it with this address"),
            "{done}"
        );
        assert_eq!(
            agent.send(2, &["b"]).await,
            Answer::Ack(2),
            "the others go on"
        );

        // It returns as the same voter, and the agent receives its new address. The newest entry of
        // the audit log is the change.
        bench.start(moving).await;
        bench.settle().await;
        bench.agreed_state().await;
        assert_eq!(voters(&bench, leader), [1, 2, 3].into());
        agent.wait_for_member(bench.ingest_address(moving)).await;
        let latest = bench
            .node(leader)
            .cluster
            .read(|state| state.audit_log().next().cloned())
            .unwrap();
        assert_eq!(&*latest.change.action, "update addresses");
    });
}

#[test]
fn lead_is_handed_over_in_good_order() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;

        // An operator moves the leadership to another node. `operate` sends the request to that
        // node, and returns the message for the operator.
        let target = bench.ids().into_iter().rfind(|id| *id != leader).unwrap();
        let done = bench
            .operate(target, Operation::Transfer { to: Some(target) })
            .await;
        assert!(
            done.starts_with("leadership transferred from node "),
            "{done}"
        );

        // On a busy machine, another node may win the election.
        let new_leader = bench.settle().await;
        assert_ne!(new_leader, leader);

        // The former leader still gets the first alert of an agent acked, by forwarding it.
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(
            agent.send(1, &["a"]).await,
            Answer::Ack(1),
            "through the one that led"
        );

        // The new leader resigns, as it does before it stops.
        bench.node(new_leader).cluster.resign().await;
        assert_ne!(
            bench.leader().await,
            new_leader,
            "a node that stops hands over by itself"
        );
    });
}
