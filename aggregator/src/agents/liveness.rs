//! Detects offline agents, and decides which heartbeats the leader writes to the Raft log.
//!
//! An agent is *known* if the replicated state has a record of it. This module does no I/O. Callers
//! pass in the time and get back the changes to propose.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_alert::Text;
use tiercel_health::CheckResult;
use tiercel_state::{
    Absence, Agent, AgentChange, AgentReport, AgentState, AgentUpdate, Agents, HeartbeatReport,
    Presence, StopCause, UnixMillis,
};

use super::alerts::AgentAlerts;

/// How often to write a heartbeat to the log if only the agent's counters changed.
const REFRESH_INTERVAL_MS: u64 = 5 * 60_000;
/// How often to write a heartbeat to the log if the agent is dropping events, or if no rates have
/// been computed from its counters yet.
const DROPS_INTERVAL_MS: u64 = 60_000;
/// How often to write a heartbeat to the log if anything other than the counters changed. A limit
/// is needed because an agent's report can change with every heartbeat, for example if two agents
/// share a certificate.
const CHANGES_INTERVAL_MS: u64 = 10_000;

/// How long an agent has to connect after it enrolls or stops, in multiples of
/// `agents.offline_after`. This allows for pulling an image or upgrading a package.
const START_TIMEOUT_FACTOR: u32 = 5;
/// Replaces [`START_TIMEOUT_FACTOR`] during a reboot. A server's firmware alone can take minutes.
const REBOOT_TIMEOUT_FACTOR: u32 = 15;

/// The longest normal gap between checks. A longer gap means this member wasn't the leader, had no
/// quorum or was suspended, so every agent's timeout restarts. This keeps a cluster outage from
/// making agents look offline.
const CHECK_GAP_MAX: Duration = Duration::from_secs(10);

/// How long an agent's certificate must keep being rejected before the agent is listed as rejected.
/// An agent that reconnects with an expired certificate is rejected briefly, until it renews the
/// certificate.
const REJECTED_AFTER: Duration = Duration::from_secs(10);
/// Agents retry at least every 30 seconds, so rejections farther apart than this are unrelated.
const REJECTION_GAP_MAX: Duration = Duration::from_secs(90);

/// The current time on both clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    /// The local monotonic clock.
    pub(super) local: Instant,
    /// Cluster time, as used in the Raft log.
    pub(super) cluster: UnixMillis,
}

/// The leader's record of heartbeats.
#[derive(Debug)]
pub(super) struct LivenessTracker {
    /// When the current run of uninterrupted checks started. No timeout starts earlier.
    watching_since: Instant,
    checked_at: Option<Instant>,
    /// The last heartbeat from each watched agent, or `None` if this leader hasn't received one
    /// yet. Covers new agents, and known agents that haven't been reported as down.
    heartbeats: BTreeMap<Text, Option<LastHeartbeat>>,
    rejections: BTreeMap<Text, Rejections>,
}

/// Recent connection attempts by an agent whose certificate is being rejected.
#[derive(Debug)]
struct Rejections {
    first_at: Instant,
    last_at: Instant,
    /// The health status to report for the agent, which includes the latest rejection reason.
    check: CheckResult,
}

/// The last heartbeat that this leader received from an agent.
#[derive(Debug)]
struct LastHeartbeat {
    at: Instant,
    report: AgentReport,
    presence: Presence,
}

