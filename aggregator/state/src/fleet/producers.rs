//! Detection of retransmitted alerts: the last stored sequence of each lane of each spool.
//!
//! An agent draws a new spool ID at each start, so its IDs repeat only if a machine is reverted to a
//! snapshot with its memory, or cloned with it. The times of the alerts reveal that: a
//! retransmission has the same times as the stored alerts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};

use crate::{Agents, UnixMillis};

/// Limit for spools, at about 300 bytes each: twenty recent starts of each of 10,000 agents.
pub(crate) const SPOOLS_MAX: usize = 200_000;

/// Limit for the spools of one agent. Beyond it, the one that was inactive longest is evicted. Up to
/// 64 agents can share a certificate.
pub(crate) const SPOOLS_PER_NODE_MAX: usize = 128;

/// Limit for the lanes of one spool. Beyond it, the lane that was inactive longest is evicted. An
/// agent has three lanes, and a member has one for each of its starts.
pub(crate) const LANES_PER_SPOOL_MAX: usize = 24;

/// A spool expires after this time without alerts, unless it is the latest one of a listed agent.
const SPOOL_SILENCE_MS: u64 = 30 * 24 * 3_600_000;

/// Known spools.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Producers {
    spools: BTreeMap<SpoolId, Spool>,
    by_owner: BTreeMap<Text, BTreeSet<SpoolId>>,
}

/// A known spool.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Spool {
    /// Name in the certificate of the agent that sends from it.
    pub(crate) owner: Text,
    /// When the last batch was accepted.
    last_accepted_at: UnixMillis,
    pub(crate) lanes: BTreeMap<(Generation, Lane), Counted>,
}

/// What is stored of a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counted {
    /// The last stored sequence.
    pub(crate) through: Sequence,
    /// The time of the alert with that sequence in nanoseconds; `None` if the item was no alert.
    pub(crate) last_time: Option<u64>,
    /// The latest time of any stored alert, in nanoseconds.
    time_max: u64,
    /// When the last batch was accepted.
    at: UnixMillis,
}

/// What an item of a batch takes up in its lane.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ItemSpan {
    pub(crate) sequences: u64,
    /// The time of the alert, if the item is one.
    pub(crate) time_nanos: Option<u64>,
}

/// Where a batch begins in its lane.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchStart {
    /// The sequence of the first item.
    pub(crate) first: Sequence,
    /// The time of the sender's alert before the first item, if the sender has named it.
    pub(crate) previous_time_nanos: Option<u64>,
}

/// Why a batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchError {
    Gap { expected: Sequence },
    Conflict,
    Full,
}

impl Counted {
    const NOTHING: Self = Self {
        through: Sequence(0),
        last_time: None,
        time_max: 0,
        at: UnixMillis(0),
    };

    /// Returns what is stored after a batch.
    pub(crate) fn after(
        mut self,
        start: BatchStart,
        items: impl IntoIterator<Item = ItemSpan>,
        now: UnixMillis,
    ) -> Result<Self, BatchError> {
        let expected = self.through.plus(1);
        if start.first > expected {
            return Err(BatchError::Gap { expected });
        }

        // A cloned or reverted machine may send exactly the next sequence by chance. Its batch is a
        // conflict if the time of its previous alert differs from that of the last stored alert.
        let previous_times = start.previous_time_nanos.zip(self.last_time);
        if start.first == expected && previous_times.is_some_and(|(sent, stored)| sent != stored) {
            return Err(BatchError::Conflict);
        }

        let mut next = start.first;
        for item in items {
            let last = next.plus(item.sequences - 1);
            next = last.plus(1);
            let time = item.time_nanos;

            if last > self.through {
                self.through = last;
                self.last_time = time;
                self.time_max = self.time_max.max(time.unwrap_or(0));
            } else if time.is_some_and(|time| self.contradicts(last, time)) {
                return Err(BatchError::Conflict);
            }
        }
        Ok(Self { at: now, ..self })
    }

    /// Whether an alert with a stored sequence is certainly not the one that was stored.
    fn contradicts(&self, sequence: Sequence, time: u64) -> bool {
        let is_other_last =
            sequence == self.through && self.last_time.is_some_and(|last| last != time);
        is_other_last || time > self.time_max
    }
}

