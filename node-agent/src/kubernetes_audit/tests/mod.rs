//! Tests for audit event parsing, log files and the webhook.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

mod generated;

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tiercel_detection::event::AuditEvent;

use super::cut_lists::{ListCutter, PIECE_BYTES};
use super::health::InputHealth;
use super::intake::{AuditSink, Intake, NotStored};
use super::raw_json::VALUES_MAX;
use super::split::{DOCUMENT_BYTES_MAX, Splitter};
use super::tail::Tail;
use super::webhook::{Webhook, serve};
use super::*;
use crate::config::{KubernetesAuditConfig, WebhookConfig};

/// Records events. It fails to commit while it holds the `too much` event.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<AuditEvent>>>);

impl AuditSink for Recorder {
    fn evaluate(&mut self, events: Vec<AuditEvent>) {
        self.0.lock().extend(events);
    }

    fn commit(&mut self) -> Result<(), NotStored> {
        if ids(&self.0.lock()).contains(&"too much") {
            return Err(NotStored);
        }
        Ok(())
    }
}

impl Recorder {
    fn intake(&self) -> Intake {
        let health = InputHealth::new("test", None, Instant::now());
        Intake::new(Box::new(self.clone()), Arc::new(Mutex::new(health)))
    }

    fn take(&self) -> Vec<AuditEvent> {
        std::mem::take(&mut *self.0.lock())
    }

    fn tail(&self, path: &Path) -> Tail {
        let config = KubernetesAuditConfig {
            state_directory: Some(path.with_file_name("spool")),
            ..Default::default()
        };
        Tail::new(path.to_owned(), &config, self.intake())
    }

    fn read(&self, tail: &mut Tail) -> Vec<AuditEvent> {
        while tail.read().unwrap() {}
        self.take()
    }

    fn webhook(&self, token_file: Option<&Path>) -> Webhook {
        tiercel_tls::install_provider();
        let config = WebhookConfig {
            listen: "127.0.0.1:0".parse().unwrap(),
            path: "/k8s-audit".to_owned(),
            tls: None,
            bearer_token_file: token_file.map(Path::to_owned),
        };
        serve(&config, self.intake()).unwrap()
    }
}

struct Parsed {
    events: Vec<AuditEvent>,
    ignored_count: u64,
    invalid_count: u64,
}

fn parse(text: impl ToString) -> Parsed {
    let text = text.to_string();
    let recorder = Recorder::default();
    let mut intake = recorder.intake();
    let mut splitter = Splitter::new(text.as_bytes(), DOCUMENT_BYTES_MAX);
    while let Some(document) = splitter.next_document().unwrap() {
        intake.add_document(&document);
    }
    let counts = intake.commit().unwrap();
    let events = recorder.take();
    assert_eq!(counts.events, events.len() as u64);
    Parsed {
        events,
        ignored_count: counts.ignored,
        invalid_count: counts.invalid,
    }
}

fn event_json(id: &str) -> String {
    format!(
        r#"{{"kind":"Event","apiVersion":"audit.k8s.io/v1","auditID":"{id}","verb":"get","stageTimestamp":"2026-03-01T10:00:00.5Z"}}"#
    )
}

fn ids(events: &[AuditEvent]) -> Vec<&str> {
    events
        .iter()
        .map(|event| event.value["auditID"].as_str().unwrap())
        .collect()
}

