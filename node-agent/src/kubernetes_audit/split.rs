//! Splits a stream of lines into JSON documents.

use std::io::{self, BufRead};

use serde::de::IgnoredAny;

use super::raw_json::Nesting;

/// Longer documents are truncated. Falco has the same limit.
pub(super) const DOCUMENT_BYTES_MAX: usize = 12 << 20;

/// Joins lines until all brackets are closed, so that a pretty-printed document stays in one piece.
/// A truncated document ends before the next line that opens a bracket and isn't indented further.
#[derive(Debug)]
pub(super) struct Splitter<R> {
    pub(super) reader: R,
    /// Whether more input may follow the reader's current end.
    pub(super) is_growing: bool,
    /// The input length of the documents returned so far.
    pub(super) bytes_returned: u64,
    /// Longer documents are truncated.
    bytes_max: usize,
    bytes_read: u64,
    line: Vec<u8>,
    document: Document,
}

#[derive(Debug, Default)]
struct Document {
    text: Vec<u8>,
    indentation: usize,
    nesting: Nesting,
    end_offset: u64,
}

impl<R: BufRead> Splitter<R> {
    pub(super) fn new(reader: R, bytes_max: usize) -> Self {
        Self {
            reader,
            is_growing: false,
            bytes_returned: 0,
            bytes_max,
            bytes_read: 0,
            line: Vec::new(),
            document: Document::default(),
        }
    }

    /// Returns the next document, or `None` at the end of the input.
    pub(super) fn next_document(&mut self) -> io::Result<Option<Vec<u8>>> {
        while self.fill_line()? {
            let document = &mut self.document;
            let content = self.line.trim_ascii_start();
            let indentation = self.line.len() - content.len();
            if document.text.is_empty() {
                document.indentation = indentation;
            } else if indentation <= document.indentation && matches!(content, [b'{' | b'[', ..]) {
                return Ok(Some(self.take_document()));
            }

            content.iter().for_each(|byte| document.nesting.scan(*byte));
            document.text.extend(std::mem::take(&mut self.line));
            document.end_offset = self.bytes_read;

            // A string can't continue on the next line.
            let Nesting {
                depth, in_string, ..
            } = document.nesting;
            if depth == 0 || in_string || document.text.len() > self.bytes_max {
                return Ok(Some(self.take_document()));
            }
        }

        let has_remainder = !self.is_growing && !self.document.text.is_empty();
        Ok(has_remainder.then(|| self.take_document()))
    }

    /// Reads the rest of the current line, and returns whether it is complete.
    fn fill_line(&mut self) -> io::Result<bool> {
        while !self.line.ends_with(b"\n") {
            let mut buffer = self.reader.fill_buf()?;
            if buffer.is_empty() {
                return Ok(!self.is_growing && !self.line.is_empty());
            }
            let count = buffer.read_until(b'\n', &mut self.line)?;
            self.reader.consume(count);
            self.bytes_read += count as u64;

            // Keep the last byte of an oversized line, because it may be the newline.
            let last = self.line.len() - 1;
            self.line.drain(self.bytes_max.min(last)..last);
        }
        Ok(true)
    }

    fn take_document(&mut self) -> Vec<u8> {
        let document = std::mem::take(&mut self.document);
        self.bytes_returned = document.end_offset;
        document.text
    }
}

/// Returns the offset of an object that was appended to a truncated line, as after a full disk.
///
/// Text that is valid as far as it goes has no such object. It may have been cut right after a
/// nested object, which the author of the request could have made to look like an event.
pub(super) fn find_appended_object(document: &[u8]) -> Option<usize> {
    let text = document.trim_ascii_end();
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    if !text.ends_with(b"}") || !values.find_map(Result::err)?.is_syntax() {
        return None;
    }

    let is_escaped = |offset: usize| {
        let before = text[..offset].iter().rev();
        before.take_while(|byte| **byte == b'\\').count() % 2 == 1
    };
    let mut depth = 0_usize;
    let mut in_string = false;
    (0..text.len()).rev().find(|&offset| {
        match (in_string, text[offset]) {
            (_, b'"') if !is_escaped(offset) => in_string = !in_string,
            (false, b'}') => depth += 1,
            (false, b'{') => depth -= 1,
            _ => {}
        }
        depth == 0
    })
}