impl Producers {
    /// Returns what is stored of a lane, if `node` may add to it. A spool belongs to the agent that
    /// has used it first.
    pub(crate) fn lane(
        &self,
        node: &Text,
        spool: SpoolId,
        key: (Generation, Lane),
    ) -> Result<Counted, BatchError> {
        match self.spools.get(&spool) {
            Some(known) if known.owner != *node => Err(BatchError::Conflict),
            Some(known) => Ok(known.lanes.get(&key).copied().unwrap_or(Counted::NOTHING)),
            // An agent that has spools makes room by evicting one of its own.
            None if self.spools.len() >= SPOOLS_MAX && !self.by_owner.contains_key(node) => {
                Err(BatchError::Full)
            }
            None => Ok(Counted::NOTHING),
        }
    }

    /// Records what is stored of a lane. Returns how many other lanes of `node` were evicted to make
    /// room.
    pub(crate) fn advance(
        &mut self,
        node: &Text,
        id: SpoolId,
        key: (Generation, Lane),
        counted: Counted,
    ) -> u64 {
        let mut evicted = 0;
        if !self.spools.contains_key(&id) {
            evicted += self.make_room(node);
            self.by_owner.entry(node.clone()).or_default().insert(id);
        }

        let spool = self.spools.entry(id).or_insert_with(|| Spool {
            owner: node.clone(),
            last_accepted_at: counted.at,
            lanes: BTreeMap::new(),
        });
        spool.last_accepted_at = counted.at;
        spool.lanes.insert(key, counted);
        evicted + spool.evict_beyond_bound(key)
    }

    /// Evicts a spool of the agent if there is no room for a further one.
    fn make_room(&mut self, node: &Text) -> u64 {
        let own = self.spools_of(node);
        let is_full = own.len() >= SPOOLS_PER_NODE_MAX || self.spools.len() >= SPOOLS_MAX;
        match own.first() {
            Some((_, oldest)) if is_full => self.remove(*oldest),
            Some(_) | None => 0,
        }
    }

    /// Returns the spools of an agent, the one that was inactive longest first.
    fn spools_of(&self, node: &Text) -> Vec<(UnixMillis, SpoolId)> {
        let ids = self.by_owner.get(node).into_iter().flatten();
        let mut spools: Vec<_> = ids
            .filter_map(|id| Some((self.spools.get(id)?.last_accepted_at, *id)))
            .collect();
        spools.sort_unstable();
        spools
    }

    /// Removes inactive spools, and returns the number of their lanes.
    pub(crate) fn expire(&mut self, agents: &Agents, now: UnixMillis) -> u64 {
        let mut inactive = Vec::new();
        for node in self.by_owner.keys() {
            let mut spools = self.spools_of(node);

            // A running agent may raise no alert for months.
            if agents.get(node).is_some() {
                spools.pop();
            }
            spools.retain(|(at, _)| now.since_ms(*at) >= SPOOL_SILENCE_MS);
            inactive.extend(spools);
        }
        inactive.into_iter().map(|(_, id)| self.remove(id)).sum()
    }

    /// Removes a spool, and returns the number of its lanes.
    fn remove(&mut self, id: SpoolId) -> u64 {
        let Some(spool) = self.spools.remove(&id) else {
            return 0;
        };
        if let Some(ids) = self.by_owner.get_mut(&spool.owner) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_owner.remove(&spool.owner);
            }
        }
        spool.lanes.len() as u64
    }

    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        for spool in self.spools.values_mut() {
            spool.last_accepted_at = spool.last_accepted_at.min(now);
            for lane in spool.lanes.values_mut() {
                lane.at = lane.at.min(now);
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&SpoolId, &Spool)> {
        self.spools.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.spools.len()
    }
}

impl Spool {
    /// Evicts the lane that was inactive longest if there are too many, except the one that was
    /// just updated.
    fn evict_beyond_bound(&mut self, updated: (Generation, Lane)) -> u64 {
        if self.lanes.len() <= LANES_PER_SPOOL_MAX {
            return 0;
        }
        let others = self.lanes.iter().filter(|(key, _)| **key != updated);
        let Some(oldest) = others
            .min_by_key(|(key, lane)| (lane.at, **key))
            .map(|(key, _)| *key)
        else {
            return 0;
        };
        self.lanes.remove(&oldest);
        1
    }
}
