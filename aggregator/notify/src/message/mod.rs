//! What a notification says: the JSON document for programs, and title, text and fields for people.

pub(crate) mod document;
mod filters;
pub(crate) mod links;
mod markup;
mod template;
mod wording;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::json;
use tiercel_alert::{Alert, Priority, Text};
use tiercel_state::{ArchiveAlert, Content, Notification, NotificationEvent};
use uuid::Uuid;

pub(crate) use filters::{shorten, word};
use links::Link;
pub(crate) use markup::Markup;
pub use markup::{escape_html, escape_markdown};
#[cfg(feature = "smtp")]
pub(crate) use template::Warning;
pub use template::{AlertTemplate, TemplateError};
pub(crate) use template::{Globals, MessageTemplates, Template, UNUSED, output_fields};

/// Values above this length get a row of their own.
const SHORT_CHARS_MAX: usize = 40;

/// Limit for the advice, which an agent reports.
const ADVICE_CHARS_MAX: usize = 300;

/// A notification for people. These are also the variables of templates, together with the keys of
/// the JSON document.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Message {
    /// One line: priority, rule, place and number of alerts.
    pub(crate) title: String,
    /// The title without the number of alerts. A reply repeats the subject of the first message.
    subject: String,
    /// Who did what, where and when; for several findings, a line for each.
    summary: String,
    /// `What to do: ...` from the description of the rule; empty if it has none.
    advice: String,
    /// The output of the rule.
    pub(crate) text: String,
    /// Rule, priority, source, host, tags, sender and the output fields.
    pub(crate) fields: Vec<Field>,
    /// A key that all notifications of a finding or group share, so that services can connect them.
    pub(crate) key: String,
    /// Colour of the priority, such as `#d73a49`.
    pub(crate) color: &'static str,
    /// URL of the alerts in the web UI, if `external_url` is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) link: Option<String>,
    /// All links, each with `text` and `url`: to the web UI, to acknowledge and silence the
    /// finding, and to the runbook.
    links: Vec<Link>,
    /// `alert`, or what has changed since the last alert: `open`, `acknowledged`, `resolved` or `expired`.
    event: &'static str,
    /// Who acknowledged or resolved the incident.
    status: Option<String>,
    /// Values from the service's response to the earlier message, if this message updates that one.
    reference: serde_json::Value,
    /// Values from the service's response to the first message of the thread, if this is a reply.
    thread: serde_json::Value,
    external_url: Option<String>,
    /// The whole JSON document as one variable.
    alert: serde_json::Value,
    /// The documents of the findings of a group, one for each resource; otherwise only `alert`.
    alerts: Vec<serde_json::Value>,
    #[serde(flatten)]
    document: serde_json::Value,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Field {
    name: String,
    /// The unescaped name, for parts of a message that the service does not read as markup.
    key: String,
    value: String,
    /// Two short fields fit in one row.
    short: bool,
}

impl Message {
    /// Renders a notification without templates.
    pub(crate) fn new(notification: &Notification, external_url: Option<&str>) -> Self {
        let alert = document::as_alert(notification);
        let document = parse(&document::render(notification));
        let subject = wording::title(notification, &alert);

        // A reply in the thread of an incident can cover several findings. Its title names one of
        // them, the headline, which also supplies the text and the fields.
        let headline = match (&notification.content, &notification.incident) {
            (Content::Group(group), Some(_)) => {
                wording::headline(group).and_then(|spread| spread.example.as_ref())
            }
            _ => None,
        };
        let details = headline.map_or(&*alert, |finding| &finding.alert);
        let advice = notification
            .advice
            .as_ref()
            .map(|advice| format!("What to do: {}", shorten(advice, ADVICE_CHARS_MAX)));

        Self {
            title: format!("{subject}{}", count_suffix(notification, &document)),
            subject: wording::reply_subject(notification).unwrap_or(subject),
            summary: wording::summary(notification),
            advice: advice.unwrap_or_default(),
            text: details.output.to_string(),
            fields: fields(details, &document),
            key: document::key(notification),
            color: color(alert.priority),
            link: external_url.map(|url| links::web_ui(url, notification, &alert)),
            links: links::all(notification, &alert, external_url),
            event: event(&notification.event),
            status: status(&notification.event),
            reference: response_values(notification.reference.as_ref()),
            thread: response_values(notification.thread.as_ref()),
            external_url: external_url.map(str::to_owned),
            alert: document.clone(),
            alerts: alerts(&document),
            document,
        }
    }

