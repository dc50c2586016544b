//! The agent registry, which tracks each agent's status, last heartbeat and connection state.
//!
//! A host is *expected* until someone removes it, unless it is ephemeral and has gone. An expected
//! host without a working agent is *unprotected*.
//!
//! Most heartbeats aren't written to the Raft log. The leader collects them and proposes only the
//! changes. See the aggregator's `agents` module.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Text, split_cluster};
use tiercel_health::{CheckResult, Component};

use crate::alert::StoredAlert;
use crate::policy::Policy;
use crate::time::UnixMillis;

/// Maximum number of registered agents, at about 600 bytes each. Heartbeats from additional agents
/// are only counted.
pub(crate) const AGENTS_MAX: usize = 100_000;

/// How long an agent stays registered while its host isn't expected.
const UNEXPECTED_RETENTION_MS: u64 = 24 * 3_600_000;

/// How long an agent's removal is remembered. This exceeds the certificate lifetime plus the
/// longest renewal grace period.
const REMOVAL_RETENTION_MS: u64 = 2 * 366 * 24 * 3_600_000;

/// Status reported by an agent. Counters reset when the agent restarts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AgentReport {
    pub version: Text,
    /// The node's kernel release, as printed by `uname -r`.
    pub kernel: Text,
    pub boot_id: Text,
    /// SHA-256 of the loaded rules.
    pub rules_sha256: Text,
    /// SHA-256 of the agent's JSON description of its rules. This hash identifies the
    /// [`RuleSet`](crate::RuleSet).
    pub rules_description_sha256: Text,
    /// SHA-256 of the loaded BPF programs.
    pub bpf_programs_sha256: Text,
    /// Hooks that the rules need but that failed to attach.
    pub missing_hooks: Vec<Text>,
    /// The activity that is not monitored because hooks are missing.
    pub not_monitored: Vec<Text>,
    /// Events evaluated.
    pub events: u64,
    pub dropped: u64,
    pub dropped_by_class: BTreeMap<Text, u64>,
    /// Alerts raised.
    pub alerts: u64,
    /// The agent's unhealthy checks.
    pub checks: Vec<CheckResult>,
    /// The node's IP addresses, used to trace a login back to the node it came from.
    pub addresses: Vec<Text>,
}

/// A heartbeat received by a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReport {
    pub agent: Text,
    /// How long ago the member received the heartbeat.
    pub age_ms: u64,
    /// The agent's status.
    pub report: AgentReport,
    pub presence: Presence,
    /// The remote address of the agent's connection.
    pub address: Option<SocketAddr>,
}

/// A member's latest observation of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The agent sent a heartbeat.
    Running,
    /// The agent announced a clean shutdown.
    Stopping(StopCause),
    /// The node itself, not just the agent, has stopped responding since the last heartbeat.
    Vanished,
    /// The member rejected the agent's certificate. The [`CheckResult`] gives the reason, and
    /// [`HeartbeatReport::report`] is empty.
    Rejected(CheckResult),
}

impl Presence {
    pub fn is_rejected(&self) -> bool {
        matches!(self, Self::Rejected(_))
    }
}

/// Why an agent stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    /// As far as the cluster knows, the node is still running.
    Unspecified,
    Reboot,
    PowerOff,
}

/// What the cluster reported about an agent that isn't connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Absence {
    /// The agent exited or is hung, although its node may be running.
    Offline,
    /// The entire node stopped responding, as if it had lost power.
    Unreachable,
    /// No agent has sent a heartbeat since the host enrolled or was added to Kubernetes.
    NeverConnected,
    /// The agent didn't come back after a clean shutdown.
    NotRestarted,
    /// The agent's certificate is revoked or expired.
    Rejected,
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
    /// The agent should be sending heartbeats, but isn't.
    Offline,
    /// The agent is trying to connect, but its certificate is revoked or expired.
    Rejected,
    /// The host has enrolled or was added to Kubernetes, and its agent still has time to connect.
    Pending,
    /// The agent announced a clean shutdown, or its ephemeral host has gone.
    Stopped,
    /// The agent is sending heartbeats.
    Connected,
}

impl AgentState {
    /// All states, most urgent first.
    pub const ALL: [Self; 5] = [
        Self::Offline,
        Self::Rejected,
        Self::Pending,
        Self::Stopped,
        Self::Connected,
    ];

