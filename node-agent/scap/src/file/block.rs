//! Block framing in `.scap` files.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use tiercel_read_buffer::{self, ReadBuffer, read_u32_le};

use super::ScapError;

/// A block's framing overhead: the type and the total length, which is stored both before and after
/// the body.
const FRAMING_BYTES: u32 = 12;

/// The maximum block length. Writers keep most blocks under 64 KiB, but process lists and plugin
/// payloads can reach a few megabytes.
const BLOCK_BYTES_MAX: u32 = 1 << 28;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The section header block type, which starts every uncompressed file.
const SECTION_BLOCK_TYPE: [u8; 4] = 0x0a0d_0d0a_u32.to_le_bytes();

/// Returns whether a file starts with the `.scap` or gzip magic number.
pub(super) fn is_capture(path: &Path) -> Result<bool, ScapError> {
    let open_error = |source| ScapError::Open {
        path: path.to_owned(),
        source,
    };
    let mut start = Vec::new();
    File::open(path)
        .map_err(open_error)?
        .take(4)
        .read_to_end(&mut start)
        .map_err(open_error)?;
    Ok(start.starts_with(&GZIP_MAGIC) || start == SECTION_BLOCK_TYPE)
}

/// A single block in a capture file.
#[derive(Debug, Clone)]
pub(super) struct Block<'a> {
    /// The block type code.
    pub(super) kind: u32,
    /// The contents, without framing.
    pub(super) body: &'a [u8],
    /// The body's offset in the uncompressed file.
    pub(super) offset: u64,
}

/// Reads blocks sequentially.
#[derive(Debug)]
pub(super) struct Blocks(ReadBuffer);

impl Blocks {
    /// Opens a file, with or without gzip compression.
    pub(super) fn open(path: &Path) -> Result<Self, ScapError> {
        let open_error = |source| ScapError::Open {
            path: path.to_owned(),
            source,
        };
        Self::new(tiercel_read_buffer::open(path).map_err(open_error)?)
    }

    /// Reads from any input, with or without gzip compression.
    pub(super) fn new(mut input: impl io::BufRead + Send + 'static) -> Result<Self, ScapError> {
        let start = input
            .fill_buf()
            .map_err(|source| ScapError::Read { offset: 0, source })?;
        if start.starts_with(&GZIP_MAGIC) {
            let uncompressed = BufReader::new(MultiGzDecoder::new(input));
            return Ok(Self(ReadBuffer::new(uncompressed)));
        }
        Ok(Self(ReadBuffer::new(input)))
    }

    /// Peeks at the next block's type. Returns `None` at the end of the file.
    pub(super) fn peek_kind(&mut self) -> Result<Option<u32>, ScapError> {
        let offset = self.0.offset();
        let head = self
            .0
            .peek(4)
            .map_err(|source| ScapError::Read { offset, source })?;
        Ok(read_u32_le(head, 0))
    }

    /// Returns the next block, or `None` at the end of the file.
    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Block<'_>>, ScapError> {
        let offset = self.0.offset();
        let read_error = |source| ScapError::Read { offset, source };
        let malformed = |reason| ScapError::Malformed { offset, reason };

        // Layout: type (u32), total length (u32), body, total length again (u32).
        let head = self.0.peek(8).map_err(read_error)?;
        if head.is_empty() {
            return Ok(None);
        }
        let (Some(kind), Some(length)) = (read_u32_le(head, 0), read_u32_le(head, 4)) else {
            return Err(malformed("the file is truncated"));
        };
        if length < FRAMING_BYTES || length % 4 != 0 || length > BLOCK_BYTES_MAX {
            return Err(malformed("invalid block length"));
        }

        let block = self.0.take(length as usize).map_err(read_error)?;
        let end = length as usize - 4;
        match read_u32_le(block, end) {
            None => Err(malformed("the file is truncated")),
            Some(trailer_length) if trailer_length != length => {
                Err(malformed("block header and trailer lengths do not match"))
            }
            Some(_) => Ok(Some(Block {
                kind,
                body: &block[8..end],
                offset: offset + 8,
            })),
        }
    }
}
