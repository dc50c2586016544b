//! Detects agents that are offline, and decides which heartbeats the leader writes to the log.
//!
//! This module does no I/O: time is an argument, and the changes to propose are returned.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tiercel_alert::Text;
use tiercel_health::Component;
use tiercel_state::{
    Agent, AgentChange, AgentReport, AgentState, AgentUpdate, Agents, HeartbeatReport, Presence,
    UnixMillis,
};

use super::alerts::{AgentAlerts, Event};

/// How often a heartbeat is written to the log if only the counters of the agent have changed.
const REFRESH_MS: u64 = 5 * 60_000;
/// How often a heartbeat is written to the log if the agent drops events, or if its rates are
/// unknown.
const DROPS_MS: u64 = 60_000;
/// How often a heartbeat is written to the log if more than the counters have changed. The report
/// can change with every heartbeat, for example if two agents share a certificate.
const CHANGES_MS: u64 = 10_000;

/// The longest normal gap between two checks. A longer gap means that this node was not the leader,
/// had no quorum or was suspended, so the timeout starts again for every agent. Otherwise an outage
/// of the cluster would make agents look offline.
const GAP_MAX: Duration = Duration::from_secs(10);

/// An agent is listed as rejected when it has been rejected for this long. One that returns with an
/// expired certificate is rejected for a moment, until it has renewed it.
const REJECTED_AFTER: Duration = Duration::from_secs(10);
/// Rejections that are further apart are unrelated: an agent tries at least every 30 s.
const REJECTIONS_APART_MAX: Duration = Duration::from_secs(90);

/// The same time on two clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    /// Monotonic clock of this process.
    pub(super) here: Instant,
    /// Clock of the Raft log.
    pub(super) log: UnixMillis,
}

/// The leader's record of heartbeats.
#[derive(Debug)]
pub(super) struct LivenessTracker {
    /// Since when this node has checked the agents without a gap. No timeout starts earlier.
    since: Instant,
    checked_at: Option<Instant>,
    /// The last heartbeat of each agent that the leader watches: new agents, and agents in the
    /// replicated state that were not yet reported as gone. The value is `None` until this leader
    /// receives a heartbeat of the agent.
    heartbeats: BTreeMap<Text, Option<LastHeartbeat>>,
    rejections: BTreeMap<Text, Rejections>,
}

