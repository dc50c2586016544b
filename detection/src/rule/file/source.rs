//! Tracks source positions in rule files, including for strings assembled from multiple files.

use std::sync::Arc;

use tiercel_alert::{split_at_boundary, truncate};
use tiercel_config::yaml::offset_in_source;

use crate::rule::report::{Position, snippet};
use tiercel_config::yaml::Node;

/// A loaded file.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) text: String,
    /// The file's position in the load order.
    pub(crate) index: usize,
    /// The byte offset of each line. Without this index, computing line numbers for thousands of
    /// rules would dominate load time.
    line_starts: Vec<usize>,
}

impl File {
    pub(crate) fn new(name: &str, text: &str, index: usize) -> Self {
        let line_starts = std::iter::once(0)
            .chain(text.match_indices('\n').map(|(newline, _)| newline + 1))
            .collect();
        Self {
            name: name.to_owned(),
            text: text.to_owned(),
            index,
            line_starts,
        }
    }

    pub(crate) fn position(&self, offset: usize) -> Position {
        let before = truncate(&self.text, offset);
        let line = self
            .line_starts
            .partition_point(|start| *start <= before.len());
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        Position {
            file: self.name.clone(),
            line,
            column,
            offset,
        }
    }

    /// Returns the line containing `offset`, with a caret under that position.
    pub(crate) fn snippet(&self, offset: usize) -> String {
        snippet(&self.text, offset)
    }
}

/// The item being decoded, such as a rule or macro, with its file, kind and name for error
/// messages.
pub(crate) struct ItemContext<'a> {
    pub(crate) file: &'a Arc<File>,
    pub(crate) node: &'a Node,
    pub(super) kind: &'static str,
    pub(super) name: String,
}

impl<'a> ItemContext<'a> {
    /// Takes the item's name from the value of `name_key`. The name is empty if the key is missing.
    pub(super) fn new(
        file: &'a Arc<File>,
        node: &'a Node,
        kind: &'static str,
        name_key: Option<&str>,
    ) -> Self {
        let name = name_key.and_then(|key| node.get(key)?.scalar());
        Self {
            file,
            node,
            kind,
            name: name.unwrap_or_default().to_owned(),
        }
    }

    pub(super) fn sigma(file: &'a Arc<File>, node: &'a Node) -> Self {
        Self::new(file, node, "rule", Some("title"))
    }
}

/// A YAML scalar in a file.
#[derive(Debug, Clone)]
pub(crate) struct Scalar {
    pub(crate) file: Arc<File>,
    offset: usize,
    length: usize,
    value: Arc<str>,
}

impl Scalar {
    pub(crate) fn new(file: &Arc<File>, node: &Node) -> Self {
        let value = node.scalar().unwrap_or_default().into();
        Self {
            file: file.clone(),
            offset: node.offset,
            length: node.length,
            value,
        }
    }

    /// Replaces the value, keeping the position.
    pub(crate) fn with_value(self, value: &str) -> Self {
        Self {
            value: value.into(),
            ..self
        }
    }

    pub(crate) fn value(&self) -> &str {
        &self.value
    }

    pub(crate) fn position(&self) -> Position {
        self.file.position(self.offset)
    }

    /// Converts an offset in the value to an offset in the file.
    fn file_offset(&self, value_offset: usize) -> usize {
        let raw = self
            .file
            .text
            .get(self.offset..self.offset + self.length)
            .unwrap_or_default();
        self.offset + offset_in_source(raw, &self.value, value_offset)
    }
}

/// A string assembled from YAML scalars, along with the source position of each piece.
#[derive(Debug, Clone, Default)]
pub(crate) struct SourceText {
    text: String,
    pieces: Vec<Piece>,
}

/// One piece of a [`SourceText`], which extends from `start` to the next piece.
#[derive(Debug, Clone)]
struct Piece {
    start: usize,
    scalar: Scalar,
    /// The offset in the scalar's value that corresponds to `start`.
    value_offset: usize,
    /// Whether the whole piece maps to a single position because it doesn't appear verbatim in the
    /// file. For example, substituted list items map to the list name they replace.
    has_fixed_position: bool,
    /// Whether the piece was generated from a Sigma rule, which exempts it from list substitution.
    is_generated: bool,
}

