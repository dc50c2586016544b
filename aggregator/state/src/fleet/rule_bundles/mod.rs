//! Assigns rule bundles to nodes, and decides when to promote or roll back a new bundle.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::bundle::Labels;
use tiercel_proto::v1::SignedBundle;

use super::agents::AGENTS_MAX;
use crate::audit::{Author, Change};
use crate::error::UserActionError;
use crate::fleet::agents::{AgentState, Agents};
use crate::suppress::silences::Matchers;
use crate::time::UnixMillis;

/// Maximum number of stored bundles (at most 11 MiB in total). Past this limit, the oldest bundle
/// that its pool no longer needs is evicted.
const BUNDLES_MAX: usize = 64;

/// Each pool needs up to three bundles: a new one, the current one and a rollback target.
const NEEDED_PER_POOL: usize = 3;

/// Time allowed for a promoted bundle to reach the agents and for their results to come back (three
/// heartbeats).
const REPORT_DELAY_MS: u64 = 30_000;

/// A signed bundle and the metadata that drives its rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    pub version: u64,
    /// Selects the nodes. Bundles with the same selector belong to one pool.
    pub selector: Matchers,
    /// Selects the nodes in the pool that get the bundle first.
    pub canary: Matchers,
    /// Duration of the canary period on each node.
    pub canary_period_ms: u64,
    /// The author's comment.
    pub comment: Text,
    /// See [`SignedBundle`].
    pub content: Bytes,
    /// See [`SignedBundle`].
    pub signature: Bytes,
}

/// A stored bundle and the state of its rollout.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rollout {
    pub bundle: Bundle,
    /// The pool's current version at the time of the push.
    pub previous_version: Option<u64>,
    /// When the bundle was pushed.
    pub pushed_at: UnixMillis,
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
    /// Promoted at the given time. Every node in the pool gets the bundle, unless a later one
    /// supersedes it.
    Promoted(UnixMillis),
    /// Rolled back for the given reason. No node gets the bundle.
    RolledBack(Text),
}

/// An agent's bundle status. Version 0 means the agent's locally configured rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleReport {
    /// The version that the agent is running.
    pub active: u64,
    /// The version that the agent should be running.
    pub assigned: u64,
    /// The agent's result for the assigned version.
    pub result: BundleResult,
}

/// The result of rolling out a bundle to one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleResult {
    /// The agent hasn't loaded the bundle yet or is still in the canary period.
    Pending,
    /// The agent accepted the bundle.
    #[default]
    Passed,
    /// The agent rejected the bundle for the given reason.
    Failed(Text),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleChange {
    /// Adds a bundle, which must have the next version number.
    Push(Bundle),
    /// Promotes a bundle without waiting for canary results.
    Promote { version: u64 },
    RollBack {
        version: u64,
        /// Whether to also roll back all other bundles in the pool.
        entire_pool: bool,
    },
    /// Stores an agent's report. The action's author identifies the agent.
    Report(BundleReport),
}

/// The stored bundles and the agents' bundle reports.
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
    /// Returns whether the bundle is still in its canary period, during which a failure on one node
    /// rolls it back everywhere. The period is limited so that an attacker on one node can't remove
    /// established rules from all the other nodes.
    pub fn is_in_canary_period(&self, now: UnixMillis) -> bool {
        let canary_period_ms = self.bundle.canary_period_ms;
        match self.stage {
            Stage::Canary => true,
            Stage::Promoted(at) => {
                canary_period_ms > 0 && now < at.plus_ms(canary_period_ms).plus_ms(REPORT_DELAY_MS)
            }
            Stage::RolledBack(_) => false,
        }
    }

    fn is_rolled_back(&self) -> bool {
        matches!(self.stage, Stage::RolledBack(_))
    }

    fn applies_to(&self, labels: &Labels) -> bool {
        let select = |matchers: &Matchers| {
            matchers
                .iter()
                .all(|matcher| matcher.matches_node_labels(labels))
        };
        match self.stage {
            Stage::Canary => select(&self.bundle.selector) && select(&self.bundle.canary),
            Stage::Promoted(_) => select(&self.bundle.selector),
            Stage::RolledBack(_) => false,
        }
    }
}

impl RuleBundles {
    /// Returns the bundles, newest first.
    pub fn iter(&self) -> impl Iterator<Item = &Rollout> {
        self.rollouts.values().rev()
    }

    pub fn get(&self, version: u64) -> Option<&Rollout> {
        self.rollouts.get(&version)
    }

    /// Returns a pool's bundles that haven't been rolled back, newest first.
    pub fn in_pool(&self, selector: &Matchers) -> impl Iterator<Item = &Rollout> {
        self.iter().filter(move |rollout| {
            rollout.bundle.selector == *selector && !rollout.is_rolled_back()
        })
    }

    /// Returns a pool's latest promoted bundle.
    pub fn current(&self, selector: &Matchers) -> Option<&Rollout> {
        self.in_pool(selector)
            .find(|rollout| rollout.stage != Stage::Canary)
    }

