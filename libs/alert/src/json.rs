//! Falco's JSON alert format.

use std::borrow::Cow;

use serde_json::Value;

use super::{Alert, FieldValue, Priority, Text, Timestamp};

/// The maximum list nesting depth. Deeper lists are converted to strings. Tiercel's own fields
/// never contain nested lists.
pub const LIST_DEPTH_MAX: usize = 8;

/// An error parsing an alert from JSON.
#[derive(Debug, thiserror::Error)]
pub enum AlertParseError {
    /// Invalid JSON.
    #[error("failed to parse alert: {0}")]
    Json(#[from] serde_json::Error),
    /// The document is not an object.
    #[error("failed to parse alert: expected a JSON object")]
    NotAnObject,
    /// `priority` is missing or unknown.
    #[error(
        "failed to parse alert: unknown priority '{0}', expected emergency, alert, critical, error, warning, notice, informational or debug"
    )]
    InvalidPriority(String),
    /// `rule` is missing or empty.
    #[error("failed to parse alert: 'rule' is missing or empty")]
    MissingRule,
}

/// Selects the optional keys to include in a JSON alert, like Falco's `json_include_*` settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JsonKeys {
    /// `output`: the full output line.
    pub output: bool,
    /// `message`: the output line without the timestamp and priority.
    pub message: bool,
    /// `output_fields`.
    pub output_fields: bool,
    /// `tags`.
    pub tags: bool,
}

impl Default for JsonKeys {
    fn default() -> Self {
        Self {
            output: true,
            message: false,
            output_fields: true,
            tags: true,
        }
    }
}

impl Alert {
    /// Formats the alert like Falco's `json_output`: one compact line with sorted keys.
    pub fn to_falco_json(&self) -> String {
        self.to_json(JsonKeys::default())
    }

    /// Like [`Alert::to_falco_json`], but appends a `tiercel` object.
    pub fn to_json_with(&self, tiercel: &impl serde::Serialize) -> String {
        let line = self.to_falco_json();
        let tiercel = serde_json::to_string(tiercel).expect("all object keys are strings");
        format!(
            "{},\"tiercel\":{tiercel}}}",
            line.strip_suffix('}').expect("an alert is a JSON object")
        )
    }

    /// Like [`Alert::to_falco_json`], but includes only the selected optional keys.
    pub fn to_json(&self, keys: JsonKeys) -> String {
        let mut line = String::with_capacity(512 + self.output.len());
        line.push_str("{\"hostname\":");
        push_string(&mut line, &self.hostname);
        if keys.message {
            line.push_str(",\"message\":");
            push_string(&mut line, self.message());
        }
        if keys.output {
            line.push_str(",\"output\":");
            push_string(&mut line, &self.output);
        }
        if keys.output_fields {
            push_fields(&mut line, &self.fields);
        }
        line.push_str(",\"priority\":");
        push_string(&mut line, self.priority.name());
        line.push_str(",\"rule\":");
        push_string(&mut line, &self.rule);
        line.push_str(",\"source\":");
        push_string(&mut line, &self.source);
        if keys.tags {
            push_tags(&mut line, &self.tags);
        }
        line.push_str(",\"time\":");
        push_string(&mut line, &rfc3339(self.time));
        line.push('}');
        line
    }

    /// Returns the output without the timestamp and priority.
    pub fn message(&self) -> &str {
        self.priority.strip_output_prefix(&self.output)
    }

    /// Returns the MITRE ATT&CK tactics from tags such as `mitre_execution`.
    pub fn tactics(&self) -> impl Iterator<Item = &str> {
        self.tags
            .iter()
            .filter_map(|tag| tag.strip_prefix("mitre_"))
    }

    /// Parses an alert in Falco's JSON format.
    pub fn from_falco_json(text: &str) -> Result<Self, AlertParseError> {
        Self::from_falco_value(&serde_json::from_str(text)?)
    }

