//! Integer sets, represented as a bounded number of intervals.

/// Maximum number of intervals that the BPF programs can test. Beyond this, the closest intervals
/// are merged.
const INTERVALS_MAX: usize = 8;

/// A set of integers, stored as sorted, disjoint, non-adjacent intervals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranges(Vec<(i64, i64)>);

impl Ranges {
    /// Creates a set from inclusive intervals. If there are more than [`INTERVALS_MAX`], the
    /// closest ones are merged, which yields a superset.
    pub(crate) fn new(intervals: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut sorted: Vec<(i64, i64)> = intervals
            .into_iter()
            .filter(|(low, high)| low <= high)
            .collect();
        sorted.sort_unstable();

        // Merge overlapping and adjacent intervals.
        let mut merged: Vec<(i64, i64)> = Vec::new();
        for (low, high) in sorted {
            match merged.last_mut() {
                Some((_, last)) if low <= last.saturating_add(1) => *last = high.max(*last),
                _ => merged.push((low, high)),
            }
        }

        // Close the smallest gaps until the set is within the limit.
        while merged.len() > INTERVALS_MAX {
            let gap = |i: &usize| i128::from(merged[i + 1].0) - i128::from(merged[*i].1);
            let nearest = (0..merged.len() - 1)
                .min_by_key(gap)
                .expect("there are at least two intervals");
            merged[nearest].1 = merged.remove(nearest + 1).1;
        }
        Self(merged)
    }

    /// Creates the complement of `numbers`.
    pub(crate) fn all_but(numbers: impl IntoIterator<Item = i64>) -> Self {
        let mut sorted: Vec<i64> = numbers.into_iter().collect();
        sorted.sort_unstable();
        let lows = std::iter::once(Some(i64::MIN))
            .chain(sorted.iter().map(|number| number.checked_add(1)));
        let highs = sorted
            .iter()
            .map(|number| number.checked_sub(1))
            .chain(std::iter::once(Some(i64::MAX)));
        Self::new(
            lows.zip(highs)
                .filter_map(|(low, high)| Some((low?, high?))),
        )
    }

    /// Creates the set of all numbers.
    pub(crate) fn all() -> Self {
        Self(vec![(i64::MIN, i64::MAX)])
    }

    /// Returns the inclusive intervals.
    pub fn intervals(&self) -> &[(i64, i64)] {
        &self.0
    }

    /// Returns whether the set contains the number.
    pub fn contains(&self, number: i64) -> bool {
        self.0
            .iter()
            .any(|(low, high)| (*low..=*high).contains(&number))
    }

    pub(crate) fn union(&self, other: &Self) -> Self {
        Self::new(self.0.iter().chain(&other.0).copied())
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let pairs = self
            .0
            .iter()
            .flat_map(|left| other.0.iter().map(move |right| (left, right)));
        Self::new(pairs.map(|(left, right)| (left.0.max(right.0), left.1.min(right.1))))
    }

    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().all(|(low, high)| {
            other
                .0
                .iter()
                .any(|outer| outer.0 <= *low && *high <= outer.1)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_operations() {
        let ranges = Ranges::new([(1, 1), (3, 3), (5, 9), (9, 12)]);
        assert_eq!(ranges.intervals(), [(1, 1), (3, 3), (5, 12)]);
        assert_eq!(
            Ranges::all_but([3, 1]).intervals(),
            [(i64::MIN, 0), (2, 2), (4, i64::MAX)]
        );
        assert_eq!(
            ranges.intersection(&Ranges::new([(2, 6)])).intervals(),
            [(3, 3), (5, 6)]
        );
        assert_eq!(ranges.union(&Ranges::new([(2, 4)])).intervals(), [(1, 12)]);
        assert!(Ranges::new([(6, 7)]).is_subset(&ranges) && !Ranges::all().is_subset(&ranges));
        assert_eq!(Ranges::all_but([]), Ranges::all());
    }

    #[test]
    fn excess_intervals_merge_into_superset() {
        let many = Ranges::new((0..100).map(|i| (i * 10, i * 10)));
        assert!(many.intervals().len() <= INTERVALS_MAX);
        assert!((0..100).all(|i| many.contains(i * 10)));
        let holes = Ranges::all_but((0..100).map(|i| i * 10));
        assert!((0..1000).all(|number| number % 10 == 0 || holes.contains(number)));
    }
}
