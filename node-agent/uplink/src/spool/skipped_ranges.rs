//! Ranges of sequence numbers that a stream skips because their alerts are no longer in the spool.
//! Each range has a reason and per-rule alert counts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_proto::{Sequence, v1};

/// The maximum number of rules counted individually per range. A rule set has about 100 rules, and
/// only a few of them are involved in an alert storm.
const RULES_MAX: usize = 64;

/// The name under which all other rules are counted.
const OTHER_RULES: &str = "(other)";

/// The reason an alert is no longer in the spool.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum SkipReason {
    /// The lane was full, and its oldest alerts were evicted.
    OverQuota,
    /// The disk failed, and the alert was evicted from memory or lost when the agent exited.
    DiskFailed,
    /// The alert could not be read from disk.
    Corrupt,
    /// The alert was acked by a cluster that has since lost its state. The agent doesn't count this
    /// as a loss.
    AckedByPreviousCluster,
    /// The cluster acked the alert before its stream was assigned a new spool ID.
    AckedUnderPreviousId,
}

impl SkipReason {
    /// The reasons that are exported as metrics.
    pub const EXPORTED: [Self; 4] = [
        Self::OverQuota,
        Self::DiskFailed,
        Self::Corrupt,
        Self::AckedByPreviousCluster,
    ];

    /// Returns the name used in the protocol and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether the alerts were dropped without ever being acked.
    pub(super) fn is_loss(self) -> bool {
        match self {
            Self::OverQuota | Self::DiskFailed | Self::Corrupt => true,
            Self::AckedByPreviousCluster | Self::AckedUnderPreviousId => false,
        }
    }
}

/// Per-rule alert counts, for up to [`RULES_MAX`] rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RuleCounts(BTreeMap<String, u64>);

impl RuleCounts {
    pub(super) fn add(&mut self, rule: &str, count: u64) {
        let has_room = self.0.contains_key(rule) || self.0.len() < RULES_MAX;
        let name = if has_room { rule } else { OTHER_RULES };
        *self.0.entry(name.to_owned()).or_default() += count;
    }

    fn merge(&mut self, other: Self) {
        for (rule, count) in other.0 {
            self.add(&rule, count);
        }
    }
}

/// Consecutive alerts that were skipped for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SkippedRange {
    pub(super) first: Sequence,
    /// The length of the range, which is at least 1.
    pub(super) count: u64,
    pub(super) reason: SkipReason,
    pub(super) alerts_by_rule: RuleCounts,
}

impl SkippedRange {
    /// Returns the exclusive end of the range.
    pub(super) fn end(&self) -> Sequence {
        self.first.plus(self.count)
    }

    pub(super) fn to_wire(&self) -> v1::SkippedRange {
        v1::SkippedRange {
            count: self.count,
            reason: self.reason.name().to_owned(),
            alerts_by_rule: self.alerts_by_rule.0.clone(),
        }
    }
}

/// One stream's skipped ranges. They never overlap, and adjacent ranges with the same reason are
/// merged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SkippedRanges(BTreeMap<Sequence, SkippedRange>);