    /// Converts a JSON value in Falco's format to an alert.
    ///
    /// The conversion is lenient because Falco doesn't resend rejected alerts. Only `priority` and
    /// `rule` are required; any other key may be missing or have the wrong type. A missing or
    /// invalid `time` defaults to 0.
    pub fn from_falco_value(document: &Value) -> Result<Self, AlertParseError> {
        let document = document.as_object().ok_or(AlertParseError::NotAnObject)?;
        let text = |key: &str| document.get(key).map(stringify).unwrap_or_default();

        let priority = text("priority");
        let priority = parse_priority(&priority)
            .ok_or_else(|| AlertParseError::InvalidPriority(priority.into_owned()))?;
        let rule = text("rule");
        if rule.is_empty() {
            return Err(AlertParseError::MissingRule);
        }

        let fields = document
            .get("output_fields")
            .and_then(Value::as_object)
            .into_iter()
            .flatten();
        // A field with an empty name can't be referenced.
        let named = fields.filter(|(name, _)| !name.is_empty());
        let mut fields: Vec<(Text, FieldValue)> = named
            .map(|(name, value)| {
                (
                    name.as_str().into(),
                    FieldValue::from_json(value, LIST_DEPTH_MAX),
                )
            })
            .collect();
        fields.sort_by(|left, right| left.0.cmp(&right.0));

        let mut tags: Vec<Text> = match document.get("tags").and_then(Value::as_array) {
            Some(tags) => tags.iter().map(|tag| stringify(tag).into()).collect(),
            None => text("tags")
                .split(',')
                .map(|tag| tag.trim().into())
                .collect(),
        };
        tags.retain(|tag| !tag.is_empty());
        tags.sort();
        tags.dedup();

        Ok(Self {
            time: parse_time(&text("time")),
            rule: rule.into(),
            priority,
            source: text("source").into(),
            hostname: text("hostname").into(),
            output: text("output").into(),
            fields,
            tags: tags.into(),
            processes: Vec::new(),
        })
    }
}

impl FieldValue {
    /// Converts a JSON value. Objects (which Falco never emits) and lists nested deeper than
    /// `depth_max` are converted to strings.
    pub fn from_json(value: &Value, depth_max: usize) -> Self {
        match value {
            Value::Null => Self::Missing,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(value), _) => Self::Unsigned(value),
                (None, Some(value)) => Self::Signed(value),
                (None, None) => Self::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => Self::Text(text.as_str().into()),
            Value::Array(items) if depth_max > 0 => Self::List(
                items
                    .iter()
                    .map(|item| Self::from_json(item, depth_max - 1))
                    .collect(),
            ),
            Value::Array(_) | Value::Object(_) => Self::Text(value.to_string().into()),
        }
    }
}

fn stringify(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Null => Cow::default(),
        Value::String(text) => text.into(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            value.to_string().into()
        }
    }
}

/// Short priority names, in the same order as [`Priority::ALL`].
const SHORT_PRIORITY_NAMES: [&str; 8] = [
    "emerg",
    "alert",
    "crit",
    "err",
    "warn",
    "notice",
    "information",
    "debug",
];

/// Parses a priority name, a short syslog name or a syslog severity number.
fn parse_priority(text: &str) -> Option<Priority> {
    Priority::from_name(text)
        .or_else(|| text.parse().ok().and_then(Priority::from_number))
        .or_else(|| {
            let index = SHORT_PRIORITY_NAMES
                .iter()
                .position(|name| name.eq_ignore_ascii_case(text))?;
            Some(Priority::ALL[index])
        })
}

fn parse_time(text: &str) -> Timestamp {
    let nanoseconds = text
        .parse::<jiff::Timestamp>()
        .ok()
        .and_then(|time| u64::try_from(time.as_nanosecond()).ok());
    Timestamp(nanoseconds.unwrap_or_default())
}

fn push_separator(line: &mut String, index: usize) {
    if index > 0 {
        line.push(',');
    }
}

fn push_fields(line: &mut String, fields: &[(Text, FieldValue)]) {
    line.push_str(",\"output_fields\":{");
    for (index, (name, value)) in fields.iter().enumerate() {
        push_separator(line, index);
        push_string(line, name);
        line.push(':');
        push_value(line, value);
    }
    line.push('}');
}

fn push_tags(line: &mut String, tags: &[Text]) {
    line.push_str(",\"tags\":[");
    for (index, tag) in tags.iter().enumerate() {
        push_separator(line, index);
        push_string(line, tag);
    }
    line.push(']');
}

