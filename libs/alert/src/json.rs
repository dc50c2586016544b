//! Falco's JSON alert format.

use std::borrow::Cow;

use serde::{Serialize, Serializer};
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

/// An alert in Falco's JSON format, with sorted keys and an optional `tiercel` object at the end.
#[derive(Debug, Serialize)]
pub struct FalcoDocument<'a, T = ()> {
    hostname: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    output: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_fields: Option<OutputFields<'a>>,
    priority: &'static str,
    rule: &'a str,
    source: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<&'a [Text]>,
    time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiercel: Option<T>,
}

#[derive(Debug)]
struct OutputFields<'a>(&'a [(Text, FieldValue)]);

impl Serialize for OutputFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<T: Serialize> FalcoDocument<'_, T> {
    /// Returns one compact line.
    pub fn to_line(&self) -> String {
        serde_json::to_string(self).expect("all object keys are strings")
    }

    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("all object keys are strings")
    }
}

impl Alert {
    /// Formats the alert like Falco's `json_output`.
    pub fn to_falco_json(&self) -> String {
        self.to_json(JsonKeys::default())
    }

    /// Like [`Alert::to_falco_json`], but includes only the selected optional keys.
    pub fn to_json(&self, keys: JsonKeys) -> String {
        self.document::<()>(keys, None).to_line()
    }

    /// Like [`Alert::to_falco_json`], as a JSON value.
    pub fn to_falco_value(&self) -> Value {
        self.document::<()>(JsonKeys::default(), None).to_value()
    }

    /// Returns the alert's JSON document with an added `tiercel` object.
    pub fn document_with<T>(&self, tiercel: T) -> FalcoDocument<'_, T> {
        self.document(JsonKeys::default(), Some(tiercel))
    }

    fn document<T>(&self, keys: JsonKeys, tiercel: Option<T>) -> FalcoDocument<'_, T> {
        FalcoDocument {
            hostname: &self.hostname,
            message: keys.message.then(|| self.message()),
            output: keys.output.then_some(&self.output),
            output_fields: keys.output_fields.then_some(OutputFields(&self.fields)),
            priority: self.priority.name(),
            rule: &self.rule,
            source: &self.source,
            tags: keys.tags.then_some(&self.tags),
            time: rfc3339(self.time),
            tiercel,
        }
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

    /// With its `raw_value` feature, serde_json would parse this key's value as nested JSON.
    #[test]
    fn no_field_name_is_special() {
        let text = SAMPLE_ALERT.replace("container.id", "$serde_json::private::RawValue");
        let alert = Alert::from_falco_json(&text).unwrap();

        assert_eq!(alert.to_falco_json(), text);
        assert_eq!(alert.to_falco_value().to_string(), text);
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
