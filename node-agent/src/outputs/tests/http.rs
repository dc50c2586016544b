use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::SystemTime;

use rustls::{ServerConnection, StreamOwned};
use tiercel_certs::{Ca, KeyPairFiles, Request, Validity};
use tiercel_http_client::HttpOptions;
use tiercel_tls::{Credentials, Role, ServerTls, TlsFiles};

use super::*;
use crate::config::HttpOutput;

fn start_http_output(url: &str, ca_file: Option<PathBuf>) -> Outputs {
    let options = HttpOptions {
        url: Some(url.to_owned()),
        ca_file,
        ..HttpOptions::default()
    };
    let http = HttpOutput {
        options,
        format: Format::Json,
    };
    Outputs::start(&OutputsConfig {
        http: Some(http),
        ..OutputsConfig::default()
    })
    .unwrap()
}

/// Starts a server that responds with `statuses` in order, adding `Retry-After: 1` to each 503.
/// Returns its URL and the requests it receives.
fn start_server(
    statuses: impl IntoIterator<Item = u16> + Send + 'static,
) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "http://{}/alerts?token=secret",
        listener.local_addr().unwrap()
    );
    let (sender, requests) = mpsc::sync_channel(64);
    std::thread::spawn(move || {
        for status in statuses {
            let (stream, _) = listener.accept().unwrap();
            respond(stream, status, &sender);
        }
    });
    (url, requests)
}

