//! A YAML tree that preserves node positions and the original text of scalars.
//!
//! A scalar's type depends on what the reader expects: `010` is the string "010" in a Falco list,
//! but 10 where a number is expected. The parser resolves types eagerly, so the text of numbers and
//! booleans is recovered from the source.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Budget, DuplicateKeyPolicy, Options, Spanned};

pub use crate::scalar::offset_in_source;

/// A node of a YAML document.
#[derive(Debug, Clone)]
pub struct Node {
    /// Byte offset in the file.
    pub offset: usize,
    /// Length in the file, in bytes.
    pub length: usize,
    /// The content of the node.
    pub value: NodeValue,
}

/// The content of a node.
#[derive(Debug, Clone)]
pub enum NodeValue {
    /// An empty value, `~` or `null`.
    Null,
    /// The text of any other scalar.
    Scalar(String),
    /// A list.
    Sequence(Vec<Node>),
    /// Key-value pairs, in file order.
    Mapping(Vec<(Node, Node)>),
}

/// A YAML syntax error.
#[derive(Debug)]
pub struct SyntaxError {
    /// Byte offset in the text.
    pub offset: usize,
    /// The error message, including the line and column.
    pub message: String,
}

impl SyntaxError {
    /// Returns the message without the line and column.
    pub(crate) fn reason(&self) -> &str {
        self.message.split(" at line ").next().unwrap_or_default()
    }
}

/// Parses all documents in `text`. Skips empty documents and rejects duplicate keys.
pub fn parse(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let mut text = Cow::Borrowed(text);
    for _ in 0..ATTACHED_COMMENTS_MAX {
        let result = parse_with(&text, DuplicateKeyPolicy::Error);
        let error = result.as_ref().err();
        match error.and_then(|error| blank_attached_comment(&text, error.offset)) {
            Some(blanked) => text = blanked.into(),
            None => return result,
        }
    }
    parse_with(&text, DuplicateKeyPolicy::Error)
}

/// The maximum number of attached comments (see [`blank_attached_comment`]) that [`parse`]
/// tolerates in a file. The file has to be parsed again for each one.
const ATTACHED_COMMENTS_MAX: usize = 64;

/// If a comment starts at `offset`, immediately after a bracket or quote, overwrites it with spaces
/// to preserve all offsets. YAML requires whitespace there, but Falco's parser, yaml-cpp, doesn't.
fn blank_attached_comment(text: &str, offset: usize) -> Option<String> {
    let (before, rest) = text.split_at_checked(offset)?;
    let is_attached = rest.starts_with('#') && before.ends_with([']', '}', '"', '\'']);
    let after = rest.trim_start_matches(|character| !matches!(character, '\r' | '\n'));
    is_attached.then(|| [before, &" ".repeat(rest.len() - after.len()), after].concat())
}

/// Parses all documents in `text` with the given duplicate key policy.
pub(crate) fn parse_with(
    text: &str,
    duplicate_keys: DuplicateKeyPolicy,
) -> Result<Vec<Node>, SyntaxError> {
    let options: Options =
        serde_saphyr::options! { duplicate_keys: duplicate_keys, budget: Some(budget(text)) };
    let documents: Vec<RawNode> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
            // Scanner errors have a character offset but no byte offset.
            let char_offset = error
                .location()
                .map_or(0, |location| usize_or_zero(Some(location.span().offset())));
            let offset = text
                .char_indices()
                .nth(char_offset)
                .map_or(text.len(), |(offset, _)| offset);
            SyntaxError {
                offset,
                message: error.without_snippet().to_string(),
            }
        })?;

    Ok(documents
        .into_iter()
        .map(|document| convert_node(document, text))
        .collect())
}

/// Returns parser limits that scale with the input size, to block alias bombs while still allowing
/// long lists.
fn budget(text: &str) -> Budget {
    let mut budget = Budget::default();
    budget.max_nodes += text.len();
    budget.max_events += text.len();
    budget.max_total_scalar_bytes += text.len();
    budget
}

impl Node {
    /// Returns a node that has no position in a file.
    pub(crate) fn synthetic(value: NodeValue) -> Self {
        Self {
            offset: 0,
            length: 0,
            value,
        }
    }

    /// Returns the value of a key, if this node is a mapping with that key.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entries()
            .iter()
            .find(|(name, _)| name.scalar() == Some(key))
            .map(|(_, value)| value)
    }

    /// Returns the entries of a mapping, or an empty slice for any other node.
    pub fn entries(&self) -> &[(Self, Self)] {
        match &self.value {
            NodeValue::Mapping(entries) => entries,
            NodeValue::Null | NodeValue::Scalar(_) | NodeValue::Sequence(_) => &[],
        }
    }

    /// Returns the text, if this node is a scalar.
    pub fn scalar(&self) -> Option<&str> {
        match &self.value {
            NodeValue::Scalar(text) => Some(text),
            NodeValue::Null | NodeValue::Sequence(_) | NodeValue::Mapping(_) => None,
        }
    }

    /// Returns the items, if this node is a sequence.
    pub fn sequence(&self) -> Option<&[Self]> {
        match &self.value {
            NodeValue::Sequence(items) => Some(items),
            NodeValue::Null | NodeValue::Scalar(_) | NodeValue::Mapping(_) => None,
        }
    }
}

