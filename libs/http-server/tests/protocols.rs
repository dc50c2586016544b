//! Clients that use the wrong protocol or exceed a limit are counted and logged, and keep nobody
//! out.

#![expect(clippy::unwrap_used, reason = "a test ends where it fails")]

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use rustls::ServerConfig;
use tiercel_certs::{Ca, DEFAULT_TRUST_DOMAIN, Request, Validity};
use tiercel_http_server::{Limits, Protocol, RunningServer, Server, read_body};
use tiercel_tls::{HttpsFiles, Rejections, Role};
use tokio::task::spawn_blocking;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancels_requests: false,
    },
    anonymous_connections_max: 64,
    connections_per_certificate_max: 8,
    streams_max: 8,
    headers_bytes_max: 32 << 10,
    body_timeout: Duration::from_secs(60),
    buffered_bytes_max: 1 << 20,
};

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

/// The size of the response of `/large`. It is more than the sockets of the kernel hold.
const LARGE_BYTES: usize = 16 << 20;

struct TestServer {
    address: SocketAddr,
    rejections: Rejections,
    running: RunningServer,
}

impl TestServer {
    fn start(limits: Limits, tls: Option<ServerConfig>) -> Self {
        let count = async |body: Body| match read_body(body, 512 << 10).await {
            Ok(bytes) => format!("{} bytes", bytes.len()),
            Err(error) => error.to_string(),
        };
        let router = Router::new()
            .route("/", get(async || "served"))
            .route("/large", get(async || vec![b'x'; LARGE_BYTES]))
            .route("/count", post(count));
        Self::with_router(limits, tls, router)
    }

