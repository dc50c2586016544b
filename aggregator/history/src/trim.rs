//! Enforces retention by expiring old alerts and, when the history is full, evicting alerts from
//! the senders that use the most space. Evidence never expires, and is only evicted if it exceeds
//! its quota.

use std::sync::Arc;
use std::time::Instant;

use tiercel_state::{Sender, UnixMillis};

use crate::HistoryError;
use crate::block::AlertMetadata;
use crate::evidence::{self, Evidence};
use crate::holds::{HoldReason, Holds};
use crate::inventory::Inventory;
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
    /// The evicted alerts that belonged to unresolved or confirmed incidents.
    pub(crate) evicted_evidence: u64,
    /// The sender that lost the most data in the last eviction.
    pub(crate) top_sender: Option<Sender>,
}

/// What to evict from one segment.
struct Eviction {
    segment: Arc<Segment>,
    excess: Usage,
    protected: Evidence,
}

impl Segments {
    /// Applies retention and merges small segments. `other_bytes` is the size of the history's
    /// non-segment files.
    pub(crate) fn trim(
        &self,
        now: UnixMillis,
        holds: &Arc<Holds>,
        other_bytes: u64,
    ) -> Result<TrimStats, HistoryError> {
        let mut stats = TrimStats::default();

        // Make one change per iteration, releasing the lock in between.
        loop {
            let _guard = self.write_lock.lock();
            self.remove_corrupt_blocks()?;
            let segments = self.list();

            // Expire first, then evict until the history fits, and finally merge.
            if let Some(segment) = self.next_overdue(&segments, now, holds)? {
                let cutoff = self.retention().cutoff(now);
                stats.expired += self.retain(&[segment], |alert| {
                    alert.cursor.received_at >= cutoff || holds.reason(alert).is_some()
                })?;
            } else if let Some(eviction) = self.next_eviction(&segments, holds, other_bytes)? {
                self.evict(eviction, holds, &mut stats)?;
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

    /// Returns the first segment with an alert that is overdue for deletion.
    fn next_overdue(
        &self,
        segments: &[Arc<Segment>],
        now: UnixMillis,
        holds: &Arc<Holds>,
    ) -> Result<Option<Arc<Segment>>, HistoryError> {
        let is_overdue = |received_at| self.retention().is_overdue(received_at, now);
        for segment in segments {
            // Check the bounds first, because they don't have to be read from disk.
            let bounds = segment.blocks.iter().find_map(|block| block.summary.bounds);
            if bounds.is_some_and(|(oldest, _)| is_overdue(oldest.received_at))
                && self
                    .inventory(segment, holds)?
                    .oldest_unheld_at
                    .is_some_and(is_overdue)
            {
                return Ok(Some(Arc::clone(segment)));
            }
        }
        Ok(None)
    }

    fn inventory(
        &self,
        segment: &Segment,
        holds: &Arc<Holds>,
    ) -> Result<Arc<Inventory>, HistoryError> {
        *self.progress_at.lock() = Instant::now();
        segment.inventory(holds)
    }

    /// Whether two segments are contiguous and small enough to merge.
    fn can_merge(&self, first: &Segment, second: &Segment) -> bool {
        first.span.through.number == second.span.after.number
            && first.bytes <= MERGE_RATIO_MAX * second.bytes
            && first.bytes + second.bytes <= self.retention().segment_bytes()
    }

    /// If the history is full, picks the segment with the largest fraction of data to evict.
    fn next_eviction(
        &self,
        segments: &[Arc<Segment>],
        holds: &Arc<Holds>,
        other_bytes: u64,
    ) -> Result<Option<Eviction>, HistoryError> {
        let bytes_max = self.retention().usable_bytes().saturating_sub(other_bytes);
        let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
        if bytes <= bytes_max {
            return Ok(None);
        }

        let inventories = segments
            .iter()
            .map(|segment| self.inventory(segment, holds))
            .collect::<Result<Vec<_>, _>>()?;

        // Scale the on-disk limit to uncompressed bytes to match the inventories. Aim one-eighth
        // below the limit so that each rewrite frees enough space to be worthwhile.
        let target_on_disk = bytes_max - bytes_max / 8;
        let total: u64 = inventories
            .iter()
            .map(|inventory| inventory.usage.total())
            .sum();
        let total_max = u128::from(total) * u128::from(target_on_disk) / u128::from(bytes);
        let evictions = plan_evictions(
            segments,
            &inventories,
            total_max.try_into().unwrap_or(u64::MAX),
        );

        // Compare fractions in thousandths. `rev` breaks ties in favor of the oldest segment.
        let candidates = evictions
            .into_iter()
            .zip(&inventories)
            .filter(|(eviction, _)| eviction.excess.total() > 0);
        let largest = candidates.rev().max_by_key(|(eviction, inventory)| {
            eviction.excess.total() * 1000 / inventory.usage.total()
        });
        Ok(largest.map(|(eviction, _)| eviction))
    }

    fn evict(
        &self,
        eviction: Eviction,
        holds: &Holds,
        stats: &mut TrimStats,
    ) -> Result<(), HistoryError> {
        let Eviction {
            segment,
            mut excess,
            mut protected,
        } = eviction;
        stats.top_sender = excess.largest_sender().cloned();

        stats.evicted += self.retain(&[segment], |alert| {
            let is_kept = protected.subtract(alert, holds) || !excess.subtract(alert);
            if !is_kept
                && holds
                    .reason(alert)
                    .is_some_and(|reason| matches!(reason, HoldReason::Triaged | HoldReason::Open))
            {
                stats.evicted_evidence += 1;
            }
            is_kept
        })?;
        Ok(())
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

/// Returns what to evict from each segment to bring the total down to `bytes_max`. Senders share
/// the space that protected evidence leaves free.
fn plan_evictions(
    segments: &[Arc<Segment>],
    inventories: &[Arc<Inventory>],
    bytes_max: u64,
) -> Vec<Eviction> {
    let evidence = Vec::from_iter(inventories.iter().map(|inventory| &inventory.evidence));
    let protected = evidence::protected(&evidence, bytes_max);
    let protected_bytes: u64 = protected.iter().map(Evidence::total).sum();

    let evictable: Vec<Usage> = protected
        .iter()
        .zip(inventories)
        .map(|(protected, inventory)| protected.exclude_from(&inventory.usage))
        .collect();
    let excess = quotas::excess(&Vec::from_iter(&evictable), bytes_max - protected_bytes);

    segments
        .iter()
        .cloned()
        .zip(excess)
        .zip(protected)
        .map(|((segment, excess), protected)| Eviction {
            segment,
            excess,
            protected,
        })
        .collect()
}
