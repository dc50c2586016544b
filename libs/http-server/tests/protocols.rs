//! Clients that use the wrong protocol are logged with their address, and silent clients keep nobody out.

#![expect(clippy::unwrap_used, reason = "a test ends where it fails")]

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use actix_web::{App, web};
use tiercel_certs::{Ca, DEFAULT_TRUST_DOMAIN, Request, Validity};
use tiercel_http_server::{Settings, serve};
use tiercel_tls::{Role, https_config};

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
    /// Returns the line with this text. The client may notice the end of the connection before it is written.
    async fn wait_for(&self, expected: &str) -> String {
        for _ in 0..500 {
            let log = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
            if let Some(line) = log.lines().find(|line| line.contains(expected)) {
                return line.to_owned();
            }
            actix_web::rt::time::sleep(Duration::from_millis(10)).await;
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

#[actix_web::test]
async fn wrong_protocol_is_logged_with_the_address_of_the_client() {
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_writer(move || writer.clone())
        .with_ansi(false)
        .init();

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
    let tls = https_config(&files.certificate, &files.key, None).unwrap();

    let http: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let client_hello: &[u8] = &[22, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3];
    let uses_tls = "client uses TLS, but this listener has no certificate";
    for (tls, wrong, expected) in [
        (None, client_hello, uses_tls),
        (None, &[22, 3, 3, 0, 50], uses_tls),
        (None, &[22], uses_tls),
        (Some(tls), http, "peer does not use TLS"),
    ] {
        let is_plaintext = tls.is_none();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let settings = Settings {
            key: "listen.test",
            workers: 1,
            connections_max: 8,
            cancels_requests: false,
        };
        let app = || App::new().route("/", web::get().to(async || "served"));
        actix_web::rt::spawn(serve(listener, settings, tls, app).unwrap());
        let (client, response) = web::block(move || send(address, wrong)).await.unwrap();
        assert!(!response.starts_with(b"HTTP"), "{response:?}");
        let line = log.wait_for(&client.to_string()).await;
        assert!(
            line.contains(expected) && line.contains("listen.test"),
            "{line}"
        );
        if is_plaintext {
            let (_, response) = web::block(move || send(address, http)).await.unwrap();
            assert!(response.ends_with(b"served"), "{response:?}");
        }
    }
}

#[actix_web::test]
async fn silent_clients_do_not_keep_out_others() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let settings = Settings {
        key: "listen.test",
        workers: 1,
        connections_max: 64,
        cancels_requests: false,
    };
    let app = || App::new().route("/", web::get().to(async || "served"));
    actix_web::rt::spawn(serve(listener, settings, None, app).unwrap());
    let served = web::block(move || {
        let open = |index: usize| {
            let mut socket = TcpStream::connect(address).unwrap();
            socket.write_all(&b"GET / HT"[..index % 3]).unwrap();
            socket
        };
        let _silent: Vec<_> = (0..200).map(open).collect();
        let started = Instant::now();
        let (_, response) = send(
            address,
            b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n",
        );
        (response.ends_with(b"served"), started.elapsed())
    });
    let (is_served, elapsed) = served.await.unwrap();
    assert!(is_served && elapsed < Duration::from_secs(1), "{elapsed:?}");
}

/// Counts requests that have ended.
struct Ended(Arc<AtomicUsize>);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[actix_web::test]
async fn request_is_cancelled_when_its_client_is_gone() {
    for cancels_requests in [true, false] {
        let ended = Arc::new(AtomicUsize::new(0));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let settings = Settings {
            key: "listen.test",
            workers: 1,
            connections_max: 8,
            cancels_requests,
        };
        let counted = Arc::clone(&ended);
        let app = move || {
            let ended = Arc::clone(&counted);
            let wait = move || {
                let ended = Ended(Arc::clone(&ended));
                async move {
                    actix_web::rt::time::sleep(Duration::from_secs(3)).await;
                    drop(ended);
                    "late"
                }
            };
            App::new().route("/", web::get().to(wait))
        };
        actix_web::rt::spawn(serve(listener, settings, None, app).unwrap());
        let mut client = TcpStream::connect(address).unwrap();
        client
            .write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
            .unwrap();
        actix_web::rt::time::sleep(Duration::from_millis(200)).await;
        drop(client);
        actix_web::rt::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(ended.load(Ordering::Relaxed), usize::from(cancels_requests));
    }
}
