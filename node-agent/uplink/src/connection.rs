//! The connection: opens a stream to one aggregator and transfers requests and responses until it
//! ends.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tiercel_agent_host::health::components;
use tiercel_certs::is_service_account_token;
use tiercel_health::State;
use tiercel_http_client::read_secret;
use tiercel_proto::error::{Chain, WireError};
use tiercel_proto::v1;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::config::JoinConfig;
use super::join::{REJECTED, awaits_renewal, has_certificate, join};
use super::messages::{Attempt, ConnectionCommand, ConnectionEvent, WorkerCommand};
use super::request_handler::SharedHandler;
use super::state_machine::WINDOW_BATCHES_MAX;

/// The capacity of the queue of commands: the windows of all lanes, plus the greeting,
/// heartbeats and one activity. The worker never sends more at a time, so the queue is never full.
pub(super) const COMMANDS_MAX: usize = 3 * WINDOW_BATCHES_MAX + 8;

/// How long an aggregator may take to open the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an aggregator may take to close the stream during a clean shutdown.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the states of the components are compared with those in the last heartbeat.
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);

/// After this time without a new heartbeat, the connection repeats the last one. The worker
/// normally provides one every 10 s, so a longer gap means that it is blocked on the disk.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(15);

/// Opens one connection after the other.
#[derive(Debug)]
pub(super) struct Connection {
    /// Empty until the agent has joined.
    pub(super) credentials: Arc<OnceLock<Credentials>>,
    pub(super) files: TlsFiles,
    pub(super) join: Option<JoinConfig>,
    /// Whether the last attempt was rejected, so that the agent has to join again.
    pub(super) is_rejected: bool,
    pub(super) server_name: Option<String>,
    pub(super) handler: SharedHandler,
    pub(super) inbox: mpsc::Receiver<ConnectionCommand>,
    /// A weak sender, so that the worker stops when the last [`UplinkHandle`](super::UplinkHandle)
    /// is dropped.
    pub(super) worker: mpsc::WeakSender<WorkerCommand>,
}

