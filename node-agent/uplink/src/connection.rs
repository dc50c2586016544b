//! Opens a stream to one aggregator and relays requests and responses until the stream closes.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use tiercel_agent_host::health::components;
use tiercel_agent_host::ticker;
use tiercel_health::{Check, CheckResult, State};
use tiercel_proto::error::{Chain, WireError};
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_proto::{SendWindow, v1};
use tiercel_tls::{ClientTls, Credentials, Role};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::enrollment::{CERTIFICATE_REJECTED, Enrollment, Outcome, SavedToken};
use super::messages::{Attempt, ConnectionCommand, ConnectionEvent, WorkerCommand};
use super::probe::probe;
use super::renewal::name_mismatch;
use super::request_handler::SharedHandler;

/// The command queue's capacity. It fits a full send window for each of the three priority lanes,
/// plus the hello, heartbeats and one activity message. The worker never has more than this in
/// flight, so the queue never fills up.
pub(super) const COMMANDS_MAX: usize = 3 * SendWindow::BATCHES_MAX + 8;

/// How long an aggregator may take to open the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an aggregator may take to close the stream during a clean shutdown.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often to check whether component health has changed since the last heartbeat.
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);

/// The connection resends the last heartbeat once it is this old. The worker normally provides one
/// every 10 seconds, so a longer gap means that the worker is blocked on disk I/O.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(15);

/// Manages one aggregator connection at a time.
#[derive(Debug)]
pub(super) struct Connection {
    /// Empty until the agent has joined.
    pub(super) credentials: Arc<OnceLock<Credentials>>,
    pub(super) enrollment: Enrollment,
    /// Whether the aggregator rejected the certificate on the last attempt, in which case the agent
    /// must rejoin.
    pub(super) is_certificate_rejected: bool,
    pub(super) server_name: Option<String>,
    pub(super) handler: SharedHandler,
    pub(super) inbox: mpsc::Receiver<ConnectionCommand>,
    /// A weak sender, so that the worker stops when the last [`UplinkHandle`](super::UplinkHandle)
    /// is dropped.
    pub(super) worker: mpsc::WeakSender<WorkerCommand>,
}

impl Connection {
    /// Runs until the worker stops.
    pub(super) async fn run(mut self) {
        while let Some(command) = self.inbox.recv().await {
            // Any other command is for a connection that is already closed.
            if let ConnectionCommand::Connect {
                attempt,
                address,
                hello,
            } = command
            {
                let reason = self.run_connection(attempt, &address, hello).await;
                self.report(attempt, ConnectionEvent::Disconnected { reason })
                    .await;
            }
        }
    }

    /// Opens a connection and runs it until it closes. Returns the disconnect reason.
    async fn run_connection(
        &mut self,
        attempt: Attempt,
        address: &str,
        hello: v1::Hello,
    ) -> String {
        let (requests, receiver) = mpsc::channel(COMMANDS_MAX);
        let hello_request = v1::ForwardRequest {
            kind: Some(v1::forward_request::Kind::Hello(hello)),
        };
        requests
            .try_send(hello_request)
            .expect("the channel is empty");

        match self.open(attempt, address, receiver).await {
            Ok(responses) => self.relay(attempt, requests, responses).await,
            Err(error) => Chain(&*error).to_string(),
        }
    }

