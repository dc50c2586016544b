//! The time by which old things are deleted. It does not follow a jump of the cluster's time until the
//! jump is confirmed, because the cause may be a wrong clock. An outage and a restore look the same.
//! An operator can confirm a jump at once; the leader does so after a day, if the clocks still agree.

use serde::{Deserialize, Serialize};

use crate::UnixMillis;

/// A longer time between two commands is a jump. The leader commits a command at least once an hour.
const GAP_MS_MAX: u64 = 2 * 3_600_000;

/// How long the leader waits before it confirms a jump.
const HOLD_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ExpiryClock {
    /// A time that an operator has confirmed. Advancing to it is no jump.
    confirmed: UnixMillis,
    jump: Option<TimeJump>,
}

/// Jumps of the cluster's time that deletion does not follow yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeJump {
    /// The sum of the jumps.
    pub length_ms: u64,
    /// When the leader may confirm them.
    pub held_until: UnixMillis,
}

impl TimeJump {
    /// Returns the time to which the last of the jumps has led.
    pub fn at(self) -> UnixMillis {
        UnixMillis(self.held_until.0.saturating_sub(HOLD_MS))
    }
}

impl ExpiryClock {
    /// Returns the jump that is held if the time of the state advances from `before` to `now`.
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

    /// Follows all jumps up to this time at once.
    pub(crate) fn confirm(&mut self, time: UnixMillis) {
        self.confirmed = time;
        self.jump = None;
    }
}
