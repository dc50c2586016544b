//! Updates an agent whose heartbeat shows that it missed a change to the response suspension or to
//! the watches.

use std::time::Duration;

use tiercel_alert::Text;
use tiercel_proto::v1::{self, agent_request};
use tiercel_state::State;

use super::submit::AlertSubmitter;

const TIMEOUT: Duration = Duration::from_secs(4);

/// The cluster-wide settings, as an agent reported them.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReportedSettings {
    /// `None` if the agent has no responder.
    pub(super) is_response_suspended: Option<bool>,
    pub(super) watches_version: u64,
}

impl ReportedSettings {
    /// Returns a request for each outdated setting.
    pub(super) fn updates(self, state: &State) -> Vec<agent_request::Kind> {
        let mut requests = Vec::new();
        let is_suspended = state.is_response_suspended();
        if self.is_response_suspended == Some(!is_suspended) {
            requests.push(agent_request::Kind::SuspendResponse(v1::SuspendResponse {
                is_suspended,
            }));
        }
        if self.watches_version != state.watches().version() {
            requests.push(state.watches().to_request());
        }
        requests
    }

    /// Sends the updates. Failures are ignored because the next heartbeat triggers a retry.
    pub(super) async fn sync(self, submitter: AlertSubmitter, agent: Text) {
        // Catch up first, so that a lagging member doesn't undo a recent change.
        if submitter.cluster.catch_up().await.is_err() {
            return;
        }

        let updates = submitter.cluster.read(|state| self.updates(state));
        for request in updates {
            submitter
                .agent_requests()
                .notify(&agent, request, TIMEOUT)
                .await;
        }
    }
}
