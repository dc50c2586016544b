//! Names the labels that falcosidekick sends to Alertmanager and Loki.

use serde_json::Value;

use super::options::insert;

/// Adds a label for an output field, using falcosidekick's naming. Doesn't overwrite existing
/// labels.
pub(super) fn add_label(options: &mut Value, field: &str) {
    let name = field
        .replace(['[', ']'], "")
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if options["labels"][&name].is_null() && is_valid_label(&name) {
        let template = format!("{{{{ output_fields[{}] }}}}", Value::from(field));
        insert(options, "labels", &name, template);
    }
}

/// Returns whether `name` is a valid Prometheus label name.
pub(super) fn is_valid_label(name: &str) -> bool {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word && name.starts_with(|first: char| !first.is_ascii_digit())
}
