//! Reads the parts of a capture file without an allocation for each.
//!
//! [`ReadBuffer`] returns any number of bytes as one slice of its own buffer, so that the readers
//! of capture formats can parse them in place.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

/// Size of one read: several hundred events, and small enough for the cache of a core.
const READ_BYTES: usize = 64 << 10;

/// Opens a file as the input of a [`ReadBuffer`].
pub fn open(path: &Path) -> io::Result<BufReader<File>> {
    Ok(BufReader::with_capacity(READ_BYTES, File::open(path)?))
}

/// A buffer that returns the next bytes of an input in one piece. It grows only with the data that
/// was read, so a corrupt length cannot make it allocate more than the input contains.
pub struct ReadBuffer {
    input: Box<dyn BufRead + Send>,
    bytes: Vec<u8>,
    /// Number of bytes at the start of `bytes` that were taken.
    taken: usize,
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
    /// Starts at the current position of the input.
    pub fn new(input: impl BufRead + Send + 'static) -> Self {
        Self {
            input: Box::new(input),
            bytes: Vec::new(),
            taken: 0,
            offset: 0,
        }
    }

    /// Returns the position of the next byte in the input.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next `count` bytes without advancing; fewer at the end of the input.
    #[inline]
    pub fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        if self.bytes.len() - self.taken < count {
            self.fill(count)?;
        }
        let rest = &self.bytes[self.taken..];
        Ok(rest.get(..count).unwrap_or(rest))
    }

    /// Returns the next `count` bytes and advances; fewer at the end of the input.
    #[inline]
    pub fn take(&mut self, count: usize) -> io::Result<&[u8]> {
        let count = self.peek(count)?.len();
        self.taken += count;
        self.offset += count as u64;
        Ok(&self.bytes[self.taken - count..self.taken])
    }

    #[cold]
    fn fill(&mut self, count: usize) -> io::Result<()> {
        self.bytes.drain(..std::mem::take(&mut self.taken));
        while self.bytes.len() < count {
            match self.input.fill_buf() {
                Ok([]) => break,
                Ok(read) => {
                    self.bytes.extend_from_slice(read);
                    let length = read.len();
                    self.input.consume(length);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Returns the little-endian number at this position; `None` if the bytes end before.
#[inline]
pub fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_span_several_reads_and_end_with_the_input() {
        let mut buffer = ReadBuffer::new(BufReader::with_capacity(3, &b"0123456789"[..]));
        assert_eq!(buffer.take(2).unwrap(), b"01");
        assert_eq!(buffer.peek(6).unwrap(), b"234567");
        assert_eq!(buffer.take(5).unwrap(), b"23456");
        assert_eq!(buffer.take(usize::MAX).unwrap(), b"789");
        assert_eq!(buffer.take(1).unwrap(), b"");
        assert_eq!(buffer.offset(), 10);
    }
}
