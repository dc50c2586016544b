//! Builds the converted configuration. Dots separate the levels in the name of an option.

use serde_json::{Value, json};

/// Sets an option, and creates the mappings above it.
pub(super) fn set(target: &mut Value, option: &str, value: Value) {
    let mut place = target;
    for name in option.split('.') {
        if !place.is_object() {
            *place = json!({});
        }
        place = &mut place[name];
    }
    *place = value;
}

/// Adds an entry to an option that is a mapping. Dots in `key` are a part of the key.
pub(super) fn insert(target: &mut Value, option: &str, key: &str, value: String) {
    let mut entries = target
        .pointer(&pointer(option))
        .cloned()
        .unwrap_or_default();
    entries[key] = value.into();
    set(target, option, entries);
}

/// Merges `other` into `target`. Mappings get the keys of both; all other values are replaced.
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

/// Removes a key from a mapping, and keeps the order of the other keys.
pub(super) fn remove(mapping: &mut Value, key: &str) {
    if let Some(entries) = mapping.as_object_mut() {
        entries.shift_remove(key);
    }
}

/// Returns whether an option is set, directly or as a file.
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
pub(super) fn discard(name: &str) -> Value {
    json!({"name": name, "mode": "notify", "file": {"path": "/dev/null"}})
}
