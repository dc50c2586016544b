//! Test helpers for starting servers and building receivers.

use std::ffi::OsStr;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::IntoResponse as _;
use axum::response::Response;
use rustls::ServerConfig;
use serde_json::Value;
use tempfile::TempDir;
use tiercel_config::{Document, Section};
use tiercel_http_client::{HttpOptions, RequestError, read_text};
use tiercel_http_server::Json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsAcceptor;

use crate::options::Kind;
use crate::presets::{self, Preset};
#[cfg(feature = "cloud")]
use crate::receivers::cloud::Environment;
use crate::{Archive, DeliveryError, Receivers, examples, registry};

/// A server process that is killed on drop.
pub(crate) struct Server(Child);

impl Server {
    /// Starts `program` and waits until it accepts connections on `port`. If the program isn't
    /// installed, reports the test as skipped and returns `None`.
    pub(crate) fn start(
        program: &str,
        args: impl IntoIterator<Item = impl AsRef<OsStr>>,
        port: u16,
    ) -> Option<Self> {
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        assert!(
            test.ends_with("_with_server"),
            "test name must end in `_with_server`; `make test-unit` and test retries rely on it"
        );
        let spawned = command(program).args(args).stdin(Stdio::null()).spawn();
        let Ok(child) = spawned else {
            tiercel_skip::skip(format!("{program} is not installed; run `make setup`"));
            return None;
        };
        let mut server = Self(child);
        // RabbitMQ can take 30 seconds to start on a busy machine.
        let deadline = Instant::now() + Duration::from_secs(120);
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(server.0.try_wait().unwrap().is_none(), "{program} exited");
            assert!(
                Instant::now() < deadline,
                "timed out waiting for {program} to accept connections"
            );
            sleep(Duration::from_millis(20));
        }
        Some(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Returns a command for `program`, preferring the copy installed by `dev/setup.sh`.
pub(crate) fn command(program: &str) -> Command {
    let installed = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../.tools/bin")
        .join(program);
    Command::new(if installed.exists() {
        installed
    } else {
        program.into()
    })
}

/// Serves HTTP on `port` (0 picks a free one) and returns the URL.
pub(crate) fn serve<R>(port: u16, respond: R) -> String
where
    R: Fn(&Parts, &str) -> Response + Clone + Send + Sync + 'static,
{
    let handler = move |request: Parts, body: String| std::future::ready(respond(&request, &body));
    let router = axum::Router::new().fallback(handler);

    let listener = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());

    // Use a dedicated thread so that the server keeps responding while the test blocks.
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            axum::serve(listener, router).await.unwrap();
        });
    });
    url
}

/// Starts a proxy that terminates TLS for `host` and forwards to a loopback port. Returns HTTP
/// options that use the proxy.
pub(crate) async fn proxy_with_tls(directory: &Path, host: &str, port: u16) -> HttpOptions {
    let pair = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let ca_file = directory.join(format!("{host}.crt"));
    fs::write(&ca_file, pair.cert.pem()).unwrap();
    let config = ServerConfig::builder_with_provider(tiercel_tls::provider());
    let config = config
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config
        .with_single_cert(vec![pair.cert.der().clone()], pair.signing_key.into())
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_url = format!("http://{}", listener.local_addr().unwrap());

    // Accept any `CONNECT` request, then forward the decrypted bytes.
    let relay = async |acceptor: TlsAcceptor, mut client: tokio::net::TcpStream, port| {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(client.read_u8().await?);
        }
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        let mut server = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
        tokio::io::copy_bidirectional(&mut acceptor.accept(client).await?, &mut server).await
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(acceptor.clone(), client, port));
        }
    });
    let timeout = Some("60s".to_owned());
    HttpOptions {
        ca_file: Some(ca_file),
        proxy_url: Some(proxy_url),
        timeout,
        ..HttpOptions::default()
    }
}

/// Returns an environment with only these variables.
#[cfg(feature = "cloud")]
pub(crate) fn environment(variables: &[(&str, &str)]) -> Environment {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    Environment {
        variables,
        http: HttpOptions {
            timeout: Some("60s".to_owned()),
            ..HttpOptions::default()
        },
    }
}

/// Sends a GET request and returns the response body.
pub(crate) async fn get(url: String) -> Result<String, RequestError> {
    let client = HttpOptions {
        url: Some(url.clone()),
        ..HttpOptions::default()
    }
    .client(&[])
    .unwrap();
    read_text(client.send(client.get(url.parse().unwrap())).await?).await
}

/// Reserves a port, so that no other test gets it while a server starts or restarts.
pub(crate) fn free_port() -> u16 {
    tiercel_ports::free_address().unwrap().port()
}

