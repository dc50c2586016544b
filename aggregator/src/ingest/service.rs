//! The gRPC service for agents.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response as HttpResponse;
use axum::routing::post;
use tiercel_api::{AgentCa, IssueError, IssueTimes};
use tiercel_history::Replica;
use tiercel_http_server::{CloseWatcher, Limits, Protocol, Server};
use tiercel_proto::v1;
use tiercel_proto::v1::ingest_server::SERVICE_NAME;
use tiercel_rest::ON_HOLD_HINT;
use tiercel_tls::{Credentials, PENDING_MAX, Role, ServerTls, peer};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tracing::info;

use super::admission::Rejection;
use super::parse_queue::ParseQueue;
use super::session::Session;
use super::submit::AlertSubmitter;
use crate::grpc::{self, MessageReader};
use crate::history::Peers;
use crate::memory::Budget;

/// The maximum size of a message from an agent. A batch holds up to 512 KiB plus one 256 KiB alert;
/// the rest is headroom for skipped ranges.
const MESSAGE_BYTES_MAX: usize = 2 << 20;

/// The maximum number of unsent responses per stream.
const QUEUED_RESPONSES_MAX: usize = 64;

/// The maximum size of a probe or a certificate renewal request.
const UNARY_BYTES_MAX: usize = 16 << 10;

/// What the listener charges for an idle stream. The budget counts it as part of the connection.
const IDLE_STREAM_BYTES: usize = 18 << 10;

fn limits(budget: &Budget) -> Limits {
    Limits {
        protocol: Protocol::Grpc {
            keep_alive_interval: Duration::from_secs(15),
        },
        anonymous_connections_max: PENDING_MAX,
        // Up to 64 agents can share a certificate, and each may have a stale connection.
        connections_per_certificate_max: 128,
        // An agent uses one stream for alerts, and occasionally another to renew its certificate.
        streams_max: 4,
        headers_bytes_max: 8 << 10,
        // Long enough to transfer a full batch at 35 kbit/s.
        body_timeout: Duration::from_mins(2),
        buffered_bytes_max: budget.agents_max * IDLE_STREAM_BYTES + budget.transit_bytes,
    }
}

/// Serves agents on `listener` until `stop` is canceled. The task exits once every stream has
/// received its final responses.
///
/// # Errors
/// Returns an error if the socket can't be registered with the current tokio runtime, or a thread
/// can't be started.
pub fn serve(
    submitter: AlertSubmitter,
    history: Replica<Peers>,
    listener: TcpListener,
    credentials: &Credentials,
    agent_ca: Option<Arc<AgentCa>>,
    stop: CancellationToken,
) -> io::Result<JoinHandle<()>> {
    let budget = submitter.budget;
    let service = Arc::new(Service {
        parse_queue: ParseQueue::start(submitter.cluster.components())?,
        submitter,
        history,
        agent_ca,
        stop: stop.clone(),
    });
    let router = Router::new()
        .route(&format!("/{SERVICE_NAME}/Forward"), post(forward))
        .route(&format!("/{SERVICE_NAME}/RenewCertificate"), post(renew))
        .route(&format!("/{SERVICE_NAME}/Probe"), post(probe))
        .fallback(unknown_method)
        .layer(from_fn_with_state(service.clone(), refuse_while_on_hold))
        .with_state(service);

    // Let expired certificates through the handshake so that they can be renewed. The RPCs check
    // for expiration themselves, using `Rejection::for_peer`.
    let tls = ServerTls::new(credentials, &[Role::Agent]).allow_expired();
    let server = Server::new(
        "listen.ingest",
        limits(&budget),
        router,
        credentials.rejections(),
    )
    .with_tls(tls.grpc_config())
    .for_fleet(budget.agents_max)
    .serve(listener.into(), stop)?;
    Ok(tokio::spawn(server))
}

struct Service {
    submitter: AlertSubmitter,
    parse_queue: ParseQueue,
    history: Replica<Peers>,
    agent_ca: Option<Arc<AgentCa>>,
    stop: CancellationToken,
}

/// An agent that connected would take orders from this cluster and never return to the original.
async fn refuse_while_on_hold(
    State(service): State<Arc<Service>>,
    request: HttpRequest,
    next: Next,
) -> HttpResponse {
    if service.submitter.cluster.is_on_hold() {
        let message = format!("the restored cluster is on hold; {ON_HOLD_HINT}");
        return Status::unavailable(message).into_http();
    }
    next.run(request).await
}

async fn forward(State(service): State<Arc<Service>>, request: HttpRequest) -> HttpResponse {
    let response = service.open_session(Request::from_http(request));
    response.unwrap_or_else(Status::into_http)
}

