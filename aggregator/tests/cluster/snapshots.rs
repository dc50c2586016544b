//! Snapshots that are requested while another one is being built.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tiercel_raft::SnapshotTriggers;

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, run, wait_until};

const ALERTS: u64 = 40;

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
    for number in 1..=ALERTS {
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
            entries: ALERTS / 2,
            bytes: u64::MAX,
            bytes_kept: 0,
        };
        let mut harness = Harness::new(1).with_triggers(triggers);
        commit_during_snapshot(&mut harness).await;

        complete_snapshot_later(&harness).await;

        wait_until("the log to be purged", || {
            let status = harness.member(1).cluster.status();
            status.purged_index.filter(|index| *index >= ALERTS / 2)
        })
        .await;
    });
}
