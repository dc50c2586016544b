//! Agents: what each one runs, its last heartbeat, and whether it is offline.
//!
//! Heartbeats are not written to the Raft log. The leader collects them and proposes only changes:
//! see `agents` in the aggregator.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_health::Component;

use crate::{Policy, StoredAlert, UnixMillis};

/// Limit for listed agents: the same as for spools, at about 600 bytes each. Further agents are
/// counted, not listed.
pub(crate) const AGENTS_MAX: usize = 100_000;

/// How long an agent is listed after a clean shutdown. Nodes are often short-lived.
const STOPPED_SHOWN_MS: u64 = 24 * 3_600_000;

/// How long an offline or rejected agent is listed, unless an operator removes it.
const OFFLINE_SHOWN_MS: u64 = 30 * 24 * 3_600_000;

/// How long the removal of an agent is remembered: longer than its certificate is valid, together
/// with the longest grace period for renewing it.
const REMOVAL_KEPT_MS: u64 = 2 * 366 * 24 * 3_600_000;

/// Status reported by an agent. Numbers count from the start of the agent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AgentReport {
    pub version: Text,
    /// Kernel release of the node, as printed by `uname -r`.
    pub kernel: Text,
    pub boot_id: Text,
    /// SHA-256 of the loaded rules.
    pub rules_sha256: Text,
    /// SHA-256 of the description of the rules, which identifies their [`RuleSet`](crate::RuleSet).
    pub rules_description_sha256: Text,
    /// SHA-256 of the loaded BPF programs.
    pub bpf_programs_sha256: Text,
    /// Hooks that the rules need but that failed to attach.
    pub missing: Vec<Text>,
    /// The activity that is not monitored because hooks are missing.
    pub not_monitored: Vec<Text>,
    /// Events evaluated.
    pub events: u64,
    pub dropped: u64,
    pub dropped_by_class: BTreeMap<Text, u64>,
    /// Alerts raised.
    pub alerts: u64,
    /// The components of the agent that are not ok.
    pub components: Vec<Component>,
    /// The IP addresses of the node. They tell from which node a login came.
    pub addresses: Vec<Text>,
    /// Whether the agent runs on a node of the aggregators' own Kubernetes cluster.
    pub is_kubernetes_node: bool,
}

/// A heartbeat that a member of the cluster received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReport {
    pub agent: Text,
    /// Age of the heartbeat.
    pub ago_ms: u64,
    /// Status of the agent.
    pub report: AgentReport,
    pub presence: Presence,
    /// Where the connection of the agent comes from.
    pub address: Option<SocketAddr>,
}

/// What a member has last seen of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The agent has sent a heartbeat.
    Running,
    /// The agent has announced a clean shutdown.
    Stopping,
    /// After the heartbeat, not even the kernel of the node has responded any more.
    Vanished,
    /// The member has rejected the certificate, for the reason in this failed component. The report is
    /// empty.
    Rejected(Component),
}

impl Presence {
    pub fn is_rejected(&self) -> bool {
        matches!(self, Self::Rejected(_))
    }
}

/// Connection state of an agent.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum AgentState {
    /// No heartbeat within `agents.offline_after`.
    Offline,
    /// The agent tries to connect, but its certificate is revoked or has expired.
    Rejected,
    /// The agent announced a clean shutdown.
    Stopped,
    /// Heartbeats arrive.
    Connected,
}

impl AgentState {
    /// All states, the most urgent first.
    pub const ALL: [Self; 4] = [
        Self::Offline,
        Self::Rejected,
        Self::Stopped,
        Self::Connected,
    ];

    /// Name in metrics, JSON and logs.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A listed agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    /// Connection state.
    pub state: AgentState,
    /// Time of the last heartbeat. Most heartbeats are not committed, so a connected agent has
    /// usually sent later ones. For a rejected agent, it is the time of a recent attempt to connect.
    pub last_heartbeat_at: UnixMillis,
    /// Whether receivers were notified that the agent is gone.
    pub is_notified: bool,
    /// Last reported status.
    pub report: AgentReport,
    /// Rates between the last two reports; `None` if the agent was not connected all the time.
    pub rates: Option<EventRates>,
}

/// Events per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRates {
    /// Events evaluated.
    pub events: u64,
    pub dropped: u64,
}

