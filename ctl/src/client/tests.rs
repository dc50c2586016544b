//! Tests URL building and connection errors, using real TLS connections.

use std::path::Path;
use std::time::SystemTime;

use serde_json::Value;
use tiercel_certs::{Ca, Request, Validity};
use tiercel_rest::{Login, Secret};
use tiercel_tls::{
    Credentials, Handshaker, HttpsFiles, PendingPeers, Rejections, Role, ServerTls, TlsFiles,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{Client, Connection, RequestError, encode_segment, session_file};

/// A CA with aggregator, client and agent certificates.
struct TestCa(tempfile::TempDir);

impl TestCa {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let validity = Validity::days(SystemTime::now(), 1);
        let ca = Ca::create("tiercel", validity).unwrap();
        ca.save(directory.path()).unwrap();
        for (role, name) in [
            (Role::Aggregator, "a"),
            (Role::Client, "ada"),
            (Role::Agent, "web-1"),
        ] {
            let request = Request {
                role,
                name: name.to_owned(),
                dns_names: vec![],
                addresses: vec![],
                validity,
            };
            ca.issue(&request)
                .unwrap()
                .save(directory.path(), role, name)
                .unwrap();
        }
        Self(directory)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn files(&self, stem: &str) -> TlsFiles {
        let file = |extension: &str| self.path().join(format!("{stem}{extension}"));
        TlsFiles {
            ca: self.path().join("ca.pem"),
            certificate: file(".pem"),
            key: file(".key"),
        }
    }

    fn connection(&self, server: &str) -> Connection {
        let TlsFiles {
            ca,
            certificate,
            key,
        } = self.files("client-ada");
        Connection {
            server: server.to_owned(),
            ca: Some(ca),
            cert: Some(certificate),
            key: Some(key),
            token_file: None,
        }
    }

    /// Starts a server that returns the same response to every request.
    async fn serve(&self, response: &'static str) -> String {
        let credentials = Credentials::load(self.files("aggregator-a"), Role::Aggregator).unwrap();
        let config = ServerTls::new(&credentials, &[Role::Client]).web_config();
        let handshaker = Handshaker::new(config, PendingPeers::new(8), credentials.rejections());
        serve(handshaker, response).await
    }
}

async fn serve(handshaker: Handshaker, response: &'static str) -> String {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, address)) = listener.accept().await {
            let Some((mut stream, _)) = handshaker.complete(socket, address).await else {
                continue;
            };
            let mut request = [0; 4096];
            if stream.read(&mut request).await.is_ok()
                && stream.write_all(response.as_bytes()).await.is_ok()
            {
                stream.shutdown().await.ok();
            }
        }
    });
    format!("https://{address}")
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 8\r\nconnection: close\r\n\r\n{\"a\": 1}";
const UNAUTHORIZED: &str = "HTTP/1.1 401 Unauthorized\r\ncontent-length: 66\r\nconnection: close\r\n\r\n{\"error\":{\"code\":\"c\",\"message\":\"the token is invalid\",\"hint\":\"x\"}}";

async fn request_error(connection: &Connection) -> RequestError {
    Client::new(connection)
        .unwrap()
        .get::<Value>("/api/v1/status", &[])
        .await
        .unwrap_err()
}

#[track_caller]
fn assert_error_contains(error: &RequestError, expected: &str) {
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn join_command_names_every_member() {
    let addresses = |first: &str, second_member| {
        let members = ["one:5050", second_member].into_iter();
        let addresses = super::with_member_addresses(first.to_owned(), members);
        addresses.ok().map(|addresses| addresses.join(","))
    };

    assert_eq!(
        addresses("two:9000", "two:5050").unwrap(),
        "two:9000,one:9000"
    );
    assert_eq!(
        addresses("proxy:443", "[fd00::2]:5050").unwrap(),
        "proxy:443,one:2802,[fd00::2]:2802"
    );
    assert_eq!(addresses("one:2802", "a;id:5050"), None);
}

#[tokio::test]
async fn join_command_only_contains_a_valid_host() {
    let ca = TestCa::new();
    let client =
        |address: &str| Client::new(&ca.connection(&format!("https://{address}"))).unwrap();

    for address in ["a.example.org:2802", "192.0.2.1:2802", "[fd00::1]:2802"] {
        assert_eq!(client(address).join_address().await.unwrap(), address);
    }
    for address in ["a;id:2802", "a$(id):2802", "a..b:2802"] {
        let error = client(address).join_address().await.unwrap_err();
        assert!(
            error.to_string().contains("not a valid hostname"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn client_reads_json_response() {
    let ca = TestCa::new();
    let server = ca.serve(OK).await;
    let client = Client::new(&ca.connection(&server)).unwrap();
    assert_eq!(
        client
            .get::<Value>("/x", &[("text", "a&b".to_owned())])
            .await
            .unwrap()["a"],
        1
    );
}

#[test]
fn name_is_encoded_as_one_path_segment() {
    let client = Client::new(&TestCa::new().connection("https://one/tiercel")).unwrap();
    let url = client
        .url(
            &format!("/rules/{}", encode_segment("Read /etc? #1 100%")),
            &[],
        )
        .unwrap();
    assert_eq!(
        url.as_str(),
        "https://one/tiercel/rules/Read%20%2Fetc%3F%20%231%20100%25"
    );
}

#[tokio::test]
async fn refused_connection_names_the_configuration_key() {
    let ca = TestCa::new();
    // A socket that doesn't listen refuses connections and keeps other tests off its port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let server = format!("https://{}", socket.local_addr().unwrap());
    let error = request_error(&ca.connection(&server)).await;
    assert_error_contains(
        &error,
        "connection refused; check that the aggregator is running and that this address matches listen.api",
    );
    assert!(matches!(error, RequestError::Transient(_)));
}

#[tokio::test]
async fn proxy_is_named_in_errors_and_not_used_for_loopback() {
    // Rerun this test in a child process so that `HTTPS_PROXY` doesn't affect other tests. Nothing
    // listens on port 9, so every proxy connection is refused.
    if std::env::var_os("HTTPS_PROXY").is_none() {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args([
            "--exact",
            "client::tests::proxy_is_named_in_errors_and_not_used_for_loopback",
        ]);
        assert!(
            child
                .env("HTTPS_PROXY", "http://127.0.0.1:9")
                .status()
                .unwrap()
                .success()
        );
        return;
    }

    // Loopback requests bypass the proxy.
    let ca = TestCa::new();
    let server = ca.serve(OK).await;
    Client::new(&ca.connection(&server))
        .unwrap()
        .get::<Value>("/x", &[])
        .await
        .unwrap();

    // A request to another host uses the proxy, and the error names the proxy.
    let error = request_error(&ca.connection("https://aggregator.example:2802")).await;
    assert_error_contains(
        &error,
        "https://aggregator.example:2802 through proxy http://127.0.0.1:9/: connection refused; check the proxy",
    );
}

#[tokio::test]
async fn wrong_ca_and_wrong_certificate_have_different_messages() {
    let ca = TestCa::new();
    let server = ca.serve(OK).await;
    let other_ca = TestCa::new();
    assert_error_contains(
        &request_error(&other_ca.connection(&server)).await,
        "set --ca to this cluster's ca.pem",
    );

    let mut mixed = other_ca.connection(&server);
    mixed.ca = Some(ca.path().join("ca.pem"));
    assert_error_contains(
        &request_error(&mixed).await,
        "client-ada.pem: not issued by the CA in",
    );
}

#[tokio::test]
async fn rejection_contains_message_and_hint() {
    let ca = TestCa::new();
    let server = ca.serve(UNAUTHORIZED).await;
    let error = request_error(&ca.connection(&server)).await;
    assert_error_contains(&error, "the token is invalid\nhint: x");
    assert!(matches!(error, RequestError::Rejected(_)));
}

#[track_caller]
fn check_invalid(connection: &Connection, expected: &str) {
    let error = format!("{:#}", Client::new(connection).unwrap_err());
    assert!(error.contains(expected), "{error}");
}

#[test]
fn invalid_connection_options_are_explained() {
    let ca = TestCa::new();
    let valid = ca.connection("https://127.0.0.1:2802");

    // Each case makes a valid connection invalid in one way.
    check_invalid(
        &Connection {
            server: "127.0.0.1:2802".into(),
            ..valid.clone()
        },
        "expected https://host:port",
    );
    check_invalid(
        &Connection {
            server: "http://127.0.0.1:2802".into(),
            ..valid.clone()
        },
        "plaintext is not supported",
    );
    check_invalid(
        &Connection {
            ca: None,
            ..valid.clone()
        },
        "set --ca or TIERCEL_CA",
    );
    check_invalid(
        &Connection {
            key: None,
            ..valid.clone()
        },
        "--cert requires --key",
    );
    check_invalid(
        &Connection {
            cert: None,
            ..valid.clone()
        },
        "--key requires --cert",
    );
    check_invalid(
        &Connection {
            cert: None,
            key: None,
            ..valid.clone()
        },
        "TIERCEL_CERT",
    );
    check_invalid(
        &Connection {
            token_file: Some("/no/such".into()),
            ..valid.clone()
        },
        "failed to read token file /no/such",
    );

    // An agent certificate is rejected because it doesn't have the `client` role.
    let TlsFiles {
        certificate, key, ..
    } = ca.files("agent-web-1");
    check_invalid(
        &Connection {
            cert: Some(certificate),
            key: Some(key),
            ..valid
        },
        "client",
    );
}

#[test]
fn server_url_can_have_path_prefix() {
    let ca = TestCa::new();
    let url = |server: &str| {
        let client = Client::new(&ca.connection(server)).unwrap();
        client
            .url("/api/v1/alerts/ab-1-1-7", &[])
            .unwrap()
            .to_string()
    };
    assert_eq!(
        url("https://proxy:1/tiercel"),
        "https://proxy:1/tiercel/api/v1/alerts/ab-1-1-7"
    );
    assert_eq!(
        url("https://proxy:1/a/tiercel/"),
        "https://proxy:1/a/tiercel/api/v1/alerts/ab-1-1-7"
    );
    assert_eq!(
        url("https://node:1"),
        "https://node:1/api/v1/alerts/ab-1-1-7"
    );
}

fn without_certificate(server: &str, ca: Option<&Path>) -> Connection {
    Connection {
        server: server.to_owned(),
        ca: ca.map(Path::to_owned),
        cert: None,
        key: None,
        token_file: None,
    }
}

#[tokio::test]
async fn agent_certificate_is_not_accepted_from_a_server() {
    let ca = TestCa::new();
    let files = ca.files("agent-web-1");
    let config = HttpsFiles::new(&files.certificate, &files.key, None).into_config();
    let handshaker = Handshaker::new(config, PendingPeers::new(8), Rejections::default());
    let server = serve(handshaker, OK).await;

    let client = Client::anonymous(&without_certificate(&server, Some(&files.ca))).unwrap();
    let error = client.get::<Value>("/x", &[]).await.unwrap_err();

    assert_error_contains(&error, "issued for an agent or API client, not a server");
}

#[tokio::test]
async fn login_ignores_proxy_cookies_and_redirects() {
    let ca = TestCa::new();
    let login = Login {
        name: "ada".to_owned(),
        password: Secret("password".to_owned()),
        new_password: None,
    };
    let log_in = async |response| {
        let server = ca.serve(response).await;
        let connection = without_certificate(&server, Some(&ca.path().join("ca.pem")));
        Client::anonymous(&connection).unwrap().log_in(&login).await
    };

    let cookies = "HTTP/1.1 204 No Content\r\nset-cookie: route=1\r\n\
                   set-cookie: __Host-tiercel-session=ada.1; Secure\r\n\r\n";
    assert_eq!(log_in(cookies).await.unwrap().0, "ada.1");

    let redirect = "HTTP/1.1 307 Temporary Redirect\r\nlocation: http://127.0.0.1:9/\r\n\r\n";
    assert_error_contains(&log_in(redirect).await.unwrap_err(), "HTTP status 307");
}

#[test]
fn only_a_cluster_ca_shares_a_session_between_servers() {
    let shares_session = |ca: Option<&Path>| {
        let file = |server| session_file(&without_certificate(server, ca)).unwrap();
        file("https://one") == file("https://two")
    };

    let ca = TestCa::new();
    let files = ca.files("aggregator-a");
    assert!(shares_session(Some(&files.ca)));
    assert!(!shares_session(Some(&files.certificate)));
    assert!(!shares_session(None));
}
