//! Rule bundles: which one each node must use, and when a new one is promoted or rolled back.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::bundle::Labels;
use tiercel_proto::v1::SignedBundle;

use super::agents::AGENTS_MAX;
use crate::{AgentState, Agents, Author, Change, Matchers, UnixMillis, UserActionError};

/// Limit for stored bundles, together at most 11 MiB. Beyond it, the oldest bundle that its pool
/// does not need is evicted.
const BUNDLES_MAX: usize = 64;

/// Bundles that each pool needs: a new one, the current one, and one for a rollback.
const NEEDED_PER_POOL: usize = 3;

/// Time in which a promoted bundle reaches the agents, and their results reach the cluster: three
/// heartbeats.
const DELIVERY_MS: u64 = 30_000;

/// A signed bundle, with the values in it that decisions need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    pub version: u64,
    /// Selects the nodes. Bundles with the same selector belong to one pool.
    pub selector: Matchers,
    /// Selects the nodes of the pool that get the bundle first.
    pub canary: Matchers,
    /// Duration of the canary period on each node.
    pub canary_period_ms: u64,
    /// Comment of the author.
    pub comment: Text,
    /// See [`SignedBundle`].
    pub content: Bytes,
    /// See [`SignedBundle`].
    pub signature: Bytes,
}

/// A stored bundle.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rollout {
    pub bundle: Bundle,
    /// The current version of the pool when the bundle was pushed.
    pub previous: Option<u64>,
    /// When the bundle was pushed.
    pub at: UnixMillis,
    /// Who pushed the bundle.
    pub author: Author,
    /// Which nodes get the bundle.
    pub stage: Stage,
}

/// Which nodes get a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Only the canary nodes get the bundle.
    Canary,
    /// Since this time, all nodes of the pool get the bundle, unless the pool has a later one.
    Promoted(UnixMillis),
    /// No node gets the bundle, for this reason.
    RolledBack(Text),
}

/// The bundle of an agent. Version 0 stands for the rules in its configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleReport {
    /// The version that the agent uses.
    pub active: u64,
    /// The version that the agent must use.
    pub assigned: u64,
    /// The result of the assigned version on the agent.
    pub result: BundleResult,
}

/// The result of a bundle on one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleResult {
    /// The agent has not loaded the bundle yet, or the canary period is running.
    Pending,
    /// The agent keeps the bundle.
    #[default]
    Passed,
    /// The agent does not use the bundle, for this reason.
    Failed(Text),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleChange {
    /// Adds a bundle whose version follows the latest one.
    Push(Bundle),
    /// Promotes a bundle without the results of its canary nodes.
    Promote { version: u64 },
    RollBack {
        version: u64,
        /// Whether all other bundles of its pool are rolled back too.
        pool: bool,
    },
    /// Stores the report of an agent. The agent is the author of the action.
    Report(BundleReport),
}

/// The stored bundles, and the reports of the agents that have one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RuleBundles {
    rollouts: BTreeMap<u64, Rollout>,
    reports: BTreeMap<Text, BundleReport>,
}

impl Bundle {
    /// Returns the bundle as agents receive it.
    pub fn signed(&self) -> SignedBundle {
        SignedBundle {
            content: self.content.clone(),
            signature: self.signature.clone(),
        }
    }
}

impl Rollout {
    /// Whether the bundle is rolled back if it fails on a node. This time is limited: otherwise an
    /// attacker on one node could remove established rules from all others.
    pub fn is_in_canary_period(&self, now: UnixMillis) -> bool {
        let canary_period_ms = self.bundle.canary_period_ms;
        match self.stage {
            Stage::Canary => true,
            Stage::Promoted(at) => {
                canary_period_ms > 0 && now < at.plus_ms(canary_period_ms).plus_ms(DELIVERY_MS)
            }
            Stage::RolledBack(_) => false,
        }
    }

    fn is_rolled_back(&self) -> bool {
        matches!(self.stage, Stage::RolledBack(_))
    }

    fn is_for(&self, labels: &Labels) -> bool {
        let select = |matchers: &Matchers| matchers.iter().all(|matcher| matcher.selects(labels));
        match self.stage {
            Stage::Canary => select(&self.bundle.selector) && select(&self.bundle.canary),
            Stage::Promoted(_) => select(&self.bundle.selector),
            Stage::RolledBack(_) => false,
        }
    }
}

