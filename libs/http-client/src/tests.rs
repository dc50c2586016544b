//! Tests against real servers on loopback.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned, SupportedProtocolVersion,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::*;

/// Reads a request, sends `response` and closes the connection. Returns the request.
fn respond(mut stream: impl Read + Write, response: &str) -> String {
    let mut request = Vec::new();
    // Every request in these tests has the body `alert`.
    while !request.ends_with(b"\r\n\r\nalert") {
        let mut byte = [0];
        if stream.read(&mut byte).unwrap_or(0) == 0 {
            return String::from_utf8_lossy(&request).into_owned();
        }
        request.push(byte[0]);
    }
    write!(stream, "HTTP/1.1 {response}").unwrap();
    stream.flush().unwrap();
    String::from_utf8(request).unwrap()
}

/// Serves one response per connection. Returns the port and a channel of received requests.
fn serve(responses: &[&str]) -> (u16, Receiver<String>) {
    serve_with(responses, respond)
}

fn serve_with(
    responses: &[&str],
    respond: impl Fn(TcpStream, &str) -> String + Send + 'static,
) -> (u16, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, requests) = channel();
    let responses: Vec<String> = responses.iter().map(ToString::to_string).collect();
    std::thread::spawn(move || {
        for response in responses {
            let request = respond(listener.accept().unwrap().0, &response);
            // Ignore the error: some tests drop the receiver without looking at the requests.
            sender.send(request).unwrap_or_default();
        }
    });
    (port, requests)
}

const OK: &str = "200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

fn options(url: String) -> HttpOptions {
    HttpOptions {
        url: Some(url),
        timeout: Some("2s".to_owned()),
        ..HttpOptions::default()
    }
}

async fn post(options: &HttpOptions) -> Result<Response, RequestError> {
    let client = options.client(&[]).unwrap();
    client.send(client.post().body("alert")).await
}

#[tokio::test]
async fn status_error_omits_secrets() {
    let busy = "429 Too Many Requests\r\nretry-after: 7\r\nconnection: close\r\n\r\nslow\ndown\n";
    let (port, _requests) = serve(&[busy]);
    let error = post(&options(format!(
        "http://user:hidden@127.0.0.1:{port}/hidden?token=hidden"
    )))
    .await
    .unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("http://127.0.0.1:{port} returned 429 Too Many Requests: slow down")
    );
    assert_eq!((error.retryable, error.may_have_arrived), (true, false));
    assert_eq!(error.retry_after.unwrap().as_secs(), 7);
    assert_eq!(
        crate::summarize_error(&error.into()),
        format!("http://127.0.0.1:{port} returned 429 Too Many Requests")
    );
}

#[tokio::test]
async fn same_host_redirect_preserves_request() {
    let moved = "308 Permanent Redirect\r\nlocation: /new\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    let (port, requests) = serve(&[moved, OK]);
    let response = post(&options(format!("http://127.0.0.1:{port}/old")))
        .await
        .unwrap();
    assert_eq!(response.url().path(), "/new");
    assert!(requests.recv().unwrap().starts_with("POST /old "));
    let request = requests.recv().unwrap();
    assert!(
        request.starts_with("POST /new ") && request.ends_with("\r\n\r\nalert"),
        "{request}"
    );
}

#[tokio::test]
async fn other_redirects_fail_and_report_target() {
    for (status, location) in [
        ("302 Found", "http://127.0.0.1:9/hidden"),
        ("303 See Other", "http://127.0.0.1:9/hidden"),
        ("307 Temporary Redirect", "http://localhost:9/hidden"),
    ] {
        let response =
            format!("{status}\r\nlocation: {location}\r\nconnection: close\r\n\r\nSee there");
        let (port, _requests) = serve(&[&response]);
        let error = post(&options(format!("http://127.0.0.1:{port}/")))
            .await
            .unwrap_err();
        let target = location.strip_suffix("/hidden").unwrap();
        let expected = format!(
            "http://127.0.0.1:{port} returned {status}: redirect to {target}; set the URL to the new address"
        );
        assert_eq!(error.to_string(), expected);
        assert!(error.retryable && error.may_have_arrived);
    }
}

