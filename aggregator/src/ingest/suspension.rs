//! Tells an agent that response is suspended or resumed, if its heartbeat shows that it has missed that.

use std::time::Duration;

use tiercel_alert::Text;
use tiercel_proto::v1::{self, agent_request};
use tiercel_state::State;

use super::submit::AlertSubmitter;

const TIMEOUT: Duration = Duration::from_secs(4);

/// Tells the agent whether response is suspended in the cluster. Failures are ignored, because the
/// next heartbeat of the agent causes another attempt.
pub(super) async fn correct(submitter: AlertSubmitter, agent: Text) {
    // A member that is behind the others could resume what was just suspended.
    if submitter.cluster.catch_up().await.is_err() {
        return;
    }

    let is_suspended = submitter.cluster.read(State::is_response_suspended);
    let request = agent_request::Kind::SuspendResponse(v1::SuspendResponse { is_suspended });
    submitter
        .agent_requests()
        .tell(&agent, request, TIMEOUT)
        .await;
}
