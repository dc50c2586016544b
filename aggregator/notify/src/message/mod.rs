//! Notification content: a JSON document for integrations, and a human-readable title, text and
//! fields.

pub(crate) mod document;
mod filters;
pub(crate) mod links;
mod markup;
mod sentence;
mod template;
mod wording;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::json;
use tiercel_alert::{Alert, InternalRule, Priority, Text};
use tiercel_state::{ArchiveAlert, Classification, Content, Notification, NotificationEvent};
use uuid::Uuid;

pub(crate) use filters::{shorten, slugify};
use links::Link;
pub(crate) use markup::Markup;
pub use markup::{escape_html, escape_markdown};
pub use sentence::summarize;
#[cfg(feature = "smtp")]
pub(crate) use template::Warning;
pub use template::{AlertTemplate, TemplateError};
pub(crate) use template::{
    Globals, MessageTemplates, Template, UNUSED_OPTION_ERROR, referenced_output_fields,
};

/// A field whose value is longer than this gets its own row in the message's field table.
const SHORT_FIELD_CHARS_MAX: usize = 40;

/// The maximum length of the agent-supplied `What to do` advice.
const ADVICE_CHARS_MAX: usize = 300;

/// A human-readable notification. Its fields are available as template variables, along with the
/// JSON document's keys.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Message {
    /// A single line with the priority, rule, location and alert count.
    pub(crate) title: String,
    /// The title without the alert count. In a reply, this is the subject of the thread's first
    /// message instead.
    subject: String,
    /// Who did what, where and when, with one line per finding.
    summary: String,
    /// `What to do: ...`, taken from the rule's description. May be empty.
    advice: String,
    /// The rule's output.
    pub(crate) text: String,
    /// Rule, priority, source, host, tags, sender and the output fields.
    pub(crate) fields: Vec<Field>,
    /// Whether `summary` makes `text` and most of `fields` redundant for a human reader.
    brief: bool,
    /// A key shared by all notifications for a finding or group, so that services can correlate
    /// them.
    pub(crate) key: String,
    /// The priority, or that of the thread's first message if it's higher.
    thread_priority: &'static str,
    /// The priority color, such as `#d73a49`.
    pub(crate) color: &'static str,
    /// A link to the alerts in the web UI, if `external_url` is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) link: Option<String>,
    /// The web UI, acknowledge, silence and runbook links, each with a `text` and `url`.
    links: Vec<Link>,
    /// Either `"alert"` or a status change: `"open"`, `"acknowledged"`, `"resolved"` or
    /// `"expired"`. A webhook with `incident_changes` gets `"changed"` instead.
    event: &'static str,
    /// A status line that says who acknowledged or resolved the incident, or that it expired.
    status: Option<String>,
    /// For an update, values from the service's response to the original message.
    reference: serde_json::Value,
    /// For a reply, values from the service's response to the thread's first message.
    thread: serde_json::Value,
    external_url: Option<String>,
    /// The whole JSON document as one variable.
    alert: serde_json::Value,
    /// For a group, one document per rule and resource. Otherwise, just `alert`.
    alerts: Vec<serde_json::Value>,
    #[serde(flatten)]
    document: serde_json::Value,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Field {
    name: String,
    /// The unescaped name, for contexts that the service doesn't parse as markup.
    key: String,
    value: String,
    /// Whether the value is short enough to share a row with another field.
    short: bool,
    /// Whether a brief message leaves the field out.
    redundant: bool,
}

impl Message {
    /// Renders a notification without templates.
    pub(crate) fn new(notification: &Notification, external_url: Option<&str>) -> Self {
        let alert = document::as_alert(notification);
        let document = document::to_value(notification);
        let subject = wording::title(notification, &alert);

        // A reply in an incident thread can cover multiple findings. One of them, the headline,
        // supplies the title, text and fields.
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

        // The summary covers syscall alerts and incident notices, but not other sources' fields.
        let brief = notification.incident.is_some()
            && (&*details.source == "syscall"
                || matches!(
                    details.rule.parse(),
                    Ok(InternalRule::ContainmentEnded
                        | InternalRule::ProcessesKilled
                        | InternalRule::ExecSessionAttributed)
                ));

        Self {
            title: format!("{subject}{}", count_suffix(notification, &document)),
            subject: wording::reply_subject(notification).unwrap_or(subject),
            summary: wording::summary(notification),
            advice: advice.unwrap_or_default(),
            text: details.output.to_string(),
            fields: fields(details, &document, brief),
            brief,
            key: document::key(notification),
            thread_priority: notification.thread_priority().name(),
            color: color(alert.priority),
            link: external_url.map(|url| links::web_ui_url(url, notification, &alert)),
            links: links::all(notification, &alert, external_url),
            event: event_name(&notification.event),
            status: status(&notification.event),
            reference: parse_reference(notification.reference.as_ref()),
            thread: parse_reference(notification.thread.as_ref()),
            external_url: external_url.map(str::to_owned),
            alert: document.clone(),
            alerts: alerts(&document),
            document,
        }
    }