impl RuleBundles {
    /// Returns the bundles, the latest first.
    pub fn iter(&self) -> impl Iterator<Item = &Rollout> {
        self.rollouts.values().rev()
    }

    pub fn get(&self, version: u64) -> Option<&Rollout> {
        self.rollouts.get(&version)
    }

    /// Returns the bundles of a pool that are not rolled back, the latest first.
    pub fn of_pool(&self, selector: &Matchers) -> impl Iterator<Item = &Rollout> {
        self.iter().filter(move |rollout| {
            rollout.bundle.selector == *selector && !rollout.is_rolled_back()
        })
    }

    /// Returns the latest promoted bundle of a pool.
    pub fn current(&self, selector: &Matchers) -> Option<&Rollout> {
        self.of_pool(selector)
            .find(|rollout| rollout.stage != Stage::Canary)
    }

    /// Returns the bundle that a node must use: the latest one of its pool.
    ///
    /// If several pools select the node, the pool with the most matchers wins, then the first in
    /// the alphabet. Versions play no part in that, so a new version never moves nodes to another
    /// pool.
    pub fn assigned_to(&self, labels: &Labels) -> Option<&Rollout> {
        self.iter()
            .filter(|rollout| rollout.is_for(labels))
            .min_by_key(|rollout| {
                let matchers: Vec<_> = rollout
                    .bundle
                    .selector
                    .iter()
                    .map(|matcher| matcher.parts())
                    .collect();
                (std::cmp::Reverse(matchers.len()), matchers)
            })
    }

    pub fn report_of(&self, agent: &str) -> BundleReport {
        self.reports.get(agent).cloned().unwrap_or_default()
    }

    /// Returns the reports of the agents that are connected or offline. A bundle may be the reason
    /// why an agent is offline.
    pub fn reports(&self, agents: &Agents) -> impl Iterator<Item = (&Text, &BundleReport)> {
        self.reports.iter().filter(|(name, _)| {
            agents.get(name).is_some_and(|agent| {
                matches!(agent.state, AgentState::Connected | AgentState::Offline)
            })
        })
    }

    /// Applies a change. Returns its entry for the audit log, if it has one.
    pub(crate) fn apply(
        &mut self,
        change: BundleChange,
        author: &Author,
        agents: &Agents,
        now: UnixMillis,
    ) -> Result<Option<Change>, UserActionError> {
        match change {
            BundleChange::Push(bundle) => self.push(bundle, author, now).map(Some),
            BundleChange::Promote { version } => {
                let rollout = self
                    .rollouts
                    .get_mut(&version)
                    .ok_or(UserActionError::Unknown)?;
                if rollout.stage != Stage::Canary {
                    return Err(UserActionError::Outdated);
                }
                rollout.stage = Stage::Promoted(now);
                Ok(Some(audit("promote", version, "")))
            }
            BundleChange::RollBack { version, pool } => {
                let rollout = self.get(version).ok_or(UserActionError::Unknown)?;
                let selector = rollout.bundle.selector.clone();

                // A pool is the nodes that one selector chooses. With `pool`, all other bundles
                // with the same selector are rolled back too.
                let is_selected = |Rollout { bundle, .. }: &Rollout| {
                    bundle.version == version || (pool && bundle.selector == selector)
                };
                let rolled_back = self.roll_back(is_selected, &format!("rolled back by {author}"));
                if rolled_back == 0 {
                    return Err(UserActionError::Outdated);
                }

                let details = if pool {
                    "with all bundles of its pool"
                } else {
                    ""
                };
                Ok(Some(audit("roll back", version, details)))
            }
            BundleChange::Report(report) => self.set_report(&author.name, report, agents, now),
        }
    }

    /// Promotes the bundles whose canary period is over and has passed on the canary nodes.
    pub(crate) fn promote_passed(&mut self, agents: &Agents, now: UnixMillis) {
        let passed: Vec<u64> = self
            .iter()
            .filter(|rollout| rollout.stage == Stage::Canary)
            .filter(|rollout| now >= rollout.at.plus_ms(rollout.bundle.canary_period_ms))
            .map(|rollout| rollout.bundle.version)
            .filter(|version| self.has_passed(*version, agents))
            .collect();
        for version in passed {
            self.rollouts
                .entry(version)
                .and_modify(|rollout| rollout.stage = Stage::Promoted(now));
        }
    }

