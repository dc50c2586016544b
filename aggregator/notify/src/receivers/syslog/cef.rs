//! ArcSight Common Event Format, version 0.

use tiercel_alert::{Alert, FieldValue, Priority};

/// Output fields that have a key in the dictionary of CEF. The others keep their name, with `_` for
/// other characters.
const KEYS: [(&str, &str); 6] = [
    ("fd.cip", "src"),
    ("fd.sip", "dst"),
    ("proc.name", "sproc"),
    ("proc.pid", "spid"),
    ("user.name", "suser"),
    ("user.uid", "suid"),
];

/// Renders an alert as one line: the header of CEF, and then `key=value` for each value.
pub(super) fn render(alert: &Alert, id: &str) -> String {
    let rule = escape_header(&alert.rule);
    let version = env!("CARGO_PKG_VERSION");
    let severity = severity(alert.priority);
    let milliseconds = alert.time.0 / 1_000_000;

    // The header has the vendor, the product, its version, the ID and the name of the event class
    // (both are the rule), and the severity.
    let mut line = format!(
        "CEF:0|Tiercel|Tiercel|{version}|{rule}|{rule}|{severity}|externalId={} start={milliseconds} cat={}",
        escape(id),
        escape(&alert.source)
    );

    let mut push = |key: &str, value: &str| {
        if !value.is_empty() {
            line += &format!(" {key}={}", escape(value));
        }
    };
    push("dvchost", &alert.hostname);
    push("msg", &alert.output);
    push("tags", &alert.tags.join(","));

    for (name, value) in alert
        .fields
        .iter()
        .filter(|(_, value)| *value != FieldValue::Missing)
    {
        push(&key_of(name), &value.to_string());
    }
    line
}

/// Returns the key in CEF for an output field.
fn key_of(name: &str) -> String {
    match KEYS.iter().find(|(field, _)| *field == name) {
        Some((_, key)) => (*key).to_owned(),
        None => name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_"),
    }
}

/// Returns the severity of CEF, from 0 to 10: 4 is medium, 7 is high, and 9 is very high.
fn severity(priority: Priority) -> u8 {
    match priority {
        Priority::Emergency => 10,
        Priority::Alert => 9,
        Priority::Critical => 8,
        Priority::Error => 7,
        Priority::Warning => 5,
        Priority::Notice => 3,
        Priority::Informational => 1,
        Priority::Debug => 0,
    }
}

fn escape_header(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('|', "\\|")
        .replace(char::is_control, " ")
}

fn escape(text: &str) -> String {
    let text = text
        .replace('\\', "\\\\")
        .replace('=', "\\=")
        .replace('\n', "\\n")
        .replace('\r', "\\r");
    text.replace(char::is_control, " ")
}
