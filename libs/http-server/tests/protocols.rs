//! Tests that clients using the wrong protocol or exceeding a limit are counted and logged, and
//! can't lock out other clients. Also covers graceful shutdown and request cancellation.

#![expect(clippy::unwrap_used, reason = "panicking is fine in tests")]

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::{get, post};
use rustls::ServerConfig;
use tiercel_certs::{Ca, DEFAULT_TRUST_DOMAIN, Request, Validity};
use tiercel_http_server::{BodyReader, Limits, Protocol, RunningServer, Server, read_body};
use tiercel_tls::{HttpsFiles, Rejections, Role};
use tokio::task::spawn_blocking;

const LIMITS: Limits = Limits {
    protocol: Protocol::Http {
        cancel_on_disconnect: false,
    },
    anonymous_connections_max: 64,
    connections_per_certificate_max: 8,
    streams_max: 8,
    headers_bytes_max: 32 << 10,
    body_timeout: Duration::from_secs(60),
    buffered_bytes_max: 1 << 20,
};

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

/// The size of the `/large` response, chosen to exceed the kernel's socket buffers.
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
    fn connect_and_write(&self, bytes: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).unwrap();
        // The server may close the connection before it has read everything.
        drop(socket.write_all(bytes));
        socket
    }

    fn response_to(&self, request: &[u8]) -> String {
        String::from_utf8(send(self.address, request).1).unwrap()
    }

    /// Waits until the server has rejected at least `count` clients for `reason`.
    fn wait_for_rejections(&self, reason: &str, count: u64) {
        for _ in 0..1000 {
            if self.rejections.totals().get(reason) >= Some(&count) {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!(
            "expected {count} {reason} rejections, got {:?}",
            self.rejections.totals()
        );
    }
}

/// Returns a `/count` request, which is incomplete if `body_bytes` is less than `content_length`.
fn upload_request(content_length: usize, body_bytes: usize) -> Vec<u8> {
    let headers = format!("host: a\r\nconnection: close\r\ncontent-length: {content_length}");
    let body = "x".repeat(body_bytes);
    format!("POST /count HTTP/1.1\r\n{headers}\r\n\r\n{body}").into_bytes()
}

/// Captured log output. The capture is process-wide because the server runs on its own threads.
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
    /// Waits for a log line containing `expected`. The server may not log it until after the client
    /// sees the connection close.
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

/// Sends `bytes` on a new connection. Returns the client address and the response.
fn send(server: SocketAddr, bytes: &[u8]) -> (SocketAddr, Vec<u8>) {
    let mut socket = TcpStream::connect(server).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    socket.write_all(bytes).unwrap();
    let mut response = Vec::new();
    // The connection is reset if the server closes it with unread data.
    drop(socket.read_to_end(&mut response));
    (socket.local_addr().unwrap(), response)
}

fn create_tls_config(directory: &Path) -> ServerConfig {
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
    let files = issued.save(directory, Role::Aggregator, "a").unwrap();
    HttpsFiles::new(&files.certificate, &files.key, None).into_config()
}

#[tokio::test]
async fn logs_wrong_protocol_with_client_address() {
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_writer(move || writer.clone())
        .with_ansi(false)
        .init();

    let directory = tempfile::tempdir().unwrap();
    let tls = create_tls_config(directory.path());

    // The first three cases send the start of a TLS handshake (first byte 22) to a plaintext
    // listener. The last sends plain HTTP to a TLS listener.
    let client_hello: &[u8] = &[22, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3];
    let uses_tls = "client uses TLS, but this listener has no certificate";
    for (tls, payload, expected) in [
        (None, client_hello, uses_tls),
        (None, &[22, 3, 3, 0, 50], uses_tls),
        (None, &[22], uses_tls),
        (Some(tls), GET, "peer does not use TLS"),
    ] {
        let is_plaintext = tls.is_none();
        let address = TestServer::start(LIMITS, tls).address;

        let (client, response) = spawn_blocking(move || send(address, payload))
            .await
            .unwrap();
        assert!(!response.starts_with(b"HTTP"), "{response:?}");
        let line = log.wait_for(&client.to_string()).await;
        assert!(
            line.contains(expected) && line.contains("listen.test"),
            "{line}"
        );

        // The listener still serves clients that use the right protocol.
        if is_plaintext {
            let (_, response) = spawn_blocking(move || send(address, GET)).await.unwrap();
            assert!(response.ends_with(b"served"), "{response:?}");
        }
    }
}

#[test]
fn idle_clients_do_not_lock_out_others() {
    let server = TestServer::start(LIMITS, None);
    let _idle: Vec<_> = (0..200)
        .map(|index| server.connect_and_write(&GET[..index % 3]))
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
    let mut slow = server.connect_and_write(&GET[..20]);

    let large = format!("GET / HTTP/1.1\r\ncookie: {}", "x".repeat(64 << 10));
    let _large = server.connect_and_write(large.as_bytes());
    server.wait_for_rejections("large_headers", 1);

    slow.set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    slow.read_to_end(&mut Vec::new()).unwrap();
    server.wait_for_rejections("slow_headers", 1);
}

#[test]
fn enforces_body_timeout_and_size_limit() {
    let limits = Limits {
        body_timeout: Duration::from_millis(200),
        ..LIMITS
    };
    let server = TestServer::start(limits, None);

    let response = server.response_to(&upload_request(100, 99));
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
        let response = server.response_to(&upload_request(length, length));
        assert!(response.contains(expected), "{response}");
    }
}

