//! Clients that try to fill the memory of a real aggregator or agent through each of its listeners.
//!
//! After each attack, while its connections are still open, honest clients must be served. In the
//! end the process must never have grown by [`GROWTH_MIB_MAX`]. Without limits, most of the attacks
//! take several times as much.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]
#![expect(
    clippy::print_stdout,
    reason = "the memory after each attack is a result"
)]

use std::error::Error as _;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scope, Scratch, default_rules,
    free_address, get, metric_sum, missing_kernel_support, peak_resident_mib, resident_mib, skip,
    wait_for,
};
use tiercel_tls::{ClientTls, ConnectError, Credentials, Role, TlsFiles};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::tls::send_alert;

const GROWTH_MIB_MAX: f64 = 128.0;

/// This is more than any listener keeps open for clients without a certificate.
const MANY: usize = 2500;

/// An attacker does not wait longer than this for a server that has stopped reading.
const PATIENCE: Duration = Duration::from_secs(2);

/// An honest client must be served within this time, by a debug build that shares the machine with
/// other tests. It is shorter than the time limit for a body, which would end the attack.
const SERVICE_LIMIT: Duration = Duration::from_secs(25);

const PASSWORD: &str = "correct horse battery staple";

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Whatever keeps a connection of an attack open.
type Held = Box<dyn Send>;

/// A listener, as an attacker reaches it.
struct Target {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    /// The address from which the client connects.
    source: Ipv4Addr,
}

impl Target {
    fn plain(address: SocketAddr) -> Self {
        Self {
            address,
            tls: None,
            source: Ipv4Addr::LOCALHOST,
        }
    }

    fn with_tls(address: SocketAddr, client: &ClientTls, protocol: &str) -> Self {
        let mut config = client.web_config();
        config.alpn_protocols = vec![protocol.into()];
        Self {
            tls: Some(Arc::new(config)),
            ..Self::plain(address)
        }
    }

    async fn connect(&self) -> Option<Box<dyn Stream>> {
        // With a small buffer, unread responses stay in the server instead of the kernel.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        socket.bind((self.source, 0).into()).unwrap();
        let stream = socket.connect(self.address).await.ok()?;

        let Some(config) = &self.tls else {
            return Some(Box::new(stream));
        };
        let name = "localhost".try_into().unwrap();
        let stream = TlsConnector::from(config.clone())
            .connect(name, stream)
            .await;
        Some(Box::new(stream.ok()?))
    }

    /// Sends a request as an honest client, and checks that it is answered with the status 200.
    async fn check_request(&self, request: &[u8]) {
        let exchange = async {
            let mut stream = self.connect().await.expect("the client was shut out");
            stream.write_all(request).await.unwrap();
            let mut status = [0; 12];
            stream.read_exact(&mut status).await.unwrap();
            status
        };

        let status = timeout(SERVICE_LIMIT, exchange).await;
        let status = status.expect("the client was not served in time");
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
    }

    /// Posts a document as an honest client, and checks that it is accepted.
    async fn check_post(&self, path: &str, document: &Value) {
        let request = request_with_body(path, "", document.to_string().as_bytes());
        self.check_request(&request).await;
    }

    /// Sends the same bytes on many connections, and keeps them open without reading.
    async fn send_on(&self, connections: usize, bytes: &[u8]) -> Vec<Held> {
        let send = async |_| {
            let mut stream = self.connect().await?;
            drop(timeout(PATIENCE, stream.write_all(bytes)).await);
            drop(timeout(PATIENCE, stream.flush()).await);
            Some(Box::new(stream) as Held)
        };
        open_all(connections, send).await
    }

    /// Fills the table for header compression on many connections with HTTP/2, which are then idle.
    async fn fill_header_tables(&self, connections: usize) -> Vec<Held> {
        let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        let fill = async |_| {
            let mut stream = self.connect().await?;
            stream.write_all(preface_and_settings).await.ok()?;

            // Each request waits for a response, so that few requests are in progress at once. The
            // server may close the connection at any time.
            let mut response = vec![0; 4096];
            for stream_id in (1..).step_by(2).take(90) {
                let exchange = async {
                    stream
                        .write_all(&request_with_indexed_path(stream_id))
                        .await?;
                    stream.flush().await?;
                    stream.read(&mut response).await
                };
                if !matches!(timeout(PATIENCE, exchange).await, Ok(Ok(1..))) {
                    break;
                }
            }
            Some(Box::new(stream) as Held)
        };
        open_all(connections, fill).await
    }

