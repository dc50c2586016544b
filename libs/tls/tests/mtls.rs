//! Tests which peers a listener accepts, how it logs rejections, and how certificate files are
//! loaded.
#![expect(clippy::unwrap_used, reason = "panicking is fine in tests")]

use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tempfile::TempDir;
use tiercel_certs::{Ca, KeyPairFiles, Request, SigningRequest, Validity};
use tiercel_proto::error::Chain;
use tiercel_tls::{
    ClientTls, Credentials, Handshaker, Identity, PENDING_MAX, Peer, PendingPeers, Rejections,
    Role, ServerTls, TlsFiles, falco_config, read_certificates, read_key_pair, read_private_key,
};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;
use tokio_rustls::server::TlsStream;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::MakeWriter;

/// A CA with a directory of certificates.
struct Pki {
    dir: TempDir,
    ca: Ca,
}

impl Pki {
    fn new(trust_domain: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let ca = Ca::create(trust_domain, Validity::days(SystemTime::now(), 1)).unwrap();
        ca.save(dir.path()).unwrap();
        Self { dir, ca }
    }

    fn issue(&self, role: Role, name: &str, validity: Validity) -> TlsFiles {
        let request = Request {
            role,
            name: name.to_owned(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            validity,
        };
        self.ca
            .issue(&request)
            .unwrap()
            .save(self.dir.path(), role, name)
            .unwrap();
        self.files(role, name)
    }

    fn files(&self, role: Role, name: &str) -> TlsFiles {
        let pair = KeyPairFiles::for_peer(self.dir.path(), role, name);
        TlsFiles {
            ca: self.dir.path().join("ca.pem"),
            certificate: pair.certificate,
            key: pair.key,
        }
    }

    fn credentials(&self, role: Role, name: &str) -> Credentials {
        Credentials::load(
            self.issue(role, name, Validity::days(SystemTime::now(), 1)),
            role,
        )
        .unwrap()
    }
}

/// A connection from a verified peer.
struct PeerStream {
    stream: TlsStream<TcpStream>,
    peer: Peer,
}

/// Performs handshakes concurrently, like the real server.
async fn accept(
    listener: TcpListener,
    handshaker: Handshaker,
    sender: mpsc::UnboundedSender<PeerStream>,
) {
    while let Ok((socket, address)) = listener.accept().await {
        let handshaker = handshaker.clone();
        let sender = sender.clone();
        tokio::spawn(async move {
            if let Some((stream, pending)) = handshaker.complete(socket, address).await {
                pending.mark_authenticated();
                let certificates = stream.get_ref().1.peer_certificates().unwrap();
                let peer = Peer::new(&certificates[0], address).unwrap();
                drop(sender.send(PeerStream { stream, peer }));
            }
        });
    }
}

/// An agent listener on an ephemeral port, with captured logs.
struct TestListener {
    accepted: mpsc::UnboundedReceiver<PeerStream>,
    address: String,
    log: Log,
    _guard: DefaultGuard,
}

impl TestListener {
    async fn open(credentials: &Credentials) -> Self {
        let log = Log::default();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(log.clone())
            .with_ansi(false)
            .finish();
        let guard = tracing::subscriber::set_default(subscriber);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let config = ServerTls::new(credentials, &[Role::Agent]).grpc_config();
        let pending = PendingPeers::new(PENDING_MAX);
        let handshaker = Handshaker::new(config, pending, credentials.rejections());
        let (sender, accepted) = mpsc::unbounded_channel();
        tokio::spawn(accept(listener, handshaker, sender));
        Self {
            accepted,
            address,
            log,
            _guard: guard,
        }
    }

    /// Accepts a connection from `client` and sends an empty HTTP/2 SETTINGS frame, as a server
    /// would.
    async fn accept_from(&mut self, client: &ClientTls) -> PeerStream {
        let address = self.address.clone();
        let (connected, stream) = tokio::join!(client.connect(&address, None), self.next());
        connected.unwrap();
        stream
    }

