//! Detection of retransmitted alerts: the last stored sequence of each lane of each spool.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::envelope::{Generation, Lane, Sequence, SpoolId};

use crate::UnixMillis;

/// Limit for spools, at about 300 bytes each: a hundred times the largest deployment we know of.
pub(crate) const SPOOLS_MAX: usize = 100_000;

/// Generations kept for each spool regardless of age. An agent in a crash loop creates one with
/// each start.
const GENERATIONS_KEPT: usize = 8;

/// Older generations expire after this time without alerts. An agent sends its oldest alerts first,
/// so no further alert of such a generation is expected.
const OLD_GENERATION_SILENCE_MS: u64 = 3_600_000;

/// A spool expires after this time without alerts.
const SPOOL_SILENCE_MS: u64 = 30 * 24 * 3_600_000;

/// A spool belongs to one agent. An agent with another name can take it over, as after a rename,
/// only when the owner has been inactive for this long. Spool IDs are not secret: without this
/// limit, any agent could advance the sequences of an active one.
const TAKEOVER_SILENCE_MS: u64 = 3_600_000;

/// Limit for lanes of one spool. Beyond it the lane that was inactive longest is evicted. An agent
/// has three lanes for each start with undelivered alerts.
pub(crate) const LANES_PER_SPOOL_MAX: usize = 192;

/// Limit for spools of one agent; further ones are rejected. An agent has one spool, and a new one
/// for each new disk.
pub(crate) const SPOOLS_PER_NODE_MAX: usize = 64;

/// The spools of an agent that has [`SPOOLS_PER_NODE_MAX`] expire after this time without alerts.
const CROWDED_SILENCE_MS: u64 = 24 * 3_600_000;

/// Known spools.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Producers {
    spools: BTreeMap<SpoolId, Spool>,
    /// Number of spools by owner.
    owned: BTreeMap<Text, usize>,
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

/// The last stored sequence of a lane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counted {
    pub(crate) through: Sequence,
    pub(crate) at: UnixMillis,
}

/// Why a batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchError {
    Gap { expected: Sequence },
    Conflict,
    Full,
}

impl Producers {
    /// Returns the last stored sequence of the lane if a batch of `node` that starts at `first` can
    /// be accepted.
    ///
    /// A spool belongs to one agent name. Another name may take it over, as after a rename, if the
    /// owner has been inactive for long enough and the batch starts at exactly the next sequence.
    /// Any other start indicates a copied spool, whose new alerts would be dropped as
    /// retransmissions. An agent that does not own the spool gets no information about it.
    pub(crate) fn check_batch(
        &self,
        node: &Text,
        spool: SpoolId,
        key: (Generation, Lane),
        first: Sequence,
        now: UnixMillis,
    ) -> Result<Sequence, BatchError> {
        let known = self.spools.get(&spool);
        if known.is_none() && self.spools.len() >= SPOOLS_MAX {
            return Err(BatchError::Full);
        }

        let through = known
            .and_then(|spool| spool.lanes.get(&key))
            .map_or(Sequence(0), |counted| counted.through);
        let expected = through.plus(1);

        let foreign = known.filter(|spool| spool.owner != *node);
        if foreign.is_some_and(|spool| {
            let is_owner_active = now.since_ms(spool.last_accepted_at) < TAKEOVER_SILENCE_MS;
            is_owner_active || first != expected
        }) {
            return Err(BatchError::Conflict);
        }

        let gains_spool = known.is_none() || foreign.is_some();
        if gains_spool && self.has_maximum_of_spools(node) {
            return Err(BatchError::Full);
        }
        if first > expected {
            return Err(BatchError::Gap { expected });
        }
        Ok(through)
    }

    /// Records `through` as the last stored sequence of the lane `key`, and makes `node` the owner
    /// of the spool. Returns how many other lanes of the spool were evicted to make room.
    pub(crate) fn advance(
        &mut self,
        node: &Text,
        spool: SpoolId,
        key: (Generation, Lane),
        through: Sequence,
        at: UnixMillis,
    ) -> u64 {
        // The number of spools that each agent owns.
        let owned = &mut self.owned;
        let spool = self.spools.entry(spool).or_insert_with(|| {
            *owned.entry(node.clone()).or_default() += 1;
            Spool {
                owner: node.clone(),
                last_accepted_at: at,
                lanes: BTreeMap::new(),
            }
        });

        if spool.owner != *node {
            disown(owned, &spool.owner);
            *owned.entry(node.clone()).or_default() += 1;
            spool.owner = node.clone();
        }

        spool.last_accepted_at = at;
        spool.lanes.insert(key, Counted { through, at });
        spool.evict_beyond_bound(key)
    }

    /// Removes inactive generations and spools, and returns the number of removed lanes.
    pub(crate) fn expire(&mut self, now: UnixMillis) -> u64 {
        let before = self.lanes_len();
        let owned = &mut self.owned;
        let is_full = |spools: usize| spools >= SPOOLS_PER_NODE_MAX;
        let crowded: BTreeSet<Text> = owned
            .iter()
            .filter(|(_, spools)| is_full(**spools))
            .map(|(node, _)| node.clone())
            .collect();

        self.spools.retain(|_, spool| {
            spool.expire_old_generations(now);
            let silence_max = if crowded.contains(&spool.owner) {
                CROWDED_SILENCE_MS
            } else {
                SPOOL_SILENCE_MS
            };
            let stays = now.since_ms(spool.last_accepted_at) < silence_max;
            if !stays {
                disown(owned, &spool.owner);
            }
            stays
        });
        (before - self.lanes_len()) as u64
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&SpoolId, &Spool)> {
        self.spools.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.spools.len()
    }

    fn has_maximum_of_spools(&self, node: &Text) -> bool {
        self.owned
            .get(node)
            .is_some_and(|spools| *spools >= SPOOLS_PER_NODE_MAX)
    }

    fn lanes_len(&self) -> usize {
        self.spools.values().map(|spool| spool.lanes.len()).sum()
    }
}

/// Decrements the number of spools of the agent.
fn disown(owned: &mut BTreeMap<Text, usize>, node: &Text) {
    if let Some(spools) = owned.get_mut(node) {
        *spools -= 1;
        if *spools == 0 {
            owned.remove(node);
        }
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

    /// Removes the inactive lanes of all generations before the latest [`GENERATIONS_KEPT`].
    fn expire_old_generations(&mut self, now: UnixMillis) {
        let mut generations: Vec<_> = self
            .lanes
            .keys()
            .map(|(generation, _)| *generation)
            .collect();
        generations.dedup();
        let Some(oldest_kept) = generations.iter().rev().nth(GENERATIONS_KEPT - 1).copied() else {
            return;
        };

        let old: Vec<_> = self
            .lanes
            .range((
                Bound::Unbounded,
                Bound::Excluded((oldest_kept, Lane::Critical)),
            ))
            .filter(|(_, lane)| now.since_ms(lane.at) >= OLD_GENERATION_SILENCE_MS)
            .map(|(key, _)| *key)
            .collect();
        for key in old {
            self.lanes.remove(&key);
        }
    }
}