    /// Enrolls if necessary, connects to an aggregator, and opens a stream fed by `requests`.
    async fn open(
        &mut self,
        attempt: Attempt,
        address: &str,
        requests: mpsc::Receiver<v1::ForwardRequest>,
    ) -> anyhow::Result<Streaming<v1::ForwardResponse>> {
        // Clear the flag so that if enrolling fails, the next attempt uses the certificate on disk,
        // which an operator may have replaced by then.
        let is_certificate_rejected = std::mem::take(&mut self.is_certificate_rejected);
        let outcome = self.enrollment.run(is_certificate_rejected).await;
        let has_unused_token = match outcome.context("failed to join")? {
            Outcome::Enrolled { members } => {
                self.report(attempt, ConnectionEvent::Enrolled { members })
                    .await;
                false
            }
            Outcome::SavedTokenUnused => true,
            Outcome::Skipped => false,
        };

        let credentials = self.credentials()?;
        let name = credentials.identity().name().to_owned();
        let tls = ClientTls::new(credentials);
        let channel = tls.connect(address, self.server_name.as_deref()).await?;

        let mut client = IngestClient::new(channel);
        let result =
            tokio::time::timeout(OPEN_TIMEOUT, client.forward(ReceiverStream::new(requests))).await;
        let response = result
            .map_err(|_| anyhow!("aggregator did not open the stream within {OPEN_TIMEOUT:?}"))?
            .map_err(|status| {
                self.is_certificate_rejected = status.code() == CERTIFICATE_REJECTED;
                anyhow!(WireError::from(&status).to_string())
            })?;

        if has_unused_token {
            SavedToken::delete(&self.enrollment.tls);
        }
        self.report(attempt, ConnectionEvent::Connected { name })
            .await;
        Ok(response.into_inner())
    }

    /// Returns the credentials, reloading them if their files changed.
    fn credentials(&self) -> anyhow::Result<&Credentials> {
        let Some(credentials) = self.credentials.get() else {
            let loaded = Credentials::load(self.enrollment.tls.clone(), Role::Agent)?;
            return Ok(self.credentials.get_or_init(|| loaded));
        };
        if let Err(error) = credentials.refresh() {
            // A clone's new certificate may not be valid yet. It must not go back to the old name.
            if name_mismatch(credentials, &self.enrollment.node_name).is_some() {
                return Err(error.into());
            }
            tracing::warn!(%error, "failed to reload certificates, keeping the previous ones");
        }
        Ok(credentials)
    }

    /// Relays requests and responses between the worker and the aggregator, ignoring commands meant
    /// for other attempts. Returns the disconnect reason.
    async fn relay(
        &mut self,
        attempt: Attempt,
        requests: mpsc::Sender<v1::ForwardRequest>,
        mut responses: Streaming<v1::ForwardResponse>,
    ) -> String {
        let mut last_heartbeat = None;
        let mut probes = JoinSet::new();
        let health_checks = ticker::every(HEALTH_INTERVAL);

        loop {
            tokio::select! {
                () = health_checks.notified() => if let Some(request) = last_heartbeat.as_mut().and_then(repeat_heartbeat) {
                    // If the queue is full, a later heartbeat will get through.
                    requests.try_send(request).unwrap_or_default();
                },
                Some(result) = probes.join_next() => if let Ok(Some(address)) = result {
                    self.report(attempt, ConnectionEvent::ProbeSucceeded { address }).await;
                },
                command = self.inbox.recv() => match command {
                    Some(ConnectionCommand::Request { attempt: target, mut request }) if target == attempt => {
                        if let Some(v1::forward_request::Kind::Heartbeat(heartbeat)) = &mut request.kind {
                            heartbeat.checks = unhealthy_checks();
                            last_heartbeat = Some((Instant::now(), heartbeat.clone()));
                        }
                        if requests.send(*request).await.is_err() {
                            return "connection was closed".to_owned();
                        }
                    }
                    Some(ConnectionCommand::Probe { attempt: target, address }) if target == attempt => {
                        probes.spawn(self.probe_member(address));
                    }
                    Some(ConnectionCommand::Disconnect { attempt: target }) if target == attempt => {
                        return "closed by the agent".to_owned();
                    }
                    Some(ConnectionCommand::Goodbye { attempt: target, cause, done }) if target == attempt => {
                        send_goodbye(cause, requests, responses).await;
                        // The caller may have timed out.
                        done.send(()).unwrap_or_default();
                        return "the agent is stopping".to_owned();
                    }
                    // These commands are for an earlier connection.
                    Some(
                        ConnectionCommand::Connect { .. }
                        | ConnectionCommand::Request { .. }
                        | ConnectionCommand::Probe { .. }
                        | ConnectionCommand::Disconnect { .. }
                        | ConnectionCommand::Goodbye { .. },
                    ) => {}
                    None => return "closed by the agent".to_owned(),
                },
                response = responses.message() => match response {
                    Ok(Some(v1::ForwardResponse { kind: Some(v1::forward_response::Kind::Request(request)) })) => {
                        if request.kind.is_none() {
                            self.report(attempt, ConnectionEvent::UnknownMessage).await;
                        }
                        self.handler.start(request, &requests);
                    }
                    Ok(Some(response)) => {
                        let kind = response.kind.map(Box::new);
                        let event = kind.map_or(ConnectionEvent::UnknownMessage, ConnectionEvent::Response);
                        self.report(attempt, event).await;
                    }
                    Ok(None) => return "aggregator closed the stream".to_owned(),
                    Err(status) => return WireError::from(&status).to_string(),
                },
            }
        }
    }

