//! Storage format versions. See [`codec`](crate::codec) for how to add one.

/// The newest format that this release reads and writes.
pub const FORMAT: u32 = 6;

/// The oldest format that this release reads. Only pre-release builds wrote older formats.
pub(crate) const FIRST_FORMAT: u32 = 6;
