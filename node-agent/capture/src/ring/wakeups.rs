//! Turns a ring buffer's wakeups off while it's busy enough to be polled.
//!
//! The kernel wakes the reader when it commits a record that starts exactly at the consumer
//! position. Records are 8-byte aligned, so the reader turns wakeups off by publishing a position
//! that is one byte short. To turn them back on, it publishes the real position and then reads the
//! ring. Either that read sees a record, or the record's writer sees the position and wakes the
//! reader, however long the writer was delayed.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::sync::atomic::{AtomicUsize, Ordering, fence};

/// Waking the reader costs the traced process several microseconds, so each ring is limited to 250
/// wakeups per second, with a burst of 16.
const INTERVAL_NS: u64 = 4_000_000;
const BURST_NS: u64 = 16 * INTERVAL_NS;

const RECORD_ALIGNMENT: usize = 8;

/// Limits one ring buffer's wakeup rate.
pub(super) struct Wakeups {
    position: ConsumerPosition,
    /// Each read that finds records advances this time by [`INTERVAL_NS`].
    used_until_ns: u64,
    are_enabled: bool,
}

impl Wakeups {
    pub(super) fn new(ring: BorrowedFd<'_>) -> io::Result<Self> {
        Ok(Self {
            position: ConsumerPosition::map(ring)?,
            used_until_ns: 0,
            are_enabled: true,
        })
    }

    pub(super) fn are_enabled(&self) -> bool {
        self.are_enabled
    }

    /// Turns wakeups back on if the ring has gone quiet. The caller must then read the ring.
    pub(super) fn before_read(&mut self, now_ns: u64) {
        if !self.are_enabled && !self.exceeds_rate(now_ns) {
            self.are_enabled = true;
            self.position.hold_back(0);
            fence(Ordering::SeqCst);
        }
    }

    /// Counts a read that found records, and turns wakeups off if such reads are too frequent.
    pub(super) fn after_records(&mut self, now_ns: u64) {
        self.used_until_ns = self
            .used_until_ns
            .clamp(now_ns, now_ns.saturating_add(BURST_NS))
            .saturating_add(INTERVAL_NS);

        // Consuming a record publishes the real position, so this is needed after every read.
        if self.exceeds_rate(now_ns) {
            self.are_enabled = false;
            self.position.hold_back(1);
        }
    }

    fn exceeds_rate(&self, now_ns: u64) -> bool {
        self.used_until_ns > now_ns.saturating_add(BURST_NS)
    }
}

/// A mapping of the consumer position that the kernel sees. aya keeps a private copy of the
/// position, so changing this one doesn't affect what is read.
struct ConsumerPosition(*mut usize);

// SAFETY: the mapping isn't tied to a thread and is only accessed atomically.
unsafe impl Send for ConsumerPosition {}

impl ConsumerPosition {
    fn map(ring: BorrowedFd<'_>) -> io::Result<Self> {
        // SAFETY: the kernel picks an unused address, so no existing memory is affected.
        let address = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                size_of::<usize>(),
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED,
                ring.as_raw_fd(),
                0,
            )
        };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self(address.cast()))
    }

    /// Publishes a position that is `bytes` short of the next record.
    fn hold_back(&self, bytes: usize) {
        // SAFETY: the pointer is page-aligned and stays mapped until `self` is dropped.
        let position = unsafe { AtomicUsize::from_ptr(self.0) };
        let next_record = position
            .load(Ordering::Relaxed)
            .next_multiple_of(RECORD_ALIGNMENT);
        position.store(next_record.saturating_sub(bytes), Ordering::Release);
    }
}

impl Drop for ConsumerPosition {
    fn drop(&mut self) {
        // SAFETY: `map` created this mapping, and no references to it remain.
        unsafe { libc::munmap(self.0.cast(), size_of::<usize>()) };
    }
}
