//! Blocks of a `.scap` file.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use tiercel_read_buffer::{self, ReadBuffer, word};

use super::ScapError;

/// The size of the frame around the content of a block: the type, and the length both before and
/// after the content.
const FRAME_BYTES: u32 = 12;

/// Maximum length of a block. Writers keep blocks below 64 KiB; process lists and plugin payloads
/// may have a few megabytes.
const BLOCK_BYTES_MAX: u32 = 1 << 28;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The type of the first block, with which an uncompressed file starts.
const SECTION: [u8; 4] = 0x0a0d_0d0a_u32.to_le_bytes();

/// Returns whether a file starts like a `.scap` file, compressed or not.
pub(super) fn is_capture(path: &Path) -> Result<bool, ScapError> {
    let open = |source| ScapError::Open {
        path: path.to_owned(),
        source,
    };
    let mut start = Vec::new();
    File::open(path)
        .map_err(open)?
        .take(4)
        .read_to_end(&mut start)
        .map_err(open)?;
    Ok(start.starts_with(&GZIP_MAGIC) || start == SECTION)
}

/// A block, the unit of which a file consists.
#[derive(Debug, Clone)]
pub(super) struct Block<'a> {
    /// The number of the block type.
    pub(super) kind: u32,
    /// Content without the frame.
    pub(super) body: &'a [u8],
    /// Position of the content in the uncompressed file.
    pub(super) offset: u64,
}

/// Reads blocks sequentially.
#[derive(Debug)]
pub(super) struct Blocks(ReadBuffer);

impl Blocks {
    /// Opens a file, with or without gzip compression.
    pub(super) fn open(path: &Path) -> Result<Self, ScapError> {
        let open = |source| ScapError::Open {
            path: path.to_owned(),
            source,
        };
        Self::new(tiercel_read_buffer::open(path).map_err(open)?)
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

    /// Returns the type of the next block without advancing; `None` if the file ends before.
    pub(super) fn next_kind(&mut self) -> Result<Option<u32>, ScapError> {
        let offset = self.0.offset();
        let head = self
            .0
            .peek(4)
            .map_err(|source| ScapError::Read { offset, source })?;
        Ok(word(head, 0))
    }

    /// Returns the next block; `None` at the end of the file.
    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Block<'_>>, ScapError> {
        let offset = self.0.offset();
        let unreadable = |source| ScapError::Read { offset, source };
        let malformed = |what| ScapError::Malformed { offset, what };

        // A block is its type, its total length, its body, and the length again. The three numbers
        // have four bytes each.
        let head = self.0.peek(8).map_err(unreadable)?;
        if head.is_empty() {
            return Ok(None);
        }
        let (Some(kind), Some(length)) = (word(head, 0), word(head, 4)) else {
            return Err(malformed("the file is truncated"));
        };
        if length < FRAME_BYTES || length % 4 != 0 || length > BLOCK_BYTES_MAX {
            return Err(malformed("invalid block length"));
        }

        let block = self.0.take(length as usize).map_err(unreadable)?;
        let end = length as usize - 4;
        match word(block, end) {
            None => Err(malformed("the file is truncated")),
            Some(repeated) if repeated != length => {
                Err(malformed("the two lengths of a block differ"))
            }
            Some(_) => Ok(Some(Block {
                kind,
                body: &block[8..end],
                offset: offset + 8,
            })),
        }
    }
}
