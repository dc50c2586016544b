//! Limits of the history, and the sizes of segments and blocks that follow from them.

use std::time::Duration;

use tiercel_state::UnixMillis;

use crate::block;
use crate::record::Span;

/// Number of segments in a full history. More segments follow the limit more closely, but are more
/// files.
const SEGMENTS: u64 = 64;

/// Smaller segments compress badly.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// Larger segments take too much memory while they are written.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// Alerts expire late by up to `retention_time` divided by this number, so that a segment is not
/// rewritten for each of its alerts.
const EXPIRY_PARTS: u32 = 32;

/// Limits of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// `retention_time`: maximum age, based on the time of arrival.
    pub age_max: Duration,
    /// `retention_size`: maximum size of all files in bytes.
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
    /// Alerts received before this time are removed.
    pub(crate) fn oldest_kept(&self, now: UnixMillis) -> UnixMillis {
        let age_ms = u64::try_from(self.age_max.as_millis()).unwrap_or(u64::MAX);
        UnixMillis(now.0.saturating_sub(age_ms))
    }

    /// Returns the gaps before and between these spans, oldest first, except gaps whose alerts have
    /// expired anyway.
    pub(crate) fn gaps_between(
        &self,
        spans: impl Iterator<Item = Span>,
        now: UnixMillis,
    ) -> Vec<Span> {
        let oldest_kept = self.oldest_kept(now);
        Span::between(spans.collect())
            .into_iter()
            .filter(|gap| gap.through.received_at >= oldest_kept)
            .collect()
    }

    /// Whether an alert of this time must be removed now.
    pub(crate) fn is_overdue(&self, received_at: UnixMillis, now: UnixMillis) -> bool {
        let age_max = self.age_max.saturating_add(self.age_max / EXPIRY_PARTS);
        received_at < Self { age_max, ..*self }.oldest_kept(now)
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        (self.bytes_max / SEGMENTS).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
    }

    /// Size of a block before compression. It fits into a segment even if it cannot be compressed.
    pub(crate) fn block_bytes(&self) -> usize {
        usize::try_from(self.segment_bytes())
            .unwrap_or(usize::MAX)
            .min(block::BYTES_MAX)
    }
}
