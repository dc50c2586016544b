//! Many idle agents, each with its own certificate and connection.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use futures::{StreamExt as _, stream};
use tiercel_certs::{Ca, Request, Validity};
use tiercel_proto::envelope::SpoolId;
use tiercel_proto::v1;
use tiercel_proto::v1::forward_request::Kind;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

const CONCURRENT_HANDSHAKES: usize = 32;

/// Connected agents; disconnected when dropped.
#[derive(Debug)]
pub(super) struct Fleet {
    agents: Vec<Agent>,
    connect_duration: Duration,
    _runtime: Runtime,
}

/// An agent's stream, held only to keep the connection open.
#[derive(Debug)]
struct Agent {
    _requests: mpsc::Sender<v1::ForwardRequest>,
    _responses: Streaming<v1::ForwardResponse>,
}

/// Connects `agents` agents to one member.
pub(super) fn connect(directory: &Path, agents: u64, address: &str) -> anyhow::Result<Fleet> {
    let ca = Ca::load(&directory.join("pki"))?;
    let agents_directory = directory.join("fleet");
    let tls_clients =
        (0..agents).map(|number| create_tls_client(&ca, directory, &agents_directory, number));
    let tls_clients = tls_clients.collect::<anyhow::Result<Vec<_>>>()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;

    let started_at = Instant::now();
    let connecting = stream::iter(tls_clients)
        .map(|tls| open_stream(tls, address))
        .buffer_unordered(CONCURRENT_HANDSHAKES);
    let agents: Vec<anyhow::Result<Agent>> = runtime.block_on(connecting.collect());
    let agents = agents.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    Ok(Fleet {
        agents,
        connect_duration: started_at.elapsed(),
        _runtime: runtime,
    })
}

impl Fleet {
    pub(super) fn connections_per_second(&self) -> f64 {
        self.agents.len() as f64 / self.connect_duration.as_secs_f64()
    }
}

/// Issues a certificate for agent `number` and returns its TLS client.
fn create_tls_client(
    ca: &Ca,
    directory: &Path,
    agents_directory: &Path,
    number: u64,
) -> anyhow::Result<ClientTls> {
    let name = format!("fleet-{number}");
    let request = Request {
        role: Role::Agent,
        name: name.clone(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        validity: Validity::days(SystemTime::now(), 1),
    };
    let files = ca
        .issue(&request)?
        .save(agents_directory, Role::Agent, &name)?;

    let ca = directory.join("pki/ca.pem");
    let files = TlsFiles {
        ca,
        certificate: files.certificate,
        key: files.key,
    };
    Ok(ClientTls::new(&Credentials::load(files, Role::Agent)?))
}

/// Connects and sends `Hello` and a heartbeat, as an agent does.
async fn open_stream(tls: ClientTls, address: &str) -> anyhow::Result<Agent> {
    let channel = tls.connect(address, Some("localhost")).await?;
    let (requests, receiver) = mpsc::channel(2);
    let hello = v1::Hello {
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        boot_id: "fleet".to_owned(),
        spool_id: SpoolId::random().0.to_vec().into(),
        generation: 1,
        kernel_release: "6.1.0".to_owned(),
        is_kubernetes_node: false,
    };

    for kind in [
        Kind::Hello(hello),
        Kind::Heartbeat(v1::Heartbeat::default()),
    ] {
        requests
            .send(v1::ForwardRequest { kind: Some(kind) })
            .await
            .context("failed to send Hello")?;
    }

    let responses = IngestClient::new(channel)
        .forward(ReceiverStream::new(receiver))
        .await?
        .into_inner();
    Ok(Agent {
        _requests: requests,
        _responses: responses,
    })
}
