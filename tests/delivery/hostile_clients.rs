//! Memory exhaustion attacks against each listener of a real aggregator and agent.
//!
//! After each attack, while its connections are still open, legitimate clients must be served and
//! peak memory growth must be under [`GROWTH_MIB_MAX`]. Without the listener limits, most of these
//! attacks would use several times that much.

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
use tiercel_proto::v1;
use tiercel_proto::v1::forward_request::Kind;
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Host, Pki, Scope, Scratch, builtin_rules_dir,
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

/// More connections than any listener keeps open for clients without a certificate.
const FLOOD_CONNECTIONS: usize = 2500;

/// How long an attacker waits for a server that has stopped reading.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Deadline for serving a legitimate client. Long enough for a debug build that shares the machine
/// with other tests, but shorter than the request body timeout, which would end the attack.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(25);

const PASSWORD: &str = "correct horse battery staple";

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Keeps an attacker's connection open until dropped.
type ConnectionGuard = Box<dyn Send>;

/// A listener under attack, and the settings for connecting to it.
struct Target {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    /// The client's source address.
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
        // Use a small receive buffer, so that unread responses pile up in the server's memory
        // instead of in the kernel.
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

    /// Returns the start of the response, such as `HTTP/1.1 200`.
    async fn send(&self, request: &[u8]) -> String {
        let mut stream = self.connect().await.expect("the client failed to connect");
        stream.write_all(request).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        String::from_utf8_lossy(&status).into_owned()
    }

    /// Sends a legitimate request and asserts that the response status is 200.
    async fn check_request(&self, request: &[u8]) {
        check_served(self.send(request)).await;
    }

