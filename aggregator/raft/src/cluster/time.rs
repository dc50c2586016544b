//! Keeps [cluster time](crate::clock) in sync with the members' wall clocks.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::MutexGuard;
use tiercel_state::{State, UnixMillis};

use crate::clock::{Clock, STEP_MS_MAX, wall_clock};
use crate::cluster::Cluster;
use crate::protocol::types::MemberId;
use crate::transport::probe::{PeerStatus, other_members, probe_peers};

impl Cluster {
    /// Returns the current cluster time, for stamping commands and comparing with timestamps in the
    /// state. Locks the state, so it must not be called inside [`Self::read`].
    pub fn now(&self) -> UnixMillis {
        let log_time = self.read(State::now);
        self.clock().now(wall_clock(), log_time, Instant::now())
    }

    /// Returns the time that retention uses to decide what has expired. See [`State::expiry_time`].
    pub fn expiry_time(&self) -> UnixMillis {
        // A new member's state has no timestamp to check its clock against, so nothing expires yet.
        if self.read(State::now) == UnixMillis::default() {
            return UnixMillis::default();
        }

        let now = self.now();
        self.read(|state| state.expiry_time(now))
    }

    /// Returns whether the leader may confirm a jump in cluster time. Retention ignores a jump
    /// until it is confirmed.
    ///
    /// The jump must have lasted for a day, and the majority's clocks must be no more than
    /// `STEP_MS_MAX` behind cluster time. Clocks that are further behind were set back in the
    /// meantime, which means that the jump was spurious.
    pub fn may_confirm_jump(&self) -> bool {
        let now = self.now();
        let jump = self.read(|state| state.time_jump(now));
        jump.is_some_and(|jump| jump.confirm_at <= now)
            && self.has_agreed_time()
            && now.since_ms(self.wall_time()) <= STEP_MS_MAX
    }

    /// Returns the wall clock time according to a majority of the voters. It differs from
    /// [`Self::now`] for a few minutes after their clocks jump. Use this time for certificates,
    /// which peers validate against their own wall clocks.
    pub fn wall_time(&self) -> UnixMillis {
        let majority_time = self.clock().wall_time(Instant::now());
        majority_time.unwrap_or_else(wall_clock)
    }

    /// Probes the other members, then returns [`Self::wall_time`].
    pub async fn measure_wall_time(&self) -> UnixMillis {
        let others = other_members(&self.inner.raft, self.member_id());
        self.compare_clocks(&probe_peers(&self.inner.peers, others).await);
        self.wall_time()
    }

    /// Corrects cluster time using the probe round that just finished.
    pub(crate) fn compare_clocks(&self, probes: &BTreeMap<MemberId, PeerStatus>) {
        let wall = wall_clock();
        let mut readings = BTreeMap::from([(self.member_id(), wall)]);
        for (member_id, probe) in probes.iter().filter(|(_, probe)| probe.response.is_ok()) {
            let time = wall.0.saturating_add_signed(probe.clock_skew_ms);
            readings.insert(*member_id, UnixMillis(time));
        }
        self.observe_clocks(&readings);
    }

    /// Corrects cluster time using the members' current wall clock readings. Readings from
    /// non-voters are ignored.
    pub fn observe_clocks(&self, readings: &BTreeMap<MemberId, UnixMillis>) {
        let mut voters = self.status().members;
        voters.retain(|member| member.is_voter);
        let voter_readings: Vec<_> = voters
            .iter()
            .filter_map(|voter| readings.get(&voter.member_id).copied())
            .collect();

        let now = self.now();
        self.clock()
            .observe(&voter_readings, voters.len(), now, Instant::now());
    }

    /// Whether this process has compared clocks with a majority yet.
    pub(crate) fn has_agreed_time(&self) -> bool {
        self.clock().wall_time(Instant::now()).is_some()
    }

    pub(crate) fn clock(&self) -> MutexGuard<'_, Clock> {
        self.inner.clock.lock()
    }
}
