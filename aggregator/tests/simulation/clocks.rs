//! The wall clocks of the members, of which one at a time can be wrong.
//!
//! The simulation has one process, and so one real wall clock. While the clock of one member is
//! wrong, all members read that wrong time. Only in the probes that compare the clocks does each
//! member have its own time. That is harsher than reality: the wrong time shows up if any member
//! trusts its own clock.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use tiercel_raft::NodeId;
use tiercel_state::UnixMillis;

use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan};
use super::{BEGINNING, up_to};

/// Smallest and largest error of a wrong clock: three minutes and ten years.
const ERROR_MIN: Duration = Duration::from_mins(3);
const ERROR_MAX: Duration = Duration::from_hours(10 * 365 * 24);

/// How far the time of the state may be from that of the correct clocks. A member follows a step of
/// one minute at once.
const TOLERANCE: Duration = Duration::from_mins(2);

/// How long after its proposal a command can be committed. If a member loses power while it receives
/// a snapshot, the leader waits for the time limit of the transfer, because the simulated network has
/// no keep-alive. The leader may lack a quorum meanwhile.
const COMMIT_DELAY_MAX: Duration = Duration::from_mins(5);

/// Longest time for which a clock is wrong, and for which all clocks are correct.
const WRONG_MS_MAX: u64 = 10_000;
const CORRECT_MS_MAX: u64 = 6_000;

/// The intervals and the time limit of probes, as in the monitor of the real member.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const FIRST_ROUNDS_INTERVAL: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A single member follows its clock when a jump has lasted this long.
const JUMP_WAIT: Duration = Duration::from_mins(5);

/// The clocks of all members. Clones share them.
#[derive(Clone)]
pub(super) struct Clocks(Arc<Mutex<Settings>>);

struct Settings {
    began_at: Instant,
    /// How far all clocks together are set ahead, and the most that they ever were.
    ahead: Duration,
    ahead_max: Duration,
    wrong: Option<WrongClock>,
    /// Whether a single member has had no choice but to follow its wrong clock.
    has_followed_wrong_clock: bool,
}

#[derive(Debug, Clone, Copy)]
struct WrongClock {
    node: NodeId,
    error: Duration,
    is_ahead: bool,
    since: Instant,
}

/// Simulates time and randomness for the rest of the process. The real wall clock can only be set
/// ahead, so it starts early enough for the largest error.
pub(super) fn simulate(seed: u64) {
    tiercel_interpose::simulate(seed, BEGINNING - ERROR_MAX);
    tiercel_interpose::set_wall_clock_ahead(ERROR_MAX);
}