/// The recent attempts of an agent whose certificate is rejected.
#[derive(Debug)]
struct Rejections {
    first_at: Instant,
    last_at: Instant,
    /// The failed component that says why the last attempt was rejected.
    component: Component,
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
            since: now,
            checked_at: None,
            heartbeats: BTreeMap::new(),
            rejections: BTreeMap::new(),
        }
    }

    /// Removes all heartbeats, because another node is the leader.
    pub(super) fn reset(&mut self) {
        self.heartbeats.clear();
        self.rejections.clear();
        self.checked_at = None;
    }

    /// Keeps the newest heartbeat of each agent.
    pub(super) fn record(&mut self, heartbeats: Vec<HeartbeatReport>, now: Instant) {
        for heartbeat in heartbeats {
            let age = Duration::from_millis(heartbeat.ago_ms);
            let at = now.checked_sub(age).unwrap_or(now);

            if let Presence::Rejected(component) = heartbeat.presence {
                let earlier = self.rejections.get(&heartbeat.agent);
                let rejections = Rejections {
                    first_at: earlier.map_or(at, |earlier| earlier.first_at),
                    last_at: at,
                    component,
                };
                self.rejections.insert(heartbeat.agent, rejections);
                continue;
            }

            self.rejections.remove(&heartbeat.agent);
            let known = self.heartbeats.entry(heartbeat.agent).or_default();
            if known.as_ref().is_none_or(|known| known.at <= at) {
                *known = Some(LastHeartbeat {
                    at,
                    report: heartbeat.report,
                    presence: heartbeat.presence,
                });
            }
        }
    }

    /// Returns the changes of agents that the log does not contain yet. Each check returns them
    /// again until they are committed. An agent is offline after `offline_after` without a
    /// heartbeat.
    pub(super) fn check(
        &mut self,
        agents: &Agents,
        offline_after: Duration,
        now: Now,
        alerts: &AgentAlerts,
    ) -> Vec<AgentUpdate> {
        // After a long gap between checks, this node may have missed heartbeats, for example
        // because it was not the leader. `now.here` is the local clock, `now.log` that of the log.
        let previous_check = self.checked_at.replace(now.here);
        if previous_check.is_none_or(|at| now.here.saturating_duration_since(at) > GAP_MAX) {
            self.restart_timeouts(agents, now.here);
        }

        // This pass collects the updates, and forgets the agents that need no more watching.
        // `known` is what the replicated state has about an agent, and `last` is the last heartbeat
        // that this leader has received from it, if any.
        let mut updates = Vec::new();
        let watched_since = self.since;
        self.heartbeats.retain(|name, last| {
            let known = agents.get(name);

            // The timeout never starts before this leader began to watch the agents.
            let last_seen = last
                .as_ref()
                .map_or(watched_since, |last| last.at.max(watched_since));
            let is_missed = now.here.saturating_duration_since(last_seen) >= offline_after;

            // `is_notified` means that receivers were already notified that the agent is gone.
            let is_removed_or_reported = known.is_none_or(|known| known.is_notified);
            if is_missed && is_removed_or_reported {
                return false;
            }

            let presence = last.as_ref().map(|last| &last.presence);
            let is_stopping = presence == Some(&Presence::Stopping);
            let has_vanished = presence == Some(&Presence::Vanished);

            let change = match (last.as_ref(), known) {
                (_, Some(known)) if is_missed => Some(AgentChange::Missed { was: known.state }),
                (Some(_), Some(known)) if is_stopping => {
                    (known.state == AgentState::Connected).then_some(AgentChange::Stopped)
                }
                // Not every heartbeat is written to the log: `is_due` limits how often.
                (Some(last), known) if !is_stopping && !has_vanished => {
                    is_due(last, known, now).then(|| AgentChange::Heartbeat(last.report.clone()))
                }
                (Some(_) | None, Some(_) | None) => None,
            };

            if let Some(change) = change {
                let committed_at = known.map_or(UnixMillis(0), |known| known.last_heartbeat_at);
                let last_heartbeat_at = last
                    .as_ref()
                    .map_or(committed_at, |last| last.log_time(now).max(committed_at));
                let alert = known.and_then(|known| {
                    let event = Event::of(known, &change, has_vanished)?;
                    alerts.alert_for(name, known, event, last_heartbeat_at, now.log)
                });
                updates.push(AgentUpdate {
                    agent: name.clone(),
                    last_heartbeat_at,
                    change,
                    alert,
                });
            }

            // Forget a new agent if the replicated state has no room for it. Otherwise every check
            // would propose that agent again.
            known.is_some() || !agents.are_full()
        });

        updates.extend(self.check_rejections(agents, now, alerts));
        updates
    }

    /// Returns the changes for agents that have been rejected for a while.
    fn check_rejections(
        &mut self,
        agents: &Agents,
        now: Now,
        alerts: &AgentAlerts,
    ) -> Vec<AgentUpdate> {
        // Rejections from before the removal of an agent must not list it again.
        self.rejections.retain(|name, rejections| {
            let age = |at| now.here.saturating_duration_since(at);
            let is_before =
                |removed_at: UnixMillis| now.log <= removed_at.plus(age(rejections.first_at));
            age(rejections.last_at) < REJECTIONS_APART_MAX
                && !agents.removed_at(name).is_some_and(is_before)
        });

        let mut updates = Vec::new();
        for (name, rejections) in &self.rejections {
            // A connected agent has another certificate, and the rejected one is that of a thief.
            let is_due = match agents.get(name) {
                None => !agents.are_full(),
                Some(known) if known.state == AgentState::Rejected => {
                    now.log.since_ms(known.last_heartbeat_at) >= REFRESH_MS
                }
                Some(known) => known.state != AgentState::Connected,
            };
            if !is_due || rejections.last_at < rejections.first_at + REJECTED_AFTER {
                continue;
            }

            updates.push(AgentUpdate {
                agent: name.clone(),
                last_heartbeat_at: now.log,
                change: AgentChange::Rejected(rejections.component.clone()),
                alert: alerts.about_rejection(name, &rejections.component.reason, now.log),
            });
        }
        updates
    }

    /// Gives every agent that was not yet reported as gone a full timeout, starting now.
    fn restart_timeouts(&mut self, agents: &Agents, now: Instant) {
        self.since = now;
        for (name, agent) in agents.iter() {
            if !agent.is_notified {
                self.heartbeats.entry(name.clone()).or_default();
            }
        }
    }
}

impl LastHeartbeat {
    /// Returns the time of this heartbeat on the clock of the Raft log.
    fn log_time(&self, now: Now) -> UnixMillis {
        let ago = u64::try_from(now.here.saturating_duration_since(self.at).as_millis())
            .unwrap_or(u64::MAX);
        UnixMillis(now.log.0.saturating_sub(ago))
    }
}

