//! Alerts about the agent itself, in the format of Falco's internal alerts.

use std::fmt::Write as _;

use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text, Timestamp};
use tiercel_detection::OutputContext;

/// Builds an alert with the `internal` source. Its `output` has the form
/// `TIME: PRIORITY MESSAGE (NAME=VALUE ...)`, with fields sorted by name.
pub fn alert(
    context: &OutputContext,
    rule: InternalRule,
    priority: Priority,
    message: &str,
    mut fields: Vec<(Text, FieldValue)>,
    time: Timestamp,
) -> Alert {
    fields.sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut output = format!(
        "{}: {} {message}",
        context.format_timestamp(time),
        priority.name()
    );
    for (index, (key, value)) in fields.iter().enumerate() {
        let separator = if index == 0 { " (" } else { " " };
        write!(output, "{separator}{key}={}", format_value(value))
            .expect("writing to a String cannot fail");
    }
    if !fields.is_empty() {
        output.push(')');
    }

    Alert {
        time,
        rule: rule.name().into(),
        priority,
        source: "internal".into(),
        hostname: context.hostname.clone(),
        output: output.into(),
        fields,
        tags: [].into(),
        processes: Vec::new(),
    }
}

/// Returns a string field.
pub fn text(name: &str, value: &str) -> (Text, FieldValue) {
    (name.into(), FieldValue::Text(value.into()))
}

/// Returns a numeric field.
pub fn number(name: &str, value: impl Into<u64>) -> (Text, FieldValue) {
    (name.into(), FieldValue::Unsigned(value.into()))
}

/// Formats a value for the alert output. Strings are quoted, as in Falco's internal alerts.
fn format_value(value: &FieldValue) -> String {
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
