//! Reads alerts from segments and detects gaps left by corruption.

use std::io;

use prost::Message;
use tiercel_disk::record::{self, ParseResult};
use tiercel_proto::{Sequence, v1};

use super::segment::{Segment, sequence_limit};

/// The read-ahead size: one batch plus a maximum-size record.
const WINDOW_BYTES: usize = 512 * 1024 + record::PAYLOAD_BYTES_MAX + record::HEADER_BYTES;

/// The result of reading at a sequence number.
#[derive(Debug)]
pub(super) enum ReadOutcome {
    /// The requested alert and its size.
    Alert { alert: v1::Alert, bytes: usize },
    /// The alerts from the requested one up to, but excluding, this sequence number are missing.
    GapUntil(Sequence),
}

/// A record boundary. The next record's sequence number is at least `sequence`.
#[derive(Debug, Clone, Copy)]
struct Position {
    segment_first: Sequence,
    offset: u64,
    sequence: Sequence,
}

/// A read-ahead buffer.
#[derive(Debug)]
struct Window {
    segment_first: Sequence,
    offset: u64,
    bytes: Vec<u8>,
}

/// Reads segments, caching its position so that sequential reads don't rescan earlier records.
#[derive(Debug, Default)]
pub(super) struct Reader {
    position: Option<Position>,
    window: Option<Window>,
}

/// The result of examining one record while seeking to a sequence number.
enum Step {
    /// The record matches. `alert` is `None` if its payload can't be decoded.
    Found {
        alert: Option<v1::Alert>,
        length: usize,
    },
    /// The record precedes the target and is skipped.
    Earlier { length: usize },
    /// The record is past the target, so the alerts up to `until` are missing.
    Gap { until: Sequence },
    /// The record extends beyond the window.
    Refill,
    /// The bytes are corrupt, so the reader must scan for the next valid record.
    Resync,
}

impl Reader {
    /// Reads the alert at `sequence`, which must be within the segment's range. An undecodable
    /// record is reported as a one-alert gap.
    pub(super) fn read(
        &mut self,
        segment: &Segment,
        sequence: Sequence,
    ) -> io::Result<ReadOutcome> {
        let mut position = self.start_position(segment, sequence);
        loop {
            match self.step(segment, position.offset, sequence)? {
                Step::Found { alert, length } => {
                    self.set_position(segment, position.offset + length as u64, sequence.plus(1));
                    return Ok(match alert {
                        Some(alert) => ReadOutcome::Alert {
                            alert,
                            bytes: length,
                        },
                        None => ReadOutcome::GapUntil(sequence.plus(1)),
                    });
                }
                Step::Earlier { length } => position.offset += length as u64,
                Step::Refill => self.window = None,
                Step::Gap { until } => {
                    self.set_position(segment, position.offset, until);
                    return Ok(ReadOutcome::GapUntil(until));
                }
                Step::Resync => {
                    // Scan for a valid record from the next byte, accepting only sequence numbers
                    // that are plausible given the remaining length.
                    let rest = segment.read_to_end(position.offset)?;
                    let limit = sequence_limit(sequence, rest.len()).min(segment.end);
                    match record::find(&rest, 1, sequence.0..limit.0) {
                        Some((start, _)) => position.offset += start as u64,
                        None => return Ok(ReadOutcome::GapUntil(segment.end)),
                    }
                }
            }
        }
    }

    /// Returns where to start looking for `sequence`: the position after the last alert read, if it
    /// is in this segment and not past `sequence`, or else the start of the segment.
    fn start_position(&self, segment: &Segment, sequence: Sequence) -> Position {
        let cached = self.position.filter(|position| {
            position.segment_first == segment.first && position.sequence <= sequence
        });
        cached.unwrap_or(Position {
            segment_first: segment.first,
            offset: 0,
            sequence: segment.first,
        })
    }

    fn set_position(&mut self, segment: &Segment, offset: u64, sequence: Sequence) {
        self.position = Some(Position {
            segment_first: segment.first,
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
            ParseResult::Record(record) if Sequence(record.sequence) < sequence => Step::Earlier {
                length: record.length(),
            },
            ParseResult::Record(record) if Sequence(record.sequence) > sequence => Step::Gap {
                until: Sequence(record.sequence),
            },
            ParseResult::Record(record) => Step::Found {
                alert: v1::Alert::decode(record.payload).ok(),
                length: record.length(),
            },
            ParseResult::Incomplete { needed } if offset + needed as u64 <= segment.bytes() => {
                Step::Refill
            }
            ParseResult::Incomplete { .. } | ParseResult::Corrupt => Step::Resync,
        })
    }

    /// Returns the buffered bytes starting at `offset`, reading a new window if necessary.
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
                    segment_first: segment.first,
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
        (self.segment_first == segment.first && start < self.bytes.len()).then_some(start)
    }
}
