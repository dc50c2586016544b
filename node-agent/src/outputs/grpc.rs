//! Falco's gRPC API, for falco-exporter and other Falco clients.
//!
//! Every connected client receives every alert. Unread alerts are buffered for the next client that
//! connects, so a client can restart without missing any. If a client falls behind, its oldest
//! alerts are dropped and counted.

use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use parking_lot::Mutex;
use tiercel_alert::Alert;
use tiercel_detection::rule::ENGINE_VERSION;
use tiercel_http_server::{Limits, Protocol, Server};
use tiercel_proto::falco::{outputs, schema, version};
use tiercel_tls::falco_config;
use tokio::runtime::Builder;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use tracing::info;

use super::stats::OutputStats;
use crate::config::GrpcOutput;
use crate::exporter::REJECTIONS;

/// Maximum number of unread alerts. A full queue uses about 4 MB and covers a one-minute client
/// restart on a busy node.
const QUEUE_ALERTS_MAX: usize = 4_096;

/// Maximum number of clients. More than any node needs, but it bounds the cost of a buggy client
/// that keeps opening connections.
const CLIENTS_MAX: usize = 32;

/// Maximum request size. All requests are currently empty, so this is headroom for future fields.
const REQUEST_BYTES_MAX: usize = 4 << 10;

const LIMITS: Limits = Limits {
    protocol: Protocol::Grpc {
        keep_alive_interval: Duration::from_secs(30),
    },
    anonymous_connections_max: 2 * CLIENTS_MAX,
    connections_per_certificate_max: CLIENTS_MAX,
    streams_max: 64,
    headers_bytes_max: 8 << 10,
    body_timeout: Duration::from_secs(30),
    buffered_bytes_max: 16 << 20,
};

/// Delay between attempts to open the socket.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long clients have to read the remaining alerts at shutdown.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle that queues alerts for the gRPC server. Dropping it flushes the remaining alerts to
/// clients and stops the server.
pub(super) struct Grpc {
    queue: broadcast::Sender<Arc<outputs::Response>>,
    _stop_guard: DropGuard,
}

impl Grpc {
    /// Starts the server and adds its thread to `threads`. If the socket can't be opened yet, the
    /// thread keeps retrying.
    pub(super) fn start(
        config: &GrpcOutput,
        mut stats: OutputStats,
        threads: &mut Vec<JoinHandle<()>>,
    ) -> anyhow::Result<Self> {
        let (queue, unread) = broadcast::channel(QUEUE_ALERTS_MAX);
        let alerts = AlertService {
            queue: Arc::new(Mutex::new(Queue { unread, clients: 0 })),
            stats: stats.clone(),
        };
        let stop = CancellationToken::new();
        let factory = ServerFactory {
            config: config.clone(),
            alerts,
            stop: stop.clone(),
        };

        // Make the first attempt synchronously, so that an invalid certificate fails startup.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let first_attempt = {
            let _entered = runtime.enter();
            factory.open()
        };
        // I/O errors, such as a port in use, may be transient and are retried.
        let mut attempt = match first_attempt {
            Err(error) if !error.is::<std::io::Error>() => return Err(error),
            attempt => attempt,
        };

        let stopping = stop.clone();
        let serving = async move {
            loop {
                match attempt {
                    Ok(server) => {
                        stats.mark_recovered();
                        return server.await;
                    }
                    Err(error) => stats.log_failure(&format_args!("{error:#}")),
                }
                sleep(RETRY_INTERVAL).await;
                attempt = factory.open();
            }
        };

        let finish_timeout = async move {
            stopping.cancelled().await;
            sleep(FINISH_TIMEOUT).await;
        };
        let task = async move {
            tokio::select! {
                () = serving => {}
                () = finish_timeout => {}
            }
        };

        let thread = std::thread::Builder::new().name("output-grpc".to_owned());
        threads.push(thread.spawn(move || runtime.block_on(task))?);
        Ok(Self {
            queue,
            _stop_guard: stop.drop_guard(),
        })
    }

    pub(super) fn write(&self, alert: &Alert) {
        // Sending fails only if the server has failed, and that failure was already logged.
        _ = self.queue.send(Arc::new(to_response(alert)));
    }
}

/// The state reused across attempts to open the socket.
struct ServerFactory {
    config: GrpcOutput,
    alerts: AlertService,
    stop: CancellationToken,
}

