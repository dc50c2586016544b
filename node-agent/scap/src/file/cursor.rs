//! Bounds-checked reads from a block.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::ScapError;

/// A read position within a block. Tracks the file offset for error messages.
#[derive(Debug, Clone)]
pub(super) struct Cursor<'a> {
    rest: &'a [u8],
    offset: u64,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor for `bytes`, which are at `offset` in the file.
    pub(super) fn new(bytes: &'a [u8], offset: u64) -> Self {
        Self {
            rest: bytes,
            offset,
        }
    }

    /// Returns the number of remaining bytes.
    pub(super) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns an error for the current offset.
    pub(super) fn malformed(&self, reason: &'static str) -> ScapError {
        ScapError::Malformed {
            offset: self.offset,
            reason,
        }
    }

    /// Reads `count` bytes.
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], ScapError> {
        let Some((taken, rest)) = self.rest.split_at_checked(count) else {
            return Err(self.malformed("length exceeds the block size"));
        };
        self.rest = rest;
        self.offset += count as u64;
        Ok(taken)
    }

    /// Returns a cursor for the next `count` bytes.
    pub(super) fn subcursor(&mut self, count: usize) -> Result<Self, ScapError> {
        let offset = self.offset;
        Ok(Self {
            rest: self.take(count)?,
            offset,
        })
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], ScapError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(super) fn u8(&mut self) -> Result<u8, ScapError> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(super) fn u16(&mut self) -> Result<u16, ScapError> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(super) fn u32(&mut self) -> Result<u32, ScapError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(super) fn u64(&mut self) -> Result<u64, ScapError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(super) fn i64(&mut self) -> Result<i64, ScapError> {
        Ok(i64::from_le_bytes(self.array()?))
    }

    /// Reads bytes with a 16-bit length prefix.
    pub(super) fn read_length_prefixed(&mut self) -> Result<&'a [u8], ScapError> {
        let length = self.u16()?;
        self.take(usize::from(length))
    }

    /// Reads a string with a 16-bit length prefix.
    pub(super) fn string(&mut self) -> Result<String, ScapError> {
        self.read_length_prefixed()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    /// Reads an IPv4 address in network byte order.
    pub(super) fn ipv4(&mut self) -> Result<IpAddr, ScapError> {
        Ok(Ipv4Addr::from(self.array::<4>()?).into())
    }

    /// Reads an IPv6 address in network byte order.
    pub(super) fn ipv6(&mut self) -> Result<IpAddr, ScapError> {
        Ok(Ipv6Addr::from(self.array::<16>()?).into())
    }
}
