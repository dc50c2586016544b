//! A counting allocator.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    // One counter per thread, because a shared one would cause contention.
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of allocations made by this thread.
pub(crate) fn allocations() -> u64 {
    ALLOCATIONS.get()
}

fn count_allocation() {
    ALLOCATIONS.set(ALLOCATIONS.get() + 1);
}

/// The system allocator with a counter.
#[derive(Debug)]
pub(crate) struct CountingAllocator;

// SAFETY: every call is forwarded unchanged to the system allocator, and the counter doesn't
// allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        // SAFETY: the caller upholds the `GlobalAlloc` contract, which is all that `System`
        // requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: `pointer` was allocated by `System` with this layout, through `alloc` or
        // `realloc`.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count_allocation();
        // SAFETY: see `dealloc`.
        unsafe { System.realloc(pointer, layout, size) }
    }
}
