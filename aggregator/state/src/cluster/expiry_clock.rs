//! The clock that determines when retained data expires.
//!
//! It follows cluster time but ignores a forward jump until the jump is confirmed. A jump can be
//! caused by an outage or a restore, but also by a bad clock, and the state can't tell which. An
//! operator can confirm a jump immediately. Otherwise, the leader confirms it after a day if the
//! members' clocks still agree.

use serde::{Deserialize, Serialize};

use crate::time::UnixMillis;

/// The longest gap between commands that doesn't count as a jump. The leader commits a command at
/// least once an hour.
const GAP_MS_MAX: u64 = 2 * 3_600_000;

/// How long the leader waits before it confirms a jump.
const CONFIRM_DELAY_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ExpiryClock {
    /// The latest confirmed time. Advancing to it doesn't count as a jump.
    confirmed: UnixMillis,
    jump: Option<TimeJump>,
}

/// One or more unconfirmed jumps in cluster time. Retention ignores them, so a bad clock can't
/// delete data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeJump {
    /// The combined length of the jumps.
    pub length_ms: u64,
    /// When the leader may confirm the jumps.
    pub confirm_at: UnixMillis,
}

impl TimeJump {
    /// Returns the cluster time right after the latest jump.
    pub fn at(self) -> UnixMillis {
        UnixMillis(self.confirm_at.0.saturating_sub(CONFIRM_DELAY_MS))
    }
}

impl ExpiryClock {
    /// Returns the unconfirmed jump that would result from advancing from `before` to `now`.
    pub(crate) fn jump(&self, before: UnixMillis, now: UnixMillis) -> Option<TimeJump> {
        let gap_ms = now.since_ms(before.max(self.confirmed));
        let is_first_command = before == UnixMillis(0);
        if gap_ms <= GAP_MS_MAX || is_first_command {
            return self.jump;
        }

        Some(TimeJump {
            length_ms: gap_ms + self.jump.map_or(0, |earlier| earlier.length_ms),
            confirm_at: now.plus_ms(CONFIRM_DELAY_MS),
        })
    }

    pub(crate) fn advance(&mut self, before: UnixMillis, now: UnixMillis) {
        self.jump = self.jump(before, now);
    }

    /// Confirms all jumps up to `time`.
    pub(crate) fn confirm(&mut self, time: UnixMillis) {
        self.confirmed = time;
        self.jump = None;
    }
}
