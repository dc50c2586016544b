//! Reports the notifications that this node sent without a quorum, as soon as there is one again.

use std::time::{Duration, Instant};

use tiercel_state::{Batch, Item, Origin, Sender};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::submit::AlertSubmitter;

/// Time between two checks for a quorum.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reports until it is stopped. Must be called inside a tokio runtime.
pub fn report_no_quorum(submitter: AlertSubmitter, stop: CancellationToken) {
    tokio::spawn(async move {
        while stop
            .run_until_cancelled(tokio::time::sleep(POLL_INTERVAL))
            .await
            .is_some()
        {
            let alone_for = submitter.heartbeats().alone_for(Instant::now());
            let Some(alert) = submitter
                .no_quorum
                .unreported(&submitter.cluster, alone_for)
            else {
                continue;
            };
            let Ok(alert) = submitter.parser().validate(&alert, Sender::cluster()) else {
                continue;
            };
            let batch = Batch {
                origin: Origin::Direct,
                items: vec![Item::Alert(alert)],
            };
            match submitter.submit(vec![batch], false).await {
                Ok(_) => submitter.no_quorum.reported(),
                Err(error) => {
                    debug!(%error, "failed to report notifications sent without a quorum, retrying")
                }
            }
        }
    });
}
