//! Tests every HTTP receiver against servers that accept, throttle, fail, hang, redirect or stream
//! forever, and prints a matrix of the features that each receiver supports.

use std::fmt::Write as _;
use std::io::Read as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use futures::StreamExt as _;
use schemars::SchemaGenerator;
use serde_json::Value;
use tiercel_alert::{Alert, FieldValue};
use tiercel_state::{ArchiveAlert, Content, Finding, Notification, NotificationEvent};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::options::{Kind, properties};
use crate::registry::kinds;
use crate::testing::from_example;
use crate::{DeliveryError, Notifier as _, Receivers, examples};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behavior {
    Accepts,
    Throttles,
    Fails,
    IsUnavailable,
    /// Reads the request and does not respond.
    Hangs,
    /// Reads the request and closes the connection.
    Closes,
    /// Redirects to another host, which must not receive the alert.
    RedirectsCrossHost,
    /// Redirects to another path.
    RedirectsSameHost,
    /// Accepts the request with a response that never ends.
    StreamsForever,
}

/// The expected delivery result for each server behavior.
const EXPECTED_RESULTS: [(Behavior, &str); 7] = [
    (Behavior::Throttles, "retry after 7s"),
    (Behavior::Fails, "retry, may have arrived"),
    (Behavior::IsUnavailable, "retry"),
    (Behavior::Closes, "retry, may have arrived"),
    (Behavior::RedirectsCrossHost, "retry, may have arrived"),
    (Behavior::RedirectsSameHost, "delivered"),
    (Behavior::StreamsForever, "delivered"),
];

/// An upper bound on how much of an endless response gets sent: the client's read limit plus both
/// socket buffers.
const SENT_BYTES_MAX: usize = 48 << 20;

/// A success response for a two-alert batch. It works for every service because receivers ignore
/// unknown keys.
const SUCCESS_BODY: &str =
    r#"{"items": [{"create": {"status": 201}}, {"create": {"status": 201}}]}"#;

/// A request's head and body.
type RawRequest = (String, Vec<u8>);

#[derive(Debug, Clone, Default)]
struct TestServer {
    requests: Arc<Mutex<Vec<RawRequest>>>,
    sent_bytes: Arc<AtomicUsize>,
}

impl TestServer {
    async fn start(behavior: Behavior) -> (String, Self) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Self::default();
        let acceptor = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = acceptor.clone();
                // An error just means that the connection closed.
                tokio::spawn(async move { server.handle_connection(stream, behavior).await.ok() });
            }
        });
        (url, server)
    }

    /// Records each request on a connection and responds according to `behavior`.
    async fn handle_connection(
        &self,
        mut stream: TcpStream,
        behavior: Behavior,
    ) -> std::io::Result<()> {
        let mut received = Vec::new();
        loop {
            let head_length = loop {
                if let Some(end) = received.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                    break end + 4;
                }
                if stream.read_buf(&mut received).await? == 0 {
                    return Ok(());
                }
            };
            let head = String::from_utf8(received.drain(..head_length).collect()).unwrap();
            // The `policy_report` receiver first checks whether its report exists. Don't record
            // that request.
            if head.starts_with("GET ") {
                stream
                    .write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")
                    .await?;
                continue;
            }
            // Many services reject requests without a `Content-Length`.
            let length: usize = header(&head, "content-length")
                .expect("request should have a Content-Length header")
                .parse()
                .unwrap();
            while received.len() < length {
                if stream.read_buf(&mut received).await? == 0 {
                    return Ok(());
                }
            }
            let followed_redirect = head.contains(" /moved ");
            self.requests
                .lock()
                .unwrap()
                .push((head, received.drain(..length).collect()));
            let respond = |status: &str, headers: &str, body: &str| {
                format!(
                    "HTTP/1.1 {status}\r\n{headers}content-length: {}\r\n\r\n{body}",
                    body.len()
                )
            };
            let response = match behavior {
                _ if followed_redirect => respond("200 OK", "", SUCCESS_BODY),
                Behavior::Accepts => {
                    respond("200 OK", "content-type: application/json\r\n", SUCCESS_BODY)
                }
                Behavior::Throttles => {
                    respond("429 Too Many Requests", "retry-after: 7\r\n", "slow down")
                }
                Behavior::Fails => respond("500 Internal Server Error", "", "{}"),
                Behavior::IsUnavailable => respond("503 Service Unavailable", "", ""),
                Behavior::RedirectsCrossHost => respond(
                    "307 Temporary Redirect",
                    "location: http://other.example/\r\n",
                    "",
                ),
                Behavior::RedirectsSameHost => {
                    respond("307 Temporary Redirect", "location: /moved\r\n", "")
                }
                Behavior::Hangs => return std::future::pending().await,
                Behavior::Closes => return Ok(()),
                Behavior::StreamsForever => {
                    // Advertise a length so large that the body effectively never ends.
                    let head = format!(
                        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{SUCCESS_BODY}",
                        usize::MAX >> 2
                    );
                    stream.write_all(head.as_bytes()).await?;
                    loop {
                        stream.write_all(&[b' '; 65536]).await?;
                        self.sent_bytes.fetch_add(65536, Ordering::Relaxed);
                    }
                }
            };
            stream.write_all(response.as_bytes()).await?;
        }
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers
        .find(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}

