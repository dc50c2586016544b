//! Tests for leader elections and leadership transfers.

use std::time::{Duration, Instant};

use tiercel_raft::ProposeError;

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, run, wait_until};

/// The leader lease. It is long enough that, even on a busy machine, the test can distinguish an
/// immediate election from one that waited for the lease or the election timeout.
const LEASE: Duration = Duration::from_secs(2);

/// The maximum number of attempts in the timing test below, which checks only the fastest results.
/// A stalled machine slows only some attempts, but waiting on the wrong timer slows all of them.
const ATTEMPTS_MAX: usize = 8;

#[test]
fn transfer_skips_the_lease_and_failover_skips_the_election_timeout() {
    run(async {
        let (mut transfer_min, mut failover_min) = (Duration::MAX, Duration::MAX);
        for _ in 0..ATTEMPTS_MAX {
            let (transfer, failover) = time_transfer_and_failover().await;
            (transfer_min, failover_min) = (transfer_min.min(transfer), failover_min.min(failover));
            if transfer_min < LEASE && failover_min < LEASE * 18 / 10 {
                return;
            }
        }
        panic!("the fastest transfer took {transfer_min:?}, the fastest failover {failover_min:?}");
    });
}

/// Times a leadership transfer and a failover in a new cluster.
async fn time_transfer_and_failover() -> (Duration, Duration) {
    let mut harness = Harness::new(3);
    harness.election_timeout = 2 * LEASE - Duration::from_millis(10)..2 * LEASE;
    harness.start_all().await;
    // A new leader doesn't step down for at least one lease period.
    tokio::time::sleep(LEASE).await;
    let first = harness.leader().await;
    let started = Instant::now();
    harness.member(first).cluster.resign().await;
    let second = harness.leader().await;
    let transfer = if second == first {
        Duration::MAX
    } else {
        started.elapsed()
    };

    harness.kill(harness.settle().await);
    let started = Instant::now();
    harness.leader().await;
    (transfer, started.elapsed())
}

#[test]
fn unreachable_member_reports_no_leader_without_starting_an_election() {
    run(async {
        let mut harness = Harness::new(3);
        harness.start_all().await;
        let leader = harness.leader().await;
        let moved = harness.ids().into_iter().find(|id| *id != leader).unwrap();
        harness.stop(moved).await;
        // Simulate a restarted pod whose name still resolves to its previous address.
        harness.assign_new_addresses(moved);
        harness.start(moved).await;
        tokio::time::sleep(harness.election_timeout.end + Duration::from_millis(500)).await;
        let status = harness.member(moved).cluster.status();
        assert_eq!(
            (status.leader, status.term),
            (None, harness.member(leader).cluster.status().term)
        );
    });
}

#[test]
fn members_in_three_regions_elect_leaders_with_the_default_timeouts() {
    run(async {
        let mut harness = Harness::new(3);
        (harness.round_trip, harness.heartbeat) =
            (Duration::from_millis(200), Duration::from_millis(250));
        harness.election_timeout = Duration::from_secs(2)..Duration::from_secs(3);
        harness.start_all().await;
        harness.kill(harness.settle().await);
        let mut agent = Agent::connect(&harness, harness.leader().await, "web-1")
            .await
            .unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, BatchResponse::Ack(1));
    });
}

/// The dispatcher retries a failed proposal immediately as long as its member is the leader. It
/// would spin if a member whose Raft task is gone still counted as the leader.
#[test]
fn member_without_raft_task_is_not_leader() {
    run(async {
        let mut harness = Harness::new(1);
        let id = harness.ids()[0];
        harness.start(id).await;
        harness.settle().await;
        let cluster = harness.member(id).cluster.clone();
        wait_until("the member to become leader", || {
            cluster.ensure_leader().ok()
        })
        .await;

        harness.kill(id);
        let error = wait_until("the member to lose leadership", || {
            cluster.ensure_leader().err()
        })
        .await;
        assert!(matches!(error, ProposeError::Stopping), "{error}");
    });
}