impl LivenessTracker {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            watching_since: now,
            checked_at: None,
            heartbeats: BTreeMap::new(),
            rejections: BTreeMap::new(),
        }
    }

    /// Clears all state. Called when another member is the leader.
    pub(super) fn reset(&mut self) {
        self.heartbeats.clear();
        self.rejections.clear();
        self.checked_at = None;
    }

    /// Keeps the newest heartbeat from each agent.
    pub(super) fn record(&mut self, heartbeats: Vec<HeartbeatReport>, now: Instant) {
        for heartbeat in heartbeats {
            let age = Duration::from_millis(heartbeat.age_ms);
            let at = now.checked_sub(age).unwrap_or(now);

            if let Presence::Rejected(check) = heartbeat.presence {
                let earlier = self.rejections.get(&heartbeat.agent);
                let rejections = Rejections {
                    first_at: earlier.map_or(at, |earlier| earlier.first_at),
                    last_at: at,
                    check,
                };
                self.rejections.insert(heartbeat.agent, rejections);
                continue;
            }

            self.rejections.remove(&heartbeat.agent);
            let slot = self.heartbeats.entry(heartbeat.agent).or_default();
            if slot.as_ref().is_none_or(|last| last.at <= at) {
                *slot = Some(LastHeartbeat {
                    at,
                    report: heartbeat.report,
                    presence: heartbeat.presence,
                });
            }
        }
    }

    /// Returns the agent updates that aren't in the log yet. Every check returns them until they
    /// are committed. A connected agent is offline after `offline_after` without a heartbeat.
    pub(super) fn check(
        &mut self,
        agents: &Agents,
        offline_after: Duration,
        now: Now,
        alerts: &AgentAlerts,
    ) -> Vec<AgentUpdate> {
        // After a long gap between checks, this member may have missed heartbeats.
        let previous_check = self.checked_at.replace(now.local);
        if previous_check.is_none_or(|at| now.local.saturating_duration_since(at) > CHECK_GAP_MAX) {
            self.restart_timeouts(agents, now.local);
        }

        // Collect updates and drop agents that no longer need watching. `known` comes from the
        // replicated state, and `last` from this leader's memory.
        let mut updates = Vec::new();
        let watched_since = self.watching_since;
        self.heartbeats.retain(|name, last| {
            let known = agents.get(name);

            // The timeout never starts before this leader started watching.
            let last_seen = last
                .as_ref()
                .map_or(watched_since, |last| last.at.max(watched_since));
            let timeout = known.map_or(offline_after, |known| {
                heartbeat_timeout(known, offline_after)
            });
            let has_timed_out = now.local.saturating_duration_since(last_seen) >= timeout;

            // `check_pending` watches the pending agents.
            let needs_watching = known.is_some_and(|known| {
                known.is_expected && !known.is_overdue() && known.state != AgentState::Pending
            });
            // The last heartbeat of a host that was just removed must not add it back.
            let heard_at = last.as_ref().map(|last| last.cluster_time(now));
            let is_outdated = known.is_none() && heard_at <= agents.removed_at(name);
            if is_outdated || (has_timed_out && !needs_watching) {
                return false;
            }

            let has_vanished = last
                .as_ref()
                .is_some_and(|last| last.presence == Presence::Vanished);
            let change = match (last.as_ref(), known) {
                (_, Some(known)) if has_timed_out => Some(AgentChange::Missed {
                    previous_state: known.state,
                    absence: absence(known, has_vanished),
                }),
                (Some(last), known) => last.to_change(known, now),
                (None, _) => None,
            };

            if let Some(change) = change {
                let committed_heartbeat_at =
                    known.map_or(UnixMillis(0), |known| known.last_heartbeat_at);
                let last_heartbeat_at = last.as_ref().map_or(committed_heartbeat_at, |last| {
                    last.cluster_time(now).max(committed_heartbeat_at)
                });
                updates.push(match known {
                    Some(known) => {
                        alerts.update(name, known, change, last_heartbeat_at, now.cluster)
                    }
                    None => AgentUpdate {
                        agent: name.clone(),
                        last_heartbeat_at,
                        change,
                        alert: None,
                    },
                });
            }

            // Drop a new agent if the replicated state has no room for it, or every check would
            // propose it again.
            known.is_some() || !agents.is_full()
        });

        updates.extend(self.check_pending(agents, offline_after, now, alerts));
        updates.extend(self.check_rejections(agents, now, alerts));
        updates
    }

    /// Returns updates for new hosts whose agents didn't connect in time.
    fn check_pending(
        &self,
        agents: &Agents,
        offline_after: Duration,
        now: Now,
        alerts: &AgentAlerts,
    ) -> Vec<AgentUpdate> {
        let watched_for = now.local.saturating_duration_since(self.watching_since);
        let is_overdue = |agent: &Agent| {
            let enrolled_for = Duration::from_millis(now.cluster.since_ms(agent.last_heartbeat_at));
            enrolled_for.min(watched_for) >= heartbeat_timeout(agent, offline_after)
        };

        agents
            .iter()
            .filter(|(_, agent)| agent.state == AgentState::Pending && is_overdue(agent))
            .map(|(name, agent)| {
                let change = AgentChange::Missed {
                    previous_state: agent.state,
                    absence: Absence::NeverConnected,
                };
                alerts.update(name, agent, change, agent.last_heartbeat_at, now.cluster)
            })
            .collect()
    }

    /// Returns updates for agents that keep being rejected.
    fn check_rejections(
        &mut self,
        agents: &Agents,
        now: Now,
        alerts: &AgentAlerts,
    ) -> Vec<AgentUpdate> {
        // Discard stale rejections. Also discard rejections that started before an agent was
        // removed, so that they don't add the agent back.
        self.rejections.retain(|name, rejections| {
            let age = |at| now.local.saturating_duration_since(at);
            let predates_removal =
                |removed_at: UnixMillis| now.cluster <= removed_at.plus(age(rejections.first_at));
            age(rejections.last_at) < REJECTION_GAP_MAX
                && !agents.removed_at(name).is_some_and(predates_removal)
        });

        let mut updates = Vec::new();
        for (name, rejections) in &self.rejections {
            // Skip connected agents. A connected agent is using a different certificate, so someone
            // else is presenting the rejected one.
            let is_due = match agents.get(name) {
                None => !agents.is_full(),
                Some(known) if known.state == AgentState::Rejected => {
                    now.cluster.since_ms(known.last_heartbeat_at) >= REFRESH_INTERVAL_MS
                }
                // Rejections from before the enrollment were about the previous certificate.
                Some(known) if known.state == AgentState::Pending => {
                    let age = now.local.saturating_duration_since(rejections.last_at);
                    now.cluster >= known.last_heartbeat_at.plus(REJECTED_AFTER + age)
                }
                Some(known) => known.state != AgentState::Connected,
            };
            if !is_due || rejections.last_at < rejections.first_at + REJECTED_AFTER {
                continue;
            }

            updates.push(AgentUpdate {
                agent: name.clone(),
                last_heartbeat_at: now.cluster,
                change: AgentChange::Rejected(rejections.check.clone()),
                alert: alerts.rejection_alert(name, &rejections.check.reason, now.cluster),
            });
        }
        updates
    }

    /// Restarts the timeout for every agent that hasn't been reported as down.
    fn restart_timeouts(&mut self, agents: &Agents, now: Instant) {
        self.watching_since = now;
        for (name, agent) in agents.iter() {
            if !agent.is_overdue() {
                self.heartbeats.entry(name.clone()).or_default();
            }
        }
    }
}

