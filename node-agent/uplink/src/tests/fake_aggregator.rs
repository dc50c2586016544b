//! A fake aggregator that uses real mutual TLS, counts alerts the way the cluster does, and can
//! simulate failures.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tiercel_certs::{Ca, KeyPairFiles, Request, SigningRequest, Validity};
use tiercel_http_server::{Limits, Protocol, Server};
use tiercel_proto::v1::ingest_server::{Ingest, IngestServer};
use tiercel_proto::v1::{self, forward_request, forward_response, item};
use tiercel_tls::{Credentials, Role, ServerTls, TlsFiles, peer};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Response, Status, Streaming};

/// The CAs and certificates for one test.
pub(super) struct Pki {
    dir: TempDir,
    root_ca: Ca,
    agent_ca: Arc<Ca>,
}

impl Pki {
    pub(super) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let validity = Validity::days(SystemTime::now(), 1);
        let root_ca = Ca::create("tiercel", validity).unwrap();
        root_ca.save(dir.path()).unwrap();
        let agent_ca =
            Arc::new(Ca::read(&root_ca.create_agent_ca(dir.path(), validity).unwrap()).unwrap());
        Self {
            dir,
            root_ca,
            agent_ca,
        }
    }

    /// Issues a one-day certificate that aggregators can renew.
    pub(super) fn issue_renewable(&self, name: &str) -> TlsFiles {
        let path = self.dir.path().join(name);
        let files = TlsFiles {
            ca: self.dir.path().join("ca.pem"),
            certificate: path.clone(),
            key: path,
        };
        let request = SigningRequest::create().unwrap();
        request
            .save(&sign(&self.agent_ca, name, 1, &request.request_pem), &files)
            .unwrap();
        files
    }

    /// Returns the certificate for `name`, issuing it if necessary.
    pub(super) fn issue(&self, role: Role, name: &str) -> TlsFiles {
        let KeyPairFiles { certificate, key } = KeyPairFiles::for_peer(self.dir.path(), role, name);
        if !certificate.exists() {
            let validity = Validity::days(SystemTime::now(), 1);
            let request = Request {
                role,
                name: name.to_owned(),
                dns_names: vec![],
                addresses: vec![],
                validity,
            };
            self.root_ca
                .issue(&request)
                .unwrap()
                .save(self.dir.path(), role, name)
                .unwrap();
        }
        TlsFiles {
            ca: self.dir.path().join("ca.pem"),
            certificate,
            key,
        }
    }
}

fn sign(ca: &Ca, agent: &str, days: u32, signing_request: &str) -> String {
    let validity = Validity::days(SystemTime::now(), days);
    let request = Request {
        role: Role::Agent,
        name: agent.to_owned(),
        dns_names: vec![],
        addresses: vec![],
        validity,
    };
    ca.sign(&request, signing_request).unwrap()
}

/// How an aggregator responds to batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseMode {
    /// Acks every batch.
    AlwaysAcks,
    /// Counts every batch, but sends no acks.
    NeverAcks,
    /// Closes the stream on every sixth batch instead of acking it.
    ClosesStreams,
    /// Rejects a pseudorandom half of the batches.
    Busy,
    /// Precedes every ack with a message and a request of unknown types.
    NewerRelease,
}

/// State shared by all cluster members.
#[derive(Debug, Clone, Default)]
pub(super) struct Cluster(Arc<Mutex<ClusterState>>);

#[derive(Debug, Default)]
pub(super) struct ClusterState {
    pub(super) next_sequences: BTreeMap<(Vec<u8>, u32, u32), u64>,
    /// Alert timestamps, which tests use as alert numbers, in arrival order.
    pub(super) alerts: Vec<u64>,
    pub(super) retransmitted: u64,
    pub(super) skipped: u64,
    pub(super) batches: u64,
    pub(super) heartbeats: Vec<v1::Heartbeat>,
    pub(super) hellos: Vec<v1::Hello>,
    pub(super) agents: Vec<String>,
    pub(super) goodbyes: u64,
    pub(super) activities: u64,
    pub(super) responses: Vec<v1::AgentResponse>,
    /// Sent in response to an agent's hello.
    pub(super) members: Option<v1::Members>,
}

