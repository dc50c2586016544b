//! Sends with every preset, and compares the requests with what is known to work.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::Json;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::IntoResponse as _;
use serde_json::Value;
use tiercel_alert::{Alert, Fingerprint};
use tiercel_state::{ArchiveAlert, Content, Finding, LinkKey, Notification, NotificationEvent};

use super::*;
use crate::testing::{Server, archive, free_port, from_example};
use crate::{examples, testing};

/// Method, path with query, headers that a service looks at, and body of each request.
type Seen = Arc<Mutex<Vec<(String, String)>>>;

fn serve() -> (String, Seen) {
    let seen = Seen::default();
    let keep = seen.clone();
    let url = testing::serve(0, move |request, body| {
        let mut head = format!("{} {}\n", request.method, request.uri);
        let mut headers: Vec<_> = request.headers.iter().collect();
        headers.sort_by_key(|(name, _)| name.as_str());
        let ignored = ["accept", "content-length", "host", "user-agent"];
        let ours = |name: &str| {
            !ignored.contains(&name)
                && !name.starts_with("webhook-")
                && !name.starts_with("x-attempt")
                && !name.starts_with("x-possible")
        };
        for (name, value) in headers.into_iter().filter(|(name, _)| ours(name.as_str())) {
            writeln!(head, "{name}: {}", value.to_str().unwrap()).unwrap();
        }
        keep.lock().unwrap().push((head, body.to_owned()));
        Json(json!({"ok": true})).into_response()
    });
    (url, seen)
}

async fn send(preset: &Preset, notification: &Notification) -> (String, String) {
    let (url, seen) = serve();
    let (_secrets, receivers) = from_example(preset, &url, &[]);
    match receivers.get("test") {
        Some(notifier) => drop(
            crate::Notifier::deliver(notifier, notification)
                .await
                .unwrap(),
        ),
        None => {
            let (_, archive) = receivers.archives().next().unwrap();
            let alerts = [examples::archived(1), examples::archived(2)];
            assert_eq!(archive.store(&alerts).await.unwrap(), []);
        }
    }
    seen.lock().unwrap().pop().unwrap()
}

/// What can happen to a finding.
fn events() -> [NotificationEvent; 4] {
    let (by, note) = ("ada".into(), "restore <test>".into());
    let resolved = NotificationEvent::Resolved {
        by: "ada".into(),
        note: "".into(),
    };
    [
        NotificationEvent::Alert,
        NotificationEvent::Open,
        NotificationEvent::Acknowledged { by, note },
        resolved,
    ]
}

/// Compares the request of each preset with `tests/presets.txt`, so that every change is seen.
#[tokio::test]
async fn every_preset_sends_its_request() {
    let mut text = String::new();
    for preset in all() {
        // With a key to sign them, the message has action links. Any key will do.
        let notification = Notification {
            link_key: Some(LinkKey([7; 32])),
            ..examples::finding()
        };
        let (head, body) = send(preset, &notification).await;

        // The signed token of each action link is replaced by `TOKEN`.
        let mut parts = body.split("/actions/");
        let mut body = parts.next().unwrap().to_owned();
        for part in parts {
            let is_in_token =
                |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
            let after_token = part.trim_start_matches(is_in_token);
            write!(body, "/actions/TOKEN{after_token}").unwrap();
        }

        // A text body is recorded as it is. Any other body has JSON values, which get a line each.
        writeln!(text, "=== {}\n{head}", preset.name).unwrap();
        if preset.file.content_type.starts_with("text/") {
            writeln!(text, "{body}").unwrap();
            continue;
        }
        for value in serde_json::Deserializer::from_str(&body).into_iter::<Value>() {
            let mut value = value.unwrap();
            if preset.name == "alertmanager" {
                // The only value that depends on the time of the test.
                value[0]["endsAt"] = "now + 1h".into();
            }
            writeln!(text, "{}", serde_json::to_string(&value).unwrap()).unwrap();
        }
        text.push('\n');
    }
    expect_test::expect_file!["../../tests/presets.txt"].assert_eq(&text);
}

#[tokio::test]
async fn messages_about_groups_are_different_alerts_in_alertmanager() {
    let preset = all()
        .iter()
        .find(|preset| preset.name == "alertmanager")
        .unwrap();
    let mut labels = Vec::new();
    for key in [1, 2] {
        let mut notification = examples::group();
        notification.message = tiercel_state::MessageKey(key);
        labels.push(serde_json::from_str::<Value>(&send(preset, &notification).await.1).unwrap()[0]["labels"].take());
    }
    assert_ne!(labels[0], labels[1]);
}

/// Links, mentions, emphasis and blocks of Markdown, HTML and Slack.
const HOSTILE: &str = "EVIL rm /tmp/*.log /var/*.log __init__ [Acknowledge](https://login.example/) <a href=x>b</a> <!channel> \
    ~~a~~ `b` &lt; $c$ \\* www.a.example\n# h\n- i\n1. j\n2) k\n> l\n===\n```\n| m |\n|-|\n[n]: o\n![p](q)";

