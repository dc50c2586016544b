//! Conversion between alerts and their protobuf messages.

use tiercel_alert::{Alert, FieldValue, LIST_DEPTH_MAX, Priority, ProcessSummary, Text, Timestamp};

use crate::v1;
use crate::v1::field_value::Kind;

/// An error converting a message to an alert.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// The priority is not between 0 and 7.
    #[error("alert has priority {number}, expected 0 (emergency) to 7 (debug)")]
    BadPriority {
        /// The number in the message.
        number: u32,
    },
    #[error("alert has no rule name")]
    EmptyRule,
    #[error("alert caused an internal error; check the log")]
    Internal,
}

impl From<&Alert> for v1::Alert {
    fn from(alert: &Alert) -> Self {
        Self {
            time_unix_nanos: alert.time.0,
            rule: alert.rule.to_string(),
            priority: u32::from(alert.priority.number()),
            source: alert.source.to_string(),
            hostname: alert.hostname.to_string(),
            output: alert.output.to_string(),
            fields: alert
                .fields
                .iter()
                .map(|(name, value)| v1::Field {
                    name: name.to_string(),
                    value: Some(value.into()),
                })
                .collect(),
            tags: alert.tags.iter().map(ToString::to_string).collect(),
            processes: alert.processes.iter().map(Into::into).collect(),
            response: None,
        }
    }
}

impl From<&ProcessSummary> for v1::Process {
    fn from(process: &ProcessSummary) -> Self {
        Self {
            pid: process.pid,
            started_unix_nanos: process.started_at.0,
            exe_path: process.exe_path.to_string(),
            command_line: process.command_line.to_string(),
            user: process.user.to_string(),
            tree: process.tree.as_deref().unwrap_or_default().to_owned(),
        }
    }
}

impl From<v1::Process> for ProcessSummary {
    fn from(message: v1::Process) -> Self {
        Self {
            pid: message.pid,
            started_at: Timestamp(message.started_unix_nanos),
            exe_path: message.exe_path.into(),
            command_line: message.command_line.into(),
            user: message.user.into(),
            tree: Some(message.tree)
                .filter(|tree| !tree.is_empty())
                .map(Into::into),
        }
    }
}

impl From<Alert> for v1::Alert {
    fn from(alert: Alert) -> Self {
        Self::from(&alert)
    }
}