    /// Escapes the texts for people, and the values that whoever triggers an alert chooses. `alert`
    /// and `alerts` stay as they are.
    fn escape(&mut self, markup: Markup) {
        let fields = self
            .fields
            .iter_mut()
            .flat_map(|field| [&mut field.name, &mut field.value]);
        let texts = [
            &mut self.title,
            &mut self.subject,
            &mut self.summary,
            &mut self.advice,
            &mut self.text,
        ];
        for text in fields.chain(texts).chain(&mut self.status) {
            *text = markup.escape(text);
        }

        if let Some(name) = self.document.pointer_mut("/tiercel/incident/name") {
            markup.escape_all(name);
        }
        for key in ["output", "output_fields", "hostname"] {
            if let Some(value) = self.document.get_mut(key) {
                markup.escape_all(value);
            }
        }
    }
}

pub(crate) fn parse(document: &str) -> serde_json::Value {
    serde_json::from_str(document).expect("the document is JSON")
}

/// Returns the variable `alerts`: for a group, a document for each rule and resource; for other
/// notifications, only their own document.
fn alerts(document: &serde_json::Value) -> Vec<serde_json::Value> {
    let envelope = &document["tiercel"];

    let mut alerts = Vec::new();
    for spread in envelope["findings"].as_array().into_iter().flatten() {
        for resource in spread["resources"].as_array().into_iter().flatten() {
            if *resource == spread["resource"] {
                let mut alert = spread["alert"].clone();
                alert["tiercel"] = json!({
                    "fingerprint": spread["fingerprint"],
                    "first_seen": spread["received_at"],
                });
                alerts.push(alert);
            } else {
                alerts.push(substitute_alert(envelope, spread, resource));
            }
        }
    }

    if alerts.is_empty() {
        vec![document.clone()]
    } else {
        alerts
    }
}

/// Builds a document for a finding of a group whose alert is not in the notification.
///
/// A group contains one example alert for each `spread`, which is a set of findings that differ
/// only in their resources. For the other resources it has only the rule and the labels of the
/// group.
fn substitute_alert(
    envelope: &serde_json::Value,
    spread: &serde_json::Value,
    resource: &serde_json::Value,
) -> serde_json::Value {
    let example = &spread["alert"];

    // Custom fields, which have no dot in their names, are the same in all findings of a spread.
    let example_fields = example["output_fields"].as_object().into_iter().flatten();
    let custom_fields = example_fields.filter(|(name, _)| !name.contains('.'));
    let labels = envelope["group"].as_object().into_iter().flatten();
    let fields: serde_json::Map<_, _> = custom_fields
        .chain(labels)
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();

    let rule = spread["rule"].as_str().unwrap_or_default();
    let output = format!("{rule} on {}", resource.as_str().unwrap_or_default());

    // The real fingerprint is not in the document, so a stable one is derived from the rule and the
    // resource.
    let fingerprint = Uuid::new_v5(&Uuid::nil(), output.as_bytes())
        .simple()
        .to_string();

    json!({
        "rule": spread["rule"],
        "priority": spread["priority"],
        "source": example["source"],
        "hostname": envelope["group"]["hostname"],
        "tags": example.get("tags").unwrap_or(&json!([])),
        "output": output,
        "output_fields": fields,
        "tiercel": {"fingerprint": fingerprint, "first_seen": envelope["first_seen"]},
    })
}