impl Clocks {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Settings {
            began_at: Instant::now(),
            ahead: Duration::ZERO,
            ahead_max: Duration::ZERO,
            wrong: None,
            has_followed_wrong_clock: false,
        })))
    }

    /// Sets the clocks of all members ahead of the true time.
    pub(super) fn set_all_ahead(&self, ahead: Duration) {
        let mut settings = self.settings();
        settings.ahead = ahead;
        settings.ahead_max = settings.ahead_max.max(ahead);
        settings.show_wrong_clock();
    }

    /// Corrects the wrong clock, and sets all clocks further ahead than they ever were.
    pub(super) fn advance_all(&self, by: Duration) {
        self.set_wrong(None);
        let ahead_max = self.settings().ahead_max;
        self.set_all_ahead(ahead_max + by + TOLERANCE);
    }

    /// Returns the times that the state may have now; `None` if it may have any.
    pub(super) fn plausible_times(&self) -> Option<RangeInclusive<UnixMillis>> {
        let settings = self.settings();
        let true_time = BEGINNING + settings.began_at.elapsed();
        let earliest = UnixMillis(0).plus(true_time - COMMIT_DELAY_MAX - TOLERANCE);
        let latest = UnixMillis(0).plus(true_time + settings.ahead_max + TOLERANCE);
        (!settings.has_followed_wrong_clock).then_some(earliest..=latest)
    }

    /// Makes the clock of one member after the other wrong, until `busy_until`. The last one may
    /// stay wrong, so that the cluster has to finish its work with it.
    pub(super) async fn disturb(self, lan: Lan, checker: InvariantChecker, busy_until: Instant) {
        loop {
            tokio::time::sleep(up_to(CORRECT_MS_MAX)).await;
            if Instant::now() >= busy_until {
                return;
            }

            // Before its first command, a cluster has no time that a wrong clock could spoil.
            let Some(node) = choose_member(&lan).filter(|_| checker.has_state_time()) else {
                continue;
            };
            let wrong = WrongClock::random(node);
            checker.log(format!("{wrong:?}"));
            checker.count("wrong clock");
            if lan.leader().is_some_and(|leader| leader.run.node == node) {
                checker.count("wrong clock of the leader");
            }
            self.set_wrong(Some(wrong));

            tokio::time::sleep(up_to(WRONG_MS_MAX)).await;
            if Instant::now() >= busy_until {
                return;
            }
            self.set_wrong(None);
        }
    }

    /// Does for one run of a member what its monitors do: compares the clocks of the members that
    /// respond, and tells the history the time.
    pub(super) async fn probe(self, lan: Lan, host: Host, checker: InvariantChecker) {
        let own = host.run.node;
        let mut has_agreed = false;
        loop {
            let mut voters = host.cluster.status().members;
            voters.retain(|member| member.is_voter);
            let probes = voters.iter().map(|voter| reach(&lan, &host, voter.node));
            let reached = join_all(probes).await.into_iter().flatten();
            let readings: BTreeMap<_, _> = reached.map(|node| (node, self.read(node))).collect();

            if voters.len() == 1 {
                self.note_single_probe(has_agreed, &checker);
            }
            has_agreed |= readings.len() > voters.len() / 2;

            self.settings().show_clock_of(Some(own));
            host.cluster.observe_clocks(&readings);
            host.history.set_time(host.cluster.expiry_time());
            self.settings().show_wrong_clock();

            let interval = if has_agreed {
                ROUND_INTERVAL
            } else {
                FIRST_ROUNDS_INTERVAL
            };
            tokio::time::sleep(interval).await;
        }
    }

    /// Records whether the only voter of a cluster may follow its wrong clock. That is permitted
    /// for a clock that is ahead, in two cases: the member has just started, so the jump looks like
    /// an outage, or the clock has been wrong for `JUMP_WAIT`.
    fn note_single_probe(&self, has_agreed: bool, checker: &InvariantChecker) {
        let Some(wrong) = self.settings().wrong else {
            return;
        };
        checker.count("wrong clock probed by a single member");

        if wrong.is_ahead && (!has_agreed || wrong.since.elapsed() >= JUMP_WAIT) {
            self.settings().has_followed_wrong_clock = true;
            checker.count("wrong clock followed by a single member");
        }
    }

    fn read(&self, node: NodeId) -> UnixMillis {
        let settings = self.settings();
        let earliest = BEGINNING - ERROR_MAX + settings.began_at.elapsed();
        UnixMillis(0).plus(earliest + settings.offset_of(Some(node)))
    }

    fn set_wrong(&self, wrong: Option<WrongClock>) {
        let mut settings = self.settings();
        settings.wrong = wrong;
        settings.show_wrong_clock();
    }

    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.lock().unwrap()
    }
}

impl Settings {
    /// Returns the offset that makes the real wall clock show the time of a member. Without an
    /// offset, the real wall clock is `ERROR_MAX` behind the true time. With `None`, returns the
    /// offset for a correct clock.
    fn offset_of(&self, node: Option<NodeId>) -> Duration {
        let correct = ERROR_MAX + self.ahead;
        match self.wrong.filter(|wrong| Some(wrong.node) == node) {
            Some(wrong) if wrong.is_ahead => correct + wrong.error,
            Some(wrong) => correct - wrong.error,
            None => correct,
        }
    }

    /// Sets the real wall clock to the clock of a member.
    fn show_clock_of(&self, node: Option<NodeId>) {
        tiercel_interpose::set_wall_clock_ahead(self.offset_of(node));
    }

    /// Sets the real wall clock to the wrong clock, or to the correct ones if none is wrong.
    fn show_wrong_clock(&self) {
        self.show_clock_of(self.wrong.map(|wrong| wrong.node));
    }
}

impl WrongClock {
    /// Returns a clock whose error has every order of magnitude with the same probability.
    fn random(node: NodeId) -> Self {
        let factor = ERROR_MAX.div_duration_f64(ERROR_MIN).powf(rand::random());
        Self {
            node,
            error: ERROR_MIN.mul_f64(factor).min(ERROR_MAX),
            is_ahead: rand::rng().random_ratio(2, 3),
            since: Instant::now(),
        }
    }
}

/// Returns the leader in half of the cases, and otherwise any running member.
fn choose_member(lan: &Lan) -> Option<NodeId> {
    let leader = lan.leader().filter(|_| rand::random());
    let host = leader.or_else(|| lan.hosts().choose(&mut rand::rng()).cloned())?;
    Some(host.run.node)
}

/// Returns `node` if it responds to a probe of `host` in time.
async fn reach(lan: &Lan, host: &Host, node: NodeId) -> Option<NodeId> {
    if node != host.run.node {
        let response = lan.ask(host.run, node, |_| async {});
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await;
        response.ok()?.ok()?;
    }
    Some(node)
}
