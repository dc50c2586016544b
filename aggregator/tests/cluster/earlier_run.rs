//! Tests for an agent that loses the tail of its spool in a power failure, so the cluster has more
//! alerts from the previous run than the agent does.

use tiercel_aggregator::metrics::build_recorder;
use tiercel_api::testing::metric_value;
use tiercel_raft::SnapshotTriggers;

use crate::agent::{Agent, BatchResponse};
use crate::harness::{Harness, run, wait_until};

/// Sends 20 alerts, then reconnects and resends the first, as if the spool had lost the other 19.
/// `had_history` controls whether the history is enabled when the member first receives the alerts.
///
/// Returns the response to the retransmission, and the number of batches that the member couldn't
/// confirm as already stored.
async fn resend_first_alert(had_history: bool) -> (BatchResponse, u64) {
    let recorder = build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);

    let mut harness = Harness::new(1).with_triggers(SnapshotTriggers {
        entries: 8,
        bytes: u64::MAX,
        bytes_kept: 0,
    });
    harness.has_history = had_history;
    harness.start_all().await;

    let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
    for number in 1..=20 {
        assert_eq!(
            agent.send(number, &["Shell"]).await,
            BatchResponse::Ack(number)
        );
    }
    wait_until("a snapshot with alerts", || {
        let index = harness.member(1).cluster.status().snapshot_index;
        index.filter(|index| *index > 10)
    })
    .await;

    // The first alerts were purged from the log, so a history created now has a gap.
    if !had_history {
        harness.stop(1).await;
        harness.has_history = true;
        harness.start(1).await;
        harness.leader().await;
    }

    let mut agent = Agent::connect(&harness, 1, "web-1").await.unwrap();
    agent.final_sequence = Some(1);
    let response = agent.send(1, &["Shell"]).await;
    let unconfirmed = "tiercel_aggregator_ingest_batches_unconfirmed_total";
    (
        response,
        metric_value(&recorder.handle().render(), unconfirmed),
    )
}

#[test]
fn alert_found_in_history_is_acked() {
    run(async {
        assert_eq!(resend_first_alert(true).await, (BatchResponse::Ack(1), 0));
    });
}

#[test]
fn alert_in_a_history_gap_is_resent_and_counted() {
    run(async {
        let (response, unconfirmed) = resend_first_alert(false).await;

        let BatchResponse::Retry { reason, .. } = response else {
            panic!("an alert that may be missing was acked: {response:?}");
        };
        assert!(reason.contains("may be stored twice"), "{reason}");
        assert_eq!(unconfirmed, 1);
    });
}
