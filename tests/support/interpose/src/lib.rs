//! For tests only: replaces functions of the C library to simulate time, randomness and power cuts.
//!
//! The linker prefers the functions of this crate to those of the C library. The code under test
//! therefore runs unchanged, with its own `Instant::now`, timers, random numbers and files, while a
//! test simulates a minute in a second, reproduces a run exactly, or cuts the power at any point of
//! a write. Without a simulation, every call is passed to the kernel.
//!
//! [`simulate`] replaces time and randomness. [`Journal`] records the writes to a directory and
//! replays them up to a power cut, with a [`Disk`] as the model of each file.

mod disk;
mod files;
mod random;
mod time;

use std::time::Duration;

pub use disk::Disk;
pub use files::Journal;

/// Simulates time and randomness for the rest of the process.
///
/// Time does not advance while code runs, and jumps to the next timer when the runtime waits. The
/// runtime must have a single thread. All random numbers are derived from the seed.
pub fn simulate(seed: u64, unix_time: Duration) {
    random::begin(seed);
    time::begin(unix_time);
}

/// Sets the wall clock ahead; timers are not affected.
pub fn set_wall_clock_ahead(by: Duration) {
    time::set_ahead(by);
}