#[tokio::test]
async fn may_have_arrived_only_after_connecting() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    for (scheme, expected) in [("http", true), ("https", false)] {
        let unresponsive = HttpOptions {
            timeout: Some("300ms".to_owned()),
            ..options(format!("{scheme}://{address}/"))
        };
        let error = post(&unresponsive).await.unwrap_err();
        assert_eq!(
            (error.retryable, error.may_have_arrived),
            (true, expected),
            "{error}"
        );
        assert!(error.to_string().ends_with("timed out"), "{error}");
    }
    drop(listener);
    let error = post(&options(format!("http://{address}/hidden")))
        .await
        .unwrap_err();
    assert!(error.retryable && !error.may_have_arrived);
    assert!(error.to_string().starts_with(&format!(
        "failed to send request to http://{address}: Connection refused"
    )));
}

#[tokio::test]
async fn credentials_are_read_for_each_request() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");

    let (port, requests) = serve(&[OK, OK, OK]);
    let mut options = options(format!("http://127.0.0.1:{port}/"));

    fs::write(&secret, "first\n").unwrap();
    options.bearer_token_file = Some(secret.clone());
    let client = options.client(&[]).unwrap();
    client.send(client.post().body("alert")).await.unwrap();
    assert!(
        requests
            .recv()
            .unwrap()
            .contains("\r\nauthorization: Bearer first\r\n")
    );

    // The same client picks up the new token when the file changes.
    fs::write(&secret, "second\n").unwrap();
    client.send(client.post().body("alert")).await.unwrap();
    assert!(
        requests
            .recv()
            .unwrap()
            .contains("\r\nauthorization: Bearer second\r\n")
    );

    // Passwords are also read from a file. The header is `user:second` in Base64.
    options.bearer_token_file = None;
    options.basic_auth = Some(BasicAuth {
        username: "user".to_owned(),
        password_file: secret,
    });
    post(&options).await.unwrap();
    assert!(
        requests
            .recv()
            .unwrap()
            .contains("\r\nauthorization: Basic dXNlcjpzZWNvbmQ=\r\n")
    );
}

#[tokio::test]
async fn errors_include_proxy_but_not_its_password() {
    let (port, requests) = serve(&["502 Bad Gateway\r\nconnection: close\r\n\r\n"]);
    let proxy_url = Some(format!("http://user:hidden@127.0.0.1:{port}"));
    let error = post(&HttpOptions {
        proxy_url,
        ..options("http://receiver.example/hook".to_owned())
    })
    .await;
    let expected = format!(
        "http://receiver.example through proxy http://127.0.0.1:{port}/ returned 502 Bad Gateway"
    );
    assert_eq!(error.unwrap_err().to_string(), expected);
    assert!(
        requests
            .recv()
            .unwrap()
            .starts_with("POST http://receiver.example/hook HTTP/1.1\r\n")
    );
}

#[tokio::test]
async fn loopback_bypasses_proxy() {
    // Rerun this test in a child process with `HTTP_PROXY` set. Nothing listens on port 9, so every
    // proxied request fails.
    if std::env::var_os("HTTP_PROXY").is_none() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child
            .args(["--exact", "tests::loopback_bypasses_proxy"])
            .env("HTTP_PROXY", "http://127.0.0.1:9");
        assert!(child.status().unwrap().success());
        return;
    }

    // Loopback requests bypass both `HTTP_PROXY` and `proxy_url`.
    let (port, _requests) = serve(&[OK, OK]);
    post(&options(format!("http://127.0.0.1:{port}/")))
        .await
        .unwrap();
    let proxy_url = Some("http://127.0.0.1:9".to_owned());
    post(&HttpOptions {
        proxy_url,
        ..options(format!("http://localhost:{port}/"))
    })
    .await
    .unwrap();

    // A request to another host does use the proxy.
    let error = post(&options("http://receiver.example/".to_owned()))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains(
            "http://receiver.example through proxy http://127.0.0.1:9/: Connection refused"
        ),
        "{error}"
    );
}