    /// Begins requests with HTTP/2 on many connections, and neither ends them nor reads responses.
    async fn begin_streams(&self, connections: usize, requests: &Streams) -> Vec<Held> {
        let begin = async |_| {
            let handshake = h2::client::Builder::new()
                .initial_window_size(1)
                .handshake(self.connect().await?);
            let (mut client, connection) = handshake.await.ok()?;
            let driver = tokio::spawn(connection);

            let mut streams = Vec::new();
            for _ in 0..requests.count {
                // Once the server's stream limit is reached, no further stream becomes ready.
                let ready = futures::future::poll_fn(|context| client.poll_ready(context));
                if !matches!(timeout(PATIENCE / 20, ready).await, Ok(Ok(()))) {
                    break;
                }
                streams.extend(requests.begin(&mut client));
            }
            Some(Box::new((Aborting(driver.abort_handle()), streams)) as Held)
        };

        let held = open_all(connections, begin).await;
        // The bodies are sent in the background.
        tokio::time::sleep(PATIENCE).await;
        held
    }
}

/// Opens connections, several at a time. The server may refuse some of them, but not most.
async fn open_all(count: usize, open: impl AsyncFn(usize) -> Option<Held>) -> Vec<Held> {
    let attempts = futures::stream::iter(0..count).map(|index| open(index));
    let opened: Vec<_> = attempts.buffer_unordered(32).collect().await;
    let held: Vec<Held> = opened.into_iter().flatten().collect();
    assert!(
        held.len() >= count / 5,
        "only {} of {count} connected",
        held.len()
    );
    held
}

/// Ends the task of a connection with HTTP/2 when it is dropped.
struct Aborting(tokio::task::AbortHandle);

impl Drop for Aborting {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The requests on one connection with HTTP/2.
struct Streams {
    count: usize,
    path: String,
    content_type: &'static str,
    /// The beginning of a body that never ends. Without a body, the method is GET.
    body: Option<Bytes>,
}

impl Streams {
    fn posting(count: usize, path: &str, content_type: &'static str, body: Vec<u8>) -> Self {
        Self {
            count,
            path: path.to_owned(),
            content_type,
            body: Some(body.into()),
        }
    }

    /// Returns requests whose first gRPC message has `bytes`, of which the last is missing.
    fn with_incomplete_message(count: usize, path: &str, bytes: u32) -> Self {
        let mut body = vec![0];
        body.extend(bytes.to_be_bytes());
        body.resize(body.len() + bytes as usize - 1, 0);
        Self::posting(count, path, "application/grpc", body)
    }

    fn begin(&self, client: &mut h2::client::SendRequest<Bytes>) -> Option<Held> {
        let request = http::Request::builder()
            .method(if self.body.is_some() { "POST" } else { "GET" })
            .uri(format!("https://localhost{}", self.path))
            .header("content-type", self.content_type)
            .body(())
            .unwrap();

        let (response, mut stream) = client.send_request(request, self.body.is_none()).ok()?;
        if let Some(body) = &self.body {
            stream.send_data(body.clone(), false).ok()?;
        }
        Some(Box::new((response, stream)))
    }
}

/// Returns a request in HTTP/1.1 with a body.
fn request_with_body(path: &str, further_headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let headers = format!("host: a\r\ncontent-type: application/json\r\ncontent-length: {length}");
    let head = format!("POST {path} HTTP/1.1\r\n{headers}\r\n{further_headers}\r\n");
    [head.as_bytes(), body].concat()
}

fn compressed_request(path: &str, text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    request_with_body(
        path,
        "content-encoding: gzip\r\n",
        &encoder.finish().unwrap(),
    )
}

/// Returns records of TLS with the beginning of a ClientHello, nearly as long as rustls accepts.
fn incomplete_client_hello() -> Vec<u8> {
    const RECORD_BYTES: u16 = 16_000;

    // The message has the type 1, and announces 0xfff0 bytes.
    let mut message = vec![1, 0, 0xff, 0xf0];
    message.resize(4 * usize::from(RECORD_BYTES), 0);

    // Each record has the content type 22, the version 3.1, and its length.
    message
        .chunks(RECORD_BYTES.into())
        .flat_map(|part| [&[22, 3, 1][..], &RECORD_BYTES.to_be_bytes(), part].concat())
        .collect()
}

/// Returns a frame of HTTP/2 with a whole request of 16 kB, whose path the server must add to its
/// table for header compression (RFC 7541, section 6.2.1).
fn request_with_indexed_path(stream_id: u32) -> Vec<u8> {
    let get_with_https = b"\x82\x87";
    let indexed_path = b"\x44\x07/readyz";
    // The header `x` is not added to the table. The last three bytes encode its length, 16,000.
    let filler = b"\x00\x01x\x7f\x81\x7c";
    let headers = [&get_with_https[..], indexed_path, filler, &[b'x'; 16_000]].concat();

    // The frame has the type HEADERS, and the flags END_STREAM and END_HEADERS.
    let [_, length @ ..] = u32::try_from(headers.len()).unwrap().to_be_bytes();
    [&length[..], &[1, 5], &stream_id.to_be_bytes(), &headers].concat()
}

/// A process under attack.
struct Victim<'a> {
    pid: u32,
    resident_mib_before: f64,
    runtime: &'a Runtime,
    /// Fails if honest clients are not served.
    check_service: &'a dyn Fn(),
}

