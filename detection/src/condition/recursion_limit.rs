//! Stack space for functions that recurse over conditions.

/// Stack size for the deepest condition. Without optimisation, one function needs about 4 KiB for
/// each of the [`super::DEPTH_MAX`] levels. Unused pages cost nothing.
const STACK_BYTES: usize = 32 << 20;

/// Runs a function with this stack size, because the stack of the current thread may be too small.
pub(crate) fn with_deep_stack<T>(act: impl FnOnce() -> T) -> T {
    stacker::grow(STACK_BYTES, act)
}