impl Cluster {
    /// Creates a cluster that announces its ID and ancestors to agents.
    pub(super) fn with_id(id: &str, ancestors: &[&str]) -> Self {
        let ancestors = ancestors.iter().map(ToString::to_string).collect();
        let members = v1::Members {
            addresses: Vec::new(),
            cluster_id: id.to_owned(),
            ancestors,
            capabilities: Vec::new(),
        };
        Self(Arc::new(Mutex::new(ClusterState {
            members: Some(members),
            ..ClusterState::default()
        })))
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        read(&self.0.lock().unwrap())
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut ClusterState) -> T) -> T {
        change(&mut self.0.lock().unwrap())
    }
}

impl ClusterState {
    /// Records a batch, counting each sequence number once, and returns the sequence number to ack.
    /// If the batch would leave a gap, fails with the expected sequence number.
    fn add(&mut self, batch: &v1::Batch) -> Result<u64, u64> {
        self.batches += 1;

        let next = self
            .next_sequences
            .entry((batch.spool_id.to_vec(), batch.generation, batch.lane))
            .or_insert(1);
        if batch.first_sequence > *next {
            return Err(*next);
        }
        let mut sequence = batch.first_sequence;
        for item in &batch.items {
            match item.kind.as_ref().unwrap() {
                item::Kind::Alert(alert) if sequence >= *next => {
                    self.alerts.push(alert.time_unix_nanos)
                }
                item::Kind::Alert(_) => self.retransmitted += 1,
                item::Kind::SkippedRange(skip) => {
                    // Only the part of the range at or after `next` is new.
                    self.skipped += (sequence + skip.count).saturating_sub(sequence.max(*next));

                    // The increment after the `match` accounts for the range's last sequence
                    // number.
                    sequence += skip.count - 1;
                }
            }
            sequence += 1;
            *next = (*next).max(sequence);
        }
        Ok(*next - 1)
    }
}

const LIMITS: Limits = Limits {
    protocol: Protocol::Grpc {
        keep_alive_interval: Duration::from_secs(15),
    },
    anonymous_connections_max: 64,
    connections_per_certificate_max: 4,
    streams_max: 4,
    headers_bytes_max: 8 << 10,
    body_timeout: Duration::from_secs(60),
    buffered_bytes_max: 64 << 20,
};

/// A cluster member. Dropping it closes its connections as if the process had been killed.
pub(super) struct FakeAggregator {
    pub(super) address: String,
    runtime: Option<Runtime>,
}

impl FakeAggregator {
    /// Starts an aggregator on a free port with its own runtime. It records requests in `cluster`
    /// and responds to batches according to `mode`.
    pub(super) fn start(pki: &Pki, name: &str, cluster: &Cluster, mode: ResponseMode) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let credentials =
            Credentials::load(pki.issue(Role::Aggregator, name), Role::Aggregator).unwrap();
        let service = IngestServer::new(Service {
            cluster: cluster.clone(),
            mode,
            agent_ca: Arc::clone(&pki.agent_ca),
            ca: std::fs::read_to_string(pki.dir.path().join("ca.pem")).unwrap(),
        });
        let router = Routes::new(service).into_axum_router();
        let server = Server::new("ingest", LIMITS, router, credentials.rejections())
            .with_tls(ServerTls::new(&credentials, &[Role::Agent]).grpc_config());
        runtime.spawn(async move {
            let serving = server.serve(listener.into(), CancellationToken::new());
            serving.unwrap().await;
        });
        Self {
            address,
            runtime: Some(runtime),
        }
    }
}

impl Drop for FakeAggregator {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

struct Service {
    cluster: Cluster,
    mode: ResponseMode,
    agent_ca: Arc<Ca>,
    /// The cluster's PEM-encoded CA certificates.
    ca: String,
}

#[tonic::async_trait]
impl Ingest for Service {
    type ForwardStream = ReceiverStream<Result<v1::ForwardResponse, Status>>;

    async fn probe(
        &self,
        _: tonic::Request<v1::ProbeRequest>,
    ) -> Result<Response<v1::ProbeResponse>, Status> {
        Ok(Response::new(v1::ProbeResponse {}))
    }

