//! When the leader changes, and when it does not.

use std::time::{Duration, Instant};

use tiercel_raft::ProposeError;

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, run, wait_until};

/// The leader lease. It is long, so that even on a busy machine the test can tell whether an
/// election waited for nothing, for the lease, or for the election timeout.
const LEASE: Duration = Duration::from_secs(2);

/// The test keeps the fastest of up to this many attempts. A stall of the machine slows only some
/// attempts, but a wrong wait for a timer slows all of them.
const ATTEMPTS_MAX: usize = 8;

#[test]
fn transfer_does_not_wait_for_the_lease_nor_failover_for_the_election_timeout() {
    run(async {
        let (mut transfer_min, mut failover_min) = (Duration::MAX, Duration::MAX);
        for _ in 0..ATTEMPTS_MAX {
            let (transfer, failover) = transfer_and_fail_over().await;
            (transfer_min, failover_min) = (transfer_min.min(transfer), failover_min.min(failover));
            if transfer_min < LEASE && failover_min < LEASE * 18 / 10 {
                return;
            }
        }
        panic!("the fastest transfer took {transfer_min:?}, the fastest failover {failover_min:?}");
    });
}

/// Returns the durations of a leadership transfer and of a failover in a new cluster.
async fn transfer_and_fail_over() -> (Duration, Duration) {
    let mut bench = Bench::new(3);
    bench.election_timeout = 2 * LEASE - Duration::from_millis(10)..2 * LEASE;
    bench.start_all().await;
    // A leader keeps its office for at least one lease.
    tokio::time::sleep(LEASE).await;
    let first = bench.leader().await;
    let since = Instant::now();
    bench.node(first).cluster.resign().await;
    let second = bench.leader().await;
    let transfer = if second == first {
        Duration::MAX
    } else {
        since.elapsed()
    };

    bench.kill(bench.settle().await);
    let since = Instant::now();
    bench.leader().await;
    (transfer, since.elapsed())
}

#[test]
fn member_that_the_leader_does_not_reach_reports_it_and_starts_no_election() {
    run(async {
        let mut bench = Bench::new(3);
        bench.start_all().await;
        let leader = bench.leader().await;
        let moved = bench.ids().into_iter().find(|id| *id != leader).unwrap();
        bench.stop(moved).await;
        // Simulate a restarted pod whose name still resolves to its previous address.
        bench.assign_new_addresses(moved);
        bench.start(moved).await;
        tokio::time::sleep(bench.election_timeout.end + Duration::from_millis(500)).await;
        let status = bench.node(moved).cluster.status();
        assert_eq!(
            (status.leader, status.term),
            (None, bench.node(leader).cluster.status().term)
        );
    });
}

#[test]
fn members_in_three_regions_elect_leaders_with_the_default_timeouts() {
    run(async {
        let mut bench = Bench::new(3);
        (bench.round_trip, bench.heartbeat) =
            (Duration::from_millis(200), Duration::from_millis(250));
        bench.election_timeout = Duration::from_secs(2)..Duration::from_secs(3);
        bench.start_all().await;
        bench.kill(bench.settle().await);
        let mut agent = Agent::connect(&bench, bench.leader().await, "web-1")
            .await
            .unwrap();
        assert_eq!(agent.send(1, &["shell"]).await, Answer::Ack(1));
    });
}

/// The dispatcher repeats a failed proposal at once as long as its member leads. So a member whose
/// Raft task has vanished must not count as the leader.
#[test]
fn member_without_its_raft_task_does_not_lead() {
    run(async {
        let mut bench = Bench::new(1);
        let id = bench.ids()[0];
        bench.start(id).await;
        bench.settle().await;
        let cluster = bench.node(id).cluster.clone();
        wait_until("the member to lead", || cluster.leads().ok()).await;

        bench.kill(id);
        let error = wait_until("the member not to lead", || cluster.leads().err()).await;
        assert!(matches!(error, ProposeError::Stopping), "{error}");
    });
}