impl Agent {
    /// Returns the rates between the stored report and a new one, which was made at `at`.
    fn rates_until(&self, report: &AgentReport, at: UnixMillis) -> Option<EventRates> {
        let elapsed_ms = at.since_ms(self.last_heartbeat_at);
        if elapsed_ms == 0 {
            return self.rates;
        }

        // The counters start from 0 when the agent restarts. If one has decreased, there is no
        // rate.
        let rate =
            |old: u64, new: u64| Some(new.checked_sub(old)?.saturating_mul(1000) / elapsed_ms);
        let events = rate(self.report.events, report.events)?;
        let dropped = rate(self.report.dropped, report.dropped)?;
        (self.state == AgentState::Connected).then_some(EventRates { events, dropped })
    }
}

/// Changes of agents, proposed by the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentUpdates {
    /// When the leader proposed them.
    pub at: UnixMillis,
    /// Limits of the leader, for the alerts in the updates.
    pub policy: Policy,
    /// The changes.
    pub updates: Vec<AgentUpdate>,
}

/// A change of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentUpdate {
    pub agent: Text,
    /// Time of the last heartbeat.
    pub last_heartbeat_at: UnixMillis,
    /// What changed.
    pub change: AgentChange,
    /// Alert to raise if the change takes effect.
    pub alert: Option<StoredAlert>,
}

/// Kinds of changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentChange {
    /// A heartbeat arrived. The alert is raised only if receivers were notified that the agent was
    /// gone.
    Heartbeat(AgentReport),
    /// The agent announced a clean shutdown. It may be a restart, so no alert is raised yet.
    Stopped,
    /// No heartbeat arrived within `agents.offline_after`.
    Missed {
        /// State of the agent when the leader detected this. The alert describes this state.
        was: AgentState,
    },
    /// An agent that is not connected was rejected. The failed component says why, and what helps.
    Rejected(Component),
    /// Kubernetes has removed the node, so the agent is removed too.
    NodeRemoved,
}

/// All listed agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Agents {
    by_name: BTreeMap<Text, Agent>,
    /// When each name was last removed.
    removed: BTreeMap<Text, UnixMillis>,
    rejected: u64,
}

impl Agents {
    pub fn get(&self, name: &str) -> Option<&Agent> {
        self.by_name.get(name)
    }

