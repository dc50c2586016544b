use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener};

use super::*;

/// Queries a mock server and returns the error message and hint. The server sends `response`, or
/// hangs if `response` is empty.
fn query_error(response: &'static str) -> (String, &'static str) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let url = Some(format!("http://{}", listener.local_addr().unwrap()));
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();

        // Keep reading until the client times out.
        if response.is_empty() {
            return drop(stream.read_to_end(&mut Vec::new()));
        }

        assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
        stream.write_all(response.as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        // Closing with unread bytes would discard the response.
        drop(stream.read_to_end(&mut Vec::new()));
    });

    let http = HttpOptions {
        url,
        timeout: Some("300ms".to_owned()),
        ..HttpOptions::default()
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let options = ClickHouseOptions {
        http,
        table: "falco".to_owned(),
    };
    let database = ClickHouse::new(&options, runtime.handle().clone()).unwrap();

    // The search must fail promptly even if the server never responds.
    let started = Instant::now();
    let error = database
        .query(&Query {
            limit: 10,
            ..Query::default()
        })
        .unwrap_err();
    assert!(started.elapsed() < Duration::from_secs(5));

    drop(runtime);
    server.join().unwrap();
    let HistoryError::Database { message, hint } = error else {
        panic!("{error}")
    };
    (message, hint)
}

#[test]
fn errors_have_a_hint() {
    // (response, message substring, hint substring)
    let cases = [
        ("", "timed out", "select a shorter time range"),
        (
            "HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\nCode: 516. DB::Exception: tiercel: Authentication failed",
            "returned 403 Forbidden",
            "`history.clickhouse.basic_auth`",
        ),
        (
            "HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\nCode: 60. DB::Exception: Table default.falco does not exist",
            "returned 404 Not Found",
            "create the table",
        ),
        (
            "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n[1]\n",
            "unexpected response",
            "docs/tasks/history.md",
        ),
    ];
    for (response, expected_message, expected_hint) in cases {
        let (message, hint) = query_error(response);
        assert!(
            message.contains(expected_message) && hint.contains(expected_hint),
            "{message}; {hint}"
        );
        assert!(!message.contains("DB::Exception"), "{message}");
    }
}