impl ServerFactory {
    /// Opens the socket. The returned future accepts clients until `stop` is canceled, then waits
    /// for their streams to finish.
    fn open(&self) -> anyhow::Result<impl Future<Output = ()> + use<>> {
        let alerts = outputs::service_server::ServiceServer::new(self.alerts.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX);
        let version = version::service_server::ServiceServer::new(VersionService)
            .max_decoding_message_size(REQUEST_BYTES_MAX);
        let router = Routes::new(alerts).add_service(version).into_axum_router();
        let server = Server::new("outputs.grpc", LIMITS, router, REJECTIONS.clone());

        let (server, listener) = match &self.config {
            GrpcOutput::Unix(path) => (server, listen(path)?.into()),
            GrpcOutput::Tcp { address, tls } => {
                let tls = falco_config(&tls.certificate, &tls.key, &tls.ca)?;
                let listener = tiercel_http_server::bind(address)?;
                (server.with_tls(tls), listener.into())
            }
        };

        let serving = server.serve(listener, self.stop.clone())?;
        info!(listen = %self.config, "serving Falco's gRPC API");
        Ok(serving)
    }
}

/// Binds the Unix socket. Only its owner can connect, and its group if the umask allows that.
fn listen(path: &Path) -> anyhow::Result<UnixListener> {
    if let Some(directory) = path.parent() {
        tiercel_disk::create_public_directory(directory)
            .context("failed to create socket directory")?;
    }
    if fs::symlink_metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket()) {
        fs::remove_file(path).context("failed to remove stale socket")?;
    }
    Ok(UnixListener::bind(path)?)
}

/// Holds unread alerts while no client is connected.
struct Queue {
    unread: broadcast::Receiver<Arc<outputs::Response>>,
    clients: usize,
}

impl Queue {
    /// Adds a client and returns its receiver, or `None` if there are too many clients. The first
    /// client gets the backlog; additional clients get only new alerts.
    fn connect(&mut self) -> Option<broadcast::Receiver<Arc<outputs::Response>>> {
        if self.clients == CLIENTS_MAX {
            return None;
        }
        self.clients += 1;

        let new_receiver = self.unread.resubscribe();
        if self.clients == 1 {
            Some(std::mem::replace(&mut self.unread, new_receiver))
        } else {
            Some(new_receiver)
        }
    }

    /// Removes a client. If it was the last client, its unread alerts are kept for the next client.
    fn disconnect(&mut self, unread: broadcast::Receiver<Arc<outputs::Response>>) {
        self.clients -= 1;
        if self.clients == 0 {
            self.unread = unread;
        }
    }
}

#[derive(Clone)]
struct AlertService {
    queue: Arc<Mutex<Queue>>,
    stats: OutputStats,
}

type AlertStream = ReceiverStream<Result<outputs::Response, Status>>;

impl AlertService {
    /// Spawns a task that streams alerts to a client until the client closes `requests`. If
    /// `requests` is `None`, only the alerts already queued are sent.
    fn stream_alerts(
        &self,
        requests: Option<Streaming<outputs::Request>>,
    ) -> Result<Response<AlertStream>, Status> {
        let queue = Arc::clone(&self.queue);
        let unread = queue.lock().connect();
        let mut unread = unread.ok_or_else(|| Status::resource_exhausted("too many clients"))?;

        let (client, alerts) = mpsc::channel(1);
        let mut stats = self.stats.clone();
        tokio::spawn(async move {
            forward_alerts(&mut unread, requests, &client, &mut stats).await;
            queue.lock().disconnect(unread);
        });
        Ok(Response::new(ReceiverStream::new(alerts)))
    }
}

/// Forwards queued alerts until the client disconnects or the queue is closed.
async fn forward_alerts(
    unread: &mut broadcast::Receiver<Arc<outputs::Response>>,
    mut requests: Option<Streaming<outputs::Request>>,
    client: &mpsc::Sender<Result<outputs::Response, Status>>,
    stats: &mut OutputStats,
) {
    // Reserve capacity first, so an alert is dequeued only when the client can accept it.
    while let Ok(slot) = client.reserve().await {
        tokio::select! {
            biased;
            alert = unread.recv() => match alert {
                Ok(alert) => {
                    slot.send(Ok(Arc::unwrap_or_clone(alert)));
                    stats.record_success();
                }
                Err(RecvError::Lagged(dropped)) => {
                    // Start at 1, because `record_failure` below counts one more drop.
                    for _ in 1..dropped {
                        stats.count_failed("queue_full");
                    }
                    stats.record_failure("queue_full", &"client is reading too slowly");
                }
                Err(RecvError::Closed) => return,
            },
            () = wait_for_close(&mut requests) => return,
        }
    }
}

