//! The checksummed records that make up the agent's spool and journal segments. After a damaged
//! record, [`find`] locates the next valid one.
//!
//! ```text
//! length u32 | crc32 u32 | sequence u64 | payload        (little endian; the checksum covers everything else)
//! ```

/// Size of the fields before the payload.
pub const HEADER_BYTES: usize = 16;

/// Largest payload. A record that claims to be longer is damaged.
pub const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// A valid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    pub sequence: u64,
    pub payload: &'a [u8],
}

impl Record<'_> {
    /// Returns the size on disk.
    pub fn length(&self) -> usize {
        HEADER_BYTES + self.payload.len()
    }
}

/// The result of reading a record.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed<'a> {
    /// A valid record.
    Record(Record<'a>),
    /// The bytes end within the record. The record has `needed` bytes, if its length field is
    /// valid.
    Short { needed: usize },
    /// No valid record.
    Damaged,
}

/// Appends a record to the buffer. It can be read back only if the payload has between 1 and
/// [`PAYLOAD_BYTES_MAX`] bytes.
pub fn encode(sequence: u64, payload: &[u8], buffer: &mut Vec<u8>) {
    let length = u32::try_from(payload.len()).expect("payloads are limited to PAYLOAD_BYTES_MAX");
    buffer.extend_from_slice(&length.to_le_bytes());
    buffer.extend_from_slice(&checksum(length, sequence, payload).to_le_bytes());
    buffer.extend_from_slice(&sequence.to_le_bytes());
    buffer.extend_from_slice(payload);
}

/// Reads the record at the start of the bytes.
pub fn parse(bytes: &[u8]) -> Parsed<'_> {
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Parsed::Short {
            needed: HEADER_BYTES,
        };
    };
    let Header {
        length,
        checksum: expected,
        sequence,
    } = Header::parse(header);
    let size = usize::try_from(length).unwrap_or(usize::MAX);
    if size == 0 || size > PAYLOAD_BYTES_MAX {
        return Parsed::Damaged;
    }

    match rest.get(..size) {
        None => Parsed::Short {
            needed: HEADER_BYTES + size,
        },
        Some(payload) if checksum(length, sequence, payload) == expected => {
            Parsed::Record(Record { sequence, payload })
        }
        Some(_) => Parsed::Damaged,
    }
}

/// Searches for the next valid record at or after `from` whose sequence is in the range. Returns
/// its offset. A checksum is computed only where the sequence is plausible, so the search costs
/// about one pass over the bytes.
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
            Parsed::Record(record) => Some((start, record)),
            Parsed::Short { .. } | Parsed::Damaged => None,
        }
    })
}

/// Returns the length according to the header at the start of the bytes, which may be damaged.
pub fn claimed_length(bytes: &[u8]) -> Option<usize> {
    let header = Header::parse(bytes.first_chunk()?);
    usize::try_from(header.length)
        .ok()
        .filter(|length| *length > 0)
        .map(|length| HEADER_BYTES + length)
}

/// Returns the sequence according to a header, which may be damaged.
pub fn claimed_sequence(header: &[u8; HEADER_BYTES]) -> u64 {
    Header::parse(header).sequence
}

/// The fields before the payload, as they are on disk.
struct Header {
    length: u32,
    checksum: u32,
    sequence: u64,
}

impl Header {
    fn parse(bytes: &[u8; HEADER_BYTES]) -> Self {
        let [a, b, c, d, e, f, g, h, sequence @ ..] = *bytes;
        Self {
            length: u32::from_le_bytes([a, b, c, d]),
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

    fn three() -> Vec<u8> {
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
    fn record_is_read_back() {
        let bytes = three();
        let expected = Record {
            sequence: 5,
            payload: b"payload 5",
        };
        assert_eq!(parse(&bytes), Parsed::Record(expected));
        assert_eq!(expected.length(), 25);
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let bytes = three();
        for bit in 0..25 * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let parsed = parse(&flipped);
            assert!(
                !matches!(parsed, Parsed::Record(_)),
                "bit {bit}: {parsed:?}"
            );
            let (start, next) = find(&flipped, 1, 6..8).unwrap();
            assert_eq!((start, next.sequence), (25, 6), "bit {bit}");
        }
    }

    #[test]
    fn truncated_record_is_short() {
        let bytes = three();
        for length in 0..25 {
            assert!(
                matches!(parse(&bytes[..length]), Parsed::Short { .. }),
                "{length}"
            );
        }
    }

    #[test]
    fn zeros_are_damaged() {
        assert_eq!(parse(&[0; 64]), Parsed::Damaged);
        assert_eq!(find(&[0; 64], 0, 0..9), None);
    }
}