/// Returns the end of the title, such as ` (5 alerts)`. It is empty for a single alert, and for a
/// reply, whose title already counts the findings.
fn count_suffix(notification: &Notification, document: &serde_json::Value) -> String {
    let is_reply = notification
        .incident
        .as_ref()
        .is_some_and(|thread| thread.is_reply);
    let alerts = document["tiercel"]["alerts"]
        .as_u64()
        .filter(|alerts| *alerts > 1 && !is_reply);
    alerts
        .map(|alerts| format!(" ({alerts} alerts)"))
        .unwrap_or_default()
}

/// Returns the table of a message: the keys of the alert, and then its output fields with a value.
fn fields(alert: &Alert, document: &serde_json::Value) -> Vec<Field> {
    let sender = &document["tiercel"]["sender"];
    let [kind, name] = ["kind", "name"].map(|key| sender[key].as_str().unwrap_or_default());

    // Most alerts are from the agent of their own node, which needs no mention. An internal alert
    // always shows its sender: it may be from the cluster, or only pretend to be. An empty value is
    // left out of the table below.
    let is_sender_obvious =
        kind == "agent" && name == &*alert.hostname && &*alert.source != "internal";
    let sender = if is_sender_obvious {
        String::new()
    } else {
        format!("{kind} {name}").trim().to_owned()
    };

    let alert_keys = [
        ("rule", alert.rule.to_string()),
        ("priority", alert.priority.name().to_owned()),
        ("source", alert.source.to_string()),
        ("hostname", alert.hostname.to_string()),
        ("tags", alert.tags.join(", ")),
        ("sender", sender),
    ];
    let output_fields = alert
        .fields
        .iter()
        .map(|(name, value)| (&**name, value.to_string()))
        .filter(|(name, _)| *name != "evt.time");

    alert_keys
        .into_iter()
        .chain(output_fields)
        .filter(|(_, value)| !value.is_empty() && value != "<NA>")
        .map(|(name, value)| Field {
            name: name.to_owned(),
            key: name.to_owned(),
            short: value.chars().count() <= SHORT_CHARS_MAX,
            value,
        })
        .collect()
}

/// Returns the colour that falcosidekick uses for a priority.
fn color(priority: Priority) -> &'static str {
    match priority {
        Priority::Emergency | Priority::Error => "#e20b0b",
        Priority::Alert | Priority::Critical => "#ff5400",
        Priority::Warning => "#ffc700",
        Priority::Notice => "#5bffb5",
        Priority::Informational => "#68c2ff",
        Priority::Debug => "#ccfff2",
    }
}

/// Returns the name of an event for templates and presets.
pub(crate) fn event(event: &NotificationEvent) -> &'static str {
    match event {
        NotificationEvent::Alert => "alert",
        NotificationEvent::Open => "open",
        NotificationEvent::Acknowledged { .. } => "acknowledged",
        NotificationEvent::Resolved { .. } => "resolved",
        NotificationEvent::Expired => "expired",
    }
}

/// Parses the JSON that identifies an earlier message at the service, such as its ID. Returns null
/// if there is none.
fn response_values(reference: Option<&Text>) -> serde_json::Value {
    reference
        .and_then(|reference| serde_json::from_str(reference).ok())
        .unwrap_or_default()
}

fn status(event: &NotificationEvent) -> Option<String> {
    let (status, by, note) = match event {
        NotificationEvent::Alert | NotificationEvent::Open => return None,
        NotificationEvent::Expired => return Some("Expired without a decision".to_owned()),
        NotificationEvent::Acknowledged { by, note } => ("Acknowledged", by, note),
        NotificationEvent::Resolved { by, note } => ("Resolved", by, note),
    };
    let separator = if note.is_empty() { "" } else { ": " };
    Some(format!("{status} by {by}{separator}{note}"))
}

/// Encodes everything but the unreserved characters of RFC 3986.
pub(crate) fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Alerts for an archive, as the variable of a template.
#[derive(Debug, Serialize)]
pub(crate) struct Alerts {
    alerts: Vec<serde_json::Value>,
}

