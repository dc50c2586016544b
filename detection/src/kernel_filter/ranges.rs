//! Sets of integers as a limited number of intervals.

/// Maximum number of intervals, because the BPF programs test a limited number. If there are more,
/// the nearest ones are merged.
const INTERVALS_MAX: usize = 8;

/// A set of integers: sorted intervals that do not overlap or touch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranges(Vec<(i64, i64)>);

impl Ranges {
    /// Creates a set from inclusive intervals. If there are more than [`INTERVALS_MAX`], the
    /// closest intervals are merged, so the set then also contains the numbers between them.
    pub(crate) fn new(intervals: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut sorted: Vec<(i64, i64)> = intervals
            .into_iter()
            .filter(|(low, high)| low <= high)
            .collect();
        sorted.sort_unstable();

        // Join the intervals that overlap or touch.
        let mut joined: Vec<(i64, i64)> = Vec::new();
        for (low, high) in sorted {
            match joined.last_mut() {
                Some((_, last)) if low <= last.saturating_add(1) => *last = high.max(*last),
                _ => joined.push((low, high)),
            }
        }

        // Close the smallest gaps until few enough intervals remain.
        while joined.len() > INTERVALS_MAX {
            let gap = |at: &usize| i128::from(joined[at + 1].0) - i128::from(joined[*at].1);
            let nearest = (0..joined.len() - 1)
                .min_by_key(gap)
                .expect("there are more intervals than the bound");
            joined[nearest].1 = joined.remove(nearest + 1).1;
        }
        Self(joined)
    }

    /// Creates the set of all numbers except these.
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

    pub(crate) fn is_within(&self, other: &Self) -> bool {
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
        let odd = Ranges::new([(1, 1), (3, 3), (5, 9), (9, 12)]);
        assert_eq!(odd.intervals(), [(1, 1), (3, 3), (5, 12)]);
        assert_eq!(
            Ranges::all_but([3, 1]).intervals(),
            [(i64::MIN, 0), (2, 2), (4, i64::MAX)]
        );
        assert_eq!(
            odd.intersection(&Ranges::new([(2, 6)])).intervals(),
            [(3, 3), (5, 6)]
        );
        assert_eq!(odd.union(&Ranges::new([(2, 4)])).intervals(), [(1, 12)]);
        assert!(Ranges::new([(6, 7)]).is_within(&odd) && !Ranges::all().is_within(&odd));
        assert_eq!(Ranges::all_but([]), Ranges::all());
    }

    #[test]
    fn too_many_intervals_are_merged_to_a_superset() {
        let many = Ranges::new((0..100).map(|at| (at * 10, at * 10)));
        assert!(many.intervals().len() <= INTERVALS_MAX);
        assert!((0..100).all(|at| many.contains(at * 10)));
        let holes = Ranges::all_but((0..100).map(|at| at * 10));
        assert!((0..1000).all(|number| number % 10 == 0 || holes.contains(number)));
    }
}
