//! Decodes values of rule file items, with Falco's error messages.

use std::time::Duration;

use tiercel_config::{TimeSpan, closest};

use super::list::Items;
use crate::rule::report::Code;
use tiercel_config::yaml::{Node, NodeValue};

/// An error in an item, with its position.
#[derive(Debug, Clone)]
pub(crate) struct ItemError {
    pub(crate) code: Code,
    pub(crate) offset: usize,
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    /// Name of the exception that contains the error; empty if it has no name.
    pub(crate) exception: Option<String>,
}

impl ItemError {
    pub(crate) fn new(code: Code, node: &Node, message: impl Into<String>) -> Self {
        Self {
            code,
            offset: node.offset,
            message: message.into(),
            hint: None,
            exception: None,
        }
    }

    pub(crate) fn invalid(node: &Node, message: impl Into<String>, hint: &str) -> Self {
        Self {
            hint: Some(hint.to_owned()),
            ..Self::new(Code::Validate, node, message)
        }
    }

    fn structure(node: &Node, message: impl Into<String>) -> Self {
        Self::new(Code::YamlValidate, node, message)
    }
}

pub(crate) fn required<'a>(item: &'a Node, key: &str) -> Result<&'a Node, ItemError> {
    match item.get(key) {
        None => Err(ItemError::structure(
            item,
            format!("Item has no mapping for key '{key}'"),
        )),
        Some(Node {
            value: NodeValue::Null,
            ..
        }) => Err(ItemError::structure(
            item,
            format!("Mapping for key '{key}' is empty"),
        )),
        Some(value) => Ok(value),
    }
}

/// Returns the value of an optional key; `None` if it is missing or empty.
pub(crate) fn optional<'a>(item: &'a Node, key: &str) -> Option<&'a Node> {
    item.get(key)
        .filter(|value| !matches!(value.value, NodeValue::Null))
}

/// Returns the text of a scalar.
pub(crate) fn scalar_of(node: &Node) -> Result<&str, ItemError> {
    node.scalar()
        .ok_or_else(|| ItemError::structure(node, "Value is not a scalar value"))
}

/// Returns the text of a scalar that must not be empty.
pub(crate) fn text_of(node: &Node) -> Result<&str, ItemError> {
    let text = scalar_of(node)?.trim();
    if text.is_empty() {
        Err(ItemError::structure(node, "Value must be non-empty"))
    } else {
        Ok(text)
    }
}

pub(crate) fn sequence_of(node: &Node) -> Result<&[Node], ItemError> {
    node.sequence()
        .ok_or_else(|| ItemError::structure(node, "Value is not a sequence"))
}

/// Returns the texts of a sequence of scalars.
pub(crate) fn texts_of(node: &Node) -> Result<Vec<String>, ItemError> {
    Ok(items_of(node)?.iter().map(str::to_owned).collect())
}

/// Returns the items of a list.
pub(crate) fn items_of(node: &Node) -> Result<Items, ItemError> {
    let mut items = Items::default();
    for item in sequence_of(node)? {
        items.push(
            item.scalar()
                .ok_or_else(|| ItemError::structure(item, "sequence value is not scalar"))?,
        );
    }
    Ok(items)
}

/// Parses a boolean as in YAML 1.1.
pub(crate) fn truth_of(node: &Node) -> Result<bool, ItemError> {
    match scalar_of(node)?.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Ok(true),
        "false" | "no" | "off" | "n" => Ok(false),
        _ => Err(ItemError::structure(node, "Can't decode YAML scalar value")),
    }
}

/// Parses a non-negative number.
pub(crate) fn number_of(node: &Node) -> Result<u64, ItemError> {
    scalar_of(node)?
        .parse()
        .map_err(|_| ItemError::structure(node, "Can't decode YAML scalar value"))
}

pub(crate) fn duration_of(node: &Node) -> Result<Duration, ItemError> {
    TimeSpan::try_from(text_of(node)?.to_owned())
        .map(|span| span.0)
        .map_err(|error| ItemError::structure(node, error.to_string()))
}

/// Returns warnings about unknown keys.
pub(crate) fn unknown_keys(item: &Node, known: &[&str]) -> Vec<ItemError> {
    let unknown = item
        .entries()
        .iter()
        .filter_map(|(key, _)| Some((key, key.scalar()?)));
    let unknown = unknown.filter(|(_, name)| !known.contains(name));
    unknown
        .map(|(key, name)| ItemError {
            hint: closest(name, known).map(|known| format!("did you mean '{known}'?")),
            ..ItemError::new(
                Code::UnknownKey,
                key,
                format!("Unknown key '{name}'. Key will be ignored."),
            )
        })
        .collect()
}