    /// Escapes human-readable text and attacker-controlled values. `alert` and `alerts` are left
    /// unescaped.
    fn escape(&mut self, markup: Markup) {
        let fields = self
            .fields
            .iter_mut()
            .flat_map(|field| [&mut field.name, &mut field.value]);
        let strings = [
            &mut self.title,
            &mut self.subject,
            &mut self.summary,
            &mut self.advice,
            &mut self.text,
        ];
        for text in fields.chain(strings).chain(&mut self.status) {
            *text = markup.escape(text);
        }

        if let Some(name) = self.document.pointer_mut("/tiercel/thread/name") {
            markup.escape_all(name);
        }
        if let Some(change) = self.document.pointer_mut("/tiercel/change") {
            for key in ["assignee", "by", "note"] {
                markup.escape_all(&mut change[key]);
            }
        }
        for key in ["output", "output_fields", "hostname"] {
            if let Some(value) = self.document.get_mut(key) {
                markup.escape_all(value);
            }
        }
    }
}

/// Renders everything about a notification that doesn't depend on the receiver, and discards it.
/// This shows whether rendering crashes, without sending anything.
pub fn dry_run(notification: &Notification) {
    std::hint::black_box(Message::new(notification, Some("https://localhost")));
}

/// Builds the `alerts` variable: one document per rule and resource for a group, or just `document`
/// otherwise.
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
                alerts.push(synthesize_alert(envelope, spread, resource));
            }
        }
    }

    if alerts.is_empty() {
        vec![document.clone()]
    } else {
        alerts
    }
}