    /// Returns a future that yields `address` if the member there is ready for this agent.
    fn probe_member(&self, address: String) -> impl Future<Output = Option<String>> + use<> {
        let credentials = Arc::clone(&self.credentials);
        let server_name = self.server_name.clone();
        async move {
            probe(credentials.get()?, &address, server_name.as_deref())
                .await
                .inspect_err(|error| tracing::debug!(error = %Chain(&**error), address, "preferred member is unavailable"))
                .ok()?;
            Some(address)
        }
    }

    async fn report(&self, attempt: Attempt, event: ConnectionEvent) {
        let Some(worker) = self.worker.upgrade() else {
            return;
        };
        if worker
            .send(WorkerCommand::Connection { attempt, event })
            .await
            .is_err()
        {
            tracing::debug!("dropped a connection event because the uplink has stopped");
        }
    }
}

fn is_current_problem(check: &CheckResult) -> bool {
    match check.state {
        State::Ok => false,
        // An agent that can send a heartbeat has joined and is connected.
        State::Degraded => !check.id.is(Check::Uplink) && !check.id.is(Check::Enrollment),
        State::Failed => true,
    }
}

fn unhealthy_checks() -> Vec<v1::Check> {
    components()
        .checks()
        .into_iter()
        .filter(is_current_problem)
        .map(|check| v1::Check {
            name: check.id.name,
            subject: check.id.subject,
            has_failed: check.state == State::Failed,
            reason: check.reason,
            since_unix_millis: check.since_ms,
        })
        .collect()
}

/// Refreshes the component health in the last heartbeat. Returns a request to resend it if the
/// health changed or the heartbeat is stale.
fn repeat_heartbeat(
    (sent_at, heartbeat): &mut (Instant, v1::Heartbeat),
) -> Option<v1::ForwardRequest> {
    let previous = std::mem::replace(&mut heartbeat.checks, unhealthy_checks());
    if previous == heartbeat.checks && sent_at.elapsed() < HEARTBEAT_AGE_MAX {
        return None;
    }

    *sent_at = Instant::now();
    Some(v1::ForwardRequest {
        kind: Some(v1::forward_request::Kind::Heartbeat(heartbeat.clone())),
    })
}

/// Sends `Goodbye` and waits for the aggregator to close the stream, which it does after reading
/// all requests.
async fn send_goodbye(
    cause: v1::goodbye::Cause,
    requests: mpsc::Sender<v1::ForwardRequest>,
    mut responses: Streaming<v1::ForwardResponse>,
) {
    let goodbye = v1::ForwardRequest {
        kind: Some(v1::forward_request::Kind::Goodbye(v1::Goodbye {
            cause: cause.into(),
        })),
    };
    let closed = async {
        if requests.send(goodbye).await.is_ok() {
            drop(requests);
            while let Ok(Some(_)) = responses.message().await {}
        }
    };
    if tokio::time::timeout(GOODBYE_TIMEOUT, closed).await.is_err() {
        tracing::debug!("aggregator did not close the stream after the goodbye");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_omits_problems_that_connecting_has_solved() {
        for (check, reason, is_reported) in [
            (Check::Certificate, "expires in 2 days", true),
            (Check::Enrollment, "not joined", false),
            (Check::Uplink, "no contact", false),
        ] {
            let result = CheckResult {
                id: check.into(),
                state: State::Degraded,
                reason: reason.to_owned(),
                since_ms: 0,
            };
            assert_eq!(is_current_problem(&result), is_reported, "{reason}");
        }
    }
}