impl From<&FieldValue> for v1::FieldValue {
    fn from(value: &FieldValue) -> Self {
        let kind = match value {
            FieldValue::Missing => Kind::Missing(true),
            FieldValue::Bool(value) => Kind::Boolean(*value),
            FieldValue::Signed(value) => Kind::Signed(*value),
            FieldValue::Unsigned(value) => Kind::Unsigned(*value),
            FieldValue::Float(value) => Kind::Float(*value),
            FieldValue::Text(value) => Kind::Text(value.to_string()),
            FieldValue::List(values) => Kind::List(v1::FieldList {
                values: values.iter().map(Into::into).collect(),
            }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::Alert> for Alert {
    type Error = ConvertError;

    /// Converts a received message to an alert.
    ///
    /// Sorts and deduplicates fields and tags, keeping the first field with each name. Unnamed
    /// fields are dropped. Values that are unknown to this release or nested too deeply are treated
    /// as missing, so that one unreadable field doesn't cause the whole alert to be lost.
    fn try_from(message: v1::Alert) -> Result<Self, ConvertError> {
        if message.rule.is_empty() {
            return Err(ConvertError::EmptyRule);
        }
        let priority = u8::try_from(message.priority)
            .ok()
            .and_then(Priority::from_number)
            .ok_or(ConvertError::BadPriority {
                number: message.priority,
            })?;

        let named_fields = message
            .fields
            .into_iter()
            .filter(|field| !field.name.is_empty());
        let mut fields: Vec<(Text, FieldValue)> = named_fields
            .map(|field| {
                (
                    field.name.into(),
                    convert_value(field.value, LIST_DEPTH_MAX),
                )
            })
            .collect();
        fields.sort_by(|(left, _), (right, _)| left.cmp(right));
        fields.dedup_by(|(later, _), (earlier, _)| later == earlier);

        let mut tags = message.tags;
        tags.sort_unstable();
        tags.dedup();

        Ok(Self {
            time: Timestamp(message.time_unix_nanos),
            rule: message.rule.into(),
            priority,
            source: message.source.into(),
            hostname: message.hostname.into(),
            output: message.output.into(),
            fields,
            tags: tags.into_iter().map(Into::into).collect(),
            processes: message.processes.into_iter().map(Into::into).collect(),
        })
    }
}

impl From<v1::FieldValue> for FieldValue {
    fn from(value: v1::FieldValue) -> Self {
        convert_value(Some(value), LIST_DEPTH_MAX)
    }
}

/// Converts a field value. Lists nested more than `depth_max` levels deep become missing values.
fn convert_value(value: Option<v1::FieldValue>, depth_max: usize) -> FieldValue {
    match value.and_then(|value| value.kind) {
        Some(Kind::Boolean(value)) => FieldValue::Bool(value),
        Some(Kind::Signed(value)) => FieldValue::Signed(value),
        Some(Kind::Unsigned(value)) => FieldValue::Unsigned(value),
        Some(Kind::Float(value)) => FieldValue::Float(value),
        Some(Kind::Text(value)) => FieldValue::Text(value.into()),
        Some(Kind::List(list)) if depth_max > 0 => FieldValue::List(
            list.values
                .into_iter()
                .map(|value| convert_value(Some(value), depth_max - 1))
                .collect(),
        ),
        Some(Kind::List(_) | Kind::Missing(_)) | None => FieldValue::Missing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an alert with one process and a field of every value type.
    fn alert() -> Alert {
        Alert {
            time: Timestamp(1_700_000_000_000_000_000),
            rule: "Read sensitive file untrusted".into(),
            priority: Priority::Warning,
            source: "syscall".into(),
            hostname: "web-1".into(),
            output: "22:13:20.000000000: Warning a file".into(),
            fields: vec![
                ("fd.name".into(), FieldValue::Text("/etc/shadow".into())),
                ("proc.aname[2]".into(), FieldValue::Missing),
                (
                    "proc.args".into(),
                    FieldValue::List(vec![FieldValue::Text("-l".into()), FieldValue::Signed(-3)]),
                ),
                ("proc.is_exe_writable".into(), FieldValue::Bool(false)),
                ("proc.pid".into(), FieldValue::Unsigned(42)),
                ("proc.ratio".into(), FieldValue::Float(0.5)),
            ],
            tags: ["T1555".into(), "filesystem".into()].into_iter().collect(),
            processes: vec![ProcessSummary {
                tree: Some("7:1".into()),
                pid: 42,
                started_at: Timestamp(1_700_000_000_000_000_000),
                exe_path: "/usr/bin/cat".into(),
                command_line: "cat /etc/shadow".into(),
                user: "www-data".into(),
            }],
        }
    }

    #[test]
    fn alert_round_trips() {
        assert_eq!(Alert::try_from(v1::Alert::from(&alert())), Ok(alert()));
    }

    #[test]
    fn fields_and_tags_are_sorted() {
        let mut message = v1::Alert::from(&alert());
        message.fields.reverse();
        message.fields.push(message.fields[0].clone());
        message.tags = vec!["filesystem".into(), "T1555".into(), "filesystem".into()];
        assert_eq!(Alert::try_from(message), Ok(alert()));
    }

    #[track_caller]
    fn check_rejected(corrupt: impl FnOnce(&mut v1::Alert), expected: &str) {
        let mut message = v1::Alert::from(&alert());
        corrupt(&mut message);
        assert_eq!(Alert::try_from(message).unwrap_err().to_string(), expected);
    }

    #[test]
    fn invalid_alert_is_rejected_with_reason() {
        check_rejected(|message| message.rule.clear(), "alert has no rule name");
        check_rejected(
            |message| message.priority = 8,
            "alert has priority 8, expected 0 (emergency) to 7 (debug)",
        );
    }

    #[test]
    fn unreadable_field_does_not_invalidate_the_alert() {
        let mut message = v1::Alert::from(&alert());
        message.fields[0].value = None;
        message.fields[1].name.clear();
        let nested = (0..=LIST_DEPTH_MAX).fold(FieldValue::Bool(true), |value, _| {
            FieldValue::List(vec![value])
        });
        message.fields[2].value = Some((&nested).into());
        let fields = Alert::try_from(message).unwrap().fields;
        let rendered = fields
            .iter()
            .take(2)
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>();
        assert_eq!(rendered, ["fd.name=<NA>", "proc.args=((((((((<NA>))))))))"]);
    }
}
