//! Texts that are composed of parts of several files, with the original position of each character.

use std::sync::Arc;

use tiercel_config::yaml::offset_in;

use crate::rule::report::{Position, floor_boundary, snippet};
use tiercel_config::yaml::Node;

/// A loaded file.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) text: String,
    /// The index of the file among all loaded files.
    pub(crate) number: usize,
    /// Start of each line. Counting lines for each of thousands of rules would take most of the
    /// loading time.
    lines: Vec<usize>,
}

impl File {
    pub(crate) fn new(name: &str, text: &str, number: usize) -> Self {
        let lines = std::iter::once(0)
            .chain(text.match_indices('\n').map(|(at, _)| at + 1))
            .collect();
        Self {
            name: name.to_owned(),
            text: text.to_owned(),
            number,
            lines,
        }
    }

    pub(crate) fn position(&self, offset: usize) -> Position {
        let end = floor_boundary(&self.text, offset);
        let line = self.lines.partition_point(|start| *start <= end);
        let column = self.text[self.lines[line - 1]..end].chars().count() + 1;
        Position {
            file: self.name.clone(),
            line,
            column,
            offset,
        }
    }

    /// Returns the line at an offset with a caret below it.
    pub(crate) fn snippet(&self, offset: usize) -> String {
        snippet(&self.text, offset)
    }
}

/// The item of a file that is being decoded, with its kind and name for error messages.
pub(crate) struct Subject<'a> {
    pub(crate) file: &'a Arc<File>,
    pub(crate) node: &'a Node,
    pub(super) kind: &'static str,
    pub(super) name: String,
}

impl<'a> Subject<'a> {
    /// Creates a subject whose name is the value of `name_key`, or empty without that key.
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

    /// Returns another text at the same position.
    pub(crate) fn with_value(self, value: &str) -> Self {
        Self {
            value: value.into(),
            ..self
        }
    }

    /// Returns the text.
    pub(crate) fn value(&self) -> &str {
        &self.value
    }

    pub(crate) fn position(&self) -> Position {
        self.file.position(self.offset)
    }

    /// Converts an offset in the value to an offset in the file.
    fn file_offset(&self, value_offset: usize) -> usize {
        let written = self
            .file
            .text
            .get(self.offset..self.offset + self.length)
            .unwrap_or_default();
        self.offset + offset_in(written, &self.value, value_offset)
    }
}

/// A text that is composed of scalars.
#[derive(Debug, Clone, Default)]
pub(crate) struct SourceText {
    text: String,
    pieces: Vec<Piece>,
}

/// The origin of the part of a [`SourceText`] that starts at `start` and ends at the next piece.
#[derive(Debug, Clone)]
struct Piece {
    start: usize,
    scalar: Scalar,
    /// The offset in the scalar's value that corresponds to `start`.
    value_offset: usize,
    /// Whether every character of the piece maps to the same position, because the piece is not
    /// written there in the file. For example, the items of a list map to the name that they
    /// replace.
    fixed: bool,
    /// Whether the piece is translated from Sigma. Its words are then never names of lists.
    is_generated: bool,
}

impl SourceText {
    /// Creates a text from the value of a scalar without surrounding white space.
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
                fixed: false,
                is_generated: false,
            }],
        }
    }

    /// Creates a translated text with the position of `scalar`.
    pub(crate) fn generated(text: &str, scalar: &Scalar) -> Self {
        let piece = Piece {
            start: 0,
            scalar: scalar.clone(),
            value_offset: 0,
            fixed: true,
            is_generated: true,
        };
        Self {
            text: text.to_owned(),
            pieces: vec![piece],
        }
    }

    pub(crate) fn is_generated_at(&self, offset: usize) -> bool {
        self.piece(offset).is_generated
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Appends a text after a space.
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

    /// Appends a text with the position of `scalar`.
    pub(crate) fn push(&mut self, text: &str, scalar: &Scalar) {
        self.pieces.push(Piece {
            start: self.text.len(),
            scalar: scalar.clone(),
            value_offset: 0,
            fixed: true,
            is_generated: false,
        });
        self.text.push_str(text);
    }

    /// Adds parentheses around the text.
    pub(crate) fn parenthesise(&mut self) {
        self.text = format!("({})", self.text);
        self.pieces.iter_mut().for_each(|piece| piece.start += 1);
    }

    /// Replaces the ranges, which must be sorted and must not overlap.
    pub(crate) fn replace(&self, ranges: &[std::ops::Range<usize>], by: &str) -> Self {
        let mut result = Self::default();
        let mut from = 0;
        for range in ranges {
            result.copy(self, from..range.start);
            let piece = self.piece(range.start);
            let value_offset = piece.value_offset_at(range.start);
            result.pieces.push(Piece {
                start: result.text.len(),
                value_offset,
                fixed: true,
                ..piece.clone()
            });
            result.text.push_str(by);
            from = range.end;
        }
        result.copy(self, from..self.text.len());
        result
    }

    /// Returns the file and the offset in it for an offset in the text.
    pub(crate) fn place(&self, offset: usize) -> (Arc<File>, usize) {
        let piece = self.piece(offset);
        (
            piece.scalar.file.clone(),
            piece.scalar.file_offset(piece.value_offset_at(offset)),
        )
    }

    /// Appends a range of another text, together with the origins of that range. An origin is the
    /// place in a rule file where a part of the text was written, for error messages.
    fn copy(&mut self, other: &Self, range: std::ops::Range<usize>) {
        if range.is_empty() {
            return;
        }

        // Each piece records the origin of a part of the text. The pieces that overlap the range
        // are cut to it, and moved to where the range will be in this text.
        let shift = |start: usize| self.text.len() + start.max(range.start) - range.start;

        // The range begins in the last piece that starts at or before it.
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
        self.text.push_str(&other.text[range]);
    }

    /// Returns the piece that contains an offset of the text.
    fn piece(&self, offset: usize) -> &Piece {
        let index = self
            .pieces
            .partition_point(|piece| piece.start <= offset)
            .saturating_sub(1);
        &self.pieces[index]
    }
}

impl Piece {
    fn value_offset_at(&self, offset: usize) -> usize {
        if self.fixed {
            self.value_offset
        } else {
            self.value_offset + offset.saturating_sub(self.start)
        }
    }
}
