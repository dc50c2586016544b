//! Tests the presets against snapshots, mock services and real servers.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::IntoResponse as _;
use serde_json::Value;
use tiercel_alert::{Alert, Fingerprint};
use tiercel_http_server::Json;
use tiercel_state::{ArchiveAlert, Content, Finding, LinkKey, Notification, NotificationEvent};

use super::*;
use crate::testing::{Server, archive, free_port, from_example};
use crate::{examples, testing};

/// Each request's head (method, URI and relevant headers) and body.
type RecordedRequests = Arc<Mutex<Vec<(String, String)>>>;

fn start_recording_server() -> (String, RecordedRequests) {
    let requests = RecordedRequests::default();
    let recorder = requests.clone();
    let url = testing::serve(0, move |request, body| {
        let mut head = format!("{} {}\n", request.method, request.uri);
        let mut headers: Vec<_> = request.headers.iter().collect();
        headers.sort_by_key(|(name, _)| name.as_str());
        let ignored = ["accept", "content-length", "host", "user-agent"];
        let is_relevant = |name: &str| {
            !ignored.contains(&name)
                && !name.starts_with("webhook-")
                && !name.starts_with("x-attempt")
                && !name.starts_with("x-possible")
        };
        for (name, value) in headers
            .into_iter()
            .filter(|(name, _)| is_relevant(name.as_str()))
        {
            writeln!(head, "{name}: {}", value.to_str().unwrap()).unwrap();
        }
        recorder.lock().unwrap().push((head, body.to_owned()));
        Json(json!({"ok": true})).into_response()
    });
    (url, requests)
}