/// Sends `alert` to the `test` receiver and describes the result. Notifiers get one finding;
/// archives get a two-alert batch.
async fn send(receivers: &Receivers, alert: &Arc<Alert>) -> String {
    let result = if let Some(notifier) = receivers.notifier("test") {
        let Content::Finding(finding) = examples::finding().content else {
            unreachable!("the example is a finding")
        };
        let content = Content::Finding(Finding {
            alert: alert.clone(),
            ..finding
        });
        notifier
            .deliver(&Notification {
                content,
                ..examples::finding()
            })
            .await
            .map(drop)
    } else {
        let alerts = [1, 2].map(|sequence| ArchiveAlert {
            alert: alert.clone(),
            ..examples::archived(sequence)
        });
        receivers
            .archives()
            .next()
            .unwrap()
            .1
            .store(&alerts)
            .await
            .map(|rejected| assert_eq!(rejected, []))
    };
    match result {
        Ok(()) => "delivered".to_owned(),
        Err(DeliveryError::Permanent { source }) => format!("failed: {source:#}"),
        Err(DeliveryError::Retryable {
            after: Some(after), ..
        }) => format!("retry after {after:?}"),
        Err(DeliveryError::Retryable {
            may_have_arrived: true,
            ..
        }) => "retry, may have arrived".to_owned(),
        Err(DeliveryError::Retryable { .. }) => "retry".to_owned(),
    }
}

/// Returns a 64 KiB alert designed to break markup, JSON, mentions, templates and length limits.
fn hostile_alert() -> Arc<Alert> {
    let hostile = "\"\\ </script> <!channel> @all ${x} {{ rule }} \u{1}\u{7f}\r\n\u{2028}\u{202e}漢字 \u{1f600}&amp; *_~`|";
    let text = |bytes: usize| hostile.repeat(bytes / hostile.len() + 1);
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };
    let field = |index: usize| {
        (
            format!("proc.aname[{index:02}]").into(),
            FieldValue::Text(text(1200).into()),
        )
    };
    Arc::new(Alert {
        rule: text(300).into(),
        output: text(8192).into(),
        fields: (10..50).map(field).collect(),
        tags: (10..40)
            .map(|index| format!("{index}{}", text(100)).into())
            .collect(),
        ..(*finding.alert).clone()
    })
}

/// Each service's documented limits, as (receiver type, JSON pointer, maximum characters). An empty
/// pointer means the entire body, measured in bytes.
const LIMITS: [(&str, &str, usize); 23] = [
    ("cliq", "/text", 5000),
    ("datadog", "/text", 4000),
    ("datadog", "/title", 100),
    ("datadog_logs", "", 5_000_000),
    ("discord", "/embeds", 6000),
    ("discord", "/embeds/0/description", 4096),
    ("discord", "/embeds/0/title", 256),
    ("google_chat", "", 32_000),
    ("mattermost", "/text", 16_383),
    ("ntfy", "/message", 4096),
    ("opsgenie", "/alias", 512),
    ("opsgenie", "/description", 15_000),
    ("opsgenie", "/details", 8000),
    ("opsgenie", "/message", 130),
    ("opsgenie", "/tags/0", 50),
    ("pagerduty", "", 512 << 10),
    ("pagerduty", "/payload/summary", 1024),
    ("rocketchat", "/text", 5000),
    ("slack", "/text", 40_000),
    ("splunk_oncall", "/state_message", 20_480),
    ("teams", "", 28 << 10),
    ("telegram", "/text", 4096),
    ("webex", "", 7439),
];