    async fn next(&mut self) -> PeerStream {
        let mut connection = self.accepted.recv().await.unwrap();
        let stream = &mut connection.stream;
        stream
            .write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0])
            .await
            .unwrap();
        stream.flush().await.unwrap();
        connection
    }

    /// Waits for a rejection to be logged and returns the line.
    async fn wait_for_rejection(&self) -> String {
        for _ in 0..1000 {
            if let Some(line) = self
                .log
                .lines()
                .into_iter()
                .find(|line| line.contains("rejected connection"))
            {
                return line;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("no rejection was logged: {:?}", self.log.lines());
    }
}

#[derive(Debug, Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    fn lines(&self) -> Vec<String> {
        String::from_utf8_lossy(&self.0.lock().unwrap())
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

async fn check_rejected(server: &Pki, client: ClientTls, kind: &str, reason: &str) {
    let listener = TestListener::open(&server.credentials(Role::Aggregator, "a1")).await;
    let error = client.connect(&listener.address, None).await.unwrap_err();
    assert!(
        Chain(&error)
            .to_string()
            .contains("peer rejected our certificate"),
        "{}",
        Chain(&error)
    );
    let line = listener.wait_for_rejection().await;
    assert!(line.contains(" WARN "), "{line}");
    assert!(line.contains("peer=127.0.0.1:"), "{line}");
    assert!(
        line.contains(&format!("kind=\"{kind}\" error={reason}")),
        "{line}"
    );
}

#[tokio::test]
async fn agent_is_accepted_with_its_identity() {
    let pki = Pki::new("tiercel");
    let mut listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    let agent = ClientTls::new(&pki.credentials(Role::Agent, "web-1"));
    let stream = listener.accept_from(&agent).await;
    let peer = stream.peer;
    assert_eq!(peer.identity.to_string(), "spiffe://tiercel/agent/web-1");
    assert_eq!(peer.address.ip().to_string(), "127.0.0.1");
}

#[tokio::test]
async fn wrong_role_is_rejected() {
    let pki = Pki::new("tiercel");
    let client = ClientTls::new(&pki.credentials(Role::Client, "ops"));
    let reason =
        "certificate for spiffe://tiercel/client/viewer/ops has the wrong role, expected agent";
    check_rejected(&pki, client, "wrong_role", reason).await;
}

#[tokio::test]
async fn agent_ca_cannot_issue_other_roles() {
    let pki = Pki::new("tiercel");
    let validity = Validity::days(SystemTime::now(), 1);
    let agent_ca = Ca::read(&pki.ca.create_agent_ca(pki.dir.path(), validity).unwrap()).unwrap();

    // The agent CA will sign a certificate for any role, so peers must enforce its restriction.
    let credentials = |role: Role| {
        let request = Request {
            role,
            name: "x".to_owned(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            validity,
        };
        let signing_request = SigningRequest::create().unwrap();
        let path = pki.dir.path().join(role.name());
        let files = TlsFiles {
            ca: pki.dir.path().join("ca.pem"),
            certificate: path.clone(),
            key: path,
        };
        signing_request
            .save(
                &agent_ca
                    .sign(&request, &signing_request.request_pem)
                    .unwrap(),
                &files,
            )
            .unwrap();
        Credentials::load(files, role).unwrap()
    };

    // An agent certificate signed by the agent CA is valid, and a real aggregator accepts it. It is
    // also renewable, because aggregators sign with the agent CA.
    let agent = credentials(Role::Agent);
    assert!(agent.is_renewable() && agent.verify(None).is_ok());
    {
        let mut listener = TestListener::open(&pki.credentials(Role::Aggregator, "a0")).await;
        listener.accept_from(&ClientTls::new(&agent)).await;

        // The agent rejects an aggregator certificate signed by the agent CA.
        let impostor = TestListener::open(&credentials(Role::Aggregator)).await;
        ClientTls::new(&agent)
            .connect(&impostor.address, None)
            .await
            .unwrap_err();
        let line = impostor.wait_for_rejection().await;
        assert!(line.contains("peer rejected our certificate"), "{line}");
    }

    // A real aggregator rejects a client certificate signed by the agent CA.
    let reason = "certificate for spiffe://tiercel/client/viewer/x was issued by a CA that is restricted to the agent role";
    check_rejected(
        &pki,
        ClientTls::new(&credentials(Role::Client)),
        "no_identity",
        reason,
    )
    .await;
}

#[tokio::test]
async fn unknown_ca_is_rejected() {
    let (pki, other) = (Pki::new("tiercel"), Pki::new("tiercel"));
    let mut files = other.issue(Role::Agent, "web-1", Validity::days(SystemTime::now(), 1));
    files.ca = pki.dir.path().join("ca.pem");
    let client = ClientTls::new(&Credentials::load(files, Role::Agent).unwrap());
    check_rejected(
        &pki,
        client,
        "unknown_authority",
        "certificate was issued by an unknown CA",
    )
    .await;
}

#[tokio::test]
async fn expired_certificate_is_rejected() {
    let pki = Pki::new("tiercel");
    let files = pki.issue(
        Role::Agent,
        "web-1",
        Validity::expired(SystemTime::now(), 2),
    );
    let client = ClientTls::new(&Credentials::load(files, Role::Agent).unwrap());
    check_rejected(&pki, client, "expired", "certificate expired 2 days ago").await;
}

#[tokio::test]
async fn v1_certificate_is_rejected_with_clear_error() {
    let pki = Pki::new("tiercel");
    let mut files = pki.issue(Role::Agent, "web-1", Validity::days(SystemTime::now(), 1));
    files.certificate = pki.dir.path().join("v1.pem");

    // OpenSSL 3.2 and later need `-x509v1`, which older releases don't support.
    let command = "openssl req -x509v1 -config /dev/null -key agent-web-1.key -subj /CN=web-1 \
            -CA ca.pem -CAkey ca.key -out v1.pem ||
        openssl req -new -key agent-web-1.key -subj /CN=web-1 |
        openssl x509 -req -CA ca.pem -CAkey ca.key -set_serial 1 -out v1.pem";
    let status = std::process::Command::new("sh")
        .args(["-c", command])
        .current_dir(pki.dir.path())
        .status()
        .unwrap();
    assert!(status.success());
    let listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    let socket = TcpStream::connect(&listener.address).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let _connection = TlsConnector::from(Arc::new(plain_rustls_client(&files)))
        .connect(name, socket)
        .await;
    let line = listener.wait_for_rejection().await;
    assert!(
        line.contains("kind=\"no_identity\" error=certificate is X.509 version 1"),
        "{line}"
    );
}

#[tokio::test]
async fn missing_certificate_is_rejected() {
    let pki = Pki::new("tiercel");
    let client = ClientTls::anonymous(&pki.dir.path().join("ca.pem")).unwrap();
    check_rejected(&pki, client, "no_certificate", "no certificate presented").await;
}

/// Returns two installations that trust each other's CA, as happens when one installation is split
/// in two.
fn cross_trusting_pkis() -> (Pki, Pki) {
    let (first, second) = (Pki::new("tiercel"), Pki::new("another"));
    let both = [first.ca.certificate_pem(), second.ca.certificate_pem()].concat();
    for pki in [&first, &second] {
        std::fs::write(pki.dir.path().join("ca.pem"), &both).unwrap();
    }
    (first, second)
}

#[tokio::test]
async fn server_rejects_other_trust_domain() {
    let (pki, other) = cross_trusting_pkis();
    let files = other.issue(Role::Agent, "web-1", Validity::days(SystemTime::now(), 1));
    let listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    // Connect without `ClientTls`, which would reject this server.
    let socket = TcpStream::connect(&listener.address).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let _connection = TlsConnector::from(Arc::new(plain_rustls_client(&files)))
        .connect(name, socket)
        .await;
    let line = listener.wait_for_rejection().await;
    let reason = "error=certificate for spiffe://another/agent/web-1 has the wrong trust domain, expected tiercel";
    assert!(line.contains(reason), "{line}");
}

fn plain_rustls_client(files: &TlsFiles) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(
        CertificateDer::pem_file_iter(&files.ca)
            .unwrap()
            .map(Result::unwrap),
    );
    let certified = read_key_pair(&files.certificate, &files.key).unwrap();
    rustls::ClientConfig::builder_with_provider(tiercel_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
}

#[tokio::test]
async fn client_rejects_other_trust_domain() {
    let (pki, other) = cross_trusting_pkis();
    let listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    let client = ClientTls::new(&other.credentials(Role::Agent, "web-1"));
    let text = Chain(&client.connect(&listener.address, None).await.unwrap_err()).to_string();
    assert!(
        text.contains("certificate for spiffe://tiercel/aggregator/a1 has the wrong trust domain"),
        "{text}"
    );
    let line = listener.wait_for_rejection().await;
    assert!(
        line.contains("error=peer rejected our certificate or protocol"),
        "{line}"
    );
}

#[tokio::test]
async fn plaintext_is_rejected() {
    for bytes in [
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    ] {
        let pki = Pki::new("tiercel");
        let listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
        let mut socket = TcpStream::connect(&listener.address).await.unwrap();
        socket.write_all(bytes.as_bytes()).await.unwrap();
        let line = listener.wait_for_rejection().await;
        assert!(line.contains("error=peer does not use TLS"), "{line}");
    }
}

#[tokio::test]
async fn peer_that_closes_without_data_is_not_logged() {
    let pki = Pki::new("tiercel");
    let mut listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    drop(TcpStream::connect(&listener.address).await.unwrap());
    let agent = ClientTls::new(&pki.credentials(Role::Agent, "web-1"));
    listener.accept_from(&agent).await;
    assert_eq!(listener.log.lines(), Vec::<String>::new());
}

#[tokio::test]
async fn client_rejects_hostname_mismatch() {
    let pki = Pki::new("tiercel");
    let listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    let agent = ClientTls::new(&pki.credentials(Role::Agent, "web-1"));
    let error = agent
        .connect(&listener.address, Some("elsewhere.example"))
        .await
        .unwrap_err();
    let text = Chain(&error).to_string();
    assert!(text.contains("failed to connect to 127.0.0.1:"), "{text}");
    assert!(text.contains("elsewhere.example"), "{text}");
}

#[tokio::test]
async fn reload_applies_to_new_connections() {
    let pki = Pki::new("tiercel");
    let credentials = pki.credentials(Role::Agent, "web-1");
    let mut listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;
    let client = ClientTls::new(&credentials);
    let files = pki.files(Role::Agent, "web-1");
    let renewed = pki.issue(Role::Agent, "web-2", Validity::days(SystemTime::now(), 1));

    std::fs::copy(&renewed.key, &files.key).unwrap();
    let error = credentials.reload().unwrap_err().to_string();
    assert!(error.contains("does not match certificate"), "{error}");
    assert_eq!(
        credentials.identity().name(),
        "web-1",
        "an invalid pair must not replace the previous one"
    );

    std::fs::copy(&renewed.certificate, &files.certificate).unwrap();
    credentials.reload().unwrap();
    let stream = listener.accept_from(&client).await;
    assert_eq!(stream.peer.identity.name(), "web-2");
}

#[track_caller]
fn assert_load_error(files: TlsFiles, expected: &str) {
    let error = Credentials::load(files, Role::Agent)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains(expected),
        "expected {expected:?} in {error:?}"
    );
}

#[test]
fn load_errors_include_path_and_reason() {
    let pki = Pki::new("tiercel");
    let good = pki.issue(Role::Agent, "web-1", Validity::days(SystemTime::now(), 1));
    let client_files = pki.issue(Role::Client, "ops", Validity::days(SystemTime::now(), 1));
    let write = |name: &str, text: &str| {
        let path = pki.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let with_certificate = |path: &Path| TlsFiles {
        certificate: path.to_owned(),
        ..good.clone()
    };

    assert_load_error(
        with_certificate(Path::new("/nonexistent.pem")),
        "failed to read certificate /nonexistent.pem: No such",
    );
    assert_load_error(
        with_certificate(&write("empty.pem", "")),
        "empty.pem: file is empty",
    );
    assert_load_error(
        with_certificate(&write("text.pem", "hello")),
        "text.pem: expected a certificate, found no PEM data",
    );
    assert_load_error(
        with_certificate(&good.key),
        "expected a certificate, found PRIVATE KEY",
    );
    let mut truncated = std::fs::read_to_string(&good.certificate).unwrap();
    truncated.truncate(200);
    assert_load_error(
        with_certificate(&write("cut.pem", &truncated)),
        "cut.pem: certificate is truncated (END line missing)",
    );
    let ca_key = good.ca.with_extension("key");
    assert_load_error(
        TlsFiles {
            key: ca_key,
            ..with_certificate(&good.ca)
        },
        "found a CA certificate",
    );
    assert_load_error(
        client_files.clone(),
        "belongs to spiffe://tiercel/client/viewer/ops, expected role agent",
    );
    assert_load_error(
        TlsFiles {
            key: good.ca.clone(),
            ..good.clone()
        },
        "expected a private key, found CERTIFICATE",
    );
    assert_load_error(
        TlsFiles {
            key: client_files.key.clone(),
            ..good.clone()
        },
        "does not match certificate",
    );
    assert_load_error(
        TlsFiles {
            ca: write("ca2.pem", "x"),
            ..good.clone()
        },
        "failed to load CA certificate",
    );
    assert_load_error(
        TlsFiles {
            ca: good.certificate.clone(),
            ..good
        },
        "`O=Tiercel, CN=web-1` is not a CA certificate",
    );
}

/// A shell prelude that creates a CA and a key with openssl instead of our own tools. Scripts can
/// call `create_ca` to replace the CA, and `issue` to create `cert.pem` for `key.pem` with the SANs
/// in `$names` and any `$extensions`.
const OPENSSL_PRELUDE: &str = r#"
create_ca() { openssl req -x509 -newkey $1 -nodes -subj /O=Lab/CN=lab.example -keyout ca.key -out ca.pem; }
names=URI:spiffe://lab/aggregator/one,DNS:localhost
issue() {
    openssl req -new -key key.pem -subj /CN=one -out csr.pem
    printf "subjectAltName=$names\n$extensions\n" > extensions
    openssl x509 -req -in csr.pem -CA ca.pem -CAkey ca.key -set_serial 2 -extfile extensions -out cert.pem "$@"
}
create_ca "ec -pkeyopt ec_paramgen_curve:P-256"
openssl ecparam -name prime256v1 -genkey -out key.pem
"#;

#[track_caller]
fn run_openssl(dir: &Path, script: &str) {
    let mut shell = std::process::Command::new("sh");
    let output = shell
        .args(["-ec", &[OPENSSL_PRELUDE, script].concat()])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Runs `script`, then loads and verifies the resulting files. Expects an error containing
/// `expected`, or success if `expected` is empty.
#[track_caller]
fn check_openssl(script: &str, expected: &str) {
    let dir = TempDir::new().unwrap();
    run_openssl(dir.path(), script);
    let path = |name: &str| dir.path().join(name);
    let files = TlsFiles {
        ca: path("ca.pem"),
        certificate: path("cert.pem"),
        key: path("key.pem"),
    };
    let result = Credentials::load(files, Role::Aggregator)
        .and_then(|credentials| credentials.verify(Some("localhost:5051")));
    let text = result.map_or_else(|error| error.to_string(), |()| String::new());
    assert!(
        if expected.is_empty() {
            text.is_empty()
        } else {
            text.contains(expected)
        },
        "{script}: {text}"
    );
}

#[test]
fn openssl_certificates_are_accepted() {
    for script in [
        "issue",
        "openssl genrsa -traditional -out key.pem 2048; issue",
        "openssl genpkey -algorithm ed25519 -out key.pem; issue",
        "create_ca rsa:2048; issue -sha512",
        "issue; sed -i 's/$/\\r/' *.pem",
        "issue; cat ca.pem cert.pem > chain.pem; mv chain.pem cert.pem",
        "issue; cat cert.pem >> key.pem; cp key.pem cert.pem",
    ] {
        check_openssl(script, "");
    }
}

#[test]
fn bad_certificates_produce_helpful_errors() {
    for (script, expected) in [
        (
            "openssl ecparam -name secp521r1 -genkey -out key.pem; issue",
            "its type is not supported; use ECDSA P-256",
        ),
        (
            "openssl genrsa -out key.pem 1024; issue",
            "its type is not supported; use ECDSA P-256",
        ),
        (
            "create_ca rsa:1024; issue",
            "key type is not supported (RSA with 1024 bits)",
        ),
        (
            "issue; openssl pkcs8 -topk8 -passout pass:x -in key.pem -out x; mv x key.pem",
            "key is encrypted; decrypt it with",
        ),
        (
            "issue; openssl ec -aes128 -passout pass:x -in key.pem -out x; mv x key.pem",
            "decrypt it with `openssl",
        ),
        (
            "issue; openssl x509 -in cert.pem -outform DER -out x; mv x cert.pem",
            "found DER; convert it with `openssl x509",
        ),
        (
            "issue; openssl pkey -in key.pem -outform DER -out x; mv x key.pem",
            "found DER; convert it with `openssl pkey",
        ),
        (
            "issue; mv key.pem x; mv cert.pem key.pem; mv x cert.pem",
            "expected a certificate, found EC PARAMETERS",
        ),
        (
            "issue; openssl req -x509v1 -config /dev/null -key key.pem -subj /CN=one -out cert.pem ||
                openssl x509 -req -in csr.pem -signkey key.pem -out cert.pem",
            "X.509 version 1",
        ),
        (
            "names=DNS:localhost; issue",
            "certificate has no identity; issue a new certificate with `tiercel-certs issue`",
        ),
        (
            "names=URI:spiffe://lab/aggregator/one; issue",
            "certificate has no hostname",
        ),
        (
            "names=URI:spiffe://lab/aggregator/one,DNS:two; issue",
            "add the name with `tiercel-certs renew",
        ),
        (
            "extensions=basicConstraints=CA:TRUE; issue",
            "expected a peer certificate, found a CA certificate",
        ),
        (
            "extensions=extendedKeyUsage=serverAuth; issue",
            "client authentication",
        ),
        (
            "issue -sha1",
            "certificate uses an unsupported signature algorithm; sign it with SHA-256",
        ),
        (
            "issue; create_ca ed25519",
            "cert.pem: not issued by the CA in",
        ),
        (
            "issue; cp cert.pem ca.pem",
            "`CN=one` is not a CA certificate",
        ),
    ] {
        check_openssl(script, expected);
    }
}

#[tokio::test]
async fn falco_clients_need_ca_signed_certificate() {
    // Creates a certificate and key for each of these clients:
    // - `named` (with a SAN) and `version-1` (without extensions, so X.509 v1) are signed by the
    //   trusted CA.
    // - `authority` is the trusted CA itself.
    // - `expired` expires during the final sleep.
    // - `self-signed` has no CA.
    // - `wrong-ca` is signed by a second CA with the same name.
    // - `stolen` is a valid certificate with the wrong key.
    const CREATE_CLIENTS_SCRIPT: &str = "
        client() {
            name=$1; shift
            openssl ecparam -name prime256v1 -genkey -noout -out $name.key
            openssl req -new -key $name.key -subj /CN=client -out $name.csr
            openssl x509 -req -in $name.csr -CA ca.pem -CAkey ca.key -set_serial 3 -out $name.pem \"$@\"
        }
        names=DNS:localhost; issue; cp cert.pem named.pem; cp key.pem named.key
        cp ca.pem trusted.pem; cp ca.pem authority.pem; cp ca.key authority.key
        client version-1
        client expired -days 0
        openssl x509 -req -in expired.csr -signkey expired.key -out self-signed.pem; cp expired.key self-signed.key
        create_ca \"ec -pkeyopt ec_paramgen_curve:P-256\"; client wrong-ca
        cp version-1.pem stolen.pem; cp wrong-ca.key stolen.key
        sleep 1";
    let dir = TempDir::new().unwrap();
    run_openssl(dir.path(), CREATE_CLIENTS_SCRIPT);
    let path = |name: &str| dir.path().join(name);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = falco_config(&path("cert.pem"), &path("key.pem"), &path("trusted.pem")).unwrap();
    let handshaker = Handshaker::new(
        config,
        PendingPeers::new(PENDING_MAX),
        Rejections::default(),
    );
    let files = TlsFiles {
        ca: path("trusted.pem"),
        certificate: path("named.pem"),
        key: path("named.key"),
    };

    for (name, should_accept) in [
        ("named", true),
        ("version-1", true),
        ("expired", false),
        ("self-signed", false),
        ("wrong-ca", false),
        ("stolen", false),
        ("authority", false),
    ] {
        // Set the client certificate directly to bypass client-side validation.
        let key = read_private_key(&path(&format!("{name}.key"))).unwrap();
        let signer = tiercel_tls::provider()
            .key_provider
            .load_private_key(key)
            .unwrap();
        let chain = read_certificates(&path(&format!("{name}.pem"))).unwrap();
        let mut config = plain_rustls_client(&files);
        config.client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, signer)));
        let address = listener.local_addr().unwrap();
        let client = async {
            let socket = TcpStream::connect(address).await.unwrap();
            TlsConnector::from(Arc::new(config))
                .connect("localhost".try_into().unwrap(), socket)
                .await
        };
        let server = async {
            let (socket, address) = listener.accept().await.unwrap();
            handshaker.complete(socket, address).await.is_some()
        };
        let (_connection, accepted) = tokio::join!(client, server);
        assert_eq!(accepted, should_accept, "{name}");
    }
}

