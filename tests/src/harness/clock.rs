//! Skewed wall clock for one process; its monotonic clock is unchanged.

use std::path::PathBuf;

/// Path of the library from Debian's package libfaketime, below the directory of the architecture.
const LIBRARY: &str = "faketime/libfaketime.so.1";

/// Wall clock that is wrong by a number of seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkewedClock {
    library: PathBuf,
    seconds_ahead: i64,
}

impl SkewedClock {
    /// Returns `None` if libfaketime is not installed.
    pub fn new(seconds_ahead: i64) -> Option<Self> {
        let directories = std::fs::read_dir("/usr/lib").ok()?.flatten();
        let library = directories
            .map(|directory| directory.path().join(LIBRARY))
            .find(|library| library.is_file())?;
        Some(Self {
            library,
            seconds_ahead,
        })
    }

    /// Environment variables for the process.
    pub(super) fn environment(&self) -> [String; 4] {
        [
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME={:+}s", self.seconds_ahead),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
        ]
    }
}
