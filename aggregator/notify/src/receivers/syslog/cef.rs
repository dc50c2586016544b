//! ArcSight Common Event Format, version 0.

use tiercel_alert::{Alert, FieldValue, Priority};

/// Output fields that map to CEF dictionary keys. Other fields keep their names, with
/// non-alphanumeric characters replaced by `_`.
const DICTIONARY_KEYS: [(&str, &str); 6] = [
    ("fd.cip", "src"),
    ("fd.sip", "dst"),
    ("proc.name", "sproc"),
    ("proc.pid", "spid"),
    ("user.name", "suser"),
    ("user.uid", "suid"),
];

/// Renders an alert as one line: the CEF header followed by `key=value` extensions.
pub(super) fn render(alert: &Alert, id: &str) -> String {
    let rule = escape_header(&alert.rule);
    let version = env!("CARGO_PKG_VERSION");
    let severity = severity(alert.priority);
    let milliseconds = alert.time.0 / 1_000_000;

    // Header fields: vendor, product, version, event class ID and name (both set to the rule), and
    // severity.
    let mut line = format!(
        "CEF:0|Tiercel|Tiercel|{version}|{rule}|{rule}|{severity}|externalId={} start={milliseconds} cat={}",
        escape_extension(id),
        escape_extension(&alert.source)
    );

    let mut push = |key: &str, value: &str| {
        if !value.is_empty() {
            line += &format!(" {key}={}", escape_extension(value));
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
        push(&extension_key(name), &value.to_string());
    }
    line
}

fn extension_key(name: &str) -> String {
    match DICTIONARY_KEYS.iter().find(|(field, _)| *field == name) {
        Some((_, key)) => (*key).to_owned(),
        None => name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
    }
}

/// Maps a priority to a CEF severity from 0 to 10, where 4 is medium, 7 is high and 9 is very high.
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

fn escape_extension(text: &str) -> String {
    let text = text
        .replace('\\', "\\\\")
        .replace('=', "\\=")
        .replace('\n', "\\n")
        .replace('\r', "\\r");
    text.replace(char::is_control, " ")
}
