//! Alert properties, which searches can use in addition to fields.

use super::{FieldError, FieldRef};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Property {
    pub name: &'static str,
    /// Whether the property can have multiple values.
    pub is_list: bool,
    pub description: &'static str,
}

const fn property(name: &'static str, is_list: bool, description: &'static str) -> Property {
    Property {
        name,
        is_list,
        description,
    }
}

/// All alert properties. An alert's output fields are also searchable, but aren't listed here.
pub const PROPERTIES: [Property; 13] = [
    property("rule", false, "rule name"),
    property(
        "priority",
        false,
        "alert priority; priority <= warning matches warning and more severe",
    ),
    property("source", false, "event source: syscall, k8s_audit, ..."),
    property("hostname", false, "node name"),
    property("tags", true, "rule tags"),
    property(
        "tactic",
        true,
        "MITRE ATT&CK tactics, from tags such as mitre_execution",
    ),
    property(
        "output",
        false,
        "alert message, without the timestamp and priority",
    ),
    property(
        "outcome",
        false,
        "notified, duplicate, rate_limited, silenced, acknowledged, inhibited, muted or no_route",
    ),
    property("notified", true, "receivers that were notified"),
    property("fingerprint", false, "finding ID"),
    property("incident", false, "incident ID"),
    property(
        "status",
        false,
        "incident status: open, acknowledged, resolved or expired",
    ),
    property("assignee", false, "user assigned to the incident"),
];

/// Returns whether `name` is a property, or a field that can appear in an alert from an agent.
pub(crate) fn is_known(name: &str) -> bool {
    let name = split_step(name).map_or(name, |(_, field)| field);
    let is_synthetic = ["correlation.", "sigma."]
        .iter()
        .any(|prefix| name.starts_with(prefix));
    is_property(name)
        || is_synthetic
        || !matches!(FieldRef::find(name, None), Err(FieldError::Unknown(_)))
}

/// Splits a correlation field name into a zero-based step index and a plain field name:
/// `step2.proc.name` becomes `(1, "proc.name")`.
pub(crate) fn split_step(name: &str) -> Option<(usize, &str)> {
    let (number, field) = name.strip_prefix("step")?.split_once('.')?;
    Some((number.parse::<usize>().ok()?.checked_sub(1)?, field))
}

pub fn is_property(name: &str) -> bool {
    PROPERTIES.iter().any(|property| property.name == name)
}
