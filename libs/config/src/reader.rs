//! A serde deserializer for YAML nodes.
//!
//! Serde stops at the first error, so [`Document::read`](crate::Document::read) reports the error,
//! hides the offending key and retries. Hidden keys are skipped or read as empty values, which lets
//! serde reach the next error.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Expected, IgnoredAny, IntoDeserializer as _,
    MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};

use crate::closest;
use crate::yaml::{Node, NodeValue};

/// The struct name that serde passes when deserializing a [`Located`].
const LOCATED_STRUCT_NAME: &str = "Located";

/// A value and the key it came from, for reporting validation errors after deserialization.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Located<T> {
    pub value: T,
    /// The full key path, such as `receivers[0].name`.
    pub(crate) key: String,
}

impl<T> Located<T> {
    /// Returns the full key path, such as `receivers[0].name`.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the location of a child key, for error reporting.
    pub fn child(&self, name: &str) -> Located<IgnoredAny> {
        Located {
            value: IgnoredAny,
            key: join_key(&self.key, name),
        }
    }
}

impl<T: JsonSchema> JsonSchema for Located<T> {
    fn inline_schema() -> bool {
        T::inline_schema()
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

/// A deserialization error.
#[derive(Debug)]
pub(crate) struct ReadError {
    /// The offending key, or `None` until the value's reader fills it in.
    pub(crate) key: Option<String>,
    /// Whether the error is in the key itself rather than its value.
    pub(crate) is_key_error: bool,
    /// Whether the target type rejected the empty value that was substituted for an invalid one.
    /// The error is suppressed in that case, because the invalid value has already been reported.
    pub(crate) is_cascading: bool,
    missing_key: Option<&'static str>,
    unknown_key: Option<String>,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

/// The serde deserializer for one node.
#[derive(Debug, Clone)]
pub(crate) struct Reader<'a> {
    /// The node. `None` reads as an empty value of any type.
    pub(crate) node: Option<&'a Node>,
    pub(crate) key: String,
    /// The keys to skip or read as empty values.
    pub(crate) hidden_keys: &'a BTreeSet<String>,
}

/// A mapping entry or list item.
#[derive(Debug)]
pub(crate) struct Child<'a> {
    pub(crate) key: String,
    /// The key node of a mapping entry, or the list item itself.
    pub(crate) name: &'a Node,
    pub(crate) value: &'a Node,
}

/// Returns the direct children of `node`, which is located at `key`.
pub(crate) fn children<'a>(node: &'a Node, key: &str) -> Vec<Child<'a>> {
    match &node.value {
        NodeValue::Null | NodeValue::Scalar(_) => Vec::new(),
        NodeValue::Sequence(items) => {
            let items = items.iter().enumerate();
            items
                .map(|(index, item)| Child {
                    key: format!("{key}[{index}]"),
                    name: item,
                    value: item,
                })
                .collect()
        }
        NodeValue::Mapping(entries) => {
            let entry = |(name, value): &'a (Node, Node)| Child {
                key: join_key(key, scalar_or_empty(name)),
                name,
                value,
            };
            entries.iter().map(entry).collect()
        }
    }
}

impl Node {
    /// Converts the node to JSON. Scalars that look like integers or booleans become JSON numbers
    /// or booleans.
    pub fn to_json(&self) -> serde_json::Value {
        read(self).unwrap_or_default()
    }
}

/// Deserializes a standalone node.
pub(crate) fn read<T: DeserializeOwned>(node: &Node) -> Result<T, ReadError> {
    Reader {
        node: Some(node),
        key: String::new(),
        hidden_keys: &BTreeSet::new(),
    }
    .read(PhantomData)
}

pub(crate) fn join_key(key: &str, name: &str) -> String {
    if key.is_empty() {
        name.to_owned()
    } else {
        format!("{key}.{name}")
    }
}

pub(crate) fn scalar_or_empty(node: &Node) -> &str {
    node.scalar().unwrap_or_default()
}

