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
    /// The position in the ranking. Differs from `current` while the load balancer is retried.
    position: String,
    /// The last address that worked, if it isn't a member's. It may be the only one that this agent
    /// can reach, so it gets every second connection attempt.
    load_balancer: Option<String>,
}

/// Returns an address's sort key. The lowest key is ranked highest.
pub(super) fn rank(seed: u64, address: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, address).hash(&mut hasher);
    hasher.finish()
}

impl Addresses {
    /// Starts with a configured address, since the `members` from an earlier run may be unreachable
    /// from this node. Panics if `configured` is empty.
    pub(super) fn new(configured: Vec<String>, members: Vec<String>, seed: u64) -> Self {
        let first = configured.iter().min_by_key(|address| rank(seed, address));
        let current = first
            .expect("the configuration requires an address")
            .clone();
        Self {
            seed,
            configured,
            members,
            position: current.clone(),
            current,
            load_balancer: None,
        }
    }

    pub(super) fn current(&self) -> &str {
        &self.current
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
        self.load_balancer = Some(self.current.clone())
            .filter(|current| self.configured.contains(current) && !members.contains(current));
        self.members = members;
    }

    pub(super) fn switch_to(&mut self, address: String) {
        self.position.clone_from(&address);
        self.current = address;
    }

    /// Moves on to the next address after a failure.
    pub(super) fn advance(&mut self) {
        if let Some(load_balancer) = &self.load_balancer
            && *load_balancer != self.current
        {
            return self.current.clone_from(load_balancer);
        }

        // Subtracting makes the ranking wrap around, with the current position last.
        let start = rank(self.seed, &self.position).wrapping_add(1);
        let next = self
            .configured
            .iter()
            .chain(&self.members)
            .filter(|address| Some(*address) != self.load_balancer.as_ref())
            .min_by_key(|address| rank(self.seed, address).wrapping_sub(start));
        if let Some(next) = next.cloned() {
            self.switch_to(next);
        }
    }
}
