//! Stores what correlations need of earlier events, and chooses what to evict if memory is full.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use tiercel_alert::{FieldValue, Text, Timestamp};

/// The estimated overhead of the allocator for each allocated block.
const ALLOCATION_BYTES: usize = 16;

/// The estimated size of an entry in the B-tree, whose nodes can be more than half empty.
const ENTRY_BYTES: usize = size_of::<(Slot, Entry)>() * 5 / 2;

/// The address of an entry: the hash of an event's key plus the index of a step. Attackers choose
/// the keys, so entries are kept in a B-tree and not in a hash table.
pub(super) type Slot = u128;

#[derive(Debug)]
pub(super) struct Entry {
    /// The entry expires `within` after this time, which is in nanoseconds of the source's clock.
    pub(super) at: u64,
    /// The container or user that caused the entry: `container 1a2b3c4d5e6f` or `user 1000`.
    pub(super) owner: Box<str>,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    /// The events of the steps that a partial match has passed. In a correlation without an order,
    /// each step has an entry of its own with one event.
    Steps(Vec<StepEvent>),
    /// The latest events of a step with `count`, oldest first: the time, and a hash of the
    /// `distinct` values.
    Window(VecDeque<(u64, u128)>),
    /// A threshold has raised its alert, and raises no other for this key until the entry expires.
    Quiet,
}

/// The data that is kept of the event of a step, for the alert of the correlation.
#[derive(Debug)]
pub(crate) struct StepEvent {
    pub(crate) time: Timestamp,
    /// A short description of the event for people: `openat /tmp/x by cat /tmp/x`.
    pub(crate) summary: Box<str>,
    /// The values of [`Step::stored`](super::Step::stored).
    pub(crate) values: Box<[(Text, FieldValue)]>,
}

impl StepEvent {
    /// Estimates the memory that the event has allocated.
    fn heap_bytes(&self) -> usize {
        let text_bytes = self.values.iter().map(|(_, value)| match value {
            FieldValue::Text(text) => text.len() + 2 * ALLOCATION_BYTES,
            FieldValue::Missing
            | FieldValue::Bool(_)
            | FieldValue::Signed(_)
            | FieldValue::Unsigned(_)
            | FieldValue::Float(_)
            | FieldValue::List(_) => 0,
        });
        self.summary.len()
            + size_of_val(&*self.values)
            + text_bytes.sum::<usize>()
            + 2 * ALLOCATION_BYTES
    }
}

impl Entry {
    /// Estimates the memory that the entry uses, including its share of the B-tree.
    fn bytes(&self) -> usize {
        let content = match &self.content {
            Content::Steps(steps) => {
                steps.capacity() * size_of::<StepEvent>()
                    + steps.iter().map(StepEvent::heap_bytes).sum::<usize>()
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

    /// Stores an entry. An earlier entry in the same slot is replaced.
    pub(super) fn put(&mut self, slot: Slot, entry: Entry) {
        self.bytes += entry.bytes();
        if let Some(replaced) = self.entries.insert(slot, entry) {
            self.bytes -= replaced.bytes();
        }
    }

    /// Removes the entries from before this time, and returns their number.
    pub(super) fn expire(&mut self, before: u64) -> u64 {
        let mut expired = 0;
        for (_, entry) in self.entries.extract_if(.., |_, entry| entry.at < before) {
            self.bytes -= entry.bytes();
            expired += 1;
        }
        expired
    }
}

/// The entries that one owner has caused in one memory.
#[derive(Default)]
struct Share<'a> {
    bytes: usize,
    oldest_first: BinaryHeap<Reverse<Candidate<'a>>>,
}

/// An entry that can be evicted. Candidates are ordered by their time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    at: u64,
    slot: &'a Slot,
    bytes: usize,
}

/// Chooses entries to evict until at least `excess` bytes are freed. Returns pairs of an index into
/// `memories` and a slot, in the order of eviction. Entries are grouped into shares, one per memory
/// and owner. The next victim is always the oldest entry of the largest share, so a container that
/// floods the memory loses its own entries first.
pub(super) fn victims<'a>(
    memories: impl Iterator<Item = &'a Memory>,
    mut excess: usize,
) -> Vec<(usize, Slot)> {
    // The key of a share is the index of the memory and the owner.
    let mut shares: BTreeMap<(usize, &str), Share<'_>> = BTreeMap::new();
    for (index, memory) in memories.enumerate() {
        for (slot, entry) in &memory.entries {
            let bytes = entry.bytes();
            let share = shares.entry((index, &entry.owner)).or_default();
            share.bytes += bytes;
            share.oldest_first.push(Reverse(Candidate {
                at: entry.at,
                slot,
                bytes,
            }));
        }
    }
    let mut largest_first: BinaryHeap<_> = shares
        .iter()
        .map(|(key, share)| (share.bytes, *key))
        .collect();

    let mut victims = Vec::new();
    while excess > 0
        && let Some((share_bytes, (index, owner))) = largest_first.pop()
        && let Some(share) = shares.get_mut(&(index, owner))
        && let Some(Reverse(oldest)) = share.oldest_first.pop()
    {
        victims.push((index, *oldest.slot));
        excess = excess.saturating_sub(oldest.bytes);
        largest_first.push((share_bytes - oldest.bytes, (index, owner)));
    }
    victims
}
