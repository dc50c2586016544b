//! Random faults, several of which can be active at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use rand::RngExt as _;
use rand::seq::{IndexedMutRandom as _, IndexedRandom as _};

use super::lan::Lan;
use super::receiver::Behavior;
use super::{Simulation, up_to};
use tiercel_raft::{Member, MemberId};

/// The maximum interval between faults or repairs.
const INTERVAL_MS_MAX: u64 = 2_000;

/// The maximum offset applied to all wall clocks at once.
const CLOCK_OFFSET_SECONDS_MAX: u64 = 1_200;

/// How often each fault, repair or other coverage point occurred, by name.
pub(super) type CoverageCounts = BTreeMap<&'static str, u32>;

impl Simulation {
    /// Injects or repairs a random fault.
    pub(super) async fn inject_fault(&mut self) {
        let rng = &mut rand::rng();
        tokio::time::sleep(up_to(INTERVAL_MS_MAX)).await;

        // The width of each range is the weight of its fault.
        let fault = match rng.random_range(0..23) {
            20 => self.inject_history_fault().await,
            21..23 => {
                let is_down = rng.random();
                self.setup.archive.behavior.set(if is_down {
                    Behavior::Down
                } else {
                    Behavior::Healthy
                });
                if is_down {
                    "archive"
                } else {
                    "repaired archive"
                }
            }
            0..6 => self.inject_power_fault().await,
            6..12 => self.inject_network_fault(),
            12..16 => {
                let receivers: Vec<_> = self.setup.receivers.iter().collect();
                let (name, (shared_behavior, _)) = *receivers.choose(rng).unwrap();
                let behavior = *Behavior::ALL.choose(rng).unwrap();
                shared_behavior.set(behavior);
                self.setup.checker.log(format!("{name} is {behavior:?}"));
                if behavior == Behavior::Healthy {
                    "repaired receiver"
                } else {
                    "receiver"
                }
            }
            16..=18 => {
                let machines = self.machines.lock().unwrap();
                let controls = machines.choose(rng).unwrap();
                controls.kill_requested.store(true, Ordering::Relaxed);
                "killed agent"
            }
            // The remaining value, 19, shifts all clocks.
            _ => {
                let ahead = Duration::from_secs(rng.random_range(0..CLOCK_OFFSET_SECONDS_MAX));
                self.setup.clocks.set_all_ahead(ahead);
                "all clocks"
            }
        };
        self.setup.checker.count(fault);
    }

    async fn inject_power_fault(&mut self) -> &'static str {
        let rng = &mut rand::rng();
        if rng.random_range(0..5) == 0 {
            // Simulate a site-wide power failure.
            let setup = &self.setup;
            futures::future::join_all(
                self.members
                    .iter_mut()
                    .map(|member| member.cut_power(setup)),
            )
            .await;
            return "power cut everywhere";
        }
        let member = self.members.choose_mut(rng).unwrap();
        if member.cluster().is_some() {
            member.cut_power(&self.setup).await;
            return "power cut";
        }
        self.power_on().await;
        "repaired power"
    }

    /// Cuts power to a random member. If all of its alerts are replicated elsewhere, also corrupts
    /// its history or replaces the member. Returns the fault's name.
    async fn inject_history_fault(&mut self) -> &'static str {
        let index = rand::rng().random_range(0..self.members.len());
        self.members[index].cut_power(&self.setup).await;

        // Corruption could lose alerts permanently unless every alert is also in another history.
        let mut histories: Vec<_> = self
            .members
            .iter()
            .filter_map(|member| member.history.clone())
            .collect();
        let history = histories.remove(index);
        let elsewhere: BTreeSet<_> = histories
            .iter()
            .filter_map(|history| history.alert_ids())
            .flatten()
            .collect();
        let is_fully_copied = history
            .alert_ids()
            .is_some_and(|alerts| alerts.iter().all(|alert| elsewhere.contains(alert)));
        if !is_fully_copied || histories.is_empty() {
            return "power cut";
        }

        // Replace at most one member, because agents know only the original members.
        let has_only_original_members = self
            .members
            .iter()
            .all(|member| self.setup.members.contains_key(&member.id));
        if rand::rng().random() && has_only_original_members {
            // Start an empty member with the next ID, and spawn a task that swaps it in as a voter.
            let id = self.members.len() as MemberId + 1;
            self.members[index].replace(id);
            self.members[index].start(&self.setup).await;
            actix::spawn(replace_voter(
                self.setup.lan.clone(),
                self.members[index].id,
                self.members.iter().map(|member| member.id).collect(),
            ));
            return "replaced member";
        }

        history.corrupt();
        self.power_on().await;
        "corrupt history"
    }

    /// Starts all powered-off members and restarts failed ones.
    pub(super) async fn power_on(&mut self) {
        for member in &mut self.members {
            if member
                .cluster()
                .is_some_and(|cluster| cluster.failed().now_or_never().is_some())
            {
                member.cut_power(&self.setup).await;
            }
        }
        for member in self
            .members
            .iter_mut()
            .filter(|member| member.cluster().is_none())
        {
            member.start(&self.setup).await;
        }
    }

    /// Randomly partitions, degrades or repairs the network. Returns the fault's name.
    fn inject_network_fault(&mut self) -> &'static str {
        let rng = &mut rand::rng();
        let lan = &self.setup.lan;
        let ids: Vec<MemberId> = self.members.iter().map(|member| member.id).collect();

        // All directed links between members.
        let links = || {
            ids.iter()
                .flat_map(|from| ids.iter().map(move |to| (*from, *to)))
        };

        // Target the leader, whose loss is the most disruptive. Fall back to the first member if
        // there is no leader.
        let leader = self.members.iter().find(|member| {
            member
                .cluster()
                .is_some_and(|cluster| cluster.ensure_leader().is_ok())
        });
        let target = leader.map_or(ids[0], |leader| leader.id);
        match rng.random_range(0..8) {
            // Isolate the target in one or both directions.
            0 => lan.set_cut_links(links().filter(|(from, to)| *from == target || *to == target)),
            1 => lan.set_cut_links(links().filter(|(from, _)| *from == target)),
            2 => lan.set_cut_links(links().filter(|(_, to)| *to == target)),
            // Split the members into two random partitions.
            3 => {
                let side: BTreeMap<_, bool> = ids.iter().map(|id| (*id, rng.random())).collect();
                lan.set_cut_links(links().filter(|(from, to)| side[from] != side[to]));
            }

            4 => {
                lan.set_quality(rng.random_range(5..40), rng.random_range(2..50));
                return "lossy lan";
            }
            5 => {
                lan.set_quality(0, rng.random_range(100..600));
                return "slow lan";
            }
            _ => {
                lan.set_cut_links([]);
                lan.set_quality(0, 2);
                return "repaired lan";
            }
        }
        "cut lan"
    }
}

/// Keeps asking the current leader to change the voter set to `voters`. Never returns, because a
/// membership change can be lost when the leader fails.
async fn replace_voter(lan: Lan, new_id: MemberId, voters: BTreeSet<MemberId>) {
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let Some(leader) = lan.leader() else { continue };
        let current_voters = leader
            .cluster
            .status()
            .members
            .into_iter()
            .filter(|member| member.is_voter);
        if current_voters
            .map(|member| member.member_id)
            .collect::<BTreeSet<_>>()
            != voters
        {
            let change = async {
                leader
                    .raft
                    .add_learner(new_id, Member::at("new:5051", "new:5050"), false)
                    .await?;
                leader.raft.change_membership(voters.clone(), false).await
            };
            drop(tokio::time::timeout(Duration::from_secs(5), change).await);
        }
    }
}