    fn with_router(limits: Limits, tls: Option<ServerConfig>, router: Router) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let rejections = Rejections::default();
        let running = Server::new("listen.test", limits, router, rejections.clone())
            .with_tls(tls)
            .start(listener.into(), 1)
            .unwrap();
        Self {
            address,
            rejections,
            running,
        }
    }

    /// Opens a connection and sends bytes, without reading the response.
    fn begin(&self, bytes: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).unwrap();
        // The server may close the connection before it has read everything.
        drop(socket.write_all(bytes));
        socket
    }

    fn response_to(&self, request: &[u8]) -> String {
        String::from_utf8(send(self.address, request).1).unwrap()
    }

    /// Waits until the server has rejected at least this many clients for a reason.
    fn wait_for_rejections(&self, reason: &str, count: u64) {
        for _ in 0..1000 {
            if self.rejections.totals().get(reason) >= Some(&count) {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!(
            "expected {count} of {reason}: {:?}",
            self.rejections.totals()
        );
    }
}

/// Returns a request for `/count` that announces `length` bytes and contains `sent` of them.
fn upload(length: usize, sent: usize) -> Vec<u8> {
    let headers = format!("host: a\r\nconnection: close\r\ncontent-length: {length}");
    let body = "x".repeat(sent);
    format!("POST /count HTTP/1.1\r\n{headers}\r\n\r\n{body}").into_bytes()
}

/// The log of the process, because the server has its own threads.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Waits for a log line with this text. The server may write the line only after the client has
    /// seen the connection close.
    async fn wait_for(&self, expected: &str) -> String {
        for _ in 0..500 {
            let log = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
            if let Some(line) = log.lines().find(|line| line.contains(expected)) {
                return line.to_owned();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{expected:?} was not logged");
    }
}

/// Sends bytes on a new connection. Returns its address and the response.
fn send(server: SocketAddr, bytes: &[u8]) -> (SocketAddr, Vec<u8>) {
    let mut socket = TcpStream::connect(server).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    socket.write_all(bytes).unwrap();
    let mut response = Vec::new();
    // A server that closes the connection before it has read everything resets it.
    drop(socket.read_to_end(&mut response));
    (socket.local_addr().unwrap(), response)
}

#[tokio::test]
async fn wrong_protocol_is_logged_with_the_address_of_the_client() {
    // The log of the process is collected in `log`.
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_writer(move || writer.clone())
        .with_ansi(false)
        .init();

    // The listener with TLS needs a certificate.
    let folder = tempfile::tempdir().unwrap();
    let validity = Validity::days(SystemTime::now(), 1);
    let request = Request {
        role: Role::Aggregator,
        name: "a".to_owned(),
        dns_names: Vec::new(),
        addresses: vec![Ipv4Addr::LOCALHOST.into()],
        validity,
    };
    let issued = Ca::create(DEFAULT_TRUST_DOMAIN, validity)
        .unwrap()
        .issue(&request)
        .unwrap();
    let files = issued.save(folder.path(), Role::Aggregator, "a").unwrap();
    let tls = HttpsFiles::new(&files.certificate, &files.key, None).into_config();

    // The first three cases send the start of a TLS handshake, whose first byte is 22, to a
    // listener without TLS. The last case sends plain HTTP to a listener with TLS.
    let client_hello: &[u8] = &[22, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3];
    let uses_tls = "client uses TLS, but this listener has no certificate";
    for (tls, wrong, expected) in [
        (None, client_hello, uses_tls),
        (None, &[22, 3, 3, 0, 50], uses_tls),
        (None, &[22], uses_tls),
        (Some(tls), GET, "peer does not use TLS"),
    ] {
        let is_plaintext = tls.is_none();
        let address = TestServer::start(LIMITS, tls).address;

        // `client` is the address from which the bytes were sent. The log line about it must have
        // the reason, and `listen.test`, the name of the test's listener.
        let (client, response) = spawn_blocking(move || send(address, wrong)).await.unwrap();
        assert!(!response.starts_with(b"HTTP"), "{response:?}");
        let line = log.wait_for(&client.to_string()).await;
        assert!(
            line.contains(expected) && line.contains("listen.test"),
            "{line}"
        );

        // The listener still serves a client with the right protocol.
        if is_plaintext {
            let (_, response) = spawn_blocking(move || send(address, GET)).await.unwrap();
            assert!(response.ends_with(b"served"), "{response:?}");
        }
    }
}

#[test]
fn silent_clients_do_not_keep_out_others() {
    let server = TestServer::start(LIMITS, None);
    let _silent: Vec<_> = (0..200)
        .map(|index| server.begin(&GET[..index % 3]))
        .collect();

    let started = Instant::now();
    assert!(server.response_to(GET).ends_with("served"));
    assert!(
        started.elapsed() < Duration::from_secs(1),
        "{:?}",
        started.elapsed()
    );
    server.wait_for_rejections("too_many", 200 - 64);
}

#[test]
fn slow_and_large_headers_are_rejected() {
    let server = TestServer::start(LIMITS, None);
    let mut slow = server.begin(&GET[..20]);

    let large = format!("GET / HTTP/1.1\r\ncookie: {}", "x".repeat(64 << 10));
    let _large = server.begin(large.as_bytes());
    server.wait_for_rejections("large_headers", 1);

    slow.set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    slow.read_to_end(&mut Vec::new()).unwrap();
    server.wait_for_rejections("slow_headers", 1);
}

#[test]
fn body_has_a_deadline_and_a_limit() {
    let limits = Limits {
        body_timeout: Duration::from_millis(200),
        ..LIMITS
    };
    let server = TestServer::start(limits, None);

    let response = server.response_to(&upload(100, 99));
    assert!(
        response.ends_with("not received within 200ms"),
        "{response}"
    );
    server.wait_for_rejections("slow_body", 1);

    let server = TestServer::start(LIMITS, None);
    for (length, expected) in [
        (524_288, "524288 bytes"),
        (524_289, "larger than 524288 bytes"),
    ] {
        let response = server.response_to(&upload(length, length));
        assert!(response.contains(expected), "{response}");
    }
}

#[test]
fn incomplete_bodies_make_room_for_another_request() {
    let server = TestServer::start(LIMITS, None);

    // Only two of these 20 incomplete uploads fit into the memory limit, with their read buffers.
    let _incomplete: Vec<_> = (0..20)
        .map(|_| server.begin(&upload(240_001, 240_000)))
        .collect();
    server.wait_for_rejections("buffered_bytes", 18);

    let response = server.response_to(&upload(400_000, 400_000));
    assert!(response.ends_with("400000 bytes"), "{response}");
}

#[test]
fn unread_responses_make_room_for_another_request() {
    let server = TestServer::start(LIMITS, None);
    let request = b"GET /large HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

    // Each response is charged with a quarter of the limit, besides its request.
    let _unread: Vec<_> = (0..8).map(|_| server.begin(request)).collect();
    server.wait_for_rejections("buffered_bytes", 5);

    assert!(server.response_to(request).len() > LARGE_BYTES);
}

#[tokio::test]
async fn stopping_server_answers_the_requests_in_progress() {
    let has_begun = Arc::new(tokio::sync::Notify::new());
    let begun = has_begun.clone();
    let slow = async move || {
        begun.notify_one();
        tokio::time::sleep(Duration::from_millis(300)).await;
        "served"
    };
    let server = TestServer::with_router(LIMITS, None, Router::new().route("/", get(slow)));
    let _silent = server.begin(b"");
    let mut client = server.begin(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    has_begun.notified().await;

    server.running.stop().await;

    let mut response = String::new();
    client.read_to_string(&mut response).unwrap();
    assert!(response.ends_with("served"), "{response}");
    assert!(TcpStream::connect(server.address).is_err());
}

/// Counts requests that have ended.
struct Ended(Arc<AtomicUsize>);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn request_is_cancelled_when_its_client_is_gone() {
    for cancels_requests in [true, false] {
        let ended = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&ended);
        let wait = async move || {
            let _ended = Ended(counted);
            tokio::time::sleep(Duration::from_secs(3)).await;
            "late"
        };
        let limits = Limits {
            protocol: Protocol::Http { cancels_requests },
            ..LIMITS
        };
        let server = TestServer::with_router(limits, None, Router::new().route("/", get(wait)));

        let client = server.begin(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(client);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(ended.load(Ordering::Relaxed), usize::from(cancels_requests));
    }
}
