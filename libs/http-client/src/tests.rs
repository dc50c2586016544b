//! Requests to real servers on loopback.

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

/// Reads a request and sends a response; the connection then ends.
fn respond(mut stream: impl Read + Write, response: &str) -> String {
    let mut request = Vec::new();
    // Every request here ends with this body.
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

/// Sends each response to one connection. Returns the port, and the requests.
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
async fn an_error_response_is_explained_without_secrets() {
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
}

#[tokio::test]
async fn a_redirect_on_the_same_host_keeps_the_request() {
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
async fn other_redirects_are_errors_that_name_the_new_address() {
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
        let new = location.strip_suffix("/hidden").unwrap();
        let expected = format!(
            "http://127.0.0.1:{port} returned {status}: redirect to {new}; set the URL to the new address"
        );
        assert_eq!(error.to_string(), expected);
        assert!(error.retryable && error.may_have_arrived);
    }
}

#[tokio::test]
async fn only_a_server_that_was_reached_may_have_received_the_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    for (scheme, expected) in [("http", true), ("https", false)] {
        let silent = HttpOptions {
            timeout: Some("300ms".to_owned()),
            ..options(format!("{scheme}://{address}/"))
        };
        let error = post(&silent).await.unwrap_err();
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

    // The server responds to three requests, and passes the text of each to `requests`.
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

    // The same client sends the new token after the file has changed.
    fs::write(&secret, "second\n").unwrap();
    client.send(client.post().body("alert")).await.unwrap();
    assert!(
        requests
            .recv()
            .unwrap()
            .contains("\r\nauthorization: Bearer second\r\n")
    );

    // A password is read from its file too. The expected header is `user:second` in Base64.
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
async fn errors_name_the_proxy_without_its_password() {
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
async fn loopback_is_requested_directly() {
    // The test runs itself again in a child process with `HTTP_PROXY` set. Nothing listens on port
    // 9, so each request through that proxy fails.
    if std::env::var_os("HTTP_PROXY").is_none() {
        let mut itself = Command::new(std::env::current_exe().unwrap());
        itself
            .args(["--exact", "tests::loopback_is_requested_directly"])
            .env("HTTP_PROXY", "http://127.0.0.1:9");
        assert!(itself.status().unwrap().success());
        return;
    }

    // Requests to this host succeed, so they bypass the proxy of the variable and of `proxy_url`.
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

/// Runs `openssl` in the directory.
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

/// Serves over TLS, with the certificate and the key in `server.crt` and `server.key`. Each of the
/// `responses` goes to one connection. Returns the port, and a channel that gets the text of each
/// request, or the error of its handshake.
fn serve_tls(
    directory: &Path,
    version: &'static SupportedProtocolVersion,
    clients: Arc<dyn ClientCertVerifier>,
    responses: &[&str],
) -> (u16, Receiver<String>) {
    let certificate = CertificateDer::from_pem_file(directory.join("server.crt")).unwrap();
    let key = PrivateKeyDer::from_pem_file(directory.join("server.key")).unwrap();
    let key = CertifiedKey::new(
        vec![certificate],
        ring::sign::any_supported_type(&key).unwrap(),
    );
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    let config = Arc::new(config);
    serve_with(responses, move |mut stream, response| {
        let mut connection = ServerConnection::new(config.clone()).unwrap();
        match connection.complete_io(&mut stream) {
            Ok(_) => respond(StreamOwned::new(connection, stream), response),
            Err(error) => {
                // Closing with unread bytes would discard the TLS alert for the client.
                stream.read_to_end(&mut Vec::new()).unwrap_or_default();
                error.to_string()
            }
        }
    })
}

/// `ca_file` can contain the server's own self-signed certificate instead of a CA, as with curl.
#[tokio::test]
async fn a_server_certificate_in_ca_file_is_accepted() {
    if !tiercel_skip::has_program("openssl") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();

    // These are arguments for `openssl`.
    let request = "-newkey rsa:2048 -nodes -subj /CN=localhost -keyout server.key";
    let self_signed =
        format!("req -x509 {request} -addext subjectAltName=DNS:localhost -out server.crt");

    // Signing this request gives a certificate without alternative names. OpenSSL before 3.2 writes
    // such a certificate as X.509 version 1.
    let without_extensions = format!("req {request} -out server.csr");

    // `other.crt` has the same name as the certificate of the server, but another key.
    openssl(directory, &self_signed);
    fs::rename(directory.join("server.crt"), directory.join("other.crt")).unwrap();

    // Both kinds of self-signed certificate are tried, each with both versions of TLS.
    for commands in [
        vec![&*self_signed],
        vec![
            &without_extensions,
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

            // The certificate is accepted only for its own name.
            let other_name = HttpOptions {
                url: Some(format!("https://127.0.0.1:{port}/")),
                ..options.clone()
            };
            let error = post(&other_name).await.unwrap_err().to_string();
            assert!(
                error.contains("not valid for name 127.0.0.1: it contains "),
                "{error}"
            );

            // The server is rejected if `ca_file` has another certificate. The error advises to add
            // "the certificate itself" to that file.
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
async fn a_copy_of_a_listed_certificate_is_useless_without_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let [listed, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
    fs::write(path("server.crt"), listed.cert.pem()).unwrap();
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
        // `HandshakeError` describes every bad signature in this way.
        assert!(error.contains("unknown CA"), "{error}");
    }
}

#[tokio::test]
async fn a_renewed_client_certificate_is_used() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| -> PathBuf { directory.path().join(name) };

    // `create` writes a new self-signed certificate and its key, and returns the certificate.
    let create = |cert: &str, key: &str| {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(path(cert), pair.cert.pem()).unwrap();
        fs::write(path(key), pair.signing_key.serialize_pem()).unwrap();
        pair.cert.der().clone()
    };

    // The server accepts only the renewed client certificate.
    create("server.crt", "server.key");
    let mut accepted = RootCertStore::empty();
    accepted.add(create("renewed.crt", "renewed.key")).unwrap();
    let provider = Arc::new(ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(accepted.into(), provider)
        .build()
        .unwrap();
    let (port, _requests) = serve_tls(directory.path(), &TLS13, clients, &[OK, OK]);

    // The client starts with another certificate, and is rejected.
    create("client.crt", "client.key");
    let client = HttpOptions {
        ca_file: Some(path("server.crt")),
        cert_file: Some(path("client.crt")),
        key_file: Some(path("client.key")),
        ..options(format!("https://localhost:{port}/"))
    };
    let client = client.client(&[]).unwrap();
    let error = client.send(client.post().body("alert")).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("peer rejected our certificate or protocol"),
        "{error}"
    );

    // The handshake has failed before the request was read, so a retry cannot cause a duplicate.
    assert_eq!((error.retryable, error.may_have_arrived), (true, false));

    // After the files are replaced, the same client is accepted.
    fs::rename(path("renewed.crt"), path("client.crt")).unwrap();
    fs::rename(path("renewed.key"), path("client.key")).unwrap();
    client.send(client.post().body("alert")).await.unwrap();
}

/// Each case has options with one mistake, and the start of the error, which names the option. The
/// client is built for a caller that sets the header `X-Attempt` itself.
#[test]
fn an_unusable_option_is_named() {
    #[track_caller]
    fn check(json: &str, expected: &str) {
        let options: HttpOptions = serde_json::from_str(json).unwrap();
        let error = options.client(&["X-Attempt"]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    check("{}", "url: `url` or `url_file` is required");
    check(
        r#"{"url": "http://a", "url_file": "b"}"#,
        "url_file: `url` is set too",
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
        "timeout: expected a time such as 5s, at most 1m, found `soon`",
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
        "headers: `x-attempt` is set by tiercel itself",
    );
    check(
        r#"{"url": "http://a", "headers": {"Host": "b"}}"#,
        "headers: `Host` is set by tiercel itself",
    );
    check(
        r#"{"url": "http://a", "headers": {"X-Two": "a\nb"}}"#,
        "headers: `X-Two` or its value is not a valid",
    );
    check(
        r#"{"url": "http://a", "bearer_token_file": "/dev/null"}"#,
        "bearer_token_file: /dev/null is empty",
    );
}

#[test]
fn options_are_part_of_a_larger_section() {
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
