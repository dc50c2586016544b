//! YAML as a tree in which every node has its position and every scalar keeps its text.
//!
//! The type of a scalar depends on what the reader expects: `010` is the text "010" in a list of a
//! Falco rules file, and 10 where a number is expected. The parser resolves types itself, so the
//! text of a scalar that it has read as a number or a truth value is taken from the file again.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Budget, DuplicateKeyPolicy, Options, Spanned};

pub use crate::scalar::offset_in;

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
    /// Nothing, `~` or `null`.
    Null,
    /// The text of any other scalar.
    Scalar(String),
    /// A list.
    Sequence(Vec<Node>),
    /// Keys with values, in the order of the file.
    Mapping(Vec<(Node, Node)>),
}

/// Why a text is not YAML.
#[derive(Debug)]
pub struct SyntaxError {
    /// Byte offset in the text.
    pub offset: usize,
    /// What is wrong, with line and column.
    pub message: String,
}

impl SyntaxError {
    /// The message without line and column.
    pub(crate) fn reason(&self) -> &str {
        self.message.split(" at line ").next().unwrap_or_default()
    }
}

/// Parses all documents of a text. Empty documents are left out, duplicate keys are an error.
pub fn parse(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let mut text = Cow::Borrowed(text);
    for _ in 0..ATTACHED_COMMENTS_MAX {
        match parse_with(&text, DuplicateKeyPolicy::Error) {
            Err(error) if is_attached_comment(&text, error.offset) => {
                blank_comment(text.to_mut(), error.offset);
            }
            result => return result,
        }
    }
    parse_with(&text, DuplicateKeyPolicy::Error)
}

/// Limit for the comments of one text that [`blank_comment`] repairs. Each costs another parse.
const ATTACHED_COMMENTS_MAX: usize = 64;

/// Returns whether a comment begins at this offset, directly after a bracket or a quote. YAML demands
/// white space between them, but yaml-cpp, the parser of Falco, does not.
fn is_attached_comment(text: &str, offset: usize) -> bool {
    let (before, rest) = text.split_at_checked(offset).unwrap_or_default();
    rest.starts_with('#') && before.ends_with([']', '}', '"', '\''])
}

/// Replaces the comment at this offset by as many spaces, so that all positions stay the same.
fn blank_comment(text: &mut String, offset: usize) {
    let length = text[offset..].find(['\r', '\n']);
    let length = length.unwrap_or(text.len() - offset);
    text.replace_range(offset..offset + length, &" ".repeat(length));
}

/// Parses all YAML documents of a text into nodes that know their position.
pub(crate) fn parse_with(
    text: &str,
    duplicate_keys: DuplicateKeyPolicy,
) -> Result<Vec<Node>, SyntaxError> {
    let options: Options =
        serde_saphyr::options! { duplicate_keys: duplicate_keys, budget: Some(budget(text)) };
    let documents: Vec<Placed> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
            // Errors of the scanner have an offset in characters, but none in bytes.
            let characters = error
                .location()
                .map_or(0, |location| usize_or_zero(Some(location.span().offset())));
            let offset = text
                .char_indices()
                .nth(characters)
                .map_or(text.len(), |(offset, _)| offset);
            SyntaxError {
                offset,
                message: error.without_snippet().to_string(),
            }
        })?;

    Ok(documents
        .into_iter()
        .map(|document| node(document, text))
        .collect())
}

/// Returns the limits of the parser, in proportion to the length of the text. They must stop
/// aliases that expand to a huge document, but must allow long lists.
fn budget(text: &str) -> Budget {
    let mut budget = Budget::default();
    budget.max_nodes += text.len();
    budget.max_events += text.len();
    budget.max_total_scalar_bytes += text.len();
    budget
}