/// Counts the characters in all strings and keys of a JSON value.
fn count_chars(value: &Value) -> usize {
    match value {
        Value::String(text) => text.chars().count(),
        Value::Array(items) => items.iter().map(count_chars).sum(),
        Value::Object(entries) => entries
            .iter()
            .map(|(key, value)| key.chars().count() + count_chars(value))
            .sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// Parses a possibly gzipped body as a stream of JSON values. Returns no values for non-JSON
/// content types.
fn parse_body(head: &str, body: &[u8]) -> Result<Vec<Value>, String> {
    let mut text = String::from_utf8_lossy(body).into_owned();
    if body.starts_with(&[0x1f, 0x8b]) {
        text.clear();
        GzDecoder::new(body)
            .read_to_string(&mut text)
            .map_err(|error| error.to_string())?;
    }
    let non_json_types = [
        "application/x-www-form-urlencoded",
        "application/vnd.apache.parquet",
        "text/",
    ];
    if header(head, "content-type")
        .is_some_and(|kind| non_json_types.iter().any(|prefix| kind.starts_with(prefix)))
    {
        return Ok(Vec::new());
    }
    let values = serde_json::Deserializer::from_str(&text).into_iter();
    values
        .collect::<Result<_, _>>()
        .map_err(|error| format!("{error}: {head}{text}"))
}

/// Returns where a request carries the configured `secrets`, such as `URL`, `body` or a header
/// name.
fn locate_credentials(head: &str, body: &str, secrets: &[String]) -> String {
    let authorization = header(head, "authorization").unwrap_or_default();
    let basic = authorization
        .strip_prefix("Basic ")
        .map(|encoded| STANDARD.decode(encoded).unwrap());
    if basic.is_some_and(|basic| {
        secrets
            .iter()
            .any(|secret| basic.ends_with(secret.as_bytes()))
    }) {
        return "basic".to_owned();
    }
    if authorization.starts_with("AWS4-HMAC-SHA256 Credential=") {
        return "signature".to_owned();
    }

    // For services with a fixed URL, the examples put `my-token` in the path.
    let has_secret = |text: &str| {
        text.contains("my-token") || secrets.iter().any(|secret| text.contains(secret))
    };

    // The only line without `: ` is the request line, which contains the URL.
    let found = head.lines().find(|line| has_secret(line));
    match found.map(|line| line.split_once(": ").map_or("URL", |(name, _)| name)) {
        Some(location) => location.to_owned(),
        None if has_secret(body) => "body".to_owned(),
        None if secrets.is_empty() => "none".to_owned(),
        None => format!("missing: {secrets:?}"),
    }
}

async fn sends_request_on_resolve(receivers: &Receivers, server: &TestServer) -> bool {
    let Some(notifier) = receivers.notifier("test") else {
        return false;
    };
    let event = NotificationEvent::Resolved {
        by: "ada".into(),
        note: "".into(),
        classification: None,
    };
    server.requests.lock().unwrap().clear();
    // Response handling is covered by the preset tests.
    drop(
        notifier
            .deliver(&Notification {
                event,
                reference: Some("1".into()),
                ..examples::finding()
            })
            .await,
    );
    !server.requests.lock().unwrap().is_empty()
}

fn http_kinds() -> impl Iterator<Item = &'static dyn Kind> {
    kinds().filter(|kind| {
        properties(&mut kind.schema(&mut SchemaGenerator::default())).contains_key("proxy_url")
    })
}

/// Returns options that turn off setup requests, so that the first request contains the alerts.
fn skip_setup_options(kind: &dyn Kind) -> &'static [&'static str] {
    if kind.name() == "elasticsearch" {
        &["create_index_template: false"]
    } else {
        &[]
    }
}