#[test]
fn parses_single_events_lists_and_arrays() {
    for (text, expected) in [
        (event_json("a"), vec!["a"]),
        (
            format!(
                r#"{{"kind":"EventList","items":[{},{}]}}"#,
                event_json("a"),
                event_json("b")
            ),
            vec!["a", "b"],
        ),
        (
            format!("[{},[{}]]", event_json("a"), event_json("b")),
            vec!["a", "b"],
        ),
        (r#"{"kind":"EventList","items":null}"#.to_owned(), vec![]),
    ] {
        let parsed = parse(&text);
        assert_eq!(
            (ids(&parsed.events), parsed.invalid_count),
            (expected, 0),
            "{text}"
        );
    }

    // 2026-03-01T10:00:00.5Z in nanoseconds since the epoch.
    assert_eq!(
        parse(event_json("a")).events[0].time.0,
        1_772_359_200_500_000_000
    );
}

#[test]
fn deeply_nested_object_does_not_hide_other_events() {
    let deep = format!("{}1{}", r#"{"spec":"#.repeat(200), "}".repeat(200));
    let create = event_json("a").replace(
        r#""verb":"get""#,
        &format!(r#""verb":"create","requestObject":{deep}"#),
    );
    let parsed = parse(format!(
        r#"{{"kind":"EventList","items":[{create},{}]}}"#,
        event_json("b")
    ));
    assert_eq!(ids(&parsed.events), ["a", "b"]);
    assert!(parsed.events[0].value["requestObject"].to_string().len() > deep.len());
}

#[test]
fn invalid_events_are_detected() {
    for text in [
        r#"{"kind":"Pod"}"#,
        "{}",
        "7",
        r#"{"kind":"EventList"}"#,
        "[7]",
    ] {
        let parsed = parse(text);
        assert_eq!(
            (parsed.events.len(), parsed.invalid_count),
            (0, 1),
            "{text}"
        );
    }
    assert_eq!(parse("{").invalid_count, 1);
    let without_time =
        r#"{"kind":"EventList","items":[{"auditID":"a"},{"auditID":"b","stageTimestamp":"noon"}]}"#;
    assert_eq!(parse(without_time).invalid_count, 2);
}

#[test]
fn bad_record_costs_only_itself() {
    for (layout, invalid_count) in [
        ("A\nB", 0),
        ("A\r\n\r\nB\r\n", 0),
        ("AB", 0),
        ("[\nA,\nB\n]", 0),
        ("A\nnot json {\nB", 1),
        ("A\n\0\0\0B", 1),
        ("  A\n  {\"a\":[\n  B", 1),
        (r#"[A,{"message":"x"},7,B]"#, 2),
        (r#"[A,{"kind":"Event","reason":"Pulled"},B]"#, 1),
        (r#"{"items":[A,B,{"verb":"get","stageTimestamp":"20"#, 1),
    ] {
        let parsed = parse(
            layout
                .replace('A', &event_json("a"))
                .replace('B', &event_json("b")),
        );
        assert_eq!(ids(&parsed.events), ["a", "b"], "{layout}");
        assert_eq!(parsed.invalid_count, invalid_count, "{layout}");
    }
}

#[test]
fn line_can_be_cut_anywhere() {
    let [a, b, cut] = ["a", r#"b\"{"#, r#"c\"}"#].map(event_json);
    for length in 1..cut.len() {
        let cut = &cut[..length];
        // After a colon, an appended event can't be told from a nested object.
        let line_ends: &[&str] = if cut.ends_with("\":") {
            &["\n"]
        } else {
            &["\n", ""]
        };
        for line_end in line_ends {
            let text = format!("{a}\n{cut}{line_end}{b}\n{a}\n");
            let parsed = parse(&text);
            assert_eq!(ids(&parsed.events), ["a", "b\"{", "a"], "{text}");
            assert_eq!(parsed.invalid_count, 1, "{text}");
        }
    }
}

#[test]
fn request_body_cannot_pose_as_an_event() {
    let forged = event_json("forged");
    let cut = format!(r#"{{"auditID":"a","verb":"create","requestObject":{forged}"#);
    assert!(parse(&cut).events.is_empty());
    assert_eq!(ids(&parse(json!({"message": cut})).events), ["a"]);
}

#[test]
fn padding_cannot_hide_an_event() {
    let padding = "x".repeat(DOCUMENT_BYTES_MAX);
    let padded = format!(r#"{{"auditID":"a","verb":"create","requestObject":"{padding}"}}"#);
    let events = parse(format!("{padded}\n{}\n", event_json("b"))).events;

    assert_eq!(ids(&events), ["a", "b"]);
    assert_eq!(
        events[0].value["annotations"][AuditEvent::TRUNCATED_ANNOTATION],
        "true"
    );
}

#[test]
fn oversized_line_is_not_buffered() {
    let text = format!("{}\n{{}}\n", "x".repeat(100));
    let reader = io::BufReader::with_capacity(7, text.as_bytes());
    let mut splitter = Splitter::new(reader, 4);
    assert_eq!(splitter.next_document().unwrap().unwrap(), b"xxxx\n");
    assert_eq!(splitter.next_document().unwrap().unwrap(), b"{}\n");
    assert_eq!(splitter.bytes_returned, text.len() as u64);
}

#[test]
fn only_the_outermost_list_is_cut() {
    let record = format!(r#"{{"x":"{}],\"","items":[1,2]}}"#, "x".repeat(PIECE_BYTES));
    for (layout, expected) in [
        ("[A,A]", "[A]\n[A]"),
        ("[1,A,2,3]", "[1,A]\n[2,3]"),
        (
            r#"{"a":["["],"items":[A,A],"b":[1,2]}"#,
            concat!(
                r#"{"a":["["],"items":[A]}"#,
                "\n",
                r#"{"a":["["],"items":[A],"b":[1,2]}"#
            ),
        ),
        ("{\"cut\n[A,A]", "{\"cut\n[A]\n[A]"),
        (r#"{"requestObject":[A,A]}"#, r#"{"requestObject":[A,A]}"#),
        (r#"{"a":{"items":[A,A]}}"#, r#"{"a":{"items":[A,A]}}"#),
    ] {
        let input = layout.replace('A', &record);
        let output = io::read_to_string(ListCutter::new(input.as_bytes())).unwrap();
        assert_eq!(output.replace(&record, "A"), expected);
    }
}

fn otlp(body: &Json) -> Json {
    json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": body}]}]}]})
}

#[test]
fn unwraps_envelopes_and_ignores_other_logs() {
    let event = event_json("a");
    let eks = |stream| json!({"logEvents": [{"message": event}], "logStream": stream});
    let eks = json!([eks("kube-apiserver-audit-1"), eks("kube-apiserver-1")]);
    let aks = |category| json!({"properties": {"log": event}, "category": category});
    let records = json!({"records": [aks("kube-audit-admin"), aks("guard")]});
    let encoded = BASE64_STANDARD.encode(records.to_string());
    let map = json!({"values": [
        {"key": "tags", "value": {"arrayValue": {"values": [{"intValue": "1"}, {}]}}},
        {"key": "message", "value": {"stringValue": event}},
    ]});

    for (document, ignored_count) in [
        (json!({"message": event}), 0),
        (json!({"message": eks.to_string()}), 1),
        (eks, 1),
        (aks("kube-audit"), 0),
        (records, 1),
        (otlp(&json!({"stringValue": event})), 0),
        (otlp(&json!({"bytesValue": encoded})), 1),
        (otlp(&json!({"kvlistValue": map})), 0),
    ] {
        let parsed = parse(&document);
        assert_eq!(
            (
                ids(&parsed.events),
                parsed.ignored_count,
                parsed.invalid_count
            ),
            (vec!["a"], ignored_count, 0),
            "{document}"
        );
        assert_eq!(parsed.events[0].value.to_string(), event);
    }
}

#[test]
fn truncated_event_keeps_its_complete_fields() {
    for end in [
        "",
        ",",
        r#","na"#,
        r#","name":"#,
        r#","name":"we"#,
        r#","uid":10"#,
    ] {
        let log = format!(r#"{{"auditID":"a","verb":"create","requestObject":[{{"a":"b"{end}"#);
        let parsed = parse(json!({"properties": {"log": log}, "time": "1970-01-01T00:00:07Z"}));
        let event = &parsed.events[0];
        assert_eq!(event.value["requestObject"], json!([{"a": "b"}]), "{end}");
        assert_eq!((event.is_truncated(), event.time.0), (true, 7_000_000_000));
    }
}

#[test]
fn event_with_too_many_values_is_truncated() {
    let parsed = parse(json!({"auditID": "a", "verb": "get", "x": vec![0; VALUES_MAX]}));
    assert!(parsed.events[0].is_truncated());
    assert!(parsed.events[0].value["x"].as_array().unwrap().len() < VALUES_MAX);
}

fn gke_entry(method: &str, resource: &str) -> Json {
    json!({
        "insertId": "a",
        "protoPayload": {
            "authenticationInfo": {"principalEmail": "eve@example.org"},
            "methodName": method,
            "request": {"spec": {"hostPID": true}},
            "resourceName": resource,
            "serviceName": "k8s.io",
        },
        "timestamp": "1970-01-01T00:00:07Z",
    })
}

#[test]
fn converts_gke_entries() {
    for (method, resource, expected) in [
        (
            "io.k8s.core.v1.pods.create",
            "core/v1/namespaces/shop/pods/web",
            "create /api/v1/namespaces/shop/pods/web shop pods web - ResponseComplete",
        ),
        (
            "io.k8s.core.v1.pods.exec.get",
            "core/v1/namespaces/shop/pods/web/exec",
            "get /api/v1/namespaces/shop/pods/web/exec shop pods web exec ResponseStarted",
        ),
        (
            "io.k8s.core.v1.namespaces.delete",
            "core/v1/namespaces/shop",
            "delete /api/v1/namespaces/shop shop namespaces shop - ResponseComplete",
        ),
        (
            "org.example.v1.widgets.list",
            "example.org/v1/widgets",
            "list /apis/example.org/v1/widgets - widgets - - ResponseComplete",
        ),
        (
            "io.k8s.get",
            "openid/v1/jwks",
            "get /openid/v1/jwks - - - - ResponseComplete",
        ),
    ] {
        let AuditEvent { time, value, .. } = parse(gke_entry(method, resource)).events.remove(0);
        let target = &value["objectRef"];
        let fields = [
            &value["verb"],
            &value["requestURI"],
            &target["namespace"],
            &target["resource"],
            &target["name"],
            &target["subresource"],
            &value["stage"],
        ];
        assert_eq!(
            fields.map(|field| field.as_str().unwrap_or("-")).join(" "),
            expected
        );
        assert_eq!(value["user"]["username"], "eve@example.org");
        assert_eq!(value["requestObject"]["spec"]["hostPID"], true);
        assert_eq!(time.0, 7_000_000_000);
    }

    let other = json!({"protoPayload": {"methodName": "compute.instances.list"}});
    assert_eq!(parse(other).ignored_count, 1);
}

#[test]
fn denied_gke_request_does_not_look_successful() {
    for (key, value, expected) in [
        ("status", json!({}), Some(201)),
        ("status", json!({"code": 7}), Some(403)),
        ("status", json!({"code": 16}), Some(401)),
        ("status", json!({"code": "DENIED"}), Some(500)),
        ("authorizationInfo", json!([{"granted": false}]), Some(403)),
        ("authorizationInfo", json!([{}]), None),
    ] {
        let mut entry = gke_entry("io.k8s.core.v1.pods.create", "core/v1/namespaces/a/pods/b");
        entry["protoPayload"][key] = value;
        let code = parse(&entry).events[0].value["responseStatus"]["code"].as_u64();
        assert_eq!(code, expected, "{entry}");
    }
}

#[test]
fn health_reports_silence_and_invalid_records() {
    let start = Instant::now();
    let minute = |count| start + Duration::from_mins(count);
    let mut health = InputHealth::new("webhook", Some(Duration::from_mins(15)), start);
    health.record_invalid();
    assert_eq!(health.problem(minute(15)), None);
    assert!(health.problem(minute(16)).unwrap().starts_with("no events"));
    health.record_event(minute(16));
    assert_eq!(health.problem(minute(30)), None);

    (0..9).for_each(|_| health.record_invalid());
    assert!(
        health
            .problem(minute(30))
            .unwrap()
            .starts_with("10 of the last 11")
    );
    (0..9).for_each(|_| health.record_event(minute(30)));
    assert_eq!(health.problem(minute(30)), None);
}

#[test]
fn reads_compact_and_pretty_printed_events() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");

    // The third event spans several lines. The braces and quote in its ID must not confuse the
    // splitter.
    let pretty = serde_json::to_string_pretty(
        &serde_json::from_str::<serde_json::Value>(&event_json("c}\\\"{")).unwrap(),
    );
    let text = format!(
        "{}\nnot json\n\n{}\n{}",
        event_json("a"),
        event_json("b"),
        pretty.unwrap()
    );
    fs::write(&path, text).unwrap();
    assert!(is_audit_log(&path).unwrap());

    let mut file = AuditFile::open(&path).unwrap();
    let mut events = Vec::new();
    while let Some(event) = file.next_event().unwrap() {
        events.push(event);
    }
    assert_eq!(ids(&events), ["a", "b", "c}\"{"]);
    assert_eq!(
        events.iter().map(|event| event.number).collect::<Vec<_>>(),
        [1, 2, 3]
    );
    assert_eq!(file.invalid_count(), 1);
}

#[test]
fn tail_continues_after_rotation() {
    // Tailing starts at the end of the file, which skips the `old` event.
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    fs::write(&path, format!("{}\n", event_json("old"))).unwrap();
    let recorder = Recorder::default();
    let mut tail = recorder.tail(&path);
    let mut log = fs::OpenOptions::new().append(true).open(&path).unwrap();
    assert!(recorder.read(&mut tail).is_empty());

    // A partially written event is held back until its line is complete.
    let (first, second) = (event_json("a"), event_json("b"));
    write!(log, "{first}\n{}", &second[..20]).unwrap();
    assert_eq!(ids(&recorder.read(&mut tail)), ["a"]);
    writeln!(log, "{}", &second[20..]).unwrap();
    assert_eq!(ids(&recorder.read(&mut tail)), ["b"]);

    // The rotated file is followed until its replacement appears.
    fs::rename(&path, dir.path().join("audit-1.log")).unwrap();
    writeln!(log, "{}", event_json("c")).unwrap();
    assert_eq!(ids(&recorder.read(&mut tail)), ["c"]);
    assert!(recorder.read(&mut tail).is_empty());
    fs::write(&path, format!("{}\n", event_json("d"))).unwrap();
    assert_eq!(ids(&recorder.read(&mut tail)), ["d"]);
}

#[test]
fn skipped_log_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let mut tail = Recorder::default().tail(&path);
    for rotation in 0..3 {
        fs::write(&path, "\n".repeat(5_000)).unwrap();
        assert!(tail.read().unwrap());
        fs::rename(&path, path.with_extension(rotation.to_string())).unwrap();
    }

    let health = format!("{:?}", tiercel_agent_host::health::components().all());
    assert!(health.contains("rotated faster"), "{health}");
}

#[test]
fn tail_resumes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let line = |id| format!("{}\n", event_json(id));
    let append = |text: &str| {
        let file = fs::File::options().create(true).append(true).open(&path);
        file.unwrap().write_all(text.as_bytes()).unwrap();
    };
    let recorder = Recorder::default();
    let restart = || recorder.read(&mut recorder.tail(&path));
    assert!(restart().is_empty());

    append(&line("a"));
    append(&line("b")[..20]);
    assert_eq!(ids(&restart()), ["a"]);
    append(&line("b")[20..]);
    assert_eq!(ids(&restart()), ["b"]);

    append(&line("c"));
    fs::rename(&path, dir.path().join("audit-1.log")).unwrap();
    append(&line("d"));
    assert_eq!(ids(&restart()), ["c", "d"]);

    // The file is truncated and grows past the position, while stopped and while running.
    fs::write(&path, line("ee")).unwrap();
    assert_eq!(ids(&restart()), ["ee"]);
    let mut tail = recorder.tail(&path);
    fs::write(&path, line("fff")).unwrap();
    assert_eq!(ids(&recorder.read(&mut tail)), ["fff"]);

    // The position doesn't advance past alerts that weren't stored.
    append(&line("too much"));
    assert_eq!(ids(&restart()), ["too much"]);
    assert_eq!(ids(&restart()), ["too much"]);
}

#[actix::test]
async fn webhook_checks_the_token_and_the_decompressed_size() {
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("token");
    let recorder = Recorder::default();
    let webhook = recorder.webhook(Some(&token_file));
    let client = reqwest::Client::new();
    let gzip = |text: String| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let lines = gzip(["a", "b"].map(event_json).join("\n"));
    let bomb = gzip(" ".repeat(1 << 20)).repeat(100);

    for (token, header, body, status) in [
        ("old\n", "", &lines, 401),
        ("old\n", "Bearer old", &lines, 200),
        ("new", "Bearer old", &lines, 401),
        ("", "Bearer ", &lines, 401),
        ("new", "Bearer new", &bomb, 422),
    ] {
        fs::write(&token_file, token).unwrap();
        let request = client
            .post(format!("http://{}/k8s-audit", webhook.address))
            .header("Content-Type", "application/x-ndjson")
            .header("Content-Encoding", "gzip")
            .header("Authorization", header)
            .body(body.clone());
        assert_eq!(request.send().await.unwrap().status(), status, "{header}");
    }
    assert_eq!(ids(&recorder.take()), ["a", "b"]);
    webhook.stop().await;
}

#[actix::test]
async fn webhook_status_tells_the_sender_whether_to_retry() {
    let recorder = Recorder::default();
    let webhook = recorder.webhook(None);
    let client = reqwest::Client::new();
    let url = format!("http://{}/k8s-audit", webhook.address);
    let send = |content_type: &'static str, body: String| {
        client
            .post(&url)
            .header("Content-Type", content_type)
            .body(body)
            .send()
    };

    // A list of events and a single event are accepted.
    let list = format!(
        r#"{{"kind":"EventList","items":[{},{}]}}"#,
        event_json("a"),
        event_json("b")
    );
    assert_eq!(send("application/json", list).await.unwrap().status(), 200);
    assert_eq!(
        send("application/json; charset=utf-8", event_json("c"))
            .await
            .unwrap()
            .status(),
        200
    );

    // A wrong content type, invalid JSON and a wrong method are all rejected.
    assert_eq!(
        send("text/plain", event_json("x")).await.unwrap().status(),
        415
    );
    assert_eq!(
        send("application/json", "{".to_owned())
            .await
            .unwrap()
            .status(),
        422
    );
    assert_eq!(client.get(&url).send().await.unwrap().status(), 405);

    // An overloaded agent asks the client to try again in one second.
    let response = send("application/json", event_json("too much"))
        .await
        .unwrap();
    assert_eq!(
        (
            response.status().as_u16(),
            response.headers()["Retry-After"].to_str().unwrap()
        ),
        (429, "1")
    );
    assert_eq!(ids(&recorder.take()), ["a", "b", "c", "too much"]);
    webhook.stop().await;
}

#[actix::test]
async fn large_batch_costs_only_its_oversized_event() {
    let recorder = Recorder::default();
    let webhook = recorder.webhook(None);
    let padded = |id, bytes| json!({"auditID": id, "verb": "get", "x": "x".repeat(bytes)});

    let items = [
        padded("first", 0),
        padded("oversized", DOCUMENT_BYTES_MAX),
        padded("large", 2 * PIECE_BYTES),
        padded("last", 0),
    ];
    let request = reqwest::Client::new()
        .post(format!("http://{}/k8s-audit", webhook.address))
        .header("Content-Type", "application/json")
        .body(json!({"kind": "EventList", "items": items}).to_string());
    assert_eq!(request.send().await.unwrap().status(), 200);

    let (truncated, whole): (Vec<_>, Vec<_>) = recorder
        .take()
        .into_iter()
        .partition(AuditEvent::is_truncated);
    assert_eq!(ids(&truncated), ["oversized"]);
    assert_eq!(ids(&whole), ["first", "large", "last"]);
    webhook.stop().await;
}
