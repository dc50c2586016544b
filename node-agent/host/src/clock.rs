//! System clocks for the agent's internal alerts and metrics. Events carry their own timestamps.

use std::time::{SystemTime, UNIX_EPOCH};

use nix::time::{ClockId, clock_gettime};
use tiercel_alert::Timestamp;

/// Returns the current time.
pub fn now() -> Timestamp {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX))
}

/// Returns nanoseconds since boot, on the same clock as kernel events.
///
/// Returns `u64::MAX` if the clock can't be read. The capture loop buffers recent events to sort
/// them, and this value makes every event look old enough to release.
pub fn boot_ns() -> u64 {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(u64::MAX, |now| {
        let seconds = u64::try_from(now.tv_sec()).unwrap_or_default();
        seconds * 1_000_000_000 + u64::try_from(now.tv_nsec()).unwrap_or_default()
    })
}