/// Synthesizes a document for a grouped finding whose alert isn't in the notification.
///
/// Findings that differ only by resource (a `FindingSpread`) share one example alert, which comes
/// from one of those resources. Documents for the other resources are built from the rule, the
/// group labels, and the example's source, tags and custom fields.
fn synthesize_alert(
    envelope: &serde_json::Value,
    spread: &serde_json::Value,
    resource: &serde_json::Value,
) -> serde_json::Value {
    let example = &spread["alert"];

    // Custom fields (names without a dot) are the same throughout a spread, so copy them from the
    // example.
    let example_fields = example["output_fields"].as_object().into_iter().flatten();
    let custom_fields = example_fields.filter(|(name, _)| !name.contains('.'));
    let labels = envelope["group"].as_object().into_iter().flatten();
    let fields: serde_json::Map<_, _> = custom_fields
        .chain(labels)
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();

    let rule = spread["rule"].as_str().unwrap_or_default();
    let output = format!("{rule} on {}", resource.as_str().unwrap_or_default());

    // The real fingerprint isn't available, so derive a stable one from the rule and resource.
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

/// Returns a title suffix such as ` (5 alerts)`. It's empty for a single alert. It's also empty for
/// a reply, because a reply's title already includes a finding count.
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

/// Builds the field table from the alert's properties and its nonempty output fields.
fn fields(alert: &Alert, document: &serde_json::Value, brief: bool) -> Vec<Field> {
    let sender = &document["tiercel"]["sender"];
    let [kind, name] = ["kind", "name"].map(|key| sender[key].as_str().unwrap_or_default());

    // Omit the sender in the common case where it's the host's own agent. Always show it for
    // internal alerts, so that an agent can't impersonate the cluster.
    let is_sender_obvious =
        kind == "agent" && name == &*alert.hostname && &*alert.source != "internal";
    let sender = if is_sender_obvious {
        String::new()
    } else {
        format!("{kind} {name}").trim().to_owned()
    };

    let properties = [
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

    properties
        .into_iter()
        .chain(output_fields)
        .filter(|(_, value)| !value.is_empty() && value != "<NA>")
        .map(|(name, value)| Field {
            name: name.to_owned(),
            key: name.to_owned(),
            // Custom fields, such as `cluster`, have no dot.
            redundant: brief && (name.contains('.') || matches!(name, "rule" | "source" | "tags")),
            short: value.chars().count() <= SHORT_FIELD_CHARS_MAX,
            value,
        })
        .collect()
}

/// Returns falcosidekick's color for a priority.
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

/// Returns the event name used in templates and presets.
pub(crate) fn event_name(event: &NotificationEvent) -> &'static str {
    match event {
        NotificationEvent::Alert => "alert",
        NotificationEvent::Open => "open",
        NotificationEvent::Acknowledged { .. } => "acknowledged",
        NotificationEvent::Resolved { .. } => "resolved",
        NotificationEvent::Expired => "expired",
        NotificationEvent::Changed(_) => "changed",
    }
}

/// Parses the service's JSON reference to an earlier message, such as the message ID. Returns null
/// if there is no valid reference.
fn parse_reference(reference: Option<&Text>) -> serde_json::Value {
    reference
        .and_then(|reference| serde_json::from_str(reference).ok())
        .unwrap_or_default()
}

fn status(event: &NotificationEvent) -> Option<String> {
    let (status, by, note) = match event {
        NotificationEvent::Alert | NotificationEvent::Open | NotificationEvent::Changed(_) => {
            return None;
        }
        NotificationEvent::Expired => return Some("Expired without triage".to_owned()),
        NotificationEvent::Acknowledged { by, note } => ("Acknowledged", by, note),
        NotificationEvent::Resolved {
            by,
            note,
            classification,
        } => {
            let status = match classification {
                None => "Resolved",
                Some(Classification::TruePositive) => "Resolved as an attack",
                Some(Classification::Benign) => "Resolved as not an attack",
                Some(Classification::FalsePositive) => "Resolved as a false positive",
            };
            (status, by, note)
        }
    };
    let separator = if note.is_empty() { "" } else { ": " };
    Some(format!("{status} by {by}{separator}{note}"))
}

/// Percent-encodes everything except RFC 3986 unreserved characters.
pub(crate) fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The template context for an archive batch.
#[derive(Debug, Serialize)]
pub(crate) struct BatchContext {
    alerts: Vec<serde_json::Value>,
}

impl BatchContext {
    pub(crate) fn new(alerts: &[ArchiveAlert]) -> Self {
        Self {
            alerts: alerts.iter().map(ArchiveAlert::to_value).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tiercel_state::{Sender, SenderKind};

    use super::*;
    use crate::examples;

    #[test]
    fn message_describes_findings_groups_and_summaries() {
        // A finding links to its alert and omits empty fields, such as `k8s.ns.name`.
        let message = Message::new(&examples::finding(), Some("https://tiercel.example/"));
        assert_eq!(
            message.title,
            "Warning priority: Read sensitive file on web-1 (5 alerts)"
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

        // Links preserve the external URL's path prefix.
        let prefixed_link =
            Message::new(&examples::finding(), Some("https://proxy.example/tiercel"))
                .link
                .unwrap();
        assert!(
            prefixed_link.starts_with("https://proxy.example/tiercel/alerts/"),
            "{prefixed_link}"
        );

        // A rate-limit summary links to a search for its rule.
        let search = "https://ui/alerts?q=rule%20%3D%20%22Read%20sensitive%20file%22";
        assert_eq!(
            Message::new(&examples::summary(), Some("https://ui"))
                .link
                .as_deref(),
            Some(search)
        );

        // Group and summary titles include the alert count. There is no link without an external
        // URL.
        let group = Message::new(&examples::group(), None);
        assert_eq!(
            (&*group.title, group.link),
            (
                "Warning priority: Read sensitive file on 2 resources (13 alerts)",
                None
            )
        );
        assert_eq!(
            Message::new(&examples::summary(), None).title,
            "Warning priority: Read sensitive file (1234 alerts)"
        );
    }

    #[test]
    fn shows_sender_unless_it_is_the_local_agent() {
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

        // The alert is from `web-1`, so only that agent is omitted.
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

        // Internal alerts always show their sender.
        check(SenderKind::Agent, "web-1", "internal", Some("agent web-1"));
        check(SenderKind::Cluster, "", "internal", Some("cluster"));
    }
}
