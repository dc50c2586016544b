//! The members' wall clocks. At most one is skewed at a time.
//!
//! The simulation runs in one process, so all members share the process's wall clock. While one
//! member's clock is skewed, all members read the skewed time, except in the probes that compare
//! clocks. This is harsher than reality: the skew affects the replicated time (the time in the Raft
//! log) if any member, not just the skewed one, trusts its local clock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tiercel_raft::MemberId;
use tiercel_state::UnixMillis;

use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan};
use super::{START_TIME, up_to};

/// Clock skew ranges from three minutes to ten years.
const SKEW_MIN: Duration = Duration::from_mins(3);
const SKEW_MAX: Duration = Duration::from_hours(10 * 365 * 24);

/// How far the replicated time may deviate from the correct clocks. Some deviation is expected,
/// because members accept a clock jump of up to a minute immediately.
const TOLERANCE: Duration = Duration::from_mins(2);

/// The maximum delay between proposing and committing a command. The simulated network has no
/// keepalive, so if a member loses power while receiving a snapshot, the leader waits for the
/// transfer to time out. The leader may have no quorum in the meantime.
const COMMIT_DELAY_MAX: Duration = Duration::from_mins(5);

/// The maximum lengths of the periods with and without a skewed clock.
const SKEWED_MS_MAX: u64 = 10_000;
const CORRECT_MS_MAX: u64 = 6_000;

/// The probe intervals and timeout, which are the same as in production.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const STARTUP_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A single-member cluster accepts a clock jump once it has lasted this long.
const JUMP_WAIT: Duration = Duration::from_mins(5);

/// All members' clocks. Clones share their state.
#[derive(Clone)]
pub(super) struct Clocks(Arc<Mutex<ClockState>>);

struct ClockState {
    started_at: Instant,
    /// How far all clocks are ahead of the true time, and the high-water mark of that offset.
    ahead: Duration,
    ahead_max: Duration,
    skewed: Option<SkewedClock>,
    /// Whether a single-member cluster was forced to follow its skewed clock.
    has_followed_skewed_clock: bool,
}

#[derive(Debug, Clone, Copy)]
struct SkewedClock {
    member_id: MemberId,
    skew: Duration,
    is_ahead: bool,
    since: Instant,
}

/// Simulates time and randomness for the rest of the process. The process's wall clock can only be
/// set ahead, so it starts early enough to allow the largest backward skew.
pub(super) fn simulate(seed: u64) {
    tiercel_interpose::simulate(seed, START_TIME - SKEW_MAX);
    tiercel_interpose::set_wall_clock_ahead(SKEW_MAX);
}

