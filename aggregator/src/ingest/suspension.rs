//! Updates an agent whose heartbeat shows that it missed a command to suspend or resume response
//! actions.

use std::time::Duration;

use tiercel_alert::Text;
use tiercel_proto::v1::{self, agent_request};
use tiercel_state::State;

use super::submit::AlertSubmitter;

const TIMEOUT: Duration = Duration::from_secs(4);

/// Sends the cluster's suspension state to the agent. Failures are ignored because the next
/// heartbeat triggers a retry.
pub(super) async fn sync(submitter: AlertSubmitter, agent: Text) {
    // Catch up first, so that a lagging member doesn't undo a recent suspension.
    if submitter.cluster.catch_up().await.is_err() {
        return;
    }

    let is_suspended = submitter.cluster.read(State::is_response_suspended);
    let request = agent_request::Kind::SuspendResponse(v1::SuspendResponse { is_suspended });
    submitter
        .agent_requests()
        .notify(&agent, request, TIMEOUT)
        .await;
}
