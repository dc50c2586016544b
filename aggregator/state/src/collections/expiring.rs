//! A bounded map with expiring entries. When it's full, the entry that expires soonest is evicted.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::time::UnixMillis;

/// A map in which each entry has an expiration time. The expiration index isn't serialized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    from = "BTreeMap<K, (UnixMillis, V)>",
    into = "BTreeMap<K, (UnixMillis, V)>",
    bound(
        serialize = "K: Ord + Copy + Serialize, V: Clone + Serialize",
        deserialize = "K: Ord + Copy + Deserialize<'de>, V: Deserialize<'de>"
    )
)]
pub(crate) struct ExpiringMap<K: Ord, V> {
    by_key: BTreeMap<K, (UnixMillis, V)>,
    by_expiry: BTreeSet<(UnixMillis, K)>,
}

impl<K: Ord + Copy, V> From<BTreeMap<K, (UnixMillis, V)>> for ExpiringMap<K, V> {
    fn from(by_key: BTreeMap<K, (UnixMillis, V)>) -> Self {
        let by_expiry = by_key
            .iter()
            .map(|(key, (expires_at, _))| (*expires_at, *key))
            .collect();
        Self { by_key, by_expiry }
    }
}

impl<K: Ord, V> From<ExpiringMap<K, V>> for BTreeMap<K, (UnixMillis, V)> {
    fn from(expiring: ExpiringMap<K, V>) -> Self {
        expiring.by_key
    }
}

impl<K: Ord, V> Default for ExpiringMap<K, V> {
    fn default() -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
        }
    }
}

impl<K: Ord + Copy, V> ExpiringMap<K, V> {
    /// Inserts an entry and returns the number of entries evicted.
    pub(crate) fn insert(
        &mut self,
        key: K,
        expires_at: UnixMillis,
        value: V,
        entries_max: usize,
    ) -> u64 {
        self.remove(key);
        let mut evicted = 0;
        while self.by_key.len() >= entries_max {
            let Some((_, first)) = self.by_expiry.pop_first() else {
                break;
            };
            self.by_key.remove(&first);
            evicted += 1;
        }
        self.by_key.insert(key, (expires_at, value));
        self.by_expiry.insert((expires_at, key));
        evicted
    }

    /// Returns the value unless it has expired.
    pub(crate) fn get(&self, key: K, now: UnixMillis) -> Option<&V> {
        self.by_key
            .get(&key)
            .filter(|(expires_at, _)| now < *expires_at)
            .map(|(_, value)| value)
    }

    /// Removes an entry and returns its value, even if it has expired.
    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let (expires_at, value) = self.by_key.remove(&key)?;
        self.by_expiry.remove(&(expires_at, key));
        Some(value)
    }

    /// Removes the earliest expired entry and returns its value.
    pub(crate) fn take_expired(&mut self, now: UnixMillis) -> Option<V> {
        let (_, key) = self
            .by_expiry
            .first()
            .filter(|(expires_at, _)| *expires_at <= now)?;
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
            .map(|(key, (expires_at, value))| (key, *expires_at, value))
    }
}