#[test]
fn documented_certificates_are_accepted() {
    let text = include_str!("../../../docs/tasks/certificates.md");
    let (_, section) = text.split_once("## Your own CA").unwrap();
    let (_, recipe) = section.split_once("```sh\n").unwrap();
    let (recipe, manifest) = recipe.split_once("```").unwrap();
    let setup = "cp ca.pem ca.crt\n";
    let rename_outputs = "mv aggregator-1.crt cert.pem; mv aggregator-1.key key.pem";
    // The recipe uses a different hostname than `check_openssl` expects.
    let recipe = recipe.replace("one.example.org", "localhost");
    check_openssl(&[setup, &recipe, rename_outputs].concat(), "");
    let uri = manifest
        .split('"')
        .find(|text| text.starts_with("spiffe://"))
        .unwrap();
    assert_eq!(uri.parse::<Identity>().unwrap().role(), Role::Aggregator);
}

#[test]
fn bad_certificate_does_not_replace_valid_one() {
    let pki = Pki::new("tiercel");
    let credentials = pki.credentials(Role::Agent, "web-1");
    let files = pki.files(Role::Agent, "web-1");
    let now = SystemTime::now();

    let expired = pki.issue(Role::Agent, "old", Validity::expired(now, 2));
    let later = Validity {
        not_before: now + Duration::from_secs(900),
        ..Validity::days(now, 1)
    };
    let not_yet_valid = pki.issue(Role::Agent, "new", later);
    let other = Pki::new("tiercel");
    let wrong_ca = other.issue(Role::Agent, "web-1", Validity::days(now, 1));

    // A running process reports the error and keeps its valid certificate.
    for (bad, reason) in [
        (expired, "expired 2 days ago; renew it"),
        (not_yet_valid, "not valid yet"),
        (wrong_ca, "not issued by the CA"),
    ] {
        std::fs::copy(&bad.certificate, &files.certificate).unwrap();
        std::fs::copy(&bad.key, &files.key).unwrap();
        let error = credentials.refresh().unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        credentials.verify(None).unwrap();

        // A newly started process has only the bad certificate, so verification fails.
        let error = Credentials::load(files.clone(), Role::Agent)
            .unwrap()
            .verify(None)
            .unwrap_err()
            .to_string();
        assert!(error.contains(reason), "{error}");
    }
}