    /// Returns the name used in metrics, JSON and logs.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A registered agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    /// Connection state.
    pub state: AgentState,
    /// Time of the last committed heartbeat. Most heartbeats aren't committed, so a connected agent
    /// has usually sent later ones. For a rejected agent, this is the time of a recent connection
    /// attempt. For an agent that has never connected, it is the enrollment time.
    pub last_heartbeat_at: UnixMillis,
    /// Whether the host should have a working agent. False for an ephemeral host that has gone,
    /// and for an unregistered agent whose certificate was rejected.
    pub is_expected: bool,
    /// Whether the host joined with an ephemeral token.
    pub is_ephemeral: bool,
    /// Whether the host is a node of the aggregators' own Kubernetes cluster. Only Kubernetes can
    /// vouch for that, because deleting a node ends the need for its agent.
    pub is_kubernetes_node: bool,
    /// Whether an agent has ever run on the host.
    pub was_monitored: bool,
    /// Set from the time that the agent is reported as down until its next heartbeat.
    pub absence: Option<Absence>,
    /// Set while the agent is stopped.
    pub stop_cause: Option<StopCause>,
    /// Last reported status.
    pub report: AgentReport,
    /// Rates between the last two reports, or `None` if the agent wasn't continuously connected.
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
    fn new(state: AgentState, last_heartbeat_at: UnixMillis, report: AgentReport) -> Self {
        Self {
            state,
            last_heartbeat_at,
            is_expected: true,
            is_ephemeral: false,
            is_kubernetes_node: false,
            was_monitored: state != AgentState::Pending,
            absence: None,
            stop_cause: None,
            report,
            rates: None,
        }
    }

    fn set_state(&mut self, state: AgentState, last_heartbeat_at: UnixMillis) {
        self.state = state;
        self.last_heartbeat_at = last_heartbeat_at;
        self.stop_cause = None;
    }

    /// Returns whether the agent is connected, and none of its failures make it unready.
    pub fn is_protecting(&self) -> bool {
        let components = Component::merge(&self.report.checks);
        self.state == AgentState::Connected && !components.iter().any(Component::blocks_readiness)
    }

    /// Returns whether the host is expected, and its agent has had its time to connect but isn't
    /// connected.
    pub fn is_overdue(&self) -> bool {
        self.is_expected && matches!(self.state, AgentState::Offline | AgentState::Rejected)
    }

    /// Returns whether the agent isn't running yet, or announced that it would stop.
    pub(crate) fn is_awaited(&self) -> bool {
        matches!(self.state, AgentState::Pending | AgentState::Stopped)
    }

    /// Returns whether the host may power off or vanish without being missed.
    fn may_leave(&self) -> bool {
        self.is_ephemeral && !self.is_kubernetes_node
    }

    /// Returns the rates between the stored report and a new report taken at time `at`.
    fn rates_until(&self, report: &AgentReport, at: UnixMillis) -> Option<EventRates> {
        let elapsed_ms = at.since_ms(self.last_heartbeat_at);
        if elapsed_ms == 0 {
            return self.rates;
        }

        // Counters reset when the agent restarts, so a decrease means that the rate is unknown.
        let rate =
            |old: u64, new: u64| Some(new.checked_sub(old)?.saturating_mul(1000) / elapsed_ms);
        let events = rate(self.report.events, report.events)?;
        let dropped = rate(self.report.dropped, report.dropped)?;
        (self.state == AgentState::Connected).then_some(EventRates { events, dropped })
    }
}

/// A batch of agent updates proposed by the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentUpdates {
    /// When the leader proposed the updates.
    pub at: UnixMillis,
    /// The leader's policy, which applies to any alerts that the updates raise.
    pub policy: Policy,
    /// The per-agent updates.
    pub updates: Vec<AgentUpdate>,
}

/// An update to one agent.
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

/// A change in an agent's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentChange {
    /// A heartbeat arrived. The update's alert is raised only if receivers were notified that the
    /// agent was down.
    Heartbeat(AgentReport),
    /// The agent announced a clean shutdown. It may be a restart, so no alert is raised yet.
    Stopped(StopCause),
    /// No heartbeat arrived in time.
    Missed {
        /// The agent's state when the leader detected the timeout. The update is ignored if the
        /// state has changed since then.
        previous_state: AgentState,
        absence: Absence,
    },
    /// The update's alert repeats an earlier report, and is raised only if the agent is still
    /// overdue.
    StillOverdue,
    /// A member rejected a disconnected agent's certificate. The [`CheckResult`] gives the reason and
    /// how to fix the problem.
    Rejected(CheckResult),
    /// Kubernetes lists a node that needs an agent.
    NodeListed,
    /// The Kubernetes node no longer needs an agent, so the agent is removed.
    NodeRemoved,
}

/// How many of the expected hosts have a working agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Coverage {
    pub protected: usize,
    /// Hosts whose agents still have time to connect, for example during a reboot.
    pub awaited: usize,
    pub expected: usize,
}