#[test]
fn http2_client_finishes_its_upload_before_a_refusal() {
    let directory = tempfile::tempdir().unwrap();
    let mut tls = create_tls_config(directory.path());
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let router = Router::new().route("/", post(async || (StatusCode::FORBIDDEN, "refused")));
    let server = TestServer::with_router(LIMITS, Some(tls), router);

    // The body exceeds the flow control window, so it can't arrive before the handler returns.
    std::fs::write(directory.path().join("body"), "x".repeat(100_000)).unwrap();
    let output = Command::new("curl")
        .args(["--silent", "--show-error", "--insecure", "--noproxy", "*"])
        .args(["--data-binary", "@body"])
        .args(["--write-out", " HTTP/%{http_version} %{size_upload}"])
        .arg(format!("https://{}/", server.address))
        .current_dir(directory.path())
        .output()
        .unwrap();

    assert!(output.status.success(), "{output:?}");
    assert_eq!(output.stdout, b"refused HTTP/2 100000");
}

#[test]
fn evicts_incomplete_uploads() {
    let server = TestServer::start(LIMITS, None);

    // Counting read buffers, only two of these 20 uploads fit within the memory limit.
    let _incomplete: Vec<_> = (0..20)
        .map(|_| server.connect_and_write(&upload_request(240_001, 240_000)))
        .collect();
    server.wait_for_rejections("buffered_bytes", 18);

    let response = server.response_to(&upload_request(400_000, 400_000));
    assert!(response.ends_with("400000 bytes"), "{response}");
}

#[test]
fn evicts_unread_responses() {
    let server = TestServer::start(LIMITS, None);
    let request = b"GET /large HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

    // Each response is charged a quarter of the limit, on top of the charge for its request.
    let _unread: Vec<_> = (0..8).map(|_| server.connect_and_write(request)).collect();
    server.wait_for_rejections("buffered_bytes", 5);

    assert!(server.response_to(request).len() > LARGE_BYTES);
}

#[tokio::test]
async fn shutdown_drains_in_flight_requests() {
    let started = Arc::new(tokio::sync::Notify::new());
    let notifier = started.clone();
    let slow = async move || {
        notifier.notify_one();
        tokio::time::sleep(Duration::from_millis(300)).await;
        "served"
    };
    let server = TestServer::with_router(LIMITS, None, Router::new().route("/", get(slow)));
    let _idle = server.connect_and_write(b"");
    let mut client = server.connect_and_write(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    started.notified().await;

    server.running.stop().await;

    let mut response = String::new();
    client.read_to_string(&mut response).unwrap();
    assert!(response.ends_with("served"), "{response}");
    assert!(TcpStream::connect(server.address).is_err());
}

struct CountOnDrop(Arc<AtomicUsize>);

impl Drop for CountOnDrop {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn cancels_request_on_disconnect_if_configured() {
    for cancel_on_disconnect in [true, false] {
        let drops = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&drops);
        let wait = async move || {
            let _guard = CountOnDrop(counter);
            tokio::time::sleep(Duration::from_secs(3)).await;
            "late"
        };
        let limits = Limits {
            protocol: Protocol::Http {
                cancel_on_disconnect,
            },
            ..LIMITS
        };
        let server = TestServer::with_router(limits, None, Router::new().route("/", get(wait)));

        let client = server.connect_and_write(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(client);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            drops.load(Ordering::Relaxed),
            usize::from(cancel_on_disconnect)
        );
    }
}

#[test]
fn streamed_body_can_exceed_the_memory_limit() {
    let count = async |request: Parts, body: Body| {
        let mut reader = BodyReader::new(&request, body, 64 << 10).await.unwrap();
        let copy = move || std::io::copy(&mut reader, &mut std::io::sink()).unwrap();
        format!("{} bytes", spawn_blocking(copy).await.unwrap())
    };
    let server = TestServer::with_router(LIMITS, None, Router::new().route("/count", post(count)));

    for bytes in [0, 7, 8 * LIMITS.buffered_bytes_max] {
        let response = server.response_to(&upload_request(bytes, bytes));
        assert!(
            response.ends_with(&format!("\n{bytes} bytes")),
            "{response}"
        );
    }
}