    async fn forward(
        &self,
        request: tonic::Request<Streaming<v1::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let agent = peer(&request)?.identity.to_string();
        self.cluster.update(|state| state.agents.push(agent));
        let (responses, receiver) = mpsc::channel(64);
        tokio::spawn(serve(
            self.cluster.clone(),
            self.mode,
            request.into_inner(),
            responses,
        ));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn renew_certificate(
        &self,
        request: tonic::Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        let agent = peer(&request)?.identity.name().to_owned();
        let certificate = sign(
            &self.agent_ca,
            &agent,
            90,
            &request.get_ref().signing_request,
        );
        Ok(Response::new(v1::RenewCertificateResponse {
            certificate,
            ca: self.ca.clone(),
        }))
    }
}

/// Serves one agent's stream.
async fn serve(
    cluster: Cluster,
    mode: ResponseMode,
    mut requests: Streaming<v1::ForwardRequest>,
    responses: mpsc::Sender<Result<v1::ForwardResponse, Status>>,
) {
    while let Ok(Some(request)) = requests.message().await {
        let batch = match request.kind.unwrap() {
            forward_request::Kind::Hello(hello) => {
                let members = cluster.update(|state| {
                    state.hellos.push(hello);
                    state.members.clone()
                });
                if let Some(members) = members {
                    let kind = Some(forward_response::Kind::Members(members));
                    drop(responses.send(Ok(v1::ForwardResponse { kind })).await);
                }
                continue;
            }
            forward_request::Kind::Heartbeat(heartbeat) => {
                cluster.update(|state| state.heartbeats.push(heartbeat));
                continue;
            }
            forward_request::Kind::Goodbye(_) => {
                cluster.update(|state| state.goodbyes += 1);
                continue;
            }
            forward_request::Kind::Activity(_) => {
                cluster.update(|state| state.activities += 1);
                continue;
            }
            forward_request::Kind::Response(response) => {
                cluster.update(|state| state.responses.push(response));
                continue;
            }
            forward_request::Kind::Rules(_) => continue,
            forward_request::Kind::Batch(batch) => batch,
        };

        let (batch_number, result) = cluster.update(|state| {
            let is_rejected = mode == ResponseMode::Busy && should_reject(state.batches);
            let result = if is_rejected {
                state.batches += 1;

                // 0 means that no particular sequence number is expected.
                Err(0)
            } else {
                state.add(&batch)
            };
            (state.batches, result)
        });

        match mode {
            ResponseMode::NeverAcks => continue,
            ResponseMode::NewerRelease => {
                // An unknown type decodes to `None`.
                let request = v1::AgentRequest {
                    id: batch_number,
                    timeout_millis: 1_000,
                    kind: None,
                };
                for kind in [None, Some(forward_response::Kind::Request(request))] {
                    drop(responses.send(Ok(v1::ForwardResponse { kind })).await);
                }
            }
            ResponseMode::ClosesStreams if batch_number.is_multiple_of(6) => return,
            ResponseMode::AlwaysAcks | ResponseMode::Busy | ResponseMode::ClosesStreams => {}
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        if responses.send(Ok(response(&batch, result))).await.is_err() {
            return;
        }
    }
}

/// Picks half of the batches by hashing the batch number. Strictly alternating could reject the
/// same alerts on every retransmission.
fn should_reject(batch_number: u64) -> bool {
    batch_number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 63 == 1
}

/// Builds an ack for `Ok(last stored sequence)`, or a rejection for `Err(expected sequence)`.
fn response(batch: &v1::Batch, result: Result<u64, u64>) -> v1::ForwardResponse {
    let v1::Batch {
        spool_id,
        generation,
        lane,
        ..
    } = batch.clone();
    let kind = match result {
        Ok(sequence) => forward_response::Kind::Ack(v1::Ack {
            spool_id,
            generation,
            lane,
            sequence,
            log_index: 1,
            unverified_time_unix_nanos: None,
            window_bytes: tiercel_proto::SendWindow::MAX.bytes(),
        }),
        Err(expected_sequence) => forward_response::Kind::Retry(v1::Retry {
            spool_id,
            generation,
            lane,
            delay_millis: 5,
            expected_sequence,
            reason: "busy".to_owned(),
            leader_address: String::new(),
            is_conflict: false,
        }),
    };
    v1::ForwardResponse { kind: Some(kind) }
}
