//! Runs the requests of the cluster beside the connection, so that none of them delays an alert.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tiercel_proto::v1::{self, agent_request, agent_response, forward_request};
use tokio::sync::{Semaphore, mpsc};

/// Limit for the requests that run at a time. Further ones are answered with an error.
const RUNNING_MAX: usize = 4;

/// Limit for the time of a request, whatever the cluster permits.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Answers requests of the cluster.
pub trait RequestHandler: std::fmt::Debug + Send + Sync {
    /// Returns the answer, if possible before the deadline. This method may block.
    fn handle(&self, request: agent_request::Kind, deadline: Instant) -> agent_response::Kind;
}

/// The handler of requests, which exists only once detection has started. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct SharedHandler {
    pub(super) handler: Arc<OnceLock<Arc<dyn RequestHandler>>>,
    permits: Arc<Semaphore>,
}

impl Default for SharedHandler {
    fn default() -> Self {
        Self {
            handler: Arc::default(),
            permits: Arc::new(Semaphore::new(RUNNING_MAX)),
        }
    }
}

impl SharedHandler {
    /// Starts to answer a request. The answer is dropped if the stream has ended meanwhile.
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
        let refuse = |reason: &str| {
            // Without room in the stream, the cluster reports that the agent did not answer.
            drop(stream.try_send(message(agent_response::Kind::Error(reason.to_owned()))));
        };

        let Some(kind) = request.kind else {
            return refuse("its version does not know this request");
        };
        let Some(handler) = self.handler.get().cloned() else {
            return refuse("it is starting");
        };
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return refuse("it is busy with other requests");
        };

        // Half of the time is for the work, so that a partial answer arrives in time.
        let timeout = Duration::from_millis(request.timeout_millis.into()).min(TIMEOUT_MAX);
        let deadline = Instant::now() + timeout / 2;

        // A weak sender does not keep the stream open.
        let stream = stream.downgrade();
        tokio::task::spawn_blocking(move || {
            let answer = message(handler.handle(kind, deadline));
            if let Some(stream) = stream.upgrade() {
                drop(stream.blocking_send(answer));
            }
            drop(permit);
        });
    }
}