    /// Returns the bundle that a node should run: the latest one in the node's pool that applies to
    /// the node.
    ///
    /// If several pools select the node, the one with the most matchers wins, with ties broken
    /// alphabetically. Version numbers don't affect which pool wins, so pushing a new version never
    /// moves nodes to another pool.
    pub fn assigned_to(&self, labels: &Labels) -> Option<&Rollout> {
        self.iter()
            .filter(|rollout| rollout.applies_to(labels))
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

    pub fn agent_report(&self, agent: &str) -> BundleReport {
        self.reports.get(agent).cloned().unwrap_or_default()
    }

    /// Returns the reports from connected and offline agents. Offline agents are included because a
    /// bundle may have taken them down.
    pub fn reports(&self, agents: &Agents) -> impl Iterator<Item = (&Text, &BundleReport)> {
        self.reports.iter().filter(|(name, _)| {
            agents.get(name).is_some_and(|agent| {
                matches!(agent.state, AgentState::Connected | AgentState::Offline)
            })
        })
    }

    /// Applies a change and returns its audit log entry, if any.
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
                    .ok_or(UserActionError::NotFound)?;
                if rollout.stage != Stage::Canary {
                    return Err(UserActionError::Outdated);
                }
                rollout.stage = Stage::Promoted(now);
                Ok(Some(audit_change("promote", version, "")))
            }
            BundleChange::RollBack {
                version,
                entire_pool,
            } => {
                let rollout = self.get(version).ok_or(UserActionError::NotFound)?;
                let selector = rollout.bundle.selector.clone();

                let is_selected = |Rollout { bundle, .. }: &Rollout| {
                    bundle.version == version || (entire_pool && bundle.selector == selector)
                };
                let rolled_back = self.roll_back(is_selected, &format!("rolled back by {author}"));
                if rolled_back == 0 {
                    return Err(UserActionError::Outdated);
                }

                let details = if entire_pool {
                    "including all bundles in its pool"
                } else {
                    ""
                };
                Ok(Some(audit_change("roll back", version, details)))
            }
            BundleChange::Report(report) => self.set_report(&author.name, report, agents, now),
        }
    }

    /// Promotes the bundles that have completed their canary period successfully.
    pub(crate) fn promote_passed(&mut self, agents: &Agents, now: UnixMillis) {
        let passed: Vec<u64> = self
            .iter()
            .filter(|rollout| rollout.stage == Stage::Canary)
            .filter(|rollout| now >= rollout.pushed_at.plus_ms(rollout.bundle.canary_period_ms))
            .map(|rollout| rollout.bundle.version)
            .filter(|version| self.has_passed(*version, agents))
            .collect();
        for version in passed {
            self.rollouts
                .entry(version)
                .and_modify(|rollout| rollout.stage = Stage::Promoted(now));
        }
    }

    /// Returns whether the version is assigned to at least one agent and has passed on every agent
    /// that it's assigned to. Only connected and offline agents count.
    fn has_passed(&self, version: u64, agents: &Agents) -> bool {
        let mut canaries = self
            .reports(agents)
            .filter(|(_, report)| report.assigned == version)
            .peekable();
        canaries.peek().is_some()
            && canaries.all(|(_, report)| report.result == BundleResult::Passed)
    }

    /// Removes the reports from agents that are no longer registered.
    pub(crate) fn expire(&mut self, agents: &Agents) {
        self.reports.retain(|name, _| agents.get(name).is_some());
    }

    /// Adds a bundle, which must have the next version number. It goes to the canary nodes first,
    /// or is promoted immediately if it has no canary selector.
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

        if self.rollouts.len() >= BUNDLES_MAX {
            let evicted = self
                .rollouts
                .values()
                .find(|rollout| !self.is_needed(&rollout.bundle));
            let evicted = evicted.ok_or(UserActionError::TooMany)?.bundle.version;
            self.rollouts.remove(&evicted);
        }

        // The new bundle supersedes any bundle in the same pool that is still in the canary stage.
        let is_superseded = |rollout: &Rollout| {
            rollout.stage == Stage::Canary && rollout.bundle.selector == bundle.selector
        };
        self.roll_back(
            is_superseded,
            &format!("version {version} was pushed before this version was promoted"),
        );

        let previous_version = self
            .current(&bundle.selector)
            .map(|rollout| rollout.bundle.version);
        let stage = if bundle.canary.iter().next().is_some() {
            Stage::Canary
        } else {
            Stage::Promoted(now)
        };
        let change = audit_change("push", version, &bundle.comment);
        self.rollouts.insert(
            version,
            Rollout {
                bundle,
                previous_version,
                pushed_at: now,
                author: author.clone(),
                stage,
            },
        );
        Ok(change)
    }

    fn is_needed(&self, bundle: &Bundle) -> bool {
        self.in_pool(&bundle.selector)
            .take(NEEDED_PER_POOL)
            .any(|needed| needed.bundle.version == bundle.version)
    }

    /// Rolls back the selected bundles and returns how many were newly rolled back.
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

    /// Stores an agent's report. A failure during the canary period rolls the bundle back, and a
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
                return Ok(Some(audit_change("roll back", report.assigned, &reason)));
            }
            BundleResult::Passed if rollout.stage == Stage::Canary => {
                self.promote_passed(agents, now)
            }
            BundleResult::Pending | BundleResult::Passed | BundleResult::Failed(_) => {}
        }
        Ok(None)
    }
}

fn audit_change(verb: &str, version: u64, details: &str) -> Change {
    Change::new(
        &format!("{verb} rule bundle"),
        format_args!("version {version}"),
        "",
        details,
    )
}
