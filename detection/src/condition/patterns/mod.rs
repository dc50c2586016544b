//! Falco-compatible glob, path prefix and regex matching.

pub(super) mod glob;
pub(super) mod path_prefix;
pub(super) mod posix;

/// A string that a matching value must equal, start with or contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Pattern<'a> {
    Exact(&'a [u8]),
    Prefix(&'a [u8]),
    Substring(&'a [u8]),
}
