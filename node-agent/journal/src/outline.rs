//! Reads a few fields of an encoded entry without allocating. Most entries have nothing to do with
//! a given lineage, and decoding them would dominate a replay.

use prost::{Message as _, decode_length_delimiter};
use tiercel_proto::v1::JournalEntry;
use tiercel_proto::v1::journal_entry::Kind;

use super::facts::ProcessId;

#[derive(Debug, Default)]
pub(super) struct Outline<'a> {
    encoded: &'a [u8],
    pub(super) time_micros: u64,
    pub(super) kind: Kind,
    pub(super) started_millis: u64,
    pub(super) origin: &'a [u8],
    /// The executable and the script.
    pub(super) programs: [&'a [u8]; 2],
    pub(super) target: &'a [u8],
    pub(super) has_connection: bool,
    pub(super) has_event: bool,
    pub(super) process: ProcessId,
    ancestors: &'a [u8],
    pub(super) cgroup: &'a [u8],
    pub(super) container_id: &'a [u8],
}

impl<'a> Outline<'a> {
    /// The numbers are those of `JournalEntry` and `LineageFacts` in `journal.proto`.
    pub(super) fn parse(encoded: &'a [u8]) -> Self {
        let mut outline = Self {
            encoded,
            time_micros: time_micros(encoded),
            ..Self::default()
        };
        let mut entry = encoded;
        let mut facts: &[u8] = &[];
        while let Some((number, value)) = next_field(&mut entry) {
            match number {
                2 => outline.kind = kind(value).unwrap_or_default(),
                3 => outline.origin = value,
                5 => outline.started_millis = varint(value),
                10 => outline.programs[0] = value,
                12 => outline.programs[1] = value,
                14 => outline.target = value,
                19 => outline.has_connection = true,
                22 => facts = value,
                _ => {}
            }
        }
        while let Some((number, value)) = next_field(&mut facts) {
            match number {
                1 => outline.has_event = true,
                3 => outline.process = value.try_into().map_or(0, u64::from_le_bytes),
                4 => outline.ancestors = value,
                5 => outline.cgroup = value,
                6 => outline.container_id = value,
                _ => {}
            }
        }
        outline
    }

    pub(super) fn ancestors(&self) -> impl ExactSizeIterator<Item = ProcessId> {
        let (ids, _) = self.ancestors.as_chunks::<8>();
        ids.iter().copied().map(u64::from_le_bytes)
    }

    pub(super) fn decode(&self) -> JournalEntry {
        JournalEntry::decode(self.encoded).unwrap_or_default()
    }
}

/// Returns an encoded entry's time, which is its first field.
pub(super) fn time_micros(mut encoded: &[u8]) -> u64 {
    match next_field(&mut encoded) {
        Some((1, value)) => varint(value),
        _ => 0,
    }
}

fn varint(value: &[u8]) -> u64 {
    decode_length_delimiter(value).unwrap_or_default() as u64
}

fn kind(value: &[u8]) -> Option<Kind> {
    Kind::try_from(i32::from(*value.first()?)).ok()
}

/// Returns the next protobuf field's number and raw value.
fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    const VARINT: usize = 0;
    const FIXED64: usize = 1;
    const FIXED32: usize = 5;

    if rest.is_empty() {
        return None;
    }
    let key = decode_length_delimiter(&mut *rest).ok()?;
    let length = match key & 0b111 {
        VARINT => rest.iter().position(|byte| *byte < 0x80)? + 1,
        FIXED64 => 8,
        FIXED32 => 4,
        _ => decode_length_delimiter(&mut *rest).ok()?,
    };
    Some((key >> 3, rest.split_off(..length)?))
}
