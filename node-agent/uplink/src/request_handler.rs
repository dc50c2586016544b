//! Handles requests from the cluster in the background, so that they never delay alerts.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tiercel_panic::{contain, plant};
use tiercel_proto::v1::{self, agent_request, agent_response, forward_request};
use tokio::sync::{Semaphore, mpsc};

/// The maximum number of concurrent requests. Additional requests get an error response.
const CONCURRENT_REQUESTS_MAX: usize = 4;

/// Caps the request timeout set by the cluster.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Handles requests from the cluster.
pub trait RequestHandler: std::fmt::Debug + Send + Sync {
    /// Returns the response, before the deadline if possible. May block.
    fn handle(&self, request: agent_request::Kind, deadline: Instant) -> agent_response::Kind;
}

/// A shared slot for the request handler, which is empty until detection starts.
#[derive(Debug, Clone)]
pub(super) struct SharedHandler {
    pub(super) handler: Arc<OnceLock<Arc<dyn RequestHandler>>>,
    permits: Arc<Semaphore>,
}

impl Default for SharedHandler {
    fn default() -> Self {
        Self {
            handler: Arc::default(),
            permits: Arc::new(Semaphore::new(CONCURRENT_REQUESTS_MAX)),
        }
    }
}

impl SharedHandler {
    pub(super) fn is_idle(&self) -> bool {
        self.permits.available_permits() == CONCURRENT_REQUESTS_MAX
    }

    /// Starts handling a request. The response is dropped if the stream closes first.
    pub(super) fn start(
        &self,
        request: v1::AgentRequest,
        stream: &mpsc::Sender<v1::ForwardRequest>,
    ) {
        let id = request.id;
        let message = move |kind| v1::ForwardRequest {
            kind: Some(forward_request::Kind::Response(v1::AgentResponse {
                id,
                kind: Some(kind),
            })),
        };
        let reject = |reason: &str| {
            // If the stream is full, the cluster will report that the agent didn't respond.
            drop(stream.try_send(message(agent_response::Kind::Error(reason.to_owned()))));
        };

        let Some(kind) = request.kind else {
            return reject("this agent version does not support the request");
        };
        let Some(handler) = self.handler.get().cloned() else {
            return reject("the agent is still starting");
        };
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return reject("the agent is busy with other requests");
        };

        // Give the handler half of the timeout, so that a partial response still arrives in time.
        let timeout = Duration::from_millis(request.timeout_millis.into()).min(TIMEOUT_MAX);
        let deadline = Instant::now() + timeout / 2;

        // A weak sender does not keep the stream open.
        let stream = stream.downgrade();
        tokio::task::spawn_blocking(move || {
            let handle = || {
                plant("agent-request", &kind);
                handler.handle(kind, deadline)
            };
            let response = contain("request from the cluster", handle)
                .unwrap_or_else(|panicked| agent_response::Kind::Error(panicked.to_string()));
            let response = message(response);
            if let Some(stream) = stream.upgrade() {
                drop(stream.blocking_send(response));
            }
            drop(permit);
        });
    }
}
