//! Path-based access to the parsed input file.

use serde_json::Value;

/// A part of the imported file: a mapping, a list or a single setting.
#[derive(Debug, Clone)]
pub(super) struct Section<'a> {
    /// The whole file.
    pub(super) root: &'a Value,
    pub(super) value: &'a Value,
    /// The location in the file, such as `falco.plugins[json].init_config`. Empty for the root.
    pub(super) path: String,
}

impl<'a> Section<'a> {
    pub(super) fn root(root: &'a Value) -> Self {
        Self {
            root,
            value: root,
            path: String::new(),
        }
    }

    /// Looks up a dotted path, ignoring case. Returns `None` if the value is missing or empty.
    pub(super) fn get(&self, path: &str) -> Option<Self> {
        let mut value = self.value;
        for name in path.split('.') {
            let entries = value.as_object()?;
            (_, value) = entries
                .iter()
                .find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        }
        (!is_empty(value)).then(|| self.child(self.full_path(path), value))
    }

    /// Like [`Self::get`], but returns the value as a string.
    pub(super) fn get_text(&self, path: &str) -> Option<String> {
        Some(self.get(path)?.text())
    }

    /// Returns the full path of a setting in this section.
    pub(super) fn full_path(&self, name: &str) -> String {
        if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        }
    }

    /// Returns the values of a mapping, or the mappings in a list.
    pub(super) fn children(&self) -> Vec<Self> {
        if let Some(entries) = self.value.as_object() {
            return entries
                .iter()
                .map(|(key, value)| self.child(self.full_path(key), value))
                .collect();
        }

        let items = self.value.as_array().into_iter().flatten();
        let mut children = Vec::new();
        for (index, item) in items.enumerate().filter(|(_, item)| item.is_object()) {
            let name = item["name"]
                .as_str()
                .map_or_else(|| index.to_string(), str::to_owned);
            children.push(self.child(format!("{}[{name}]", self.path), item));
        }
        children
    }

    fn child(&self, path: String, value: &'a Value) -> Self {
        Self {
            root: self.root,
            value,
            path,
        }
    }

    pub(super) fn text(&self) -> String {
        text(self.value)
    }

    /// Returns the items in a list or comma-separated string.
    pub(super) fn list(&self) -> Vec<String> {
        if let Some(items) = self.value.as_array() {
            return items.iter().map(text).collect();
        }
        self.text()
            .split(',')
            .map(|item| item.trim().to_owned())
            .filter(|item| !item.is_empty())
            .collect()
    }

    /// Returns the key-value pairs in a mapping or a string such as `a:b,c:d`.
    pub(super) fn entries(&self) -> Vec<(String, String)> {
        if let Some(entries) = self.value.as_object() {
            return entries
                .iter()
                .map(|(key, value)| (key.clone(), text(value)))
                .collect();
        }
        let items = self.list().into_iter();
        items
            .filter_map(|item| {
                item.split_once(':')
                    .map(|(key, value)| (key.trim().into(), value.trim().into()))
            })
            .collect()
    }
}

/// Formats a value as an unquoted string. List items are joined with commas.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        // A mapping counts as empty if all of its values are empty, as in
        // `slack: {webhookurl: ""}`.
        Value::Object(entries) => entries.values().all(is_empty),
        Value::Bool(_) | Value::Number(_) => false,
    }
}