impl SourceText {
    /// Creates a `SourceText` from a scalar's trimmed value.
    pub(crate) fn new(scalar: Scalar) -> Self {
        let value = scalar.value.clone();
        let text = value.trim().to_owned();
        let value_offset = value.len() - value.trim_start().len();
        Self {
            text,
            pieces: vec![Piece {
                start: 0,
                scalar,
                value_offset,
                has_fixed_position: false,
                is_generated: false,
            }],
        }
    }

    /// Wraps text generated from a Sigma rule, attributing it to `scalar`.
    pub(crate) fn generated(text: &str, scalar: &Scalar) -> Self {
        let piece = Piece {
            start: 0,
            scalar: scalar.clone(),
            value_offset: 0,
            has_fixed_position: true,
            is_generated: true,
        };
        Self {
            text: text.to_owned(),
            pieces: vec![piece],
        }
    }

    pub(crate) fn is_generated_at(&self, offset: usize) -> bool {
        self.piece_at(offset).is_generated
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Appends `other`, separated by a space.
    pub(crate) fn append(&mut self, other: &Self) {
        self.text.push(' ');
        let shift = self.text.len();
        self.text.push_str(&other.text);
        self.pieces.extend(other.pieces.iter().map(|piece| Piece {
            start: piece.start + shift,
            ..piece.clone()
        }));
    }

    pub(crate) fn append_alternative(&mut self, other: &Self) {
        self.text.push_str(" or");
        self.append(other);
    }

    /// Appends `text`, attributing it to `scalar`.
    pub(crate) fn push(&mut self, text: &str, scalar: &Scalar) {
        self.pieces.push(Piece {
            start: self.text.len(),
            scalar: scalar.clone(),
            value_offset: 0,
            has_fixed_position: true,
            is_generated: false,
        });
        self.text.push_str(text);
    }

    pub(crate) fn parenthesize(&mut self) {
        self.text = format!("({})", self.text);
        self.pieces.iter_mut().for_each(|piece| piece.start += 1);
    }

    /// Replaces the ranges, which must be sorted and must not overlap.
    pub(crate) fn replace(&self, ranges: &[std::ops::Range<usize>], replacement: &str) -> Self {
        let mut result = Self::default();
        let mut from = 0;
        for range in ranges {
            result.append_range(self, from..range.start);
            let piece = self.piece_at(range.start);
            let value_offset = piece.value_offset_at(range.start);
            result.pieces.push(Piece {
                start: result.text.len(),
                value_offset,
                has_fixed_position: true,
                ..piece.clone()
            });
            result.text.push_str(replacement);
            from = range.end;
        }
        result.append_range(self, from..self.text.len());
        result
    }

    /// Maps an offset in the text to a file and an offset in that file.
    pub(crate) fn locate(&self, offset: usize) -> (Arc<File>, usize) {
        let piece = self.piece_at(offset);
        (
            piece.scalar.file.clone(),
            piece.scalar.file_offset(piece.value_offset_at(offset)),
        )
    }

    /// Appends a range of `other`, preserving its source positions.
    fn append_range(&mut self, other: &Self, range: std::ops::Range<usize>) {
        if range.is_empty() {
            return;
        }

        // Clip the overlapping pieces to the range and shift them to their new position.
        let shift = |start: usize| self.text.len() + start.max(range.start) - range.start;

        // The first overlapping piece is the last one that starts at or before the range.
        let first = other
            .pieces
            .partition_point(|piece| piece.start <= range.start)
            .saturating_sub(1);
        let copied: Vec<Piece> = other.pieces[first..]
            .iter()
            .take_while(|piece| piece.start < range.end)
            .map(|piece| {
                let value_offset = piece.value_offset_at(piece.start.max(range.start));
                Piece {
                    start: shift(piece.start),
                    value_offset,
                    ..piece.clone()
                }
            })
            .collect();

        self.pieces.extend(copied);
        let (_, text) = split_at_boundary(truncate(&other.text, range.end), range.start);
        self.text.push_str(text);
    }

    fn piece_at(&self, offset: usize) -> &Piece {
        let index = self
            .pieces
            .partition_point(|piece| piece.start <= offset)
            .saturating_sub(1);
        &self.pieces[index]
    }
}

impl Piece {
    fn value_offset_at(&self, offset: usize) -> usize {
        if self.has_fixed_position {
            self.value_offset
        } else {
            self.value_offset + offset.saturating_sub(self.start)
        }
    }
}