    /// Iterates over all agents by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &Agent)> {
        self.by_name.iter()
    }

    /// Whether the limit for listed agents is reached.
    pub fn are_full(&self) -> bool {
        self.by_name.len() >= AGENTS_MAX
    }

    /// Heartbeats of agents that could not be listed because the limit is reached.
    pub fn rejected(&self) -> u64 {
        self.rejected
    }

    /// Returns when an agent with this name was last removed.
    pub fn removed_at(&self, name: &str) -> Option<UnixMillis> {
        self.removed.get(name).copied()
    }

    pub(crate) fn remove(&mut self, name: &Text, now: UnixMillis) -> Option<()> {
        self.by_name.remove(name)?;
        self.removed.insert(name.clone(), now);
        Some(())
    }

    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        for agent in self.by_name.values_mut() {
            agent.last_heartbeat_at = agent.last_heartbeat_at.min(now);
        }
        for at in self.removed.values_mut() {
            *at = now.min(*at);
        }
    }

    /// Removes agents that have been stopped or offline for a long time.
    pub(crate) fn expire(&mut self, now: UnixMillis) {
        self.by_name.retain(|_, agent| match agent.state {
            AgentState::Connected => true,
            AgentState::Stopped => now.since_ms(agent.last_heartbeat_at) < STOPPED_SHOWN_MS,
            AgentState::Offline | AgentState::Rejected => {
                now.since_ms(agent.last_heartbeat_at) < OFFLINE_SHOWN_MS
            }
        });

        // Beyond the limit for agents, the oldest removals are forgotten early.
        let mut times = Vec::from_iter(self.removed.values().copied());
        times.sort_unstable();
        let too_many = times.iter().rev().nth(AGENTS_MAX).copied();
        self.removed
            .retain(|_, at| now.since_ms(*at) < REMOVAL_KEPT_MS && Some(*at) > too_many);
    }

    /// Applies a change and returns the alert to raise. Applying a change again has no effect.
    /// `is_notified` means that receivers were notified that the agent is gone. The update brings
    /// its alert along, which is raised only if the change sets or clears that flag.
    pub(crate) fn apply(&mut self, update: AgentUpdate) -> Option<StoredAlert> {
        let AgentUpdate {
            agent: name,
            last_heartbeat_at,
            change,
            alert,
        } = update;
        let is_full = self.are_full();
        let known = self.by_name.get_mut(&name);

        match (change, known) {
            (AgentChange::Heartbeat(report), Some(agent)) => {
                let was_notified = agent.is_notified;
                let last_heartbeat_at = last_heartbeat_at.max(agent.last_heartbeat_at);
                let rates = agent.rates_until(&report, last_heartbeat_at);
                *agent = Agent {
                    state: AgentState::Connected,
                    last_heartbeat_at,
                    is_notified: false,
                    report,
                    rates,
                };
                alert.filter(|_| was_notified)
            }
            (AgentChange::Heartbeat(_) | AgentChange::Rejected(_), None) if is_full => {
                self.rejected += 1;
                None
            }
            (AgentChange::Heartbeat(report), None) => {
                let state = AgentState::Connected;
                let agent = Agent {
                    state,
                    last_heartbeat_at,
                    is_notified: false,
                    report,
                    rates: None,
                };
                self.by_name.insert(name, agent);
                None
            }

            // A thief with an old certificate must not change the entry of a connected agent.
            (AgentChange::Rejected(_), Some(agent)) if agent.state == AgentState::Connected => None,
            (AgentChange::Rejected(reason), known) => {
                let is_news = known
                    .as_ref()
                    .is_none_or(|agent| agent.state != AgentState::Rejected);
                let report = AgentReport {
                    components: vec![reason],
                    ..known.map(|agent| agent.report.clone()).unwrap_or_default()
                };
                let agent = Agent {
                    state: AgentState::Rejected,
                    last_heartbeat_at,
                    is_notified: true,
                    report,
                    rates: None,
                };
                self.by_name.insert(name, agent);
                alert.filter(|_| is_news)
            }

            // The caller has removed the agent.
            (AgentChange::NodeRemoved, _) => alert,
            (AgentChange::Stopped, Some(agent)) if agent.state == AgentState::Connected => {
                agent.state = AgentState::Stopped;
                agent.last_heartbeat_at = last_heartbeat_at.max(agent.last_heartbeat_at);
                None
            }

            // `was` is the state in which the leader saw the agent when it missed its heartbeats.
            (AgentChange::Missed { was }, Some(agent))
                if agent.state == was && !agent.is_notified =>
            {
                if was == AgentState::Connected {
                    agent.state = AgentState::Offline;
                }
                agent.last_heartbeat_at = last_heartbeat_at.max(agent.last_heartbeat_at);
                agent.is_notified = true;
                alert
            }
            (AgentChange::Stopped | AgentChange::Missed { .. }, Some(_) | None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_the_time_between_two_reports() {
        // The previous report came at 10 s, with 1,000 events and 10 dropped ones.
        let agent = |state, rates| Agent {
            state,
            last_heartbeat_at: UnixMillis(10_000),
            is_notified: false,
            report: AgentReport {
                events: 1_000,
                dropped: 10,
                ..AgentReport::default()
            },
            rates,
        };

        // Checks the rates of events and of dropped events per second, for a report at `at`
        // milliseconds with this number of events and 30 dropped ones.
        let check = |agent: &Agent, events: u64, at: u64, expected: Option<(u64, u64)>| {
            let report = AgentReport {
                events,
                dropped: 30,
                ..AgentReport::default()
            };
            let rates = agent.rates_until(&report, UnixMillis(at));
            assert_eq!(
                rates.map(|rates| (rates.events, rates.dropped)),
                expected,
                "{events} at {at}"
            );
        };

        // In 10 s there were 4,000 events and 20 dropped ones.
        let connected = agent(AgentState::Connected, None);
        check(&connected, 5_000, 20_000, Some((400, 2)));

        // No rate can be computed if no time has passed, a counter has decreased, or the agent had
        // stopped.
        check(&connected, 5_000, 10_000, None);
        check(&connected, 999, 20_000, None);
        check(&agent(AgentState::Stopped, None), 5_000, 20_000, None);

        // If no time has passed and the agent had rates before, it keeps them.
        check(
            &agent(
                AgentState::Connected,
                Some(EventRates {
                    events: 7,
                    dropped: 0,
                }),
            ),
            5_000,
            10_000,
            Some((7, 0)),
        );
    }
}
