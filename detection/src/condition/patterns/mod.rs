//! Globs, path prefixes and regular expressions, as Falco matches them.

pub(super) mod glob;
pub(super) mod path_prefix;
pub(super) mod posix;

/// A text that a matching value must equal, begin with or contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Pattern<'a> {
    /// The value equals this text.
    Exact(&'a [u8]),
    /// The value begins with this text.
    Prefix(&'a [u8]),
    /// The value contains this text.
    Within(&'a [u8]),
}
