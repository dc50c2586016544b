//! Helpers for building the converted configuration. Options are addressed by dotted paths.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};
use tiercel_rest::SHARED_CONFIG_KEYS;

use super::secrets::write_private;
use crate::output::yaml;

/// Sets an option, creating parent mappings as needed.
pub(super) fn set(target: &mut Value, option: &str, value: Value) {
    let mut current = target;
    for name in option.split('.') {
        if !current.is_object() {
            *current = json!({});
        }
        current = &mut current[name];
    }
    *current = value;
}

/// Adds an entry to the mapping at `option`. Dots in `key` are literal.
pub(super) fn insert(target: &mut Value, option: &str, key: &str, value: String) {
    let mut entries = target
        .pointer(&pointer(option))
        .cloned()
        .unwrap_or_default();
    entries[key] = value.into();
    set(target, option, entries);
}

/// Merges `other` into `target`. Mappings are merged recursively, and all other values are
/// replaced.
pub(super) fn merge(target: &mut Value, other: Value) {
    match (target, other) {
        (Value::Object(target), Value::Object(other)) => {
            for (key, value) in other {
                merge(target.entry(key).or_insert(Value::Null), value);
            }
        }
        (target, other) => *target = other,
    }
}

/// Removes a key from a mapping, preserving order.
pub(super) fn remove(mapping: &mut Value, key: &str) {
    if let Some(entries) = mapping.as_object_mut() {
        entries.shift_remove(key);
    }
}

/// Returns whether an option or its `_file` variant is set.
pub(super) fn has(target: &Value, option: &str) -> bool {
    let name = option.trim_end_matches("_file");
    [name.to_owned(), format!("{name}_file")]
        .iter()
        .any(|option| target.pointer(&pointer(option)).is_some())
}

/// Converts `a.b` to the JSON pointer `/a/b`.
pub(super) fn pointer(option: &str) -> String {
    format!("/{}", option.replace('.', "/"))
}

/// Returns a receiver that discards its notifications.
pub(super) fn discard_receiver(name: &str) -> Value {
    json!({"name": name, "mode": "notify", "file": {"path": "/dev/null"}})
}

/// Removes and returns the aggregator options that belong in the shared configuration.
pub(super) fn take_shared(config: &mut Value) -> Value {
    let sections = config
        .as_object_mut()
        .map(std::mem::take)
        .unwrap_or_default();
    let (shared, local): (Map<_, _>, Map<_, _>) = sections
        .into_iter()
        .partition(|(key, _)| SHARED_CONFIG_KEYS.contains(&key.as_str()));

    *config = local.into();
    shared.into()
}

/// Writes `shared.yaml` and an `aggregator.yaml` that refers to it. Returns the latter's path.
pub(super) fn write_aggregator_files(
    mut config: Value,
    directory: &Path,
) -> anyhow::Result<PathBuf> {
    let shared_file = directory.join("shared.yaml");
    write_private(&shared_file, &yaml(&take_shared(&mut config))?)?;

    let file = directory.join("aggregator.yaml");
    set(
        &mut config,
        "cluster.config_file",
        shared_file.to_string_lossy().into(),
    );
    write_private(&file, &yaml(&config)?)?;
    Ok(file)
}