fn push_value(line: &mut String, value: &FieldValue) {
    match value {
        FieldValue::Missing => line.push_str("null"),
        FieldValue::Bool(value) => line.push_str(if *value { "true" } else { "false" }),
        FieldValue::Signed(value) => line.push_str(&value.to_string()),
        FieldValue::Unsigned(value) => line.push_str(&value.to_string()),
        FieldValue::Float(value) => line.push_str(
            &serde_json::Number::from_f64(*value).map_or("null".into(), |n| n.to_string()),
        ),
        FieldValue::Text(text) => push_string(line, text),
        FieldValue::List(items) => {
            line.push('[');
            for (index, item) in items.iter().enumerate() {
                push_separator(line, index);
                push_value(line, item);
            }
            line.push(']');
        }
    }
}

fn push_string(line: &mut String, text: &str) {
    line.push_str(&serde_json::to_string(text).expect("serializing a string can't fail"));
}

/// Formats a timestamp in UTC with nanosecond precision.
fn rfc3339(time: Timestamp) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(time.0)).unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y-%m-%dT%H:%M:%S.%9fZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_ALERT: &str = r#"{"hostname":"vm","output":"10:33:53.419063181: Warning read","output_fields":{"container.id":"host","evt.time":1795430033419063181,"fd.name":"/etc/\"shadow\"","k8s.ns.name":null,"proc.tty":0,"user.loginuid":-1},"priority":"Warning","rule":"Read sensitive file untrusted","source":"syscall","tags":["T1555","host"],"time":"2026-11-23T10:33:53.419063181Z"}"#;

    #[test]
    fn json_round_trips() {
        assert_eq!(
            Alert::from_falco_json(SAMPLE_ALERT)
                .unwrap()
                .to_falco_json(),
            SAMPLE_ALERT
        );
    }

    #[test]
    fn writes_only_selected_keys() {
        let alert = Alert::from_falco_json(SAMPLE_ALERT).unwrap();
        let keys = JsonKeys {
            output: false,
            message: true,
            output_fields: false,
            tags: false,
        };
        let expected = r#"{"hostname":"vm","message":"read","priority":"Warning","rule":"Read sensitive file untrusted","source":"syscall","time":"2026-11-23T10:33:53.419063181Z"}"#;
        assert_eq!(alert.to_json(keys), expected);
    }

    #[test]
    fn only_rule_and_priority_are_required() {
        let check = |text: &str, expected: &str| {
            assert_eq!(
                Alert::from_falco_json(text).unwrap().to_falco_json(),
                expected,
                "{text}"
            );
        };
        check(
            r#"{"priority":"INFO","rule":"r","time":"2026-01-02T03:04:05Z","output_fields":{"a":1.5,"":2},"message":"x"}"#,
            r#"{"hostname":"","output":"","output_fields":{"a":1.5},"priority":"Informational","rule":"r","source":"","tags":[],"time":"2026-01-02T03:04:05.000000000Z"}"#,
        );
        check(
            r#"{"priority":4,"rule":7,"time":"yesterday","output_fields":null,"hostname":5,"tags":"b, a","source":null}"#,
            r#"{"hostname":"5","output":"","output_fields":{},"priority":"Warning","rule":"7","source":"","tags":["a","b"],"time":"1970-01-01T00:00:00.000000000Z"}"#,
        );
        check(
            r#"{"priority":"crit","rule":"r","time":"2026-01-02 03:04:05+02:00","output_fields":{"a":[[[[[[[[[1]]]]]]]]]},"tags":[1,"","x"]}"#,
            r#"{"hostname":"","output":"","output_fields":{"a":[[[[[[[["[1]"]]]]]]]]},"priority":"Critical","rule":"r","source":"","tags":["1","x"],"time":"2026-01-02T01:04:05.000000000Z"}"#,
        );
    }

    #[test]
    fn invalid_alert_is_rejected_with_a_reason() {
        let cases = [
            ("", "EOF"),
            ("[1]", "expected a JSON object"),
            (r#"{"rule":"r"}"#, "unknown priority ''"),
            (
                r#"{"priority":"loud","rule":"r"}"#,
                "unknown priority 'loud'",
            ),
            (r#"{"priority":8,"rule":"r"}"#, "unknown priority '8'"),
            (r#"{"priority":"debug","rule":""}"#, "'rule' is missing"),
        ];
        for (text, reason) in cases {
            let error = Alert::from_falco_json(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
