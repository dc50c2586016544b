//! Enforces retention by expiring old alerts and, when the history is full, evicting alerts from
//! the senders that use the most space.

use std::sync::Arc;

use tiercel_state::{Sender, UnixMillis};

use crate::HistoryError;
use crate::block::AlertMetadata;
use crate::quotas::{self, Usage};
use crate::record::Span;
use crate::segment::{Segment, Segments};

/// A segment isn't merged with the next segment if it is more than this many times that segment's
/// size. More small segments are likely to follow, and every merge would rewrite the large segment
/// again.
const MERGE_RATIO_MAX: u64 = 4;

/// The result of a retention pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TrimStats {
    /// Alerts that exceeded the maximum age.
    pub(crate) expired: u64,
    /// Alerts removed to make room.
    pub(crate) evicted: u64,
    /// The sender that lost the most data in the last eviction.
    pub(crate) top_sender: Option<Sender>,
}

impl Segments {
    /// Applies retention and merges small segments. `other_bytes` is the size of the history's
    /// non-segment files.
    pub(crate) fn trim(
        &self,
        now: UnixMillis,
        other_bytes: u64,
    ) -> Result<TrimStats, HistoryError> {
        let mut stats = TrimStats::default();

        // Make one change per iteration, releasing the lock in between.
        loop {
            let _guard = self.write_lock.lock();
            self.remove_corrupt_blocks()?;
            let segments = self.list();

            // Expire first, then evict until the history fits, and finally merge.
            if let Some(segment) = segments
                .iter()
                .find(|segment| self.is_overdue(segment, now))
            {
                let keep =
                    |alert: &AlertMetadata| alert.cursor.received_at >= self.retention.cutoff(now);
                stats.expired += self.retain(std::slice::from_ref(segment), keep)?;
            } else if let Some((index, mut excess)) = self.next_eviction(&segments, other_bytes)? {
                stats.top_sender = excess.largest_sender().cloned();
                stats.evicted +=
                    self.retain(&segments[index..=index], |alert| !excess.subtract(alert))?;
            } else if let Some(pair) = segments
                .windows(2)
                .find(|pair| self.can_merge(&pair[0], &pair[1]))
            {
                // `retain` rewrites the segments together, so keeping every alert merges them.
                self.retain(pair, |_| true)?;
            } else {
                return Ok(stats);
            }
        }
    }

    /// Whether the segment's oldest alert is overdue for deletion.
    fn is_overdue(&self, segment: &Segment, now: UnixMillis) -> bool {
        let bounds = segment.blocks.iter().find_map(|block| block.summary.bounds);
        bounds.is_some_and(|(oldest, _)| self.retention.is_overdue(oldest.received_at, now))
    }

    /// Whether two segments are contiguous and small enough to merge.
    fn can_merge(&self, first: &Segment, second: &Segment) -> bool {
        first.span.through.number == second.span.after.number
            && first.bytes <= MERGE_RATIO_MAX * second.bytes
            && first.bytes + second.bytes <= self.retention.segment_bytes()
    }

    /// If the history is full, picks the segment with the largest fraction of data to evict.
    /// Returns its index and the amount to evict per sender.
    fn next_eviction(
        &self,
        segments: &[Arc<Segment>],
        other_bytes: u64,
    ) -> Result<Option<(usize, Usage)>, HistoryError> {
        // Leave four segments' worth of headroom: a merged segment coexists with the two it
        // replaces, and the writer's next segment can be twice the usual size.
        let bytes_max = self
            .retention
            .bytes_max
            .saturating_sub(other_bytes + 4 * self.retention.segment_bytes());
        let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
        if bytes <= bytes_max {
            return Ok(None);
        }

        let usages = segments
            .iter()
            .map(|segment| usage(segment))
            .collect::<Result<Vec<_>, _>>()?;

        // Scale the on-disk limit to uncompressed bytes to match `usages`. Aim one-eighth below the
        // limit so that each rewrite frees enough space to be worthwhile.
        let target_on_disk = bytes_max - bytes_max / 8;
        let total: u64 = usages.iter().map(|usage| usage.total()).sum();
        let total_max = u128::from(total) * u128::from(target_on_disk) / u128::from(bytes);
        let excess = quotas::excess(&usages, total_max.try_into().unwrap_or(u64::MAX));

        // Compare fractions in thousandths. `rev` breaks ties in favor of the oldest segment.
        let candidates = excess
            .into_iter()
            .enumerate()
            .filter(|(_, excess)| excess.total() > 0);
        Ok(candidates
            .rev()
            .max_by_key(|(index, excess)| excess.total() * 1000 / usages[*index].total()))
    }

    /// Rewrites segments with only the alerts that satisfy `keep`. Returns the number removed.
    fn retain(
        &self,
        old: &[Arc<Segment>],
        mut keep: impl FnMut(&AlertMetadata) -> bool,
    ) -> Result<u64, HistoryError> {
        let blocks: Vec<_> = old
            .iter()
            .flat_map(|segment| segment.blocks.clone())
            .collect();
        let mut removed = 0;
        let kept = self.rewrite(&blocks, Span::ALL, |alert| {
            let is_kept = keep(alert);
            removed += u64::from(!is_kept);
            is_kept
        })?;
        self.replace(old, &kept).map(|()| removed)
    }
}

/// Returns a segment's per-sender usage, reading it from disk on first use.
fn usage(segment: &Segment) -> Result<&Usage, HistoryError> {
    if let Some(usage) = segment.usage.get() {
        return Ok(usage);
    }
    let mut usage = Usage::default();
    for block in &segment.blocks {
        for alert in block.read(|reader| reader.metadata())?.unwrap_or_default() {
            usage.add(&alert);
        }
    }
    Ok(segment.usage.get_or_init(|| usage))
}