impl Clocks {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(ClockState {
            started_at: Instant::now(),
            ahead: Duration::ZERO,
            ahead_max: Duration::ZERO,
            skewed: None,
            has_followed_skewed_clock: false,
        })))
    }

    /// Sets every member's clock ahead of the true time.
    pub(super) fn set_all_ahead(&self, ahead: Duration) {
        let mut state = self.state();
        state.ahead = ahead;
        state.ahead_max = state.ahead_max.max(ahead);
        state.apply_skewed_clock();
    }

    /// Corrects the skewed clock and advances all clocks past their high-water mark.
    pub(super) fn advance_all(&self, by: Duration) {
        self.set_skewed(None);
        let ahead_max = self.state().ahead_max;
        self.set_all_ahead(ahead_max + by + TOLERANCE);
    }

    /// Returns the acceptable range for the replicated time, or `None` if any time is acceptable.
    pub(super) fn plausible_times(&self) -> Option<RangeInclusive<UnixMillis>> {
        let state = self.state();
        let true_time = START_TIME + state.started_at.elapsed();
        let earliest = UnixMillis(0).plus(true_time - COMMIT_DELAY_MAX - TOLERANCE);
        let latest = UnixMillis(0).plus(true_time + state.ahead_max + TOLERANCE);
        (!state.has_followed_skewed_clock).then_some(earliest..=latest)
    }

    /// Skews one member's clock after another until `busy_until`. The last clock may be left
    /// skewed, which forces the cluster to finish its work in that state.
    pub(super) async fn inject_skew(
        self,
        lan: Lan,
        checker: InvariantChecker,
        busy_until: Instant,
    ) {
        loop {
            tokio::time::sleep(up_to(CORRECT_MS_MAX)).await;
            if Instant::now() >= busy_until {
                return;
            }

            // Before its first command, the cluster has no replicated time for a skewed clock to
            // corrupt.
            let Some(member_id) = choose_member(&lan).filter(|_| checker.has_replicated_time())
            else {
                continue;
            };
            let skewed = SkewedClock::random(member_id);
            checker.log(format!("{skewed:?}"));
            checker.count("clock skew");
            if lan
                .leader()
                .is_some_and(|leader| leader.run.member_id == member_id)
            {
                checker.count("leader clock skew");
            }
            self.set_skewed(Some(skewed));

            tokio::time::sleep(up_to(SKEWED_MS_MAX)).await;
            if Instant::now() >= busy_until {
                return;
            }
            self.set_skewed(None);
        }
    }

    /// Stands in for a member's monitoring tasks. Periodically compares the clocks of the reachable
    /// voters, and updates the time that the alert history uses for retention.
    pub(super) async fn probe(self, lan: Lan, host: Host, checker: InvariantChecker) {
        let local_id = host.run.member_id;
        let mut has_reached_quorum = false;
        loop {
            let mut voters = host.cluster.status().members;
            voters.retain(|member| member.is_voter);
            let probes = voters
                .iter()
                .map(|voter| ping(&lan, &host, voter.member_id));
            let reachable = join_all(probes).await.into_iter().flatten();
            let readings: BTreeMap<_, _> = reachable
                .map(|member_id| (member_id, self.read(member_id)))
                .collect();

            if voters.len() == 1 {
                self.record_single_voter_probe(has_reached_quorum, &checker);
            }
            has_reached_quorum |= readings.len() > voters.len() / 2;

            self.state().apply_member_clock(Some(local_id));
            host.cluster.observe_clocks(&readings);
            host.history.set_time(host.cluster.expiry_time());
            self.state().apply_skewed_clock();

            let interval = if has_reached_quorum {
                PROBE_INTERVAL
            } else {
                STARTUP_PROBE_INTERVAL
            };
            tokio::time::sleep(interval).await;
        }
    }

    /// Records whether a cluster's only voter may follow its skewed clock. It may if the clock is
    /// ahead and either the member just started (so the jump looks like an outage) or the skew has
    /// lasted for `JUMP_WAIT`.
    fn record_single_voter_probe(&self, has_reached_quorum: bool, checker: &InvariantChecker) {
        let Some(skewed) = self.state().skewed else {
            return;
        };
        checker.count("skewed clock probed by a single member");

        if skewed.is_ahead && (!has_reached_quorum || skewed.since.elapsed() >= JUMP_WAIT) {
            self.state().has_followed_skewed_clock = true;
            checker.count("skewed clock followed by a single member");
        }
    }

    fn read(&self, member_id: MemberId) -> UnixMillis {
        let state = self.state();
        let earliest = START_TIME - SKEW_MAX + state.started_at.elapsed();
        UnixMillis(0).plus(earliest + state.offset_for(Some(member_id)))
    }

    fn set_skewed(&self, skewed: Option<SkewedClock>) {
        let mut state = self.state();
        state.skewed = skewed;
        state.apply_skewed_clock();
    }

    fn state(&self) -> MutexGuard<'_, ClockState> {
        self.0.lock().unwrap()
    }
}

impl ClockState {
    /// Returns the offset that sets the process's wall clock to a member's time, or to the correct
    /// time for `None`. Without an offset, that clock is `SKEW_MAX` behind the true time.
    fn offset_for(&self, member_id: Option<MemberId>) -> Duration {
        let correct = SKEW_MAX + self.ahead;
        match self
            .skewed
            .filter(|clock| Some(clock.member_id) == member_id)
        {
            Some(clock) if clock.is_ahead => correct + clock.skew,
            Some(clock) => correct - clock.skew,
            None => correct,
        }
    }

    /// Sets the process's wall clock to a member's time.
    fn apply_member_clock(&self, member_id: Option<MemberId>) {
        tiercel_interpose::set_wall_clock_ahead(self.offset_for(member_id));
    }

    /// Sets the process's wall clock to the skewed time, or to the correct time if there is no
    /// skew.
    fn apply_skewed_clock(&self) {
        self.apply_member_clock(self.skewed.map(|clock| clock.member_id));
    }
}

impl SkewedClock {
    /// Returns a clock with a log-uniformly distributed skew.
    fn random(member_id: MemberId) -> Self {
        let factor = SKEW_MAX.div_duration_f64(SKEW_MIN).powf(rand::random());
        Self {
            member_id,
            skew: SKEW_MIN.mul_f64(factor).min(SKEW_MAX),
            is_ahead: rand::rng().random_ratio(2, 3),
            since: Instant::now(),
        }
    }
}

/// Returns the leader half the time, and a random running member otherwise.
pub(super) fn choose_member(lan: &Lan) -> Option<MemberId> {
    let leader = lan.leader().filter(|_| rand::random());
    let host = leader.or_else(|| lan.hosts().choose(&mut rand::rng()).cloned())?;
    Some(host.run.member_id)
}

/// Returns `member_id` if that member responds to a probe from `host` in time.
async fn ping(lan: &Lan, host: &Host, member_id: MemberId) -> Option<MemberId> {
    if member_id != host.run.member_id {
        let response = lan.request(host.run, member_id, |_| async {});
        let response = tokio::time::timeout(PROBE_TIMEOUT, response).await;
        response.ok()?.ok()?;
    }
    Some(member_id)
}