impl Alerts {
    pub(crate) fn new(alerts: &[ArchiveAlert]) -> Self {
        Self {
            alerts: alerts.iter().map(|alert| parse(&alert.to_json())).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tiercel_state::{Sender, SenderKind};

    use super::*;
    use crate::examples;

    /// All three examples are about the warning "Read sensitive file". The finding has 5 alerts on
    /// `web-1`, the group has 13 alerts and names two resources, and the summary has 1,234 alerts.
    #[test]
    fn message_describes_findings_groups_and_summaries() {
        // A finding has the fields that have a value (`k8s.ns.name` has none), and links to its
        // alert. Each field is compared as its name, its value, and whether it is short enough to
        // share a row.
        let message = Message::new(&examples::finding(), Some("https://tiercel.example/"));
        assert_eq!(
            message.title,
            "Warning: Read sensitive file on web-1 (5 alerts)"
        );
        assert_eq!(
            message.text,
            "10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)"
        );
        let fields: Vec<_> = message
            .fields
            .iter()
            .map(|field| (&*field.name, &*field.value, field.short))
            .collect();
        assert_eq!(fields[0], ("rule", "Read sensitive file", true));
        assert!(fields.contains(&("fd.name", "/etc/shadow", true)));
        assert!(
            !fields.iter().any(|(name, _, _)| *name == "k8s.ns.name"),
            "{fields:?}"
        );
        let link = "https://tiercel.example/alerts/5Dw8mHX2wYZfADG6WaEB0l-3-1-42";
        assert_eq!(message.link.as_deref(), Some(link));

        // The link keeps the path of the external URL.
        let below_a_path =
            Message::new(&examples::finding(), Some("https://proxy.example/tiercel"))
                .link
                .unwrap();
        assert!(
            below_a_path.starts_with("https://proxy.example/tiercel/alerts/"),
            "{below_a_path}"
        );

        // A rate-limit summary links to a search for its rule.
        let search = "https://ui/alerts?q=rule%20%3D%20%22Read%20sensitive%20file%22";
        assert_eq!(
            Message::new(&examples::summary(), Some("https://ui"))
                .link
                .as_deref(),
            Some(search)
        );

        // The titles of a group and of a summary count the alerts. Without a URL there is no link.
        let group = Message::new(&examples::group(), None);
        assert_eq!(
            (&*group.title, group.link),
            (
                "Warning: Read sensitive file on 2 resources (13 alerts)",
                None
            )
        );
        assert_eq!(
            Message::new(&examples::summary(), None).title,
            "Warning: Read sensitive file (1234 alerts)"
        );
    }

    #[test]
    fn sender_is_shown_unless_it_is_the_agent_of_the_node() {
        // Renders the example finding with a sender of this kind and name, and with this source of
        // the alert. `expected` is the value of the field `sender` in the message, if it has that
        // field.
        let check = |kind: SenderKind, name: &str, source: &str, expected: Option<&str>| {
            let mut notification = examples::finding();
            let Content::Finding(finding) = &mut notification.content else {
                unreachable!("the example is a finding")
            };
            finding.sender = Sender {
                kind,
                name: name.into(),
            };
            finding.alert = Alert {
                source: source.into(),
                ..Alert::clone(&finding.alert)
            }
            .into();
            let message = Message::new(&notification, None);
            let sender = message
                .fields
                .iter()
                .find(|field| field.name == "sender")
                .map(|field| &*field.value);
            assert_eq!(sender, expected);
        };

        // The alert is from the host `web-1`, so only the agent of that name is not shown.
        check(SenderKind::Agent, "web-1", "syscall", None);
        check(
            SenderKind::Agent,
            "kubernetes",
            "syscall",
            Some("agent kubernetes"),
        );
        check(
            SenderKind::HttpInput,
            "10.0.0.5",
            "syscall",
            Some("http_input 10.0.0.5"),
        );

        // An alert with the source `internal` always shows its sender.
        check(SenderKind::Agent, "web-1", "internal", Some("agent web-1"));
        check(SenderKind::Cluster, "", "internal", Some("cluster"));
    }
}
