//! Per-process fake wall clocks. Monotonic clocks are unaffected.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The library from Debian's libfaketime package, relative to the multiarch directory.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// Stops libfaketime from creating per-PID files in `/dev/shm`. Our clocks don't need these files,
/// and a killed process leaves them behind. On Debian 13, a process that reuses the PID can then
/// hang at startup.
const DISABLE_SHARED_MEMORY: &str = "FAKETIME_DISABLE_SHM=1";

/// A wall clock with a fixed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkewedClock {
    library: PathBuf,
    seconds_ahead: i64,
}

impl SkewedClock {
    /// Returns `None` if libfaketime is not installed.
    pub fn new(seconds_ahead: i64) -> Option<Self> {
        Some(Self {
            library: find_libfaketime()?,
            seconds_ahead,
        })
    }

    /// Returns the `env` arguments that make a process use this clock.
    pub(super) fn environment(&self) -> [String; 5] {
        [
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME={:+}s", self.seconds_ahead),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
            DISABLE_SHARED_MEMORY.to_owned(),
        ]
    }
}

/// A wall clock that can be adjusted while processes are using it.
#[derive(Debug)]
pub struct AdjustableClock {
    library: PathBuf,
    file: PathBuf,
}

impl AdjustableClock {
    /// How long a running process can take to see a change. libfaketime rereads the file once its
    /// cached copy is more than a full second old.
    pub const PROPAGATION_DELAY: Duration = Duration::from_millis(2_100);

    /// Creates a clock whose offset, initially zero, is stored in `file`. Returns `None` if
    /// libfaketime is not installed.
    pub fn new(file: &Path) -> Option<Self> {
        let clock = Self {
            library: find_libfaketime()?,
            file: file.to_owned(),
        };
        clock.set(0).ok()?;
        Some(clock)
    }

    /// Sets the offset from real time.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn set(&self, seconds_ahead: i64) -> std::io::Result<()> {
        let partial = self.file.with_extension("partial");
        std::fs::write(&partial, format!("{seconds_ahead:+}s\n"))?;
        std::fs::rename(partial, &self.file)
    }

    /// Returns the `env` arguments that make a process use this clock.
    pub fn environment(&self) -> [String; 6] {
        [
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.file.display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
            DISABLE_SHARED_MEMORY.to_owned(),
        ]
    }
}

fn find_libfaketime() -> Option<PathBuf> {
    let directories = std::fs::read_dir("/usr/lib").ok()?.flatten();
    directories
        .map(|directory| directory.path().join(LIBRARY))
        .find(|library| library.is_file())
}
