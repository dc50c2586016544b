//! A set of event kinds.

use super::EventKind;

const WORDS: usize = EventKind::COUNT.div_ceil(64);

/// A set of event kinds as a bitmap.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct KindSet([u64; WORDS]);

impl KindSet {
    pub const EMPTY: Self = Self([0; WORDS]);

    pub fn all() -> Self {
        EventKind::all().collect()
    }

    pub fn insert(&mut self, kind: EventKind) {
        self.0[kind.index() / 64] |= 1 << (kind.index() % 64);
    }

    pub fn contains(&self, kind: EventKind) -> bool {
        self.0[kind.index() / 64] & (1 << (kind.index() % 64)) != 0
    }

    /// Returns the number of kinds.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::EMPTY
    }

    /// Returns the kinds that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        self.zip(other, |left, right| left | right)
    }

    /// Returns the kinds that are in both sets.
    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        self.zip(other, |left, right| left & right)
    }

    /// Returns the kinds that are not in the set.
    #[must_use]
    pub fn complement(self) -> Self {
        Self::all().zip(self, |all, bits| all & !bits)
    }

    /// Returns the kinds, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = EventKind> + '_ {
        EventKind::all().filter(|kind| self.contains(*kind))
    }

    fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self(std::array::from_fn(|word| {
            combine(self.0[word], other.0[word])
        }))
    }
}

impl FromIterator<EventKind> for KindSet {
    fn from_iter<I: IntoIterator<Item = EventKind>>(kinds: I) -> Self {
        let mut set = Self::EMPTY;
        kinds.into_iter().for_each(|kind| set.insert(kind));
        set
    }
}

impl std::fmt::Debug for KindSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
