//! Event blocks in `.scap` files.

use std::sync::Arc;

use super::block::Block;
use super::cursor::Cursor;
use super::{
    DescriptorEntry, GroupEntry, Interface, MachineInfo, ProcessEntry, ScapError, UserEntry,
    Values, tables,
};

/// Event types whose stored length is [`EXCESS_BYTES`] too large, due to a bug in the tools that
/// wrote them.
const CODES_WITH_WRONG_LENGTH: [u16; 3] = [280, 284, 286];
const EXCESS_BYTES: usize = 3;

/// The flag bit for [`CapturedEvent::state_only`].
const STATE_ONLY: u32 = 1;

/// The event header size, without and with the parameter count.
const HEADER_BYTES: [usize; 2] = [22, 26];

/// An event from a `.scap` file, converted to the current format.
#[derive(Debug, Clone, Default)]
pub struct CapturedEvent {
    /// Nanoseconds since the Unix epoch; 0 or `u64::MAX` if unset.
    pub time_ns: u64,
    /// Thread ID.
    pub tid: i64,
    /// CPU number.
    pub cpu: u16,
    /// The event type code. See [`tables::event`].
    pub code: u16,
    /// Whether the capture tool's filter excluded the event. Such an event is recorded only to keep
    /// the tracked thread and file descriptor state up to date.
    pub state_only: bool,
    /// The host state, if this event starts a new capture. A file can contain several captures.
    pub new_capture: Option<Arc<Metadata>>,
    /// Parameter values. Trailing parameters may be missing, and an empty value means unset.
    pub values: Values,
}

/// The host state at the start of a capture.
#[derive(Debug, Clone, Default)]
pub struct Metadata {
    /// The host's name, CPU count, memory size and boot time.
    pub machine: MachineInfo,
    /// The process list, with one entry per thread.
    pub processes: Vec<ProcessEntry>,
    /// File descriptors by thread ID.
    pub descriptors: Vec<(i64, Vec<DescriptorEntry>)>,
    pub users: Vec<UserEntry>,
    pub groups: Vec<GroupEntry>,
    /// Network interfaces.
    pub interfaces: Vec<Interface>,
}

/// Layout of an event block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    /// The header includes the parameter count.
    pub(super) has_parameter_count: bool,
    /// The CPU number is followed by flags.
    pub(super) has_flags: bool,
    /// Event types with large payloads use 32-bit parameter lengths instead of 16-bit ones.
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
    event.state_only = layout.has_flags && cursor.u32()? & STATE_ONLY != 0;

    // The event's `length` is measured from here.
    let available = cursor.remaining();
    event.time_ns = cursor.u64()?;
    event.tid = cursor.i64()?;
    let length = cursor.u32()? as usize;
    event.code = cursor.u16()?;

    let has_wrong_length = CODES_WITH_WRONG_LENGTH.contains(&event.code);
    let length = if has_wrong_length {
        length.saturating_sub(EXCESS_BYTES)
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

    // The size of each parameter length field, in bytes.
    let width = if layout.allows_large_payload && row.has_large_payload() {
        4
    } else {
        2
    };

    // The content holds all the parameter lengths, followed by all the values. Older files don't
    // store the parameter count, so we have to infer it.
    let rest = &block.body[block.body.len() - cursor.remaining()..];
    let content = &rest[..length - header_bytes];
    let mismatch = || cursor.malformed("the parameter lengths do not match the event length");
    let lengths = match parameter_count {
        Some(count) => Lengths::new(content, count, width)
            .ok_or_else(|| cursor.malformed("an event has too many parameters"))?,
        None => Lengths::infer(content, row.parameters.len(), width).ok_or_else(mismatch)?,
    };

    // The values must end exactly where the event does. For the types in `CODES_WITH_WRONG_LENGTH`,
    // the values only have to fit in the block, so read them from `rest`.
    let end = lengths.total_bytes();
    if end != content.len() && !has_wrong_length {
        return Err(mismatch());
    }
    let values = rest
        .get(lengths.bytes.len()..end)
        .ok_or_else(|| cursor.malformed("parameter extends past the end of the event"))?;
    event.values.replace(values, lengths.iter());
    Ok(true)
}

/// The array of parameter lengths that precedes the values.
#[derive(Clone, Copy)]
struct Lengths<'a> {
    bytes: &'a [u8],
    /// Bytes per length: 2 or 4.
    width: usize,
}

impl<'a> Lengths<'a> {
    fn new(content: &'a [u8], count: usize, width: usize) -> Option<Self> {
        Some(Self {
            bytes: content.get(..count.checked_mul(width)?)?,
            width,
        })
    }

    /// Infers the parameter count for the oldest format, which doesn't store it. Picks the largest
    /// count for which the lengths add up to the content size.
    fn infer(content: &'a [u8], count_max: usize, width: usize) -> Option<Self> {
        (0..=count_max)
            .rev()
            .filter_map(|count| Self::new(content, count, width))
            .find(|lengths| lengths.total_bytes() == content.len())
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

    /// Returns the combined size of the lengths and values.
    fn total_bytes(self) -> usize {
        self.bytes.len() + self.iter().sum::<usize>()
    }
}