impl SkippedRanges {
    pub(super) fn from_ranges(ranges: Vec<SkippedRange>) -> Self {
        let mut skipped = Self::default();
        for range in ranges.into_iter().filter(|range| range.count > 0) {
            skipped.insert(range);
        }
        skipped
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = &SkippedRange> {
        self.0.values()
    }

    /// Adds a range, replacing any ranges that it covers. Returns the number of newly skipped
    /// alerts.
    pub(super) fn insert(&mut self, mut range: SkippedRange) -> u64 {
        let before = self.total();

        // If an earlier range overlaps the start of the new range, trim the new range.
        if let Some((_, earlier)) = self.0.range(..range.first).next_back()
            && earlier.end() > range.first
        {
            if earlier.end() >= range.end() {
                return 0;
            }
            range.count = range.end().0 - earlier.end().0;
            range.first = earlier.end();
        }

        // The new range absorbs any ranges that start within it, growing to cover them if
        // necessary.
        let covered: Vec<_> = self
            .0
            .range(range.first..range.end())
            .map(|(first, _)| *first)
            .collect();
        for first in covered {
            let inner = self.0.remove(&first).expect("the key was just read");
            range.count = range.count.max(inner.end().0 - range.first.0);
            if inner.reason == range.reason {
                range.alerts_by_rule.merge(inner.alerts_by_rule);
            }
        }

        self.insert_and_merge(range);
        self.total() - before
    }

    /// Inserts a range, merging it with neighbors that have the same reason.
    fn insert_and_merge(&mut self, mut range: SkippedRange) {
        if let Some(mut after) = self
            .0
            .get(&range.end())
            .filter(|after| after.reason == range.reason)
            .cloned()
        {
            self.0.remove(&after.first);
            range.count += after.count;
            range
                .alerts_by_rule
                .merge(std::mem::take(&mut after.alerts_by_rule));
        }

        if let Some((_, before)) = self.0.range_mut(..range.first).next_back()
            && before.end() == range.first
            && before.reason == range.reason
        {
            before.count += range.count;
            before.alerts_by_rule.merge(range.alerts_by_rule);
            return;
        }
        self.0.insert(range.first, range);
    }

    /// Returns the range containing `sequence`, trimmed to start there.
    pub(super) fn at(&self, sequence: Sequence) -> Option<SkippedRange> {
        let (_, range) = self.0.range(..=sequence).next_back()?;
        (range.end() > sequence).then(|| {
            let count = range.end().0 - sequence.0;
            SkippedRange {
                first: sequence,
                count,
                ..range.clone()
            }
        })
    }

    /// Returns the start of the first range at or after `sequence`.
    pub(super) fn next_start(&self, sequence: Sequence) -> Option<Sequence> {
        self.0.range(sequence..).next().map(|(first, _)| *first)
    }

    /// Removes everything before `sequence`. Returns the number of skipped alerts removed.
    pub(super) fn remove_before(&mut self, sequence: Sequence) -> u64 {
        let before = self.total();
        let rest = self.at(sequence);
        self.0.retain(|first, _| *first >= sequence);
        if let Some(rest) = rest {
            self.0.insert(rest.first, rest);
        }
        before - self.total()
    }

    /// Returns the total number of skipped alerts.
    pub(super) fn total(&self) -> u64 {
        self.0.values().map(|range| range.count).sum()
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn range(first: u64, count: u64, reason: SkipReason) -> SkippedRange {
        let mut alerts_by_rule = RuleCounts::default();
        alerts_by_rule.add("r", count);
        SkippedRange {
            first: Sequence(first),
            count,
            reason,
            alerts_by_rule,
        }
    }

    #[track_caller]
    fn check(ranges: &[SkippedRange], expected: Expect) {
        let mut skipped = SkippedRanges::default();
        let mut text = String::new();
        for range in ranges {
            text += &format!("+{} ", skipped.insert(range.clone()));
        }
        for range in skipped.ranges() {
            text += &format!("[{}..{} {}]", range.first, range.end(), range.reason.name());
        }
        expected.assert_eq(&text);
    }

    #[test]
    fn adjacent_ranges_with_the_same_reason_are_merged() {
        use SkipReason::{Corrupt, OverQuota};
        check(
            &[range(1, 3, OverQuota), range(4, 2, OverQuota)],
            expect!["+3 +2 [1..6 over_quota]"],
        );
        check(
            &[range(4, 2, OverQuota), range(1, 3, OverQuota)],
            expect!["+2 +3 [1..6 over_quota]"],
        );
        check(
            &[range(1, 3, Corrupt), range(4, 2, OverQuota)],
            expect!["+3 +2 [1..4 corrupt][4..6 over_quota]"],
        );
    }

    #[test]
    fn overlapping_sequences_are_counted_once() {
        use SkipReason::{Corrupt, OverQuota};
        check(
            &[range(2, 2, Corrupt), range(1, 5, OverQuota)],
            expect!["+2 +3 [1..6 over_quota]"],
        );
        check(
            &[range(1, 5, OverQuota), range(2, 2, Corrupt)],
            expect!["+5 +0 [1..6 over_quota]"],
        );
        check(
            &[range(1, 3, Corrupt), range(2, 4, OverQuota)],
            expect!["+3 +2 [1..4 corrupt][4..6 over_quota]"],
        );
        check(
            &[range(3, 4, Corrupt), range(1, 3, OverQuota)],
            expect!["+4 +2 [1..7 over_quota]"],
        );
    }

    #[test]
    fn ack_trims_range() {
        let mut skipped = SkippedRanges::from_ranges(vec![range(3, 4, SkipReason::Corrupt)]);
        assert_eq!(skipped.remove_before(Sequence(5)), 2);
        assert_eq!(skipped.at(Sequence(5)).map(|range| range.count), Some(2));
        assert_eq!(skipped.at(Sequence(4)), None);
        assert_eq!(skipped.next_start(Sequence(1)), Some(Sequence(5)));
        assert_eq!(skipped.remove_before(Sequence(7)), 2);
        assert_eq!(skipped, SkippedRanges::default());
    }

    #[test]
    fn rules_above_the_limit_are_counted_together() {
        let mut rules = RuleCounts::default();
        for rule in 0..RULES_MAX + 10 {
            rules.add(&format!("rule {rule:03}"), 2);
        }
        assert_eq!(rules.0.len(), RULES_MAX + 1);
        assert_eq!(rules.0[OTHER_RULES], 20);
    }
}