/// A value as produced by the parser.
enum RawValue {
    Null,
    Text(String),
    /// The original text must be recovered from the source.
    NumberOrBool,
    Sequence(Vec<RawNode>),
    Mapping(Vec<(RawNode, RawNode)>),
}

/// A raw value and its position. This is the same size as a [`Node`] and much smaller than
/// [`Spanned`].
struct RawNode {
    offset: usize,
    length: usize,
    parsed: RawValue,
}

impl<'de> Deserialize<'de> for RawNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<RawValue>::deserialize(deserializer)?;
        let span = spanned.defined.span();
        Ok(Self {
            offset: usize_or_zero(span.byte_offset()),
            length: usize_or_zero(span.byte_len()),
            parsed: spanned.value,
        })
    }
}

/// Converts a raw node. The parser discards the original spelling of numbers and booleans, so it is
/// recovered from `text`, which is the entire file.
fn convert_node(raw: RawNode, text: &str) -> Node {
    let RawNode {
        offset,
        length,
        parsed,
    } = raw;
    let value = match parsed {
        RawValue::Null => NodeValue::Null,
        RawValue::Text(scalar) => NodeValue::Scalar(scalar),
        RawValue::NumberOrBool => NodeValue::Scalar(
            text.get(offset..offset + length)
                .unwrap_or_default()
                .trim()
                .to_owned(),
        ),
        RawValue::Sequence(items) => NodeValue::Sequence(
            items
                .into_iter()
                .map(|item| convert_node(item, text))
                .collect(),
        ),
        RawValue::Mapping(entries) => NodeValue::Mapping(
            entries
                .into_iter()
                .map(|(key, value)| (convert_node(key, text), convert_node(value, text)))
                .collect(),
        ),
    };
    Node {
        offset,
        length,
        value,
    }
}

fn usize_or_zero(number: Option<u64>) -> usize {
    number
        .and_then(|number| usize::try_from(number).ok())
        .unwrap_or(0)
}

impl<'de> Deserialize<'de> for RawValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawValueVisitor)
    }
}

struct RawValueVisitor;

impl<'de> Visitor<'de> for RawValueVisitor {
    type Value = RawValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any YAML value")
    }

    fn visit_unit<E>(self) -> Result<RawValue, E> {
        Ok(RawValue::Null)
    }

    fn visit_bool<E>(self, _: bool) -> Result<RawValue, E> {
        Ok(RawValue::NumberOrBool)
    }

    fn visit_i64<E>(self, _: i64) -> Result<RawValue, E> {
        Ok(RawValue::NumberOrBool)
    }

    fn visit_u64<E>(self, _: u64) -> Result<RawValue, E> {
        Ok(RawValue::NumberOrBool)
    }

    fn visit_f64<E>(self, _: f64) -> Result<RawValue, E> {
        Ok(RawValue::NumberOrBool)
    }

    fn visit_str<E>(self, text: &str) -> Result<RawValue, E> {
        Ok(RawValue::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<RawValue, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
        }
        Ok(RawValue::Sequence(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<RawValue, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = mapping.next_entry()? {
            entries.push(entry);
        }
        Ok(RawValue::Mapping(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preserves_scalar_text_and_positions() {
        let text = "- list: numbers\n  items: [010, 0x10, yes, \"1e3\", ~, &a 1.50, /a b, *a]\n- macro: >\n    folded\n    text\n";
        let documents = parse(text).unwrap();
        let items = documents[0].sequence().unwrap();
        let list = items[0].get("items").unwrap().sequence().unwrap();
        let scalars: Vec<_> = list
            .iter()
            .map(|item| item.scalar().unwrap_or("null"))
            .collect();
        assert_eq!(
            scalars,
            ["010", "0x10", "yes", "1e3", "null", "1.50", "/a b", "1.50"]
        );
        assert_eq!(
            text.get(list[6].offset..list[6].offset + list[6].length),
            Some("/a b")
        );
        assert_eq!(
            items[1].get("macro").unwrap().scalar(),
            Some("folded text\n")
        );
    }

    #[test]
    fn allows_comment_directly_after_bracket_or_quote() {
        let text = "a: [x]# größer\nb: 'y'#\nc: z]#kept\n";
        let document = &parse(text).unwrap()[0];

        let value = document.get("c").unwrap();
        assert_eq!(value.scalar(), Some("z]#kept"));
        assert_eq!(Some(value.offset), text.find("z]"));
    }

    #[test]
    fn parses_multiple_documents_and_locates_errors() {
        assert_eq!(parse("- a\n---\n---\n- b\n").unwrap().len(), 2);
        let text = "- a: [1, 2\n- b: 3\n";
        let error = parse(text).unwrap_err();
        assert_eq!(
            (text.get(error.offset..).unwrap(), error.message.is_empty()),
            (": 3\n", false)
        );
        assert!(parse("a: 1\na: 2\n").is_err());
    }
}
