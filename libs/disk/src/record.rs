//! The checksummed records that make up the agent's spool and journal segments. After a corrupt
//! record, [`find`] locates the next valid one.
//!
//! ```text
//! length u32 | crc32 u32 | sequence u64 | payload        (little endian; the checksum covers everything else)
//! ```

/// Size of the fields before the payload.
pub const HEADER_BYTES: usize = 16;

/// The maximum payload size. A record that claims to be longer is corrupt.
pub const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// A valid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    pub sequence: u64,
    pub payload: &'a [u8],
}

impl Record<'_> {
    /// Returns the length on disk, including the header.
    pub fn length(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }
}

/// The result of parsing a record.
#[derive(Debug, PartialEq, Eq)]
pub enum ParseResult<'a> {
    /// A valid record.
    Record(Record<'a>),
    /// The input ends mid-record. `needed` is the record's total length according to its header, or
    /// [`HEADER_BYTES`] if the header itself is incomplete.
    Incomplete { needed: usize },
    /// The length or checksum is invalid.
    Corrupt,
}

/// Appends a record to `buffer`. The payload must be 1 to [`PAYLOAD_BYTES_MAX`] bytes long, or the
/// record can't be read back.
pub fn encode(sequence: u64, payload: &[u8], buffer: &mut Vec<u8>) {
    let length = u32::try_from(payload.len()).expect("payloads are limited to PAYLOAD_BYTES_MAX");
    buffer.extend_from_slice(&length.to_le_bytes());
    buffer.extend_from_slice(&checksum(length, sequence, payload).to_le_bytes());
    buffer.extend_from_slice(&sequence.to_le_bytes());
    buffer.extend_from_slice(payload);
}

/// Parses the record at the start of `bytes`.
pub fn parse(bytes: &[u8]) -> ParseResult<'_> {
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return ParseResult::Incomplete {
            needed: HEADER_BYTES,
        };
    };
    let Header {
        payload_length,
        checksum: expected,
        sequence,
    } = Header::parse(header);
    let size = usize::try_from(payload_length).unwrap_or(usize::MAX);
    if size == 0 || size > PAYLOAD_BYTES_MAX {
        return ParseResult::Corrupt;
    }

    match rest.get(..size) {
        None => ParseResult::Incomplete {
            needed: HEADER_BYTES + size,
        },
        Some(payload) if checksum(payload_length, sequence, payload) == expected => {
            ParseResult::Record(Record { sequence, payload })
        }
        Some(_) => ParseResult::Corrupt,
    }
}

/// Returns the next valid record at or after `from` with a sequence number in `sequences`, along
/// with its offset. Checksums are computed only for plausible sequence numbers, so the search takes
/// roughly linear time.
pub fn find(
    bytes: &[u8],
    from: usize,
    sequences: std::ops::Range<u64>,
) -> Option<(usize, Record<'_>)> {
    (from..bytes.len().saturating_sub(HEADER_BYTES)).find_map(|start| {
        let header = bytes[start..].first_chunk::<HEADER_BYTES>()?;
        if !sequences.contains(&Header::parse(header).sequence) {
            return None;
        }
        match parse(&bytes[start..]) {
            ParseResult::Record(record) => Some((start, record)),
            ParseResult::Incomplete { .. } | ParseResult::Corrupt => None,
        }
    })
}

/// Returns a record's total length according to the possibly corrupt header at the start of
/// `bytes`.
pub fn claimed_length(bytes: &[u8]) -> Option<usize> {
    let header = Header::parse(bytes.first_chunk()?);
    usize::try_from(header.payload_length)
        .ok()
        .filter(|length| *length > 0)
        .map(|length| HEADER_BYTES + length)
}

/// Returns the sequence number from a possibly corrupt header.
pub fn claimed_sequence(header: &[u8; HEADER_BYTES]) -> u64 {
    Header::parse(header).sequence
}

/// The on-disk record header.
struct Header {
    payload_length: u32,
    checksum: u32,
    sequence: u64,
}

impl Header {
    fn parse(bytes: &[u8; HEADER_BYTES]) -> Self {
        let [a, b, c, d, e, f, g, h, sequence @ ..] = *bytes;
        Self {
            payload_length: u32::from_le_bytes([a, b, c, d]),
            checksum: u32::from_le_bytes([e, f, g, h]),
            sequence: u64::from_le_bytes(sequence),
        }
    }
}

fn checksum(length: u32, sequence: u64, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&length.to_le_bytes());
    hasher.update(&sequence.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_records() -> Vec<u8> {
        let mut bytes = Vec::new();
        for sequence in 5..8 {
            encode(
                sequence,
                format!("payload {sequence}").as_bytes(),
                &mut bytes,
            );
        }
        bytes
    }

    #[test]
    fn record_round_trips() {
        let bytes = three_records();
        let expected = Record {
            sequence: 5,
            payload: b"payload 5",
        };
        assert_eq!(parse(&bytes), ParseResult::Record(expected));
        assert_eq!(expected.length(), 25);
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let bytes = three_records();
        for bit in 0..25 * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let parsed = parse(&flipped);
            assert!(
                !matches!(parsed, ParseResult::Record(_)),
                "bit {bit}: {parsed:?}"
            );
            let (start, next) = find(&flipped, 1, 6..8).unwrap();
            assert_eq!((start, next.sequence), (25, 6), "bit {bit}");
        }
    }

    #[test]
    fn truncated_record_is_incomplete() {
        let bytes = three_records();
        for length in 0..25 {
            assert!(
                matches!(parse(&bytes[..length]), ParseResult::Incomplete { .. }),
                "{length}"
            );
        }
    }

    #[test]
    fn zeros_are_corrupt() {
        assert_eq!(parse(&[0; 64]), ParseResult::Corrupt);
        assert_eq!(find(&[0; 64], 0, 0..9), None);
    }
}