    /// Posts an audit batch as a log shipper does, resending it while the webhook's queue is full.
    async fn check_audit_batch(&self) {
        let request = request_with_body("/audit", "", br#"{"kind": "EventList", "items": []}"#);
        let deliver = async {
            loop {
                let status = self.send(&request).await;
                if status != "HTTP/1.1 429" {
                    return status;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        check_served(deliver).await;
    }

    /// Posts a legitimate JSON document and asserts that it's accepted.
    async fn check_post(&self, path: &str, document: &Value) {
        let request = request_with_body(path, "", document.to_string().as_bytes());
        self.check_request(&request).await;
    }

    /// Sends the same bytes on many connections, and keeps them open without reading.
    async fn flood(&self, connections: usize, bytes: &[u8]) -> Vec<ConnectionGuard> {
        let send = async |_| {
            let mut stream = self.connect().await?;
            drop(timeout(STALL_TIMEOUT, stream.write_all(bytes)).await);
            drop(timeout(STALL_TIMEOUT, stream.flush()).await);
            Some(Box::new(stream) as ConnectionGuard)
        };
        open_all(connections, send).await
    }

    /// Fills the HPACK table on many HTTP/2 connections, then leaves them idle.
    async fn fill_header_tables(&self, connections: usize) -> Vec<ConnectionGuard> {
        let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        let fill = async |_| {
            let mut stream = self.connect().await?;
            stream.write_all(preface_and_settings).await.ok()?;

            // Wait for each response to keep the number of in-flight requests low. The server may
            // close the connection at any time.
            let mut response = vec![0; 4096];
            for stream_id in (1..).step_by(2).take(90) {
                let exchange = async {
                    stream
                        .write_all(&request_with_indexed_path(stream_id))
                        .await?;
                    stream.flush().await?;
                    stream.read(&mut response).await
                };
                if !matches!(timeout(STALL_TIMEOUT, exchange).await, Ok(Ok(1..))) {
                    break;
                }
            }
            Some(Box::new(stream) as ConnectionGuard)
        };
        open_all(connections, fill).await
    }

    /// Starts HTTP/2 requests on many connections, without finishing them or reading the responses.
    async fn open_streams(
        &self,
        connections: usize,
        requests: &Http2Requests,
    ) -> Vec<ConnectionGuard> {
        let open = async |_| {
            let handshake = h2::client::Builder::new()
                .initial_window_size(1)
                .handshake(self.connect().await?);
            let (mut client, connection) = handshake.await.ok()?;
            let driver = tokio::spawn(connection);

            let mut streams = Vec::new();
            for _ in 0..requests.count {
                // No more streams become ready once the server's stream limit is reached.
                let ready = futures::future::poll_fn(|context| client.poll_ready(context));
                if !matches!(timeout(STALL_TIMEOUT / 20, ready).await, Ok(Ok(()))) {
                    break;
                }
                streams.extend(requests.start(&mut client));
            }
            Some(Box::new((AbortOnDrop(driver.abort_handle()), streams)) as ConnectionGuard)
        };

        let guards = open_all(connections, open).await;
        // Give the background tasks time to send the bodies.
        tokio::time::sleep(STALL_TIMEOUT).await;
        guards
    }
}

/// Opens `count` connections, several at a time. The server may reject some, but at least a fifth
/// must succeed.
async fn open_all(
    count: usize,
    open: impl AsyncFn(usize) -> Option<ConnectionGuard>,
) -> Vec<ConnectionGuard> {
    let attempts = futures::stream::iter(0..count).map(|index| open(index));
    let opened: Vec<_> = attempts.buffer_unordered(32).collect().await;
    let guards: Vec<ConnectionGuard> = opened.into_iter().flatten().collect();
    assert!(
        guards.len() >= count / 5,
        "only {} of {count} connected",
        guards.len()
    );
    guards
}

struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The requests to send on one HTTP/2 connection.
struct Http2Requests {
    count: usize,
    path: String,
    content_type: &'static str,
    /// The start of a body that is never finished, or `None` for a GET request.
    body: Option<Bytes>,
}

impl Http2Requests {
    fn post(count: usize, path: &str, content_type: &'static str, body: Vec<u8>) -> Self {
        Self {
            count,
            path: path.to_owned(),
            content_type,
            body: Some(body.into()),
        }
    }

    /// Returns requests whose first gRPC message declares a length of `message_bytes` but is one
    /// byte short.
    fn with_incomplete_message(count: usize, path: &str, message_bytes: u32) -> Self {
        let mut body = vec![0];
        body.extend(message_bytes.to_be_bytes());
        body.resize(body.len() + message_bytes as usize - 1, 0);
        Self::post(count, path, "application/grpc", body)
    }

    fn start(&self, client: &mut h2::client::SendRequest<Bytes>) -> Option<ConnectionGuard> {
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

/// Builds an HTTP/1.1 POST request.
fn request_with_body(path: &str, extra_headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let headers = format!("host: a\r\ncontent-type: application/json\r\ncontent-length: {length}");
    let head = format!("POST {path} HTTP/1.1\r\n{headers}\r\n{extra_headers}\r\n");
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

/// Returns TLS records containing a partial ClientHello that is just under the rustls size limit.
fn incomplete_client_hello() -> Vec<u8> {
    const RECORD_BYTES: u16 = 16_000;

    // Handshake header: type 1, declared length 0xfff0.
    let mut message = vec![1, 0, 0xff, 0xf0];
    message.resize(4 * usize::from(RECORD_BYTES), 0);

    // Record header: content type 22, version 3.1, length.
    message
        .chunks(RECORD_BYTES.into())
        .flat_map(|part| [&[22, 3, 1][..], &RECORD_BYTES.to_be_bytes(), part].concat())
        .collect()
}

/// Returns an HTTP/2 frame containing a complete 16 kB request whose path the server must add to
/// its HPACK table (RFC 7541, section 6.2.1).
fn request_with_indexed_path(stream_id: u32) -> Vec<u8> {
    let get_with_https = b"\x82\x87";
    let indexed_path = b"\x44\x07/readyz";
    // The `x` header isn't indexed. The last three bytes encode its length, 16,000.
    let filler = b"\x00\x01x\x7f\x81\x7c";
    let headers = [&get_with_https[..], indexed_path, filler, &[b'x'; 16_000]].concat();

    // A HEADERS frame with the END_STREAM and END_HEADERS flags.
    let [_, length @ ..] = u32::try_from(headers.len()).unwrap().to_be_bytes();
    [&length[..], &[1, 5], &stream_id.to_be_bytes(), &headers].concat()
}

/// A process under attack.
struct Victim<'a> {
    pid: u32,
    resident_mib_before: f64,
    runtime: &'a Runtime,
    /// Panics if legitimate clients aren't served.
    check_service: &'a dyn Fn(),
}

impl<'a> Victim<'a> {
    fn new(pid: u32, runtime: &'a Runtime, check_service: &'a dyn Fn()) -> Self {
        let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit).unwrap();

        // Startup and the first login cause memory spikes that are unrelated to the attack. Log in
        // once, then reset the peak RSS by writing 5 to `clear_refs`.
        check_service();
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
        Self {
            pid,
            resident_mib_before: resident_mib(pid).unwrap(),
            runtime,
            check_service,
        }
    }

    fn withstand(&self, name: &str, attack: impl Future<Output = Vec<ConnectionGuard>>) {
        let guards = self.runtime.block_on(attack);
        (self.check_service)();

        let growth = peak_resident_mib(self.pid).unwrap() - self.resident_mib_before;
        println!(
            "{name}: {} connections, peak growth {growth:.0} MiB",
            guards.len()
        );
        assert!(growth < GROWTH_MIB_MAX, "{name}: grew by {growth:.0} MiB");
    }

    /// Runs all HTTP/1.1 attacks. `post_path` must accept request bodies of up to `body_bytes`, and
    /// `get_path` should return the listener's largest response.
    fn withstand_http(&self, target: &Target, post_path: &str, body_bytes: usize, get_path: &str) {
        self.withstand_slow_requests(target, post_path, body_bytes);
        self.withstand_amplification(target, post_path, get_path);
    }

    /// Attacks with requests that never complete.
    fn withstand_slow_requests(&self, target: &Target, post_path: &str, body_bytes: usize) {
        self.withstand("silent connections", target.flood(FLOOD_CONNECTIONS, b""));

        // These sizes are just under the listener limits.
        for kib in [7, 31] {
            let headers = format!("GET / HTTP/1.1\r\ncookie: {}", "x".repeat(kib << 10));
            let name = format!("slow {kib} KiB headers");
            self.withstand(&name, target.flood(FLOOD_CONNECTIONS, headers.as_bytes()));
        }

        // Withhold the last byte of each body. Small bodies tie up the most connections, and large
        // bodies use the most memory per connection.
        for (connections, bytes) in [(1500, 40 << 10), ((400 << 20) / body_bytes, body_bytes)] {
            let mut request = request_with_body(post_path, "", &vec![b' '; bytes]);
            request.pop();
            let name = format!("slow {} KiB bodies", bytes >> 10);
            self.withstand(&name, target.flood(connections, &request));
        }
    }

    /// Attacks with small requests that cost the server far more than their size.
    fn withstand_amplification(&self, target: &Target, post_path: &str, get_path: &str) {
        let request = compressed_request(post_path, &" ".repeat(16 << 20));
        self.withstand("compressed bodies", target.flood(32, &request));

        let requests = format!("GET {get_path} HTTP/1.1\r\nhost: a\r\n\r\n").repeat(20);
        self.withstand("unread responses", target.flood(300, requests.as_bytes()));
    }

    /// Attacks a gRPC listener as a client that has no certificate.
    fn withstand_unauthenticated_grpc(&self, address: SocketAddr) {
        let target = Target::plain(address);
        self.withstand("silent connections", target.flood(FLOOD_CONNECTIONS, b""));

        let hello = incomplete_client_hello();
        self.withstand("slow handshakes", target.flood(FLOOD_CONNECTIONS, &hello));
    }

    /// Attacks a gRPC listener as a client that has a valid certificate.
    fn withstand_authenticated_grpc(&self, target: &Target, path: &str, message_bytes: u32) {
        self.withstand("idle connections", target.flood(500, b""));

        let requests = Http2Requests::with_incomplete_message(20, path, message_bytes);
        self.withstand("slow messages", target.open_streams(20, &requests));
    }
}

async fn check_served(exchange: impl Future<Output = String>) {
    let status = timeout(SERVICE_TIMEOUT, exchange).await;
    let status = status.expect("the client was not served in time");
    assert_eq!(status, "HTTP/1.1 200");
}

/// Checks that a legitimate gRPC client is served within [`SERVICE_TIMEOUT`]. Timed-out attempts
/// are retried: each attempt queues behind the listener's entire accept backlog, and the client's
/// connect timeout is shorter than `SERVICE_TIMEOUT`.
async fn check_grpc_connection(client: &ClientTls, address: &str) {
    let connecting = async {
        while let Err(error) = client.connect(address, Some("localhost")).await {
            let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
            let has_timed_out = causes
                .any(|cause| matches!(cause.downcast_ref(), Some(ConnectError::Timeout { .. })));
            assert!(has_timed_out, "{error:?}");
        }
    };

    let started = Instant::now();
    let served = timeout(SERVICE_TIMEOUT, connecting).await;
    served.expect("the client was not served in time");
    println!("gRPC client served after {:.1?}", started.elapsed());
}

/// One aggregator with all its listeners.
struct Aggregator {
    cluster: Cluster,
    pki: Pki,
    api_http: SocketAddr,
    anonymous_tls: ClientTls,
    agent_tls: ClientTls,
    runtime: Runtime,
    _scratch: Scratch,
}

impl Aggregator {
    /// Starts a single-member cluster that also serves the API over plain HTTP, and waits for it to
    /// create the `admin` user from the password file.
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
            webhook_url: "http://127.0.0.1:9/".to_owned(),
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
            anonymous_tls: ClientTls::anonymous(&scratch.join("pki/ca.pem")).unwrap(),
            agent_tls: client_tls(&pki, Role::Agent, "web-1"),
            cluster,
            pki,
            api_http,
            runtime: Runtime::new().unwrap(),
            _scratch: scratch,
        }
    }

    /// Runs attacks and checks that rejected connections show up in the metrics.
    fn attack(&self, attacks: impl FnOnce(&Victim<'_>)) {
        self.attack_ignoring_rejections(attacks);

        let metrics = self.cluster.metrics(0).unwrap();
        assert!(metric_sum(&metrics, "tiercel_aggregator_connections_rejected_total") > 0);
    }

    /// Runs attacks without checking for rejected connections. Use this for attacks that might not
    /// reach the listener's limits.
    fn attack_ignoring_rejections(&self, attacks: impl FnOnce(&Victim<'_>)) {
        let check_service = || self.check_service();
        let pid = self.cluster.member(0).daemon().pid();
        attacks(&Victim::new(pid, &self.runtime, &check_service));
    }

    /// Logs in on both API listeners, then sends one alert as an agent and one as Falco.
    fn check_service(&self) {
        let login = json!({"name": "admin", "password": PASSWORD});
        let proxied = Target::plain(self.api_http);
        self.runtime
            .block_on(proxied.check_post("/api/v1/session", &login));

        // The login above uses the attacker's address, as it would behind a proxy. The TLS login
        // needs a different address, because a new connection doesn't evict recent TLS handshakes
        // from the same address.
        let api = Target {
            source: Ipv4Addr::new(127, 0, 0, 2),
            ..Target::with_tls(
                self.cluster.api_addresses()[0],
                &self.anonymous_tls,
                "http/1.1",
            )
        };
        self.runtime
            .block_on(api.check_post("/api/v1/session", &login));

        let sending = send_alert(&self.agent_tls, self.cluster.ingest_addresses()[0]);
        self.runtime.block_on(sending).unwrap();

        let alert = json!({"rule": "Test", "priority": "Warning", "output": "test"});
        let input = Target::plain(self.cluster.http_input_addresses()[0]);
        self.runtime.block_on(input.check_post("/", &alert));
    }

    /// Returns the path of the web UI script, the largest response that doesn't require a login.
    fn script_path(&self) -> String {
        let (_, page) = get(self.api_http, "/").unwrap();
        let mut quoted = page.split('"');
        let script = quoted.find(|text| text.contains("assets/") && text.ends_with(".js"));
        script.unwrap().trim_start_matches('.').to_owned()
    }
}

fn client_tls(pki: &Pki, role: Role, name: &str) -> ClientTls {
    ClientTls::new(&Credentials::load(pki.issue(role, name).unwrap(), role).unwrap())
}

#[test]
fn api_withstands_hostile_clients_with_http2() {
    let aggregator = Aggregator::start("hostile-api");
    let address = aggregator.cluster.api_addresses()[0];
    let script = aggregator.script_path();

    aggregator.attack(|victim| {
        let http2 = Target::with_tls(address, &aggregator.anonymous_tls, "h2");
        // Each login request has a 240 KiB body that is never finished.
        let logins = |count| {
            Http2Requests::post(
                count,
                "/api/v1/session",
                "application/json",
                vec![b' '; 240 << 10],
            )
        };
        victim.withstand(
            "slow bodies on one connection",
            http2.open_streams(1, &logins(3200)),
        );
        victim.withstand(
            "slow bodies with HTTP/2",
            http2.open_streams(20, &logins(100)),
        );

        // Request the web UI script many times without reading the responses.
        let downloads = Http2Requests {
            count: 100,
            path: script.clone(),
            content_type: "text/plain",
            body: None,
        };
        victim.withstand(
            "unread responses with HTTP/2",
            http2.open_streams(100, &downloads),
        );

        let connections = 120;
        victim.withstand("full header tables", http2.fill_header_tables(connections));
    });
}

#[test]
fn api_withstands_hostile_clients_with_http1() {
    let aggregator = Aggregator::start("hostile-api-http1");
    let address = aggregator.cluster.api_addresses()[0];
    let target = Target::with_tls(address, &aggregator.anonymous_tls, "http/1.1");
    let script = aggregator.script_path();

    aggregator
        .attack(|victim| victim.withstand_http(&target, "/api/v1/session", 256 << 10, &script));
}

#[test]
fn plain_http_api_withstands_hostile_clients() {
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

    aggregator.attack_ignoring_rejections(|victim| {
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
            vec![Box::new(stream) as ConnectionGuard]
        });
    });
}

#[test]
fn ingest_withstands_clients_without_a_certificate() {
    let aggregator = Aggregator::start("outsider-ingest");
    let address = aggregator.cluster.ingest_addresses()[0];

    aggregator.attack(|victim| victim.withstand_unauthenticated_grpc(address));
}

#[test]
fn ingest_withstands_a_hostile_agent() {
    let aggregator = Aggregator::start("hostile-ingest");
    let attacker = client_tls(&aggregator.pki, Role::Agent, "web-2");
    let target = Target::with_tls(aggregator.cluster.ingest_addresses()[0], &attacker, "h2");

    aggregator.attack(|victim| {
        victim.withstand_authenticated_grpc(&target, "/tiercel.v1.Ingest/Forward", 2 << 20)
    });
}

#[test]
fn idle_agent_streams_release_their_buffers() {
    let aggregator = Aggregator::start("idle-streams");
    let address = aggregator.cluster.ingest_addresses()[0].to_string();

    // The member ignores unsolicited rules. Its response to the batch shows that it has read them.
    let rules = v1::Rules {
        description: vec![0; 2_000_000].into(),
    };
    let batch = v1::Batch {
        spool_id: vec![8; 16].into(),
        generation: 1,
        first_sequence: 1,
        items: vec![v1::Item::default()],
        ..v1::Batch::default()
    };
    let requests = [Kind::Rules(rules), Kind::Batch(batch)]
        .map(|kind| v1::ForwardRequest { kind: Some(kind) });

    let open_streams = async {
        let mut streams = Vec::new();
        for _ in 0..100 {
            let channel = aggregator.agent_tls.connect(&address, Some("localhost"));
            let mut client = IngestClient::new(channel.await.unwrap());
            let requests =
                futures::stream::iter(requests.clone()).chain(futures::stream::pending());
            let mut responses = client.forward(requests).await.unwrap().into_inner();
            while let Some(v1::forward_response::Kind::Members(_)) =
                responses.message().await.unwrap().unwrap().kind
            {}
            streams.push(Box::new(responses) as ConnectionGuard);
        }
        streams
    };
    aggregator.attack_ignoring_rejections(|victim| victim.withstand("idle streams", open_streams));
}

#[test]
fn agents_that_share_a_certificate_keep_their_connections() {
    let aggregator = Aggregator::start("shared-certificate");
    let address = aggregator.cluster.ingest_addresses()[0];
    let target = Target::with_tls(address, &aggregator.agent_tls, "h2");

    // The cluster accepts alerts from up to 64 agents that share a certificate, so the listener
    // must allow that many connections.
    let guards = aggregator.runtime.block_on(target.flood(64, b""));
    aggregator.check_service();

    assert_eq!(guards.len(), 64);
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

    aggregator.attack(|victim| victim.withstand_unauthenticated_grpc(address));
}

#[test]
fn raft_withstands_a_hostile_member() {
    let aggregator = Aggregator::start("hostile-raft");
    let attacker = client_tls(&aggregator.pki, Role::Aggregator, "aggregator-9");
    let target = Target::with_tls(aggregator.cluster.raft_addresses()[0], &attacker, "h2");

    aggregator.attack(|victim| {
        victim.withstand_authenticated_grpc(&target, "/tiercel.v1.Raft/Vote", 8 << 20)
    });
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
        rules: vec![builtin_rules_dir()],
        scope: scope.config_section(),
        uplink: None,
    };
    let agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["kubernetes_audit"] = json!({"webhook": {"listen": webhook, "path": "/audit"}});
        config["outputs"]["grpc"] = json!({"enabled": true, "listen": grpc, "tls": grpc_tls});
    })
    .unwrap();

