//! A map with a size limit whose entries expire. Beyond the limit, the entry that expires first is
//! evicted.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::UnixMillis;

/// A map whose entries each have an end time. It is serialised without its index by that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    from = "BTreeMap<K, (UnixMillis, V)>",
    into = "BTreeMap<K, (UnixMillis, V)>",
    bound(
        serialize = "K: Ord + Copy + Serialize, V: Clone + Serialize",
        deserialize = "K: Ord + Copy + Deserialize<'de>, V: Deserialize<'de>"
    )
)]
pub(crate) struct Expiring<K: Ord, V> {
    by_key: BTreeMap<K, (UnixMillis, V)>,
    by_end: BTreeSet<(UnixMillis, K)>,
}

impl<K: Ord + Copy, V> From<BTreeMap<K, (UnixMillis, V)>> for Expiring<K, V> {
    fn from(by_key: BTreeMap<K, (UnixMillis, V)>) -> Self {
        let by_end = by_key
            .iter()
            .map(|(key, (ends_at, _))| (*ends_at, *key))
            .collect();
        Self { by_key, by_end }
    }
}

impl<K: Ord, V> From<Expiring<K, V>> for BTreeMap<K, (UnixMillis, V)> {
    fn from(expiring: Expiring<K, V>) -> Self {
        expiring.by_key
    }
}

impl<K: Ord, V> Default for Expiring<K, V> {
    fn default() -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_end: BTreeSet::new(),
        }
    }
}

impl<K: Ord + Copy, V> Expiring<K, V> {
    /// Inserts an entry and returns how many others were evicted for it.
    pub(crate) fn insert(
        &mut self,
        key: K,
        ends_at: UnixMillis,
        value: V,
        entries_max: usize,
    ) -> u64 {
        self.remove(key);
        let mut evicted = 0;
        while self.by_key.len() >= entries_max {
            let Some((_, first)) = self.by_end.pop_first() else {
                break;
            };
            self.by_key.remove(&first);
            evicted += 1;
        }
        self.by_key.insert(key, (ends_at, value));
        self.by_end.insert((ends_at, key));
        evicted
    }

    /// Returns the value unless it has expired.
    pub(crate) fn get(&self, key: K, now: UnixMillis) -> Option<&V> {
        self.by_key
            .get(&key)
            .filter(|(ends_at, _)| now < *ends_at)
            .map(|(_, value)| value)
    }

    /// Removes an entry and returns its value, even if it has expired.
    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let (ends_at, value) = self.by_key.remove(&key)?;
        self.by_end.remove(&(ends_at, key));
        Some(value)
    }

    /// Removes the entry that has expired first, and returns its value.
    pub(crate) fn take_expired(&mut self, now: UnixMillis) -> Option<V> {
        let (_, key) = self.by_end.first().filter(|(ends_at, _)| *ends_at <= now)?;
        self.remove(*key)
    }

    /// Removes expired entries.
    pub(crate) fn expire(&mut self, now: UnixMillis) {
        while self.take_expired(now).is_some() {}
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, UnixMillis, &V)> {
        self.by_key
            .iter()
            .map(|(key, (ends_at, value))| (key, *ends_at, value))
    }
}
