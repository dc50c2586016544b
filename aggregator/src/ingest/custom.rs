//! Fields and tags that are added to each alert, such as the name of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_notify::AlertTemplate;

/// What is added to each alert. The fields correspond to the options `customfields`,
/// `templatedfields`, `customtags` and `bracketreplacer` of falcosidekick.
#[derive(Debug, Clone, Default)]
pub struct CustomData {
    /// Names and values of fields.
    pub fields: Vec<(Text, Text)>,
    /// Fields whose values are rendered from the alert. A template can use all of `fields`, and the
    /// templated fields before it.
    pub templated_fields: Vec<(Text, Arc<AlertTemplate>)>,
    pub tags: Vec<Text>,
    /// The text that replaces `[` in names of fields, while `]` is removed. With `_`, the name
    /// `proc.aname[2]` becomes `proc.aname_2`.
    pub bracket_replacer: Option<String>,
}

impl CustomData {
    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty()
            && self.templated_fields.is_empty()
            && self.tags.is_empty()
            && self.bracket_replacer.is_none()
    }

    /// Returns why a templated field could not be added to an alert. Each warning is returned once.
    pub(crate) fn take_warning(&self) -> Option<String> {
        self.templated_fields
            .iter()
            .find_map(|(_, template)| template.take_warning())
    }

    /// Adds the fields and tags to the alert, and replaces fields of the same name. The fields and
    /// tags of the alert stay sorted.
    pub(super) fn add_to(&self, alert: &mut Alert) {
        for (name, value) in &self.fields {
            set(alert, name, value.clone());
        }
        for (name, template) in &self.templated_fields {
            if let Some(value) = template.render(name, alert) {
                set(alert, name, value.into());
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

fn set(alert: &mut Alert, name: &Text, value: Text) {
    let value = FieldValue::Text(value);
    match alert.fields.binary_search_by(|(known, _)| known.cmp(name)) {
        Ok(index) => alert.fields[index].1 = value,
        Err(index) => alert.fields.insert(index, (name.clone(), value)),
    }
}
