//! Detects retransmitted alerts by tracking the last stored sequence number for each producer (an
//! agent's spool) and lane (a priority class within the spool).
//!
//! An agent generates a new spool ID at startup, so alert IDs are reused only if a machine is
//! cloned or reverted along with its memory. Timestamps distinguish ID reuse from retransmission: a
//! retransmitted alert has the same timestamp as the stored one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};

use super::agents::Agents;
use crate::time::UnixMillis;

/// Maximum number of spools, at about 300 bytes each. This allows 20 recent restarts for each of
/// 10,000 agents.
pub(crate) const SPOOLS_MAX: usize = 200_000;

/// Maximum number of spools per owner, after which the least recently used is evicted. An owner is
/// a certificate name, which up to 64 agents can share.
pub(crate) const SPOOLS_PER_OWNER_MAX: usize = 128;

/// Maximum number of lanes per spool, after which the least recently used is evicted. An agent's
/// spool has three lanes, and a member's HTTP input spool has one per generation.
pub(crate) const LANES_PER_SPOOL_MAX: usize = 24;

/// A spool expires after this long without alerts, unless it is a registered agent's latest spool.
const SPOOL_IDLE_TIMEOUT_MS: u64 = 30 * 24 * 3_600_000;

/// Known spools.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Producers {
    spools: BTreeMap<SpoolId, Spool>,
    by_owner: BTreeMap<Text, BTreeSet<SpoolId>>,
}

/// A known spool.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Spool {
    /// The name in the sending agent's certificate.
    pub(crate) owner: Text,
    /// When the last batch was accepted.
    last_accepted_at: UnixMillis,
    pub(crate) lanes: BTreeMap<(Generation, Lane), LaneProgress>,
}

/// A lane's high-water mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LaneProgress {
    /// The last stored sequence number.
    pub(crate) through: Sequence,
    /// The last stored item's timestamp in nanoseconds, or `None` if it wasn't an alert.
    pub(crate) last_time: Option<u64>,
    /// The latest timestamp of any stored alert, in nanoseconds.
    time_max: u64,
    /// When the last batch was accepted.
    last_accepted_at: UnixMillis,
}

/// The sequence numbers that a batch item occupies in its lane.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ItemSpan {
    pub(crate) sequence_count: u64,
    /// The item's timestamp, if it is an alert.
    pub(crate) time_nanos: Option<u64>,
}

/// A batch's starting position in its lane.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchStart {
    /// The first item's sequence number.
    pub(crate) first: Sequence,
    /// The timestamp of the alert before the first item, if the sender provided it.
    pub(crate) previous_time_nanos: Option<u64>,
}

/// Why a batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchError {
    Gap { expected: Sequence },
    Conflict,
    Full,
}

impl LaneProgress {
    const EMPTY: Self = Self {
        through: Sequence(0),
        last_time: None,
        time_max: 0,
        last_accepted_at: UnixMillis(0),
    };

    /// Returns the lane's progress after storing a batch.
    pub(crate) fn after_batch(
        mut self,
        start: BatchStart,
        items: impl IntoIterator<Item = ItemSpan>,
        now: UnixMillis,
    ) -> Result<Self, BatchError> {
        let expected = self.through.plus(1);
        if start.first > expected {
            return Err(BatchError::Gap { expected });
        }

        // A cloned or reverted machine may happen to send exactly the next sequence number. Detect
        // this by comparing its previous alert's timestamp with the stored timestamp.
        let previous_times = start.previous_time_nanos.zip(self.last_time);
        if start.first == expected && previous_times.is_some_and(|(sent, stored)| sent != stored) {
            return Err(BatchError::Conflict);
        }

        let mut next = start.first;
        for item in items {
            let last = next.plus(item.sequence_count - 1);
            next = last.plus(1);
            let time = item.time_nanos;

            if last > self.through {
                self.through = last;
                self.last_time = time;
                self.time_max = self.time_max.max(time.unwrap_or(0));
            } else if time.is_some_and(|time| self.conflicts_with(last, time)) {
                return Err(BatchError::Conflict);
            }
        }
        Ok(Self {
            last_accepted_at: now,
            ..self
        })
    }

