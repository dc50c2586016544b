//! Hung disks, and the invariant that a member claims to be up to date only if it is.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rand::RngExt as _;
use tiercel_raft::LAG_MAX;

use super::clocks::choose_member;
use super::invariant_checker::InvariantChecker;
use super::lan::{Host, Lan};
use super::up_to;

/// The latest start of a hang. Agents stop earlier, so some hangs hit an idle cluster.
const START_MS_MAX: u64 = 30_000;
const HANG_MS_MAX: u64 = 25_000;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a leader may go on assuming that it leads after it has been replaced.
const STALE_LEADER_MAX: Duration = Duration::from_secs(5);

/// When the disk that holds a member's log began to hang, if it is hung. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Hang(Arc<Mutex<Option<Instant>>>);

impl Hang {
    pub(super) fn duration(&self) -> Option<Duration> {
        self.0.lock().unwrap().map(|since| since.elapsed())
    }

    fn set(&self, is_hung: bool) {
        *self.0.lock().unwrap() = is_hung.then(Instant::now);
    }
}

/// Hangs one member's disk in half of all runs. Returns once the disk works again.
pub(super) async fn inject(lan: Lan) {
    if rand::rng().random() {
        return;
    }
    tokio::time::sleep(up_to(START_MS_MAX)).await;
    let Some(host) = choose_member(&lan).and_then(|id| lan.host(id)) else {
        return;
    };

    let checker = &host.checker;
    checker.log(format!("member {}'s disk hangs", host.run.member_id));
    checker.count(match host.cluster.ensure_leader() {
        Ok(_) => "hung leader disk",
        Err(_) => "hung follower disk",
    });

    host.hang.set(true);
    tokio::time::sleep(up_to(HANG_MS_MAX)).await;
    if host.hang.duration() > Some(LAG_MAX) && !host.power.is_cancelled() {
        checker.count("disk hung for longer than the maximum lag");
    }
    host.hang.set(false);
    checker.count("repaired disk");
}

/// Runs a member's lag measurement over the simulated network. Never returns.
pub(super) async fn track_leader(lan: Lan, host: Host) {
    let (lan, run) = (&lan, host.run);
    let respond = |leader: Host| async move { leader.cluster.last_index_as_leader().ok() };
    let request = |(leader_id, _)| async move { lan.request(run, leader_id, respond).await.ok()? };
    host.cluster.track_leader_with(request).await;
}

/// Checks that every member that claims to be up to date has a working disk, and has applied all
/// but the most recent entries. Never returns.
pub(super) async fn check_lag(lan: Lan, checker: InvariantChecker) {
    let mut recent = VecDeque::new();
    let mut required_index = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        recent.push_back((Instant::now(), checker.applied_index()));
        while recent[0].0.elapsed() > LAG_MAX + STALE_LEADER_MAX {
            (_, required_index) = recent.pop_front().unwrap();
        }

        for host in lan.hosts() {
            let member_id = host.run.member_id;
            let applied_index = host.state.read().last_index().unwrap_or_default();
            let hang = host.hang.duration().unwrap_or_default();

            let is_behind = applied_index < required_index || hang > LAG_MAX + CHECK_INTERVAL;
            if is_behind && host.cluster.status().lag.is_up_to_date() {
                checker.report_violation(format!(
                    "member {member_id} claims to be up to date at entry {applied_index} \
                     (required: {required_index}) with a disk that has hung for {hang:?}"
                ));
            }
        }
    }
}
