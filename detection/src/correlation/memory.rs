//! What correlations remember about earlier events, and what they forget if that is too much.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use tiercel_alert::{FieldValue, Text, Timestamp};

/// What an allocator adds to a block.
const ALLOCATION_BYTES: usize = 16;

/// The nodes of a B-tree can be more than half empty.
const ENTRY_BYTES: usize = size_of::<(Slot, Entry)>() * 5 / 2;

/// A hash of the values of a key and of what is stored under it. Attackers choose keys, so no hash table is used.
pub(super) type Slot = u128;

#[derive(Debug)]
pub(super) struct Entry {
    /// It expires `within` after this time, in nanoseconds of the source's clock.
    pub(super) at: u64,
    /// Who has caused it: `container 1a2b3c4d5e6f` or `user 1000`.
    pub(super) owner: Box<str>,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    /// The steps that a partial match has passed. Without an order, each step is an entry of its own.
    Steps(Vec<StepEvent>),
    /// The latest events of a step with `count`, oldest first: the time, and a hash of the `distinct` values.
    Window(VecDeque<(u64, u128)>),
    /// A threshold has raised its alert.
    Quiet,
}

/// What the alert needs of the event of a step.
#[derive(Debug)]
pub(crate) struct StepEvent {
    pub(crate) time: Timestamp,
    /// What happened, for people.
    pub(crate) summary: Box<str>,
    /// The values of [`Step::stored`](super::Step::stored).
    pub(crate) values: Box<[(Text, FieldValue)]>,
}

impl Entry {
    fn bytes(&self) -> usize {
        let value = |(_, value): &(Text, FieldValue)| match value {
            FieldValue::Text(text) => text.len() + 2 * ALLOCATION_BYTES,
            FieldValue::Missing
            | FieldValue::Bool(_)
            | FieldValue::Signed(_)
            | FieldValue::Unsigned(_)
            | FieldValue::Float(_)
            | FieldValue::List(_) => 0,
        };
        let step = |it: &StepEvent| {
            it.summary.len()
                + size_of_val(&*it.values)
                + it.values.iter().map(value).sum::<usize>()
                + 2 * ALLOCATION_BYTES
        };
        let content = match &self.content {
            Content::Steps(steps) => {
                steps.capacity() * size_of::<StepEvent>() + steps.iter().map(step).sum::<usize>()
            }
            Content::Window(events) => events.capacity() * size_of::<(u64, u128)>(),
            Content::Quiet => 0,
        };
        ENTRY_BYTES + self.owner.len() + content + 2 * ALLOCATION_BYTES
    }
}

/// The entries of one correlation.
#[derive(Debug, Default)]
pub(super) struct Memory {
    entries: BTreeMap<Slot, Entry>,
    bytes: usize,
}

impl Memory {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&Entry> {
        self.entries.get(&slot)
    }

    pub(super) fn take(&mut self, slot: Slot) -> Option<Entry> {
        self.entries
            .remove(&slot)
            .inspect(|entry| self.bytes -= entry.bytes())
    }

    /// Replaces what the slot has.
    pub(super) fn put(&mut self, slot: Slot, entry: Entry) {
        self.bytes += entry.bytes();
        self.bytes -= self
            .entries
            .insert(slot, entry)
            .map_or(0, |replaced| replaced.bytes());
    }

    /// Removes the entries from before this time, and returns their number.
    pub(super) fn expire(&mut self, before: u64) -> u64 {
        let expired = self.entries.extract_if(.., |_, entry| entry.at < before);
        expired
            .map(|(_, entry)| self.bytes -= entry.bytes())
            .count() as u64
    }
}

/// Chooses entries of at least this size together, each the oldest one of the pair of memory and owner that uses most.
/// Returns them in that order, with the index of their memory.
pub(super) fn victims<'a>(
    memories: impl Iterator<Item = &'a Memory>,
    mut excess: usize,
) -> Vec<(usize, Slot)> {
    let mut shares: BTreeMap<(usize, &str), (usize, BinaryHeap<_>)> = BTreeMap::new();
    for (index, memory) in memories.enumerate() {
        for (slot, entry) in &memory.entries {
            let (bytes, entries) = shares.entry((index, &entry.owner)).or_default();
            *bytes += entry.bytes();
            entries.push(Reverse((entry.at, slot, entry.bytes())));
        }
    }
    let mut largest: BinaryHeap<_> = shares
        .iter()
        .map(|(pair, (bytes, _))| (*bytes, *pair))
        .collect();
    let mut victims = Vec::new();
    while excess > 0
        && let Some((share, pair)) = largest.pop()
        && let Some(Reverse((_, slot, bytes))) =
            shares.get_mut(&pair).and_then(|(_, entries)| entries.pop())
    {
        victims.push((pair.0, *slot));
        excess = excess.saturating_sub(bytes);
        largest.push((share - bytes, pair));
    }
    victims
}