impl<'a> Victim<'a> {
    fn new(pid: u32, runtime: &'a Runtime, check_service: &'a dyn Fn()) -> Self {
        let (_, permitted) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, permitted, permitted).unwrap();

        // Startup and the first login cause memory peaks that must not count as an attack. So log
        // in once, and then reset the peak by writing 5 to `clear_refs`.
        check_service();
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
        Self {
            pid,
            resident_mib_before: resident_mib(pid).unwrap(),
            runtime,
            check_service,
        }
    }

    fn withstand(&self, name: &str, attack: impl Future<Output = Vec<Held>>) {
        let held = self.runtime.block_on(attack);
        (self.check_service)();

        let growth = peak_resident_mib(self.pid).unwrap() - self.resident_mib_before;
        println!(
            "{name}: {} connections, highest growth {growth:.0} MiB",
            held.len()
        );
        assert!(growth < GROWTH_MIB_MAX, "{name}: grew by {growth:.0} MiB");
    }

    /// Runs the attacks that are possible with HTTP/1.1. The listener reads up to `body_bytes` at
    /// `post_path`, and has its largest response at `get_path`.
    fn withstand_http(&self, target: &Target, post_path: &str, body_bytes: usize, get_path: &str) {
        self.withstand_slow_requests(target, post_path, body_bytes);
        self.withstand_amplification(target, post_path, get_path);
    }

    /// Runs the attacks with requests that never become complete.
    fn withstand_slow_requests(&self, target: &Target, post_path: &str, body_bytes: usize) {
        self.withstand("silent connections", target.send_on(MANY, b""));

        // These sizes are just below the limits of the listeners.
        for kib in [7, 31] {
            let headers = format!("GET / HTTP/1.1\r\ncookie: {}", "x".repeat(kib << 10));
            let name = format!("slow headers of {kib} KiB");
            self.withstand(&name, target.send_on(MANY, headers.as_bytes()));
        }

        // Send bodies that lack their last byte. Small bodies let the attacker occupy the most
        // connections, and large bodies occupy the most memory per connection.
        for (connections, bytes) in [(1500, 40 << 10), ((400 << 20) / body_bytes, body_bytes)] {
            let mut request = request_with_body(post_path, "", &vec![b' '; bytes]);
            request.pop();
            let name = format!("slow bodies of {} KiB", bytes >> 10);
            self.withstand(&name, target.send_on(connections, &request));
        }
    }

    /// Runs the attacks with small requests, for which the server needs much more than their size.
    fn withstand_amplification(&self, target: &Target, post_path: &str, get_path: &str) {
        let request = compressed_request(post_path, &" ".repeat(16 << 20));
        self.withstand("compressed bodies", target.send_on(32, &request));

        let requests = format!("GET {get_path} HTTP/1.1\r\nhost: a\r\n\r\n").repeat(20);
        self.withstand("unread responses", target.send_on(300, requests.as_bytes()));
    }

    /// Runs the attacks on a listener for gRPC that need no certificate.
    fn withstand_grpc_outsider(&self, address: SocketAddr) {
        let outsider = Target::plain(address);
        self.withstand("silent connections", outsider.send_on(MANY, b""));

        let hello = incomplete_client_hello();
        self.withstand("slow handshakes", outsider.send_on(MANY, &hello));
    }

    /// Runs the attacks on a listener for gRPC for which `insider` has a valid certificate.
    fn withstand_grpc_insider(&self, insider: &Target, path: &str, message_bytes: u32) {
        self.withstand("idle connections", insider.send_on(500, b""));

        let streams = Streams::with_incomplete_message(20, path, message_bytes);
        self.withstand("slow messages", insider.begin_streams(20, &streams));
    }
}

