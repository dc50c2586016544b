//! Retention limits, and the sizes of segments (history files) and blocks that are derived from
//! these limits.

use std::time::Duration;

use tiercel_state::UnixMillis;

use crate::block;
use crate::holds::Holds;
use crate::record::Span;

/// The number of segments in a full history. More segments would track the size limit more closely,
/// at the cost of more files.
const SEGMENTS: u64 = 64;

/// Smaller segments compress poorly.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// Larger segments take too much memory to write.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// Expiration can lag by up to `retention_time` divided by this value, to avoid rewriting a segment
/// every time an alert expires.
const EXPIRY_GRACE_DIVISOR: u32 = 32;

/// History retention limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// The maximum age of an alert, measured from its arrival. Set by `retention_time`.
    pub age_max: Duration,
    /// The maximum total size of the history's files. Set by `retention_size`.
    pub bytes_max: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            age_max: Duration::from_secs(30 * 24 * 3600),
            bytes_max: 1 << 30,
        }
    }
}

impl Retention {
    /// Returns the cutoff time. Alerts received before it have expired.
    pub(crate) fn cutoff(&self, now: UnixMillis) -> UnixMillis {
        let age_ms = u64::try_from(self.age_max.as_millis()).unwrap_or(u64::MAX);
        UnixMillis(now.0.saturating_sub(age_ms))
    }

    /// Returns the gaps before and between `spans`, oldest first, ignoring any that have expired
    /// and are too old to contain evidence.
    pub(crate) fn gaps_between(
        &self,
        spans: impl Iterator<Item = Span>,
        now: UnixMillis,
        holds: Option<&Holds>,
    ) -> Vec<Span> {
        let oldest_held_at = holds.and_then(|holds| holds.oldest_at);
        let cutoff = self.cutoff(now).min(oldest_held_at.unwrap_or(now));
        Span::gaps_between(spans.collect())
            .into_iter()
            .filter(|gap| gap.through.received_at >= cutoff)
            .collect()
    }

    /// Whether an alert has expired and its grace period has passed.
    pub(crate) fn is_overdue(&self, received_at: UnixMillis, now: UnixMillis) -> bool {
        let age_max = self
            .age_max
            .saturating_add(self.age_max / EXPIRY_GRACE_DIVISOR);
        received_at < Self { age_max, ..*self }.cutoff(now)
    }

    /// Returns the size at which eviction starts. It leaves four segments' worth of headroom: a
    /// merged segment coexists with the two it replaces, and the writer's next segment can be twice
    /// the usual size.
    pub(crate) fn usable_bytes(&self) -> u64 {
        self.bytes_max.saturating_sub(4 * self.segment_bytes())
    }

    /// Whether a history of this size is as large as eviction would leave it, give or take some
    /// expired alerts.
    pub(crate) fn is_full(&self, bytes: u64) -> bool {
        bytes + 2 * self.segment_bytes() >= self.usable_bytes() / 8 * 7
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        (self.bytes_max / SEGMENTS).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }

    /// Returns the uncompressed block size, chosen so that even an incompressible block fits in a
    /// segment.
    pub(crate) fn block_bytes(&self) -> usize {
        usize::try_from(self.segment_bytes())
            .unwrap_or(usize::MAX)
            .min(block::BYTES_MAX)
    }
}
