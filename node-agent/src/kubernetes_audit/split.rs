//! Splits a stream of lines into JSON texts.

use super::parse::BODY_BYTES_MAX;

/// Collects lines into JSON texts. A text ends with the first line in which all brackets are
/// closed, so that JSON that is formatted over several lines stays together.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    text: Vec<u8>,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Splitter {
    /// Adds a line. Returns the collected JSON text if this line closes its last bracket.
    pub(super) fn push(&mut self, line: &[u8]) -> Option<Vec<u8>> {
        self.text.extend_from_slice(line);
        line.iter().for_each(|byte| self.scan(*byte));

        // The size limit bounds the memory if brackets are never closed.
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