impl Coverage {
    /// Returns the number of hosts that need attention.
    pub fn unprotected(&self) -> usize {
        self.expected - self.protected - self.awaited
    }
}

/// All registered agents.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Agents {
    by_name: BTreeMap<Text, Agent>,
    /// The latest removal time for each agent name.
    removed: BTreeMap<Text, UnixMillis>,
    limit_exceeded_count: u64,
}

impl Agents {
    pub fn get(&self, name: &str) -> Option<&Agent> {
        self.by_name.get(name)
    }

    /// Iterates over all agents by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &Agent)> {
        self.by_name.iter()
    }

    /// Returns the named Kubernetes clusters that have agents, but whose nodes the aggregators
    /// can't list. The coverage omits their nodes that never had an agent.
    pub fn unlisted_clusters(&self) -> BTreeSet<&str> {
        let mut clusters = BTreeSet::from_iter(self.iter().map(|(name, _)| split_cluster(name).1));
        for (name, _) in self.iter().filter(|(_, agent)| agent.is_kubernetes_node) {
            clusters.remove(split_cluster(name).1);
        }
        clusters.remove("");
        clusters
    }

    /// Iterates over the unhealthy checks of all connected agents.
    pub fn unhealthy_checks(&self) -> impl Iterator<Item = (&Text, &CheckResult)> {
        self.iter()
            .filter(|(_, agent)| agent.state == AgentState::Connected)
            .flat_map(|(name, agent)| std::iter::repeat(name).zip(&agent.report.checks))
    }

    /// Returns whether the agent limit has been reached.
    pub fn is_full(&self) -> bool {
        self.by_name.len() >= AGENTS_MAX
    }

    /// Returns the number of heartbeats from agents that weren't registered because of the agent
    /// limit.
    pub fn limit_exceeded_count(&self) -> u64 {
        self.limit_exceeded_count
    }

    /// Returns when an agent with this name was last removed.
    pub fn removed_at(&self, name: &str) -> Option<UnixMillis> {
        self.removed.get(name).copied()
    }

    /// Lists a newly enrolled agent as pending. An agent that should already be running keeps its
    /// state and can't become ephemeral, so that enrolling again can't postpone or clear a warning.
    pub(crate) fn enroll(
        &mut self,
        name: Text,
        is_kubernetes_node: bool,
        is_ephemeral: bool,
        now: UnixMillis,
    ) {
        let is_full = self.is_full();
        match self.by_name.get_mut(&name) {
            Some(agent) if agent.is_expected => agent.is_ephemeral &= is_ephemeral,
            None if is_full => self.limit_exceeded_count += 1,
            previous => {
                let agent = Agent {
                    // Connecting must still resolve the incident.
                    absence: previous.as_ref().and_then(|agent| agent.absence),
                    was_monitored: previous.is_some_and(|agent| agent.was_monitored),
                    is_ephemeral,
                    is_kubernetes_node,
                    ..Agent::new(AgentState::Pending, now, AgentReport::default())
                };
                self.by_name.insert(name, agent);
            }
        }
    }

    /// Starts waiting for a revoked agent that has enrolled again, since health checks ignore it
    /// while it is rejected. It stays reported as down, so that connecting resolves its incident.
    pub(crate) fn reinstate(&mut self, name: &str, now: UnixMillis) {
        if let Some(agent) = self.by_name.get_mut(name)
            && agent.state == AgentState::Rejected
        {
            agent.state = AgentState::Pending;
            agent.last_heartbeat_at = now;
            agent.report.checks.clear();
        }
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

    /// Removes the hosts that haven't been expected for a day, and prunes old removal records.
    pub(crate) fn expire(&mut self, now: UnixMillis) {
        let is_long_gone = |_: &Text, agent: &mut Agent| {
            !agent.is_expected && now.since_ms(agent.last_heartbeat_at) >= UNEXPECTED_RETENTION_MS
        };
        let gone = self.by_name.extract_if(.., is_long_gone);
        self.removed.extend(gone.map(|(name, _)| (name, now)));

        // Keep at most `AGENTS_MAX` removals, evicting the oldest.
        let mut times = Vec::from_iter(self.removed.values().copied());
        times.sort_unstable();
        let cutoff = times.iter().rev().nth(AGENTS_MAX).copied();
        self.removed
            .retain(|_, at| now.since_ms(*at) < REMOVAL_RETENTION_MS && Some(*at) > cutoff);
    }

    /// Applies an update and returns the alert to raise, if any. This is idempotent: the update's
    /// alert is raised only if receivers haven't been notified of the change yet.
    pub(crate) fn apply(&mut self, update: AgentUpdate) -> Option<StoredAlert> {
        let AgentUpdate {
            agent: name,
            last_heartbeat_at,
            change,
            alert,
        } = update;
        let Some(agent) = self.by_name.get_mut(&name) else {
            return self.register(name, last_heartbeat_at, change, alert);
        };
        let last_heartbeat_at = last_heartbeat_at.max(agent.last_heartbeat_at);

        match change {
            AgentChange::Heartbeat(report) => {
                agent.rates = agent.rates_until(&report, last_heartbeat_at);
                agent.set_state(AgentState::Connected, last_heartbeat_at);
                agent.is_expected = true;
                agent.was_monitored = true;
                agent.report = report;
                agent.absence.take().and(alert)
            }

            // An attacker with an old, stolen certificate must not affect a connected agent's
            // entry.
            AgentChange::Rejected(reason) if agent.state != AgentState::Connected => {
                let is_newly_rejected = agent.state != AgentState::Rejected;
                agent.set_state(AgentState::Rejected, last_heartbeat_at);
                agent.absence = Some(Absence::Rejected);
                agent.report.checks = vec![reason];
                agent.rates = None;
                alert.filter(|_| is_newly_rejected)
            }
            AgentChange::Stopped(cause) if agent.state == AgentState::Connected => {
                agent.set_state(AgentState::Stopped, last_heartbeat_at);
                agent.stop_cause = Some(cause);
                agent.is_expected = !(cause == StopCause::PowerOff && agent.may_leave());
                None
            }
            AgentChange::Missed {
                previous_state,
                absence,
            } if agent.state == previous_state && agent.is_expected && !agent.is_overdue() => {
                if absence == Absence::Unreachable && agent.may_leave() {
                    agent.set_state(AgentState::Stopped, last_heartbeat_at);
                    agent.is_expected = false;
                    return None;
                }
                agent.set_state(AgentState::Offline, last_heartbeat_at);
                agent.absence = Some(absence);
                alert
            }
            AgentChange::StillOverdue => alert.filter(|_| agent.is_overdue()),
            AgentChange::NodeListed => {
                agent.is_kubernetes_node = true;
                agent.is_expected |= agent.state == AgentState::Rejected;
                None
            }
            AgentChange::Rejected(_)
            | AgentChange::Stopped(_)
            | AgentChange::Missed { .. }
            | AgentChange::NodeRemoved => None,
        }
    }

    /// Applies an update to an agent that isn't registered.
    fn register(
        &mut self,
        name: Text,
        at: UnixMillis,
        change: AgentChange,
        alert: Option<StoredAlert>,
    ) -> Option<StoredAlert> {
        let (agent, alert) = match change {
            AgentChange::Heartbeat(report) => (Agent::new(AgentState::Connected, at, report), None),
            AgentChange::NodeListed => {
                let agent = Agent {
                    is_kubernetes_node: true,
                    ..Agent::new(AgentState::Pending, at, AgentReport::default())
                };
                (agent, None)
            }
            // Whoever holds a removed agent's certificate must not be able to make it expected.
            AgentChange::Rejected(reason) => {
                let report = AgentReport {
                    checks: vec![reason],
                    ..AgentReport::default()
                };
                let agent = Agent {
                    is_expected: false,
                    absence: Some(Absence::Rejected),
                    ..Agent::new(AgentState::Rejected, at, report)
                };
                (agent, alert)
            }
            // The caller has just removed the agent.
            AgentChange::NodeRemoved => return alert,
            AgentChange::Stopped(_) | AgentChange::Missed { .. } | AgentChange::StillOverdue => {
                return None;
            }
        };

        if self.is_full() {
            self.limit_exceeded_count += 1;
            return None;
        }
        self.by_name.insert(name, agent);
        alert
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_the_time_between_two_reports() {
        let report = AgentReport {
            events: 1_000,
            dropped: 10,
            ..AgentReport::default()
        };
        let agent = |state, rates| Agent {
            rates,
            ..Agent::new(state, UnixMillis(10_000), report.clone())
        };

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

        // 4,000 events and 20 drops in 10 seconds.
        let connected = agent(AgentState::Connected, None);
        check(&connected, 5_000, 20_000, Some((400, 2)));

        // No rate can be computed if no time has passed, a counter decreased, or the agent was
        // stopped.
        check(&connected, 5_000, 10_000, None);
        check(&connected, 999, 20_000, None);
        check(&agent(AgentState::Stopped, None), 5_000, 20_000, None);

        // If no time has passed, any previous rates are kept.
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