/// Checks that an honest client of gRPC is served within [`SERVICE_LIMIT`]. The client retries
/// after a timeout: an attempt must wait behind all connections that the listener has not accepted
/// yet, and its own time limit is shorter.
async fn check_grpc_connection(client: &ClientTls, address: &str) {
    let connecting = async {
        while let Err(error) = client.connect(address, Some("localhost")).await {
            let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
            let has_timed_out = causes
                .any(|cause| matches!(cause.downcast_ref(), Some(ConnectError::Timeout { .. })));
            assert!(has_timed_out, "{error:?}");
        }
    };

    let began = Instant::now();
    let served = timeout(SERVICE_LIMIT, connecting).await;
    served.expect("the client was not served in time");
    println!("a client of gRPC was served after {:.1?}", began.elapsed());
}

/// One aggregator with all its listeners.
struct Aggregator {
    cluster: Cluster,
    pki: Pki,
    api_http: SocketAddr,
    anonymous: ClientTls,
    agent: ClientTls,
    runtime: Runtime,
    _scratch: Scratch,
}

impl Aggregator {
    /// Starts a cluster of one member that also serves the API over plain HTTP, and waits until it
    /// has created the user `admin` from the password file.
    fn start(name: &str) -> Self {
        let scratch = Scratch::new(name).unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        std::fs::write(scratch.join("password"), PASSWORD).unwrap();

        let api_http = free_address().unwrap();
        let settings = json!({
            "listen": {"api_http": api_http},
            "api": {"admin_password_file": scratch.join("password")},
        });
        let setup = ClusterSetup {
            members: 1,
            webhook: "http://127.0.0.1:9/".to_owned(),
            rate_per_minute: 60,
        };
        let cluster =
            Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings)
                .unwrap();

        let has_admin = || {
            let users = cluster.get(0, "/api/v1/users").ok()?;
            users.to_string().contains("\"admin\"").then_some(())
        };
        wait_for("the first user", Duration::from_secs(30), has_admin).unwrap();

