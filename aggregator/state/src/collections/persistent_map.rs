//! A copy-on-write ordered map. Clones are cheap because they share unmodified parts.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The maximum number of entries per part. Larger parts make cloning cheaper but the first write to
/// each part more expensive.
const PART_ENTRIES_MAX: usize = 128;

/// The maximum number of entries by which a part's capacity grows at a time. Always doubling the
/// capacity would waste a third of the memory.
const GROWTH_MAX: usize = 16;

/// An ordered map, split into parts that each hold a contiguous key range. It serializes like a
/// regular map.
#[derive(Debug, Clone)]
pub(crate) struct PersistentMap<K, V> {
    /// Each part is paired with a lower bound for its keys, which is greater than every key in the
    /// previous part.
    parts: VecDeque<(K, Arc<Part<K, V>>)>,
    len: usize,
}

/// A run of adjacent entries. Keys are stored separately from values so that searches touch less
/// memory.
#[derive(Debug, Clone)]
struct Part<K, V> {
    keys: Vec<K>,
    values: Vec<V>,
}

impl<K, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        Self {
            parts: VecDeque::new(),
            len: 0,
        }
    }
}

impl<K: Ord + Copy, V: Clone> PersistentMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        let (_, part) = self.parts.get(self.part_index(key))?;
        part.keys
            .binary_search(&key)
            .ok()
            .map(|at| &part.values[at])
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        let index = self.part_index(key);
        let (_, part) = self.parts.get_mut(index)?;
        let at = part.keys.binary_search(&key).ok()?;
        Some(&mut Arc::make_mut(part).values[at])
    }

    /// Returns the lowest key.
    pub(crate) fn first(&self) -> Option<K> {
        self.parts.front().map(|(_, part)| part.keys[0])
    }

    /// Inserts or replaces a value. Copies only the affected part, and only if it's shared with a
    /// clone.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let index = self.part_index(key);
        // Only an empty map has no parts.
        let Some((lower_bound, part)) = self.parts.get_mut(index) else {
            self.parts.push_back((
                key,
                Arc::new(Part {
                    keys: vec![key],
                    values: vec![value],
                }),
            ));
            self.len = 1;
            return;
        };

        *lower_bound = key.min(*lower_bound);
        let part = Arc::make_mut(part);
        match part.keys.binary_search(&key) {
            Ok(at) => part.values[at] = value,
            Err(at) => {
                self.len += 1;

                if let Some(upper) = part.insert(at, key, value) {
                    self.parts
                        .insert(index + 1, (upper.keys[0], Arc::new(upper)));
                }
            }
        }
    }

    /// Removes an entry and returns its value.
    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let index = self.part_index(key);
        let (_, part) = self.parts.get_mut(index)?;
        let at = part.keys.binary_search(&key).ok()?;
        let part = Arc::make_mut(part);
        let value = part.remove(at);
        self.len -= 1;
        if part.keys.is_empty() {
            self.parts.remove(index);
        }
        Some(value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.parts
            .iter()
            .flat_map(|(_, part)| part.keys.iter().zip(&part.values))
    }

    /// Index of the part that contains the key or would contain it.
    fn part_index(&self, key: K) -> usize {
        self.parts
            .partition_point(|(lower_bound, _)| *lower_bound <= key)
            .saturating_sub(1)
    }
}

impl<K: Ord + Copy, V: Clone + PartialEq> PartialEq for PersistentMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Copy, V: Clone + Eq> Eq for PersistentMap<K, V> {}

impl<K: Copy, V> Part<K, V> {
    /// Inserts an entry. If the part had to be split, returns the new part, which holds the higher
    /// keys.
    fn insert(&mut self, at: usize, key: K, value: V) -> Option<Self> {
        if self.keys.len() == self.keys.capacity() {
            let growth = GROWTH_MAX.min(self.keys.len());
            self.keys.reserve_exact(growth);
            self.values.reserve_exact(growth);
        }
        self.keys.insert(at, key);
        self.values.insert(at, value);
        if self.keys.len() <= PART_ENTRIES_MAX {
            return None;
        }

        // When appending, split at the end so that ascending keys produce full parts.
        let split_at = if at == PART_ENTRIES_MAX {
            at
        } else {
            PART_ENTRIES_MAX / 2
        };
        let upper = Self {
            keys: self.keys.split_off(split_at),
            values: self.values.split_off(split_at),
        };
        self.shrink_to_fit();
        Some(upper)
    }

