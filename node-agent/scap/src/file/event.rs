//! Event blocks of a `.scap` file.

use std::sync::Arc;

use super::block::Block;
use super::cursor::Cursor;
use super::{Metadata, ScapError, Values, tables};

/// The event types whose stored length is [`EXCESS`] bytes too large, because of a bug in the
/// capture tools that wrote them.
const CODES_WITH_WRONG_LENGTH: [u16; 3] = [280, 284, 286];
const EXCESS: usize = 3;

/// Flag of an event that only updates state.
const STATE_ONLY: u32 = 1;

/// Size of the event header, without and with the number of parameters.
const HEADER_BYTES: [usize; 2] = [22, 26];

/// An event of a `.scap` file, converted to its current form.
#[derive(Debug, Clone, Default)]
pub struct CapturedEvent {
    /// Nanoseconds since the Unix epoch; 0 or all ones if unset.
    pub time_ns: u64,
    /// ID of the thread.
    pub tid: i64,
    /// CPU number.
    pub cpu: u16,
    /// Index in [`tables::event`].
    pub code: u16,
    /// The event only updates state; the filter of the program that wrote the file has excluded it.
    pub state_only: bool,
    /// State of the host, if another capture starts with this event. A file may contain several
    /// captures.
    pub new_capture: Option<Arc<Metadata>>,
    /// Values of the parameters. Parameters at the end may be missing; an empty value means that
    /// there is none.
    pub values: Values,
}

/// Layout of an event block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    /// The header contains the number of parameters.
    pub(super) has_parameter_count: bool,
    /// The CPU number is followed by flags.
    pub(super) has_flags: bool,
    /// Events with large payloads have 32-bit lengths.
    pub(super) allows_large_payload: bool,
}

/// Reads an event block into `event`. Returns false if the event type is unknown.
pub(super) fn read(
    block: &Block<'_>,
    layout: Layout,
    event: &mut CapturedEvent,
) -> Result<bool, ScapError> {
    let mut cursor = Cursor::new(block.body, block.offset);
    event.cpu = cursor.u16()?;
    // An event with this flag only updates the state, and rules do not see it.
    event.state_only = layout.has_flags && cursor.u32()? & STATE_ONLY != 0;

    // The event itself begins here, and its `length` counts from here.
    let available = cursor.left();
    event.time_ns = cursor.u64()?;
    event.tid = cursor.i64()?;
    let length = cursor.u32()? as usize;
    event.code = cursor.u16()?;

    // For a few event types, the length in the file is too large. Correct it.
    let has_wrong_length = CODES_WITH_WRONG_LENGTH.contains(&event.code);
    let length = if has_wrong_length {
        length.saturating_sub(EXCESS)
    } else {
        length
    };

    let parameter_count = if layout.has_parameter_count {
        Some(cursor.u32()? as usize)
    } else {
        None
    };
    let header_bytes = HEADER_BYTES[usize::from(layout.has_parameter_count)];
    if length < header_bytes || length > available {
        return Err(cursor.malformed("invalid event length"));
    }

    let Some(row) = tables::event(event.code) else {
        return Ok(false);
    };

    // `width` is the number of bytes in which the length of a parameter is stored.
    let width = if layout.allows_large_payload && row.has_large_payload() {
        4
    } else {
        2
    };

    // The content has the length of each parameter, followed by the values of all parameters. Older
    // files do not store the number of parameters, so it must be guessed.
    let rest = &block.body[block.body.len() - cursor.left()..];
    let content = &rest[..length - header_bytes];
    let mismatch = || cursor.malformed("the parameter lengths do not match the event length");
    let lengths = match parameter_count {
        Some(count) => Lengths::new(content, count, width)
            .ok_or_else(|| cursor.malformed("an event has too many parameters"))?,
        None => Lengths::guess(content, row.parameters.len(), width).ok_or_else(mismatch)?,
    };

    // The values must end where the event ends. For the types with a wrong length, they only have
    // to be within the block, so they are taken from `rest`.
    let end = lengths.end();
    if end != content.len() && !has_wrong_length {
        return Err(mismatch());
    }
    let values = rest
        .get(lengths.bytes.len()..end)
        .ok_or_else(|| cursor.malformed("a parameter exceeds its event"))?;
    event.values.replace(values, lengths.iter());
    Ok(true)
}

/// The lengths of the parameters, which are followed by their values.
#[derive(Clone, Copy)]
struct Lengths<'a> {
    bytes: &'a [u8],
    /// Size of one length: 2 or 4.
    width: usize,
}

impl<'a> Lengths<'a> {
    fn new(content: &'a [u8], count: usize, width: usize) -> Option<Self> {
        Some(Self {
            bytes: content.get(..count.checked_mul(width)?)?,
            width,
        })
    }

    /// Finds the lengths in the first format, which does not contain the number of parameters. Uses
    /// the largest number for which the lengths add up to the size of the content.
    fn guess(content: &'a [u8], count_max: usize, width: usize) -> Option<Self> {
        (0..=count_max)
            .rev()
            .filter_map(|count| Self::new(content, count, width))
            .find(|lengths| lengths.end() == content.len())
    }

    fn iter(self) -> impl Iterator<Item = usize> {
        // One of the two slices is empty. Chaining them gives one iterator type for both widths.
        let (short, long) = if self.width == 2 {
            (self.bytes, &[][..])
        } else {
            (&[][..], self.bytes)
        };
        let short = short
            .as_chunks()
            .0
            .iter()
            .map(|length| usize::from(u16::from_le_bytes(*length)));
        short.chain(
            long.as_chunks()
                .0
                .iter()
                .map(|length| u32::from_le_bytes(*length) as usize),
        )
    }

    /// Returns the size of lengths and values together.
    fn end(self) -> usize {
        self.bytes.len() + self.iter().sum::<usize>()
    }
}