impl<'a> Reader<'a> {
    /// Deserializes the node, attaching a key to any error that doesn't have one yet.
    pub(crate) fn read<S: DeserializeSeed<'a>>(self, seed: S) -> Result<S::Value, ReadError> {
        let key = self.key.clone();
        let is_empty = self.node.is_none();
        seed.deserialize(self).map_err(|error| match error.key {
            Some(_) => error,
            None if is_empty => ReadError {
                is_cascading: true,
                missing_key: None,
                ..error
            },
            None => match (error.missing_key, &error.unknown_key) {
                (Some(name), _) => {
                    ReadError::new(format!("missing key `{}`", join_key(&key, name)))
                        .at(join_key(&key, name))
                }
                (None, Some(name)) => {
                    let key = join_key(&key, name);
                    error.at(key)
                }
                (None, None) => error.at(key),
            },
        })
    }

    /// Returns a reader for a child value.
    fn child(&self, node: Option<&'a Node>, key: String) -> Self {
        Self {
            node,
            key,
            hidden_keys: self.hidden_keys,
        }
    }

    fn visible_children(&self) -> Vec<Child<'a>> {
        let mut visible = self
            .node
            .map(|node| children(node, &self.key))
            .unwrap_or_default();
        visible.retain(|child| !self.hidden_keys.contains(&child.key));
        visible
    }

    /// Returns a mapping's entries. `fields` lists the target struct's fields, if any.
    fn mapping(&self, fields: &'static [&'static str]) -> Result<Children<'a>, ReadError> {
        if let Some(node) = self.node
            && matches!(node.value, NodeValue::Scalar(_) | NodeValue::Sequence(_))
        {
            return Err(mismatch("a mapping", node));
        }

        let mut readers: Vec<(&'a str, Self)> = Vec::new();
        for child in self.visible_children() {
            let name = scalar_or_empty(child.name);
            if readers.iter().any(|(other, _)| *other == name) {
                let error = ReadError {
                    is_key_error: true,
                    ..ReadError::new(format!("duplicate key `{name}`"))
                };
                return Err(error.at(child.key));
            }
            readers.push((name, self.child(Some(child.value), child.key)));
        }

        // Supply an empty value (`None`) for each hidden field, and for all fields if the mapping
        // itself is `None`. Otherwise serde would report those fields as missing.
        for name in fields {
            let key = join_key(&self.key, name);
            if self.node.is_none() || self.hidden_keys.contains(&key) {
                readers.push((name, self.child(None, key)));
            }
        }

        Ok(Children {
            rest: readers.into_iter(),
            value: None,
        })
    }

    /// Returns a list's items. A scalar is treated as a one-item list.
    fn sequence(&self) -> Result<Children<'a>, ReadError> {
        let items = match self.node {
            Some(node) if matches!(node.value, NodeValue::Mapping(_)) => {
                return Err(mismatch("a list", node));
            }
            Some(node) if node.scalar().is_some() => vec![("", self.clone())],
            Some(_) | None => self
                .visible_children()
                .into_iter()
                .map(|item| ("", self.child(Some(item.value), item.key)))
                .collect(),
        };

        Ok(Children {
            rest: items.into_iter(),
            value: None,
        })
    }
}

