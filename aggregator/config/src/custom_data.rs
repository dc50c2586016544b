//! Custom fields and tags that are added to every alert, such as the region.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_notify::AlertTemplate;

/// Data to add to every alert. Equivalent to falcosidekick's `customfields`, `templatedfields`,
/// `customtags` and `bracketreplacer` options.
#[derive(Debug, Clone, Default)]
pub struct CustomData {
    /// Static fields, as name-value pairs.
    pub fields: Vec<(Text, Text)>,
    /// Fields whose values are rendered from the alert. A template can refer to `fields` and to
    /// earlier templated fields.
    pub templated_fields: Vec<(Text, Arc<AlertTemplate>)>,
    pub tags: Vec<Text>,
    /// Replaces `[` in field names; `]` is removed. For example, `_` turns `proc.aname[2]` into
    /// `proc.aname_2`.
    pub bracket_replacer: Option<String>,
}

impl CustomData {
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
            && self.templated_fields.is_empty()
            && self.tags.is_empty()
            && self.bracket_replacer.is_none()
    }

    /// Takes the next warning about a templated field that failed to render.
    pub fn take_warning(&self) -> Option<String> {
        self.templated_fields
            .iter()
            .find_map(|(_, template)| template.take_warning())
    }

    /// Adds the fields and tags to `alert`, overwriting fields with the same name. Keeps both lists
    /// sorted.
    pub fn add_to(&self, alert: &mut Alert) {
        for (name, value) in &self.fields {
            set_field(alert, name, value.clone());
        }
        for (name, template) in &self.templated_fields {
            if let Some(value) = template.render(name, alert) {
                set_field(alert, name, value.into());
            }
        }

        if let Some(replacer) = &self.bracket_replacer {
            for (name, _) in &mut alert.fields {
                if name.contains('[') {
                    *name = name.replace('[', replacer).replace(']', "").into();
                }
            }
            alert
                .fields
                .sort_by(|(left, _), (right, _)| left.cmp(right));
        }

        let tags: BTreeSet<&Text> = alert.tags.iter().chain(&self.tags).collect();
        alert.tags = tags.into_iter().cloned().collect();
    }
}

fn set_field(alert: &mut Alert, name: &Text, value: Text) {
    let value = FieldValue::Text(value);
    match alert.fields.binary_search_by(|(key, _)| key.cmp(name)) {
        Ok(index) => alert.fields[index].1 = value,
        Err(index) => alert.fields.insert(index, (name.clone(), value)),
    }
}
