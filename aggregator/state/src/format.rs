//! Storage format versions. See [`codec`](crate::codec) for how to add one.

/// The newest format that this release reads and writes.
pub const FORMAT: u32 = 7;

/// The oldest format that this release reads and writes, which is the previous release's newest.
pub(crate) const FIRST_FORMAT: u32 = 7;
