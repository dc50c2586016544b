//! The numbers of the stored formats; [`codec`](crate::codec) describes how to add one.

/// The newest format that this release reads and writes.
pub const FORMAT: u32 = 6;

/// The oldest format that this release reads. Only builds before the first release wrote lower
/// numbers.
pub(crate) const FIRST_FORMAT: u32 = 6;
