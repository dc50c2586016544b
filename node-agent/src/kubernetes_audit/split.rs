//! Splits a stream of lines into JSON documents.

use super::parse::BODY_BYTES_MAX;

/// Buffers lines until all brackets are closed, so that a pretty-printed JSON document stays in one
/// piece.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    text: Vec<u8>,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Splitter {
    /// Adds a line. Returns the buffered document if this line completes it.
    pub(super) fn push(&mut self, line: &[u8]) -> Option<Vec<u8>> {
        self.text.extend_from_slice(line);
        line.iter().for_each(|byte| self.scan(*byte));

        // The size limit bounds memory use if the brackets are never closed.
        let is_closed = self.depth == 0 && !self.in_string;
        if is_closed || self.text.len() > BODY_BYTES_MAX {
            self.finish()
        } else {
            None
        }
    }

    /// Returns the remaining text, complete or not.
    pub(super) fn finish(&mut self) -> Option<Vec<u8>> {
        let Self { text, .. } = std::mem::take(self);
        Some(text).filter(|text| !text.trim_ascii().is_empty())
    }

    fn scan(&mut self, byte: u8) {
        match (self.in_string, self.escaped, byte) {
            (true, true, _) => self.escaped = false,
            (true, false, b'\\') => self.escaped = true,
            (_, _, b'"') => self.in_string = !self.in_string,
            (false, _, b'{' | b'[') => self.depth += 1,
            (false, _, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}
