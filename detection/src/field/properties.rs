//! Properties of alerts, which searches test in addition to fields.

use super::{FieldError, FieldRef};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Property {
    pub name: &'static str,
    /// Whether the property has several values.
    pub list: bool,
    pub description: &'static str,
}

const fn property(name: &'static str, list: bool, description: &'static str) -> Property {
    Property {
        name,
        list,
        description,
    }
}

/// All properties of alerts that are not output fields.
pub const PROPERTIES: [Property; 13] = [
    property("rule", false, "name of the rule"),
    property(
        "priority",
        false,
        "priority; priority <= warning selects warning and higher",
    ),
    property("source", false, "event source: syscall, k8s_audit, ..."),
    property("hostname", false, "name of the node"),
    property("tags", true, "tags of the rule"),
    property(
        "tactic",
        true,
        "MITRE ATT&CK tactics, from tags such as mitre_execution",
    ),
    property("output", false, "message, without time and priority"),
    property(
        "outcome",
        false,
        "notified, duplicate, rate_limited, silenced, acknowledged, inhibited, muted or no_route",
    ),
    property("notified", true, "receivers that were notified"),
    property("fingerprint", false, "ID of the finding"),
    property("incident", false, "ID of the incident"),
    property(
        "status",
        false,
        "status of the incident: open, acknowledged, resolved or expired",
    ),
    property("assignee", false, "who is responsible for the incident"),
];

/// Returns whether alerts of agents can have a field with this name.
pub(crate) fn is_known(name: &str) -> bool {
    let name = split_step(name).map_or(name, |(_, field)| field);
    let is_added = ["correlation.", "sigma."]
        .iter()
        .any(|prefix| name.starts_with(prefix));
    is_property(name)
        || is_added
        || !matches!(FieldRef::find(name, None), Err(FieldError::Unknown(_)))
}

/// Splits `step2.proc.name` into the index of the step, 1, and `proc.name`.
pub(crate) fn split_step(name: &str) -> Option<(usize, &str)> {
    let (number, field) = name.strip_prefix("step")?.split_once('.')?;
    Some((number.parse::<usize>().ok()?.checked_sub(1)?, field))
}

pub fn is_property(name: &str) -> bool {
    PROPERTIES.iter().any(|property| property.name == name)
}
