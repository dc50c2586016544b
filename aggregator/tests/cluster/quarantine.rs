//! A member whose state differs from the quorum's: a flipped bit in memory, or in a file with a
//! valid checksum.

use std::time::{Duration, Instant};

use tiercel_raft::{NodeId, Operation};

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, run, wait_until};

/// Sends alerts until a node is quarantined. Just waiting would not do: the cluster's time advances
/// only with new log entries.
async fn send_until_quarantine(
    bench: &Bench,
    agent: &mut Agent,
    wrong: NodeId,
    mut next: u64,
) -> u64 {
    let since = Instant::now();
    while bench.node(wrong).cluster.quarantine_reason().is_none() {
        assert!(
            since.elapsed() < Duration::from_secs(60),
            "node {wrong} never noticed"
        );
        assert_eq!(agent.send(next, &["x"]).await, Answer::Ack(next));
        next += 1;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    next
}

/// The members compare checksums of their state, and quarantine a member whose state differs.
/// `send` takes the first sequence and the rule of each alert, and `Ack` has the last stored
/// sequence.
#[test]
fn replica_that_differs_takes_no_part_until_it_is_replaced() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let wrong = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&bench, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, Answer::Ack(1));
        bench.agreed_state().await;

        // Make the state of the follower `wrong` differ, by changing the name of the agent in its
        // snapshot from web-1 to web-9.
        bench.node(wrong).cluster.snapshot().await.unwrap();
        bench.stop(wrong).await;
        bench.falsify_snapshot(wrong, b"web-1", b"web-9");
        bench.start(wrong).await;

        // Checksums are compared only while the log grows, so the agent keeps sending. Only that
        // follower is quarantined, and the leader warns about it.
        let first_sequence = 2;
        let next_sequence = send_until_quarantine(&bench, &mut agent, wrong, first_sequence).await;
        for id in bench.ids() {
            assert_eq!(
                bench.node(id).cluster.quarantine_reason().is_some(),
                id == wrong,
                "node {id}"
            );
        }
        let found = bench.node(leader).cluster.check_health().await;
        let component = format!("state of member {wrong}: failed");
        let reason = format!("quarantined: the state of node {wrong} differs from that of nodes");
        let is_warning = |it: &String| it.starts_with(&component) && it.contains(&reason);
        assert!(
            found.warnings.iter().any(is_warning),
            "{:?}",
            found.warnings
        );

        // The quarantine survives a restart. A quarantined member does not vote, so stopping the
        // other follower leaves no quorum: `leads` then fails on both running nodes.
        bench.stop(wrong).await;
        bench.start(wrong).await;
        assert!(bench.node(wrong).cluster.quarantine_reason().is_some());
        let bystander = bench
            .ids()
            .into_iter()
            .find(|id| ![wrong, leader].contains(id))
            .unwrap();
        bench.stop(bystander).await;
        wait_until("the leader to be alone", || {
            bench.node(leader).cluster.leads().err()
        })
        .await;
        assert!(bench.node(wrong).cluster.leads().is_err());
        bench.start(bystander).await;

        // A new member replaces the quarantined one. Sequences start at 1, so the last sequence is
        // also the number of alerts that the new member must know.
        let leader = bench.leader().await;
        let new = bench.add(leader).await;
        bench
            .operate(
                leader,
                Operation::Replace {
                    old: wrong,
                    new,
                    force: false,
                },
            )
            .await;
        bench.stop(wrong).await;
        let mut agent = Agent::connect(&bench, new, "web-1").await.unwrap();
        let answer = agent.send(next_sequence, &["last"]).await;
        assert_eq!(answer, Answer::Ack(next_sequence));
        bench.agreed_state().await;
        assert_eq!(
            bench.node(new).cluster.counters().accepted,
            next_sequence,
            "nothing acknowledged is missing"
        );

        // The data of the quarantined member cannot be used to recover a cluster.
        let is_log_lost = false;
        let lost_members = bench.ids();
        let error = bench
            .try_recover(wrong, &lost_members, is_log_lost)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("is quarantined") && error.contains("Recover another node"),
            "{error}"
        );
    });
}
