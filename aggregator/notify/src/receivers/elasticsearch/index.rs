//! Where alerts are stored, and the template for it.

use jiff::Timestamp;
use jiff::fmt::strtime;
use serde_json::{Value, json};
use tiercel_http_client::OptionError;

/// Characters that names of indices must not contain.
const FORBIDDEN: &str = "\\/*?\"<>| ,#:";

/// Longer values are stored, but cannot be searched. Lucene accepts 32,766 bytes for a term, and
/// Elasticsearch counts UTF-16 units, each of which takes up to three bytes.
const INDEXED_CHARS_MAX: u32 = 8191;

/// An index or data stream.
#[derive(Debug)]
pub(super) struct Index {
    /// The name, as a format for `strftime`.
    name: String,
    is_data_stream: bool,
}

impl Index {
    pub(super) fn dated(name: &str) -> Result<Self, OptionError> {
        let example = strtime::format(name, Timestamp::UNIX_EPOCH);
        let checked = example
            .map_err(|error| error.to_string())
            .and_then(|example| check(&example));
        checked.map_err(|reason| OptionError {
            key: "index",
            reason,
        })?;
        Ok(Self {
            name: name.to_owned(),
            is_data_stream: false,
        })
    }

    pub(super) fn data_stream(name: &str) -> Result<Self, OptionError> {
        check(name).map_err(|reason| OptionError {
            key: "data_stream",
            reason,
        })?;
        Ok(Self {
            name: name.replace('%', "%%"),
            is_data_stream: true,
        })
    }

    /// Returns the name of the index for an alert.
    pub(super) fn name(&self, time: Timestamp) -> String {
        strtime::format(&self.name, time)
            .expect("the format was checked when the receiver was built")
    }

    pub(super) fn template_name(&self) -> String {
        format!(
            "tiercel-{}",
            self.prefix().trim_end_matches(['-', '.', '_'])
        )
    }

    /// Returns the part of the name before the date.
    fn prefix(&self) -> &str {
        self.name.split('%').next().unwrap_or_default()
    }

    /// Returns a pattern that matches the index of every date.
    pub(super) fn pattern(&self) -> String {
        if self.name.contains('%') {
            format!("{}*", self.prefix())
        } else {
            self.name.clone()
        }
    }

    /// Whether `index` is one of the indices that we write to. `falco-audit-2026.01.31` is not,
    /// although it matches the pattern `falco-*`.
    pub(super) fn has(&self, index: &str) -> bool {
        let date = index.strip_prefix(self.prefix());
        !self.name.contains('%')
            || date.is_some_and(|date| date.starts_with(|next: char| next.is_ascii_digit()))
    }

    /// Whether our template could take indices away from an existing template with this pattern.
    /// Two templates of Tiercel can coexist, because the one with the longer prefix wins.
    pub(super) fn competes_with(&self, template: &str, pattern: &str) -> bool {
        let start = pattern.split('*').next().unwrap_or_default();
        let is_wider =
            self.prefix().starts_with(start) && (pattern.contains('*') || pattern == self.name);
        let is_narrower = self.name.contains('%') && start.starts_with(self.prefix());
        is_wider || (is_narrower && !template.starts_with("tiercel-"))
    }

    /// Returns the index template. `object_type` is the mapping type of `output_fields`, and must
    /// index every field as a keyword. A normal object would fail for two reasons: dots in field
    /// names would create nested objects, and the type of a field can differ between rules.
    pub(super) fn template(&self, object_type: &str) -> Value {
        let mut output_fields = json!({"type": object_type});

        // `flattened` is the type of Elasticsearch. `ignore_above` keeps longer values out of the
        // index.
        if object_type == "flattened" {
            output_fields["ignore_above"] = json!(INDEXED_CHARS_MAX);
        }
        let keyword = json!({"type": "keyword", "ignore_above": INDEXED_CHARS_MAX});

        let mut template = json!({
            "index_patterns": [self.pattern()],
            // A longer prefix wins among our own templates. The number stays low, so that an
            // operator can override the template.
            "priority": self.prefix().len(),
            "template": {"mappings": {
                "date_detection": false,
                "dynamic_templates": [{"texts": {"match_mapping_type": "string", "mapping": keyword}}],
                "properties": {
                    "@timestamp": {"type": "date"},
                    "time": {"type": "date"},
                    "output": {"type": "text"},
                    "output_fields": output_fields,
                },
            }},
        });

        if self.is_data_stream {
            template["data_stream"] = json!({});
        }
        template
    }
}

fn check(name: &str) -> Result<(), String> {
    let is_valid = !name.is_empty()
        && name.len() <= 255
        && !name.starts_with(['-', '_', '+', '.'])
        && !name
            .chars()
            .any(|letter| letter.is_uppercase() || FORBIDDEN.contains(letter));
    is_valid.then_some(()).ok_or_else(|| {
        format!("`{name}` is not a valid name of an index: use lower case letters, `-` and `.`")
    })
}