    // All three listeners must keep serving legitimate clients during each attack.
    let runtime = Runtime::new().unwrap();
    let exporter = client_tls(&pki, Role::Client, "exporter");
    let check_service = || {
        let health = b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n";
        runtime.block_on(Target::plain(agent.status_address()).check_request(health));

        runtime.block_on(Target::plain(webhook).check_audit_batch());

        let address = grpc.to_string();
        runtime.block_on(check_grpc_connection(&exporter, &address));
    };
    let victim = Victim::new(agent.daemon().pid(), &runtime, &check_service);

    // Attack the status server, the audit webhook and the gRPC output.
    victim.withstand_http(
        &Target::plain(agent.status_address()),
        "/healthz",
        8 << 20,
        "/metrics",
    );
    victim.withstand_http(&Target::plain(webhook), "/audit", 12 << 20, "/audit");
    let attacker = Target::with_tls(grpc, &client_tls(&pki, Role::Client, "attacker"), "h2");
    victim.withstand_unauthenticated_grpc(grpc);
    victim.withstand_authenticated_grpc(&attacker, "/falco.outputs.service/sub", 4 << 10);

    // Confirm that the attacks hit a listener limit.
    let metrics = agent.metrics().unwrap();
    assert!(metric_sum(&metrics, "tiercel_agent_connections_rejected_total") > 0);
}
