//! The clock used for retention. It ignores a jump in cluster time until the jump is confirmed,
//! because a bad clock is indistinguishable from an outage or a restore. An operator can confirm a
//! jump immediately. Otherwise, the leader confirms it after a day if the members' clocks still
//! agree.

use serde::{Deserialize, Serialize};

use crate::UnixMillis;

/// The longest gap between commands that doesn't count as a jump. The leader commits a command at
/// least once an hour.
const GAP_MS_MAX: u64 = 2 * 3_600_000;

/// How long the leader waits before it confirms a jump.
const HOLD_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ExpiryClock {
    /// The latest confirmed time. Advancing to it doesn't count as a jump.
    confirmed: UnixMillis,
    jump: Option<TimeJump>,
}

/// Unconfirmed clock jumps. Retention ignores them, so a bad clock can't delete data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeJump {
    /// The sum of the jumps.
    pub length_ms: u64,
    /// When the leader may confirm the jumps.
    pub held_until: UnixMillis,
}

impl TimeJump {
    /// Returns the cluster time right after the latest jump.
    pub fn at(self) -> UnixMillis {
        UnixMillis(self.held_until.0.saturating_sub(HOLD_MS))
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
            held_until: now.plus_ms(HOLD_MS),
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
