//! Buffered reading for capture files, without per-record allocations.
//!
//! [`ReadBuffer`] returns any number of bytes as a contiguous slice of its internal buffer, so
//! capture readers can parse them in place.
//!
//! This crate must not depend on other workspace crates.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

/// The read size: enough for several hundred events, but small enough to fit in the CPU cache.
const READ_BYTES: usize = 64 << 10;

/// Opens a file for use with a [`ReadBuffer`].
pub fn open(path: &Path) -> io::Result<BufReader<File>> {
    Ok(BufReader::with_capacity(READ_BYTES, File::open(path)?))
}

/// A buffered reader that returns contiguous slices. The buffer grows only as data is read, so a
/// corrupt length field in the input can't cause a huge allocation.
pub struct ReadBuffer {
    input: Box<dyn BufRead + Send>,
    bytes: Vec<u8>,
    /// The number of bytes already consumed from the front of `bytes`.
    consumed: usize,
    offset: u64,
}

impl std::fmt::Debug for ReadBuffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadBuffer")
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}

impl ReadBuffer {
    /// Creates a buffer that reads from the input's current position.
    pub fn new(input: impl BufRead + Send + 'static) -> Self {
        Self {
            input: Box::new(input),
            bytes: Vec::new(),
            consumed: 0,
            offset: 0,
        }
    }

    /// Returns the position of the next byte in the input.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next `count` bytes, or fewer at EOF, without consuming them.
    #[inline]
    pub fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        if self.bytes.len() - self.consumed < count {
            self.fill(count)?;
        }
        let rest = &self.bytes[self.consumed..];
        Ok(rest.get(..count).unwrap_or(rest))
    }

    /// Consumes and returns the next `count` bytes, or fewer at EOF.
    #[inline]
    pub fn take(&mut self, count: usize) -> io::Result<&[u8]> {
        let count = self.peek(count)?.len();
        self.consumed += count;
        self.offset += count as u64;
        Ok(&self.bytes[self.consumed - count..self.consumed])
    }

    #[cold]
    fn fill(&mut self, count: usize) -> io::Result<()> {
        self.bytes.drain(..std::mem::take(&mut self.consumed));
        while self.bytes.len() < count {
            match self.input.fill_buf() {
                Ok([]) => break,
                Ok(chunk) => {
                    self.bytes.extend_from_slice(chunk);
                    let length = chunk.len();
                    self.input.consume(length);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Reads a little-endian `u32` at `offset`. Returns `None` if it is out of bounds.
#[inline]
pub fn read_u32_le(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_span_reads_and_stop_at_eof() {
        let mut buffer = ReadBuffer::new(BufReader::with_capacity(3, &b"0123456789"[..]));
        assert_eq!(buffer.take(2).unwrap(), b"01");
        assert_eq!(buffer.peek(6).unwrap(), b"234567");
        assert_eq!(buffer.take(5).unwrap(), b"23456");
        assert_eq!(buffer.take(usize::MAX).unwrap(), b"789");
        assert_eq!(buffer.take(1).unwrap(), b"");
        assert_eq!(buffer.offset(), 10);
    }
}
