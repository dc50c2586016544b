//! An approximate LRU map.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};

/// Holds at least the `CAPACITY` most recently used entries, and at most twice that many.
///
/// Entries are split into two generations. When the young generation fills up, it replaces the old
/// one. Monitored processes can influence the keys, so the default hasher is the standard
/// library's HashDoS-resistant one.
#[derive(Debug)]
pub(super) struct RecentMap<K, V, const CAPACITY: usize, S = RandomState> {
    young: HashMap<K, V, S>,
    old: HashMap<K, V, S>,
    evicted: u64,
}

impl<K, V, const CAPACITY: usize, S: Default> Default for RecentMap<K, V, CAPACITY, S> {
    fn default() -> Self {
        Self {
            young: HashMap::default(),
            old: HashMap::default(),
            evicted: 0,
        }
    }
}

impl<K: Eq + Hash, V, const CAPACITY: usize, S: BuildHasher + Default>
    RecentMap<K, V, CAPACITY, S>
{
    /// Returns a value and marks it as recently used.
    pub(super) fn get(&mut self, key: &K) -> Option<&V> {
        if let Some((key, value)) = self.old.remove_entry(key) {
            self.insert(key, value);
        }
        self.young.get(key)
    }

    /// Like [`Self::get`], but inserts the default value if the key is missing.
    pub(super) fn get_or_default(&mut self, key: K) -> &mut V
    where
        K: Clone,
        V: Default,
    {
        if !self.young.contains_key(&key) {
            let value = self.old.remove(&key).unwrap_or_default();
            self.insert(key.clone(), value);
        }
        self.young.entry(key).or_default()
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.old.remove(&key);
        if self.young.len() >= CAPACITY && !self.young.contains_key(&key) {
            self.evicted += self.old.len() as u64;
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }

    /// Returns the total number of evicted entries.
    pub(super) fn evicted(&self) -> u64 {
        self.evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_entry_survives_flood() {
        let mut map = RecentMap::<u32, &str, 4>::default();
        map.insert(0, "in use");
        map.insert(1, "unused");
        for key in 2..100 {
            map.insert(key, "flood");
            assert_eq!(map.get(&0), Some(&"in use"));
        }

        assert_eq!(map.get(&1), None);
        let kept = map.young.len() + map.old.len();
        assert!(kept <= 8);
        assert_eq!(kept as u64 + map.evicted(), 100);
    }
}