        Self {
            anonymous: ClientTls::anonymous(&scratch.join("pki/ca.pem")).unwrap(),
            agent: client(&pki, Role::Agent, "web-1"),
            cluster,
            pki,
            api_http,
            runtime: Runtime::new().unwrap(),
            _scratch: scratch,
        }
    }

    /// Runs attacks, and checks that they were counted.
    fn attack(&self, attacks: impl FnOnce(&Victim<'_>)) {
        self.attack_without_rejections(attacks);

        let metrics = self.cluster.metrics(0).unwrap();
        assert!(metric_sum(&metrics, "tiercel_aggregator_connections_rejected_total") > 0);
    }

    /// Runs attacks that may stay below the limits of the listener.
    fn attack_without_rejections(&self, attacks: impl FnOnce(&Victim<'_>)) {
        let check_service = || self.check_service();
        let pid = self.cluster.node(0).daemon().pid();
        attacks(&Victim::new(pid, &self.runtime, &check_service));
    }

    /// Logs in on both listeners of the API, and sends an alert as an agent and as Falco.
    fn check_service(&self) {
        let login = json!({"name": "admin", "password": PASSWORD});
        let proxied = Target::plain(self.api_http);
        self.runtime
            .block_on(proxied.check_post("/api/v1/session", &login));

        // The login above comes from the same address as the attacks, as it would behind a proxy.
        // The login over TLS needs another address, because a new connection does not displace
        // recent TLS handshakes from its own address.
        let api = Target {
            source: Ipv4Addr::new(127, 0, 0, 2),
            ..Target::with_tls(self.cluster.api_addresses()[0], &self.anonymous, "http/1.1")
        };
        self.runtime
            .block_on(api.check_post("/api/v1/session", &login));

        let sending = send_alert(&self.agent, self.cluster.ingest_addresses()[0]);
        self.runtime.block_on(sending).unwrap();

        let alert = json!({"rule": "Test", "priority": "Warning", "output": "test"});
        let input = Target::plain(self.cluster.http_input_addresses()[0]);
        self.runtime.block_on(input.check_post("/", &alert));
    }

    /// Returns the path of the script of the web UI, which is the largest response without a login.
    fn script_path(&self) -> String {
        let (_, page) = get(self.api_http, "/").unwrap();
        let mut quoted = page.split('"');
        let script = quoted.find(|text| text.contains("assets/") && text.ends_with(".js"));
        script.unwrap().trim_start_matches('.').to_owned()
    }
}

fn client(pki: &Pki, role: Role, name: &str) -> ClientTls {
    ClientTls::new(&Credentials::load(pki.issue(role, name).unwrap(), role).unwrap())
}

/// Each `withstand` holds the connections of an attack open, and asserts that the server still
/// answers and that its memory stays within a limit.
#[test]
fn api_withstands_hostile_clients_with_http2() {
    let aggregator = Aggregator::start("hostile-api");
    let address = aggregator.cluster.api_addresses()[0];
    let script = aggregator.script_path();

    aggregator.attack(|victim| {
        let http2 = Target::with_tls(address, &aggregator.anonymous, "h2");
        // Returns `count` login requests for one connection. Each has a body of 240 KiB that never
        // ends. The first argument of `begin_streams` below is the number of connections.
        let logins = |count| {
            Streams::posting(
                count,
                "/api/v1/session",
                "application/json",
                vec![b' '; 240 << 10],
            )
        };
        victim.withstand(
            "slow bodies on one connection",
            http2.begin_streams(1, &logins(3200)),
        );
        victim.withstand(
            "slow bodies with HTTP/2",
            http2.begin_streams(20, &logins(100)),
        );

        // Request the script of the web UI many times, and never read it.
        let downloads = Streams {
            count: 100,
            path: script.clone(),
            content_type: "text/plain",
            body: None,
        };
        victim.withstand(
            "unread responses with HTTP/2",
            http2.begin_streams(100, &downloads),
        );

        let connections = 120;
        victim.withstand("full header tables", http2.fill_header_tables(connections));
    });
}

#[test]
fn api_withstands_hostile_clients_with_http1() {
    let aggregator = Aggregator::start("hostile-api-http1");
    let address = aggregator.cluster.api_addresses()[0];
    let target = Target::with_tls(address, &aggregator.anonymous, "http/1.1");
    let script = aggregator.script_path();

    aggregator
        .attack(|victim| victim.withstand_http(&target, "/api/v1/session", 256 << 10, &script));
}

#[test]
fn api_for_proxies_withstands_hostile_clients() {
    let aggregator = Aggregator::start("hostile-api-http");
    let target = Target::plain(aggregator.api_http);
    let script = aggregator.script_path();

    aggregator
        .attack(|victim| victim.withstand_http(&target, "/api/v1/session", 256 << 10, &script));
}

#[test]
fn http_input_withstands_slow_requests() {
    let aggregator = Aggregator::start("slow-input");
    let target = Target::plain(aggregator.cluster.http_input_addresses()[0]);

    aggregator.attack(|victim| victim.withstand_slow_requests(&target, "/", 8 << 20));
}

#[test]
fn http_input_withstands_amplification() {
    let aggregator = Aggregator::start("hostile-input");
    let target = Target::plain(aggregator.cluster.http_input_addresses()[0]);

    aggregator.attack_without_rejections(|victim| {
        victim.withstand_amplification(&target, "/", "/metrics");

        // As parsed JSON, each of these small objects would take more than 400 bytes.
        let objects = vec![r#"{"a":1}"#; 400_000].join(",");
        let alert =
            format!(r#"{{"rule":"Large","priority":"Debug","output_fields":{{"a":[{objects}]}}}}"#);
        let request = compressed_request("/", &alert);
        victim.withstand("compressed values", async {
            let mut stream = target.connect().await.unwrap();
            stream.write_all(&request).await.unwrap();
            let mut status = [0; 12];
            stream.read_exact(&mut status).await.unwrap();
            assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
            vec![Box::new(stream) as Held]
        });
    });
}

#[test]
fn ingest_withstands_clients_without_a_certificate() {
    let aggregator = Aggregator::start("outsider-ingest");
    let address = aggregator.cluster.ingest_addresses()[0];

    aggregator.attack(|victim| victim.withstand_grpc_outsider(address));
}

#[test]
fn ingest_withstands_a_hostile_agent() {
    let aggregator = Aggregator::start("hostile-ingest");
    let intruder = client(&aggregator.pki, Role::Agent, "web-2");
    let target = Target::with_tls(aggregator.cluster.ingest_addresses()[0], &intruder, "h2");

    aggregator.attack(|victim| {
        victim.withstand_grpc_insider(&target, "/tiercel.v1.Ingest/Forward", 2 << 20)
    });
}

#[test]
fn agents_that_share_a_certificate_keep_their_connections() {
    let aggregator = Aggregator::start("shared-certificate");
    let address = aggregator.cluster.ingest_addresses()[0];
    let target = Target::with_tls(address, &aggregator.agent, "h2");

    // The cluster accepts alerts from 64 agents with one certificate.
    let held = aggregator.runtime.block_on(target.send_on(64, b""));
    aggregator.check_service();

    assert_eq!(held.len(), 64);
    let metrics = aggregator.cluster.metrics(0).unwrap();
    assert_eq!(
        metric_sum(&metrics, "tiercel_aggregator_connections_rejected_total"),
        0
    );
}

#[test]
fn raft_withstands_clients_without_a_certificate() {
    let aggregator = Aggregator::start("outsider-raft");
    let address = aggregator.cluster.raft_addresses()[0];

    aggregator.attack(|victim| victim.withstand_grpc_outsider(address));
}

#[test]
fn raft_withstands_a_hostile_member() {
    let aggregator = Aggregator::start("hostile-raft");
    let intruder = client(&aggregator.pki, Role::Aggregator, "aggregator-9");
    let target = Target::with_tls(aggregator.cluster.raft_addresses()[0], &intruder, "h2");

    aggregator
        .attack(|victim| victim.withstand_grpc_insider(&target, "/tiercel.v1.Raft/Vote", 8 << 20));
}

fn server_tls_section(files: &TlsFiles) -> Value {
    json!({"cert_file": files.certificate, "key_file": files.key, "client_ca_file": files.ca})
}

/// Clients try to exhaust the agent's memory through each of its three listeners, for example with
/// thousands of connections or with requests that never end.
#[test]
fn agent_withstands_hostile_clients() {
    if let Some(reason) = missing_kernel_support() {
        return skip("agent_withstands_hostile_clients", &reason);
    }
    let scratch = Scratch::new("hostile-agent").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let scope = Scope::create("hostile-agent").unwrap();

    let webhook = free_address().unwrap();
    let grpc = free_address().unwrap();
    let grpc_tls = server_tls_section(&pki.issue(Role::Aggregator, "grpc").unwrap());
    let setup = AgentSetup {
        rules: vec![default_rules()],
        scope: scope.section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["kubernetes_audit"] = json!({"webhook": {"listen": webhook, "path": "/audit"}});
        config["outputs"]["grpc"] = json!({"enabled": true, "listen": grpc, "tls": grpc_tls});
    })
    .unwrap();

    // During each attack, `Victim` asserts that all three listeners still serve honest clients, and
    // that the memory of the agent stays within a limit.
    let runtime = Runtime::new().unwrap();
    let exporter = client(&pki, Role::Client, "exporter");
    let check_service = || {
        let health = b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n";
        runtime.block_on(Target::plain(agent.status()).check_request(health));

        let batch = json!({"kind": "EventList", "items": []});
        runtime.block_on(Target::plain(webhook).check_post("/audit", &batch));

        let address = grpc.to_string();
        runtime.block_on(check_grpc_connection(&exporter, &address));
    };
    let victim = Victim::new(agent.daemon().pid(), &runtime, &check_service);

    // Attack the status server, the audit webhook and the gRPC output. `withstand_http` takes a
    // path to post to, the size of the request bodies in bytes, and a path to download.
    // `withstand_grpc_insider` takes a method and the size of its messages.
    victim.withstand_http(
        &Target::plain(agent.status()),
        "/healthz",
        8 << 20,
        "/metrics",
    );
    victim.withstand_http(&Target::plain(webhook), "/audit", 12 << 20, "/audit");
    let intruder = Target::with_tls(grpc, &client(&pki, Role::Client, "intruder"), "h2");
    victim.withstand_grpc_outsider(grpc);
    victim.withstand_grpc_insider(&intruder, "/falco.outputs.service/sub", 4 << 10);

    // The attacks were strong enough to reach a limit of the listeners.
    let metrics = agent.metrics().unwrap();
    assert!(metric_sum(&metrics, "tiercel_agent_connections_rejected_total") > 0);
}