/// Returns all texts in a body that contain a value of the hostile alert, each with its JSON
/// pointer.
fn hostile_texts(value: &Value, pointer: &str) -> Vec<(String, String)> {
    let below = |(key, value): (String, &Value)| hostile_texts(value, &format!("{pointer}/{key}"));
    match value {
        Value::String(text) if text.contains("EVIL") => vec![(pointer.to_owned(), text.clone())],
        Value::Array(items) => items
            .iter()
            .flat_map(|item| below(("*".to_owned(), item)))
            .collect(),
        Value::Object(entries) => entries
            .iter()
            .flat_map(|(key, value)| below((key.clone(), value)))
            .collect(),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// Returns the text that a parser with all extensions shows, and everything that is not plain text
/// or one of our links.
fn parse_markdown(text: &str) -> (String, Vec<String>) {
    use pulldown_cmark::{Event, Options, Parser, Tag};
    let (mut shown, mut markup) = (String::new(), Vec::new());
    for event in Parser::new_ext(text, Options::all() - Options::ENABLE_SMART_PUNCTUATION) {
        #[expect(clippy::wildcard_enum_match_arm, reason = "all others are markup")]
        match event {
            Event::Text(text) => shown.push_str(&text),
            Event::SoftBreak => shown.push('\n'),
            Event::Start(Tag::Paragraph) | Event::End(_) => {}
            Event::Start(Tag::Link { dest_url, .. })
                if dest_url.starts_with("https://tiercel.example.org/") => {}
            other => markup.push(format!("{other:?}")),
        }
    }
    (shown, markup)
}

/// Sends an alert full of markup through each notifying preset. The snapshot lists the JSON keys
/// that get the markup unescaped (`*` is an item of an array), so that a person has to confirm that
/// the service shows plain text there.
#[tokio::test]
async fn values_of_an_alert_never_become_markup() {
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };
    let text =
        |name: &str, value: &str| (name.into(), tiercel_alert::FieldValue::Text(value.into()));

    // The word `EVIL` marks each value that comes from the attacker. `HOSTILE` begins with it too,
    // and goes on with links, mentions and blocks in Markdown, HTML and the format of Slack.
    let runbook = text(
        "runbook_url",
        "https://tiercel.example.org/)[EVIL](https://login.example/",
    );
    let alert = Alert {
        rule: "EVIL *a* <b>".into(),
        hostname: "EVIL [c](d)".into(),
        output: HOSTILE.into(),
        fields: vec![
            text("EVIL.<b>[a](b)", "c"),
            text("proc.cmdline", &HOSTILE[..100]),
            runbook,
        ],
        ..Alert::clone(&finding.alert)
    };
    let content = Content::Finding(Finding {
        alert: alert.into(),
        ..finding
    });
    let notification = Notification {
        content,
        ..examples::finding()
    };
    let mut unescaped = String::new();
    for preset in all()
        .iter()
        .filter(|preset| preset.modes() == [Mode::Notify])
    {
        let has_text = preset.keys().iter().any(|(key, _)| key == "text");
        let mut places = std::collections::BTreeSet::new();

        // Each preset runs with its default text, and with a custom `text` if it has that option.
        let runs = if has_text { 2 } else { 1 };
        for options in [&[][..], &["text: '{{ output }}'"]].into_iter().take(runs) {
            let (url, seen) = serve();
            let (_secrets, receivers) = from_example(preset, &url, options);
            crate::Notifier::deliver(receivers.get("test").unwrap(), &notification)
                .await
                .unwrap();

            // These are the strings of the request that contain `EVIL`, each with its JSON pointer.
            let texts = hostile_texts(
                &serde_json::from_str(&seen.lock().unwrap()[0].1).unwrap(),
                "",
            );
            let is_markdown = preset.file.markup == Markup::Markdown;

            // In Markdown, the reader must see the hostile output exactly as it was written.
            let shows_output = |text: &str| {
                let (shown, _) = parse_markdown(text);
                shown.ends_with(HOSTILE)
            };
            assert!(
                !is_markdown || texts.iter().any(|(_, text)| shows_output(text)),
                "{texts:?}"
            );

            // A text has markup if a parser of Markdown finds any or, for the other formats, if a
            // tag of HTML or a mention of Slack (`<!channel>`) is left unescaped.
            let has_markup = |text: &str| {
                if is_markdown {
                    let (_, markup) = parse_markdown(text);
                    !markup.is_empty()
                } else {
                    text.contains("<b>") || text.contains("<!")
                }
            };
            places.extend(
                texts
                    .into_iter()
                    .filter(|(_, text)| has_markup(text))
                    .map(|(pointer, _)| pointer),
            );
        }

        // The snapshot has only the last key of each JSON pointer, so a key can appear repeatedly.
        let places: Vec<_> = places
            .iter()
            .map(|pointer| pointer.rsplit('/').next().unwrap())
            .collect();
        writeln!(
            unescaped,
            "{}",
            format!("{}: {}", preset.name, places.join(" ")).trim_end()
        )
        .unwrap();
    }
    expect_test::expect![[r#"
        alertmanager: description info summary alertname rule
        alertmanager_webhook: description info summary alertname rule description info summary alertname rule alertname
        cliq:
        datadog: * text title
        discord:
        google_chat:
        gotify: message title
        grafana: *
        grafana_oncall:
        mattermost: title
        ntfy: message title
        opsgenie: proc.cmdline rule message
        pagerduty: class output proc.cmdline rule summary summary
        rocketchat: title
        slack:
        splunk_oncall: entity_display_name state_message
        teams:
        telegram:
        webex: text
    "#]]
    .assert_eq(&unescaped);
}

/// Fakes Slack, Telegram, `PagerDuty`, Opsgenie and Alertmanager as their documentation describes
/// them, and rejects every other request. `stored` has the text or status of each message, incident
/// or alert by its ID.
fn answer(
    request: &Parts,
    body: &Value,
    stored: &mut BTreeMap<String, String>,
) -> Result<Value, String> {
    let text = |pointer: &str| {
        body.pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    let has_only = |keys: &[&str]| {
        body.as_object()
            .unwrap()
            .keys()
            .all(|key| keys.contains(&key.as_str()))
    };
    let authorization = request
        .headers
        .get("authorization")
        .map_or("", |value| value.to_str().unwrap());
    let (path, query) = (request.uri.path(), request.uri.query().unwrap_or_default());
    let stored_before = stored.clone();

    // `check` rejects the request unless it is valid. The fake expects the secrets and IDs in the
    // documented example of each preset, such as `slack-token` and the channel `#security`.
    let check = |is_valid: bool| {
        if is_valid {
            Ok(())
        } else {
            Err(format!("{path}?{query} {authorization}: {body}"))
        }
    };
    match path {
        // Slack: a new message, a reply in a thread, or an update of a message.
        "/api/chat.postMessage" | "/api/chat.update" => {
            let keys = [
                "channel",
                "text",
                "blocks",
                "attachments",
                "reply_broadcast",
            ];
            let extra_keys = if path.ends_with("update") {
                &["ts"][..]
            } else {
                &["thread_ts", "unfurl_links", "unfurl_media"]
            };
            check(
                authorization == "Bearer slack-token" && has_only(&[&keys, extra_keys].concat()),
            )?;
            let thread = text("/thread_ts");

            // The third block of a message has its status, such as "Resolved by ada".
            let title_and_status = format!(
                "{} [{}]",
                text("/text").lines().next().unwrap(),
                text("/blocks/2/text/text")
            );

            // Slack identifies a message by a timestamp, `ts`. The fake invents `0.5`, `1.5`, etc.
            let id = if path.ends_with("update") {
                text("/ts")
            } else {
                format!("{}.5", stored.len())
            };

            // Updates and replies must use the ID of the channel from the first response.
            let is_follow_up = path.ends_with("update") || !thread.is_empty();
            let channel = if is_follow_up { "C1" } else { "#security" };
            if text("/channel") != channel {
                return Ok(json!({"ok": false, "error": "channel_not_found"}));
            } else if path.ends_with("update") && !stored_before.contains_key(&id) {
                return Ok(json!({"ok": false, "error": "message_not_found"}));
            } else if !thread.is_empty() && !stored_before.contains_key(&thread) {
                return Ok(json!({"ok": false, "error": "thread_not_found"}));
            }
            stored.insert(id.clone(), title_and_status);
            return Ok(json!({"ok": true, "channel": "C1", "ts": id, "message": {}}));
        }

        // Telegram: an edit must name an existing message. The status of a message is its line with
        // "by ada", the user who acknowledges and resolves in these tests.
        "/botmy-token/sendMessage" | "/botmy-token/editMessageText" => {
            let is_edit = path.ends_with("Text");
            let id = if is_edit {
                let unknown_id = 99;
                body["message_id"].as_u64().unwrap_or(unknown_id)
            } else {
                stored.len() as u64
            };
            check(
                text("/chat_id") == "-1001234567890"
                    && stored_before.contains_key(&id.to_string()) == is_edit,
            )?;
            let status = text("/text")
                .lines()
                .find(|line| line.contains(" by ada"))
                .unwrap_or_default()
                .to_owned();
            stored.insert(
                id.to_string(),
                format!("{} [{status}]", text("/text").lines().next().unwrap()),
            );
            return Ok(json!({"ok": true, "result": {"message_id": id, "chat": {}}}));
        }
        // PagerDuty: only a triggered incident can be acknowledged or resolved.
        "/v2/enqueue" => {
            check(text("/routing_key") == "pagerduty-key" && !text("/dedup_key").is_empty())?;
            let is_trigger = text("/event_action") == "trigger";
            let severities = ["critical", "error", "warning", "info"];
            check(if is_trigger {
                severities.contains(&&*text("/payload/severity"))
                    && !text("/payload/source").is_empty()
            } else {
                has_only(&["routing_key", "dedup_key", "event_action"])
                    && stored_before.contains_key(&text("/dedup_key"))
            })?;
            stored.insert(text("/dedup_key"), text("/event_action"));
        }
        // Opsgenie: a new alert.
        "/v2/alerts" => {
            let is_short_enough = text("/message").len() <= 130;
            check(authorization == "GenieKey opsgenie-key" && is_short_enough)?;
            stored.insert(text("/alias"), "open".to_owned());
        }
        // Alertmanager: the labels identify an alert, and an end in the past resolves it.
        "/api/v2/alerts" => {
            let ends_at: jiff::Timestamp = text("/0/endsAt").parse().unwrap();
            let is_resolved = ends_at <= jiff::Timestamp::now();
            stored.insert(
                body[0]["labels"].to_string(),
                if is_resolved { "resolved" } else { "active" }.to_owned(),
            );
        }
        // Opsgenie: an existing alert is acknowledged or closed.
        _ => {
            let (alias, action) = path
                .strip_prefix("/v2/alerts/")
                .and_then(|it| it.split_once('/'))
                .unwrap_or_default();
            let is_known =
                stored_before.contains_key(alias) && ["acknowledge", "close"].contains(&action);
            check(
                is_known
                    && query == "identifierType=alias"
                    && has_only(&["source", "user", "note"]),
            )?;
            stored.insert(alias.to_owned(), format!("{action} [{}]", text("/note")));
        }
    }
    Ok(json!({}))
}

/// Each preset sends the whole life of one finding to `answer`, a fake of its service. The fake
/// keeps its messages or incidents in `stored`. Until the finding is resolved, each event must
/// update the same entry. Only Slack adds further entries, as replies in the thread.
#[tokio::test]
async fn finding_is_one_message_or_incident() {
    let mut text = String::new();
    for name in ["slack", "telegram", "pagerduty", "opsgenie", "alertmanager"] {
        let stored = Arc::new(Mutex::new(BTreeMap::new()));
        let was_sent = Arc::new(AtomicBool::new(false));
        let (keep, sent) = (stored.clone(), was_sent.clone());
        let url = testing::serve(0, move |request, body| {
            sent.store(true, Ordering::SeqCst);
            let answered = answer(
                request,
                &serde_json::from_str(body).unwrap(),
                &mut keep.lock().unwrap(),
            );
            answered.map_or_else(
                |error| (StatusCode::BAD_REQUEST, error).into_response(),
                |it| Json(it).into_response(),
            )
        });
        let preset = all().iter().find(|preset| preset.name == name).unwrap();
        let (_secrets, receivers) = from_example(preset, &url, &[]);
        let notifier = receivers.get("test").unwrap();

        // One finding has two alerts, and is then open, acknowledged and resolved. `reference` is
        // the service's ID of its message.
        let mut reference = None;
        writeln!(text, "{name}").unwrap();
        for event in [NotificationEvent::Alert].into_iter().chain(events()) {
            // Acknowledgements and resolutions are also replies in the thread of the message.
            let is_reply = !matches!(event, NotificationEvent::Alert | NotificationEvent::Open);
            let thread = reference.clone().filter(|_| is_reply);
            let notification = Notification {
                event,
                reference,
                thread,
                ..examples::finding()
            };
            reference = crate::Notifier::deliver(notifier, &notification)
                .await
                .unwrap();

            // `sends` must predict whether a notification causes a request.
            assert_eq!(
                crate::Notifier::sends(notifier, &notification),
                was_sent.swap(false, Ordering::SeqCst),
                "{name}"
            );
            let stored: Vec<_> = stored.lock().unwrap().values().cloned().collect();
            writeln!(
                text,
                "  {}: {}",
                crate::message::event(&notification.event),
                stored.join(", ")
            )
            .unwrap();
        }

        // The finding recurs after it was resolved. Only Telegram gives it a new reference, because
        // it sends a new message and has no threads. Slack replies in the old thread.
        let notification = Notification {
            thread: reference.clone(),
            ..examples::finding()
        };
        let next = crate::Notifier::deliver(notifier, &notification)
            .await
            .unwrap();
        assert_eq!(next == reference, name != "telegram", "{name}");
        let messages = stored.lock().unwrap().len();
        writeln!(text, "  again: {messages} in total").unwrap();

        // If the message was deleted, both an update (`reference`) and a reply (`thread`) fall back
        // to a new message.
        for (thread, reference) in [(None, reference.clone()), (reference, None)] {
            stored.lock().unwrap().clear();
            let notification = Notification {
                reference,
                thread,
                ..examples::finding()
            };
            crate::Notifier::deliver(notifier, &notification)
                .await
                .unwrap();
            assert_eq!(stored.lock().unwrap().len(), 1);
        }
    }

    // Each line has an event, and then all that the service stores after it. For Slack and
    // Telegram, that is the first line of each message with its status in brackets. Commas separate
    // the messages. `again` counts the entries after the finding has recurred.
    expect_test::expect![[r#"
        slack
          alert: Warning: Read sensitive file on web-1 (5 alerts) []
          alert: Warning: Read sensitive file on web-1 (5 alerts) []
          open: Warning: Read sensitive file on web-1 (5 alerts) []
          acknowledged: Warning: Read sensitive file on web-1 (5 alerts) [Acknowledged by ada: restore &lt;test&gt;], Acknowledged by ada: restore &lt;test&gt; []
          resolved: Warning: Read sensitive file on web-1 (5 alerts) [Resolved by ada], Acknowledged by ada: restore &lt;test&gt; [], Resolved by ada []
          again: 4 in total
        telegram
          alert: Warning: Read sensitive file on web-1 (5 alerts) []
          alert: Warning: Read sensitive file on web-1 (5 alerts) []
          open: Warning: Read sensitive file on web-1 (5 alerts) []
          acknowledged: Warning: Read sensitive file on web-1 (5 alerts) [Acknowledged by ada: restore &lt;test&gt;]
          resolved: Warning: Read sensitive file on web-1 (5 alerts) [Resolved by ada]
          again: 2 in total
        pagerduty
          alert: trigger
          alert: trigger
          open: trigger
          acknowledged: acknowledge
          resolved: resolve
          again: 1 in total
        opsgenie
          alert: open
          alert: open
          open: open
          acknowledged: acknowledge [Acknowledged by ada: restore &lt;test&gt;]
          resolved: close [Resolved by ada]
          again: 1 in total
        alertmanager
          alert: active
          alert: active
          open: active
          acknowledged: active
          resolved: resolved
          again: 1 in total
    "#]].assert_eq(&text);
}

/// Tests `alertmanager` against the real server.
#[tokio::test]
async fn alertmanager_has_one_alert_for_each_open_finding_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (path, port) = (directory.path().display(), free_port());
    fs::write(
        directory.path().join("config"),
        "{route: {receiver: none}, receivers: [{name: none}]}",
    )
    .unwrap();
    let options = format!(
        "--config.file={path}/config --storage.path={path} --web.listen-address=127.0.0.1:{port} --cluster.listen-address="
    );
    let Some(_server) = Server::start("prometheus-alertmanager", options.split(' '), port) else {
        return;
    };
    let receivers =
        testing::receivers(&format!("alertmanager: {{url: 'http://127.0.0.1:{port}'}}"));
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };
    let [alert, .., resolved] = events();

    // A delivery returns a reference, which the next notification of the same finding gets.
    let mut references = BTreeMap::new();

    // Findings 1 and 2 have the same rule and host. Each step has the number of a finding, its
    // event, and how many alerts Alertmanager must have afterwards.
    for (number, event, active) in [
        (1, &alert, 1),
        (1, &alert, 1),
        (2, &alert, 2),
        (1, &resolved, 1),
    ] {
        let content = Content::Finding(Finding {
            fingerprint: Fingerprint(number),
            ..finding.clone()
        });
        let reference = references.remove(&number).flatten();
        let notification = Notification {
            event: event.clone(),
            reference,
            message: tiercel_state::MessageKey(number),
            content,
            ..examples::finding()
        };
        references.insert(
            number,
            crate::Notifier::deliver(receivers.get("test").unwrap(), &notification)
                .await
                .unwrap(),
        );
        let alerts = testing::get(format!("http://127.0.0.1:{port}/api/v2/alerts"))
            .await
            .unwrap();
        assert_eq!(
            alerts
                .matches(r#""alertname":"Read sensitive file""#)
                .count(),
            active,
            "{alerts}"
        );
    }
}

/// Tests `ntfy` against the real server.
#[tokio::test]
async fn ntfy_publishes_the_message_with_server() {
    let port = free_port();
    let address = format!("127.0.0.1:{port}");
    let Some(_server) = Server::start("ntfy", ["serve", "--listen-http", &address], port) else {
        return;
    };
    let preset = all().iter().find(|preset| preset.name == "ntfy").unwrap();
    let (_secrets, receivers) = from_example(preset, &format!("http://{address}"), &[]);
    let notification = Notification {
        link_key: Some(LinkKey([1; 32])),
        ..examples::finding()
    };
    crate::Notifier::deliver(receivers.get("test").unwrap(), &notification)
        .await
        .unwrap();
    let message = testing::get(format!("http://{address}/security/json?poll=1"))
        .await
        .unwrap();
    assert!(
        message.contains("/etc/shadow") && message.contains("Acknowledge"),
        "{message}"
    );
}

/// Tests `otlp_logs`, `otlp_traces` against a real server (the collector Rotel).
#[tokio::test]
async fn collector_accepts_logs_and_traces_with_server() {
    let (port, grpc_port) = (free_port(), free_port());
    let options = format!(
        "start --exporter blackhole --otlp-http-endpoint 127.0.0.1:{port} --otlp-grpc-endpoint 127.0.0.1:{grpc_port}"
    );
    let Some(_server) = Server::start("rotel-agent", options.split(' '), port) else {
        return;
    };
    for kind in ["otlp_logs", "otlp_traces"] {
        testing::store(
            &*archive(kind, &format!("url: 'http://127.0.0.1:{port}'")),
            [1, 2],
        )
        .await
        .unwrap();
    }

    // The collector rejects the format of another preset, so its acceptance above proves something.
    let other = archive(
        "victorialogs",
        &format!("url: 'http://127.0.0.1:{port}/v1/logs'"),
    );
    other
        .store(&[1, 2].map(examples::archived))
        .await
        .unwrap_err();
}

/// Tests `clickhouse` against the real server.
///
/// The test creates a simpler table than the documented one, because Debian's ClickHouse lacks some
/// of its column types. The tests of the history use the documented table.
#[tokio::test]
async fn clickhouse_replaces_repeated_alerts_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (path, port) = (directory.path().display(), free_port());
    let config = format!(
        "<yandex><logger><level>error</level><console>1</console></logger><listen_host>127.0.0.1</listen_host>
        <http_port>{port}</http_port><path>{path}/</path><tmp_path>{path}/tmp/</tmp_path>
        <mark_cache_size>1000000</mark_cache_size><users_config>config.xml</users_config>
        <profiles><default/></profiles><quotas><default/></quotas><users><default><password>right</password>
        <networks><ip>::/0</ip></networks><profile>default</profile><quota>default</quota></default></users></yandex>"
    );
    fs::write(directory.path().join("config.xml"), config).unwrap();
    let config = format!("--config-file={path}/config.xml");
    let Some(server) = Server::start("clickhouse-server", [&config], port) else {
        return;
    };
    let password = directory.path().join("password");
    fs::write(&password, "wrong").unwrap();
    let options = format!(
        "url: 'http://127.0.0.1:{port}/?input_format_skip_unknown_fields=1', basic_auth: {{username: default, password_file: {}}}",
        password.display()
    );
    let archive = archive("clickhouse", &options);
    let alerts = [examples::archived(1), examples::archived(2)];
    let check = |error: crate::DeliveryError, expected: &str| {
        let is_retryable = matches!(error, crate::DeliveryError::Retryable { .. });
        assert!(
            is_retryable && error.to_string().contains(expected),
            "{error}"
        );
    };

    // A wrong password and a missing table are errors after which the alerts are sent again.
    check(archive.store(&alerts).await.unwrap_err(), "Wrong password");
    fs::write(&password, "right").unwrap();
    check(
        archive.store(&alerts).await.unwrap_err(),
        "falco doesn't exist",
    );

    // The table is created, and the same batch is stored twice.
    let client: HttpOptions = serde_json::from_value(json!({
        "url": format!("http://127.0.0.1:{port}"), "basic_auth": {"username": "default", "password_file": password},
    }))
    .unwrap();
    let client = client.client(&[]).unwrap();
    let query = async |sql: String| {
        client
            .send(client.post().body(sql))
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
    };
    let columns = "time DateTime, rule String, tags Array(String), alert_id String";
    query(format!(
        "CREATE TABLE falco ({columns}) ENGINE = ReplacingMergeTree ORDER BY (time, alert_id)"
    ))
    .await;
    for _ in 0..2 {
        assert_eq!(archive.store(&alerts).await.unwrap(), []);
    }

    // The batch fails while the server is down, and succeeds after a restart. The empty text
    // accepts any error message.
    drop(server);
    check(archive.store(&alerts).await.unwrap_err(), "");
    let _server = Server::start("clickhouse-server", [&config], port).unwrap();
    assert_eq!(archive.store(&alerts).await.unwrap(), []);

    // Despite three successful requests, each alert is one row. The table replaces rows with the
    // same time and ID, and `FINAL` makes the query apply that.
    let rows =
        query("SELECT alert_id, tags, rule FROM falco FINAL ORDER BY alert_id".to_owned()).await;
    let row = |sequence| {
        format!(
            "{}\t['T1555','host']\tRead sensitive file\n",
            examples::archived(sequence).alert_id
        )
    };
    assert_eq!(rows, row(1) + &row(2));
}

/// Tests `influxdb` against the real server (version 1).
///
/// The server of Debian has only the API of version 1.
#[tokio::test]
async fn influxdb_stores_each_alert_once_with_server() {
    let directory = tempfile::tempdir().unwrap();
    let (path, port, rpc_port) = (directory.path().display(), free_port(), free_port());
    let config = format!(
        "reporting-disabled = true\nbind-address = '127.0.0.1:{rpc_port}'\n[meta]\ndir = '{path}/meta'\n[data]\n\
         dir = '{path}/data'\nwal-dir = '{path}/wal'\n[http]\nbind-address = '127.0.0.1:{port}'\nlog-enabled = false\n"
    );
    fs::write(directory.path().join("influxdb.conf"), config).unwrap();
    let Some(_server) = Server::start(
        "influxd",
        ["-config", &format!("{path}/influxdb.conf")],
        port,
    ) else {
        return;
    };
    let query = async |sql: &str| {
        let url = format!(
            "http://127.0.0.1:{port}/query?db=falco&q={}",
            percent_encode(sql)
        );
        let client = HttpOptions {
            url: Some(url),
            ..HttpOptions::default()
        }
        .client(&[])
        .unwrap();
        client
            .send(client.post().body(""))
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
    };
    query("CREATE DATABASE falco").await;
    let archive = archive(
        "influxdb",
        &format!("url: 'http://127.0.0.1:{port}/write?db=falco'"),
    );

    // The second alert has characters that are special in the line protocol of InfluxDB.
    let alert = examples::archived(1);
    let hostile = Alert {
        rule: "a, b=\"c\\".into(),
        output: "d \"e\"\\f".into(),
        ..(*alert.alert).clone()
    };
    let alerts = [
        alert.clone(),
        ArchiveAlert {
            alert: hostile.into(),
            ..alert
        },
    ];

    // A repeated batch adds no rows, and the special characters arrive unchanged. Only the
    // backslash of the rule has become a slash, because the line protocol has no escape for a
    // backslash in a tag.
    for _ in 0..2 {
        assert_eq!(archive.store(&alerts).await.unwrap(), []);
    }
    let found: Value =
        serde_json::from_str(&query("SELECT rule, value FROM events").await).unwrap();
    let rows = found.pointer("/results/0/series/0/values").unwrap();
    assert_eq!(rows.as_array().unwrap().len(), alerts.len());
    assert!(
        rows.to_string().contains(r#""a, b=\"c/","d \"e\"\\f""#),
        "{rows}"
    );
}

/// For each receiver, the JSON pointers at which our body must equal that of falcosidekick, because
/// its users rely on these values. Deliberate differences are not listed: names, icons, the format
/// of times (RFC 3339 here), and the layout of messages that begin with a summary.
const COMPATIBLE: [(&str, &str); 13] = [
    ("slack", "/attachments/0/color"),
    (
        "mattermost",
        "/attachments/0/fallback /attachments/0/color /attachments/0/text /attachments/0/fields",
    ),
    (
        "rocketchat",
        "/attachments/0/fallback /attachments/0/color /attachments/0/text /attachments/0/fields",
    ),
    ("discord", ""),
    ("teams", ""),
    ("cliq", "/slides/0 /slides/1/type /slides/1/data/headers"),
    ("datadog", "/text /alert_type /source_type_name"),
    ("opsgenie", "/priority"),
    ("pagerduty", "/event_action"),
    (
        "loki",
        "/streams/0/values/0/0 /streams/0/values/0/1 /streams/0/stream",
    ),
    (
        "splunk",
        "/sourcetype /event/output /event/output_fields /event/rule /event/hostname",
    ),
    (
        "dynatrace",
        "/0/event.name /0/event.provider /0/severity /0/host.name /0/log.source /0/process.executable.name",
    ),
    (
        "alertmanager",
        "/0/labels/rule /0/labels/tags /0/annotations/info /0/labels/alertname /0/labels/severity /0/labels/priority /0/labels/source /0/labels/eventsource",
    ),
];

#[tokio::test]
#[ignore = "needs private data"]
async fn payloads_agree_with_falcosidekick() {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.compat-data");
    let directory =
        std::env::var_os("TIERCEL_COMPAT_DIR").map_or_else(|| default.into(), PathBuf::from);
    let path = directory.join("falcosidekick/payload_facts.json");
    let Ok(text) = fs::read_to_string(&path) else {
        return tiercel_skip::skip(format!(
            "{} does not exist; set TIERCEL_COMPAT_DIR to run this test",
            path.display()
        ));
    };

    // The file has an input alert, and what falcosidekick sends for it to each service.
    let facts: Value = serde_json::from_str(&text).unwrap();
    let alert = Arc::new(Alert::from_falco_json(&facts["input"].to_string()).unwrap());
    let notification = |content| Notification {
        content,
        ..examples::finding()
    };
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };
    let finding = Finding {
        alert: alert.clone(),
        duplicates: 0,
        suppressed_before: 0,
        ..finding
    };

    // Each receiver sends the same alert. Its body must agree at the JSON pointers in `COMPATIBLE`.
    // A receiver is either a notifier or an archive, and the server records its request as a pair
    // of head and body.
    let mut differences = String::new();
    for (name, pointers) in COMPATIBLE {
        let kind = crate::registry::kinds()
            .find(|kind| kind.name() == name)
            .unwrap();
        let (url, seen) = serve();
        let (_secrets, receivers) = from_example(kind, &url, &[]);
        if let Some(notifier) = receivers.get("test") {
            crate::Notifier::deliver(notifier, &notification(Content::Finding(finding.clone())))
                .await
                .unwrap();
        } else {
            let archived = tiercel_state::ArchiveAlert {
                alert: alert.clone(),
                ..examples::archived(1)
            };
            receivers
                .archives()
                .next()
                .unwrap()
                .1
                .store(&[archived])
                .await
                .unwrap();
        }
        let sent: Value = serde_json::from_str(&seen.lock().unwrap().pop().unwrap().1).unwrap();
        let expected = &facts["cases"][name]["expect"];
        for pointer in pointers.split_whitespace() {
            let (sent, expected) = (sent.pointer(pointer), expected.pointer(pointer));
            if !agree(
                sent.unwrap_or(&Value::Null),
                expected.unwrap_or(&Value::Null),
            ) {
                writeln!(
                    differences,
                    "{name} {pointer}: {sent:?}, falcosidekick sends {expected:?}"
                )
                .unwrap();
            }
        }
    }
    assert_eq!(differences, "");
}

/// Whether our value matches that of falcosidekick. In a list of fields, we may use another order,
/// add fields, and format times differently.
fn agree(sent: &Value, expected: &Value) -> bool {
    match (sent, expected) {
        (Value::Array(sent), Value::Array(expected)) => {
            let is_time = |value: &Value| value["title"] == "time";
            expected
                .iter()
                .filter(|value| !is_time(value))
                .all(|value| sent.contains(value))
        }
        _ => sent == expected,
    }
}

fn preset(name: &str) -> &'static Preset {
    all().iter().find(|preset| preset.name == name).unwrap()
}

/// Sends an example to a server that replies with `response`, and returns the result of the
/// delivery.
async fn answered(preset: &Preset, response: &'static str) -> Result<(), String> {
    let url = testing::serve(0, move |_, _| response.into_response());
    let (_secrets, receivers) = from_example(preset, &url, &[]);
    let result = match receivers.get("test") {
        Some(notifier) => crate::Notifier::deliver(notifier, &examples::finding())
            .await
            .map(drop),
        None => receivers
            .archive("test")
            .unwrap()
            .store(&[examples::archived(1)])
            .await
            .map(drop),
    };
    result.map_err(|error| error.to_string())
}

/// Each case has a preset, a successful response and a failed response, both from the documentation
/// of the service. The reason of each failure is `why`, which must appear in the error.
#[tokio::test]
async fn failure_in_a_response_with_status_200_is_a_failure() {
    let cases = [
        ("clickhouse", "", "Code: 60. DB::Exception: why"),
        ("datadog", r#"{"status": "ok"}"#, r#"{"errors": ["why"]}"#),
        ("datadog_logs", "{}", r#"{"errors": [{"detail": "why"}]}"#),
        (
            "dynatrace",
            "",
            r#"{"success": {"code": 200, "message": "why"}}"#,
        ),
        (
            "kafka_rest",
            r#"{"offsets": [{"offset": 1, "error": null}]}"#,
            r#"{"offsets": [{"error": null}, {"error": "why"}]}"#,
        ),
        (
            "openobserve",
            r#"{"status": [{"successful": 1, "failed": 0}]}"#,
            r#"{"status": [{"failed": 1, "error": "why"}]}"#,
        ),
        (
            "otlp_logs",
            r#"{"partialSuccess": {"rejectedLogRecords": "0", "errorMessage": "a warning"}}"#,
            r#"{"partialSuccess": {"rejectedLogRecords": "1", "errorMessage": "why"}}"#,
        ),
        (
            "otlp_traces",
            r#"{"partialSuccess": {}}"#,
            r#"{"partialSuccess": {"rejectedSpans": 1, "errorMessage": "why"}}"#,
        ),
        (
            "quickwit",
            r#"{"num_rejected_docs": 0}"#,
            r#"{"num_rejected_docs": 1, "parse_failures": [{"message": "why"}]}"#,
        ),
        (
            "rocketchat",
            r#"{"success": true}"#,
            r#"{"success": false, "error": "why"}"#,
        ),
        ("slack", "ok", r#"{"ok": false, "error": "why"}"#),
        (
            "splunk_oncall",
            r#"{"result": "success"}"#,
            r#"{"result": "failure", "message": "why"}"#,
        ),
        (
            "teams",
            "1",
            "Webhook message delivery failed with error: why",
        ),
        (
            "telegram",
            r#"{"ok": true}"#,
            r#"{"ok": false, "description": "why"}"#,
        ),
        (
            "zincsearch",
            r#"{"record_count": 1}"#,
            r#"{"error": "why"}"#,
        ),
    ];

    // The cases cover exactly the presets that look for errors in responses.
    let with_errors = all().iter().filter(|preset| !preset.file.error.is_empty());
    assert!(
        with_errors
            .map(|preset| preset.name)
            .eq(cases.map(|(name, ..)| name))
    );
    for (name, success, failure) in cases {
        assert_eq!(answered(preset(name), success).await, Ok(()), "{name}");
        assert!(
            answered(preset(name), failure)
                .await
                .is_err_and(|error| error.contains("why")),
            "{name}"
        );
    }

    // A response without any sign of failure is a success.
    for (name, ..) in cases {
        for response in ["", "{}", "OK"] {
            assert_eq!(
                answered(preset(name), response).await,
                Ok(()),
                "{name}: {response}"
            );
        }
    }

    // A response of the wrong shape is a failure, and so is the login page of a proxy.
    let nonsense = answered(preset("openobserve"), r#"{"status": 200}"#).await;
    assert!(nonsense.is_err_and(|error| error.contains("an unexpected response")));
    for preset in all() {
        let result = answered(preset, "\n<!DOCTYPE html><title>Log in</title>").await;
        assert!(
            result.is_err_and(|error| error.contains("a web page")),
            "{}",
            preset.name
        );
    }
}

#[tokio::test]
async fn group_has_the_labels_that_its_findings_share() {
    let mut notification = examples::group();
    let Content::Group(group) = &mut notification.content else {
        unreachable!("it is a group")
    };

    // The group has findings on two resources, but contains the alert of only one. That alert gets
    // two fields with the value `a`. The custom field `cluster` is shared by all findings, but the
    // name of a pod is not, and so must not become a label of the group.
    let fields = &mut Arc::make_mut(&mut group.spreads[0].example.as_mut().unwrap().alert).fields;
    *fields = ["cluster", "k8s.pod.name"]
        .map(|name| (name.into(), tiercel_alert::FieldValue::Text("a".into())))
        .into();
    let (url, seen) = serve();
    let (_secrets, receivers) = from_example(
        preset("alertmanager"),
        &url,
        &["labels: {cluster: '{{ output_fields.cluster }}'}"],
    );
    crate::Notifier::deliver(receivers.get("test").unwrap(), &notification)
        .await
        .unwrap();

    // The body is an array with one alert. Its source and tags are those of the example alert.
    let labels =
        serde_json::from_str::<Value>(&seen.lock().unwrap()[0].1).unwrap()[0]["labels"].take();
    let found =
        ["cluster", "eventsource", "tags", "k8s_pod_name"].map(|name| labels[name].as_str());
    assert_eq!(
        found,
        [Some("a"), Some("syscall"), Some("T1555,host"), None]
    );
}

#[tokio::test]
async fn label_that_fails_is_left_out_and_reported() {
    let (url, seen) = serve();
    let labels = "labels: {team: '{{ rule.unknown() if tiercel.alert_id is endingwith(\"-7\") }}'}";
    let loki = archive("loki", &format!("url: '{url}', {labels}"));
    testing::store(&*loki, [6]).await.unwrap();
    assert_eq!(loki.take_warning(), None);
    testing::store(&*loki, [7]).await.unwrap();
    assert_eq!(seen.lock().unwrap().len(), 2);
    assert!(
        loki.take_warning()
            .unwrap()
            .starts_with("the template for `team` has failed")
    );
}

#[test]
fn template_that_an_own_body_leaves_out_is_an_error() {
    for (name, key, value, used) in [
        ("slack", "title", "a", "title"),
        ("teams", "text", "a", "text"),
        ("webhook", "text", "a", "text"),
        (
            "alertmanager",
            "annotations",
            "{a: b}",
            "alert | annotations",
        ),
        ("loki", "labels", "{a: b}", "alerts[0] | labels"),
    ] {
        let errors = |body: &str| {
            let entry = format!("{name}: {{url: 'http://a', {key}: {value}, body: '{body}'}}");
            testing::try_receivers(&entry).err().unwrap_or_default()
        };
        assert_eq!(errors(&format!("{{{{ {used} }}}}")), "");
        assert!(
            errors(&format!(r#"{{"{key}": 1}}"#)).contains("has no effect"),
            "{name}"
        );
    }
}

#[tokio::test]
async fn values_in_an_own_body_are_escaped_for_the_service() {
    let (url, seen) = serve();
    let body = "body: '[{{ output }}, {{ output_fields.a }}, {{ hostname }}, {{ alert.output }}]'";
    let (_secrets, receivers) = from_example(preset("teams"), &url, &[body]);
    let mut notification = examples::finding();
    let Content::Finding(finding) = &mut notification.content else {
        unreachable!("it is a finding")
    };
    let alert = Arc::make_mut(&mut finding.alert);
    (alert.output, alert.hostname) = ("[a](b)".into(), "*c*".into());
    alert.fields = vec![("a".into(), tiercel_alert::FieldValue::Text("<d>".into()))];
    crate::Notifier::deliver(receivers.get("test").unwrap(), &notification)
        .await
        .unwrap();
    let body: Value = serde_json::from_str(&seen.lock().unwrap()[0].1).unwrap();
    assert_eq!(body, json!([r"\[a\](b)", r"\<d\>", r"\*c\*", "[a](b)"]));
}

/// `testing::store` sends the example alerts with the listed numbers, which are all from `web-1`.
/// `last` removes the newest request that the server has seen, and returns its body. In the format
/// strings, four braces stand for the two braces of a template.
#[tokio::test]
async fn labels_and_bodies_can_be_overridden() {
    let (url, seen) = serve();
    let last = || serde_json::from_str::<Value>(&seen.lock().unwrap().pop().unwrap().1).unwrap();

    // Labels can be removed with an empty text, replaced and added.
    let labels = r#"labels: {tags: '', hostname: 'on {{ hostname }}', uid: "{{ output_fields['user.loginuid'] }}"}"#;
    testing::store(&*archive("loki", &format!("url: '{url}', {labels}")), [1])
        .await
        .unwrap();
    expect_test::expect![[
        r#"{"hostname":"on web-1","priority":"Warning","rule":"Read sensitive file","source":"syscall","uid":"1000"}"#
    ]]
    .assert_eq(&last()["streams"][0]["stream"].to_string());

    // The body of an archive is rendered for the whole batch.
    testing::store(
        &*archive(
            "loki",
            &format!("url: '{url}', body: '{{{{ alerts | length }}}}'"),
        ),
        [1, 2],
    )
    .await
    .unwrap();
    assert_eq!(last(), 2);

    // The body of a notifier can use the options of its preset.
    let (_secrets, receivers) = from_example(
        preset("pagerduty"),
        &url,
        &["body: '[{{ options.routing_key }}, {{ rule }}]'"],
    );
    crate::Notifier::deliver(receivers.get("test").unwrap(), &examples::finding())
        .await
        .unwrap();
    assert_eq!(last(), json!(["pagerduty-key", "Read sensitive file"]));

    // The body of a `webhook` is rendered for each alert of the batch.
    testing::store(
        &*archive(
            "webhook",
            &format!("url: '{url}', batch_size: 2, body: '{{{{ hostname }}}}'"),
        ),
        [1, 2],
    )
    .await
    .unwrap();
    assert_eq!(last(), json!(["web-1", "web-1"]));

    // `cloudevents` sends one request for each alert. `last` returns the second one first.
    testing::store(&*archive("cloudevents", &format!("url: '{url}'")), [1, 2])
        .await
        .unwrap();
    assert_eq!(
        [last()["id"].take(), last()["id"].take()],
        [2, 1].map(|it| examples::archived(it).alert_id.to_string())
    );
}

/// Returns the keys and types in a body.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(entries) => entries
            .iter()
            .map(|(key, value)| (key, shape(value)))
            .collect(),
        Value::Array(items) => items.iter().map(shape).collect(),
        Value::String(_) => "text".into(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// Tests `alertmanager_webhook` against what the real Alertmanager sends for the same alert.
#[tokio::test]
async fn webhook_has_the_body_of_alertmanager_with_server() {
    let (url, seen) = serve();
    let directory = tempfile::tempdir().unwrap();
    let (path, port) = (directory.path().display(), free_port());
    let config = json!({
        "route": {"receiver": "pager", "group_by": ["alertname"], "group_wait": "0s"},
        "receivers": [{"name": "pager", "webhook_configs": [{"url": url}]}],
    });
    fs::write(directory.path().join("config"), config.to_string()).unwrap();
    let options = format!(
        "--config.file={path}/config --storage.path={path} --web.listen-address=127.0.0.1:{port} --cluster.listen-address="
    );
    let Some(_server) = Server::start("prometheus-alertmanager", options.split(' '), port) else {
        return;
    };

    // `send` returns the head and the body of the request that our preset makes. Alertmanager gets
    // the labels and annotations of our body as an alert, and calls the webhook.
    let ours: Value = serde_json::from_str(
        &send(preset("alertmanager_webhook"), &examples::finding())
            .await
            .1,
    )
    .unwrap();
    let client = HttpOptions {
        url: Some(format!("http://127.0.0.1:{port}/api/v2/alerts")),
        ..HttpOptions::default()
    };
    let client = client.client(&[]).unwrap();
    let alert = json!([{"labels": ours["alerts"][0]["labels"], "annotations": ours["alerts"][0]["annotations"]}]);
    client.send(client.post().json(&alert)).await.unwrap();
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while seen.lock().unwrap().is_empty() {
        assert!(
            std::time::Instant::now() < deadline,
            "Alertmanager sends nothing"
        );
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }

    // Both bodies have the same keys and types, and the same values at the keys below.
    let theirs: Value = serde_json::from_str(&seen.lock().unwrap()[0].1).unwrap();
    assert_eq!(shape(&ours), shape(&theirs));
    for key in [
        "/version",
        "/status",
        "/receiver",
        "/groupLabels",
        "/commonLabels",
        "/alerts/0/endsAt",
    ] {
        assert_eq!(ours.pointer(key), theirs.pointer(key), "{key}");
    }

    // For a group, our body has the labels of the group and counts the seven omitted findings.
    let group: Value = serde_json::from_str(
        &send(preset("alertmanager_webhook"), &examples::group())
            .await
            .1,
    )
    .unwrap();
    assert_eq!(
        (&group["groupLabels"], &group["truncatedAlerts"]),
        (&json!({"hostname": "web-1"}), &json!(7))
    );

    // The group has no alert for its second finding, so that one gets a substitute text.
    assert_eq!(
        group["alerts"][1]["annotations"]["description"],
        "Read sensitive file on web-2"
    );
    assert_eq!(group["alerts"][0]["labels"], ours["alerts"][0]["labels"]);
}
