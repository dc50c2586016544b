//! Reads alerts from segments, and the gaps between them that damage has left.

use std::io;

use prost::Message;
use tiercel_disk::record::{self, Parsed};
use tiercel_proto::{Sequence, v1};

use super::segment::{Segment, sequence_limit};

/// Bytes to read at a time: a batch and the largest record after it.
const WINDOW_BYTES: usize = 512 * 1024 + record::PAYLOAD_BYTES_MAX + record::HEADER_BYTES;

/// The result of reading a sequence.
#[derive(Debug)]
pub(super) enum Found {
    /// The alert with this sequence, and its size.
    Alert { alert: v1::Alert, bytes: usize },
    /// The requested alert is missing, and so are all alerts before this sequence.
    GapUntil(Sequence),
}

/// A position between two records. The next record has this sequence or a later one.
#[derive(Debug, Clone, Copy)]
struct Position {
    segment: Sequence,
    offset: u64,
    sequence: Sequence,
}

/// Bytes that were read ahead.
#[derive(Debug)]
struct Window {
    segment: Sequence,
    offset: u64,
    bytes: Vec<u8>,
}

/// Reads segments sequentially, without reading any bytes twice.
#[derive(Debug, Default)]
pub(super) struct Reader {
    position: Option<Position>,
    window: Option<Window>,
}

/// What the bytes at an offset mean for the search for a sequence.
enum Step {
    /// The record has the sequence. `alert` is `None` if its payload cannot be decoded.
    Found {
        alert: Option<v1::Alert>,
        length: usize,
    },
    /// The record has an earlier sequence, and is skipped.
    Earlier { length: usize },
    /// The record has the later sequence `until`, so the alerts before it are missing.
    Gap { until: Sequence },
    /// The record continues beyond the window, which must be read again.
    ReadOn,
    /// The bytes are damaged, so the next valid record must be searched for.
    Search,
}

impl Reader {
    /// Reads the alert with this sequence, which must be in the range of the segment.
    pub(super) fn read(&mut self, segment: &Segment, sequence: Sequence) -> io::Result<Found> {
        // `step` examines the record at an offset. `set_position` remembers where the next read
        // continues. A record whose payload cannot be decoded is a gap of one alert.
        let mut position = self.start(segment, sequence);
        loop {
            match self.step(segment, position.offset, sequence)? {
                Step::Found { alert, length } => {
                    self.set_position(segment, position.offset + length as u64, sequence.plus(1));
                    return Ok(match alert {
                        Some(alert) => Found::Alert {
                            alert,
                            bytes: length,
                        },
                        None => Found::GapUntil(sequence.plus(1)),
                    });
                }
                Step::Earlier { length } => position.offset += length as u64,
                // The record continues beyond the buffered bytes, so the buffer is read again.
                Step::ReadOn => self.window = None,
                Step::Gap { until } => {
                    self.set_position(segment, position.offset, until);
                    return Ok(Found::GapUntil(until));
                }
                Step::Search => {
                    // The bytes at this offset are damaged. The search for the next valid record
                    // starts one byte later, and accepts only sequences that can be in the rest.
                    let rest = segment.read_rest(position.offset)?;
                    let limit = sequence_limit(sequence, rest.len()).min(segment.end);
                    match record::find(&rest, 1, sequence.0..limit.0) {
                        Some((start, _)) => position.offset += start as u64,
                        None => return Ok(Found::GapUntil(segment.end)),
                    }
                }
            }
        }
    }

    /// Returns the position after the last read alert, or the start of the segment.
    fn start(&self, segment: &Segment, sequence: Sequence) -> Position {
        let known = self
            .position
            .filter(|position| position.segment == segment.first && position.sequence <= sequence);
        known.unwrap_or(Position {
            segment: segment.first,
            offset: 0,
            sequence: segment.first,
        })
    }

    fn set_position(&mut self, segment: &Segment, offset: u64, sequence: Sequence) {
        self.position = Some(Position {
            segment: segment.first,
            offset,
            sequence,
        });
        if offset >= segment.bytes() {
            self.window = None;
        }
    }

    fn step(&mut self, segment: &Segment, offset: u64, sequence: Sequence) -> io::Result<Step> {
        let bytes = self.window_at(segment, offset)?;
        Ok(match record::parse(bytes) {
            Parsed::Record(record) if Sequence(record.sequence) < sequence => Step::Earlier {
                length: record.length(),
            },
            Parsed::Record(record) if Sequence(record.sequence) > sequence => Step::Gap {
                until: Sequence(record.sequence),
            },
            Parsed::Record(record) => Step::Found {
                alert: v1::Alert::decode(record.payload).ok(),
                length: record.length(),
            },
            Parsed::Short { needed } if offset + needed as u64 <= segment.bytes() => Step::ReadOn,
            Parsed::Short { .. } | Parsed::Damaged => Step::Search,
        })
    }

    /// Returns the bytes from the offset on. Reads a new window unless the current one has them.
    fn window_at(&mut self, segment: &Segment, offset: u64) -> io::Result<&[u8]> {
        let start = self
            .window
            .as_ref()
            .and_then(|window| window.index_of(segment, offset));
        let (window, start) = match (self.window.take(), start) {
            (Some(window), Some(start)) => (window, start),
            (_, _) => {
                let bytes = segment.read(offset, WINDOW_BYTES)?;
                let window = Window {
                    segment: segment.first,
                    offset,
                    bytes,
                };
                (window, 0)
            }
        };
        Ok(&self.window.insert(window).bytes[start..])
    }
}

impl Window {
    fn index_of(&self, segment: &Segment, offset: u64) -> Option<usize> {
        let start = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        (self.segment == segment.first && start < self.bytes.len()).then_some(start)
    }
}
