//! Chooses which aggregator to connect to.
//!
//! Each agent ranks the addresses in its own random order (rendezvous hashing). It prefers its
//! highest-ranked member and fails over down the ranking, so agents spread evenly over the members
//! without any coordination.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// The maximum number of member addresses to accept. This leaves plenty of headroom, because a
/// cluster rarely has more than five members.
pub(super) const MEMBERS_MAX: usize = 16;

/// The addresses that the agent can connect to.
#[derive(Debug)]
pub(super) struct Addresses {
    seed: u64,
    configured: Vec<String>,
    /// The addresses sent by the cluster. Every configured aggregator may eventually be replaced.
    members: Vec<String>,
    /// The address in use, or the next one to try while disconnected.
    current: String,
    /// The position in the ranking. Differs from `current` while the fallback is retried.
    position: String,
    /// A configured address that may be the only one that this agent can reach, such as a load
    /// balancer. It gets every second connection attempt.
    fallback: Option<String>,
}

/// Returns an address's sort key. The lowest key is ranked highest.
pub(super) fn rank(seed: u64, address: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, address).hash(&mut hasher);
    hasher.finish()
}

impl Addresses {
    /// Starts with the best of the `members` from an earlier run if the configuration names one of
    /// them. Otherwise, they may be behind a load balancer. Panics if `configured` is empty.
    pub(super) fn new(configured: Vec<String>, members: Vec<String>, seed: u64) -> Self {
        let best = |addresses: &[String]| {
            addresses
                .iter()
                .min_by_key(|address| rank(seed, address))
                .cloned()
        };
        let first = best(&configured).expect("the configuration requires an address");
        let (current, fallback) = match best(&members) {
            Some(member) if member != first && members.contains(&first) => (member, Some(first)),
            Some(_) | None => (first, None),
        };

        Self {
            seed,
            configured,
            members,
            position: current.clone(),
            current,
            fallback,
        }
    }

    pub(super) fn current(&self) -> &str {
        &self.current
    }

    /// Returns the number of aggregators, which is at least 1.
    pub(super) fn count(&self) -> u32 {
        let count = self.members.len().max(self.configured.len());
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Returns the highest-ranked member, unless the agent is already using it or has no choice.
    pub(super) fn better_member(&self) -> Option<&str> {
        let members = self.members.iter().map(String::as_str);
        members
            .min_by_key(|address| rank(self.seed, address))
            .filter(|best| *best != self.current && self.members.len() > 1)
    }

    /// Stores the member list that was received from the current address.
    pub(super) fn set_members(&mut self, mut members: Vec<String>) {
        // An aggregator that hasn't joined a cluster yet reports no members.
        if members.is_empty() {
            return;
        }

        members.truncate(MEMBERS_MAX);
        self.fallback = Some(self.current.clone())
            .filter(|current| self.configured.contains(current) && !members.contains(current));
        self.members = members;
    }

    pub(super) fn switch_to(&mut self, address: String) {
        self.position.clone_from(&address);
        self.current = address;
    }

    /// Moves on to the next address after a failure.
    pub(super) fn advance(&mut self) {
        if let Some(fallback) = &self.fallback
            && *fallback != self.current
        {
            return self.current.clone_from(fallback);
        }

        // Subtracting makes the ranking wrap around, with the current position last.
        let start = rank(self.seed, &self.position).wrapping_add(1);
        let next = self
            .configured
            .iter()
            .chain(&self.members)
            .filter(|address| Some(*address) != self.fallback.as_ref())
            .min_by_key(|address| rank(self.seed, address).wrapping_sub(start));
        if let Some(next) = next.cloned() {
            self.switch_to(next);
        }
    }
}