    /// Whether at least one agent is assigned this version, and it has passed on all of them.
    fn has_passed(&self, version: u64, agents: &Agents) -> bool {
        let mut canaries = self
            .reports(agents)
            .filter(|(_, report)| report.assigned == version)
            .peekable();
        canaries.peek().is_some()
            && canaries.all(|(_, report)| report.result == BundleResult::Passed)
    }

    /// Removes the reports of agents that are no longer listed.
    pub(crate) fn expire(&mut self, agents: &Agents) {
        self.reports.retain(|name, _| agents.get(name).is_some());
    }

    /// Adds a bundle, which must have the next version number. It goes to its canary nodes first,
    /// or is promoted at once if it names none.
    fn push(
        &mut self,
        bundle: Bundle,
        author: &Author,
        now: UnixMillis,
    ) -> Result<Change, UserActionError> {
        let version = bundle.version;
        let latest_version = self.iter().next().map_or(0, |latest| latest.bundle.version);
        if version != latest_version + 1 {
            return Err(UserActionError::Outdated);
        }

        // Make room by evicting the oldest bundle that is not needed. The latest bundles of each
        // selector are needed: a new one, the current one, and one for a rollback.
        if self.rollouts.len() >= BUNDLES_MAX {
            let evicted = self
                .rollouts
                .values()
                .find(|rollout| !self.is_needed(&rollout.bundle));
            let evicted = evicted.ok_or(UserActionError::TooMany)?.bundle.version;
            self.rollouts.remove(&evicted);
        }

        // The new bundle replaces a bundle with the same selector, and so for the same nodes, that
        // is still on the canary nodes.
        let is_unfinished = |rollout: &Rollout| {
            rollout.stage == Stage::Canary && rollout.bundle.selector == bundle.selector
        };
        self.roll_back(
            is_unfinished,
            &format!("version {version} was pushed before this version was promoted"),
        );

        let previous = self
            .current(&bundle.selector)
            .map(|rollout| rollout.bundle.version);
        let stage = if bundle.canary.iter().next().is_some() {
            Stage::Canary
        } else {
            Stage::Promoted(now)
        };
        let change = audit("push", version, &bundle.comment);
        self.rollouts.insert(
            version,
            Rollout {
                bundle,
                previous,
                at: now,
                author: author.clone(),
                stage,
            },
        );
        Ok(change)
    }

    fn is_needed(&self, bundle: &Bundle) -> bool {
        self.of_pool(&bundle.selector)
            .take(NEEDED_PER_POOL)
            .any(|needed| needed.bundle.version == bundle.version)
    }

    /// Rolls back the selected bundles, and returns how many of them were not rolled back before.
    fn roll_back(&mut self, is_selected: impl Fn(&Rollout) -> bool, reason: &str) -> usize {
        let mut count = 0;
        for rollout in self
            .rollouts
            .values_mut()
            .filter(|rollout| is_selected(rollout) && !rollout.is_rolled_back())
        {
            rollout.stage = Stage::RolledBack(reason.into());
            count += 1;
        }
        count
    }

    /// Stores the report of an agent. A failure during the canary period rolls back the agent's bundle. A
    /// success on a canary node may promote it.
    fn set_report(
        &mut self,
        agent: &Text,
        report: BundleReport,
        agents: &Agents,
        now: UnixMillis,
    ) -> Result<Option<Change>, UserActionError> {
        if self.reports.len() >= AGENTS_MAX && !self.reports.contains_key(agent) {
            return Err(UserActionError::TooMany);
        }
        self.reports.insert(agent.clone(), report.clone());

        let Some(rollout) = self.rollouts.get_mut(&report.assigned) else {
            return Ok(None);
        };
        match report.result {
            BundleResult::Failed(reason) if rollout.is_in_canary_period(now) => {
                rollout.stage = Stage::RolledBack(format!("failed on {agent}: {reason}").into());
                return Ok(Some(audit("roll back", report.assigned, &reason)));
            }
            BundleResult::Passed if rollout.stage == Stage::Canary => {
                self.promote_passed(agents, now)
            }
            BundleResult::Pending | BundleResult::Passed | BundleResult::Failed(_) => {}
        }
        Ok(None)
    }
}

fn audit(verb: &str, version: u64, details: &str) -> Change {
    Change::new(
        &format!("{verb} rule bundle"),
        format_args!("version {version}"),
        "",
        details,
    )
}