    fn remove(&mut self, at: usize) -> V {
        self.keys.remove(at);
        let value = self.values.remove(at);
        if self.keys.len() < self.keys.capacity() / 2 {
            self.shrink_to_fit();
        }
        value
    }

    fn shrink_to_fit(&mut self) {
        self.keys.shrink_to_fit();
        self.values.shrink_to_fit();
    }
}

impl<K: Ord + Copy, V: Clone> FromIterator<(K, V)> for PersistentMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        entries
            .into_iter()
            .for_each(|(key, value)| map.insert(key, value));
        map
    }
}

impl<K: Ord + Copy + Serialize, V: Clone + Serialize> Serialize for PersistentMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len))?;
        self.iter()
            .try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de, K: Ord + Copy + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de>
    for PersistentMap<K, V>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Ord + Copy + Deserialize<'de>, V: Clone + Deserialize<'de>> Visitor<'de>
    for MapVisitor<K, V>
{
    type Value = PersistentMap<K, V>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = PersistentMap::default();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn entries(map: &PersistentMap<u16, u32>) -> Vec<(u16, u32)> {
        map.iter().map(|(key, value)| (*key, *value)).collect()
    }

    proptest! {
        /// Clones must be unaffected by later changes to the original.
        #[test]
        fn map_and_its_copies_behave_like_a_btree_map(
            steps in prop::collection::vec((0_u8..8, 0_u16..2_000), 1..3_000),
            copied_after in 0_usize..3_000,
        ) {
            let (mut map, mut plain) = (PersistentMap::default(), BTreeMap::new());
            let mut copies = None;
            for (number, (step, key)) in (0_u32..).zip(steps) {
                // Five out of eight steps are inserts, so the map grows. The rest remove a key,
                // remove the first key, or change a value.
                match step {
                    0..5 => {
                        map.insert(key, number);
                        plain.insert(key, number);
                    }
                    5 => prop_assert_eq!(map.remove(key), plain.remove(&key)),
                    6 => {
                        let least = plain.pop_first();
                        prop_assert_eq!(map.first(), least.map(|(key, _)| key));
                        prop_assert_eq!(map.first().and_then(|key| map.remove(key)), least.map(|(_, value)| value));
                    }
                    _ => {
                        map.get_mut(key).into_iter().for_each(|value| *value = number);
                        plain.get_mut(&key).into_iter().for_each(|value| *value = number);
                    }
                }
                prop_assert_eq!((map.len(), map.get(key)), (plain.len(), plain.get(&key)));
                if number as usize == copied_after {
                    copies = Some((map.clone(), plain.clone()));
                }
            }

            // Both the clone and the final map must match their `BTreeMap` in content and encoding.
            for (map, plain) in copies.into_iter().chain([(map, plain)]) {
                prop_assert_eq!(entries(&map), plain.clone().into_iter().collect::<Vec<_>>());
                let bytes = tiercel_codec::encode(&map).unwrap();
                prop_assert_eq!(&bytes, &tiercel_codec::encode(&plain).unwrap());
                prop_assert_eq!(entries(&tiercel_codec::decode(&bytes).unwrap()), entries(&map));
            }
        }
    }

    #[test]
    fn clone_shares_unchanged_parts() {
        let mut map: PersistentMap<u16, u32> = (0..10_000).map(|key| (key, 0)).collect();
        let copy = map.clone();
        map.insert(77, 1);
        map.remove(5_000);
        let unshared = map
            .parts
            .iter()
            .zip(&copy.parts)
            .filter(|((_, part), (_, copied))| !Arc::ptr_eq(part, copied));
        assert_eq!((unshared.count(), map.parts.len()), (2, 79));
        assert_eq!((copy.get(77), copy.get(5_000)), (Some(&0), Some(&0)));
    }
}