macro_rules! parse_scalars {
    ($($method:ident $visit:ident $type:ty: $expected:literal,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
            let Some(node) = self.node else { return visitor.$visit(<$type>::default()) };
            let value = node.scalar().and_then(|text| text.parse().ok());
            visitor.$visit(value.ok_or_else(|| mismatch($expected, node))?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'de> {
    type Error = ReadError;

    parse_scalars! {
        deserialize_bool visit_bool bool: "true or false",
        deserialize_i8 visit_i8 i8: "an integer from -128 to 127",
        deserialize_i16 visit_i16 i16: "an integer from -32768 to 32767",
        deserialize_i32 visit_i32 i32: "an integer",
        deserialize_i64 visit_i64 i64: "an integer",
        deserialize_u8 visit_u8 u8: "an integer from 0 to 255",
        deserialize_u16 visit_u16 u16: "an integer from 0 to 65535",
        deserialize_u32 visit_u32 u32: "an integer from 0 to 4294967295",
        deserialize_u64 visit_u64 u64: "a non-negative integer",
        deserialize_f32 visit_f32 f32: "a number",
        deserialize_f64 visit_f64 f64: "a number",
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.node.map(|node| &node.value) {
            None | Some(NodeValue::Null) => visitor.visit_unit(),
            Some(NodeValue::Sequence(_)) => self.deserialize_seq(visitor),
            Some(NodeValue::Mapping(_)) => self.deserialize_map(visitor),
            Some(NodeValue::Scalar(text)) => match (text.parse::<bool>(), text.parse::<i64>()) {
                (Ok(value), _) => visitor.visit_bool(value),
                // Convert only canonical integers, so that `010` remains a string.
                (_, Ok(number)) if number.to_string() == *text => visitor.visit_i64(number),
                _ => visitor.visit_str(text),
            },
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.node {
            None => visitor.visit_str(""),
            Some(node) => {
                visitor.visit_str(node.scalar().ok_or_else(|| mismatch("a string", node))?)
            }
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.node {
            None
            | Some(Node {
                value: NodeValue::Null,
                ..
            }) => visitor.visit_none(),
            Some(_) => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_seq(self.sequence()?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_map(self.mapping(&[])?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        if name == LOCATED_STRUCT_NAME {
            return visitor.visit_seq(LocatedFields {
                key: self.key.clone(),
                value: Some(self),
            });
        }
        visitor.visit_map(self.mapping(fields)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        let text = match self.node {
            None => variants.first().copied().unwrap_or_default(),
            Some(node) => node
                .scalar()
                .ok_or_else(|| mismatch(&one_of(variants), node))?,
        };
        visitor.visit_enum(text.into_deserializer())
    }

    forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

/// Yields mapping entries or list items to serde. List items have an empty name.
#[derive(Debug)]
struct Children<'a> {
    rest: std::vec::IntoIter<(&'a str, Reader<'a>)>,
    value: Option<Reader<'a>>,
}

impl<'de> SeqAccess<'de> for Children<'de> {
    type Error = ReadError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ReadError> {
        self.rest
            .next()
            .map(|(_, reader)| reader.read(seed))
            .transpose()
    }
}

impl<'de> MapAccess<'de> for Children<'de> {
    type Error = ReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ReadError> {
        let Some((name, reader)) = self.rest.next() else {
            return Ok(None);
        };
        let key = reader.key.clone();
        self.value = Some(reader);
        let name = seed.deserialize(name.into_deserializer());
        name.map(Some).map_err(|error: ReadError| error.at(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ReadError> {
        self.value
            .take()
            .expect("serde requests the key before the value")
            .read(seed)
    }
}

/// The fields of a [`Located`]: first the value, then the key.
#[derive(Debug)]
struct LocatedFields<'a> {
    value: Option<Reader<'a>>,
    key: String,
}

impl<'de> SeqAccess<'de> for LocatedFields<'de> {
    type Error = ReadError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ReadError> {
        match self.value.take() {
            Some(reader) => reader.read(seed).map(Some),
            None => seed
                .deserialize(self.key.as_str().into_deserializer())
                .map(Some),
        }
    }
}

fn mismatch(expected: &str, node: &Node) -> ReadError {
    let found = match &node.value {
        NodeValue::Null => "nothing",
        // Don't include the value. It may be a secret, such as the URL in `slack: URL`, and errors
        // are visible to all users.
        NodeValue::Scalar(_) if expected == "a mapping" => "a string",
        NodeValue::Scalar(text) => &format!("`{text}`"),
        NodeValue::Sequence(_) => "a list",
        NodeValue::Mapping(_) => "a mapping",
    };
    ReadError::new(format!("expected {expected}, found {found}"))
}

fn one_of(names: &[&str]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} or {last}", others.join(", ")),
        None => "nothing".to_owned(),
    }
}

impl ReadError {
    pub(crate) fn new(message: String) -> Self {
        Self {
            key: None,
            is_key_error: false,
            is_cascading: false,
            missing_key: None,
            unknown_key: None,
            message,
            help: None,
        }
    }

    pub(crate) fn at(self, key: String) -> Self {
        Self {
            key: Some(key),
            ..self
        }
    }

    pub(crate) fn unknown(kind: &str, name: &str, known: &[&str]) -> Self {
        let similar = closest(name, known).map(|similar| format!("did you mean `{similar}`?"));
        let expected = || (!known.is_empty()).then(|| format!("expected {}", one_of(known)));
        Self {
            help: similar.or_else(expected),
            ..Self::new(format!("unknown {kind} `{name}`"))
        }
    }

    pub(crate) fn unknown_key(name: &str, known: &[&str]) -> Self {
        Self {
            is_key_error: true,
            ..Self::unknown("key", name, known)
        }
    }
}

impl std::error::Error for ReadError {}

impl Display for ReadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl serde::de::Error for ReadError {
    fn custom<T: Display>(message: T) -> Self {
        let message = message.to_string();
        // With `#[serde(flatten)]`, serde reports unknown keys only as a custom error message.
        match message
            .strip_prefix("unknown field `")
            .and_then(|rest| rest.strip_suffix('`'))
        {
            Some(name) => Self {
                is_key_error: true,
                unknown_key: Some(name.to_owned()),
                ..Self::new(format!("unknown key `{name}`"))
            },
            None => Self::new(message),
        }
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(format!("expected {expected}, found {found}"))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let help = closest(variant, expected).map(|name| format!("did you mean `{name}`?"));
        Self {
            help,
            ..Self::new(format!("expected {}, found `{variant}`", one_of(expected)))
        }
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::unknown_key(field, expected)
    }

    fn missing_field(field: &'static str) -> Self {
        Self {
            missing_key: Some(field),
            ..Self::new(format!("missing key `{field}`"))
        }
    }
}