/// Whether the heartbeat must be written to the log. A heartbeat that is older than the one in the
/// log is never written.
fn is_due(last: &LastHeartbeat, known: Option<&Agent>, now: Now) -> bool {
    let Some(known) = known else { return true };
    let passed_ms = last.log_time(now).since_ms(known.last_heartbeat_at);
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
    let has_returned = known.state != AgentState::Connected && passed_ms > 0;
    let needs_new_rates = old.dropped != new.dropped || known.rates.is_none();

    // The first heartbeat of an agent precedes the description of its rules.
    let has_first_rules = old.rules_description_sha256.is_empty()
        && !new.rules_description_sha256.is_empty()
        && passed_ms > 0;

    has_returned
        || has_first_rules
        || passed_ms >= REFRESH_MS
        || (passed_ms >= DROPS_MS && needs_new_rates)
        || (passed_ms >= CHANGES_MS && has_other_changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingest::Parser;
    use tiercel_state::{AgentUpdates, Command, Policy, Route, State};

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
                here: self.start + Duration::from_secs(second),
                log: UnixMillis((1_000 + second) * 1_000),
            }
        }

        fn record(&mut self, second: u64, agent: &str, presence: Presence) {
            let report = AgentReport {
                events: second,
                ..AgentReport::default()
            };
            let heartbeat = HeartbeatReport {
                agent: agent.into(),
                ago_ms: 0,
                report,
                presence,
                address: None,
            };
            self.liveness.record(vec![heartbeat], self.now(second).here);
        }

        /// Runs a check at this second and commits its changes. Describes each change as `AGENT
        /// CHANGE`, followed by the end of the rule name if the change raises an alert.
        fn check(&mut self, second: u64) -> Vec<String> {
            let now = self.now(second);
            let updates =
                self.liveness
                    .check(self.state.agents(), OFFLINE_AFTER, now, &self.alerts);
            let describe = |update: &AgentUpdate| {
                let change = match &update.change {
                    AgentChange::Heartbeat(_) => "heartbeat",
                    AgentChange::Stopped => "stopped",
                    AgentChange::Missed { .. } => "missed",
                    AgentChange::Rejected(_) => "rejected",
                    AgentChange::NodeRemoved => "removed",
                };
                let rule_end = update
                    .alert
                    .as_ref()
                    .map(|alert| format!(": {}", alert.rule.rsplit(": ").next().unwrap()));
                format!("{} {change}{}", update.agent, rule_end.unwrap_or_default())
            };
            let descriptions = updates.iter().map(describe).collect();

            // The command needs a policy, whose values do not matter here.
            let policy = Policy {
                dedup_window_ms: 1,
                rule_rate_per_minute: 9,
                rule_burst: 9,
                summary_interval_ms: 1_000,
            };
            self.state.apply(Command::UpdateAgents(AgentUpdates {
                at: now.log,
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
    fn first_rules_of_an_agent_are_written_at_once_and_further_ones_are_delayed() {
        let mut fixture = Fixture::new();
        let mut report_rules = |second: u64, sha256: &str| {
            let heartbeat = HeartbeatReport {
                agent: "web-1".into(),
                ago_ms: 0,
                report: AgentReport {
                    rules_description_sha256: sha256.into(),
                    ..AgentReport::default()
                },
                presence: Presence::Running,
                address: None,
            };
            let now = fixture.now(second).here;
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
    fn node_that_has_vanished_differs_from_an_agent_that_was_killed() {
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
    fn repeated_rejections_are_one_change() {
        let mut fixture = Fixture::new();
        let mut changes = Vec::new();
        let reason = Component {
            name: "certificate".to_owned(),
            state: tiercel_health::State::Failed,
            reason: "it has expired".to_owned(),
            since_ms: 0,
        };
        for second in 0..240 {
            fixture.record(second, "web-1", Presence::Rejected(reason.clone()));
            changes.extend(fixture.check(second));
        }
        assert_eq!(changes, ["web-1 rejected: agent rejected"]);
    }

    #[test]
    fn heartbeats_are_logged_every_five_minutes() {
        let mut fixture = Fixture::new();
        let mut entries = 0;
        for second in (0..3_600).step_by(10) {
            fixture.record(second, "web-1", Presence::Running);
            entries += fixture.check(second).len();
        }
        assert_eq!(
            entries, 13,
            "one after a minute, for the event rates, then one in five minutes"
        );
    }

    #[test]
    fn restart_after_clean_shutdown_is_not_reported() {
        let mut fixture = Fixture::new();
        fixture.record(0, "web-1", Presence::Running);
        fixture.record(0, "web-2", Presence::Running);
        fixture.check(0);
        fixture.record(5, "web-1", Presence::Stopping);
        fixture.record(5, "web-2", Presence::Stopping);
        assert_eq!(fixture.check(5), ["web-1 stopped", "web-2 stopped"]);
        fixture.record(9, "web-1", Presence::Running);
        assert_eq!(fixture.check(9), ["web-1 heartbeat"]);
        fixture.check_until(10..=59);
        fixture.record(60, "web-1", Presence::Running);
        assert_eq!(
            fixture.check_until(60..=70),
            ["web-2 missed: agent stopped"]
        );
    }

    #[test]
    fn outage_of_the_cluster_does_not_make_agents_offline() {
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
