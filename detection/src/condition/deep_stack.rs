//! Stack space for functions that recurse over conditions.

/// Enough stack for the deepest allowed condition. In debug builds, a function needs about 4 KiB
/// for each of the [`super::DEPTH_MAX`] levels. Untouched pages cost nothing.
const STACK_BYTES: usize = 32 << 20;

/// Runs `f` on a new stack of [`STACK_BYTES`], since the current thread's stack may be too small.
pub(crate) fn with_deep_stack<T>(f: impl FnOnce() -> T) -> T {
    stacker::grow(STACK_BYTES, f)
}

/// Like [`with_deep_stack`], but stays on the current stack if it has at least half as much left.
pub(crate) fn with_deep_stack_if_needed<T>(f: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_BYTES / 2, STACK_BYTES, f)
}