async fn renew(State(service): State<Arc<Service>>, request: HttpRequest) -> HttpResponse {
    unary(request, |request| service.renew_certificate(request)).await
}

async fn probe(State(service): State<Arc<Service>>, request: HttpRequest) -> HttpResponse {
    unary(request, |request| service.probe(request)).await
}

async fn unknown_method(State(service): State<Arc<Service>>) -> HttpResponse {
    service.submitter.metrics.unknown_messages.increment(1);
    Status::unimplemented("unknown method").into_http()
}

/// Serves an RPC with one request message and one response message.
async fn unary<T, U, F>(request: HttpRequest, handle: impl FnOnce(Request<T>) -> F) -> HttpResponse
where
    T: prost::Message + Default,
    U: prost::Message + 'static,
    F: Future<Output = Result<Response<U>, Status>>,
{
    let (head, body) = request.into_parts();
    let call = async {
        let received = MessageReader::new(body, UNARY_BYTES_MAX).next().await?;
        let received = received.ok_or_else(|| Status::invalid_argument("request is empty"))?;
        handle(Request::from_http(HttpRequest::from_parts(
            head,
            grpc::decode(&received)?,
        )))
        .await
    };

    match call.await {
        Ok(response) => grpc::respond(tokio_stream::once(Ok(response.into_inner()))),
        Err(status) => status.into_http(),
    }
}

impl Service {
    fn open_session(&self, request: Request<Body>) -> Result<HttpResponse, Status> {
        // Agents are identified by their certificate, never by a name in a message.
        let agent = peer(&request)?.clone();
        let ca = self.agent_ca.as_deref();
        if let Some(rejection) = Rejection::for_peer(&self.submitter.cluster, &agent, ca) {
            return Err(rejection.report(&self.submitter, &agent));
        }

        let close_watcher = request.extensions().get::<CloseWatcher>().cloned();
        let (sender, responses) = mpsc::channel(QUEUED_RESPONSES_MAX);
        let session = Session::new(
            self.submitter.clone(),
            self.parse_queue.clone(),
            self.history.clone(),
            agent,
            sender,
        );
        let requests = MessageReader::new(request.into_inner(), MESSAGE_BYTES_MAX);
        tokio::spawn(session.run(requests, close_watcher, self.stop.clone()));
        Ok(grpc::respond(ReceiverStream::new(responses)))
    }

    async fn probe(
        &self,
        request: Request<v1::ProbeRequest>,
    ) -> Result<Response<v1::ProbeResponse>, Status> {
        let cluster = &self.submitter.cluster;
        cluster
            .catch_up()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;

        match Rejection::for_peer(cluster, peer(&request)?, self.agent_ca.as_deref()) {
            Some(rejection) => Err(rejection.into()),
            None => Ok(Response::new(v1::ProbeResponse {})),
        }
    }

    async fn renew_certificate(
        &self,
        request: Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        let agent = peer(&request)?.identity.name().to_owned();
        let ca = self
            .agent_ca
            .as_ref()
            .ok_or_else(|| Status::unimplemented("`agent_ca` is not configured"))?;

        let cluster = &self.submitter.cluster;
        // Catch up first. A member that missed a revocation could issue an attacker a new
        // certificate that the revocation doesn't cover.
        cluster
            .catch_up()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;

        // Read the last revocation time before checking the certificate. Otherwise, a revocation
        // could land between the two steps, and the new certificate would postdate it.
        let times = IssueTimes {
            invalidated_at: cluster.read(|state| IssueTimes::invalidated_at(state, &agent)),
            cluster: cluster.now(),
            wall: cluster.wall_time(),
        };
        match Rejection::for_peer(cluster, peer(&request)?, Some(ca)) {
            None | Some(Rejection::Expired(_)) => {}
            Some(
                rejection @ (Rejection::Revoked | Rejection::Replaced | Rejection::Unrenewable(..)),
            ) => {
                return Err(rejection.into());
            }
        }

        let certificate = ca
            .issue(&agent, &request.get_ref().signing_request, times)
            .map_err(|error| match error {
                IssueError::Request(_) => Status::invalid_argument(error.to_string()),
                IssueError::Unusable(_) => Status::unavailable(error.to_string()),
            })?;
        let ca = ca
            .trusted_ca()
            .map_err(|error| Status::unavailable(error.to_string()))?;

        info!(agent, "renewed certificate");
        Ok(Response::new(v1::RenewCertificateResponse {
            certificate,
            ca,
        }))
    }
}
