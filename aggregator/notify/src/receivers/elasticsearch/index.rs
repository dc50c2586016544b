//! Index names and the index template.

use jiff::Timestamp;
use jiff::fmt::strtime;
use serde_json::{Value, json};
use tiercel_http_client::OptionError;

const FORBIDDEN_NAME_CHARS: &str = "\\/*?\"<>| ,#:";

/// Maximum length of an indexed value. Longer values are stored but not searchable. Lucene limits
/// terms to 32,766 bytes, and Elasticsearch measures length in UTF-16 code units, each of which
/// takes up to three bytes in UTF-8.
const INDEXED_CHARS_MAX: u32 = 8191;

/// An index or data stream.
#[derive(Debug)]
pub(super) struct Index {
    /// A `strftime` format string.
    name_format: String,
    is_data_stream: bool,
}

impl Index {
    pub(super) fn dated(name: &str) -> Result<Self, OptionError> {
        let example = strtime::format(name, Timestamp::UNIX_EPOCH);
        let result = example
            .map_err(|error| error.to_string())
            .and_then(|example| validate_name(&example));
        result.map_err(|reason| OptionError {
            key: "index",
            reason,
        })?;
        Ok(Self {
            name_format: name.to_owned(),
            is_data_stream: false,
        })
    }

    pub(super) fn data_stream(name: &str) -> Result<Self, OptionError> {
        validate_name(name).map_err(|reason| OptionError {
            key: "data_stream",
            reason,
        })?;
        Ok(Self {
            name_format: name.replace('%', "%%"),
            is_data_stream: true,
        })
    }

    /// Returns the index name for an alert with this timestamp.
    pub(super) fn name(&self, time: Timestamp) -> String {
        strtime::format(&self.name_format, time)
            .expect("format was validated when the receiver was built")
    }

    pub(super) fn template_name(&self) -> String {
        format!(
            "tiercel-{}",
            self.prefix().trim_end_matches(['-', '.', '_'])
        )
    }

    /// Returns the part of the name before the date.
    fn prefix(&self) -> &str {
        self.name_format.split('%').next().unwrap_or_default()
    }

    /// Returns a wildcard pattern that matches the indices for all dates.
    pub(super) fn pattern(&self) -> String {
        if self.name_format.contains('%') {
            format!("{}*", self.prefix())
        } else {
            self.name_format.clone()
        }
    }

    /// Given an `index` that matches [`Self::pattern`], returns whether this receiver writes to it.
    /// For example, `falco-audit-2026.01.31` matches `falco-*` but isn't ours.
    pub(super) fn owns(&self, index: &str) -> bool {
        let date = index.strip_prefix(self.prefix());
        !self.name_format.contains('%')
            || date.is_some_and(|date| date.starts_with(|next: char| next.is_ascii_digit()))
    }

    /// Returns whether our template could shadow an existing template with this name and index
    /// pattern. A Tiercel template with a narrower pattern isn't a conflict, because its longer
    /// prefix gives it a higher priority.
    pub(super) fn conflicts_with(&self, template_name: &str, pattern: &str) -> bool {
        let pattern_prefix = pattern.split('*').next().unwrap_or_default();
        let is_wider = self.prefix().starts_with(pattern_prefix)
            && (pattern.contains('*') || pattern == self.name_format);
        let is_narrower =
            self.name_format.contains('%') && pattern_prefix.starts_with(self.prefix());
        is_wider || (is_narrower && !template_name.starts_with("tiercel-"))
    }

    /// Returns the index template. `object_type` is the mapping type of `output_fields`, and must
    /// index every field as a keyword. A normal object would fail for two reasons: dots in field
    /// names would create nested objects, and the type of a field can differ between rules.
    pub(super) fn template(&self, object_type: &str) -> Value {
        let mut output_fields = json!({"type": object_type});

        // Elasticsearch's `flattened` type uses `ignore_above` to skip indexing long values.
        if object_type == "flattened" {
            output_fields["ignore_above"] = json!(INDEXED_CHARS_MAX);
        }
        let keyword = json!({"type": "keyword", "ignore_above": INDEXED_CHARS_MAX});

        let mut template = json!({
            "index_patterns": [self.pattern()],
            // Among our own templates, the longer prefix wins. Keep the priority low so that
            // operators can override the template.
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

fn validate_name(name: &str) -> Result<(), String> {
    let is_valid = !name.is_empty()
        && name.len() <= 255
        && !name.starts_with(['-', '_', '+', '.'])
        && !name
            .chars()
            .any(|c| c.is_uppercase() || FORBIDDEN_NAME_CHARS.contains(c));
    is_valid
        .then_some(())
        .ok_or_else(|| format!("invalid index name `{name}`: use lowercase letters, `-` and `.`"))
}
