//! Storage and eviction for correlation state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::Range;

use tiercel_alert::{FieldValue, Text, Timestamp};

/// Estimated allocator overhead per allocation.
const ALLOCATION_BYTES: usize = 16;

/// The estimated size of an entry in the B-tree, whose nodes can be more than half empty.
const ENTRY_BYTES: usize = size_of::<(Slot, SlotEntry)>() * 5 / 2;

/// An entry's address: the hashed event key plus the step index. Keys are attacker-controlled, so
/// entries are stored in a B-tree instead of a hash table.
pub(super) type Slot = u128;

#[derive(Debug)]
pub(super) struct SlotEntry {
    /// The entry's timestamp on the event source's clock. The entry expires once it is older than
    /// the correlation's `within` duration.
    pub(super) time_ns: u64,
    /// The container or user charged for the entry: `container 1a2b3c4d5e6f` or `user 1000`.
    pub(super) owner: Box<str>,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    /// The events for the steps matched so far. Unordered correlations use a separate single-event
    /// entry for each step.
    Steps(Vec<StepEvent>),
    /// The recent events for a step with `count`, oldest first. Each item is the event's time and
    /// the hash of its `distinct` fields.
    Window(VecDeque<(u64, u128)>),
    /// The correlation has fired, and won't fire again for this key until the entry expires.
    Suppressed,
}

/// The data saved from a step's event for use in the correlation's alert.
#[derive(Debug)]
pub(crate) struct StepEvent {
    pub(crate) time: Timestamp,
    pub(crate) summary: Summary,
    /// The values of [`Step::stored_fields`](super::Step::stored_fields).
    pub(crate) values: Box<[(Text, FieldValue)]>,
}

/// A short description of an event.
#[derive(Debug)]
pub(crate) struct Summary {
    /// For example, `openat /tmp/x by cat /tmp/x`.
    pub(crate) text: Box<str>,
    /// Where each of the four parts is in `text`. Positions take less memory than copies.
    pub(super) parts: [Range<u16>; 4],
}

impl Summary {
    pub(crate) fn object(&self) -> &str {
        self.part(1)
    }

    pub(crate) fn actor(&self) -> &str {
        self.part(3)
    }

    fn part(&self, index: usize) -> &str {
        let Range { start, end } = self.parts[index];
        self.text.get(start.into()..end.into()).unwrap_or_default()
    }
}

impl StepEvent {
    /// Estimates the event's heap usage.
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
        self.summary.text.len()
            + size_of_val(&*self.values)
            + text_bytes.sum::<usize>()
            + 2 * ALLOCATION_BYTES
    }
}

impl SlotEntry {
    /// Estimates the entry's memory usage, including B-tree overhead.
    fn bytes(&self) -> usize {
        let content = match &self.content {
            Content::Steps(steps) => {
                steps.capacity() * size_of::<StepEvent>()
                    + steps.iter().map(StepEvent::heap_bytes).sum::<usize>()
            }
            Content::Window(events) => events.capacity() * size_of::<(u64, u128)>(),
            Content::Suppressed => 0,
        };
        ENTRY_BYTES + self.owner.len() + content + 2 * ALLOCATION_BYTES
    }
}

/// One correlation's entries.
#[derive(Debug, Default)]
pub(super) struct SlotStore {
    entries: BTreeMap<Slot, SlotEntry>,
    bytes: usize,
}

impl SlotStore {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&SlotEntry> {
        self.entries.get(&slot)
    }

    pub(super) fn take(&mut self, slot: Slot) -> Option<SlotEntry> {
        self.entries
            .remove(&slot)
            .inspect(|entry| self.bytes -= entry.bytes())
    }

    /// Stores an entry, replacing any existing entry in the slot.
    pub(super) fn put(&mut self, slot: Slot, entry: SlotEntry) {
        self.bytes += entry.bytes();
        if let Some(replaced) = self.entries.insert(slot, entry) {
            self.bytes -= replaced.bytes();
        }
    }

    /// Removes entries older than `before` and returns how many were removed.
    pub(super) fn expire(&mut self, before: u64) -> u64 {
        let mut expired = 0;
        for (_, entry) in self
            .entries
            .extract_if(.., |_, entry| entry.time_ns < before)
        {
            self.bytes -= entry.bytes();
            expired += 1;
        }
        expired
    }
}

/// The entries charged to one owner in one store.
#[derive(Default)]
struct OwnerUsage<'a> {
    bytes: usize,
    oldest_first: BinaryHeap<Reverse<Candidate<'a>>>,
}

/// An eviction candidate, ordered by time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    time_ns: u64,
    slot: &'a Slot,
    bytes: usize,
}

/// Chooses entries to evict in order to free at least `excess` bytes. Returns `(store index, slot)`
/// pairs in eviction order.
///
/// Entries are grouped by store and owner. The next victim is always the oldest entry in the
/// largest group, so a noisy container loses its own entries first.
pub(super) fn select_victims<'a>(
    stores: impl Iterator<Item = &'a SlotStore>,
    mut excess: usize,
) -> Vec<(usize, Slot)> {
    let mut usage_by_owner: BTreeMap<(usize, &str), OwnerUsage<'_>> = BTreeMap::new();
    for (index, store) in stores.enumerate() {
        for (slot, entry) in &store.entries {
            let bytes = entry.bytes();
            let usage = usage_by_owner.entry((index, &entry.owner)).or_default();
            usage.bytes += bytes;
            usage.oldest_first.push(Reverse(Candidate {
                time_ns: entry.time_ns,
                slot,
                bytes,
            }));
        }
    }
    let mut largest_first: BinaryHeap<_> = usage_by_owner
        .iter()
        .map(|(key, usage)| (usage.bytes, *key))
        .collect();

    let mut victims = Vec::new();
    while excess > 0
        && let Some((used_bytes, (index, owner))) = largest_first.pop()
        && let Some(usage) = usage_by_owner.get_mut(&(index, owner))
        && let Some(Reverse(oldest)) = usage.oldest_first.pop()
    {
        victims.push((index, *oldest.slot));
        excess = excess.saturating_sub(oldest.bytes);
        largest_first.push((used_bytes - oldest.bytes, (index, owner)));
    }
    victims
}