impl LastHeartbeat {
    /// Returns the change to write to the log for this heartbeat, if any.
    fn to_change(&self, known: Option<&Agent>, now: Now) -> Option<AgentChange> {
        match self.presence {
            Presence::Running => {
                is_due(self, known, now).then(|| AgentChange::Heartbeat(self.report.clone()))
            }
            Presence::Stopping(cause) => {
                (known?.state == AgentState::Connected).then_some(AgentChange::Stopped(cause))
            }
            Presence::Vanished | Presence::Rejected(_) => None,
        }
    }

    /// Returns this heartbeat's timestamp in cluster time.
    fn cluster_time(&self, now: Now) -> UnixMillis {
        let age_ms = u64::try_from(now.local.saturating_duration_since(self.at).as_millis())
            .unwrap_or(u64::MAX);
        UnixMillis(now.cluster.0.saturating_sub(age_ms))
    }
}

/// Returns how long an agent can go without a heartbeat before it is reported.
fn heartbeat_timeout(agent: &Agent, offline_after: Duration) -> Duration {
    let factor = match agent.state {
        AgentState::Stopped if agent.stop_cause == Some(StopCause::Reboot) => REBOOT_TIMEOUT_FACTOR,
        AgentState::Stopped | AgentState::Pending => START_TIMEOUT_FACTOR,
        AgentState::Connected | AgentState::Offline | AgentState::Rejected => 1,
    };
    offline_after.saturating_mul(factor)
}

/// Classifies a connected or stopped agent that has timed out.
fn absence(agent: &Agent, has_vanished: bool) -> Absence {
    if agent.state == AgentState::Stopped {
        Absence::NotRestarted
    } else if has_vanished && !agent.is_kubernetes_node {
        // Kubernetes knows which of its nodes were removed on purpose, so one that just vanishes is
        // more suspicious.
        Absence::Unreachable
    } else {
        Absence::Offline
    }
}

