//! Tests for audit event parsing, log files and the webhook.

use std::io::Write as _;
use std::sync::Mutex;

use super::tail::Tail;
use super::*;

fn event_json(id: &str) -> String {
    format!(
        r#"{{"kind":"Event","apiVersion":"audit.k8s.io/v1","auditID":"{id}","verb":"get","stageTimestamp":"2026-03-01T10:00:00.5Z"}}"#
    )
}

fn ids(events: &[tiercel_detection::event::AuditEvent]) -> Vec<&str> {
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
        let parsed = parse(text.as_bytes()).unwrap();
        assert_eq!(
            (ids(&parsed.events), parsed.invalid_count),
            (expected, 0),
            "{text}"
        );
    }

    // 2026-03-01T10:00:00.5Z in nanoseconds since the epoch.
    assert_eq!(
        parse(event_json("a").as_bytes()).unwrap().events[0].time.0,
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
    let parsed = parse(
        format!(
            r#"{{"kind":"EventList","items":[{create},{}]}}"#,
            event_json("b")
        )
        .as_bytes(),
    )
    .unwrap();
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
        assert!(
            matches!(parse(text.as_bytes()), Err(ParseError::UnexpectedKind)),
            "{text}"
        );
    }
    assert!(matches!(parse(b"{"), Err(ParseError::Json(_))));
    let without_time =
        r#"{"kind":"EventList","items":[{"auditID":"a"},{"auditID":"b","stageTimestamp":"noon"}]}"#;
    assert_eq!(parse(without_time.as_bytes()).unwrap().invalid_count, 2);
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
    std::fs::write(&path, text).unwrap();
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
    std::fs::write(&path, format!("{}\n", event_json("old"))).unwrap();
    let at_end = true;
    let mut tail = Tail::new(path.clone(), at_end);
    let mut log = std::fs::OpenOptions::new()
        .append(true)
        .open(&path)
        .unwrap();
    assert!(tail.read().unwrap().is_empty());

    // A partially written event is held back until its line is complete.
    let (first, second) = (event_json("a"), event_json("b"));
    write!(log, "{first}\n{}", &second[..20]).unwrap();
    assert_eq!(ids(&tail.read().unwrap()), ["a"]);
    writeln!(log, "{}", &second[20..]).unwrap();
    assert_eq!(ids(&tail.read().unwrap()), ["b"]);

    // The rotated file is followed until its replacement appears.
    std::fs::rename(&path, dir.path().join("audit-1.log")).unwrap();
    writeln!(log, "{}", event_json("c")).unwrap();
    assert_eq!(ids(&tail.read().unwrap()), ["c"]);
    assert!(tail.read().unwrap().is_empty());
    std::fs::write(&path, format!("{}\n", event_json("d"))).unwrap();
    assert!(
        tail.read().unwrap().is_empty(),
        "this read detects the rotation"
    );
    assert_eq!(ids(&tail.read().unwrap()), ["d"]);
}

/// The webhook responds with the same statuses as Falco's plugin, and with 429 if the agent is
/// overloaded.
#[actix::test]
async fn webhook_replies_like_the_falco_plugin() {
    // The sink records every event ID and reports an overload for the `too much` event.
    let received: std::sync::Arc<Mutex<Vec<String>>> = std::sync::Arc::default();
    let sink_events = std::sync::Arc::clone(&received);
    let sink: AuditSink = std::sync::Arc::new(move |events| {
        sink_events
            .lock()
            .unwrap()
            .extend(ids(&events).into_iter().map(str::to_owned));
        let overloaded = events
            .iter()
            .any(|event| event.value["auditID"] == "too much");
        Box::pin(std::future::ready(if overloaded {
            Err(Overloaded)
        } else {
            Ok(())
        }))
    });
    let webhook = serve("127.0.0.1:0".parse().unwrap(), "/k8s-audit", None, sink).unwrap();
    drop(rustls::crypto::ring::default_provider().install_default());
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

    // A wrong content type, invalid JSON, an oversized body and a wrong method are all rejected.
    assert_eq!(
        send("text/plain", event_json("x")).await.unwrap().status(),
        415
    );
    assert_eq!(
        send("application/json", "{".to_owned())
            .await
            .unwrap()
            .status(),
        400
    );
    assert_eq!(
        send("application/json", " ".repeat(BODY_BYTES_MAX + 1))
            .await
            .unwrap()
            .status(),
        400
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
    assert_eq!(*received.lock().unwrap(), ["a", "b", "c", "too much"]);
    webhook.stop().await;
}
