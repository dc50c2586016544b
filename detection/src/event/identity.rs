//! The identities of processes and users.

use tiercel_alert::Text;

/// Length of a clock tick in `/proc`.
pub const NANOSECONDS_PER_TICK: u64 = 10_000_000;

/// Uniquely identifies a process within one boot. The start time guards against PID reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct ProcessKey {
    /// PID on the host.
    pub pid: u32,
    /// The thread group leader's start time, in nanoseconds since boot; 0 if unknown.
    pub started_boot_ns: u64,
}

/// Formats the key as `PID:START_TIME`, such as `4711:123456`. The time is in clock ticks, as in
/// `/proc`, so the string is stable across agent restarts.
impl std::fmt::Display for ProcessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}:{}",
            self.pid,
            self.started_boot_ns / NANOSECONDS_PER_TICK
        )
    }
}

/// A user or group, resolved against the account database that is visible to the process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Numeric ID; `u32::MAX` if unknown or unset.
    pub id: u32,
    /// Account name. If the ID has no account, this is `root` for ID 0 and `<NA>` otherwise.
    pub name: Text,
    /// Home directory; empty if unknown.
    pub home: Text,
    /// Login shell; empty if unknown.
    pub shell: Text,
}

impl Default for User {
    fn default() -> Self {
        Self {
            id: u32::MAX,
            name: "<NA>".into(),
            home: "".into(),
            shell: "".into(),
        }
    }
}