/// Builds a receiver named `test` that sends to `url`. Its options are the documented example for
/// `kind` plus `extra_lines`. Secret files are created in the returned directory. In most of them,
/// the secret is the file's name.
pub(crate) fn from_example(
    kind: &dyn Kind,
    url: &str,
    extra_lines: &[&str],
) -> (TempDir, Receivers) {
    let directory = tempfile::tempdir().unwrap();
    let preset = presets::all()
        .iter()
        .find(|preset| Kind::name(*preset) == kind.name());

    // If the service has a fixed URL, keep its path and replace only the host.
    let path = preset.and_then(Preset::fixed_url_path).unwrap_or_default();
    let timeout = extra_lines
        .iter()
        .find(|line| line.starts_with("timeout: "));
    let timeout = timeout.copied().unwrap_or("timeout: 5s");
    let mut lines = vec![format!("url: {url}{path}"), timeout.to_owned()];

    // Give AWS receivers a credentials file so that they don't search the environment.
    let aws_kinds = [
        "cloudwatch_logs",
        "kinesis",
        "lambda",
        "s3",
        "security_lake",
        "sns",
        "sqs",
    ];
    if aws_kinds.contains(&kind.name()) {
        lines.push("credentials_file: /etc/tiercel/secrets/aws-credentials".to_owned());
    }

    // Drop the example's URL and timeout in favor of the ones above.
    let example = kind
        .example()
        .lines()
        .chain(extra_lines.iter().copied())
        .map(str::to_owned);
    let is_replaced = |line: &String| {
        ["url: ", "url_file: ", "timeout: "]
            .iter()
            .any(|key| line.starts_with(key))
    };
    lines.extend(example.filter(|line| !is_replaced(line)));

    // Point each secret path at a new temporary file. The filename runs to the end of the line, or
    // to the `,` or `}` in a flow mapping.
    for line in &mut lines {
        while let Some((prefix, rest)) = line.split_once("/etc/tiercel/secrets/") {
            let (name, suffix) =
                tiercel_alert::split_at_boundary(rest, rest.find(['}', ',']).unwrap_or(rest.len()));
            let path = directory.path().join(name);
            let content = match name {
                "aws-credentials" => {
                    "[default]\naws_access_key_id = id\naws_secret_access_key = secret\n"
                }
                "webhook-secret" => "0123456789abcdef",
                _ => name,
            };
            fs::write(&path, content).unwrap();
            *line = format!("{prefix}{}{suffix}", path.display());
        }
    }
    let text = format!(
        "- name: test\n  {}:\n    {}\n",
        kind.name(),
        lines.join("\n    ")
    );
    let mut document = Document::parse("receivers.yaml", &text, "RECEIVERS__", []);
    let entries: Vec<Section> = document.read(&document.root()).unwrap();
    let (receivers, _) = registry::build(
        &mut document,
        &entries,
        Some("https://tiercel.example.org"),
        &crate::CustomFields::default(),
    );
    (
        directory,
        document
            .finish(Some(receivers))
            .unwrap_or_else(|errors| panic!("{errors}")),
    )
}

/// Builds an archive from YAML options.
pub(crate) fn archive(kind: &str, options: &str) -> Arc<dyn Archive> {
    receivers(&format!("mode: archive, {kind}: {{{options}}}"))
        .archive("test")
        .unwrap()
        .clone()
}

/// Builds a receiver named `test`. `entry` is the rest of its configuration, as comma-separated
/// YAML key-value pairs.
pub(crate) fn receivers(entry: &str) -> Receivers {
    try_receivers(entry).unwrap_or_else(|errors| panic!("{errors}"))
}

pub(crate) fn try_receivers(entry: &str) -> Result<Receivers, String> {
    let text = format!("- {{name: test, {entry}}}");
    let mut document = Document::parse("receivers.yaml", &text, "RECEIVERS__", []);
    let entries: Vec<Section> = document.read(&document.root()).unwrap();
    let (receivers, _) = registry::build(
        &mut document,
        &entries,
        None,
        &crate::CustomFields::default(),
    );
    document
        .finish(Some(receivers))
        .map_err(|errors| errors.to_string())
}

/// Builds an archive from JSON options.
pub(crate) fn archive_from_json(kind: &str, options: &Value) -> Arc<dyn Archive> {
    archive(kind, options.to_string().trim_matches(['{', '}']))
}

/// Stores the example alerts with these sequence numbers. Returns retryable errors as strings and
/// panics on any other failure.
pub(crate) async fn store_examples(
    archive: &dyn Archive,
    sequences: impl IntoIterator<Item = u64>,
) -> Result<(), String> {
    let alerts: Vec<_> = sequences.into_iter().map(examples::archived).collect();
    match archive.store(&alerts).await {
        Ok(rejected) => assert_eq!(rejected, []),
        Err(DeliveryError::Retryable { source, .. }) => return Err(format!("{source:#}")),
        Err(error) => panic!("{error}"),
    }
    Ok(())
}

/// Writes a self-signed certificate for `localhost` to `server.crt`, and its key to `server.key`.
pub(crate) fn write_self_signed_cert(directory: &Path) {
    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(directory.join("server.crt"), pair.cert.pem()).unwrap();
    fs::write(
        directory.join("server.key"),
        pair.signing_key.serialize_pem(),
    )
    .unwrap();
}

/// Starts an OAuth 2.0 token server and returns the matching `oauth2` option. The server accepts
/// only the `tiercel` client, with its secret in the request body. Each token consists of the grant
/// type, the refresh token if any, the scope and a counter.
#[cfg(any(feature = "kafka", feature = "smtp"))]
pub(crate) fn serve_oauth(directory: &Path) -> Value {
    let issued = Arc::new(std::sync::atomic::AtomicU32::new(0));
    let url = serve(0, move |_, body| {
        let form: std::collections::BTreeMap<_, _> =
            form_urlencoded::parse(body.as_bytes()).collect();
        let value = |name: &str| form.get(name).map_or("", |value| value);
        if (value("client_id"), value("client_secret")) != ("tiercel", "secret") {
            return (
                StatusCode::UNAUTHORIZED,
                Json(serde_json::json!({"error": "invalid_client"})),
            )
                .into_response();
        }
        let number = issued.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let token = format!(
            "{}{}-{}-{number}",
            value("grant_type"),
            value("refresh_token"),
            value("scope")
        );
        Json(serde_json::json!({"access_token": token, "token_type": "Bearer", "expires_in": 3599}))
            .into_response()
    });
    let secret_file = directory.join("client-secret");
    fs::write(&secret_file, "secret\n").unwrap();
    serde_json::json!({"token_url": url, "client_id": "tiercel", "client_secret_file": secret_file, "scopes": ["send"]})
}