fn respond(mut stream: impl Read + Write, status: u16, requests: &SyncSender<String>) {
    let request = read_request(&mut stream);
    let retry_after = if status == 503 {
        "retry-after: 1\r\n"
    } else {
        ""
    };
    write!(
        stream,
        "HTTP/1.1 {status} Status\r\n{retry_after}content-length: 0\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    stream.flush().unwrap();
    requests.send(request).unwrap();
}

fn read_request(stream: &mut impl Read) -> String {
    let mut request = String::new();
    let mut buffer = [0; 4096];
    loop {
        let length = stream.read(&mut buffer).unwrap();
        assert!(length > 0, "truncated request: {request}");
        request.push_str(std::str::from_utf8(&buffer[..length]).unwrap());
        let Some((head, body)) = request.split_once("\r\n\r\n") else {
            continue;
        };
        let content_length = head.lines().find_map(|line| {
            line.to_lowercase()
                .strip_prefix("content-length: ")
                .map(str::to_owned)
        });
        if body.len() >= content_length.unwrap().parse::<usize>().unwrap() {
            return request;
        }
    }
}

fn next_request(requests: &Receiver<String>) -> String {
    requests.recv_timeout(Duration::from_secs(10)).unwrap()
}

#[test]
fn posts_alert_as_falco_json() {
    let (url, requests) = start_server([200]);
    let mut outputs = start_http_output(&url, None);
    outputs.try_send(&[alert("hello")]);
    let request = next_request(&requests);
    assert!(
        request.starts_with("POST /alerts?token=secret HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(
        request
            .to_lowercase()
            .contains("content-type: application/json\r\n"),
        "{request}"
    );
    assert!(
        request.ends_with(&format!("\r\n\r\n{}", alert("hello").to_falco_json())),
        "{request}"
    );
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn retries_failed_requests_in_order() {
    let (url, requests) = start_server([503, 429, 204, 200]);
    let mut outputs = start_http_output(&url, None);
    outputs.try_send(&[alert("first"), alert("second")]);
    let bodies: Vec<_> = (0..4).map(|_| next_request(&requests)).collect();
    for (body, expected) in bodies.iter().zip(["first", "first", "first", "second"]) {
        assert!(
            body.contains(&format!("\"output\":\"{expected}\"")),
            "{body}"
        );
    }
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn retries_on_wrong_token_or_path() {
    let servers = [[401, 200], [403, 200], [404, 200], [405, 200], [407, 200]].map(|statuses| {
        let (url, requests) = start_server(statuses);
        let outputs = start_http_output(&url, None);
        outputs.try_send(&[alert("kept")]);
        (outputs, requests)
    });
    for (mut outputs, requests) in servers {
        assert_eq!(next_request(&requests), next_request(&requests));
        assert!(outputs.finish(test_deadline()));
    }
}

#[test]
fn delivers_alert_after_repeated_failures() {
    let (url, requests) = start_server([401, 401, 503, 503, 200]);
    let mut outputs = start_http_output(&url, None);
    outputs.try_send(&[alert("delivered")]);
    assert!((0..5).all(|_| next_request(&requests).contains("\"output\":\"delivered\"")));
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn honors_retry_after() {
    let (url, requests) = start_server([503, 200]);
    let mut outputs = start_http_output(&url, None);
    outputs.try_send(&[alert("delayed")]);
    next_request(&requests);
    let failed_at = Instant::now();
    next_request(&requests);
    assert!(
        failed_at.elapsed() >= Duration::from_millis(900),
        "should wait longer than the default 250ms delay"
    );
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn permanently_rejected_alert_is_dropped() {
    let (url, requests) = start_server([400, 200]);
    let mut outputs = start_http_output(&url, None);
    outputs.try_send(&[alert("rejected"), alert("taken")]);
    assert!(next_request(&requests).contains("\"output\":\"rejected\""));
    assert!(next_request(&requests).contains("\"output\":\"taken\""));
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn retries_until_server_is_up() {
    let address = tiercel_ports::free_address().unwrap();
    let mut outputs = start_http_output(&format!("http://{address}/"), None);
    outputs.try_send(&[alert("waits")]);
    std::thread::sleep(Duration::from_millis(100));
    let listener = TcpListener::bind(address).unwrap();
    let (sender, requests) = mpsc::sync_channel(1);
    std::thread::spawn(move || respond(listener.accept().unwrap().0, 200, &sender));
    assert!(next_request(&requests).contains("\"output\":\"waits\""));
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn verifies_server_certificate() {
    let dir = tempfile::tempdir().unwrap();

    // Create two CAs. The first one signs the server's certificate.
    let create_ca = |name: &str| {
        let authority = Ca::create("tiercel", Validity::days(SystemTime::now(), 1)).unwrap();
        let dir = dir.path().join(name);
        fs::create_dir(&dir).unwrap();
        authority.save(&dir).unwrap();
        (authority, dir)
    };
    let (authority, server_ca_dir) = create_ca("ours");
    let (_, other_ca_dir) = create_ca("foreign");
    let request = Request {
        role: Role::Aggregator,
        name: "server".to_owned(),
        dns_names: vec!["localhost".to_owned()],
        addresses: Vec::new(),
        validity: Validity::days(SystemTime::now(), 1),
    };
    let KeyPairFiles { certificate, key } = authority
        .issue(&request)
        .unwrap()
        .save(&server_ca_dir, Role::Aggregator, "server")
        .unwrap();
    let files = TlsFiles {
        ca: server_ca_dir.join("ca.pem"),
        certificate,
        key,
    };
    let credentials = Credentials::load(files, Role::Aggregator).unwrap();
    let tls = Arc::new(ServerTls::new(&credentials, &[Role::Client]).web_config());

    // The server reports each request, or `rejected` if the TLS handshake fails.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "https://localhost:{}/",
        listener.local_addr().unwrap().port()
    );
    let (sender, requests) = mpsc::sync_channel(4);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = StreamOwned::new(
                ServerConnection::new(Arc::clone(&tls)).unwrap(),
                stream.unwrap(),
            );
            match stream.conn.complete_io(&mut stream.sock) {
                Ok(_) => respond(stream, 200, &sender),
                Err(error) => sender.send(format!("rejected: {error}")).unwrap(),
            }
        }
    });

    // An output that trusts the server's CA delivers its alert.
    let mut outputs = start_http_output(&url, Some(server_ca_dir.join("ca.pem")));
    outputs.try_send(&[alert("safe")]);
    assert!(next_request(&requests).contains("\"output\":\"safe\""));
    assert!(outputs.finish(test_deadline()));

    // An output that trusts only the other CA aborts the handshake and never delivers its alert.
    let mut outputs = start_http_output(&url, Some(other_ca_dir.join("ca.pem")));
    outputs.try_send(&[alert("not for strangers")]);
    let request = next_request(&requests);
    assert!(request.starts_with("rejected: "), "{request}");
    assert!(!outputs.finish(Instant::now()));
}
