//! Truncation of alerts that are too large to store.
//!
//! An attacker controls the size of the values in an event, so oversized alerts are truncated
//! instead of rejected.

use prost::Message as _;

use crate::v1;
use crate::v1::field_value::Kind;

/// Maximum size of an encoded alert. A typical alert is about 1 KiB.
pub const ALERT_BYTES_MAX: usize = 256 << 10;

/// Maximum size of the rule name, hostname, source and field names. Some of these are used as keys
/// in the cluster state.
pub const NAME_BYTES_MAX: usize = 1 << 10;

/// Limits for an alert's process list and the strings in it. These can be low because the output
/// fields also describe the process that triggered the alert.
const PROCESSES_MAX: usize = 9;
const PROCESS_TEXT_BYTES_MAX: usize = 512;
const TREE_ID_BYTES_MAX: usize = 64;

/// The output field that lists which parts of the alert were truncated.
pub const TRUNCATED_FIELD: &str = "tiercel.truncated";

/// Maximum number of names in [`TRUNCATED_FIELD`].
const TRUNCATED_NAMES_MAX: usize = 16;

/// Space reserved for [`TRUNCATED_FIELD`], allowing 16 bytes of encoding overhead per name.
const TRUNCATED_FIELD_BYTES_MAX: usize = TRUNCATED_NAMES_MAX * (NAME_BYTES_MAX + 16);

/// Values are not truncated below this size. If the alert is still too large, fields are removed.
const VALUE_BYTES_MIN: usize = 256;

/// Appended to truncated strings.
const ELLIPSIS: &str = "…";

impl v1::Alert {
    /// Truncates overlong names and process details, then shortens the longest values until the
    /// encoded alert fits in [`ALERT_BYTES_MAX`]. Adds a [`TRUNCATED_FIELD`] that names the
    /// truncated fields.
    pub fn truncate(&mut self) {
        let mut truncated = Vec::new();
        self.truncate_names(&mut truncated);
        self.truncate_processes();

        // Each round halves the size limit for values. Once that limit is at its minimum, each
        // round removes half of the fields and tags.
        let mut value_bytes_max = ALERT_BYTES_MAX / 2;
        while self.encoded_len() > alert_bytes_max(&truncated) {
            self.truncate_values(value_bytes_max, &mut truncated);
            if value_bytes_max <= VALUE_BYTES_MIN {
                truncated.push("output_fields".to_owned());
                self.fields.truncate(self.fields.len() / 2);
                self.tags.truncate(self.tags.len() / 2);
                // A valid response record is too small to matter here, but the loop must terminate
                // for any input.
                self.response = None;
            }
            value_bytes_max = (value_bytes_max / 2).max(VALUE_BYTES_MIN);
        }

        if !truncated.is_empty() {
            self.fields.push(truncated_field(truncated));
        }
    }

    fn truncate_names(&mut self, truncated: &mut Vec<String>) {
        for (name, text) in [
            ("rule", &mut self.rule),
            ("hostname", &mut self.hostname),
            ("source", &mut self.source),
        ] {
            if truncate_text(text, NAME_BYTES_MAX) {
                truncated.push(name.to_owned());
            }
        }
        for field in &mut self.fields {
            if truncate_text(&mut field.name, NAME_BYTES_MAX) {
                truncated.push(field.name.clone());
            }
        }
    }

    fn truncate_processes(&mut self) {
        self.processes.truncate(PROCESSES_MAX);
        for process in &mut self.processes {
            for text in [
                &mut process.exe_path,
                &mut process.command_line,
                &mut process.user,
            ] {
                truncate_text(text, PROCESS_TEXT_BYTES_MAX);
            }
            truncate_text(&mut process.tree, TREE_ID_BYTES_MAX);
        }
    }

    fn truncate_values(&mut self, bytes_max: usize, truncated: &mut Vec<String>) {
        if truncate_text(&mut self.output, bytes_max) {
            truncated.push("output".to_owned());
        }
        for tag in &mut self.tags {
            truncate_text(tag, bytes_max);
        }
        for field in &mut self.fields {
            if field
                .value
                .as_mut()
                .is_some_and(|value| truncate_value(value, bytes_max))
            {
                truncated.push(field.name.clone());
            }
        }
    }
}

/// Returns the size limit for the encoded alert. Space for [`TRUNCATED_FIELD`] is reserved only
/// after something has been truncated. If it were always reserved, an alert just below the limit
/// would be truncated to make room for a field that it does not need.
fn alert_bytes_max(truncated: &[String]) -> usize {
    if truncated.is_empty() {
        ALERT_BYTES_MAX
    } else {
        ALERT_BYTES_MAX - TRUNCATED_FIELD_BYTES_MAX
    }
}

fn truncated_field(mut names: Vec<String>) -> v1::Field {
    names.sort_unstable();
    names.dedup();
    names.truncate(TRUNCATED_NAMES_MAX);

    let values = names
        .into_iter()
        .map(|name| v1::FieldValue {
            kind: Some(Kind::Text(name)),
        })
        .collect();
    v1::Field {
        name: TRUNCATED_FIELD.to_owned(),
        value: Some(v1::FieldValue {
            kind: Some(Kind::List(v1::FieldList { values })),
        }),
    }
}

