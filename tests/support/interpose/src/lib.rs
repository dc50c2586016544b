//! Overrides libc functions so that tests can simulate time, randomness and power cuts.
//!
//! The linker picks this crate's symbols over libc's. The code under test therefore runs
//! unmodified, using its usual `Instant::now`, timers, random numbers and files, while a test can
//! simulate a minute in a second, reproduce a run exactly, or cut the power in the middle of a
//! write. When no simulation is active, every call passes through to the kernel.
//!
//! [`simulate`] takes over time and randomness. [`Journal`] records the writes to a directory and
//! replays them up to a power cut, modeling each file as a [`Disk`].
//!
//! This crate must not depend on other workspace crates.

mod disk;
mod files;
mod random;
mod time;

use std::time::Duration;

pub use disk::Disk;
pub use files::Journal;

/// Simulates time and randomness for the rest of the process's lifetime.
///
/// Time stands still while code runs, and jumps to the next timer when the runtime is idle. The
/// runtime must be single-threaded. All random numbers are derived from `seed`.
pub fn simulate(seed: u64, unix_time: Duration) {
    random::init(seed);
    time::init(unix_time);
}

/// Sets the wall clock ahead; timers are not affected.
pub fn set_wall_clock_ahead(offset: Duration) {
    time::set_ahead(offset);
}
