//! Applies the retention. Old alerts expire, and when the history is full, the senders that use the
//! most space lose alerts.

use std::sync::Arc;

use tiercel_state::{Sender, UnixMillis};

use crate::HistoryError;
use crate::block::Entry;
use crate::record::Span;
use crate::segment::{Segment, Segments};
use crate::shares::{self, Usage};

/// A segment is not merged with the next one if it is more than this many times as large. Further
/// small segments will follow, and each merge rewrites both files.
const MERGE_RATIO_MAX: u64 = 4;

/// What one run has removed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Removed {
    /// Alerts above the maximum age.
    pub(crate) expired: u64,
    /// Alerts removed to make room.
    pub(crate) evicted: u64,
    /// The sender that lost the most data in the last eviction.
    pub(crate) top_sender: Option<Sender>,
}

impl Segments {
    /// Applies the retention and merges small segments. `other_bytes` is the size of other files of
    /// the history.
    pub(crate) fn trim(&self, now: UnixMillis, other_bytes: u64) -> Result<Removed, HistoryError> {
        let mut removed = Removed::default();

        // Each round makes one change, and then releases the lock for others.
        loop {
            let _changing = self.changing.lock();
            self.remove_damaged_blocks()?;
            let segments = self.list();

            // Expired alerts are removed first. Then alerts are evicted while the history is too
            // large. Merging comes last.
            if let Some(segment) = segments
                .iter()
                .find(|segment| self.is_overdue(segment, now))
            {
                let is_kept =
                    |entry: &Entry| entry.cursor.received_at >= self.retention.oldest_kept(now);
                removed.expired += self.retain(std::slice::from_ref(segment), is_kept)?;
            } else if let Some((at, mut excess)) = self.next_eviction(&segments, other_bytes)? {
                // `excess` has the bytes that each sender must lose in segment `at`. `take`
                // subtracts an alert from them, and returns false if nothing was left.
                removed.top_sender = excess.largest_sender().cloned();
                removed.evicted += self.retain(&segments[at..=at], |entry| !excess.take(entry))?;
            } else if let Some(pair) = segments
                .windows(2)
                .find(|pair| self.can_merge(&pair[0], &pair[1]))
            {
                // `retain` rewrites the segments together, so keeping every alert merges them.
                self.retain(pair, |_| true)?;
            } else {
                return Ok(removed);
            }
        }
    }

    /// Whether the oldest alert of the segment must be removed because of its age.
    fn is_overdue(&self, segment: &Segment, now: UnixMillis) -> bool {
        let ends = segment.blocks.iter().find_map(|block| block.summary.ends);
        ends.is_some_and(|(oldest, _)| self.retention.is_overdue(oldest.received_at, now))
    }

    /// Whether two segments have no gap between them, and are small enough to become one.
    fn can_merge(&self, first: &Segment, second: &Segment) -> bool {
        first.span.through.number == second.span.after.number
            && first.bytes <= MERGE_RATIO_MAX * second.bytes
            && first.bytes + second.bytes <= self.retention.segment_bytes()
    }

    /// If the history is full, chooses the segment to rewrite next: the one that must lose the
    /// largest fraction of its alerts. Returns its index, and how much each sender must lose in it.
    fn next_eviction(
        &self,
        segments: &[Arc<Segment>],
        other_bytes: u64,
    ) -> Result<Option<(usize, Usage)>, HistoryError> {
        // Room for four segments stays free: a merged segment exists together with the two that it
        // replaces, and the next segment of the writer can have twice the usual size.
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

        // `usages` counts uncompressed bytes, so the limit on disk is scaled to that unit. The
        // target is an eighth below the limit, so that each rewrite frees enough to be worth its
        // cost.
        let target_on_disk = bytes_max - bytes_max / 8;
        let total: u64 = usages.iter().map(|usage| usage.total()).sum();
        let total_max = u128::from(total) * u128::from(target_on_disk) / u128::from(bytes);
        let excess = shares::excess(&usages, total_max.try_into().unwrap_or(u64::MAX));

        // `excess` has one entry for each segment. Fractions are compared in thousandths. `rev`
        // makes the oldest segment win a tie.
        let losers = excess
            .into_iter()
            .enumerate()
            .filter(|(_, excess)| excess.total() > 0);
        Ok(losers
            .rev()
            .max_by_key(|(at, excess)| excess.total() * 1000 / usages[*at].total()))
    }

    /// Rewrites segments with only the alerts that pass `is_kept`. Returns how many were removed.
    fn retain(
        &self,
        old: &[Arc<Segment>],
        mut is_kept: impl FnMut(&Entry) -> bool,
    ) -> Result<u64, HistoryError> {
        let blocks: Vec<_> = old
            .iter()
            .flat_map(|segment| segment.blocks.clone())
            .collect();
        let mut removed = 0;
        let kept = self.rewrite(&blocks, Span::ALL, |entry| {
            let is_kept = is_kept(entry);
            removed += u64::from(!is_kept);
            is_kept
        })?;
        self.replace(old, &kept).map(|()| removed)
    }
}

/// Returns the size of the alerts of each sender in a segment. It is read from disk only once.
fn usage(segment: &Segment) -> Result<&Usage, HistoryError> {
    if let Some(usage) = segment.usage.get() {
        return Ok(usage);
    }
    let mut usage = Usage::default();
    for block in &segment.blocks {
        for entry in block.read(|reader| reader.entries())?.unwrap_or_default() {
            usage.add(&entry);
        }
    }
    Ok(segment.usage.get_or_init(|| usage))
}