/// Runs one receiver type against each server behavior. Returns its row in the feature matrix and a
/// report of any failed expectations.
async fn check_receiver(kind: &dyn Kind) -> (String, String) {
    let name = kind.name();
    let mut failures = String::new();
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };

    // First, deliver an alert successfully and inspect the request's credentials and template
    // output.
    let (url, server) = TestServer::start(Behavior::Accepts).await;
    let keys = properties(&mut kind.schema(&mut SchemaGenerator::default())).clone();
    let has_text_option = keys.contains_key("text");

    // Use a long timeout. All checks share a thread, so a request can stall while other receivers
    // render huge alerts.
    let options = &[skip_setup_options(kind), &["timeout: 60s"]].concat();

    // If the receiver has a `text` option, set a template with a `MINE` marker that must show up in
    // the body. `webhook` only uses `text` if `body` is also set.
    let mut with_template = options.clone();
    with_template.extend(has_text_option.then_some("text: MINE {{ rule }}"));
    with_template.extend((name == "webhook").then_some("body: '{\"text\": {{ text }}}'"));
    let (directory, receivers) = from_example(kind, &url, &with_template);

    // Collect mismatches instead of panicking, so that a single run reports all of them.
    let mut expect = |label: &str, found: &str, expected: &str| {
        if found != expected {
            writeln!(failures, "{name}: {label}: {found}, expected {expected}").unwrap();
        }
    };
    expect(
        "accepted",
        &send(&receivers, &finding.alert).await,
        "delivered",
    );

    // Most example secret files contain their own filename as the secret.
    let secrets = std::fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let secrets: Vec<String> = secrets
        .map(|secret| secret.into_string().unwrap())
        .collect();
    let (head, body) = server.requests.lock().unwrap().pop().unwrap_or_default();
    let text = String::from_utf8_lossy(&body).into_owned();

    // Extract the method and path, such as `POST /api`, for the matrix.
    let request = head
        .split(['?', '\r'])
        .next()
        .unwrap_or_default()
        .trim_end_matches(" HTTP/1.1")
        .to_owned();
    // A signed request doesn't contain the secret itself.
    let auth = match header(&head, "webhook-signature") {
        Some(_) => "signature".to_owned(),
        None if kind.example().contains("url_file: ") => "URL".to_owned(),
        None => locate_credentials(&head, &text, &secrets),
    };
    expect(
        "template",
        &text.contains("MINE Read sensitive file").to_string(),
        &has_text_option.to_string(),
    );
    expect(
        "credentials",
        &auth.starts_with("missing").to_string(),
        "false",
    );

    // The body must parse without errors.
    let content = parse_body(&head, &body);
    expect(
        "body",
        content.as_ref().err().map_or("", String::as_str),
        "",
    );
    let content = content.unwrap_or_default();

    // Check whether the body includes an ID that the service could deduplicate on.
    let ids = [
        examples::finding().key.to_string(),
        examples::archived(1).alert_id.to_string(),
        finding.fingerprint.to_string(),
    ];
    let has_id = ids
        .iter()
        .any(|id| format!("{text}{content:?}").contains(id));
    let value_count = content.len();

    // An archive supports batching if both alerts were in the single request popped above.
    let supports_batching =
        receivers.archive("test").is_some() && server.requests.lock().unwrap().is_empty();
    let [batch, id, resolve] = [
        supports_batching,
        has_id,
        sends_request_on_resolve(&receivers, &server).await,
    ]
    .map(|is_supported| if is_supported { "yes" } else { "-" });

    // Second, check the delivery result for each server behavior.
    for (behavior, expected) in EXPECTED_RESULTS {
        let (url, server) = TestServer::start(behavior).await;
        let (_directory, receivers) = from_example(kind, &url, options);
        let found = send(&receivers, &finding.alert).await;
        let requests = server.requests.lock().unwrap().clone();

        // Some receivers read the response to find rejected alerts. They may retry if the response
        // never ends.
        if behavior != Behavior::StreamsForever || found != "retry, may have arrived" {
            expect(&format!("{behavior:?}"), &found, expected);
        }
        if behavior == Behavior::RedirectsSameHost {
            let is_same = matches!(&requests[..], [(_, first), (_, second)] if first == second);
            expect("same body after a redirect", &is_same.to_string(), "true");
        }
        let sent_bytes = server.sent_bytes.load(Ordering::Relaxed);
        expect(
            "reads an endless response",
            &(sent_bytes > SENT_BYTES_MAX).to_string(),
            "false",
        );
    }

    // Third, a huge alert must produce a valid body that fits the service's limits.
    let (url, server) = TestServer::start(Behavior::Accepts).await;
    let (_directory, receivers) = from_example(kind, &url, options);
    expect(
        "64 KiB of hostile text",
        &send(&receivers, &hostile_alert()).await,
        "delivered",
    );
    let (head, body) = server.requests.lock().unwrap().pop().unwrap_or_default();
    let sent = parse_body(&head, &body);
    let parse_error: String = sent
        .as_ref()
        .err()
        .into_iter()
        .flat_map(|error| error.chars().take(200))
        .collect();
    expect("body with hostile text", &parse_error, "");
    let sent = sent.unwrap_or_default();

    // Treat a missing value as too long so that the check fails.
    let mut size = format!("{} KiB", body.len().div_ceil(1024));
    for (_, pointer, limit) in LIMITS
        .into_iter()
        .filter(|(receiver, ..)| *receiver == name)
    {
        let length = match sent.first().and_then(|value| value.pointer(pointer)) {
            _ if pointer.is_empty() => body.len(),
            // ntfy counts bytes, not characters.
            Some(Value::String(text)) if name == "ntfy" => text.len(),
            Some(value) => count_chars(value),
            None => usize::MAX,
        };
        if length > limit {
            expect(
                &format!("length of {pointer}"),
                &length.to_string(),
                &format!("at most {limit}"),
            );
        }
        let part = if pointer.is_empty() { "body" } else { pointer };
        write!(size, ", {part} {length} of {limit}").unwrap();
    }

    // The `retry` and `Retry-After` columns are hardcoded because `EXPECTED_RESULTS` applies to
    // every receiver.
    let template = if has_text_option { "yes" } else { "-" };
    let row = format!(
        "{name:16}{request:76}{value_count:>4}  yes    7s           {auth:14}{template:10}{batch:7}{id:12}{resolve:9}{size}\n"
    );
    (row, failures)
}

