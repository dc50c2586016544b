//! Reads the wall clocks of the members, and keeps the cluster's [time](crate::clock) by them.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::MutexGuard;
use tiercel_state::{State, UnixMillis};

use crate::clock::{Clock, STEP_MS_MAX, wall_clock};
use crate::cluster::Cluster;
use crate::protocol::types::NodeId;
use crate::transport::probe::{PeerStatus, others, probe_peers};

impl Cluster {
    /// Returns the cluster's time, for new commands and for comparisons with times in the state.
    /// Reads the state, so it must not be called within [`Self::read`].
    pub fn now(&self) -> UnixMillis {
        let log = self.read(State::now);
        self.clock().now(wall_clock(), log, Instant::now())
    }

    /// Returns the time by which the age of things is judged before they are deleted; see
    /// [`State::expiry_time`].
    pub fn expiry_time(&self) -> UnixMillis {
        // A new member has no time in its state against which its clock could be checked, so it
        // deletes nothing yet.
        if self.read(State::now) == UnixMillis::default() {
            return UnixMillis::default();
        }

        let now = self.now();
        self.read(|state| state.expiry_time(now))
    }

    /// Returns whether the leader may confirm a jump of the cluster's time: the jump has been held
    /// for a day, and the clocks of a majority are not behind the cluster's time by more than
    /// `STEP_MS_MAX`. If the clocks were set back meanwhile, the jump was wrong.
    pub fn may_confirm_jump(&self) -> bool {
        let now = self.now();
        let jump = self.read(|state| state.time_jump(now));
        jump.is_some_and(|jump| jump.held_until <= now)
            && self.has_agreed_time()
            && now.since_ms(self.wall_time()) <= STEP_MS_MAX
    }

    /// Returns what the wall clocks of a majority show. It differs from [`Self::now`] for some minutes
    /// after they have jumped. Certificates need it, because peers check them by their wall clocks.
    pub fn wall_time(&self) -> UnixMillis {
        let of_majority = self.clock().wall_time(Instant::now());
        of_majority.unwrap_or_else(wall_clock)
    }

    /// Probes the other members, and then returns [`Self::wall_time`].
    pub async fn measure_wall_time(&self) -> UnixMillis {
        let others = others(&self.inner.raft, self.node()).await;
        self.compare_clocks(&probe_peers(&self.inner.peers, others).await);
        self.wall_time()
    }

    /// Corrects the cluster's time by the clocks in a round of probes that has just ended.
    pub(crate) fn compare_clocks(&self, probes: &BTreeMap<NodeId, PeerStatus>) {
        let wall = wall_clock();
        let mut readings = BTreeMap::from([(self.node(), wall)]);
        for (node, probe) in probes.iter().filter(|(_, probe)| probe.response.is_ok()) {
            let time = wall.0.saturating_add_signed(probe.clock_skew_ms);
            readings.insert(*node, UnixMillis(time));
        }
        self.observe_clocks(&readings);
    }

    /// Corrects the cluster's time by what the wall clocks of these members show now.
    pub fn observe_clocks(&self, readings: &BTreeMap<NodeId, UnixMillis>) {
        let mut voters = self.status().members;
        voters.retain(|member| member.is_voter);
        let of_voters: Vec<_> = voters
            .iter()
            .filter_map(|voter| readings.get(&voter.node).copied())
            .collect();

        let now = self.now();
        self.clock()
            .observe(&of_voters, voters.len(), now, Instant::now());
    }

    /// Whether this process has compared the clocks of a majority yet.
    pub(crate) fn has_agreed_time(&self) -> bool {
        self.clock().wall_time(Instant::now()).is_some()
    }

    pub(crate) fn clock(&self) -> MutexGuard<'_, Clock> {
        self.inner.clock.lock()
    }
}