fn openssl(directory: &Path, arguments: &str) {
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Like `serve`, but over TLS, using `server.crt` and `server.key`. If a handshake fails, the
/// channel receives the error instead of a request.
fn serve_tls(
    directory: &Path,
    version: &'static SupportedProtocolVersion,
    client_verifier: Arc<dyn ClientCertVerifier>,
    responses: &[&str],
) -> (u16, Receiver<String>) {
    let certificate = CertificateDer::from_pem_file(directory.join("server.crt")).unwrap();
    let key = PrivateKeyDer::from_pem_file(directory.join("server.key")).unwrap();
    let key = CertifiedKey::new(
        vec![certificate],
        ring::sign::any_supported_type(&key).unwrap(),
    );
    let config = ServerConfig::builder_with_provider(tiercel_tls::provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_client_cert_verifier(client_verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    let config = Arc::new(config);
    serve_with(responses, move |mut stream, response| {
        let mut connection = ServerConnection::new(config.clone()).unwrap();
        match connection.complete_io(&mut stream) {
            Ok(_) => respond(StreamOwned::new(connection, stream), response),
            Err(error) => {
                // Drain the socket first. Closing it with unread data would keep the client from
                // seeing the TLS alert.
                stream.read_to_end(&mut Vec::new()).unwrap_or_default();
                error.to_string()
            }
        }
    })
}

/// `ca_file` can contain the server's own self-signed certificate instead of a CA, as with curl.
#[tokio::test]
async fn accepts_server_certificate_in_ca_file() {
    if !tiercel_skip::has_program("openssl") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();

    let req_args = "-newkey rsa:2048 -nodes -subj /CN=localhost -keyout server.key";
    let create_self_signed =
        format!("req -x509 {req_args} -addext subjectAltName=DNS:localhost -out server.crt");

    // Signing this CSR produces a certificate without SANs, which OpenSSL before 3.2 encodes as
    // X.509 v1.
    let create_csr = format!("req {req_args} -out server.csr");

    // `other.crt` has the same subject as the server certificate but a different key.
    openssl(directory, &create_self_signed);
    fs::rename(directory.join("server.crt"), directory.join("other.crt")).unwrap();

    for commands in [
        vec![&*create_self_signed],
        vec![
            &create_csr,
            "x509 -req -in server.csr -signkey server.key -out server.crt",
        ],
    ] {
        commands
            .iter()
            .for_each(|command| openssl(directory, command));
        for version in [&TLS12, &TLS13] {
            let (port, _requests) = serve_tls(
                directory,
                version,
                WebPkiClientVerifier::no_client_auth(),
                &[OK; 3],
            );
            let ca_file = Some(directory.join("server.crt"));
            let options = HttpOptions {
                ca_file,
                ..options(format!("https://localhost:{port}/"))
            };
            post(&options).await.unwrap();

            // The certificate is accepted only for the hostname that it was issued for.
            let other_name = HttpOptions {
                url: Some(format!("https://127.0.0.1:{port}/")),
                ..options.clone()
            };
            let error = post(&other_name).await.unwrap_err().to_string();
            assert!(
                error.contains("not valid for name 127.0.0.1: it contains "),
                "{error}"
            );

            // The server is rejected if `ca_file` contains a different certificate.
            let other_file = HttpOptions {
                ca_file: Some(directory.join("other.crt")),
                ..options
            };
            let error = post(&other_file).await.unwrap_err().to_string();
            assert!(error.contains("the certificate itself"), "{error}");
        }
    }
}

#[tokio::test]
async fn rejects_pinned_certificate_with_wrong_key() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let [pinned, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
    fs::write(path("server.crt"), pinned.cert.pem()).unwrap();
    fs::write(path("server.key"), other.signing_key.serialize_pem()).unwrap();
    for version in [&TLS12, &TLS13] {
        let (port, _requests) = serve_tls(
            directory.path(),
            version,
            WebPkiClientVerifier::no_client_auth(),
            &[OK],
        );
        let options = HttpOptions {
            ca_file: Some(path("server.crt")),
            ..options(format!("https://localhost:{port}/"))
        };
        let error = post(&options).await.unwrap_err().to_string();
        // `HandshakeError` reports every bad signature this way.
        assert!(error.contains("unknown CA"), "{error}");
    }
}

#[tokio::test]
async fn picks_up_renewed_client_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| -> PathBuf { directory.path().join(name) };

    let write_self_signed = |cert: &str, key: &str| {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(path(cert), pair.cert.pem()).unwrap();
        fs::write(path(key), pair.signing_key.serialize_pem()).unwrap();
        pair.cert.der().clone()
    };

    // The server accepts only the renewed client certificate.
    write_self_signed("server.crt", "server.key");
    let mut trusted_roots = RootCertStore::empty();
    trusted_roots
        .add(write_self_signed("renewed.crt", "renewed.key"))
        .unwrap();
    let provider = tiercel_tls::provider();
    let client_verifier =
        WebPkiClientVerifier::builder_with_provider(trusted_roots.into(), provider)
            .build()
            .unwrap();
    let (port, _requests) = serve_tls(directory.path(), &TLS13, client_verifier, &[OK, OK]);

    // The client starts out with a different certificate and is rejected.
    write_self_signed("client.crt", "client.key");
    let client_options = HttpOptions {
        ca_file: Some(path("server.crt")),
        cert_file: Some(path("client.crt")),
        key_file: Some(path("client.key")),
        ..options(format!("https://localhost:{port}/"))
    };
    let client = client_options.client(&[]).unwrap();
    let error = client.send(client.post().body("alert")).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("peer rejected our certificate or protocol"),
        "{error}"
    );

    // The handshake failed before the request was read, so a retry can't cause a duplicate.
    assert_eq!((error.retryable, error.may_have_arrived), (true, false));

    // After the files are replaced, the same client is accepted.
    fs::rename(path("renewed.crt"), path("client.crt")).unwrap();
    fs::rename(path("renewed.key"), path("client.key")).unwrap();
    client.send(client.post().body("alert")).await.unwrap();
}

#[test]
fn errors_identify_invalid_option() {
    #[track_caller]
    fn check(json: &str, expected: &str) {
        let options: HttpOptions = serde_json::from_str(json).unwrap();
        let error = options.client(&["X-Attempt"]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    check("{}", "url: `url` or `url_file` is required");
    check(
        r#"{"url": "http://a", "url_file": "b"}"#,
        "url_file: cannot be used with `url`",
    );
    check(
        r#"{"url_file": "/nowhere"}"#,
        "url_file: failed to read /nowhere: No such file",
    );
    check(
        r#"{"url": "receiver.example/hidden"}"#,
        "url: expected http://host[:port]/path or https://",
    );
    check(r#"{"url": "ftp://receiver.example"}"#, "url: expected http");
    check(
        r#"{"url": "http://a", "timeout": "soon"}"#,
        "timeout: expected a duration such as 5s, at most 1m, found `soon`",
    );
    check(
        r#"{"url": "http://a", "timeout": "2h"}"#,
        "timeout: expected",
    );
    check(
        r#"{"url": "http://a", "ca_file": "/nowhere"}"#,
        "ca_file: failed to read certificate /nowhere",
    );
    check(
        r#"{"url": "http://a", "ca_file": "/dev/null"}"#,
        "ca_file: failed to load certificate /dev/null: file is empty",
    );
    check(
        r#"{"url": "http://a", "cert_file": "/dev/null"}"#,
        "key_file: required with `cert_file`",
    );
    check(
        r#"{"url": "http://a", "proxy_url": "a:b@c"}"#,
        "proxy_url: expected http",
    );
    check(
        r#"{"url": "http://a", "headers": {"x-attempt": "1"}}"#,
        "headers: `x-attempt` is reserved and cannot be overridden",
    );
    check(
        r#"{"url": "http://a", "headers": {"Host": "b"}}"#,
        "headers: `Host` is reserved and cannot be overridden",
    );
    check(
        r#"{"url": "http://a", "headers": {"X-Two": "a\nb"}}"#,
        "headers: invalid name or value for header `X-Two`",
    );
    check(
        r#"{"url": "http://a", "bearer_token_file": "/dev/null"}"#,
        "bearer_token_file: /dev/null is empty",
    );
}

#[test]
fn options_can_be_flattened() {
    #[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
    #[serde(deny_unknown_fields)]
    struct Receiver {
        #[serde(flatten)]
        http: HttpOptions,
        channel: String,
    }
    let parse = serde_json::from_str::<Receiver>;
    let receiver = parse(r##"{"url": "http://a", "channel": "#alerts"}"##).unwrap();
    assert_eq!(
        (receiver.http.url.as_deref(), &*receiver.channel),
        (Some("http://a"), "#alerts")
    );
    let error = parse(r##"{"ulr": "http://a", "channel": "#alerts"}"##)
        .unwrap_err()
        .to_string();
    assert!(error.contains("unknown field `ulr`"), "{error}");
    let schema = schemars::schema_for!(Receiver);
    let properties = schema.get("properties").unwrap().as_object().unwrap();
    assert!(
        properties.contains_key("channel") && properties.contains_key("ca_file"),
        "{schema:?}"
    );
}