/// Waits for the client to close its request stream, or returns immediately if there is no stream.
/// The requests themselves are empty and ignored, since alerts are pushed.
async fn wait_for_close(requests: &mut Option<Streaming<outputs::Request>>) {
    if let Some(requests) = requests {
        while let Ok(Some(_)) = requests.message().await {}
    }
}

#[tonic::async_trait]
impl outputs::service_server::Service for AlertService {
    type subStream = AlertStream;
    type getStream = AlertStream;

    async fn sub(
        &self,
        requests: Request<Streaming<outputs::Request>>,
    ) -> Result<Response<AlertStream>, Status> {
        self.stream_alerts(Some(requests.into_inner()))
    }

    async fn get(&self, _: Request<outputs::Request>) -> Result<Response<AlertStream>, Status> {
        self.stream_alerts(None)
    }
}

struct VersionService;

#[tonic::async_trait]
impl version::service_server::Service for VersionService {
    async fn version(
        &self,
        _: Request<version::Request>,
    ) -> Result<Response<version::Response>, Status> {
        let [major, minor, patch] = parse_version(env!("CARGO_PKG_VERSION"));
        let [engine_major, engine_minor, engine_patch] = parse_version(ENGINE_VERSION);
        Ok(Response::new(version::Response {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            major,
            minor,
            patch,
            prerelease: env!("CARGO_PKG_VERSION_PRE").to_owned(),
            engine_major,
            engine_minor,
            engine_patch,
            engine_version: ENGINE_VERSION.to_owned(),
            ..version::Response::default()
        }))
    }
}

/// Returns the major, minor and patch versions.
fn parse_version(version: &str) -> [u32; 3] {
    let mut numbers = version
        .split(['.', '-'])
        .map(|part| part.parse().unwrap_or_default());
    std::array::from_fn(|_| numbers.next().unwrap_or_default())
}

fn to_response(alert: &Alert) -> outputs::Response {
    let source = match &*alert.source {
        "syscall" => schema::Source::Syscall,
        "k8s_audit" => schema::Source::K8sAudit,
        "internal" => schema::Source::Internal,
        _ => schema::Source::Plugin,
    };
    outputs::Response {
        time: Some((SystemTime::UNIX_EPOCH + Duration::from_nanos(alert.time.0)).into()),
        priority: alert.priority.number().into(),
        source_deprecated: source.into(),
        rule: alert.rule.to_string(),
        output: alert.output.to_string(),
        output_fields: alert
            .fields
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        hostname: alert.hostname.to_string(),
        tags: alert.tags.iter().map(ToString::to_string).collect(),
        source: alert.source.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt as _;

    use super::super::stats::OutputCounters;
    use super::super::tests::alert;
    use super::*;

    fn service() -> (Grpc, AlertService, OutputCounters) {
        let counters = OutputCounters::for_regular_outputs();
        let (queue, unread) = broadcast::channel(QUEUE_ALERTS_MAX);
        let client_queue = Arc::new(Mutex::new(Queue { unread, clients: 0 }));
        let service = AlertService {
            queue: client_queue,
            stats: OutputStats::new(&counters, "grpc", "test"),
        };
        (
            Grpc {
                queue,
                _stop_guard: CancellationToken::new().drop_guard(),
            },
            service,
            counters,
        )
    }

    async fn read(service: &AlertService) -> Vec<String> {
        let alerts = service.stream_alerts(None).unwrap().into_inner();
        alerts.map(|alert| alert.unwrap().output).collect().await
    }

    #[tokio::test]
    async fn unread_alerts_are_kept_for_the_next_client() {
        let (grpc, service, _) = service();
        grpc.write(&alert("one"));
        grpc.write(&alert("two"));
        assert_eq!(read(&service).await, ["one", "two"]);
        grpc.write(&alert("three"));
        assert_eq!(read(&service).await, ["three"]);
        assert!(read(&service).await.is_empty());
    }

    #[tokio::test]
    async fn slow_client_loses_the_oldest_alerts() {
        let (grpc, service, counters) = service();
        for number in 0..QUEUE_ALERTS_MAX + 10 {
            grpc.write(&alert(&number.to_string()));
        }
        let alerts = read(&service).await;
        assert_eq!((alerts.len(), alerts[0].as_str()), (QUEUE_ALERTS_MAX, "10"));
        assert_eq!(counters.completed(), QUEUE_ALERTS_MAX as u64 + 10);
    }
}