impl Connection {
    /// Runs until the worker has stopped.
    pub(super) async fn run(mut self) {
        while let Some(command) = self.inbox.recv().await {
            // All other commands are for a connection that has ended.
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

    /// Opens one connection and uses it until it ends. Returns why it ended.
    async fn run_connection(
        &mut self,
        attempt: Attempt,
        address: &str,
        hello: v1::Hello,
    ) -> String {
        let hello = v1::Hello {
            is_kubernetes_node: self.is_kubernetes_node(),
            ..hello
        };
        let (requests, receiver) = mpsc::channel(COMMANDS_MAX);
        let greeting = v1::ForwardRequest {
            kind: Some(v1::forward_request::Kind::Hello(hello)),
        };
        requests.try_send(greeting).expect("the channel is empty");

        match self.open(address, receiver).await {
            Ok(responses) => {
                self.report(attempt, ConnectionEvent::Connected).await;
                self.transfer(attempt, requests, responses).await
            }
            Err(reason) => reason,
        }
    }

    /// Returns the credentials, read again if their files have changed. First joins the cluster if joining
    /// is configured and the certificate is missing, invalid or rejected.
    async fn credentials(&self, is_rejected: bool) -> anyhow::Result<&Credentials> {
        if let Some(config) = &self.join
            && (is_rejected || self.lacks_certificate(&config.name))
        {
            let token = read_secret(&config.token_file)
                .map_err(anyhow::Error::msg)
                .context("failed to join")?;
            join(&config.server, &token, &config.name, &self.files)
                .await
                .context("failed to join")?;
            tracing::info!(server = config.server, "joined the cluster");
        }

        let Some(credentials) = self.credentials.get() else {
            let loaded = Credentials::load(self.files.clone(), Role::Agent)?;
            return Ok(self.credentials.get_or_init(|| loaded));
        };
        if let Err(error) = credentials.refresh() {
            tracing::warn!(%error, "failed to reload certificates, keeping the previous ones");
        }
        Ok(credentials)
    }

    /// An expired certificate needs no token, as long as the aggregators renew it.
    fn lacks_certificate(&self, name: &str) -> bool {
        !has_certificate(&self.files, name) && !awaits_renewal(&self.files, name)
    }

    /// Whether the agent proves its node with a service account token.
    fn is_kubernetes_node(&self) -> bool {
        let token = self.join.as_ref().map(|join| read_secret(&join.token_file));
        token.is_some_and(|token| token.is_ok_and(|token| is_service_account_token(&token)))
    }

    /// Connects to an aggregator and opens the stream, whose requests come from `requests`.
    async fn open(
        &mut self,
        address: &str,
        requests: mpsc::Receiver<v1::ForwardRequest>,
    ) -> Result<Streaming<v1::ForwardResponse>, String> {
        // A rejected certificate makes `credentials` join the cluster again. The flag is cleared, so
        // that after a failed join the next attempt uses the certificate on disk: `tiercel-agent
        // join` may have replaced it meanwhile.
        let is_rejected = std::mem::take(&mut self.is_rejected);
        let credentials = self.credentials(is_rejected).await;
        let tls = ClientTls::new(credentials.map_err(|error| Chain(&*error).to_string())?);

        let connection = tls.connect(address, self.server_name.as_deref()).await;
        let channel = connection.map_err(|error| Chain(&error).to_string())?;

        let mut client = IngestClient::new(channel);
        let opened =
            tokio::time::timeout(OPEN_TIMEOUT, client.forward(ReceiverStream::new(requests))).await;
        let response = opened
            .map_err(|_| format!("aggregator did not open the stream within {OPEN_TIMEOUT:?}"))?;
        match response {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => {
                self.is_rejected = status.code() == REJECTED;
                Err(WireError::from(&status).to_string())
            }
        }
    }

    /// Passes requests from the worker to the aggregator, and responses back, until the connection
    /// ends. Returns why it ended. `attempt` identifies this connection, and each command names the
    /// connection that it is for.
    async fn transfer(
        &mut self,
        attempt: Attempt,
        requests: mpsc::Sender<v1::ForwardRequest>,
        mut responses: Streaming<v1::ForwardResponse>,
    ) -> String {
        let mut last_heartbeat = None;
        let mut health_checks = tokio::time::interval(HEALTH_INTERVAL);
        health_checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                // The last heartbeat is sent again if it is old, or if the health of the agent's
                // components has changed.
                _ = health_checks.tick() => if let Some(request) = last_heartbeat.as_mut().and_then(repeat_heartbeat) {
                    // If the queue is full, a later heartbeat gets through.
                    requests.try_send(request).unwrap_or_default();
                },
                command = self.inbox.recv() => match command {
                    Some(ConnectionCommand::Request { attempt: target, mut request }) if target == attempt => {
                        if let Some(v1::forward_request::Kind::Heartbeat(heartbeat)) = &mut request.kind {
                            heartbeat.components = problems();
                            last_heartbeat = Some((Instant::now(), heartbeat.clone()));
                        }
                        if requests.send(*request).await.is_err() {
                            return "connection was closed".to_owned();
                        }
                    }
                    Some(ConnectionCommand::Disconnect { attempt: target }) if target == attempt => {
                        return "closed by the agent".to_owned();
                    }
                    Some(ConnectionCommand::Goodbye { attempt: target, done }) if target == attempt => {
                        say_goodbye(requests, responses).await;
                        // The caller may have timed out.
                        done.send(()).unwrap_or_default();
                        return "the agent is stopping".to_owned();
                    }
                    // These commands are for an earlier connection.
                    Some(
                        ConnectionCommand::Connect { .. }
                        | ConnectionCommand::Request { .. }
                        | ConnectionCommand::Disconnect { .. }
                        | ConnectionCommand::Goodbye { .. },
                    ) => {}
                    None => return "closed by the agent".to_owned(),
                },
                response = responses.message() => match response {
                    Ok(Some(v1::ForwardResponse { kind: Some(v1::forward_response::Kind::Request(request)) })) => {
                        self.handler.start(request, &requests);
                    }
                    Ok(Some(response)) => self.report(attempt, ConnectionEvent::Response(response)).await,
                    Ok(None) => return "aggregator closed the stream".to_owned(),
                    Err(status) => return WireError::from(&status).to_string(),
                },
            }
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

/// Returns the components that are not ok.
fn problems() -> Vec<v1::Component> {
    let problems = components()
        .all()
        .into_iter()
        .filter(|component| component.state != State::Ok);
    problems
        .map(|component| v1::Component {
            name: component.name,
            has_failed: component.state == State::Failed,
            reason: component.reason,
            since_unix_millis: component.since_ms,
        })
        .collect()
}

/// Updates the states of the components in the last heartbeat. Returns the heartbeat if it must be
/// sent again, because the states have changed or it is old.
fn repeat_heartbeat(
    (sent_at, heartbeat): &mut (Instant, v1::Heartbeat),
) -> Option<v1::ForwardRequest> {
    let previous = std::mem::replace(&mut heartbeat.components, problems());
    if previous == heartbeat.components && sent_at.elapsed() < HEARTBEAT_AGE_MAX {
        return None;
    }

    *sent_at = Instant::now();
    Some(v1::ForwardRequest {
        kind: Some(v1::forward_request::Kind::Heartbeat(heartbeat.clone())),
    })
}

/// Sends the goodbye and waits until the aggregator closes the stream, which it does after it has
/// read all requests.
async fn say_goodbye(
    requests: mpsc::Sender<v1::ForwardRequest>,
    mut responses: Streaming<v1::ForwardResponse>,
) {
    let goodbye = v1::ForwardRequest {
        kind: Some(v1::forward_request::Kind::Goodbye(v1::Goodbye {})),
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
