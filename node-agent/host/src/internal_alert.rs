//! Alerts about the agent itself, in the format of Falco's internal alerts.

use std::fmt::Write as _;

use tiercel_alert::{Alert, FieldValue, Priority, Text, Timestamp};
use tiercel_detection::OutputContext;

/// Returns an alert with the source `internal`. The fields are sorted by name. Its text is
/// `TIME: PRIORITY MESSAGE (NAME=VALUE ...)`.
pub fn alert(
    context: &OutputContext,
    rule: &str,
    priority: Priority,
    message: &str,
    mut fields: Vec<(Text, FieldValue)>,
    time: Timestamp,
) -> Alert {
    fields.sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut output = format!("{}: {} {message}", context.stamp(time), priority.name());
    for (index, (key, value)) in fields.iter().enumerate() {
        let opening = if index == 0 { " (" } else { " " };
        write!(output, "{opening}{key}={}", quoted(value))
            .expect("writing to a string does not fail");
    }
    if !fields.is_empty() {
        output.push(')');
    }

    Alert {
        time,
        rule: rule.into(),
        priority,
        source: "internal".into(),
        hostname: context.hostname.clone(),
        output: output.into(),
        fields,
        tags: [].into(),
        processes: Vec::new(),
    }
}

/// Returns a text field. The alert fields of the agent are built with this and [`number`].
pub fn text(name: &str, value: &str) -> (Text, FieldValue) {
    (name.into(), FieldValue::Text(value.into()))
}

/// Returns a numeric field.
pub fn number(name: &str, value: impl Into<u64>) -> (Text, FieldValue) {
    (name.into(), FieldValue::Unsigned(value.into()))
}

/// Formats a value for the text of an alert. Texts are quoted, as in Falco's internal alerts.
fn quoted(value: &FieldValue) -> String {
    match value {
        FieldValue::Text(text) => serde_json::Value::from(&**text).to_string(),
        FieldValue::Missing
        | FieldValue::Bool(_)
        | FieldValue::Signed(_)
        | FieldValue::Unsigned(_)
        | FieldValue::Float(_)
        | FieldValue::List(_) => value.to_string(),
    }
}