/// Agents must be accepted even when stalled handshakes exceed the listener's limit.
#[tokio::test]
async fn stalled_handshakes_do_not_lock_out_agents() {
    // This test needs more sockets than the default open file limit allows.
    let (_, open_files_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, open_files_max, open_files_max).unwrap();

    let pki = Pki::new("tiercel");
    let mut listener = TestListener::open(&pki.credentials(Role::Aggregator, "a1")).await;

    // Capture a real `ClientHello` from an unconnected client.
    let mut client_hello = Vec::new();
    let files = pki.issue(Role::Agent, "scanner", Validity::days(SystemTime::now(), 1));
    let config = Arc::new(plain_rustls_client(&files));
    let mut connection =
        rustls::ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    connection.write_tls(&mut client_hello).unwrap();

    // A third of the connections send nothing, a third send half of a `ClientHello`, and a third
    // send one byte every 100ms.
    let mut stalled = Vec::new();
    for index in 0..PENDING_MAX + 500 {
        let mut socket = TcpStream::connect(&listener.address).await.unwrap();
        match index % 3 {
            0 => {}
            1 => socket
                .write_all(&client_hello[..client_hello.len() / 2])
                .await
                .unwrap(),
            _ => {
                let client_hello = client_hello.clone();
                tokio::spawn(async move {
                    for byte in client_hello {
                        if socket.write_all(&[byte]).await.is_err() {
                            return;
                        }
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                });
                continue;
            }
        }
        stalled.push(socket);
    }

    // Each agent is accepted within a second, and the stalled connections don't flood the log.
    for name in ["web-1", "web-2", "web-3"] {
        let agent = ClientTls::new(&pki.credentials(Role::Agent, name));
        tokio::time::timeout(Duration::from_secs(1), listener.accept_from(&agent))
            .await
            .unwrap();
    }
    assert!(
        listener.log.lines().len() < 100,
        "{:?}",
        listener.log.lines()
    );
}
