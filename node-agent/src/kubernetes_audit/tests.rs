//! Requests and log files in the formats of an API server.

use std::io::Write as _;
use std::sync::Mutex;

use super::tail::Tail;
use super::*;

fn event(id: &str) -> String {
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
fn events_lists_and_arrays_are_read() {
    // Each case has a JSON text and the IDs of the events in it. No case has an invalid event.
    // `event` returns the JSON of an audit event with the given ID.
    for (text, expected) in [
        (event("a"), vec!["a"]),
        (
            format!(
                r#"{{"kind":"EventList","items":[{},{}]}}"#,
                event("a"),
                event("b")
            ),
            vec!["a", "b"],
        ),
        (format!("[{},[{}]]", event("a"), event("b")), vec!["a", "b"]),
        (r#"{"kind":"EventList","items":null}"#.to_owned(), vec![]),
    ] {
        let parsed = parse(text.as_bytes()).unwrap();
        assert_eq!(
            (ids(&parsed.events), parsed.invalid),
            (expected, 0),
            "{text}"
        );
    }

    // The timestamp of `event`, 2026-03-01T10:00:00.5Z, is converted to nanoseconds since 1970.
    assert_eq!(
        parse(event("a").as_bytes()).unwrap().events[0].time.0,
        1_772_359_200_500_000_000
    );
}

#[test]
fn deeply_nested_object_does_not_hide_other_events() {
    let deep = format!("{}1{}", r#"{"spec":"#.repeat(200), "}".repeat(200));
    let create = event("a").replace(
        r#""verb":"get""#,
        &format!(r#""verb":"create","requestObject":{deep}"#),
    );
    let parsed = parse(
        format!(
            r#"{{"kind":"EventList","items":[{create},{}]}}"#,
            event("b")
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
            matches!(parse(text.as_bytes()), Err(NotAudit::Kind)),
            "{text}"
        );
    }
    assert!(matches!(parse(b"{"), Err(NotAudit::Json(_))));
    let without_time =
        r#"{"kind":"EventList","items":[{"auditID":"a"},{"auditID":"b","stageTimestamp":"noon"}]}"#;
    assert_eq!(parse(without_time.as_bytes()).unwrap().invalid, 2);
}

#[test]
fn log_files_may_hold_compact_and_formatted_events() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit.log");

    // `event` returns one line of JSON with the given ID. The third event has several lines. The
    // braces and the quote in its ID must not end it early.
    let pretty = serde_json::to_string_pretty(
        &serde_json::from_str::<serde_json::Value>(&event("c}\\\"{")).unwrap(),
    );
    let text = format!(
        "{}\nnot json\n\n{}\n{}",
        event("a"),
        event("b"),
        pretty.unwrap()
    );
    std::fs::write(&path, text).unwrap();
    assert!(is_audit_log(&path).unwrap());

    // All three events are read and numbered, and the line `not json` counts as invalid.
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
    assert_eq!(file.invalid(), 1);
}

#[test]
fn tail_continues_after_rotation() {
    // `event` returns one line of JSON with the given ID. The tail starts at the end of the file,
    // so it does not return the event `old`.
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit.log");
    std::fs::write(&path, format!("{}\n", event("old"))).unwrap();
    let at_end = true;
    let mut tail = Tail::new(path.clone(), at_end);
    let mut log = std::fs::OpenOptions::new()
        .append(true)
        .open(&path)
        .unwrap();
    assert!(tail.read().unwrap().is_empty());

    // An event that is written in two parts is returned when its line is complete.
    let (first, second) = (event("a"), event("b"));
    write!(log, "{first}\n{}", &second[..20]).unwrap();
    assert_eq!(ids(&tail.read().unwrap()), ["a"]);
    writeln!(log, "{}", &second[20..]).unwrap();
    assert_eq!(ids(&tail.read().unwrap()), ["b"]);

    // The renamed file is still read until a new file has the path.
    std::fs::rename(&path, folder.path().join("audit-1.log")).unwrap();
    writeln!(log, "{}", event("c")).unwrap();
    assert_eq!(ids(&tail.read().unwrap()), ["c"]);
    assert!(tail.read().unwrap().is_empty());
    std::fs::write(&path, format!("{}\n", event("d"))).unwrap();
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
    // The sink records the IDs of all events, and is overloaded by the event `too much`.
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
    let send = |kind: &'static str, body: String| {
        client
            .post(&url)
            .header("Content-Type", kind)
            .body(body)
            .send()
    };

    // A list of events and a single event are accepted.
    let list = format!(
        r#"{{"kind":"EventList","items":[{},{}]}}"#,
        event("a"),
        event("b")
    );
    assert_eq!(send("application/json", list).await.unwrap().status(), 200);
    assert_eq!(
        send("application/json; charset=utf-8", event("c"))
            .await
            .unwrap()
            .status(),
        200
    );

    // Another content type, invalid JSON, too large a body and another method are rejected.
    assert_eq!(send("text/plain", event("x")).await.unwrap().status(), 415);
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
    let rejected = send("application/json", event("too much")).await.unwrap();
    assert_eq!(
        (
            rejected.status().as_u16(),
            rejected.headers()["Retry-After"].to_str().unwrap()
        ),
        (429, "1")
    );
    assert_eq!(*received.lock().unwrap(), ["a", "b", "c", "too much"]);
    webhook.stop().await;
}
