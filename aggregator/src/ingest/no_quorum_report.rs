//! Reports the notifications that this node sent without a quorum, as soon as there is one again.

use std::time::{Duration, Instant};

use tiercel_state::{Batch, Item, Numbering, Sender};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::submit::AlertSubmitter;

/// Time between two checks for a quorum.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Raises an alert about the notifications that this node has sent without a quorum, each time the
/// quorum returns. Runs until `stop` is cancelled. Must be called inside a tokio runtime.
pub fn report_no_quorum(submitter: AlertSubmitter, stop: CancellationToken) {
    tokio::spawn(async move {
        while stop
            .run_until_cancelled(tokio::time::sleep(POLL_INTERVAL))
            .await
            .is_some()
        {
            report(&submitter).await;
        }
    });
}

/// Submits the alert if there is a quorum and something to report.
async fn report(submitter: &AlertSubmitter) {
    let alone_for = submitter.heartbeats().alone_for(Instant::now());
    let Some(alert) = submitter
        .no_quorum
        .unreported(&submitter.cluster, alone_for)
    else {
        return;
    };
    let Ok(alert) = submitter.parser().validate(&alert, Sender::cluster()) else {
        return;
    };

    let batch = Batch {
        numbering: Numbering::Direct,
        items: vec![Item::Alert(alert)],
    };
    match submitter.submit(vec![batch], false).await {
        Ok(_) => submitter.no_quorum.reported(),
        Err(error) => {
            debug!(%error, "failed to report notifications sent without a quorum, retrying")
        }
    }
}