async fn send(preset: &Preset, notification: &Notification) -> (String, String) {
    let (url, requests) = start_recording_server();
    let (_secrets, receivers) = from_example(preset, &url, &[]);
    match receivers.notifier("test") {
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
    requests.lock().unwrap().pop().unwrap()
}

fn lifecycle_events() -> [NotificationEvent; 4] {
    let (by, note) = ("ada".into(), "restore <test>".into());
    let resolved = NotificationEvent::Resolved {
        by: "ada".into(),
        note: "".into(),
        classification: Some(tiercel_state::Classification::TruePositive),
    };
    [
        NotificationEvent::Alert,
        NotificationEvent::Open,
        NotificationEvent::Acknowledged { by, note },
        resolved,
    ]
}

/// The snapshot in `tests/presets.txt` makes every change to a request visible.
#[tokio::test]
async fn preset_requests_match_snapshot() {
    let mut text = String::new();
    for preset in all() {
        // Action links are only included if there is a signing key.
        let notification = Notification {
            link_key: Some(LinkKey([7; 32])),
            ..examples::finding()
        };
        let (head, body) = send(preset, &notification).await;

        // Replace each action link's signed token with a placeholder.
        let mut parts = body.split("/actions/");
        let mut body = parts.next().unwrap().to_owned();
        for part in parts {
            let is_token_char = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            let after_token = part.trim_start_matches(is_token_char);
            write!(body, "/actions/TOKEN{after_token}").unwrap();
        }

        // Record text bodies verbatim, and JSON bodies with one value per line.
        writeln!(text, "=== {}\n{head}", preset.name).unwrap();
        if preset.file.content_type.starts_with("text/") {
            writeln!(text, "{body}").unwrap();
            continue;
        }
        for value in serde_json::Deserializer::from_str(&body).into_iter::<Value>() {
            let mut value = value.unwrap();
            if preset.name == "alertmanager" {
                // This is the only value that depends on the current time.
                value[0]["endsAt"] = "now + 1h".into();
            }
            writeln!(text, "{}", serde_json::to_string(&value).unwrap()).unwrap();
        }
        text.push('\n');
    }
    expect_test::expect_file!["../../tests/presets.txt"].assert_eq(&text);
}

#[tokio::test]
async fn threads_show_the_sentence_instead_of_raw_fields() {
    let reply = examples::into_reply(examples::finding(), ["Login", "carol", ""], 1);
    let mut with_raw_output = Vec::new();
    for preset in all().iter().filter(|preset| preset.file.human_facing) {
        let (_, body) = send(preset, &reply).await;
        assert!(
            body.contains("User carol on web-1 accessed /etc/shadow."),
            "{body}"
        );
        if body.contains("Sensitive file opened") {
            with_raw_output.push(preset.name.to_string());
        }
    }

    // PagerDuty folds the output away, and the others keep falcosidekick's attachments.
    with_raw_output.sort();
    assert_eq!(
        with_raw_output,
        ["cliq", "mattermost", "pagerduty", "rocketchat"]
    );
}

#[tokio::test]
async fn warning_reply_keeps_a_page_critical() {
    let mut reply = examples::into_reply(examples::finding(), ["Host", "", ""], 1);
    reply.incident.as_mut().unwrap().priority = Some(tiercel_alert::Priority::Critical);

    for (name, pointer, expected) in [
        ("pagerduty", "/payload/severity", "critical"),
        ("opsgenie", "/priority", "P2"),
        ("splunk_oncall", "/message_type", "CRITICAL"),
    ] {
        let (_, body) = send(preset(name), &reply).await;
        let body: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(body.pointer(pointer), Some(&json!(expected)), "{name}");
    }
}

#[tokio::test]
async fn groups_get_distinct_alertmanager_labels() {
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

/// Links, mentions, emphasis and blocks in Markdown, HTML and Slack syntax.
const HOSTILE: &str = "EVIL rm /tmp/*.log /var/*.log __init__ [Acknowledge](https://login.example/) <a href=x>b</a> <!channel> \
    ~~a~~ `b` &lt; $c$ \\* www.a.example\n# h\n- i\n1. j\n2) k\n> l\n===\n```\n| m |\n|-|\n[n]: o\n![p](q)";

/// Returns every string that contains the `EVIL` marker, along with its JSON pointer.
fn hostile_strings(value: &Value, pointer: &str) -> Vec<(String, String)> {
    let recurse =
        |(key, value): (String, &Value)| hostile_strings(value, &format!("{pointer}/{key}"));
    match value {
        Value::String(text) if text.contains("EVIL") => vec![(pointer.to_owned(), text.clone())],
        Value::Array(items) => items
            .iter()
            .flat_map(|item| recurse(("*".to_owned(), item)))
            .collect(),
        Value::Object(entries) => entries
            .iter()
            .flat_map(|(key, value)| recurse((key.clone(), value)))
            .collect(),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// Parses Markdown with extensions enabled. Returns the visible text and any markup other than our
/// own links.
fn parse_markdown(text: &str) -> (String, Vec<String>) {
    use pulldown_cmark::{Event, Options, Parser, Tag};
    let (mut visible, mut markup) = (String::new(), Vec::new());
    for event in Parser::new_ext(text, Options::all() - Options::ENABLE_SMART_PUNCTUATION) {
        #[expect(clippy::wildcard_enum_match_arm, reason = "everything else is markup")]
        match event {
            Event::Text(text) => visible.push_str(&text),
            Event::SoftBreak => visible.push('\n'),
            Event::Start(Tag::Paragraph) | Event::End(_) => {}
            Event::Start(Tag::Link { dest_url, .. })
                if dest_url.starts_with("https://tiercel.example.org/") => {}
            other => markup.push(format!("{other:?}")),
        }
    }
    (visible, markup)
}

/// Sends an alert full of markup through each notification-only preset. The snapshot lists the JSON
/// keys whose values contain unescaped markup (`*` is an array item). Before adding a key to the
/// snapshot, confirm that the service treats its value as plain text.
#[tokio::test]
async fn alert_values_are_escaped_except_in_plain_text_keys() {
    let Content::Finding(finding) = examples::finding().content else {
        unreachable!("the example is a finding")
    };
    let text =
        |name: &str, value: &str| (name.into(), tiercel_alert::FieldValue::Text(value.into()));

    // `EVIL` marks every attacker-controlled value.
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
            text("proc.cmdline", tiercel_alert::truncate(HOSTILE, 100)),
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
        let has_text = preset.config_keys().iter().any(|(key, _)| key == "text");
        let mut pointers = std::collections::BTreeSet::new();

        // Each preset runs with its default text, and with a custom `text` if it has that option.
        let runs = if has_text { 2 } else { 1 };
        for options in [&[][..], &["text: '{{ output }}'"]].into_iter().take(runs) {
            let (url, requests) = start_recording_server();
            let (_secrets, receivers) = from_example(preset, &url, options);
            crate::Notifier::deliver(receivers.notifier("test").unwrap(), &notification)
                .await
                .unwrap();

            let strings = hostile_strings(
                &serde_json::from_str(&requests.lock().unwrap()[0].1).unwrap(),
                "",
            );
            let is_markdown = preset.file.markup == Markup::Markdown;

            // Rendered Markdown must show the hostile output verbatim.
            let shows_output = |text: &str| {
                let (visible, _) = parse_markdown(text);
                visible.ends_with(HOSTILE)
            };
            assert!(
                !is_markdown || strings.iter().any(|(_, text)| shows_output(text)),
                "{strings:?}"
            );

            // For non-Markdown formats, look for an unescaped HTML tag or Slack mention
            // (`<!channel>`).
            let has_markup = |text: &str| {
                if is_markdown {
                    let (_, markup) = parse_markdown(text);
                    !markup.is_empty()
                } else {
                    text.contains("<b>") || text.contains("<!")
                }
            };
            pointers.extend(
                strings
                    .into_iter()
                    .filter(|(_, text)| has_markup(text))
                    .map(|(pointer, _)| pointer),
            );
        }

        // The snapshot only shows each pointer's last segment, so keys can repeat.
        let leaf_keys: Vec<_> = pointers
            .iter()
            .map(|pointer| pointer.rsplit('/').next().unwrap())
            .collect();
        writeln!(
            unescaped,
            "{}",
            format!("{}: {}", preset.name, leaf_keys.join(" ")).trim_end()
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

/// Mocks the documented Slack, Telegram, `PagerDuty`, Opsgenie and Alertmanager APIs, and rejects
/// any other request. `stored` maps each message, incident or alert ID to its text or status.
fn mock_service(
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

    // The mock expects the secrets and IDs from each preset's example, such as `slack-token` and
    // `#security`.
    let check = |is_valid: bool| {
        if is_valid {
            Ok(())
        } else {
            Err(format!("{path}?{query} {authorization}: {body}"))
        }
    };
    match path {
        // Slack: post a message, reply in a thread, or update a message.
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

            // The third block holds the status, such as "Resolved by ada".
            let title_and_status = format!(
                "{} [{}]",
                text("/text").lines().next().unwrap(),
                text("/blocks/2/text/text")
            );

            // Slack identifies messages by timestamp (`ts`). The mock generates `0.5`, `1.5` and so
            // on.
            let id = if path.ends_with("update") {
                text("/ts")
            } else {
                format!("{}.5", stored.len())
            };

            // Updates and replies must use the channel ID from the first response.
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

        // Telegram: an edit must refer to an existing message. The status is the line that names
        // the test user ("by ada").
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
        // Opsgenie: create an alert.
        "/v2/alerts" => {
            let is_short_enough = text("/message").len() <= 130;
            check(authorization == "GenieKey opsgenie-key" && is_short_enough)?;
            stored.insert(text("/alias"), "open".to_owned());
        }
        // Alertmanager: labels identify an alert, and an `endsAt` in the past resolves it.
        "/api/v2/alerts" => {
            let ends_at: jiff::Timestamp = text("/0/endsAt").parse().unwrap();
            let is_resolved = ends_at <= jiff::Timestamp::now();
            stored.insert(
                body[0]["labels"].to_string(),
                if is_resolved { "resolved" } else { "active" }.to_owned(),
            );
        }
        // Opsgenie: acknowledge or close an existing alert.
        _ => {
            let (alias, action) = path
                .strip_prefix("/v2/alerts/")
                .and_then(|rest| rest.split_once('/'))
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

/// Runs a finding's full lifecycle against each mock service. Every event, up to and including
/// resolution, must update the same message, incident or alert. Only Slack creates additional
/// messages, as thread replies.
#[tokio::test]
async fn finding_lifecycle_updates_a_single_message() {
    let mut text = String::new();
    for name in ["slack", "telegram", "pagerduty", "opsgenie", "alertmanager"] {
        let stored = Arc::new(Mutex::new(BTreeMap::new()));
        let was_sent = Arc::new(AtomicBool::new(false));
        let (server_stored, sent) = (stored.clone(), was_sent.clone());
        let url = testing::serve(0, move |request, body| {
            sent.store(true, Ordering::SeqCst);
            let result = mock_service(
                request,
                &serde_json::from_str(body).unwrap(),
                &mut server_stored.lock().unwrap(),
            );
            result.map_or_else(
                |error| (StatusCode::BAD_REQUEST, error).into_response(),
                |response| Json(response).into_response(),
            )
        });
        let preset = all().iter().find(|preset| preset.name == name).unwrap();
        let (_secrets, receivers) = from_example(preset, &url, &[]);
        let notifier = receivers.notifier("test").unwrap();

        // Send two alerts, followed by the open, acknowledged and resolved events.
        let mut reference = None;
        writeln!(text, "{name}").unwrap();
        for event in [NotificationEvent::Alert]
            .into_iter()
            .chain(lifecycle_events())
        {
            // Acknowledgments and resolutions are also posted as thread replies.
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
                crate::message::event_name(&notification.event),
                stored.join(", ")
            )
            .unwrap();
        }

        // The finding recurs after being resolved. Slack replies in the existing thread. Telegram
        // has no threads, so it alone returns a new reference.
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

    // Each line shows an event and the service's state afterward. Slack and Telegram messages
    // appear as `first line [status]`, separated by commas. `again` is the number of stored
    // messages, incidents or alerts after the finding recurs.
    expect_test::expect![[r#"
        slack
          alert: Warning priority: Read sensitive file on web-1 (5 alerts) []
          alert: Warning priority: Read sensitive file on web-1 (5 alerts) []
          open: Warning priority: Read sensitive file on web-1 (5 alerts) []
          acknowledged: Warning priority: Read sensitive file on web-1 (5 alerts) [Acknowledged by ada: restore &lt;test&gt;], Acknowledged by ada: restore &lt;test&gt; []
          resolved: Warning priority: Read sensitive file on web-1 (5 alerts) [Resolved as an attack by ada], Acknowledged by ada: restore &lt;test&gt; [], Resolved as an attack by ada []
          again: 4 in total
        telegram
          alert: Warning priority: Read sensitive file on web-1 (5 alerts) []
          alert: Warning priority: Read sensitive file on web-1 (5 alerts) []
          open: Warning priority: Read sensitive file on web-1 (5 alerts) []
          acknowledged: Warning priority: Read sensitive file on web-1 (5 alerts) [Acknowledged by ada: restore &lt;test&gt;]
          resolved: Warning priority: Read sensitive file on web-1 (5 alerts) [Resolved as an attack by ada]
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
          resolved: close [Resolved as an attack by ada]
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
async fn alertmanager_has_one_alert_per_open_finding_with_server() {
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
    let [alert, .., resolved] = lifecycle_events();

    // Each delivery's reference is passed to the finding's next notification.
    let mut references = BTreeMap::new();

    // Each case is (finding, event, expected number of active alerts). Both findings have the same
    // rule and host.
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
            crate::Notifier::deliver(receivers.notifier("test").unwrap(), &notification)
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
    crate::Notifier::deliver(receivers.notifier("test").unwrap(), &notification)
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

/// Tests `otlp_logs` and `otlp_traces` against a real server (the Rotel collector).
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
        testing::store_examples(
            &*archive(kind, &format!("url: 'http://127.0.0.1:{port}'")),
            [1, 2],
        )
        .await
        .unwrap();
    }

    // As a control, check that the collector rejects another preset's format.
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
/// This uses a simplified table because Debian's ClickHouse doesn't support all of the documented
/// column types. The history tests cover the documented table.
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

    // A wrong password and a missing table are both retryable.
    check(archive.store(&alerts).await.unwrap_err(), "Wrong password");
    fs::write(&password, "right").unwrap();
    check(
        archive.store(&alerts).await.unwrap_err(),
        "falco doesn't exist",
    );

    // Create the table and store the same batch twice.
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

    // The batch fails (with any error message) while the server is down, and succeeds after a
    // restart.
    drop(server);
    check(archive.store(&alerts).await.unwrap_err(), "");
    let _server = Server::start("clickhouse-server", [&config], port).unwrap();
    assert_eq!(archive.store(&alerts).await.unwrap(), []);

    // Activity goes to its own table.
    let activity = archive.activity().unwrap();
    let messages = [examples::archived(3)];
    check(
        activity.store(&messages).await.unwrap_err(),
        "falco_activity doesn't exist",
    );
    query("CREATE TABLE falco_activity AS falco".to_owned()).await;
    assert_eq!(activity.store(&messages).await.unwrap(), []);
    let stored = query("SELECT alert_id FROM falco_activity".to_owned()).await;
    assert_eq!(stored, format!("{}\n", messages[0].alert_id));

    // After three successful inserts, there is still one row per alert. The table deduplicates by
    // time and ID, and `FINAL` applies that at query time.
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
/// Debian's package only supports the v1 API.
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

    // The second alert contains characters that are special in InfluxDB's line protocol.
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

    // Resending a batch adds no rows, and special characters round-trip. The exception is the
    // rule's backslash, which becomes a slash because it can't be escaped in a tag.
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

/// The JSON pointers at which each receiver's body must match falcosidekick's, because
/// falcosidekick users depend on those values. Intentional differences are left out: names, icons,
/// timestamp formats (we use RFC 3339), and the layout of messages that start with a summary.
const COMPATIBLE_POINTERS: [(&str, &str); 13] = [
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
async fn payloads_match_falcosidekick() {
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

    // The fixture contains an input alert and falcosidekick's payload for each service.
    let fixture: Value = serde_json::from_str(&text).unwrap();
    let alert = Arc::new(Alert::from_falco_json(&fixture["input"].to_string()).unwrap());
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

    let mut differences = String::new();
    for (name, pointers) in COMPATIBLE_POINTERS {
        let kind = crate::registry::kinds()
            .find(|kind| kind.name() == name)
            .unwrap();
        let (url, requests) = start_recording_server();
        let (_secrets, receivers) = from_example(kind, &url, &[]);
        if let Some(notifier) = receivers.notifier("test") {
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
        let sent: Value = serde_json::from_str(&requests.lock().unwrap().pop().unwrap().1).unwrap();
        let expected = &fixture["cases"][name]["expect"];
        for pointer in pointers.split_whitespace() {
            let (sent, expected) = (sent.pointer(pointer), expected.pointer(pointer));
            if !is_compatible(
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

/// Whether our value is compatible with falcosidekick's. Field lists may be reordered, include
/// extra fields, and format timestamps differently.
fn is_compatible(sent: &Value, expected: &Value) -> bool {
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

async fn deliver_with_response(preset: &Preset, response: &'static str) -> Result<(), String> {
    let url = testing::serve(0, move |_, _| response.into_response());
    let (_secrets, receivers) = from_example(preset, &url, &[]);
    let result = match receivers.notifier("test") {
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

/// The success and failure responses come from each service's documentation. Every failure uses
/// `why` as its reason, which must appear in the error.
#[tokio::test]
async fn detects_errors_in_200_responses() {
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
    let with_error_template = all().iter().filter(|preset| !preset.file.error.is_empty());
    assert!(
        with_error_template
            .map(|preset| preset.name)
            .eq(cases.map(|(name, ..)| name))
    );
    for (name, success, failure) in cases {
        assert_eq!(
            deliver_with_response(preset(name), success).await,
            Ok(()),
            "{name}"
        );
        assert!(
            deliver_with_response(preset(name), failure)
                .await
                .is_err_and(|error| error.contains("why")),
            "{name}"
        );
    }

    // A response without any sign of failure is a success.
    for (name, ..) in cases {
        for response in ["", "{}", "OK"] {
            assert_eq!(
                deliver_with_response(preset(name), response).await,
                Ok(()),
                "{name}: {response}"
            );
        }
    }

    // A malformed response is a failure, as is a proxy's login page.
    let malformed = deliver_with_response(preset("openobserve"), r#"{"status": 200}"#).await;
    assert!(malformed.is_err_and(|error| error.contains("an unexpected response")));
    for preset in all() {
        let result = deliver_with_response(preset, "\n<!DOCTYPE html><title>Log in</title>").await;
        assert!(
            result.is_err_and(|error| error.contains("a web page")),
            "{}",
            preset.name
        );
    }
}

#[tokio::test]
async fn group_uses_only_shared_labels() {
    let mut notification = examples::group();
    let Content::Group(group) = &mut notification.content else {
        unreachable!("the example is a group")
    };

    // The group spans two resources but includes an alert for only one of them. The custom
    // `cluster` field is shared by all findings. The pod name isn't, so it must not become a group
    // label.
    let fields = &mut Arc::make_mut(&mut group.spreads[0].example.as_mut().unwrap().alert).fields;
    *fields = ["cluster", "k8s.pod.name"]
        .map(|name| (name.into(), tiercel_alert::FieldValue::Text("a".into())))
        .into();
    let (url, requests) = start_recording_server();
    let (_secrets, receivers) = from_example(
        preset("alertmanager"),
        &url,
        &["labels: {cluster: '{{ output_fields.cluster }}'}"],
    );
    crate::Notifier::deliver(receivers.notifier("test").unwrap(), &notification)
        .await
        .unwrap();

    // The source and tags come from the example alert.
    let labels =
        serde_json::from_str::<Value>(&requests.lock().unwrap()[0].1).unwrap()[0]["labels"].take();
    let found =
        ["cluster", "eventsource", "tags", "k8s_pod_name"].map(|name| labels[name].as_str());
    assert_eq!(
        found,
        [Some("a"), Some("syscall"), Some("T1555,host"), None]
    );
}

#[tokio::test]
async fn failed_label_is_omitted_and_reported() {
    let (url, requests) = start_recording_server();
    let labels = "labels: {team: '{{ rule.unknown() if tiercel.alert_id is endingwith(\"-7\") }}'}";
    let loki = archive("loki", &format!("url: '{url}', {labels}"));
    testing::store_examples(&*loki, [6]).await.unwrap();
    assert_eq!(loki.take_warning(), None);
    testing::store_examples(&*loki, [7]).await.unwrap();
    assert_eq!(requests.lock().unwrap().len(), 2);
    assert!(
        loki.take_warning()
            .unwrap()
            .starts_with("skipped the `team` template because it failed")
    );
}

#[test]
fn rejects_template_unused_by_custom_body() {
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
async fn custom_body_escapes_values() {
    let (url, requests) = start_recording_server();
    let body = "body: '[{{ output }}, {{ output_fields.a }}, {{ hostname }}, {{ alert.output }}]'";
    let (_secrets, receivers) = from_example(preset("teams"), &url, &[body]);
    let mut notification = examples::finding();
    let Content::Finding(finding) = &mut notification.content else {
        unreachable!("the example is a finding")
    };
    let alert = Arc::make_mut(&mut finding.alert);
    (alert.output, alert.hostname) = ("[a](b)".into(), "*c*".into());
    alert.fields = vec![("a".into(), tiercel_alert::FieldValue::Text("<d>".into()))];
    crate::Notifier::deliver(receivers.notifier("test").unwrap(), &notification)
        .await
        .unwrap();
    let body: Value = serde_json::from_str(&requests.lock().unwrap()[0].1).unwrap();
    assert_eq!(body, json!([r"\[a\](b)", r"\<d\>", r"\*c\*", "[a](b)"]));
}

#[tokio::test]
async fn labels_and_bodies_can_be_overridden() {
    let (url, requests) = start_recording_server();
    let pop_body =
        || serde_json::from_str::<Value>(&requests.lock().unwrap().pop().unwrap().1).unwrap();

    // Labels can be added, replaced, or removed with an empty string.
    let labels = r#"labels: {tags: '', hostname: 'on {{ hostname }}', uid: "{{ output_fields['user.loginuid'] }}"}"#;
    testing::store_examples(&*archive("loki", &format!("url: '{url}', {labels}")), [1])
        .await
        .unwrap();
    expect_test::expect![[
        r#"{"hostname":"on web-1","priority":"Warning","rule":"Read sensitive file","source":"syscall","uid":"1000"}"#
    ]]
    .assert_eq(&pop_body()["streams"][0]["stream"].to_string());

    // An archive's body is rendered once per batch.
    testing::store_examples(
        &*archive(
            "loki",
            &format!("url: '{url}', body: '{{{{ alerts | length }}}}'"),
        ),
        [1, 2],
    )
    .await
    .unwrap();
    assert_eq!(pop_body(), 2);

    // A notifier's body can use the preset's options.
    let (_secrets, receivers) = from_example(
        preset("pagerduty"),
        &url,
        &["body: '[{{ options.routing_key }}, {{ rule }}]'"],
    );
    crate::Notifier::deliver(receivers.notifier("test").unwrap(), &examples::finding())
        .await
        .unwrap();
    assert_eq!(pop_body(), json!(["pagerduty-key", "Read sensitive file"]));

    // A `webhook` body is rendered once per alert.
    testing::store_examples(
        &*archive(
            "webhook",
            &format!("url: '{url}', batch_size: 2, body: '{{{{ hostname }}}}'"),
        ),
        [1, 2],
    )
    .await
    .unwrap();
    assert_eq!(pop_body(), json!(["web-1", "web-1"]));

    // `cloudevents` sends one request per alert. The requests are popped in reverse order.
    testing::store_examples(&*archive("cloudevents", &format!("url: '{url}'")), [1, 2])
        .await
        .unwrap();
    assert_eq!(
        [pop_body()["id"].take(), pop_body()["id"].take()],
        [2, 1].map(|sequence| examples::archived(sequence).alert_id.to_string())
    );
}

/// Replaces every string with a placeholder, so that bodies can be compared structurally.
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
async fn webhook_body_matches_alertmanager_with_server() {
    let (url, requests) = start_recording_server();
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

    // Post our labels and annotations to Alertmanager, and wait for it to call the webhook.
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
    while requests.lock().unwrap().is_empty() {
        assert!(
            std::time::Instant::now() < deadline,
            "timed out waiting for the Alertmanager webhook"
        );
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }

    // The bodies must have the same structure, and identical values for these keys.
    let theirs: Value = serde_json::from_str(&requests.lock().unwrap()[0].1).unwrap();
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

    // A group's body includes its labels and counts the seven omitted findings.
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

    // The group doesn't include the second finding's alert, so the second description is
    // synthesized.
    assert_eq!(
        group["alerts"][1]["annotations"]["description"],
        "Read sensitive file on web-2"
    );
    assert_eq!(group["alerts"][0]["labels"], ours["alerts"][0]["labels"]);
}