#[tokio::test]
async fn http_receivers_handle_misbehaving_servers() {
    // Limit concurrency so that the checks don't slow each other down.
    let checks = futures::stream::iter(http_kinds().map(check_receiver)).buffered(8);
    let results = tokio::time::timeout(Duration::from_secs(300), checks.collect::<Vec<_>>())
        .await
        .unwrap();
    let (rows, failures): (Vec<_>, Vec<_>) = results.into_iter().unzip();
    let header = [
        "receiver",
        "request",
        "JSON",
        "retry  Retry-After  auth          template  batch  ID in body  resolve  size with a 64 KiB alert",
    ];
    println!(
        "{:16}{:76}{}  {}\n{}",
        header[0],
        header[1],
        header[2],
        header[3],
        rows.concat()
    );
    assert!(rows.len() > 40, "found only {} receivers", rows.len());
    assert_eq!(failures.concat(), "");
}

/// All receivers run concurrently, because each has to wait for its timeout.
#[tokio::test]
async fn http_receivers_time_out_on_hung_server() {
    let (url, server) = TestServer::start(Behavior::Hangs).await;
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };
    let all: Vec<_> = http_kinds()
        .map(|kind| {
            (
                kind.name(),
                from_example(kind, &url, skip_setup_options(kind)),
            )
        })
        .collect();
    let checks = all.iter().map(async |(name, (_, receivers))| {
        assert_eq!(
            send(receivers, &finding.alert).await,
            "retry, may have arrived",
            "{name}"
        );
    });
    tokio::time::timeout(Duration::from_secs(120), futures::future::join_all(checks))
        .await
        .unwrap();
    assert!(server.requests.lock().unwrap().len() >= all.len());
}
