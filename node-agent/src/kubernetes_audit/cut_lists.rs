//! Cuts a long list of records into shorter lists, so that a batch of any size can be evaluated as
//! it arrives. The API server limits a batch only by its number of events, and sends it as one line.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

use super::raw_json::{Nesting, RawJson};

/// The fields in which envelopes list their records.
pub(super) const LIST_KEYS: [&str; 6] = [
    "items",
    "records",
    "logEvents",
    "resourceLogs",
    "scopeLogs",
    "logRecords",
];

/// A list is cut after the record that takes it past this size.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// How far into a document its list may start.
const ENVELOPE_BYTES_MAX: usize = 4 << 10;

/// Turns `{"items":[A,B]}` into the lines `{"items":[A]}` and `{"items":[B]}`. Only a document's
/// outermost list is cut, because an event's author controls the lists inside it.
#[derive(Debug)]
pub(super) struct ListCutter<R> {
    reader: R,
    line: Line,
    output: VecDeque<u8>,
}

#[derive(Debug, Default)]
struct Line {
    nesting: Nesting,
    /// The document's text up to the list's first record.
    envelope: Vec<u8>,
    /// The depth between the list's records, while the list is open.
    list_depth: Option<usize>,
    piece_bytes: usize,
}

impl<R> ListCutter<R> {
    pub(super) fn new(reader: R) -> Self {
        Self {
            reader,
            line: Line::default(),
            output: VecDeque::new(),
        }
    }
}

impl<R: BufRead> Read for ListCutter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.output.is_empty() {
            let input = self.reader.fill_buf()?;
            let count = input.len().min(buffer.len());
            for &byte in &input[..count] {
                self.line.copy(byte, &mut self.output);
            }
            self.reader.consume(count);
        }
        self.output.read(buffer)
    }
}

impl Line {
    /// Appends `byte` to `output`, or replaces it with a cut.
    fn copy(&mut self, byte: u8, output: &mut VecDeque<u8>) {
        self.nesting.scan(byte);
        self.piece_bytes += 1;
        let Nesting {
            depth, in_string, ..
        } = self.nesting;

        let separates_records = byte == b',' && !in_string && self.list_depth == Some(depth);
        if separates_records && self.piece_bytes > PIECE_BYTES {
            output.extend(&b"]}"[..depth]);
            output.push_back(b'\n');
            output.extend(&self.envelope);
            self.piece_bytes = 0;
            return;
        }

        output.push_back(byte);
        self.list_depth.take_if(|list_depth| depth < *list_depth);
        if byte == b'\n' || (depth == 0 && !in_string) {
            *self = Self::default();
        } else if self.list_depth.is_none() && self.envelope.len() < ENVELOPE_BYTES_MAX {
            self.envelope.push(byte);
            if byte == b'[' && depth <= 2 && opens_list(&self.envelope) {
                self.list_depth = Some(depth);
            }
        }
    }
}

/// Returns whether the start of a document ends with the bracket that opens its list of records.
fn opens_list(envelope: &[u8]) -> bool {
    let is_list = |(key, value): (String, RawJson<'_>)| {
        LIST_KEYS.contains(&key.as_str()) && value.text == b"["
    };
    envelope == b"[" || RawJson::sequence(envelope).any(|object| object.fields().any(is_list))
}
