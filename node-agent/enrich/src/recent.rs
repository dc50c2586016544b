//! An approximate LRU map.

use std::collections::HashMap;
use std::hash::Hash;

/// Holds at least the `CAPACITY` most recently used entries, and at most twice that many.
///
/// Entries are split into two generations. When the young generation fills up, it replaces the old
/// one. Monitored processes can influence the keys, so the maps use the standard library's
/// HashDoS-resistant hasher.
#[derive(Debug)]
pub(super) struct RecentMap<K, V, const CAPACITY: usize> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    evicted: u64,
}

impl<K, V, const CAPACITY: usize> Default for RecentMap<K, V, CAPACITY> {
    fn default() -> Self {
        Self {
            young: HashMap::new(),
            old: HashMap::new(),
            evicted: 0,
        }
    }
}

impl<K: Eq + Hash, V, const CAPACITY: usize> RecentMap<K, V, CAPACITY> {
    /// Returns a value and marks it as recently used.
    pub(super) fn get(&mut self, key: &K) -> Option<&V> {
        if let Some((key, value)) = self.old.remove_entry(key) {
            self.insert(key, value);
        }
        self.young.get(key)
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