impl Node {
    /// Returns a node that has no position in a file.
    pub(crate) fn unplaced(value: NodeValue) -> Self {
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

    /// The entries of a mapping, none for other nodes.
    pub fn entries(&self) -> &[(Self, Self)] {
        match &self.value {
            NodeValue::Mapping(entries) => entries,
            NodeValue::Null | NodeValue::Scalar(_) | NodeValue::Sequence(_) => &[],
        }
    }

    /// The text of a scalar.
    pub fn scalar(&self) -> Option<&str> {
        match &self.value {
            NodeValue::Scalar(text) => Some(text),
            NodeValue::Null | NodeValue::Sequence(_) | NodeValue::Mapping(_) => None,
        }
    }

    /// The items of a sequence.
    pub fn sequence(&self) -> Option<&[Self]> {
        match &self.value {
            NodeValue::Sequence(items) => Some(items),
            NodeValue::Null | NodeValue::Scalar(_) | NodeValue::Mapping(_) => None,
        }
    }
}

/// A node as the parser hands it over.
enum Parsed {
    Null,
    Text(String),
    /// A number or truth value, whose text is in the file.
    Typed,
    Sequence(Vec<Placed>),
    Mapping(Vec<(Placed, Placed)>),
}

/// A parsed node with its position. It has the size of a [`Node`], which is much smaller than
/// [`Spanned`].
struct Placed {
    offset: usize,
    length: usize,
    parsed: Parsed,
}

impl<'de> Deserialize<'de> for Placed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Parsed>::deserialize(deserializer)?;
        let span = spanned.defined.span();
        Ok(Self {
            offset: usize_or_zero(span.byte_offset()),
            length: usize_or_zero(span.byte_len()),
            parsed: spanned.value,
        })
    }
}

/// Converts a parsed node. `text` is the whole file. The parser does not keep the spelling of
/// numbers and booleans, so these are copied from `text`.
fn node(placed: Placed, text: &str) -> Node {
    let Placed {
        offset,
        length,
        parsed,
    } = placed;
    let value = match parsed {
        Parsed::Null => NodeValue::Null,
        Parsed::Text(scalar) => NodeValue::Scalar(scalar),
        Parsed::Typed => NodeValue::Scalar(
            text.get(offset..offset + length)
                .unwrap_or_default()
                .trim()
                .to_owned(),
        ),
        Parsed::Sequence(items) => {
            NodeValue::Sequence(items.into_iter().map(|item| node(item, text)).collect())
        }
        Parsed::Mapping(entries) => NodeValue::Mapping(
            entries
                .into_iter()
                .map(|(key, value)| (node(key, text), node(value, text)))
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

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ParsedVisitor)
    }
}

struct ParsedVisitor;

impl<'de> Visitor<'de> for ParsedVisitor {
    type Value = Parsed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any YAML value")
    }

    fn visit_unit<E>(self) -> Result<Parsed, E> {
        Ok(Parsed::Null)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Parsed, E> {
        Ok(Parsed::Typed)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Parsed, E> {
        Ok(Parsed::Typed)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Parsed, E> {
        Ok(Parsed::Typed)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Parsed, E> {
        Ok(Parsed::Typed)
    }

    fn visit_str<E>(self, text: &str) -> Result<Parsed, E> {
        Ok(Parsed::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Parsed, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
        }
        Ok(Parsed::Sequence(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Parsed, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = mapping.next_entry()? {
            entries.push(entry);
        }
        Ok(Parsed::Mapping(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_keep_their_text_and_nodes_their_place() {
        let text = "- list: numbers\n  items: [010, 0x10, yes, \"1e3\", ~, &a 1.50, /a b, *a]\n- macro: >\n    folded\n    text\n";
        let documents = parse(text).unwrap();
        let items = documents[0].sequence().unwrap();
        let list = items[0].get("items").unwrap().sequence().unwrap();
        let texts: Vec<_> = list
            .iter()
            .map(|item| item.scalar().unwrap_or("null"))
            .collect();
        assert_eq!(
            texts,
            ["010", "0x10", "yes", "1e3", "null", "1.50", "/a b", "1.50"]
        );
        assert_eq!(
            &text[list[6].offset..list[6].offset + list[6].length],
            "/a b"
        );
        assert_eq!(
            items[1].get("macro").unwrap().scalar(),
            Some("folded text\n")
        );
    }

    #[test]
    fn comment_may_follow_a_bracket_or_a_quote_directly() {
        let text = "a: [x]# größer\nb: 'y'#\nc: z]#kept\n";
        let document = &parse(text).unwrap()[0];

        let value = document.get("c").unwrap();
        assert_eq!(value.scalar(), Some("z]#kept"));
        assert_eq!(Some(value.offset), text.find("z]"));
    }

    #[test]
    fn several_documents_are_read_and_errors_have_a_place() {
        assert_eq!(parse("- a\n---\n---\n- b\n").unwrap().len(), 2);
        let text = "- a: [1, 2\n- b: 3\n";
        let error = parse(text).unwrap_err();
        assert_eq!(
            (&text[error.offset..], error.message.is_empty()),
            (": 3\n", false)
        );
        assert!(parse("a: 1\na: 2\n").is_err());
    }
}