/// Returns whether to write the heartbeat to the log. Always false if the log has a newer
/// heartbeat.
fn is_due(last: &LastHeartbeat, known: Option<&Agent>, now: Now) -> bool {
    let Some(known) = known else { return true };
    let elapsed_ms = last.cluster_time(now).since_ms(known.last_heartbeat_at);
    let old = &known.report;
    let new = &last.report;

    let with_old_counters = AgentReport {
        events: old.events,
        dropped: old.dropped,
        dropped_by_class: old.dropped_by_class.clone(),
        alerts: old.alerts,
        ..new.clone()
    };
    let has_other_changes = with_old_counters != *old;
    let has_returned = known.state != AgentState::Connected && elapsed_ms > 0;
    let needs_new_rates = old.dropped != new.dropped || known.rates.is_none();

    // An agent's first heartbeat arrives before its rule descriptions, so don't delay the first
    // heartbeat that includes their hash.
    let has_first_rules = old.rules_description_sha256.is_empty()
        && !new.rules_description_sha256.is_empty()
        && elapsed_ms > 0;

    has_returned
        || has_first_rules
        || elapsed_ms >= REFRESH_INTERVAL_MS
        || (elapsed_ms >= DROPS_INTERVAL_MS && needs_new_rates)
        || (elapsed_ms >= CHANGES_INTERVAL_MS && has_other_changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingest::Parser;
    use tiercel_state::{
        AgentUpdates, Author, AuthorKind, Command, Policy, Route, State, UserAction,
    };

    const OFFLINE_AFTER: Duration = Duration::from_secs(60);

    /// A leader with its state.
    struct Fixture {
        start: Instant,
        liveness: LivenessTracker,
        state: State,
        alerts: AgentAlerts,
    }

    impl Fixture {
        fn new() -> Self {
            let start = Instant::now();
            let alerts = AgentAlerts::new(Parser::new(Route::root("hook".into(), Vec::new())));
            Self {
                start,
                liveness: LivenessTracker::new(start),
                state: State::default(),
                alerts,
            }
        }

        fn now(&self, second: u64) -> Now {
            Now {
                local: self.start + Duration::from_secs(second),
                cluster: UnixMillis((1_000 + second) * 1_000),
            }
        }

        fn record(&mut self, second: u64, agent: &str, presence: Presence) {
            let report = AgentReport {
                events: second,
                ..AgentReport::default()
            };
            let heartbeat = HeartbeatReport {
                agent: agent.into(),
                age_ms: 0,
                report,
                presence,
                address: None,
            };
            self.liveness
                .record(vec![heartbeat], self.now(second).local);
        }

        fn enroll(&mut self, second: u64, agent: &str) {
            let at = self.now(second).cluster;
            self.state.apply(Command::UserAction {
                at,
                author: Author::new(AuthorKind::Token, "test"),
                action: UserAction::EnrollAgent {
                    agent: agent.into(),
                    token_hash: None,
                },
            });
        }

        fn revoke(&mut self, second: u64, agent: &str) {
            let at = self.now(second).cluster;
            self.state.apply(Command::UserAction {
                at,
                author: Author::new(AuthorKind::Token, "test"),
                action: UserAction::Revoke(tiercel_state::NewRevocation {
                    role: tiercel_tls::Role::Agent,
                    name: agent.into(),
                    reason: Text::default(),
                }),
            });
        }

        fn agent_state(&self, agent: &str) -> AgentState {
            self.state.agents().get(agent).unwrap().state
        }

        /// Runs a check at `second` and commits the updates. Formats each as `AGENT CHANGE`,
        /// followed by the rule name's suffix if it raises an alert.
        fn check(&mut self, second: u64) -> Vec<String> {
            let now = self.now(second);
            let updates =
                self.liveness
                    .check(self.state.agents(), OFFLINE_AFTER, now, &self.alerts);
            let describe = |update: &AgentUpdate| {
                let change = match &update.change {
                    AgentChange::Heartbeat(_) => "heartbeat",
                    AgentChange::Stopped(_) => "stopped",
                    AgentChange::Missed { .. } => "missed",
                    AgentChange::Rejected(_) => "rejected",
                    AgentChange::StillOverdue
                    | AgentChange::NodeListed
                    | AgentChange::NodeRemoved => {
                        panic!("only the monitor proposes {:?}", update.change)
                    }
                };
                let rule_suffix = update
                    .alert
                    .as_ref()
                    .map(|alert| format!(": {}", alert.rule.rsplit(": ").next().unwrap()));
                format!(
                    "{} {change}{}",
                    update.agent,
                    rule_suffix.unwrap_or_default()
                )
            };
            let descriptions = updates.iter().map(describe).collect();

            // The policy values don't matter here.
            let policy = Policy {
                dedup_window_ms: 1,
                rule_rate_per_minute: 9,
                rule_burst: 9,
                summary_interval_ms: 1_000,
            };
            self.state.apply(Command::UpdateAgents(AgentUpdates {
                at: now.cluster,
                policy,
                updates,
            }));
            descriptions
        }

        /// Checks every second without new heartbeats.
        fn check_until(&mut self, seconds: std::ops::RangeInclusive<u64>) -> Vec<String> {
            seconds.flat_map(|second| self.check(second)).collect()
        }
    }

    #[test]
    fn first_rule_digest_is_written_immediately_and_later_ones_are_throttled() {
        let mut fixture = Fixture::new();
        let mut report_rules = |second: u64, sha256: &str| {
            let heartbeat = HeartbeatReport {
                agent: "web-1".into(),
                age_ms: 0,
                report: AgentReport {
                    rules_description_sha256: sha256.into(),
                    ..AgentReport::default()
                },
                presence: Presence::Running,
                address: None,
            };
            let now = fixture.now(second).local;
            fixture.liveness.record(vec![heartbeat], now);
            fixture.check(second)
        };

        assert_eq!(report_rules(0, ""), ["web-1 heartbeat"]);
        assert_eq!(report_rules(1, "first"), ["web-1 heartbeat"]);
        assert_eq!(report_rules(2, "second"), [""; 0]);
        assert_eq!(report_rules(3, ""), [""; 0]);
    }

    #[test]
    fn offline_and_online_are_reported_once() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        assert_eq!(fixture.check(0), ["web-1 heartbeat"]);
        assert_eq!(fixture.check_until(1..=59), [""; 0]);
        assert_eq!(fixture.check(60), ["web-1 missed: agent offline"]);
        assert_eq!(fixture.check_until(61..=200), [""; 0]);
        fixture.record(201, "web-1", Presence::Running);
        assert_eq!(fixture.check(201), ["web-1 heartbeat: agent online"]);
        assert_eq!(fixture.check(202), [""; 0]);
    }

    #[test]
    fn distinguishes_unreachable_node_from_killed_agent() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        fixture.record(0, "web-2", Presence::Running);
        fixture.check(0);
        fixture.record(0, "web-2", Presence::Vanished);
        let changes = fixture.check_until(1..=90);
        let expected = [
            "web-1 missed: agent offline",
            "web-2 missed: node unreachable",
        ];
        assert_eq!(changes, expected);
    }

    #[test]
    fn repeated_rejections_are_reported_once() {
        let mut fixture = Fixture::new();
        let mut changes = Vec::new();
        let reason = CheckResult {
            id: tiercel_health::Check::Certificate.into(),
            state: tiercel_health::State::Failed,
            reason: "certificate has expired".to_owned(),
            since_ms: 0,
        };
        for second in 0..240 {
            fixture.record(second, "web-1", Presence::Rejected(reason.clone()));
            changes.extend(fixture.check(second));
        }
        assert_eq!(changes, ["web-1 rejected: agent rejected"]);
    }

    #[test]
    fn heartbeats_are_committed_every_five_minutes() {
        let mut fixture = Fixture::new();
        let mut entries = 0;
        for second in (0..3_600).step_by(10) {
            fixture.record(second, "web-1", Presence::Running);
            entries += fixture.check(second).len();
        }
        assert_eq!(
            entries, 13,
            "expected the first heartbeat, one after a minute for the event rates, then one every \
             five minutes"
        );
    }

    #[test]
    fn restart_after_clean_shutdown_is_not_reported() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        fixture.check(0);
        fixture.record(5, "web-1", Presence::Stopping(StopCause::Unspecified));
        assert_eq!(fixture.check_until(5..=200), ["web-1 stopped"]);
        fixture.record(201, "web-1", Presence::Running);
        assert_eq!(fixture.check_until(201..=250), ["web-1 heartbeat"]);
    }

    #[test]
    fn stopped_agent_goes_offline_if_it_does_not_come_back() {
        for (cause, timeout) in [
            (StopCause::Unspecified, 300),
            (StopCause::Reboot, 900),
            (StopCause::PowerOff, 300),
        ] {
            let mut fixture = Fixture::new();
            fixture.record(0, "web-1", Presence::Running);
            fixture.check(0);
            fixture.record(1, "web-1", Presence::Stopping(cause));

            assert_eq!(fixture.check_until(1..=timeout), ["web-1 stopped"]);
            assert_eq!(
                fixture.check(timeout + 1),
                ["web-1 missed: agent not restarted"]
            );
            assert_eq!(fixture.check_until(timeout + 2..=1_000), [""; 0]);
            assert_eq!(fixture.agent_state("web-1"), AgentState::Offline);
        }
    }

    #[test]
    fn agent_that_never_connects_is_reported_even_if_it_enrolls_again() {
        let mut fixture = Fixture::new();
        fixture.check_until(0..=100);
        fixture.enroll(100, "dmz-1");
        assert_eq!(fixture.agent_state("dmz-1"), AgentState::Pending);
        assert_eq!(fixture.check_until(101..=399), [""; 0]);

        fixture.enroll(399, "dmz-1");
        assert_eq!(fixture.check(400), ["dmz-1 missed: agent never connected"]);
        fixture.enroll(400, "dmz-1");
        assert_eq!(fixture.agent_state("dmz-1"), AgentState::Offline);

        fixture.record(401, "dmz-1", Presence::Running);
        assert_eq!(fixture.check(401), ["dmz-1 heartbeat: agent online"]);
    }

    #[test]
    fn revoked_agent_that_enrolls_again_is_expected_to_connect() {
        let mut fixture = Fixture::new();
        let agents = ["web-1", "web-2"];
        let reason = CheckResult {
            id: tiercel_health::Check::Revocation.into(),
            state: tiercel_health::State::Failed,
            reason: "certificate was revoked".to_owned(),
            since_ms: 0,
        };
        for agent in agents {
            fixture.revoke(0, agent);
            fixture.record(0, agent, Presence::Rejected(reason.clone()));
            fixture.record(10, agent, Presence::Rejected(reason.clone()));
        }
        fixture.check(10);
        for agent in agents {
            assert_eq!(fixture.agent_state(agent), AgentState::Rejected);
            fixture.enroll(11, agent);
        }
        assert_eq!(fixture.check_until(11..=309), [""; 0]);

        fixture.record(310, "web-1", Presence::Running);
        assert_eq!(
            fixture.check_until(310..=320),
            [
                "web-1 heartbeat: agent online",
                "web-2 missed: agent never connected"
            ]
        );
        assert_eq!(fixture.agent_state("web-2"), AgentState::Offline);
        assert!(fixture.state.agents().get("web-2").unwrap().was_monitored);
    }

    #[test]
    fn removed_agent_comes_back_only_with_a_later_heartbeat() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        fixture.check(0);
        fixture.state.apply(Command::UserAction {
            at: fixture.now(1).cluster,
            author: Author::new(AuthorKind::Token, "test"),
            action: UserAction::RemoveAgent {
                agent: "web-1".into(),
            },
        });
        assert_eq!(fixture.check_until(1..=9), [""; 0]);

        fixture.record(10, "web-1", Presence::Running);
        assert_eq!(fixture.check(10), ["web-1 heartbeat"]);
    }

    #[test]
    fn cluster_outage_does_not_count_against_a_pending_agent() {
        let mut fixture = Fixture::new();
        fixture.enroll(0, "dmz-1");
        assert_eq!(fixture.check_until(3_600..=3_899), [""; 0]);
        assert_eq!(
            fixture.check(3_900),
            ["dmz-1 missed: agent never connected"]
        );
    }

    #[test]
    fn cluster_outage_does_not_mark_agents_offline() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        fixture.check_until(0..=50);
        // No quorum for an hour.
        assert_eq!(fixture.check_until(3_650..=3_709), [""; 0]);
        assert_eq!(fixture.check(3_710), ["web-1 missed: agent offline"]);
    }

    #[test]
    fn new_leader_detects_an_agent_that_was_already_offline() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        fixture.check(0);
        fixture.liveness.reset();
        assert_eq!(fixture.check_until(5..=64), [""; 0]);
        assert_eq!(fixture.check(65), ["web-1 missed: agent offline"]);
        assert_eq!(
            fixture
                .state
                .agents()
                .get("web-1")
                .unwrap()
                .last_heartbeat_at,
            UnixMillis(1_000_000)
        );
    }
}
