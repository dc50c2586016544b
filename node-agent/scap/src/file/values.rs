//! The encoded parameters of an event.

use std::ops::Range;

/// The largest buffer to reuse. Few events need more, and an oversized buffer wastes memory if it's
/// reused for a long-lived event.
const CAPACITY_MAX: usize = 4096;

/// An event's encoded parameter values, stored in a reusable buffer.
#[derive(Debug, Clone, Default)]
pub struct Values {
    bytes: Vec<u8>,
    /// The position of each value in `bytes`.
    ranges: Vec<Range<usize>>,
}

impl Values {
    /// Returns the value of a parameter.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        self.bytes.get(self.ranges.get(index)?.clone())
    }

    /// Returns all values in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.iter().map(|range| &self.bytes[range.clone()])
    }

    pub(super) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Replaces all values with consecutive slices of `bytes`. `lengths` must add up to
    /// `bytes.len()`.
    pub(super) fn replace(&mut self, bytes: &[u8], lengths: impl Iterator<Item = usize>) {
        if self.bytes.capacity().max(self.ranges.capacity()) > CAPACITY_MAX {
            *self = Self::default();
        }
        self.bytes.clear();
        self.bytes.extend_from_slice(bytes);
        self.ranges.clear();
        let mut end = 0;
        self.ranges.extend(lengths.map(|length| {
            end += length;
            end - length..end
        }));
    }

    /// Appends a value.
    #[inline]
    pub(super) fn push(&mut self, value: &[u8]) {
        self.ranges
            .push(self.bytes.len()..self.bytes.len() + value.len());
        self.bytes.extend_from_slice(value);
    }

    /// Appends a copy of the value at `index`.
    pub(super) fn push_copy(&mut self, index: usize) {
        self.ranges.push(self.ranges[index].clone());
    }

    /// Removes the first `count` values.
    pub(super) fn remove_first(&mut self, count: usize) {
        self.ranges.drain(..count);
    }
}