    /// Returns whether an alert definitely differs from the one stored under the same sequence
    /// number.
    fn conflicts_with(&self, sequence: Sequence, time: u64) -> bool {
        let differs_from_last =
            sequence == self.through && self.last_time.is_some_and(|last| last != time);
        differs_from_last || time > self.time_max
    }
}

impl Producers {
    /// Returns a lane's progress, if `agent` may append to it. A spool belongs to the first agent
    /// that uses it.
    pub(crate) fn lane(
        &self,
        agent: &Text,
        spool: SpoolId,
        key: (Generation, Lane),
    ) -> Result<LaneProgress, BatchError> {
        match self.spools.get(&spool) {
            Some(existing) if existing.owner != *agent => Err(BatchError::Conflict),
            Some(existing) => Ok(existing
                .lanes
                .get(&key)
                .copied()
                .unwrap_or(LaneProgress::EMPTY)),
            // An agent that already has spools makes room by evicting one of its own.
            None if self.spools.len() >= SPOOLS_MAX && !self.by_owner.contains_key(agent) => {
                Err(BatchError::Full)
            }
            None => Ok(LaneProgress::EMPTY),
        }
    }

    /// Records a lane's progress. Returns how many of the agent's other lanes were evicted to make
    /// room.
    pub(crate) fn advance(
        &mut self,
        agent: &Text,
        id: SpoolId,
        key: (Generation, Lane),
        progress: LaneProgress,
    ) -> u64 {
        let mut evicted = 0;
        if !self.spools.contains_key(&id) {
            evicted += self.make_room(agent);
            self.by_owner.entry(agent.clone()).or_default().insert(id);
        }

        let spool = self.spools.entry(id).or_insert_with(|| Spool {
            owner: agent.clone(),
            last_accepted_at: progress.last_accepted_at,
            lanes: BTreeMap::new(),
        });
        spool.last_accepted_at = progress.last_accepted_at;
        spool.lanes.insert(key, progress);
        evicted + spool.evict_excess_lane(key)
    }

    /// Evicts the agent's least recently used spool if there is no room for another.
    fn make_room(&mut self, agent: &Text) -> u64 {
        let agent_spools = self.spools_by_last_use(agent);
        let is_full = agent_spools.len() >= SPOOLS_PER_OWNER_MAX || self.spools.len() >= SPOOLS_MAX;
        match agent_spools.first() {
            Some((_, oldest)) if is_full => self.remove(*oldest),
            Some(_) | None => 0,
        }
    }

    /// Returns an agent's spools, least recently used first.
    fn spools_by_last_use(&self, agent: &Text) -> Vec<(UnixMillis, SpoolId)> {
        let ids = self.by_owner.get(agent).into_iter().flatten();
        let mut spools: Vec<_> = ids
            .filter_map(|id| Some((self.spools.get(id)?.last_accepted_at, *id)))
            .collect();
        spools.sort_unstable();
        spools
    }

    /// Removes idle spools and returns the number of lanes removed.
    pub(crate) fn expire(&mut self, agents: &Agents, now: UnixMillis) -> u64 {
        let mut idle = Vec::new();
        for agent in self.by_owner.keys() {
            let mut spools = self.spools_by_last_use(agent);

            // Keep a registered agent's latest spool, because a running agent can go months without
            // raising an alert.
            if agents.get(agent).is_some() {
                spools.pop();
            }
            spools.retain(|(at, _)| now.since_ms(*at) >= SPOOL_IDLE_TIMEOUT_MS);
            idle.extend(spools);
        }
        idle.into_iter().map(|(_, id)| self.remove(id)).sum()
    }

    /// Removes a spool and returns its lane count.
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
                lane.last_accepted_at = lane.last_accepted_at.min(now);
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
    /// If there are too many lanes, evicts the least recently used one other than `updated`.
    fn evict_excess_lane(&mut self, updated: (Generation, Lane)) -> u64 {
        if self.lanes.len() <= LANES_PER_SPOOL_MAX {
            return 0;
        }
        let others = self.lanes.iter().filter(|(key, _)| **key != updated);
        let Some(oldest) = others
            .min_by_key(|(key, lane)| (lane.last_accepted_at, **key))
            .map(|(key, _)| *key)
        else {
            return 0;
        };
        self.lanes.remove(&oldest);
        1
    }
}
