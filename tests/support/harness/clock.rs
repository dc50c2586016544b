//! Wrong wall clocks for single processes. Their monotonic clocks are unchanged.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// Path of the library from Debian's package libfaketime, below the directory of the architecture.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// A killed process leaves the library's files in `/dev/shm`, named by its PID. On Debian 13, a
/// later process with the same PID can hang at its start. Our clocks do not need these files.
const WITHOUT_SHARED_MEMORY: &str = "FAKETIME_DISABLE_SHM=1";

/// Wall clock that is wrong by a number of seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkewedClock {
    library: PathBuf,
    seconds_ahead: i64,
}

impl SkewedClock {
    /// Returns `None` if libfaketime is not installed.
    pub fn new(seconds_ahead: i64) -> Option<Self> {
        Some(Self {
            library: library()?,
            seconds_ahead,
        })
    }

    /// Environment variables for the process.
    pub(super) fn environment(&self) -> [String; 5] {
        [
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME={:+}s", self.seconds_ahead),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
            WITHOUT_SHARED_MEMORY.to_owned(),
        ]
    }
}

/// Wall clock that can be changed while its processes run.
#[derive(Debug)]
pub struct AdjustableClock {
    library: PathBuf,
    file: PathBuf,
}

impl AdjustableClock {
    /// How long a running process may still see the previous time. libfaketime reads the file again
    /// when its copy is more than a whole second old.
    pub const DELAY: Duration = Duration::from_millis(2_100);

    /// Creates a clock with the true time, whose offset is kept in `file`. Returns `None` if
    /// libfaketime is not installed.
    pub fn new(file: &Path) -> Option<Self> {
        let clock = Self {
            library: library()?,
            file: file.to_owned(),
        };
        clock.set(0).ok()?;
        Some(clock)
    }

    /// Sets the difference to the true time.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn set(&self, seconds_ahead: i64) -> std::io::Result<()> {
        let partial = self.file.with_extension("partial");
        std::fs::write(&partial, format!("{seconds_ahead:+}s\n"))?;
        std::fs::rename(partial, &self.file)
    }

    /// Environment variables for a process, as arguments of `env`.
    pub fn environment(&self) -> [String; 6] {
        [
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.file.display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
            WITHOUT_SHARED_MEMORY.to_owned(),
        ]
    }
}

fn library() -> Option<PathBuf> {
    let directories = std::fs::read_dir("/usr/lib").ok()?.flatten();
    directories
        .map(|directory| directory.path().join(LIBRARY))
        .find(|library| library.is_file())
}
