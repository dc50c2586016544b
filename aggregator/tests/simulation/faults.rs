//! Random faults, several of which can be active at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use rand::Rng as _;
use rand::seq::{IndexedMutRandom as _, IndexedRandom as _};

use super::lan::Lan;
use super::receiver::Behaviour;
use super::{Simulation, up_to};
use tiercel_raft::{Member, NodeId};

/// Longest time between two changes.
const PAUSE_MS_MAX: u64 = 2_000;

/// Largest error that all wall clocks have together, in seconds.
const CLOCK_SECONDS_MAX: u64 = 1_200;

/// Number of faults of each kind.
pub(super) type Faults = BTreeMap<&'static str, u32>;

impl Simulation {
    /// Causes a random fault or repairs one.
    pub(super) async fn inject_fault(&mut self) {
        let random = &mut rand::rng();
        tokio::time::sleep(up_to(PAUSE_MS_MAX)).await;

        // The width of each range is the weight of its fault.
        let fault = match random.random_range(0..23) {
            20 => self.inject_history_fault().await,
            21..23 => {
                let is_down = random.random();
                self.setup.archive.mode.set(if is_down {
                    Behaviour::Down
                } else {
                    Behaviour::Well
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
                let (name, (mode, _)) = *receivers.choose(random).unwrap();
                let behaviour = *Behaviour::ALL.choose(random).unwrap();
                mode.set(behaviour);
                self.setup.checker.log(format!("{name} is {behaviour:?}"));
                if behaviour == Behaviour::Well {
                    "repaired receiver"
                } else {
                    "receiver"
                }
            }
            16..=18 => {
                let machines = self.machines.lock().unwrap();
                let controls = machines.choose(random).unwrap();
                controls.is_killed.store(true, Ordering::Relaxed);
                "killed agent"
            }
            // Only 19 is left.
            _ => {
                let ahead = Duration::from_secs(random.random_range(0..CLOCK_SECONDS_MAX));
                self.setup.clocks.set_all_ahead(ahead);
                "all clocks"
            }
        };
        self.setup.checker.count(fault);
    }

    async fn inject_power_fault(&mut self) -> &'static str {
        let random = &mut rand::rng();
        if random.random_range(0..5) == 0 {
            // All nodes at once, as in a power failure of the building.
            let setup = &self.setup;
            futures::future::join_all(self.nodes.iter_mut().map(|node| node.cut_power(setup)))
                .await;
            return "power cut everywhere";
        }
        let node = self.nodes.choose_mut(random).unwrap();
        if node.cluster().is_some() {
            node.cut_power(&self.setup).await;
            return "power cut";
        }
        self.power_on().await;
        "repaired power"
    }

    /// Cuts the power of a random node. If the other nodes have copies of all its alerts, also
    /// damages its history or replaces the node. Returns the name of the fault.
    async fn inject_history_fault(&mut self) -> &'static str {
        let at = rand::rng().random_range(0..self.nodes.len());
        self.nodes[at].cut_power(&self.setup).await;

        // Damage may lose alerts for good unless each of them is also in another history.
        let mut histories: Vec<_> = self
            .nodes
            .iter()
            .filter_map(|node| node.history.clone())
            .collect();
        let history = histories.remove(at);
        let elsewhere: BTreeSet<_> = histories
            .iter()
            .filter_map(|history| history.alerts())
            .flatten()
            .collect();
        let is_fully_copied = history
            .alerts()
            .is_some_and(|alerts| alerts.iter().all(|alert| elsewhere.contains(alert)));
        if !is_fully_copied || histories.is_empty() {
            return "power cut";
        }

        // At most one node is replaced, because agents know only the original members.
        let has_only_original_members = self
            .nodes
            .iter()
            .all(|node| self.setup.members.contains_key(&node.id));
        if rand::rng().random() && has_only_original_members {
            // An empty node with the next ID starts, and a task makes it a voter in place of the
            // old one.
            let id = self.nodes.len() as NodeId + 1;
            self.nodes[at].replace(id);
            self.nodes[at].start(&self.setup).await;
            actix::spawn(replace(
                self.setup.lan.clone(),
                self.nodes[at].id,
                self.nodes.iter().map(|it| it.id).collect(),
            ));
            return "replaced member";
        }

        history.damage();
        self.power_on().await;
        "damaged history"
    }

    /// Starts all nodes without power, and restarts those that have failed.
    pub(super) async fn power_on(&mut self) {
        for node in &mut self.nodes {
            if node
                .cluster()
                .is_some_and(|cluster| cluster.failed().now_or_never().is_some())
            {
                node.cut_power(&self.setup).await;
            }
        }
        for node in self
            .nodes
            .iter_mut()
            .filter(|node| node.cluster().is_none())
        {
            node.start(&self.setup).await;
        }
    }

    /// Cuts, degrades or repairs the network at random, and returns the name of the fault.
    fn inject_network_fault(&mut self) -> &'static str {
        let random = &mut rand::rng();
        let lan = &self.setup.lan;
        let ids: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();

        // All directed connections between the nodes.
        let ways = || {
            ids.iter()
                .flat_map(|from| ids.iter().map(move |to| (*from, *to)))
        };

        // Faults affect the leader, because its loss has the greatest effect. Without a leader,
        // they affect the first node.
        let leader = self.nodes.iter().find(|node| {
            node.cluster()
                .is_some_and(|cluster| cluster.leads().is_ok())
        });
        let chosen = leader.map_or(ids[0], |leader| leader.id);
        match random.random_range(0..8) {
            // Cut the chosen node off in both directions, or in only one.
            0 => lan.cut(ways().filter(|(from, to)| *from == chosen || *to == chosen)),
            1 => lan.cut(ways().filter(|(from, _)| *from == chosen)),
            2 => lan.cut(ways().filter(|(_, to)| *to == chosen)),
            // Split the nodes into two random sides.
            3 => {
                let side: BTreeMap<_, bool> = ids.iter().map(|id| (*id, random.random())).collect();
                lan.cut(ways().filter(|(from, to)| side[from] != side[to]));
            }

            // The quality is the percentage of lost messages and the longest delay in milliseconds.
            4 => {
                lan.set_quality(random.random_range(5..40), random.random_range(2..50));
                return "lossy lan";
            }
            5 => {
                lan.set_quality(0, random.random_range(100..600));
                return "slow lan";
            }
            _ => {
                // Each call of `cut` restores all connections that it does not name.
                lan.cut([]);
                lan.set_quality(0, 2);
                return "repaired lan";
            }
        }
        "cut lan"
    }
}

/// Keeps asking the current leader to make `voters` the voters. Never returns, because a membership
/// change can be lost when its leader fails.
async fn replace(lan: Lan, new: NodeId, voters: BTreeSet<NodeId>) {
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let Some(leader) = lan.leader() else { continue };
        let known = leader
            .cluster
            .status()
            .members
            .into_iter()
            .filter(|member| member.is_voter);
        if known.map(|member| member.node).collect::<BTreeSet<_>>() != voters {
            let change = async {
                leader
                    .raft
                    .add_learner(new, Member::at("new:5051", "new:5050"), false)
                    .await?;
                leader.raft.change_membership(voters.clone(), false).await
            };
            drop(tokio::time::timeout(Duration::from_secs(5), change).await);
        }
    }
}