/// Truncates a value and returns whether it was too long. Lists keep their leading elements.
fn truncate_value(value: &mut v1::FieldValue, bytes_max: usize) -> bool {
    if value.encoded_len() <= bytes_max {
        return false;
    }

    match &mut value.kind {
        Some(Kind::Text(text)) => truncate_text(text, bytes_max),
        Some(Kind::List(list)) => {
            let mut bytes = 0;
            list.values.retain_mut(|value| {
                let is_kept = bytes < bytes_max;
                if is_kept {
                    truncate_value(value, bytes_max - bytes);
                    bytes += value.encoded_len();
                }
                is_kept
            });
            true
        }
        Some(
            Kind::Missing(_)
            | Kind::Boolean(_)
            | Kind::Signed(_)
            | Kind::Unsigned(_)
            | Kind::Float(_),
        )
        | None => false,
    }
}

/// Truncates a string and returns whether it was too long.
fn truncate_text(text: &mut String, bytes_max: usize) -> bool {
    if text.len() <= bytes_max {
        return false;
    }
    text.truncate(text.floor_char_boundary(bytes_max.saturating_sub(ELLIPSIS.len())));
    text.push_str(ELLIPSIS);
    true
}

#[cfg(test)]
mod tests {
    use tiercel_alert::{Alert, FieldValue, Priority};

    use super::*;

    fn alert() -> v1::Alert {
        v1::Alert {
            rule: "Config map with a secret".into(),
            priority: u32::from(Priority::Critical.number()),
            source: "k8s_audit".into(),
            hostname: "control-plane-1".into(),
            output: "eve created a config map".into(),
            ..v1::Alert::default()
        }
        .with("ka.user.name", FieldValue::Text("eve".into()))
    }

    impl v1::Alert {
        fn with(mut self, name: &str, value: FieldValue) -> Self {
            self.fields.push(v1::Field {
                name: name.to_owned(),
                value: Some((&value).into()),
            });
            self
        }
    }

    /// Asserts that the truncated alert fits, keeps its rule and priority, and lists the expected
    /// parts as truncated.
    #[track_caller]
    fn check(mut message: v1::Alert, expected_truncated: &str) {
        message.truncate();
        assert!(
            message.encoded_len() <= ALERT_BYTES_MAX,
            "{}",
            message.encoded_len()
        );
        let truncated_once = message.clone();
        message.truncate();
        assert!(message == truncated_once, "truncation should be idempotent");
        let alert = Alert::try_from(message).unwrap();
        assert!(alert.rule.starts_with("Config map"));
        assert_eq!(alert.priority, Priority::Critical);
        assert_eq!(
            alert
                .field(TRUNCATED_FIELD)
                .map(ToString::to_string)
                .unwrap_or_default(),
            expected_truncated
        );
    }

    #[test]
    fn alert_of_any_size_fits() {
        // Two-byte characters catch truncation in the middle of a character.
        let text = |bytes: usize| FieldValue::Text("é".repeat(bytes / 2).into());

        // Alerts below the limit are not truncated.
        check(alert(), "");
        check(alert().with("a", text(250 << 10)), "");

        // Only the oversized fields or output are truncated.
        check(
            alert().with("ka.req.configmap.obj", text(300_000)),
            "(ka.req.configmap.obj)",
        );
        check(
            alert()
                .with("a", text(9 << 20))
                .with("b", text(9 << 20))
                .with("c", text(9)),
            "(a,b)",
        );
        check(
            v1::Alert {
                output: "x".repeat(1 << 20),
                ..alert()
            },
            "(output)",
        );

        // A list can have too many values, or one value that is too long.
        check(
            alert().with("list", FieldValue::List(vec![text(100); 100_000])),
            "(list)",
        );
        check(
            alert().with("list", FieldValue::List(vec![text(1 << 20), text(1)])),
            "(list)",
        );

        // Fields and tags are removed together, so too many tags are reported as `output_fields`.
        check(
            v1::Alert {
                tags: vec!["tag".into(); 100_000],
                ..alert()
            },
            "(output_fields)",
        );

        // Processes are truncated too, but aren't listed as truncated. Field `a` is unaffected.
        let long = || "é".repeat(9_000);
        let process = v1::Process {
            exe_path: long(),
            command_line: long(),
            user: long(),
            ..v1::Process::default()
        };
        check(
            v1::Alert {
                processes: vec![process; 100],
                ..alert()
            }
            .with("a", FieldValue::Missing),
            "",
        );

        // Removed fields are reported collectively as `output_fields`.
        let many = (0..100_000).fold(alert(), |alert, number| {
            alert.with(&format!("field.{number}"), text(10))
        });
        check(many, "(output_fields)");
    }

    #[test]
    fn long_names_are_truncated() {
        let long = || "Config map ".repeat(1_000);
        check(
            v1::Alert {
                rule: long(),
                hostname: long(),
                source: long(),
                ..alert()
            },
            "(hostname,rule,source)",
        );
        let mut message = alert().with(&"n".repeat(2_000), FieldValue::Missing);
        message.truncate();
        assert_eq!(message.fields[1].name.len(), NAME_BYTES_MAX);
    }
}
