//! Labels, as falcosidekick sends them to Alertmanager and Loki.

use serde_json::Value;

use super::options::insert;

/// Returns the field of an alert that falcosidekick sends as this label: `proc_name` is
/// `proc.name`.
pub(super) fn field_of_label(label: &str) -> String {
    /// Prefixes of fields with several levels: each underscore stands for a dot.
    const NESTED: [&str; 3] = ["k8s_", "container_", "ka_"];
    /// Prefixes of fields with two levels: only the first underscore stands for a dot.
    const FLAT: [&str; 7] = ["proc_", "fd_", "user_", "group_", "evt_", "thread_", "ct_"];

    match label {
        "alertname" => "rule".to_owned(),
        "severity" => "priority".to_owned(),
        "eventsource" => "source".to_owned(),
        _ if NESTED.iter().any(|prefix| label.starts_with(prefix)) => label.replace('_', "."),
        _ if FLAT.iter().any(|prefix| label.starts_with(prefix)) => label.replacen('_', ".", 1),
        _ => label.to_owned(),
    }
}

/// Adds a label with the value of an output field, under the name that falcosidekick gives the
/// label. An existing label of that name is kept.
pub(super) fn add_label(options: &mut Value, field: &str) {
    let name = field
        .replace(['[', ']'], "")
        .replace(|next: char| !next.is_ascii_alphanumeric(), "_");
    if options["labels"][&name].is_null() && is_label(&name) {
        let template = format!("{{{{ output_fields[{}] }}}}", Value::from(field));
        insert(options, "labels", &name, template);
    }
}

/// Returns whether Prometheus accepts this name for a label.
pub(super) fn is_label(name: &str) -> bool {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word && name.starts_with(|first: char| !first.is_ascii_digit())
}
