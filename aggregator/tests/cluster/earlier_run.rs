//! An agent returns from a power failure with fewer alerts of its earlier run than the cluster has.

use tiercel_aggregator::metrics::build_recorder;
use tiercel_api::testing::sample;
use tiercel_raft::SnapshotTriggers;

use crate::agent::{Agent, Answer};
use crate::bench::{Bench, run, wait_until};

/// An agent sends twenty alerts. It then reconnects and sends the first alert again, as if its
/// spool had lost the other nineteen. `had_history` says whether the member already had a history
/// when it stored the twenty alerts. Returns the answer to the repeated alert, and the number of
/// unconfirmed batches.
async fn repeat_first_alert(had_history: bool) -> (Answer, u64) {
    let recorder = build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);

    let mut bench = Bench::new(1).with_triggers(SnapshotTriggers {
        entries: 8,
        bytes: u64::MAX,
        bytes_kept: 0,
    });
    bench.has_history = had_history;
    bench.start_all().await;

    let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
    for number in 1..=20 {
        assert_eq!(agent.send(number, &["Shell"]).await, Answer::Ack(number));
    }
    wait_until("a snapshot with alerts", || {
        let index = bench.node(1).cluster.status().snapshot_index;
        index.filter(|index| *index > 10)
    })
    .await;

    // The log no longer has the first alerts, so a history that begins now has a gap.
    if !had_history {
        bench.stop(1).await;
        bench.has_history = true;
        bench.start(1).await;
        bench.leader().await;
    }

    let mut agent = Agent::connect(&bench, 1, "web-1").await.unwrap();
    agent.final_sequence = Some(1);
    let answer = agent.send(1, &["Shell"]).await;
    let unconfirmed = "tiercel_aggregator_ingest_batches_unconfirmed_total";
    (answer, sample(&recorder.handle().render(), unconfirmed))
}

#[test]
fn alert_that_the_history_has_is_acked_without_the_later_ones() {
    run(async {
        assert_eq!(repeat_first_alert(true).await, (Answer::Ack(1), 0));
    });
}

#[test]
fn alert_in_a_gap_of_the_history_is_sent_again_and_counted() {
    run(async {
        let (answer, unconfirmed) = repeat_first_alert(false).await;

        let Answer::Retry { reason, .. } = answer else {
            panic!("an alert that may be missing was acked: {answer:?}");
        };
        assert!(reason.contains("may be stored twice"), "{reason}");
        assert_eq!(unconfirmed, 1);
    });
}
