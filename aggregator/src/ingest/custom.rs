//! Fields and tags that are added to each alert, such as the name of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{Alert, FieldValue, Text};
use tiercel_notify::AlertTemplate;

/// As `customfields`, `customtags`, `templatedfields` and `bracketreplacer` of falcosidekick.
#[derive(Debug, Clone, Default)]
pub struct CustomData {
    /// Names and values of fields.
    pub fields: Vec<(Text, Text)>,
    /// Fields whose values are made from the alert, which has all `fields` and the earlier ones of these.
    pub templated_fields: Vec<(Text, Arc<AlertTemplate>)>,
    pub tags: Vec<Text>,
    /// Replaces `[` in names of fields, and `]` is removed: `_` makes `proc.aname_2` of `proc.aname[2]`.
    pub bracket_replacer: Option<String>,
}

impl CustomData {
    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty()
            && self.templated_fields.is_empty()
            && self.tags.is_empty()
            && self.bracket_replacer.is_none()
    }

    /// Returns, once, why an alert lacks a templated field.
    pub(crate) fn take_warning(&self) -> Option<String> {
        self.templated_fields
            .iter()
            .find_map(|(_, template)| template.take_warning())
    }

    /// Replaces fields of the same name. Fields and tags stay sorted.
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
            for (name, _) in alert
                .fields
                .iter_mut()
                .filter(|(name, _)| name.contains('['))
            {
                *name = name.replace('[', replacer).replace(']', "").into();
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
