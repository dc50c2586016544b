//! Tests for quarantining a member whose state has diverged from the quorum's, for example after a
//! bit flip in memory, or file corruption that the file's checksum doesn't catch.

use std::time::{Duration, Instant};

use tiercel_raft::{MemberId, Operation};

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, run, wait_until};

/// Sends alerts until the member is quarantined, and returns the next sequence number. Just waiting
/// isn't enough, because checksums are compared only while the log grows.
async fn send_until_quarantine(
    harness: &Harness,
    agent: &mut Agent,
    diverged: MemberId,
    mut next_sequence: u64,
) -> u64 {
    let start = Instant::now();
    while harness
        .member(diverged)
        .cluster
        .quarantine_reason()
        .is_none()
    {
        assert!(
            start.elapsed() < Duration::from_secs(60),
            "member {diverged} was never quarantined"
        );
        assert_eq!(
            agent.send(next_sequence, &["x"]).await,
            BatchResponse::Ack(next_sequence)
        );
        next_sequence += 1;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    next_sequence
}

/// Members detect divergence by comparing state checksums.
#[test]
fn diverged_member_is_quarantined_until_replaced() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let diverged = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        let mut agent = Agent::connect(&harness, leader, "web-1").await.unwrap();
        assert_eq!(agent.send(1, &["a"]).await, BatchResponse::Ack(1));
        harness.converged_state().await;

        // Make a follower diverge by changing the agent name in its snapshot.
        harness.member(diverged).cluster.snapshot().await.unwrap();
        harness.stop(diverged).await;
        harness.tamper_with_snapshot(diverged, b"web-1", b"web-9");
        harness.start(diverged).await;

        // Only the diverged follower is quarantined, and the leader warns about it.
        let first_sequence = 2;
        let next_sequence =
            send_until_quarantine(&harness, &mut agent, diverged, first_sequence).await;
        for id in harness.ids() {
            assert_eq!(
                harness.member(id).cluster.quarantine_reason().is_some(),
                id == diverged,
                "member {id}"
            );
        }
        let report = harness.member(leader).cluster.check_health().await;
        let component = format!("state of member {diverged}: failed");
        let reason = format!("quarantined: member {diverged}'s state diverged from members");
        let is_warning =
            |warning: &String| warning.starts_with(&component) && warning.contains(&reason);
        assert!(
            report.warnings.iter().any(is_warning),
            "{:?}",
            report.warnings
        );

        // The quarantine survives a restart. A quarantined member doesn't vote, so the cluster
        // loses its quorum when the other follower stops.
        harness.stop(diverged).await;
        harness.start(diverged).await;
        assert!(
            harness
                .member(diverged)
                .cluster
                .quarantine_reason()
                .is_some()
        );
        let bystander = harness
            .ids()
            .into_iter()
            .find(|id| ![diverged, leader].contains(id))
            .unwrap();
        harness.stop(bystander).await;
        wait_until("the leader to lose its quorum", || {
            harness.member(leader).cluster.ensure_leader().err()
        })
        .await;
        assert!(harness.member(diverged).cluster.ensure_leader().is_err());
        harness.start(bystander).await;

        // Replace the quarantined member. Sequence numbers start at 1, so the last alert's sequence
        // number equals the total number of alerts.
        let leader = harness.leader().await;
        let new = harness.add(leader).await;
        harness
            .operate(
                leader,
                Operation::Replace {
                    old: diverged,
                    new,
                    force: false,
                },
            )
            .await;
        harness.stop(diverged).await;
        let mut agent = Agent::connect(&harness, new, "web-1").await.unwrap();
        let response = agent.send(next_sequence, &["last"]).await;
        assert_eq!(response, BatchResponse::Ack(next_sequence));
        harness.converged_state().await;
        assert_eq!(
            harness.member(new).cluster.counters().accepted,
            next_sequence,
            "no acked alert should be lost"
        );

        // A cluster can't be recovered from a quarantined member's data.
        let is_log_lost = false;
        let lost_members = harness.ids();
        let error = harness
            .try_recover(diverged, &lost_members, is_log_lost)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("is quarantined") && error.contains("recover another member"),
            "{error}"
        );
    });
}
