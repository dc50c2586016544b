//! Decodes YAML values in rule files, using Falco's error messages.

use std::time::Duration;

use tiercel_config::{TimeSpan, closest};

use super::list::Items;
use crate::rule::report::Code;
use tiercel_config::yaml::{Node, NodeValue};

/// An error or warning about an item in a rule file, such as a rule, macro or list.
#[derive(Debug, Clone)]
pub(crate) struct ItemError {
    pub(crate) code: Code,
    pub(crate) offset: usize,
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    /// The name of the enclosing exception, if any. Empty for an unnamed exception.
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

    fn malformed(node: &Node, message: impl Into<String>) -> Self {
        Self::new(Code::YamlValidate, node, message)
    }
}

pub(crate) fn required<'a>(item: &'a Node, key: &str) -> Result<&'a Node, ItemError> {
    match item.get(key) {
        None => Err(ItemError::malformed(
            item,
            format!("Item has no mapping for key '{key}'"),
        )),
        Some(Node {
            value: NodeValue::Null,
            ..
        }) => Err(ItemError::malformed(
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

pub(crate) fn decode_scalar(node: &Node) -> Result<&str, ItemError> {
    node.scalar()
        .ok_or_else(|| ItemError::malformed(node, "Value is not a scalar value"))
}

/// Decodes and trims a scalar, which must not be empty.
pub(crate) fn decode_string(node: &Node) -> Result<&str, ItemError> {
    let text = decode_scalar(node)?.trim();
    if text.is_empty() {
        Err(ItemError::malformed(node, "Value must be non-empty"))
    } else {
        Ok(text)
    }
}

pub(crate) fn decode_sequence(node: &Node) -> Result<&[Node], ItemError> {
    node.sequence()
        .ok_or_else(|| ItemError::malformed(node, "Value is not a sequence"))
}

pub(crate) fn decode_strings(node: &Node) -> Result<Vec<String>, ItemError> {
    Ok(decode_list_items(node)?.iter().map(str::to_owned).collect())
}

pub(crate) fn decode_list_items(node: &Node) -> Result<Items, ItemError> {
    let mut items = Items::default();
    for item in decode_sequence(node)? {
        items.push(
            item.scalar()
                .ok_or_else(|| ItemError::malformed(item, "sequence value is not scalar"))?,
        );
    }
    Ok(items)
}

/// Decodes a YAML 1.1 boolean.
pub(crate) fn decode_bool(node: &Node) -> Result<bool, ItemError> {
    match decode_scalar(node)?.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Ok(true),
        "false" | "no" | "off" | "n" => Ok(false),
        _ => Err(ItemError::malformed(node, "Can't decode YAML scalar value")),
    }
}

pub(crate) fn decode_u64(node: &Node) -> Result<u64, ItemError> {
    decode_scalar(node)?
        .parse()
        .map_err(|_| ItemError::malformed(node, "Can't decode YAML scalar value"))
}

pub(crate) fn decode_duration(node: &Node) -> Result<Duration, ItemError> {
    TimeSpan::try_from(decode_string(node)?.to_owned())
        .map(|span| span.0)
        .map_err(|error| ItemError::malformed(node, error.to_string()))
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
