//! Applies the retention: old alerts expire, and when the history is full, the senders that use most lose theirs.

use std::sync::Arc;

use tiercel_state::{Sender, UnixMillis};

use crate::block::Entry;
use crate::record::Span;
use crate::segment::{Segment, Segments};
use crate::shares::{self, Usage};
use crate::{HistoryError, lock};

/// What one run has removed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Removed {
    /// Alerts above the maximum age.
    pub(crate) expired: u64,
    /// Alerts removed to make room.
    pub(crate) evicted: u64,
    /// The sender that lost most to make room.
    pub(crate) top_sender: Option<Sender>,
}

impl Segments {
    /// Applies the retention and merges small segments. `other_bytes` is the size of other files of the history.
    pub(crate) fn trim(&self, now: UnixMillis, other_bytes: u64) -> Result<Removed, HistoryError> {
        let mut removed = Removed::default();
        let is_overdue = |segment: &&Arc<Segment>| {
            let oldest = segment.blocks.iter().find_map(|block| block.summary.ends);
            oldest.is_some_and(|(oldest, _)| self.retention.is_overdue(oldest.received_at, now))
        };
        // A segment is not rewritten for a much smaller one after it: more of those follow.
        let is_small = |pair: &&[Arc<Segment>]| {
            pair[0].span.through.number == pair[1].span.after.number
                && pair[0].bytes <= 4 * pair[1].bytes
                && pair[0].bytes + pair[1].bytes <= self.retention.segment_bytes()
        };
        loop {
            let _changing = lock(&self.changing);
            self.remove_damaged_blocks()?;
            let segments = self.list();
            if let Some(segment) = segments.iter().find(is_overdue) {
                let is_kept =
                    |entry: &Entry| entry.cursor.received_at >= self.retention.oldest_kept(now);
                removed.expired += self.retain(std::slice::from_ref(segment), is_kept)?;
            } else if let Some((at, mut excess)) = self.next_eviction(&segments, other_bytes)? {
                removed.top_sender = excess.largest_sender().cloned();
                removed.evicted += self.retain(&segments[at..=at], |entry| !excess.take(entry))?;
            } else if let Some(pair) = segments.windows(2).find(is_small) {
                self.retain(pair, |_| true)?;
            } else {
                return Ok(removed);
            }
        }
    }

    /// Chooses the segment that loses the largest part, because rewriting it frees most space, and what it loses.
    fn next_eviction(
        &self,
        segments: &[Arc<Segment>],
        other_bytes: u64,
    ) -> Result<Option<(usize, Usage)>, HistoryError> {
        // A new segment exists together with the two that it replaces, and the next one can be twice as large.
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
        // Shares are measured before compression. With less than the possible share, there are segments that lose much.
        let total: u64 = usages.iter().map(|usage| usage.total()).sum();
        let total_max =
            u128::from(total) * u128::from(bytes_max - bytes_max / 8) / u128::from(bytes);
        let excess = shares::excess(&usages, total_max.try_into().unwrap_or(u64::MAX));
        let losers = excess
            .into_iter()
            .enumerate()
            .filter(|(_, excess)| excess.total() > 0);
        Ok(losers
            .rev()
            .max_by_key(|(at, excess)| excess.total() * 1000 / usages[*at].total()))
    }

    /// Replaces segments by one without the alerts that are not kept, and returns their number.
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

fn usage(segment: &Segment) -> Result<&Usage, HistoryError> {
    if let Some(usage) = segment.usage.get() {
        return Ok(usage);
    }
    let mut usage = Usage::default();
    for block in &segment.blocks {
        block
            .read(|reader| reader.entries())?
            .iter()
            .flatten()
            .for_each(|entry| usage.add(entry));
    }
    Ok(segment.usage.get_or_init(|| usage))
}
